//! While a fault lasts, the other processes serve: a publication to a shard with a healthy copy is
//! acknowledged and delivered within 3 s, and the shard has a standby. The world decides when the
//! cluster has had enough time, and which processes are healthy.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use proto::error::ErrorCode;

use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::faults::Fault;
use crate::trace::{Answer, Channel, Connection, Fact, RequestNumber, Trace};

/// The time for the acknowledgement and all deliveries.
pub const SERVED_WITHIN: Duration = Duration::from_secs(3);

/// A request that has to be served.
struct Request {
    order: RequestNumber,
    at: Moment,
    channel: Channel,
    is_acknowledged: bool,
    subscribers: BTreeSet<Connection>,
}

/// The subscriptions that have to receive each publication: they are attached, and their clients
/// have always read. Each has the gateway of its connection.
#[derive(Default)]
pub(super) struct Readers {
    gateways: HashMap<Connection, u8>,
    attached: BTreeMap<(Channel, Connection), u8>,
}

impl Readers {
    pub(super) fn see(&mut self, fact: &Fact) {
        match *fact {
            Fact::Connected {
                connection,
                gateway,
                ..
            } => drop(self.gateways.insert(connection, gateway)),
            Fact::Attached {
                connection,
                channel,
                ..
            } => {
                self.attached.extend(
                    self.gateways
                        .get(&connection)
                        .map(|gateway| ((channel, connection), *gateway)),
                );
            }
            Fact::Unsubscribed {
                connection,
                channel,
            } => drop(self.attached.remove(&(channel, connection))),
            Fact::Closed { connection } | Fact::Stalls { connection, .. } => {
                self.gateways.remove(&connection);
                self.attached.retain(|(_, of), _| *of != connection);
            }
            _ => {}
        }
    }

    pub(super) fn of(&self, channel: Channel) -> impl Iterator<Item = (Connection, u8)> {
        let all = self
            .attached
            .range((channel, 0)..=(channel, Connection::MAX));
        all.map(|((_, connection), gateway)| (*connection, *gateway))
    }

    pub(super) fn has(&self, channel: Channel, connection: Connection) -> bool {
        self.attached.contains_key(&(channel, connection))
    }
}

pub fn check(trace: &Trace) -> Verdict {
    check_requests(trace, false)
}

/// Checks either the requests that come while a crowd is there, or the others.
pub(super) fn check_requests(trace: &Trace, beside_crowd: bool) -> Verdict {
    let mut has_crowd = false;
    let (mut readers, mut open, mut last_channel) =
        (Readers::default(), VecDeque::<Request>::new(), 0);
    // A repeated request may have been delivered long ago.
    let mut is_new = true;
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        while let Some(Request {
            order,
            is_acknowledged,
            subscribers,
            ..
        }) = open.pop_front_if(|request| now.since(request.at) > SERVED_WITHIN)
        {
            if !is_acknowledged {
                return broken(
                    entry,
                    format!("order {order} is not acknowledged within 3 s"),
                );
            }
            if let Some(connection) = subscribers.first() {
                return broken(
                    entry,
                    format!("order {order} does not reach connection {connection} within 3 s"),
                );
            }
        }
        readers.see(fact);
        match *fact {
            Fact::Begins(Fault::Crowd { .. }) => has_crowd = true,
            Fact::Ends(Fault::Crowd { .. }) => has_crowd = false,
            Fact::Unprotected { .. } | Fact::MustServe { .. } if has_crowd != beside_crowd => {}
            Fact::Unprotected { .. } => return broken(entry, fact.to_string()),
            Fact::PublishRequested {
                channel, repeats, ..
            } => (last_channel, is_new) = (channel, repeats.is_none()),
            Fact::MustServe { order, gateways } => {
                if beside_crowd {
                    trace.count(Case::ServiceBesideCrowd);
                }
                let healthy = readers
                    .of(last_channel)
                    .filter(|(_, gateway)| is_new && gateways >> gateway & 1 == 1);
                let subscribers = healthy.map(|(connection, _)| connection).collect();
                open.push_back(Request {
                    order,
                    at: now,
                    channel: last_channel,
                    is_acknowledged: false,
                    subscribers,
                });
            }
            // The request itself needs a later format.
            Fact::Answered {
                order,
                answer: Answer::Failed(ErrorCode::UpgradePending),
            } => open.retain(|request| request.order != order),
            Fact::Answered {
                order,
                answer: Answer::Accepted(_),
            } => {
                open.iter_mut()
                    .filter(|request| request.order == order)
                    .for_each(|request| request.is_acknowledged = true);
            }
            Fact::Delivered {
                connection, order, ..
            } => {
                open.iter_mut()
                    .filter(|request| request.order == order)
                    .for_each(|request| _ = request.subscribers.remove(&connection));
            }
            // Whether a gap is needless is another promise.
            Fact::Gap {
                connection,
                channel,
                ..
            } => {
                open.iter_mut()
                    .filter(|request| request.channel == channel)
                    .for_each(|request| _ = request.subscribers.remove(&connection));
            }
            Fact::Unsubscribed { .. } | Fact::Closed { .. } | Fact::Stalls { .. } => {
                for Request {
                    channel,
                    subscribers,
                    ..
                } in &mut open
                {
                    subscribers.retain(|connection| readers.has(*channel, *connection));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{accepted, asked, attached, connected, delivered};
    use super::*;

    #[test]
    fn a_late_acknowledgement_or_delivery_is_noticed() {
        let holds = |accepted_at, delivered_at, gateways| {
            let mut facts = vec![
                (0, connected()),
                (0, attached(1, 0)),
                (0, asked(1)),
                (0, Fact::MustServe { order: 1, gateways }),
                (accepted_at, accepted(1, 1, 1)),
                (delivered_at, delivered(1, 1, 1)),
                (9_000, Fact::End),
            ];
            facts.sort_by_key(|(ms, _)| *ms);
            check(&Trace::timed(facts)).is_ok()
        };
        assert!(holds(3_000, 3_000, 0b1));
        assert!(!holds(3_001, 1, 0b1));
        assert!(!holds(1, 3_001, 0b1));
        assert!(
            holds(1, 3_001, 0b10),
            "the subscriber's gateway has a fault"
        );
    }

    #[test]
    fn a_shard_without_a_standby_is_noticed() {
        assert!(check(&Trace::of([Fact::Unprotected { shard: 0 }])).is_err());
    }
}
