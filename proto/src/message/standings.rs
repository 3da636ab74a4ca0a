//! How a gateway copies the [standings](crate::standing) of a shard. Since format 3.

use serde::{Deserialize, Serialize};

use crate::shard::{Fence, ShardId};
use crate::standing::UserStanding;

/// Asks for the changes of a shard's standings, and for a lease on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStandings {
    /// The shard.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// What the gateway has.
    pub known: KnownStandings,
    /// The revision that all its workers have applied, under this fence.
    pub applied: u64,
    /// A time of the gateway's own clock, which returns with the answer.
    pub asked_at: u64,
}

/// What a gateway has of the standings of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KnownStandings {
    /// The changes up to this revision. Revisions of different owners are unrelated.
    Revision(u64),
    /// Nothing from this owner, and standings with this [digest](crate::standing::digest).
    Digest(u64),
}

/// The answer to [`CopyStandings`]. The owner also sends it after each change, without a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandingChanges {
    /// The shard.
    pub shard: ShardId,
    /// The owner's fence.
    pub fence: Fence,
    /// The revision after which the changes begin. `None`: the gateway's digest is the owner's.
    pub since: Option<u64>,
    /// The revision at which they end.
    pub revision: u64,
    /// The present standings of the users whose latest change is among these.
    pub users: Vec<UserStanding>,
    /// Whether further changes did not fit.
    pub has_more: bool,
    /// [`CopyStandings::asked_at`]. The lease counts from then, unless there are more changes.
    pub asked_at: Option<u64>,
}
