//! What has changed in the channels of a shard during one step.
//!
//! Following, publishing, presence and counting add to a list of changes, and do not know who
//! reads it. The shard passes the list to the [webhooks](super::hooks) after each step.

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::publication::Publication;

/// One change of a channel.
#[derive(Debug)]
pub(super) struct ChannelChange {
    pub(super) key: ChannelKey,
    pub(super) kind: ChangeKind,
}

#[derive(Debug)]
pub(super) enum ChangeKind {
    /// A gateway has begun to follow the channel.
    Followed,
    /// A gateway has left, because its last subscriber has.
    Unfollowed,
    /// A gateway was removed without a leave. Its clients may return.
    FollowerLost,
    /// A connection of this user has joined.
    MemberJoined(Arc<str>),
    /// The last connection of this user has left.
    UserLeft(Arc<str>),
    /// A user has left because its gateway and the earlier owner have both ended.
    UserLost,
    ClientPublished(Arc<Publication>),
    /// A client has subscribed to a cache channel and has received nothing.
    CacheMissed,
    /// The new sum of subscribers.
    Counted(u32),
}

impl ChangeKind {
    pub(super) fn of(self, key: &ChannelKey) -> ChannelChange {
        ChannelChange {
            key: key.clone(),
            kind: self,
        }
    }
}
