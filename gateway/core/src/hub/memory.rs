//! The memory of subscriptions and channels, and the part of each connection in it.

use proto::channel::ChannelKey;
use proto::publication::Body;

use super::{Channel, ChannelIndex, ConnectionIndex, Hub};
use crate::memory::{
    EDGE_CHANNEL_BYTES, PRESENCE_BYTES, SUBSCRIPTION_BYTES, WORKER_CHANNEL_BYTES, table_bytes,
};

impl Hub {
    /// The memory of all subscriptions and channels at this worker.
    pub fn memory(&self) -> usize {
        // The tables keep their size after most channels have gone.
        let tables = self.channels.capacity() * size_of::<Channel>()
            + table_bytes::<(ChannelKey, ChannelIndex)>(self.indices.capacity());
        self.subscriptions * SUBSCRIPTION_BYTES
            + tables.max(self.channels.len() * WORKER_CHANNEL_BYTES)
            + self.name_bytes
    }

    /// The subscriptions of a connection, and an equal part of each of its channels, here and at the edge.
    pub fn memory_of(&self, connection: ConnectionIndex) -> usize {
        let links = self.connections.get(connection.0 as usize);
        let parts = links.into_iter().flatten().map(|link| {
            let channel = &self.channels[link.channel.0 as usize];
            let kept = channel.kept.as_ref().and_then(|kept| match kept.body()? {
                Body::Message(content) => Some(content.bytes()),
                _ => None,
            });
            let members = match channel.roster_bytes {
                0 => 0,
                bytes => PRESENCE_BYTES + bytes as usize,
            };
            let bytes = WORKER_CHANNEL_BYTES
                + EDGE_CHANNEL_BYTES
                + 2 * (channel.key.channel.as_str().len() + kept.unwrap_or(0))
                + members;
            SUBSCRIPTION_BYTES + bytes / self.subscribers(link.channel).max(1) as usize
        });
        parts.sum()
    }

    /// Frees the tables of channels as far as possible, after most channels have gone.
    pub fn shrink_channels(&mut self) {
        if self.indices.len() * 4 < self.indices.capacity() {
            self.indices.shrink_to(self.indices.len() * 2);
        }
        if self.channels.len() * 4 < self.channels.capacity() {
            self.channels.shrink_to_fit();
        }
    }

    /// Notes the memory of a channel's list of members.
    pub fn set_roster_bytes(&mut self, key: &ChannelKey, bytes: usize) {
        if let Some(index) = self.index(key) {
            self.channels[index.0 as usize].roster_bytes = bytes.try_into().unwrap_or(u32::MAX);
        }
    }
}
