//! Subscriptions: which client receives which channel, and which channels the edge must follow.

use std::sync::Arc;

use bytes::Bytes;
use proto::channel::{ChannelKey, ChannelName};
use proto::position::Position;

use super::Worker;
use super::client::Wire;
use super::{Count, edge};
use crate::attachment::{FollowId, Kept};
use crate::broadcast::Broadcast;
use crate::hub::{NOWHERE, Recipient, Subscribed, Unfollowed, Wish};
use crate::protocol::{Frame, Recover, sse};

/// What the edge does not know of a channel yet. The latest replaces earlier ones.
#[derive(Debug, Clone, Copy)]
pub(super) enum PendingFollow {
    /// The channel has its first subscriber.
    Follow(FollowId),
    /// The channel has lost its last subscriber.
    Unfollow,
    /// The channel is followed already. Clients want to resume there, or need its key in
    /// Mastodon's Redis.
    Resume,
}

/// What an acknowledgement of a subscription contains.
#[derive(Debug, Clone, Copy)]
pub(super) enum Acknowledged {
    /// Only the channel.
    Plain,
    /// Its position, too.
    Positioned,
    /// Its position, and whether the missed publications follow.
    Resumed { recovered: bool },
}

impl Acknowledged {
    fn new(positions: bool) -> Self {
        if positions {
            Self::Positioned
        } else {
            Self::Plain
        }
    }
}

impl<S: std::io::Write> Worker<S> {
    pub(super) fn key_of(&self, client: usize, channel: ChannelName) -> Option<ChannelKey> {
        let session = self.clients.get(client)?.session.as_ref()?;
        Some(ChannelKey {
            app: session.connection.app().id.clone(),
            channel,
        })
    }

    pub(super) fn subscribe(&mut self, client: usize, channel: ChannelKey, recover: Recover) {
        let wish = Wish {
            cursor: cursor_of(recover),
            positions: recover != Recover::No,
            ..Wish::default()
        };
        self.note_subscriber(client, &channel);
        let subscribed = self.hub.subscribe(index(client), &channel, wish);
        if !matches!(subscribed, Subscribed::Already(_) | Subscribed::Entering) {
            self.count_subscription(client, &channel, recover);
        }
        let kind = Acknowledged::new(wish.positions);
        match subscribed {
            Subscribed::First(follow) => {
                self.pending_follows
                    .insert(channel, PendingFollow::Follow(follow));
                self.set_pending(client);
            }
            Subscribed::Pending => self.set_pending(client),
            Subscribed::Resuming => {
                self.ask_to_resume(channel);
                self.set_pending(client);
            }
            Subscribed::Live(position) => {
                self.acknowledge(client, &channel.channel, position, kind);
                let kept = self.hub.kept(&channel, self.now);
                self.send_kept(client, &channel, kept);
                if proto::mastodon::needs_key(&channel) {
                    self.ask_to_resume(channel);
                }
            }
            // A repeated subscribe repeats the acknowledgement, if there was one.
            Subscribed::Already(Some(position)) => {
                self.acknowledge(client, &channel.channel, position, kind);
            }
            // A client that has signed in receives its user's channel, even while it waits
            // for missed publications.
            Subscribed::Already(None) if self.is_user_of(client, &channel.channel) => {
                self.acknowledge(client, &channel.channel, NOWHERE, Acknowledged::Plain);
            }
            Subscribed::Already(None) | Subscribed::Entering => {}
        }
    }

    /// Event streams resume by themselves. Nobody can resume the channel of a user.
    pub(super) fn count_subscription(&mut self, client: usize, key: &ChannelKey, recover: Recover) {
        self.count(Count::Subscribed(key.app.clone()));
        let Some(found) = self.clients.get_mut(client) else {
            return;
        };
        let is_plain = match found.wire {
            Wire::WebSocket(_) if key.channel.user().is_none() => recover == Recover::No,
            Wire::WebSocket(_) | Wire::EventStream(_) => found.reader.is_some(),
        };
        if is_plain && !std::mem::replace(&mut found.is_plain, true) {
            self.count(Count::Plain);
        }
    }

    fn is_user_of(&self, client: usize, channel: &ChannelName) -> bool {
        let session = self.clients.get(client).and_then(|it| it.session.as_ref());
        session.is_some_and(|session| session.connection.is_user_of(channel))
    }

    pub(super) fn unsubscribe(&mut self, client: usize, channel: &ChannelKey) {
        if self.hub.has(index(client), channel) {
            self.exit(client, channel, None);
        }
        self.note_subscriber(client, channel);
        let before = self.hub.subscriptions();
        let unfollowed = self.hub.unsubscribe(index(client), channel);
        self.count(Count::Unsubscribed(before - self.hub.subscriptions()));
        self.unfollow(unfollowed);
    }

    /// The edge follows a channel: acknowledges it to all its subscribers.
    pub(super) fn attached(
        &mut self,
        key: &ChannelKey,
        follow: FollowId,
        position: Position,
        kept: Option<Kept>,
    ) {
        let Some(channel) = self.hub.attached(key, follow, position) else {
            return;
        };
        let kept = kept.map(|kept| Broadcast::kept(key.clone(), kept));
        self.hub.set_kept(channel, kept);
        let kept = self.hub.kept(key, self.now);
        let end = self.hub.begin_sweep(channel);
        for slot in 0..end {
            if let Some(Recipient {
                connection,
                positions,
                ..
            }) = self.hub.subscriber(channel, slot)
            {
                let client = connection.0 as usize;
                let kind = Acknowledged::new(positions);
                self.acknowledge(client, &key.channel, position, kind);
                self.send_kept(client, key, kept.clone());
            }
        }
        let unfollowed = self.hub.end_sweep(channel);
        self.unfollow(unfollowed);
    }

