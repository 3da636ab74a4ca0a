//! Follows of channels whose names the format of the cluster cannot carry yet. No owner and no
//! digest may learn of them, so they wait here until the format rises. Their clients wait for
//! the acknowledgement meanwhile.

use std::collections::BTreeMap;

use proto::channel::ChannelKey;
use proto::position::Position;

use crate::step::FollowId;
use crate::workers::WorkerId;

/// At most one entry for each channel of each worker.
pub(super) type DeferredFollows = BTreeMap<(ChannelKey, WorkerId), DeferredFollow>;

#[derive(Debug)]
pub(super) struct DeferredFollow {
    pub(super) follow: FollowId,
    /// The lowest cursor, if subscribers resume.
    pub(super) cursor: Option<Position>,
    /// The subscribers of the worker, if they are counted.
    pub(super) count: Option<super::WorkerCount>,
}
