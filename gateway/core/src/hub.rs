//! The channels and connections of a worker: which client receives what.
//!
//! Both directions are stored (the subscribers of a channel, the channels of a connection),
//! and each entry knows the place of its counterpart. So the cost of subscribing and
//! unsubscribing does not depend on the number of subscribers.
//!
//! A fan-out visits the subscribers of a channel in slices, and clients subscribe and
//! unsubscribe between the slices. During such a sweep, a removed subscriber leaves a hole
//! instead of being replaced by the last one, and the sweep ends where the list ended at
//! its start. Each subscriber is visited exactly once. New subscribers receive the next
//! publication.
//!
//! A client that resumes with a cursor is subscribed at once, but kept in a separate list
//! until the edge returns the publications that it missed. A client that falls behind
//! because it reads too slowly is moved to the same list, and resumes when there is room
//! again.

use std::collections::HashMap;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::position::{Epoch, Offset, Position};
use proto::time::{Timestamp, UnixTime};
use slab::Slab;

use crate::broadcast::{Broadcast, RetainedChange, View};
use crate::step::FollowId;

mod memory;
mod progress;
mod resuming;
mod roles;

pub use crate::workers::ConnectionIndex;
pub use progress::Span;
pub(crate) use progress::Start;
pub use resuming::{NewMember, ResumeBatch, ResumeOutcome};

/// A channel of this worker. The index is reused after the last subscriber has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChannelIndex(pub u32);

/// The subscriptions of one worker, by channel and by connection.
#[derive(Debug, Default)]
pub struct Hub {
    indices: HashMap<ChannelKey, ChannelIndex>,
    channels: Slab<Channel>,
    /// By connection index. Connections without subscriptions may be missing.
    connections: Vec<Vec<Subscription>>,
    follows: u64,
    subscriptions: usize,
    /// Those that metrics count.
    counted: usize,
    /// The bytes of the names of all channels.
    name_bytes: usize,
    /// The latest time in any [`Subscription::since`], without the wrap.
    latest_tenth: u64,
}

#[derive(Debug)]
struct Channel {
    key: ChannelKey,
    follow: FollowId,
    /// The position for new subscribers; `None`: the edge does not follow the channel yet.
    position: Option<Position>,
    /// Each later offset has been a message for all subscribers.
    dense_from: Offset,
    /// When the last message that was given to the subscribers was accepted. 0: there was none.
    last_at: UnixTime,
    /// The retained publication for new subscribers of a cache channel.
    kept: Option<Arc<Broadcast>>,
    subscribers: Vec<Subscriber>,
    sweeping: bool,
    holes: u32,
    /// The subscriptions whose [`Role`] receives joins and leaves.
    listeners: u32,
    /// The memory of its list of members, when a member last received it.
    roster_bytes: u32,
    /// Subscribers that wait for missed publications, for room, or for their membership.
    resuming: Vec<Resuming>,
    /// The cursor of the last question to the edge about them.
    asked: Option<Position>,
}

/// An entry of a channel: the connection, and the place of its counterpart.
#[derive(Debug, Clone, Copy)]
struct Subscriber {
    connection: ConnectionIndex,
    back: u32,
    /// Whether it receives the position of each publication.
    positions: bool,
    role: Role,
    view: View,
}

/// A waiting subscriber, and the position from which it continues.
#[derive(Debug, Clone, Copy)]
struct Resuming {
    subscriber: Subscriber,
    cursor: Position,
    /// Whether its subscription has been acknowledged.
    told: bool,
    /// If it is `told`: it is owed the joins and leaves after this offset.
    changes_after: Offset,
    stage: Stage,
}

/// What a waiting subscriber waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The publications that it missed, from the edge.
    Asks,
    /// Room in its outbox.
    IsFull,
    /// The confirmation that it is a member, or the page that it rewinds.
    Enters,
}

