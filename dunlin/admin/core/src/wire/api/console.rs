//! The JSON about users, connections, errors, traces and explanations.

pub use proto::console::record::Group;
pub use proto::console::{Connection, Event, Kind, Operation, State, Subscription};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::api::revoking::Restrictions;

/// How far from the given time an explained message may be, by default.
pub const WITHIN_S: u32 = 60;

/// A process whose part of an answer is missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unanswered {
    pub name: String,
    pub why: String,
}

/// `/admin/inspect/user`, `/admin/inspect/connection`, `/admin/inspect/lagging` and
/// `/admin/inspect/largest`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Clients {
    /// Those with the longest queues first.
    pub connections: Vec<Connection>,
    /// The newest first.
    pub events: Vec<Event>,
    /// The number of connections and events that are not listed.
    pub left_out: u64,
    pub unanswered: Vec<Unanswered>,
    /// Only for a user of a revocable app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restrictions: Option<Restrictions>,
}

/// `/admin/inspect/errors`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Errors {
    /// The latest first.
    pub groups: Vec<Group>,
    /// The number of groups that are not listed, summed over the gateways.
    pub left_out: u64,
    pub unanswered: Vec<Unanswered>,
}

/// `/admin/trace`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trace {
    /// The oldest first.
    pub events: Vec<Event>,
    /// For the next poll.
    pub cursor: String,
    /// The number of events above the limits, since the previous poll.
    pub left_out: u64,
    /// Sentences about what else is missing.
    pub notes: Vec<String>,
    pub ends_in_s: u64,
    pub ended: bool,
    pub unanswered: Vec<Unanswered>,
}

/// `/admin/explain`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    pub verdict: Verdict,
    pub sentence: String,
    /// `None`: the history does not have it.
    pub publication: Option<Publication>,
    pub connections: Vec<Connection>,
    /// Those of the user or connection, and the gaps of its gateways.
    pub events: Vec<Event>,
    pub unanswered: Vec<Unanswered>,
    /// What to do next.
    #[serde(default)]
    pub next: String,
    /// The connection that the sentence is about, if it has no known user.
    #[serde(default)]
    pub unidentified: Option<String>,
    /// Sentences about what else may explain a missing message.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Channels that may be meant instead.
    #[serde(default)]
    pub similar: Vec<String>,
    /// Refusals of backends, and of clients without a known user. They prove nothing about the user.
    #[serde(default)]
    pub others: Vec<Event>,
}

/// What has become of a message for one user or connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    NeverPublished,
    NotConnected,
    NotSubscribed,
    Refused,
    CutOff,
    /// To a socket. No server knows whether the client has read it.
    Written,
    Unknown,
}

/// The message that an explanation is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Publication {
    pub position: String,
    /// Milliseconds since 1970.
    pub at: u64,
    pub event: String,
}

/// `/admin/users/disconnect`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Disconnected {
    /// The connections that were closed at the gateways that have answered.
    pub connections: u64,
    /// These gateways close the signed-in connections of the user when they get the order, but not those
    /// that are only members with its id.
    pub unanswered: Vec<Unanswered>,
}
