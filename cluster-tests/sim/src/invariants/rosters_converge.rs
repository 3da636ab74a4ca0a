//! When the cluster has healed, every client that wants to be a member is one, and sees
//! all users who are present. Centrifuge clients are among these users, but receive no list.

use super::rooms::Rooms;
use super::{Verdict, broken};
use crate::trace::{Fact, Protocol, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut rooms = Rooms::default();
    let without_list = trace.connections_of(Protocol::Centrifuge);
    for (entry, fact) in trace.facts() {
        if *fact == Fact::Settled {
            for ((channel, connection), member) in &rooms.members {
                let missing = rooms.users(*channel) & !member.view.unwrap_or_default();
                if missing != 0 && !without_list.contains(connection) {
                    let what = format!(
                        "connection {connection} does not see users {missing:#b} in channel {channel}"
                    );
                    return broken(entry, what);
                }
            }
        }
        rooms.see(fact);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{came, entered, enters};

    #[test]
    fn a_missing_user_is_noticed() {
        let facts = [enters(1, 0), entered(1, 0b1), enters(2, 1)];
        let with = |notified: &[Fact]| {
            let facts = facts.iter().chain(notified).copied();
            check(&Trace::of(facts.chain([Fact::Settled])))
        };
        assert_eq!(with(&[came(1, 1), entered(2, 0b11)]), Ok(()));
        assert_eq!(
            with(&[came(1, 1)]).unwrap_err().entry,
            4,
            "its own join is not acknowledged"
        );
        assert_eq!(with(&[entered(2, 0b11)]).unwrap_err().entry, 4);
    }
}
