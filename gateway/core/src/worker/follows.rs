//! What the edge does not know of a worker's channels yet: at most one entry for each channel.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::channel::ChannelKey;

use crate::memory::{EDGE_CHANNEL_BYTES, PRESENCE_BYTES};
use crate::step::FollowId;

/// The memory of an entry without its name.
const ENTRY_BYTES: usize = 96;

/// What the edge does not know of a channel yet. The latest replaces earlier ones.
#[derive(Debug, Clone, Copy)]
pub(super) enum PendingFollow {
    /// The channel has its first subscriber. Whether it may ask for the members.
    Follow(FollowId, bool),
    /// The channel has lost its last subscriber.
    Unfollow,
    /// The channel is followed already. Clients want to resume there, or its feed must learn of a
    /// new subscriber.
    Resume,
}

#[derive(Debug, Default)]
pub(super) struct Follows {
    pending: BTreeMap<ChannelKey, PendingFollow>,
    /// The next entry comes after this one. Otherwise a crowd that keeps taking channels would delay
    /// all channels that are later in the order.
    last: Option<ChannelKey>,
    bytes: usize,
}

impl PendingFollow {
    /// A new channel counts with what the edge will need for it.
    fn bytes(self, key: &ChannelKey) -> usize {
        match self {
            Self::Follow(_, true) => EDGE_CHANNEL_BYTES + PRESENCE_BYTES,
            Self::Follow(_, false) => EDGE_CHANNEL_BYTES,
            Self::Unfollow => ENTRY_BYTES + key.channel.as_str().len(),
            Self::Resume => ENTRY_BYTES,
        }
    }
}

impl Follows {
    /// Returns the entry that it has replaced.
    pub(super) fn insert(&mut self, key: ChannelKey, news: PendingFollow) -> Option<PendingFollow> {
        let earlier = self.pending.insert(key.clone(), news);
        self.bytes += news.bytes(&key);
        self.bytes -= earlier.map_or(0, |earlier| earlier.bytes(&key));
        earlier
    }

    /// Any other entry includes a [`PendingFollow::Resume`].
    pub(super) fn resume(&mut self, key: ChannelKey) {
        if !self.pending.contains_key(&key) {
            self.insert(key, PendingFollow::Resume);
        }
    }

    pub(super) fn pop(&mut self) -> Option<(ChannelKey, PendingFollow)> {
        let after = self.last.take().map_or(Bound::Unbounded, Bound::Excluded);
        let later = (self.pending)
            .extract_if((after, Bound::Unbounded), |_, _| true)
            .next();
        let (key, news) = later.or_else(|| self.pending.pop_first())?;
        self.last = (!self.is_empty()).then(|| key.clone());
        self.bytes -= news.bytes(&key);
        Some((key, news))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(app: &str) -> ChannelKey {
        ChannelKey {
            app: app.parse().unwrap(),
            channel: "news".parse().unwrap(),
        }
    }

    #[test]
    fn a_channel_that_keeps_returning_delays_no_other() {
        let mut follows = Follows::default();
        follows.insert(key("z"), PendingFollow::Unfollow);
        let taken = [(); 2].map(|()| {
            follows.resume(key("a"));
            follows.pop().unwrap().0
        });
        assert_eq!(taken, [key("a"), key("z")]);
        assert_eq!(follows.pop().unwrap().0, key("a"));
        assert_eq!((follows.is_empty(), follows.bytes()), (true, 0));
    }
}
