//! A bus in memory that misbehaves: it loses messages, counts them, or answers in the
//! name of a node that never received them.
//!
//! A test implements [`Disturbance`] to decide what happens to each message. Everything else
//! works as in a [`MemoryBus`].

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use proto::codec;
use proto::format::Format;
use proto::id::{ClusterUuid, Incarnation, NodeRef};
use proto::message::{Joined, Message, MissedPublications, Replies, Reply, Request};
use proto::position::{Epoch, Offset, Position};
use proto::subject::{Address, Subject};
use runtime::{Bus, BusHandle, Error, MemoryBus, Stats, Subscription};

use crate::in_process::NODE;

/// Decides what happens to a published message.
pub trait Disturbance: Debug + Send + Sync + 'static {
    /// Publishes the message on `bus`, or does something else with it.
    fn publish(&self, bus: &MemoryBus, subject: &Subject, payload: Bytes) -> Result<(), Error>;
}

/// A bus whose publishes go through a [`Disturbance`].
#[derive(Debug)]
struct DisturbedBus<D> {
    inner: MemoryBus,
    by: Arc<D>,
}

/// Creates a bus that is disturbed by `by`.
pub fn disturbed<D: Disturbance>(by: &Arc<D>) -> BusHandle {
    Arc::new(DisturbedBus {
        inner: MemoryBus::default(),
        by: Arc::clone(by),
    })
}

impl<D: Disturbance> Bus for DisturbedBus<D> {
    fn publish(&self, subject: &Subject, payload: Bytes) -> Result<(), Error> {
        self.by.publish(&self.inner, subject, payload)
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, Error>> {
        self.inner.subscribe(subject)
    }

    fn name(&self) -> &'static str {
        "disturbed"
    }

    fn stats(&self) -> Stats {
        self.inner.stats()
    }
}

/// Answers a request with the reply of `lie`, in the node's name, and does not pass the
/// request on. Requests without such a reply reach the node.
pub fn answer_instead(
    bus: &MemoryBus,
    subject: &Subject,
    payload: Bytes,
    lie: impl Fn(&Request) -> Option<Reply>,
) -> Result<(), Error> {
    let Ok(Message::Requests(mut requests)) = codec::decode(&payload) else {
        return bus.publish(subject, payload);
    };
    let mut replies = Vec::new();
    requests.requests.retain(|request| {
        let reply = lie(request);
        let is_honest = reply.is_none();
        replies.extend(reply);
        is_honest
    });
    if replies.is_empty() {
        return bus.publish(subject, payload);
    }
    let replies = Message::Replies(Replies {
        from: NodeRef {
            id: NODE.parse().expect("a valid name"),
            incarnation: Incarnation(1),
        },
        to: requests.from.incarnation,
        map_version: requests.map_version,
        replies,
    });
    let inbox = Subject {
        cluster: subject.cluster.clone(),
        address: Address::Inbox(requests.from.id.clone()),
    };
    bus.publish(&inbox, with_header_of(&payload, &replies))?;
    bus.publish(
        subject,
        with_header_of(&payload, &Message::Requests(requests)),
    )
}

/// Encodes a message with the format and the cluster of another one.
pub fn with_header_of(original: &[u8], message: &Message) -> Bytes {
    let (cluster, _) = codec::decode_named(original).expect("a valid message");
    let format = Format::try_from(original[0]).expect("a valid format");
    codec::encode(format, cluster.unwrap_or(ClusterUuid(0)), message)
}

/// The reply of a node that has performed a join or leave, with an invented position.
pub fn obedient(request: &Request) -> Option<Reply> {
    match request {
        Request::Join(join) => Some(Reply::Joined {
            version: join.version,
            result: Ok(Joined {
                fence: join.fence,
                position: Position {
                    epoch: Epoch(1),
                    offset: Offset::ZERO,
                },
                missed: MissedPublications::Publications(Vec::new()),
                cached: None,
            }),
        }),
        Request::Leave(leave) => Some(Reply::Left {
            version: leave.version,
            result: Ok(()),
        }),
        _ => None,
    }
}
