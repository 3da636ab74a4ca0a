//! Acknowledged publications survive the loss of the owner. A shard starts empty only if
//! no running node has all of it: a standby that has everything, according to the agreed
//! map, always takes over. A channel keeps its epoch unless its shard was declared empty
//! through Raft, or the channel is not replicated.

use std::collections::{BTreeMap, BTreeSet};

use proto::position::Epoch;

use super::{Verdict, broken};
use crate::trace::{Channel, Fact, Trace};
use crate::workload::is_alone;

pub fn check(trace: &Trace) -> Verdict {
    let mut afresh: BTreeSet<(u16, u64)> = BTreeSet::new();
    let mut latest: BTreeMap<Channel, (Epoch, u64)> = BTreeMap::new();
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::StandbyIgnored { shard, standby } => {
                return broken(
                    entry,
                    format!("shard {shard} starts empty, although n{standby} has all of it"),
                );
            }
            Fact::StartedEmpty { shard, fence } => {
                afresh.insert((*shard, *fence));
            }
            Fact::Published {
                fence,
                channel,
                position,
                ..
            } => {
                let before = latest.insert(*channel, (position.epoch, *fence));
                let shard = trace.shards.get(usize::from(*channel)).copied();
                let shard = shard.unwrap_or_default();
                if let Some((epoch, earlier)) = before
                    && !is_alone(*channel)
                    && epoch != position.epoch
                    && earlier < *fence
                    && afresh
                        .range((shard, earlier + 1)..=(shard, *fence))
                        .next()
                        .is_none()
                {
                    return broken(
                        entry,
                        format!(
                            "channel {channel} lost epoch {epoch}, although its shard did not start empty"
                        ),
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
    use crate::invariants::testing::published;

    #[test]
    fn a_standby_that_is_passed_over_is_noticed() {
        let facts = [Fact::StandbyIgnored {
            shard: 1,
            standby: 2,
        }];
        assert_eq!(check(&Trace::of(facts)).unwrap_err().entry, 0);
        assert_eq!(check(&Trace::of([])), Ok(()));
    }

    #[test]
    fn an_epoch_that_is_lost_is_noticed() {
        let under = |epoch, under: u64| {
            let mut fact = published(epoch, 1, 1);
            if let Fact::Published { fence, .. } = &mut fact {
                *fence = under;
            }
            fact
        };
        let empty = Fact::StartedEmpty { shard: 0, fence: 4 };
        let good = [under(1, 3), empty, under(2, 4), under(2, 5)];
        assert_eq!(check(&Trace::of(good)), Ok(()));
        let lost = [under(1, 3), under(2, 4)];
        assert_eq!(check(&Trace::of(lost)).unwrap_err().entry, 1);
    }
}
