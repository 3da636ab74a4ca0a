//! An owner never reports an earlier position of a channel than the latest one. This
//! holds for owners that have been replaced, and for new owners that lack publications.

use std::collections::HashMap;

use proto::position::{Epoch, Offset};

use super::{Verdict, broken};
use crate::trace::{Fact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut heads: HashMap<Epoch, Offset> = HashMap::new();
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::Published { position, .. } => {
                let head = heads.entry(position.epoch).or_insert(position.offset);
                *head = position.offset.max(*head);
            }
            Fact::PositionSent { node, position, .. } => {
                let head = heads.get(&position.epoch).copied();
                if head.is_some_and(|head| position.offset < head) {
                    return broken(
                        entry,
                        format!("n{node} reports {position}, but the channel is at {head:?}"),
                    );
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{at, published};

    #[test]
    fn an_answer_that_is_behind_is_noticed() {
        let reported = |epoch, offset| Fact::PositionSent {
            node: 1,
            fence: 2,
            position: at(epoch, offset),
        };
        let begin = [published(1, 1, 1), published(1, 2, 2)];
        let then = |fact| check(&Trace::of(begin.into_iter().chain([fact])));
        assert_eq!(then(reported(1, 2)), Ok(()));
        assert_eq!(then(reported(2, 0)), Ok(()), "another epoch");
        assert_eq!(then(reported(1, 1)).unwrap_err().entry, 2);
    }
}
