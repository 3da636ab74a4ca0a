//! Within 10 s after the last fault, with all processes running, everything works again:
//! every subscriber is attached, every publisher has its answer, every shard is at its
//! intended owner, and a publication into any channel is acknowledged and reaches all
//! subscribers.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{Verdict, broken};
use crate::trace::{Answer, Channel, Connection, Fact, Process, RequestNumber, SessionFact, Trace};

#[derive(Default)]
struct Checker {
    /// Whether each subscription has received its position.
    subscriptions: BTreeMap<(Connection, Channel), bool>,
    /// Orders without an answer, and their gateways.
    open: HashMap<RequestNumber, u8>,
    /// Probes that have not arrived yet.
    awaited: BTreeSet<(Connection, Channel, RequestNumber)>,
    /// Clients that wait for the answer to their first token.
    authenticating: BTreeSet<Connection>,
    whole: bool,
    settled: bool,
    ended: bool,
}

pub fn check(trace: &Trace) -> Verdict {
    let mut checker = Checker::default();
    for (entry, fact) in trace.facts() {
        checker.read(entry, fact)?;
    }
    if checker.ended {
        Ok(())
    } else {
        broken(trace.entries.len(), "the run does not end")
    }
}

impl Checker {
    fn read(&mut self, entry: usize, fact: &Fact) -> Verdict {
        match fact {
            Fact::Subscribed {
                connection,
                channel,
                ..
            } => {
                self.subscriptions.insert((*connection, *channel), false);
            }
            Fact::Attached {
                connection,
                channel,
                ..
            } => {
                self.subscriptions.insert((*connection, *channel), true);
            }
            Fact::Unsubscribed {
                connection,
                channel,
            } => {
                self.subscriptions.remove(&(*connection, *channel));
            }
            Fact::Session(connection, SessionFact::Authenticates) => {
                self.authenticating.insert(*connection);
            }
            Fact::Session(connection, SessionFact::Authenticated) => {
                self.authenticating.remove(connection);
            }
            Fact::Closed { connection } => {
                self.authenticating.remove(connection);
                self.subscriptions.retain(|(of, _), _| of != connection);
            }
            Fact::Ended {
                process: Process::Gateway(ended),
            } => self.open.retain(|_, gateway| gateway != ended),
            Fact::PublishRequested {
                order,
                gateway,
                channel,
                ..
            } => {
                self.open.insert(*order, *gateway);
                if self.settled {
                    let here = self.subscriptions.keys().filter(|(_, of)| of == channel);
                    let awaited = here.map(|(connection, _)| (*connection, *channel, *order));
                    self.awaited.extend(awaited);
                }
            }
            Fact::Answered { order, answer } => {
                self.open.remove(order);
                if let (true, Answer::Failed(code)) = (self.settled, answer) {
                    return broken(entry, format!("a probe fails: {code}"));
                }
            }
            Fact::Delivered {
                connection,
                channel,
                order,
                ..
            } if self.settled => {
                self.awaited.remove(&(*connection, *channel, *order));
            }
            Fact::Whole => self.whole = true,
            Fact::Unsettled(shards) => {
                return broken(
                    entry,
                    format!("{shards} shards are not where they should be"),
                );
            }
            Fact::Settled => {
                self.settled = true;
                self.has_settled(entry)?;
            }
            Fact::End => {
                self.ended = true;
                self.has_ended(entry)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn has_settled(&self, entry: usize) -> Verdict {
        if let Some(connection) = self.authenticating.first() {
            return broken(
                entry,
                format!("the token of connection {connection} has no answer"),
            );
        }
        let is_waiting = |(_, is_waiting): &(_, &bool)| !**is_waiting;
        if let Some(((connection, channel), _)) = self.subscriptions.iter().find(is_waiting) {
            return broken(
                entry,
                format!("connection {connection} still waits for channel {channel}"),
            );
        }
        if let Some((order, gateway)) = self.open.iter().min() {
            return broken(entry, format!("g{gateway} has not answered order {order}"));
        }
        Ok(())
    }

    fn has_ended(&self, entry: usize) -> Verdict {
        if !self.whole {
            return broken(
                entry,
                "a process is not running, or a client has no gateway",
            );
        }
        if let Some((order, gateway)) = self.open.iter().min() {
            return broken(entry, format!("g{gateway} has not answered probe {order}"));
        }
        if let Some((connection, channel, order)) = self.awaited.first() {
            return broken(
                entry,
                format!("connection {connection} has not got probe {order} of channel {channel}"),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{accepted, asked, attached, broken_at, delivered, subscribed};

    #[test]
    fn a_client_without_service_is_noticed() {
        let all = [
            subscribed(),
            attached(1, 0),
            Fact::Whole,
            Fact::Settled,
            asked(1),
            accepted(1, 1, 1),
            delivered(1, 1, 1),
            Fact::End,
        ];
        assert_eq!(broken_at(check, all), None);
        // Without each of these something is wrong, and that shows there.
        for (missing, shows) in [(1, 2), (2, 6), (5, 6), (6, 6), (7, 7)] {
            let mut facts = all.to_vec();
            facts.remove(missing);
            assert_eq!(
                broken_at(check, facts),
                Some(shows),
                "without {}",
                all[missing]
            );
        }
    }

    #[test]
    fn a_shard_that_stays_at_the_wrong_owner_is_noticed() {
        let facts = [Fact::Whole, Fact::Unsettled(1), Fact::Settled, Fact::End];
        assert_eq!(broken_at(check, facts), Some(1));
    }

    #[test]
    fn only_the_death_of_its_gateway_excuses_a_missing_answer() {
        let ended = Fact::Ended {
            process: Process::Gateway(0),
        };
        let end = [Fact::Whole, Fact::Settled, Fact::End];
        assert_eq!(
            broken_at(check, [asked(1), ended].into_iter().chain(end)),
            None
        );
        assert_eq!(broken_at(check, [asked(1)].into_iter().chain(end)), Some(2));
    }

    #[test]
    fn a_probe_that_fails_is_noticed() {
        let failed = Fact::Answered {
            order: 1,
            answer: Answer::Failed(proto::error::ErrorCode::Unavailable),
        };
        let facts = [Fact::Whole, Fact::Settled, asked(1), failed, Fact::End];
        assert_eq!(broken_at(check, facts), Some(3));
    }
}
