//! One subscription of a Centrifuge client, and the list of connections that an application keeps
//! with it: the answer to `presence`, and the joins and leaves since the subscription began.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::channel::{ChannelKey, ChannelName};
use proto::position::{Gap, GapReason, Offset, Position};
use proto::time::Timestamp;
use serde_json::{Value, json};

use crate::client::received_order;
use crate::client::tokens::Tokens;
use crate::trace::{Channel, Connection, Fact, RequestNumber, SessionFact, Trace, User};
use crate::workload::{CHANNELS, channel_of};

/// The pause after a temporary error.
const BACKOFF: Duration = Duration::from_millis(500);
/// A subscription that the gateway ends more often at one position is in a loop.
const REPEATS_MAX: usize = 10;
const AT_ONCE: Request = Request::Due(Timestamp(0));

#[derive(Debug)]
pub(super) struct Subscription {
    connection: Connection,
    channel: Channel,
    name: ChannelName,
    user: User,
    position: Option<Position>,
    is_subscribed: bool,
    /// Whether the gateway has ended it, and has not answered the next request yet.
    is_ended: bool,
    /// Its position each time that the gateway has ended it.
    ended_at: Vec<Option<Position>>,
    /// The command that subscribes, and then the one that reads the presence.
    pub(super) request: Request,
    /// The connections that have joined or left. The answer to `presence` may be older.
    announced: BTreeSet<Connection>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Due(Timestamp),
    /// With its id.
    Sent(u64),
    Answered,
}

impl Subscription {
    pub(super) fn new(
        connection: Connection,
        key: &ChannelKey,
        position: Option<Position>,
        user: User,
        trace: &mut Trace,
    ) -> Self {
        let subscription = Self {
            connection,
            channel: channel_of(key),
            name: key.channel.clone(),
            user,
            position,
            is_subscribed: false,
            is_ended: false,
            ended_at: Vec::new(),
            request: AT_ONCE,
            announced: BTreeSet::new(),
        };
        subscription.begin(trace);
        subscription
    }

    /// The method and the body of its next command.
    pub(super) fn command(&self, tokens: &Tokens) -> (&'static str, Value) {
        let mut request = json!({ "channel": self.name.as_str() });
        if self.is_subscribed {
            return ("presence", request);
        }
        request["join_leave"] = self.has_list().into();
        if self.is_room() {
            request["token"] = tokens.of_subscription(self.name.as_str()).into();
        }
        if let Some(position) = self.position {
            request["recover"] = true.into();
            request["epoch"] = position.epoch.to_string().into();
            request["offset"] = position.offset.0.into();
        }
        ("subscribe", request)
    }

    pub(super) fn receive_reply(&mut self, now: Timestamp, reply: &Value, trace: &mut Trace) {
        (self.request, self.is_ended) = (Request::Answered, false);
        if let Some(result) = reply.get("subscribe") {
            self.subscribed(result, trace);
        } else if let Some(result) = reply.get("presence") {
            for (_, info) in result["presence"].as_object().into_iter().flatten() {
                let other = connection_of(info);
                if !self.announced.contains(&other) {
                    trace.add(SessionFact::Joined(self.channel, other).of(self.connection));
                }
            }
        } else {
            if !self.is_subscribed {
                self.restart(trace);
            }
            self.request = Request::Due(now + BACKOFF);
        }
    }

    /// Returns whether the push belongs to this subscription, and not to an earlier one.
    pub(super) fn receive_push(&mut self, push: &Value, trace: &mut Trace) -> bool {
        assert!(
            !self.is_ended,
            "a push follows the end of its subscription: {push}"
        );
        if !self.is_subscribed {
            return false;
        }
        if let Some(publication) = push.get("pub") {
            self.receive_publication(publication, trace);
        } else if let Some(change) = push.get("join").or(push.get("leave")) {
            let other = connection_of(&change["info"]);
            self.announced.insert(other);
            let fact = match push.get("join") {
                Some(_) => SessionFact::Joined(self.channel, other),
                None => SessionFact::Left(self.channel, other),
            };
            trace.add(fact.of(self.connection));
        } else {
            assert_eq!(push["unsubscribe"]["code"], 2_500, "unexpected: {push}");
            trace.add(SessionFact::InsufficientState(self.channel).of(self.connection));
            self.ended_at.push(self.position);
            let repeats = self.ended_at.iter().filter(|at| **at == self.position);
            assert!(repeats.count() <= REPEATS_MAX, "no progress: {self:?}");
            self.restart(trace);
            self.is_ended = true;
        }
        true
    }

