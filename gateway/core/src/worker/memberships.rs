//! In which channels each client is a member, and what that costs. A membership is **registered** if it
//! does not depend on a subscription.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::presence::User;
use proto::time::Timestamp;

use crate::memory::MEMBER_BYTES;
use crate::workers::ConnectionIndex;

#[derive(Debug, Default)]
pub(super) struct Memberships {
    by_client: BTreeMap<ConnectionIndex, Vec<Membership>>,
    bytes: usize,
}

#[derive(Debug)]
struct Membership {
    key: ChannelKey,
    bytes: u32,
    /// The part that its user will take in the channel's list. Until the welcome, no list counts it.
    awaited_bytes: u32,
    way: Way,
}

/// How a client has become a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// With a subscription, which begins with the list.
    Subscribed,
    Registered,
    /// Registered, and never listed.
    Attending,
    /// Its subscription has ended. The edge waits until this time for the next one, unless the client
    /// unsubscribes or leaves.
    Interrupted(Timestamp),
}

impl Membership {
    fn is_registered(&self) -> bool {
        matches!(self.way, Way::Registered | Way::Attending)
    }

    /// Whether only this entry shows that the edge has a member. The hub shows the others.
    fn lacks_subscription(&self) -> bool {
        self.way != Way::Subscribed
    }
}

impl Memberships {
    pub(super) fn insert(
        &mut self,
        index: ConnectionIndex,
        key: &ChannelKey,
        user: &User,
        way: Way,
    ) {
        self.remove_if(index, |it| {
            it.key == *key && matches!(it.way, Way::Interrupted(_))
        });
        let awaited_bytes = usize::from(way == Way::Subscribed) * user.bytes();
        let bytes = MEMBER_BYTES + user.bytes() + awaited_bytes;
        self.bytes += bytes;
        // Most clients have only one.
        let own = (self.by_client.entry(index)).or_insert_with(|| Vec::with_capacity(1));
        own.push(Membership {
            key: key.clone(),
            bytes: bytes as u32,
            awaited_bytes: awaited_bytes as u32,
            way,
        });
    }

    /// Keeps an ended membership for the time of its grace.
    pub(super) fn interrupt(
        &mut self,
        now: Timestamp,
        index: ConnectionIndex,
        key: &ChannelKey,
        grace: Duration,
    ) {
        self.remove_if(
            index,
            |it| matches!(it.way, Way::Interrupted(end) if end < now),
        );
        self.insert(index, key, &User::default(), Way::Interrupted(now + grace));
    }

    /// The list of the channel has the user now.
    pub(super) fn welcomed(&mut self, index: ConnectionIndex, key: &ChannelKey) {
        let mut own = self.by_client.get_mut(&index).into_iter().flatten();
        if let Some(membership) = own.find(|it| it.key == *key) {
            let listed = std::mem::take(&mut membership.awaited_bytes);
            membership.bytes -= listed;
            self.bytes -= listed as usize;
        }
    }

    pub(super) fn is_registered(&self, index: ConnectionIndex, key: &ChannelKey) -> bool {
        self.of(index)
            .any(|it| it.is_registered() && it.key == *key)
    }

    pub(super) fn ways(&self, index: ConnectionIndex) -> impl Iterator<Item = (&ChannelKey, Way)> {
        self.of(index).map(|it| (&it.key, it.way))
    }

    /// Returns whether the membership was registered or interrupted.
    pub(super) fn remove(&mut self, index: ConnectionIndex, key: &ChannelKey) -> bool {
        self.remove_if(index, |it| it.key == *key)
    }

    fn remove_if(&mut self, index: ConnectionIndex, ends: impl Fn(&Membership) -> bool) -> bool {
        let Some(own) = self.by_client.get_mut(&index) else {
            return false;
        };
        let mut lacked_subscription = false;
        for ended in own.extract_if(.., |it| ends(it)) {
            self.bytes -= ended.bytes as usize;
            lacked_subscription |= ended.lacks_subscription();
        }
        if own.is_empty() {
            self.by_client.remove(&index);
        }
        lacked_subscription
    }

    /// Returns the channels of the registered and the interrupted memberships.
    pub(super) fn remove_all(
        &mut self,
        index: ConnectionIndex,
    ) -> impl Iterator<Item = ChannelKey> + use<> {
        self.bytes -= self.bytes_of(index);
        let own = self.by_client.remove(&index).into_iter().flatten();
        own.filter(Membership::lacks_subscription).map(|it| it.key)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bytes_of(&self, index: ConnectionIndex) -> usize {
        self.of(index).map(|it| it.bytes as usize).sum()
    }

    fn of(&self, index: ConnectionIndex) -> impl Iterator<Item = &Membership> {
        self.by_client.get(&index).into_iter().flatten()
    }
}
