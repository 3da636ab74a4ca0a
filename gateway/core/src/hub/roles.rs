//! Which subscriptions receive joins and leaves. In a large room few do.

use proto::channel::ChannelKey;

use super::{ChannelIndex, ConnectionIndex, Hub, List, Role};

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