/// An entry of a connection: the channel, and the place of its counterpart.
#[derive(Debug, Clone, Copy)]
struct Subscription {
    channel: ChannelIndex,
    list: List,
    slot: u32,
    /// The connection has been given each later publication. [`NOWHERE`] until its acknowledgement.
    from: Position,
    /// When it was at `from`, in tenths of a second. It wraps after 13 years.
    since: u32,
    /// Whether it may have been given earlier ones.
    has_past: bool,
    /// Whether its session may withhold messages.
    withholds: bool,
    /// Whether metrics count it.
    is_counted: bool,
}

// Each subscription pays for this.
const _: () = assert!(size_of::<Subscription>() <= 32);

/// The list of a channel that contains a counterpart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum List {
    Subscribers,
    Resuming,
}

/// The position of a subscriber that has none yet.
pub const NOWHERE: Position = Position {
    epoch: Epoch(0),
    offset: Offset::ZERO,
};
/// Marks the slot of a subscriber that left during a sweep.
const HOLE: ConnectionIndex = ConnectionIndex(u32::MAX);

/// The result of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subscribed {
    /// It is the first one of this worker: the edge must follow the channel.
    First(FollowId),
    /// The edge has not confirmed yet that it follows the channel.
    Pending,
    /// The subscriber receives everything after this position.
    Live(Position),
    /// The connection was subscribed before.
    Already(Option<Position>),
    /// It waits for the publications that it missed.
    Resuming,
    /// It waits for its membership, or for a page.
    Entering,
}

/// What a subscriber has of the members of its channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// It needs no list. If it is a member, as with Centrifuge, it asks for the others itself.
    #[default]
    Subscriber,
    /// It also receives the joins and leaves after its beginning, but no list.
    Listener,
    /// Its subscription begins with the list, which joins and leaves keep up to date.
    Member,
    /// It only receives whether a user is online.
    Watcher,
}

/// How a connection subscribes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// The position from which it resumes.
    pub cursor: Option<Position>,
    /// Whether it receives the position of each publication.
    pub positions: bool,
    /// Whether it waits for its membership, for the list of members or for a page, before it
    /// receives anything.
    pub enters: bool,
    /// What it has of the members.
    pub role: Role,
    /// How it receives broadcasts.
    pub view: View,
}

/// A receiver of a publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recipient {
    /// The connection.
    pub connection: ConnectionIndex,
    /// Whether it receives the position of each publication.
    pub positions: bool,
    /// What it has of the members.
    pub role: Role,
    /// How it receives broadcasts.
    pub view: View,
}

/// A subscriber that has waited and can continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResumedSubscriber {
    /// The subscriber.
    pub recipient: Recipient,
    /// The position from which it continues.
    pub cursor: Position,
    /// Whether its subscription was acknowledged before.
    pub told: bool,
    /// It gets no join or leave up to this offset, because its subscription has begun later.
    pub changes_after: Offset,
}

impl Subscriber {
    fn recipient(&self) -> Recipient {
        Recipient {
            connection: self.connection,
            positions: self.positions,
            role: self.role,
            view: self.view,
        }
    }
}

impl Resuming {
    fn asks(&self) -> bool {
        self.stage == Stage::Asks
    }

    /// `position`: that of the channel here, at which a new subscription begins.
    fn returned(&self, position: Offset) -> ResumedSubscriber {
        ResumedSubscriber {
            recipient: self.subscriber.recipient(),
            cursor: self.cursor,
            told: self.told,
            changes_after: if self.told {
                self.changes_after
            } else {
                position
            },
        }
    }
}