    /// Acknowledges a subscription: the client receives all later publications.
    pub(super) fn acknowledge(
        &mut self,
        client: usize,
        channel: &ChannelName,
        position: Position,
        acknowledged: Acknowledged,
    ) {
        self.attach_reader(client, channel);
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        if it.pending_since.is_some() {
            it.pending_since = Some(self.now);
        }
        match &mut it.wire {
            Wire::WebSocket(_) => {
                let (position, recovered) = match acknowledged {
                    Acknowledged::Plain => (None, None),
                    Acknowledged::Positioned => (Some(position), None),
                    Acknowledged::Resumed { recovered } => (Some(position), Some(recovered)),
                };
                let frame = Frame::Subscribed {
                    channel: channel.clone(),
                    position,
                    recovered,
                };
                self.send(client, &frame);
                self.send_count(client, channel);
            }
            Wire::EventStream(stream) => {
                stream.set(channel, position);
                stream.unattached = stream.unattached.saturating_sub(1);
                // An `id` without data: a client that loses the connection before the first
                // publication can still resume.
                if stream.unattached == 0 {
                    let block: Bytes = sse::tail(&stream.cursor).into();
                    it.begin();
                    match it.reader {
                        None => self.put(client, block),
                        Some(_) => self.mark_dirty(client),
                    }
                }
            }
        }
    }

    /// Sends the retained publication of a cache channel after an acknowledgement.
    pub(super) fn send_kept(
        &mut self,
        client: usize,
        channel: &ChannelKey,
        kept: Option<Arc<Broadcast>>,
    ) {
        if !channel.channel.is_cache() {
            return;
        }
        if kept.is_none() {
            self.report_miss(client, channel);
        }
        let Some(it) = self.clients.get(client) else {
            return;
        };
        match (&it.wire, kept) {
            (Wire::WebSocket(_), Some(kept)) => {
                let frame = kept.frame(it.protocol, false).clone();
                self.put(client, frame);
            }
            (Wire::WebSocket(_), None) => {
                let channel = channel.channel.clone();
                self.send(client, &Frame::CacheMiss { channel });
            }
            (Wire::EventStream(stream), Some(kept)) => {
                let body = if stream.envelope {
                    kept.envelope()
                } else {
                    kept.body()
                };
                // The publication is older than the cursor of the stream.
                let tail = sse::tail(&stream.cursor).into();
                let body = body.clone();
                self.put(client, body);
                self.put(client, tail);
            }
            (Wire::EventStream(_), None) => {}
        }
    }

    pub(super) fn unfollow(&mut self, unfollowed: Option<Unfollowed>) {
        if let Some(Unfollowed { channel, key }) = unfollowed {
            self.fanout.forget(channel);
            self.counts.remove(&key);
            self.pending_follows.insert(key, PendingFollow::Unfollow);
        }
    }

    /// Asks the edge for what the clients of a channel have missed.
    pub(super) fn ask_to_resume(&mut self, channel: ChannelKey) {
        let pending = self.pending_follows.entry(channel);
        pending.or_insert(PendingFollow::Resume);
    }

    /// Whether [`Self::next_for_edge`] has an input.
    pub fn has_news(&self) -> bool {
        !self.pending_follows.is_empty() || !self.memberships.is_empty() || self.reports
    }

    /// The next input for the edge. Call it only if the edge has room.
    pub fn next_for_edge(&mut self) -> Option<edge::Input> {
        let worker = self.id;
        while let Some((key, pending)) = self.pending_follows.pop_first() {
            let cursor = self.hub.index(&key).and_then(|index| self.hub.ask(index));
            return Some(match (pending, cursor) {
                (PendingFollow::Follow(follow), cursor) => edge::Input::Follow {
                    worker,
                    follow,
                    key,
                    cursor,
                },
                (PendingFollow::Unfollow, _) => edge::Input::Unfollow { worker, key },
                (PendingFollow::Resume, Some(cursor)) => edge::Input::Resume {
                    worker,
                    key,
                    cursor,
                },
                (PendingFollow::Resume, None) if proto::mastodon::needs_key(&key) => {
                    edge::Input::Renew { key }
                }
                (PendingFollow::Resume, None) => continue,
            });
        }
        // After the channels: a client can only be a member of a channel that is followed.
        if let Some(membership) = self.memberships.pop_front() {
            return Some(membership);
        }
        if !self.reports {
            return None;
        }
        let report = self.report_deliveries().or_else(|| self.report_counts());
        self.reports = report.is_some();
        report
    }
}

/// The position from which a client wants to resume.
pub(super) fn cursor_of(recover: Recover) -> Option<Position> {
    match recover {
        Recover::From(cursor) => Some(cursor),
        Recover::No | Recover::OptIn => None,
    }
}

/// The index of a client in the hub.
pub(super) fn index(client: usize) -> crate::hub::ConnectionIndex {
    let index = u32::try_from(client).expect("a worker has fewer than 2^32 connections");
    crate::hub::ConnectionIndex(index)
}
