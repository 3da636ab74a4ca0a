//! What the console says about a publication is what its clients have received. "Not known" is never
//! wrong.
//!
//! A write to a socket is no receipt: a client that has stopped reading may close its connection
//! before it reads again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{Verdict, broken};
use crate::trace::{Asked, Claim, Connection, Fact, RequestNumber, SessionFact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let (mut users, mut stalled) = (BTreeMap::new(), BTreeSet::new());
    // With the entry, and the offset if the client has learned it.
    let mut received = HashMap::<RequestNumber, Vec<(Connection, usize, _)>>::new();
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Belongs {
                connection,
                user,
                is_identified,
            } => {
                users.insert(connection, (user, is_identified));
            }
            Fact::Stalls {
                connection,
                begins: true,
            } => _ = stalled.insert(connection),
            Fact::Stalls {
                connection,
                begins: false,
            } => _ = stalled.remove(&connection),
            Fact::Delivered {
                connection,
                position,
                order,
                ..
            } => {
                received
                    .entry(order)
                    .or_default()
                    .push((connection, entry, Some(position.offset)));
            }
            Fact::Retained {
                connection,
                order: Some(order),
                ..
            }
            | Fact::Session(connection, SessionFact::Discarded(order)) => {
                received
                    .entry(order)
                    .or_default()
                    .push((connection, entry, None));
            }
            _ => {}
        }
    }
    for (entry, fact) in trace.facts() {
        let Fact::Explained {
            asked,
            position,
            order,
            claim,
            ..
        } = *fact
        else {
            continue;
        };
        let is_meant = |connection: &Connection| match (claim, asked, users.get(connection)) {
            (Claim::WrittenTo(only), ..) | (_, Asked::Connection(only), _) => *connection == only,
            (_, Asked::User(wanted), Some(&(user, is_identified))) => {
                user == wanted && (is_identified || claim != Claim::MissedByIdentified)
            }
            (.., None) => false,
        };
        let mut receipts =
            received
                .get(&order)
                .into_iter()
                .flatten()
                .filter(|(connection, _, offset)| {
                    is_meant(connection) && offset.is_none_or(|offset| offset == position.offset)
                });
        match claim {
            Claim::Written | Claim::WrittenTo(_)
                if receipts.next().is_none() && !stalled.iter().any(is_meant) =>
            {
                return broken(
                    entry,
                    format!(
                        "the console says that {position} was written for {asked:?}, but it was not received"
                    ),
                );
            }
            Claim::Missed | Claim::MissedByIdentified => {
                if let Some((connection, ..)) = receipts.find(|(_, at, _)| *at < entry) {
                    return broken(
                        entry,
                        format!(
                            "the console says that {asked:?} has missed {position}, but connection {connection} has received it"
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
    use super::super::testing::{at, broken_at, delivered};
    use super::*;

    #[test]
    fn a_claim_must_agree_with_the_receipts_of_the_user() {
        let judge = |user, claim, is_identified| {
            let belongs = Fact::Belongs {
                connection: 1,
                user: 7,
                is_identified,
            };
            let explained = Fact::Explained {
                asked: Asked::User(user),
                channel: 0,
                position: at(1, 1),
                order: 1,
                claim,
            };
            broken_at(check, [belongs, delivered(1, 1, 1), explained]).is_none()
        };
        assert!(judge(7, Claim::Written, true) && !judge(8, Claim::Written, true));
        assert!(judge(8, Claim::Missed, true) && !judge(7, Claim::Missed, false));
        assert!(
            judge(7, Claim::MissedByIdentified, false)
                && !judge(7, Claim::MissedByIdentified, true)
        );
        assert!(judge(8, Claim::WrittenTo(1), false) && !judge(8, Claim::WrittenTo(2), false));
    }
}