impl Hub {
    /// Subscribes a connection to a channel.
    pub fn subscribe(
        &mut self,
        connection: ConnectionIndex,
        key: &ChannelKey,
        wish: SubscribeOptions,
    ) -> Subscribed {
        if let Some(channel) = self.find(connection, key) {
            let already = self.is_subscriber(connection, channel);
            let position = self.channels[channel.0 as usize].position;
            return Subscribed::Already(position.filter(|_| already));
        }
        let known = self.indices.get(key).copied();
        let index = known.unwrap_or_else(|| self.insert(key));
        let at = connection.0 as usize;
        if self.connections.len() <= at {
            self.connections.resize_with(at + 1, Vec::new);
        }
        let subscriber = Subscriber {
            connection,
            back: self.connections[at].len() as u32,
            positions: wish.positions,
            role: wish.role,
            view: wish.view,
        };
        let channel = &mut self.channels[index.0 as usize];
        channel.listeners += u32::from(wish.role.gets_changes());
        let (stage, cursor) = if wish.enters {
            // It receives its position together with its membership.
            (Stage::Enters, wish.cursor.or(Some(NOWHERE)))
        } else {
            (Stage::Asks, wish.cursor)
        };
        let (list, slot) = match cursor {
            Some(cursor) => {
                channel.resuming.push(Resuming {
                    subscriber,
                    cursor,
                    told: false,
                    changes_after: Offset::ZERO,
                    stage,
                });
                (List::Resuming, channel.resuming.len() - 1)
            }
            None => {
                channel.subscribers.push(subscriber);
                (List::Subscribers, channel.subscribers.len() - 1)
            }
        };
        // Most connections have only a few.
        if self.connections[at].len() < 4 {
            self.connections[at].reserve_exact(1);
        }
        self.connections[at].push(Subscription {
            channel: index,
            list,
            slot: slot as u32,
            from: NOWHERE,
            since: 0,
            has_past: false,
            withholds: false,
            is_counted: false,
        });
        self.subscriptions += 1;
        match (known, list, channel.position) {
            (None, ..) => Subscribed::First(channel.follow),
            (Some(_), List::Resuming, _) if wish.enters => Subscribed::Entering,
            (Some(_), List::Resuming, _) => Subscribed::Resuming,
            (Some(_), List::Subscribers, None) => Subscribed::Pending,
            (Some(_), List::Subscribers, Some(position)) => Subscribed::Live(position),
        }
    }

    /// Ends a subscription. Returns the channel if this was its last subscriber here.
    pub fn unsubscribe(
        &mut self,
        connection: ConnectionIndex,
        key: &ChannelKey,
    ) -> Option<Unfollowed> {
        let channel = self.find(connection, key)?;
        let links = &self.connections[connection.0 as usize];
        let at = links.iter().position(|link| link.channel == channel)?;
        self.unlink(connection, at)
    }

    /// Ends all subscriptions of a connection. Returns the channels that have no subscriber
    /// here any more.
    pub fn remove(&mut self, connection: ConnectionIndex) -> Vec<Unfollowed> {
        let mut unfollowed = Vec::new();
        while let Some(last) = self
            .connections
            .get(connection.0 as usize)
            .and_then(|l| l.len().checked_sub(1))
        {
            unfollowed.extend(self.unlink(connection, last));
        }
        if let Some(links) = self.connections.get_mut(connection.0 as usize) {
            *links = Vec::new();
        }
        unfollowed
    }

    /// Frees memory after most clients have left.
    pub fn shrink(&mut self) {
        let used = self.connections.iter().rposition(|links| !links.is_empty());
        self.connections.truncate(used.map_or(0, |last| last + 1));
        self.connections.shrink_to_fit();
    }

    /// The edge follows a channel. Its subscribers must be acknowledged. `None`: the answer
    /// belongs to an earlier follow.
    pub fn attached(
        &mut self,
        key: &ChannelKey,
        follow: FollowId,
        position: Position,
    ) -> Option<ChannelIndex> {
        let index = *self.indices.get(key)?;
        let channel = &mut self.channels[index.0 as usize];
        if channel.follow != follow || channel.position.is_some() {
            return None;
        }
        channel.position = Some(position);
        channel.dense_from = position.offset;
        Some(index)
    }

    /// A channel with subscribers that the edge follows. Publications for any other channel
    /// belong to an earlier follow.
    pub fn live(&self, key: &ChannelKey) -> Option<ChannelIndex> {
        let index = *self.indices.get(key)?;
        self.channels[index.0 as usize].position.map(|_| index)
    }

