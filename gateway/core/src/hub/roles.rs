//! What a subscription receives, where that can change while it lasts. In a large room few get joins and
//! leaves.

use proto::channel::ChannelKey;

use super::{ChannelIndex, ConnectionIndex, Hub, List, Role};
use crate::protocol::Encoding;

impl Role {
    /// Whether it receives joins and leaves.
    pub fn gets_changes(self) -> bool {
        self != Self::Subscriber
    }
}

impl Hub {
    /// The number of subscriptions that receive the joins and leaves of a channel.
    pub fn listeners(&self, channel: ChannelIndex) -> u32 {
        let channel = self.channels.get(channel.0 as usize);
        channel.map_or(0, |channel| channel.listeners)
    }

    /// Lets the session of a subscriber choose from all later steps, and gives it their positions.
    pub fn filter(&mut self, connection: ConnectionIndex, key: &ChannelKey, encoding: Encoding) {
        let Some((_, link)) = self.index(key).and_then(|it| self.link(connection, it)) else {
            return;
        };
        let channel = &mut self.channels[link.channel.0 as usize];
        let subscriber = match link.list {
            List::Subscribers => &mut channel.subscribers[link.slot as usize],
            List::Resuming => &mut channel.resuming[link.slot as usize].subscriber,
        };
        (subscriber.view.encoding, subscriber.view.is_filtered) = (encoding, true);
        subscriber.positions = true;
    }

    /// Changes the role of a subscription, if there is one.
    pub fn set_role(&mut self, connection: ConnectionIndex, key: &ChannelKey, role: Role) {
        let Some((_, link)) = self.index(key).and_then(|it| self.link(connection, it)) else {
            return;
        };
        let channel = &mut self.channels[link.channel.0 as usize];
        let subscriber = match link.list {
            List::Subscribers => &mut channel.subscribers[link.slot as usize],
            List::Resuming => {
                let resuming = &mut channel.resuming[link.slot as usize];
                resuming.changes_after = channel
                    .position
                    .map_or(resuming.changes_after, |it| it.offset);
                &mut resuming.subscriber
            }
        };
        let before = std::mem::replace(&mut subscriber.role, role);
        channel.listeners += u32::from(role.gets_changes());
        channel.listeners -= u32::from(before.gets_changes());
    }
}
