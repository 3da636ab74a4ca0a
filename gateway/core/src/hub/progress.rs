//! How far each subscription has got, for operators. A delivery stores nothing for its recipient,
//! so this is derived when an operator asks, or when the subscription ends.
//!
//! - A subscriber has been given everything from its [`Start`] to the position of the channel, or
//!   to its cursor while it waits. During a sweep, only the position before the sweep is certain.
//! - If n frames wait in its outbox, at most the last n messages are not written. That is a range
//!   of offsets only as far back as each offset has been a frame for each subscriber.

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::console::{self, State};
use proto::position::{Offset, Position};
use proto::publication::Body;
use proto::time::Timestamp;

use super::{ChannelIndex, ConnectionIndex, Hub, List, NOWHERE, Role, Subscription};
use crate::broadcast::{Broadcast, Content};
use crate::fanout::Fanout;

/// From where a subscriber has been given each publication.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start {
    /// `None`: the position of the channel.
    pub(crate) position: Option<Position>,
    /// Whether its session may withhold messages.
    pub(crate) withholds: bool,
}

/// The part of a channel that a subscriber has been given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The position after which it has begun.
    pub after: Position,
    /// The position that it has reached.
    pub until: Position,
    /// Whether it is certain that it has been given nothing.
    pub is_empty: bool,
}

impl Hub {
    /// What a subscriber has been given. `None`: its subscription is not acknowledged.
    pub(crate) fn span(&self, connection: ConnectionIndex, key: &ChannelKey) -> Option<Span> {
        let (_, link) = self.link(connection, self.index(key)?)?;
        let channel = &self.channels[link.channel.0 as usize];
        let until = match link.list {
            List::Subscribers => channel.position?,
            List::Resuming => channel.resuming[link.slot as usize].cursor,
        };
        (link.from != NOWHERE).then_some(Span {
            after: link.from,
            until,
            is_empty: link.from == until && !link.has_past,
        })
    }

    /// A subscription is acknowledged. Returns its position, unless it was acknowledged before.
    pub(crate) fn start(
        &mut self,
        now: Timestamp,
        connection: ConnectionIndex,
        key: &ChannelKey,
        start: Start,
    ) -> Option<Position> {
        let since = self.tenth(now);
        let position = (start.position).or(self.channels[self.index(key)?.0 as usize].position)?;
        let link = self
            .link_mut(connection, key)
            .filter(|link| link.from == NOWHERE)?;
        (link.from, link.since, link.withholds) = (position, since, start.withholds);
        Some(position)
    }

    /// A subscriber goes on at this position, after a gap or in a new epoch.
    pub(crate) fn restart(
        &mut self,
        now: Timestamp,
        connection: ConnectionIndex,
        key: &ChannelKey,
        from: Position,
    ) {
        let since = self.tenth(now);
        if let Some(link) = self.link_mut(connection, key) {
            link.has_past |= link.from != from;
            (link.from, link.since) = (from, since);
        }
    }

    /// A new subscriber is sent the retained publication of a cache channel.
    pub(crate) fn start_with_cached(&mut self, connection: ConnectionIndex, cached: &Broadcast) {
        match self.link_mut(connection, &cached.key) {
            Some(link) if link.from == cached.position() => {
                link.from.offset.0 = link.from.offset.0.saturating_sub(1);
            }
            Some(link) => link.has_past = true,
            None => {}
        }
    }

    /// A sweep of these broadcasts begins. Returns the position before it.
    pub(crate) fn observe_sweep(
        &mut self,
        index: ChannelIndex,
        broadcasts: &[Arc<Broadcast>],
    ) -> Option<Position> {
        let channel = self.channels.get_mut(index.0 as usize)?;
        for broadcast in broadcasts {
            let is_for_all = matches!(broadcast.body(), Some(Body::Message(content)) if content.exclude.is_none());
            if !is_for_all || broadcast.is_silent() {
                channel.dense_from = broadcast.position().offset;
            }
            if let Content::Publication(publication) = &broadcast.content
                && publication.content().is_some()
            {
                channel.last_at = publication.accepted_at;
            }
        }
        channel.position
    }

    /// The subscriptions of a connection whose channels are wanted, without its watchlist. `frames`:
    /// at most so many of its messages wait. `None`: any number may.
    pub(crate) fn progress(
        &self,
        connection: ConnectionIndex,
        fanout: &Fanout,
        frames: Option<u64>,
        is_wanted: impl Fn(&ChannelKey) -> bool,
    ) -> impl Iterator<Item = console::Subscription> {
        let links = self.connections.get(connection.0 as usize);
        links.into_iter().flatten().filter_map(move |link| {
            let channel = &self.channels[link.channel.0 as usize];
            if !is_wanted(&channel.key) {
                return None;
            }
            let (subscriber, state, queued, given) = match link.list {
                List::Subscribers => {
                    let given = fanout.before_sweep(link.channel).or(channel.position);
                    (
                        channel.subscribers[link.slot as usize],
                        State::Live,
                        channel.position,
                        given,
                    )
                }
                List::Resuming => {
                    let waiting = &channel.resuming[link.slot as usize];
                    (
                        waiting.subscriber,
                        State::Behind,
                        Some(waiting.cursor),
                        Some(waiting.cursor),
                    )
                }
            };
            let written = given.zip(frames).and_then(|(given, frames)| {
                let offset = Offset(given.offset.0.checked_sub(frames)?);
                let is_certain = frames == 0 || offset >= channel.dense_from && !link.withholds;
                is_certain.then_some(Position { offset, ..given })
            });
            let from = Some(link.from).filter(|from| *from != NOWHERE);
            let age = (self.latest_tenth as u32).wrapping_sub(link.since);
            let last_at = Some(channel.last_at.millis()).filter(|at| *at > 0);
            (subscriber.role != Role::Watcher).then(|| console::Subscription {
                name: channel.key.channel.clone().into(),
                state: from.map_or(State::Pending, |_| state),
                can_resume: subscriber.positions,
                is_filtered: link.withholds
                    || subscriber.view.is_filtered && channel.key.channel.user().is_some(),
                has_past: link.has_past,
                from,
                queued: from.and(queued),
                written: from.and(written),
                since: from.map(|_| (self.latest_tenth - u64::from(age)) * 100),
                last_at: last_at
                    .filter(|_| state == State::Live && from.is_some() && from != queued),
            })
        })
    }

    fn tenth(&mut self, now: Timestamp) -> u32 {
        self.latest_tenth = self.latest_tenth.max(now.0.div_ceil(100));
        self.latest_tenth as u32
    }

    pub(super) fn link_mut(
        &mut self,
        connection: ConnectionIndex,
        key: &ChannelKey,
    ) -> Option<&mut Subscription> {
        let (at, _) = self.link(connection, self.index(key)?)?;
        Some(&mut self.connections[connection.0 as usize][at])
    }
}