    /// Sets the position for new subscribers.
    pub fn set_position(&mut self, channel: ChannelIndex, position: Position) {
        if let Some(channel) = self.channels.get_mut(channel.0 as usize) {
            channel.position = Some(position);
        }
    }

    /// Updates the retained publication for new subscribers.
    pub fn keep(&mut self, channel: ChannelIndex, broadcast: &Arc<Broadcast>) {
        let kept = match broadcast.keeps() {
            RetainedChange::AsBefore => return,
            RetainedChange::Itself(_) => Some(Arc::clone(broadcast)),
            RetainedChange::Other(kept) => kept.clone(),
        };
        self.set_kept(channel, kept);
    }

    /// Sets the retained publication for new subscribers.
    pub fn set_kept(&mut self, channel: ChannelIndex, kept: Option<Arc<Broadcast>>) {
        if let Some(channel) = self.channels.get_mut(channel.0 as usize) {
            channel.kept = kept;
        }
    }

    /// The retained publication of a cache channel, for new subscribers.
    pub fn kept(&self, key: &ChannelKey, now: Timestamp) -> Option<Arc<Broadcast>> {
        let index = *self.indices.get(key)?;
        let kept = self.channels[index.0 as usize].kept.as_ref();
        kept.filter(|kept| kept.is_kept(now)).cloned()
    }

    /// A channel with subscribers, including those that wait.
    pub fn index(&self, key: &ChannelKey) -> Option<ChannelIndex> {
        self.indices.get(key).copied()
    }

    /// The key of a channel.
    pub fn key(&self, channel: ChannelIndex) -> Option<&ChannelKey> {
        self.channels
            .get(channel.0 as usize)
            .map(|channel| &channel.key)
    }

    /// The number of connections that receive the channel now.
    pub fn audience(&self, channel: ChannelIndex) -> usize {
        self.channels.get(channel.0 as usize).map_or(0, |channel| {
            channel.subscribers.len() - channel.holes as usize
        })
    }

    /// The number of subscribed connections, including those that wait.
    pub fn subscribers(&self, channel: ChannelIndex) -> u32 {
        let waiting = self.channels.get(channel.0 as usize);
        let waiting = waiting.map_or(0, |channel| channel.resuming.len());
        (self.audience(channel) + waiting) as u32
    }

    /// The subscribed connections, including those that wait.
    pub fn connections_in(&self, channel: ChannelIndex) -> impl Iterator<Item = ConnectionIndex> {
        let channel = self.channels.get(channel.0 as usize).into_iter();
        let subscribers = channel.flat_map(|channel| {
            let waiting = channel.resuming.iter().map(|waiting| &waiting.subscriber);
            channel.subscribers.iter().chain(waiting)
        });
        subscribers
            .map(|subscriber| subscriber.connection)
            .filter(|connection| *connection != HOLE)
    }

    /// Whether a connection is subscribed to a channel.
    pub fn has(&self, connection: ConnectionIndex, key: &ChannelKey) -> bool {
        self.find(connection, key).is_some()
    }

    /// The channels of a connection, and whether it only watches the user of that channel.
    pub fn channels_of(
        &self,
        connection: ConnectionIndex,
    ) -> impl Iterator<Item = (&ChannelKey, bool)> {
        let links = self.connections.get(connection.0 as usize);
        let links = links.into_iter().flatten();
        links.map(|link| {
            let channel = &self.channels[link.channel.0 as usize];
            let at = link.slot as usize;
            let subscriber = match link.list {
                List::Subscribers => &channel.subscribers[at],
                List::Resuming => &channel.resuming[at].subscriber,
            };
            (&channel.key, subscriber.role == Role::Watcher)
        })
    }

    /// The channels of a connection. `None`: it does not receive the positions of that channel, or
    /// is not up to date in it.
    pub fn positioned_channels_of(
        &self,
        connection: ConnectionIndex,
    ) -> impl Iterator<Item = Option<(ChannelIndex, &ChannelKey)>> {
        let links = self.connections.get(connection.0 as usize);
        links.into_iter().flatten().map(|link| {
            let channel = &self.channels[link.channel.0 as usize];
            let is_positioned = link.list == List::Subscribers
                && channel.position.is_some()
                && channel.subscribers[link.slot as usize].positions;
            is_positioned.then_some((link.channel, &channel.key))
        })
    }

