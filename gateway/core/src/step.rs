//! What the edge reports to the workers about a channel. Both sides use these types, and
//! neither needs the state of the other.

use std::sync::Arc;

use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::MissedPublications;
use proto::position::{Epoch, Gap, Offset, Position};
use proto::presence::{MemberKind, User, Users};
use proto::publication::Publication;

use crate::retained::Retained;
use crate::workers::{ConnectionIndex, WorkerId, Workers};

/// Identifies one follow of a channel by one worker, so that an answer to an earlier follow
/// is not taken for an answer to the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowId(pub u64);

/// What has happened in a channel, for the workers.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// The subscribers receive everything after `position`.
    Attached {
        /// The worker that follows.
        worker: WorkerId,
        /// The follow that this answers.
        follow: FollowId,
        /// The position of the channel.
        position: Position,
        /// The retained publication for new subscribers.
        kept: Option<Retained>,
    },
    /// The next publication.
    Deliver {
        /// The workers that deliver it.
        workers: Workers,
        /// Its epoch.
        epoch: Epoch,
        /// The publication.
        publication: Arc<Publication>,
    },
    /// Publications before the next one are no longer available.
    Gap {
        /// The workers that had a position.
        workers: Workers,
        /// The gap.
        gap: Gap,
        /// The retained publication after the gap, for new subscribers.
        kept: Option<Retained>,
    },
    /// An answer to clients that resume.
    Resumed {
        /// Their worker.
        worker: WorkerId,
        /// The cursor that the worker asked for.
        cursor: Position,
        /// What they receive.
        resumption: Resumption,
        /// Up to this offset, a hole or a blank may stand for a join or a leave.
        changes_after: Offset,
    },
    /// A client is a member now, or may watch the members.
    Welcome {
        /// Its place.
        place: Place,
        /// Its connection.
        connection: ConnectionId,
        /// The position of the channel.
        position: Position,
        /// The users in the channel, including its own.
        users: Arc<Users>,
        /// The number of members, if it is only counted and `users` is a sample.
        count: Option<u32>,
        /// The retained publication for new subscribers.
        kept: Option<Retained>,
        /// What it has missed, if it resumes. Changes of the member list are not included.
        missed: Option<MissedPublications>,
    },
    /// The owner has answered about a member that needs no list.
    Registered {
        /// Its place.
        place: Place,
        /// Its connection.
        connection: ConnectionId,
        /// Whether it is a member. A counted one can be listed later.
        result: Result<MemberKind, ErrorCode>,
    },
    /// A listed member has lost its place, because the list had filled when its gateway stated it again.
    Displaced {
        /// Its place.
        place: Place,
        /// Its connection.
        connection: ConnectionId,
    },
    /// A client may not become a member.
    Refused {
        /// Its place.
        place: Place,
        /// Its connection.
        connection: ConnectionId,
        /// The reason.
        code: ErrorCode,
    },
    /// Users have joined and left, and there is no publication about it.
    Members {
        /// The workers whose members have an older list.
        workers: Workers,
        /// The position of the channel.
        position: Position,
        /// The users that have joined.
        came: Vec<User>,
        /// The ids of the users that have left.
        went: Vec<Arc<str>>,
    },
    /// The number of subscribers at all gateways has changed.
    Count {
        /// The workers that report it.
        workers: Workers,
        /// The position of the channel.
        position: Position,
        /// The number.
        count: u32,
    },
    /// The owner has answered a join, but subscribers have to go on waiting.
    Delayed {
        /// The workers that follow the channel.
        workers: Workers,
        /// What they wait for.
        cause: Delay,
    },
    /// For the edge: the window has one publication more. The edge removes it later with
    /// `Attachment::release`.
    Stored {
        /// Its offset.
        offset: Offset,
        /// Its bytes.
        bytes: usize,
    },
}

impl Step {
    /// The publications that it brings to clients that resume.
    pub(crate) fn missed(&self) -> &[Arc<Publication>] {
        match self {
            Self::Resumed {
                resumption:
                    Resumption::Whole(publications)
                    | Resumption::Part(publications)
                    | Resumption::Branch { publications, .. },
                ..
            }
            | Self::Welcome {
                missed: Some(MissedPublications::Publications(publications)),
                ..
            } => publications,
            _ => &[],
        }
    }

    /// The workers that it concerns.
    pub fn workers(&self) -> Workers {
        match self {
            Self::Attached { worker, .. } | Self::Resumed { worker, .. } => Workers::only(*worker),
            Self::Welcome { place, .. }
            | Self::Registered { place, .. }
            | Self::Displaced { place, .. }
            | Self::Refused { place, .. } => Workers::only(place.worker),
            Self::Deliver { workers, .. }
            | Self::Gap { workers, .. }
            | Self::Members { workers, .. }
            | Self::Delayed { workers, .. }
            | Self::Count { workers, .. } => *workers,
            Self::Stored { .. } => Workers::default(),
        }
    }
}

/// Why a join is delayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// Other answers with content come first.
    Allowance,
    /// The owner has no memory for the channel. It may have a reserve for signed clients.
    Memory,
}

/// The place of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Its worker.
    pub worker: WorkerId,
    /// Its index there.
    pub index: ConnectionIndex,
}

/// What clients receive when they resume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resumption {
    /// Everything after the cursor, up to the position of the gateway.
    Whole(Vec<Arc<Publication>>),
    /// The first publications after the cursor. The worker asks again for the rest.
    Part(Vec<Arc<Publication>>),
    /// The rest of the cursor's epoch, which a later one continues. The worker asks again from
    /// the branch.
    Branch {
        /// The publications after the cursor. The last one is the branch.
        publications: Vec<Arc<Publication>>,
        /// The position of the branch, in the later epoch.
        branch: Position,
    },
    /// The publications after the cursor are not available.
    Gap(Gap),
}
