//! Webhooks. The owner of a channel decides what has happened, and keeps a *job* for each
//! endpoint in the shard until it is delivered. So jobs are replicated and move with the shard.
//!
//! ```text
//!   Shard ── Offer, after the gate ──▶ Dispatcher ── Request ──▶ endpoint
//!     ▲                                 │ one queue per endpoint
//!     └────────── Settlement ───────────┘
//! ```
//!
//! A change and its job survive together or not at all. An external queue could not be written in
//! the same step, and a queue in Raft would take every change through one leader.
//!
//! Inherited jobs wait for the lease and the timeout of the previous owner, so that its requests
//! cannot arrive later.

pub mod dispatcher;
pub mod endpoints;
pub mod payload;
mod queue;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::publication::Publication;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;
use proto::webhook::{Kind, Response};
use serde::{Deserialize, Serialize};

/// A hash of an app's id and an endpoint's name.
pub type EndpointId = u64;

/// What has happened in a channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChannelEvent {
    Occupied,
    Vacated,
    /// The first connection of this user has joined.
    Added(Arc<str>),
    /// The last connection of this user has left.
    Removed(Arc<str>),
    Client(Arc<Publication>),
    CacheMiss,
    Count(u32),
}

/// An event. The jobs of all endpoints share it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub key: ChannelKey,
    pub what: ChannelEvent,
}

/// Why a job was given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub attempts: u32,
    pub response: Response,
}

/// The delivery of one event to one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// Rises within the shard.
    pub number: u64,
    pub endpoint: EndpointId,
    pub event: Arc<Event>,
    /// When the event happened, or an operator last retried the job.
    pub since: Timestamp,
    pub failure: Option<Arc<Failure>>,
}

/// A job that the standbys have, so that it may be delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub shard: ShardId,
    pub fence: Fence,
    pub job: Job,
    /// Whether an earlier owner may be delivering it.
    pub is_inherited: bool,
}

/// What has become of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    /// Delivered or deleted.
    Removed,
    Failed(Arc<Failure>),
    /// An operator retries it, at this endpoint.
    Revived(EndpointId),
}

/// Tells a shard what has become of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settlement {
    pub shard: ShardId,
    pub fence: Fence,
    pub number: u64,
    pub fate: Fate,
}

impl ChannelEvent {
    pub fn kind(&self) -> Kind {
        match self {
            Self::Occupied => Kind::ChannelOccupied,
            Self::Vacated => Kind::ChannelVacated,
            Self::Added(_) => Kind::MemberAdded,
            Self::Removed(_) => Kind::MemberRemoved,
            Self::Client(_) => Kind::ClientEvent,
            Self::CacheMiss => Kind::CacheMiss,
            Self::Count(_) => Kind::SubscriptionCount,
        }
    }
}

impl Event {
    /// The approximate size in memory, with one job.
    pub fn bytes(&self) -> usize {
        let more = match &self.what {
            ChannelEvent::Client(publication) => publication.bytes(),
            ChannelEvent::Added(user) | ChannelEvent::Removed(user) => user.len(),
            _ => 0,
        };
        200 + self.key.channel.as_str().len() + more
    }
}

impl Job {
    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.event.bytes()
            + self
                .failure
                .as_ref()
                .map_or(0, |failure| failure.response.text.len())
    }
}