    /// Whether a connection waits for the acknowledgement of a subscription.
    pub fn is_pending(&self, connection: ConnectionIndex) -> bool {
        let links = self.connections.get(connection.0 as usize);
        let mut links = links.into_iter().flatten();
        links.any(|link| {
            let channel = &self.channels[link.channel.0 as usize];
            match link.list {
                List::Subscribers => channel.position.is_none(),
                List::Resuming => !channel.resuming[link.slot as usize].told,
            }
        })
    }

    /// The number of subscriptions of a connection.
    pub fn subscriptions_of(&self, connection: ConnectionIndex) -> usize {
        self.connections
            .get(connection.0 as usize)
            .map_or(0, Vec::len)
    }

    /// The number of subscriptions of all connections.
    pub fn subscriptions(&self) -> usize {
        self.subscriptions
    }

    /// Lets metrics count a subscription, unless its channel is internal. Returns whether that is new.
    pub fn count(&mut self, connection: ConnectionIndex, key: &ChannelKey) -> bool {
        let link = self
            .link_mut(connection, key)
            .filter(|_| !key.is_internal());
        let is_new = link.is_some_and(|link| !std::mem::replace(&mut link.is_counted, true));
        self.counted += usize::from(is_new);
        is_new
    }

    /// The number of subscriptions that metrics count.
    pub fn counted(&self) -> usize {
        self.counted
    }

    /// The number of channels.
    pub fn channels(&self) -> usize {
        self.channels.len()
    }

    /// Begins a sweep. Returns the number of slots, which are read with
    /// [`Hub::subscriber`]. [`Hub::end_sweep`] ends it.
    pub fn begin_sweep(&mut self, channel: ChannelIndex) -> usize {
        let channel = &mut self.channels[channel.0 as usize];
        debug_assert!(
            channel.sweeping || channel.holes == 0,
            "the end of a sweep closes its holes"
        );
        channel.sweeping = true;
        channel.subscribers.len()
    }

    /// The subscriber in a slot; `None`: a hole.
    pub fn subscriber(&self, channel: ChannelIndex, slot: usize) -> Option<Recipient> {
        let subscriber = self
            .channels
            .get(channel.0 as usize)?
            .subscribers
            .get(slot)?;
        (subscriber.connection != HOLE).then_some(subscriber.recipient())
    }

    /// A connection that receives a channel now.
    pub fn recipient(&self, connection: ConnectionIndex, key: &ChannelKey) -> Option<Recipient> {
        let (_, link) = self.link(connection, self.index(key)?)?;
        let slot = (link.list == List::Subscribers).then_some(link.slot)?;
        self.subscriber(link.channel, slot as usize)
    }

    /// Ends a sweep. Returns the channel if its last subscriber left during the sweep.
    pub fn end_sweep(&mut self, index: ChannelIndex) -> Option<Unfollowed> {
        let channel = &mut self.channels[index.0 as usize];
        channel.sweeping = false;
        if channel.holes == 0 {
            // Waiting subscribers may have left during it.
            return self.forget_if_empty(index);
        }
        channel.holes = 0;
        channel
            .subscribers
            .retain(|subscriber| subscriber.connection != HOLE);
        for (slot, subscriber) in channel.subscribers.iter().enumerate() {
            let links = &mut self.connections[subscriber.connection.0 as usize];
            links[subscriber.back as usize].slot = slot as u32;
        }
        self.forget_if_empty(index)
    }

    fn link(
        &self,
        connection: ConnectionIndex,
        channel: ChannelIndex,
    ) -> Option<(usize, Subscription)> {
        let links = self.connections.get(connection.0 as usize)?;
        let mut all = links.iter().copied().enumerate();
        all.find(|(_, link)| link.channel == channel)
    }

