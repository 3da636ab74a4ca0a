//! A client of an event stream.
//!
//! A stream acknowledges no subscription: the client learns its positions from the `id` of each
//! block. A position that changes without a publication or a gap is recorded as a new attachment,
//! which the invariants reject unless it has passed no message.

use gateway_core::protocol::sse::{PING, POSITION};
use proto::channel::ChannelKey;
use proto::position::{Offset, Position};
use serde_json::Value;

use super::{parse_gap, received_order};
use crate::trace::{Channel, Connection, Fact, RequestNumber, Trace};
use crate::workload::{CACHE, channel_number, channel_of};

/// In place of the head of a response and its `retry`.
pub const HEAD: &str = ": head\n";

#[derive(Debug)]
pub(super) struct EventStream {
    /// In the order of their names.
    subscriptions: Vec<Subscription>,
    /// Whether the next block only repeats the cursor, as the first one does if several channels resume.
    expects_own_cursor: bool,
}

#[derive(Debug)]
struct Subscription {
    connection: Connection,
    channel: Channel,
    /// Its part of the last `id`.
    position: Option<Position>,
    is_attached: bool,
    /// A rewind replaces the retained publication.
    rewinds: bool,
}

/// The length of the first block, if it is whole.
pub(super) fn block_length(bytes: &[u8]) -> Option<usize> {
    Some(bytes.windows(2).position(|pair| pair == b"\n\n")? + 2)
}

impl EventStream {
    pub(super) fn new(
        connection: Connection,
        channels: &[(ChannelKey, Option<Position>)],
        rewinds: bool,
    ) -> Self {
        let subscription = |(key, cursor): &(ChannelKey, Option<Position>)| Subscription {
            connection,
            channel: channel_of(key),
            position: *cursor,
            is_attached: false,
            rewinds,
        };
        let resumes = channels.iter().any(|(_, cursor)| cursor.is_some());
        Self {
            subscriptions: channels.iter().map(subscription).collect(),
            expects_own_cursor: resumes && channels.len() > 1,
        }
    }

    /// Records a block.
    pub(super) fn receive(&mut self, block: &str, trace: &mut Trace) {
        if block.trim_start_matches(HEAD) == PING {
            return assert!(!self.expects_own_cursor, "the first block");
        }
        let field = |name| block.lines().find_map(|line| line.strip_prefix(name));
        let id = field("id: ").expect("each block has an id");
        let cursor: Vec<Option<Position>> = id.split(',').map(|part| part.parse().ok()).collect();
        assert_eq!(
            cursor.len(),
            self.subscriptions.len(),
            "the id has all channels: {id}"
        );
        let data = field("data: ").expect("each block has data");
        if std::mem::take(&mut self.expects_own_cursor) {
            return assert_eq!(field("event: "), Some(POSITION), "the first block");
        }
        // A position announces a branch, or that channels are attached.
        let mut are_attached = false;
        if field("event: ") != Some(POSITION) {
            let is_own = !block.starts_with(':') || field("event: ") == Some("gap");
            assert!(is_own, "a publication shares its block: {block:?}");
            self.receive_data(field("event: "), data, &cursor, trace);
        } else {
            let mut known = self.subscriptions.iter().zip(&cursor);
            are_attached = known.all(|(subscription, position)| {
                position.is_some_and(|new| subscription.position.unwrap_or(new).epoch == new.epoch)
            });
        }
        for (subscription, position) in self.subscriptions.iter_mut().zip(cursor) {
            if subscription.position != position || are_attached && !subscription.is_attached {
                subscription.attach(position.expect("an id keeps its positions"), trace);
            }
        }
    }

    fn receive_data(
        &mut self,
        event: Option<&str>,
        data: &str,
        cursor: &[Option<Position>],
        trace: &mut Trace,
    ) {
        // Gaps and envelopes name their channel. Other blocks come only in a stream of one channel.
        let message: Value = match event {
            None | Some("gap") => serde_json::from_str(data).expect("gaps and envelopes are JSON"),
            Some(_) => Value::Null,
        };
        let channel = message["channel"]
            .as_str()
            .map_or(self.subscriptions[0].channel, channel_number);
        let mut subscriptions = self.subscriptions.iter_mut().zip(cursor);
        let found = subscriptions.find(|(subscription, _)| subscription.channel == channel);
        let (subscription, position) = found.expect("the stream has this channel");
        let text = |name| message[name].as_str().expect("envelopes have this field");
        let (event, data) = match event {
            Some("gap") => return subscription.receive_gap(&message, trace),
            Some(event) => (event, data),
            None => (text("event"), text("data")),
        };
        let order = received_order(channel, event, data, trace).expect("a publisher has sent it");
        subscription.receive(
            position.expect("a publication has a position"),
            order,
            trace,
        );
    }
}

impl Subscription {
    fn attach(&mut self, position: Position, trace: &mut Trace) {
        (self.position, self.is_attached) = (Some(position), true);
        trace.add(Fact::Attached {
            connection: self.connection,
            channel: self.channel,
            position,
        });
    }

    fn receive(&mut self, position: Position, order: RequestNumber, trace: &mut Trace) {
        let (connection, channel) = (self.connection, self.channel);
        // The retained publication does not move the position.
        let is_retained =
            channel == CACHE && (self.position).map_or(!self.rewinds, |known| known == position);
        if !self.is_attached {
            let offset = Offset(position.offset.0 - u64::from(!is_retained));
            self.attach(
                self.position.unwrap_or(Position { offset, ..position }),
                trace,
            );
        }
        self.position = Some(position);
        trace.add(if is_retained {
            Fact::Retained {
                connection,
                channel,
                order: Some(order),
            }
        } else {
            Fact::Delivered {
                connection,
                channel,
                position,
                order,
            }
        });
    }

    fn receive_gap(&mut self, data: &Value, trace: &mut Trace) {
        let gap = parse_gap(data);
        // A client without a position has missed nothing that it was promised.
        if self.position.replace(gap.latest).is_some() {
            trace.add(Fact::Gap {
                connection: self.connection,
                channel: self.channel,
                gap,
            });
        }
        if !self.is_attached {
            self.attach(gap.latest, trace);
        }
    }
}