    pub(super) fn end(&self, trace: &mut Trace) {
        let (connection, channel) = (self.connection, self.channel);
        trace.add(Fact::Exits {
            connection,
            channel,
        });
        if !self.is_room() {
            trace.add(Fact::Unsubscribed {
                connection,
                channel,
            });
        }
    }

    /// Whether Pusher clients are members too. Such a channel needs a token, and has no messages.
    fn is_room(&self) -> bool {
        self.channel >= CHANNELS
    }

    /// Subscriptions without joins and leaves take another path through the worker.
    fn has_list(&self) -> bool {
        !self.is_room() && !(self.connection + u32::from(self.channel)).is_multiple_of(3)
    }

    fn begin(&self, trace: &mut Trace) {
        let (connection, channel, cursor) = (self.connection, self.channel, self.position);
        trace.add(Fact::Enters {
            connection,
            channel,
            user: self.user,
        });
        if !self.is_room() {
            trace.add(Fact::Subscribed {
                connection,
                channel,
                cursor,
            });
        }
    }

    fn restart(&mut self, trace: &mut Trace) {
        self.end(trace);
        (self.is_subscribed, self.request) = (false, AT_ONCE);
        self.announced.clear();
        self.begin(trace);
    }

    fn subscribed(&mut self, result: &Value, trace: &mut Trace) {
        let (connection, channel) = (self.connection, self.channel);
        let epoch = result["epoch"].as_str().expect("recovery is forced");
        let position = Position {
            epoch: epoch.parse().expect("a valid epoch"),
            offset: Offset(result["offset"].as_u64().unwrap_or_default()),
        };
        let cursor = self.position.replace(position);
        self.is_subscribed = true;
        let users = 1 << self.user;
        trace.add(Fact::Entered {
            connection,
            channel,
            users,
        });
        if self.is_room() {
            return;
        }
        if cursor.is_some() && result["recovered"] != true {
            // The protocol names no reason.
            let gap = Gap {
                reason: GapReason::Expired,
                earliest: position.offset.next(),
                latest: position,
            };
            trace.add(Fact::Gap {
                connection,
                channel,
                gap,
            });
        }
        trace.add(Fact::Attached {
            connection,
            channel,
            position,
        });
        for publication in result["publications"].as_array().into_iter().flatten() {
            self.receive_publication(publication, trace);
        }
        if self.has_list() {
            trace.add(SessionFact::Lists(channel).of(connection));
            self.request = AT_ONCE;
        }
    }

    fn receive_publication(&mut self, publication: &Value, trace: &mut Trace) {
        let position = self.position.as_mut().expect("the reply has a position");
        position.offset = Offset(publication["offset"].as_u64().expect("it has an offset"));
        let order = order_of(self.channel, publication, trace);
        trace.add(Fact::Delivered {
            connection: self.connection,
            channel: self.channel,
            position: *position,
            order,
        });
    }
}

/// The publish request of a publication.
pub(super) fn order_of(channel: Channel, publication: &Value, trace: &mut Trace) -> RequestNumber {
    let event = publication["tags"]["event"]
        .as_str()
        .expect("it has an event");
    let data = publication["data"].to_string();
    received_order(channel, event, data.trim_matches('"'), trace).expect("a publisher has sent it")
}

fn connection_of(info: &Value) -> Connection {
    let connection = info["conn_info"]["connection"].as_u64();
    connection.expect("a member has the info of its token") as Connection
}