    fn is_subscriber(&self, connection: ConnectionIndex, channel: ChannelIndex) -> bool {
        let link = self.link(connection, channel);
        link.is_some_and(|(_, link)| link.list == List::Subscribers)
    }

    fn find(&self, connection: ConnectionIndex, key: &ChannelKey) -> Option<ChannelIndex> {
        let index = *self.indices.get(key)?;
        let links = self.connections.get(connection.0 as usize)?;
        links
            .iter()
            .any(|link| link.channel == index)
            .then_some(index)
    }

    fn insert(&mut self, key: &ChannelKey) -> ChannelIndex {
        self.follows += 1;
        self.name_bytes += key.channel.as_str().len();
        let channel = Channel {
            key: key.clone(),
            follow: FollowId(self.follows),
            position: None,
            dense_from: Offset::ZERO,
            last_at: UnixTime(0),
            kept: None,
            // Most channels have one subscriber.
            subscribers: Vec::with_capacity(1),
            sweeping: false,
            holes: 0,
            listeners: 0,
            roster_bytes: 0,
            resuming: Vec::new(),
            asked: None,
        };
        let index = ChannelIndex(self.channels.insert(channel) as u32);
        self.indices.insert(key.clone(), index);
        index
    }

    /// Removes the `at`-th subscription of a connection on both sides.
    fn unlink(&mut self, connection: ConnectionIndex, at: usize) -> Option<Unfollowed> {
        let links = &mut self.connections[connection.0 as usize];
        let Subscription {
            channel: index,
            list,
            slot,
            is_counted,
            ..
        } = links.swap_remove(at);
        if links.len() * 4 < links.capacity() && links.capacity() > 16 {
            links.shrink_to(links.len() * 2);
        }
        self.subscriptions -= 1;
        self.counted -= usize::from(is_counted);
        if let Some(moved) = links.get(at) {
            let channel = &mut self.channels[moved.channel.0 as usize];
            let subscriber = match moved.list {
                List::Subscribers => &mut channel.subscribers[moved.slot as usize],
                List::Resuming => &mut channel.resuming[moved.slot as usize].subscriber,
            };
            subscriber.back = at as u32;
        }
        let taken = match list {
            List::Resuming => self.take_resuming(index, slot),
            List::Subscribers => self.take_subscriber(index, slot),
        };
        assert_eq!(
            (taken.connection, taken.back),
            (connection, at as u32),
            "both sides of a subscription point to each other"
        );
        self.channels[index.0 as usize].listeners -= u32::from(taken.role.gets_changes());
        self.forget_if_empty(index)
    }

    fn take_subscriber(&mut self, index: ChannelIndex, slot: u32) -> Subscriber {
        let channel = &mut self.channels[index.0 as usize];
        if channel.sweeping {
            let subscriber = &mut channel.subscribers[slot as usize];
            channel.holes += 1;
            let hole = Subscriber {
                connection: HOLE,
                ..*subscriber
            };
            return std::mem::replace(subscriber, hole);
        }
        let taken = channel.subscribers.swap_remove(slot as usize);
        if let Some(moved) = channel.subscribers.get(slot as usize) {
            self.connections[moved.connection.0 as usize][moved.back as usize].slot = slot;
        }
        taken
    }

    fn forget_if_empty(&mut self, index: ChannelIndex) -> Option<Unfollowed> {
        let channel = &self.channels[index.0 as usize];
        if !channel.subscribers.is_empty() || !channel.resuming.is_empty() || channel.sweeping {
            return None;
        }
        let channel = self.channels.remove(index.0 as usize);
        self.name_bytes -= channel.key.channel.as_str().len();
        let indexed = self.indices.remove(&channel.key);
        assert_eq!(indexed, Some(index), "a key leads to its channel");
        Some(Unfollowed {
            channel: index,
            key: channel.key,
        })
    }
}

/// A channel without subscribers here. Its index may be reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfollowed {
    /// Its former index.
    pub channel: ChannelIndex,
    /// Its key.
    pub key: ChannelKey,
}

#[cfg(test)]
mod tests;
