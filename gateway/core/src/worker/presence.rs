//! Members of presence channels, and clients that have signed in as a user.

use std::sync::Arc;
use std::time::Duration;

use proto::channel::{ChannelKey, ChannelKind};
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::Missed;
use proto::namespace::Presence;
use proto::position::Position;
use proto::presence::{Member, User, Users};

use super::channels::{PendingFollow, cursor_of, index};
use super::delivery::Why;
use super::{Count, Worker, edge};
use crate::attachment::{Kept, Place};
use crate::broadcast::{Broadcast, Content};
use crate::hub::{ChannelIndex, ConnectionIndex, Recipient, Returned, Subscribed, Welcomed, Wish};
use crate::protocol::{Frame, Recover};

/// How long a client that lost its connection may take to reconnect before others see that
/// it has left.
const GRACE: Duration = Duration::from_secs(1);
/// The same for a client that the gateway has moved. It also has to get new signatures.
const GRACE_OF_MOVED: Duration = Duration::from_secs(10);

fn has_members(key: &ChannelKey) -> bool {
    matches!(
        key.channel.kind(),
        ChannelKind::Presence | ChannelKind::User
    )
}

impl<S: std::io::Write> Worker<S> {
    /// A client wants to become a member of a channel.
    pub(super) fn enter(
        &mut self,
        client: usize,
        channel: ChannelKey,
        recover: Recover,
        user: User,
    ) {
        let session = self.clients.get(client).and_then(|it| it.session.as_ref());
        let Some(session) = session else {
            return;
        };
        let connection = session.connection.id();
        let users_max = session.connection.app().bounds.users_max;
        let cursor = cursor_of(recover);
        let wish = Wish {
            cursor,
            positions: recover != Recover::No,
            enters: true,
            watches: false,
        };
        self.note_subscriber(client, &channel);
        match self.hub.subscribe(index(client), &channel, wish) {
            Subscribed::First(follow) => {
                let follow = PendingFollow::Follow(follow);
                self.pending_follows.insert(channel.clone(), follow);
            }
            Subscribed::Already(_) => return,
            Subscribed::Entering
            | Subscribed::Pending
            | Subscribed::Live(_)
            | Subscribed::Resuming => {}
        }
        self.count_subscription(client, &channel, recover);
        self.set_pending(client);
        let place = Place {
            worker: self.id,
            index: index(client),
        };
        let member = Member { connection, user };
        self.memberships
            .push_back(match self.config.namespaces.presence(&channel) {
                Presence::List => edge::Input::Enter {
                    place,
                    key: channel,
                    member,
                    users_max,
                    cursor,
                },
                Presence::Count => edge::Input::Attend {
                    place,
                    key: channel,
                    member,
                    cursor,
                },
            });
    }

    /// Ends the membership of a client, if the channel has members. After `grace`, if the
    /// client may reconnect.
    pub(super) fn exit(&mut self, client: usize, channel: &ChannelKey, grace: Option<Duration>) {
        if !has_members(channel) {
            return;
        }
        if let Some(connection) = self.connection_id(client) {
            self.memberships.push_back(edge::Input::Exit {
                key: channel.clone(),
                connection,
                grace,
            });
        }
    }

    /// A client has lost its connection.
    pub(super) fn exit_all(&mut self, client: usize, is_moved: bool) {
        let grace = if is_moved { GRACE_OF_MOVED } else { GRACE };
        let of = self.hub.channels_of(index(client));
        let entered = of.filter(|(key, watches)| has_members(key) && !watches);
        let entered: Vec<ChannelKey> = entered.map(|(key, _)| key.clone()).collect();
        for channel in entered {
            // Members that are only counted leave without notice to others.
            let has_list = self.config.namespaces.presence(&channel) == Presence::List;
            self.exit(client, &channel, has_list.then_some(grace));
        }
    }

    /// A client has become a member, or may watch the members: sends the list of members.
    pub(super) fn welcome_member(
        &mut self,
        key: &ChannelKey,
        (index, connection): (ConnectionIndex, ConnectionId),
        (position, missed): (Position, Option<Missed>),
        (users, count): (Arc<Users>, Option<u32>),
        kept: Option<Kept>,
    ) {
        let client = index.0 as usize;
        if self.connection_id(client) != Some(connection) {
            return;
        }
        let fanout = &self.fanout;
        let sweeps = |channel| fanout.is_busy(channel);
        let Some(Welcomed {
            channel,
            recipient,
            cursor,
            is_live,
        }) = self.hub.welcome(index, key, position, sweeps)
        else {
            return;
        };
        if !is_live && !self.fanout.is_busy(channel) {
            self.ask_to_resume(key.clone());
        }
        if recipient.watches {
            let user = key.channel.user().unwrap_or_default();
            self.tell_watcher(client, user, users.contains(user));
            return self.set_pending(client);
        }
        let session = self.clients[client].session.as_mut();
        let signed_in = session.and_then(|it| it.connection.signed_in(&key.channel));
        if let Some((frame, watches)) = signed_in {
            self.send(client, &frame);
            self.watch(client, &key.channel, &watches);
            return self.set_pending(client);
        }
        let recovered = missed
            .as_ref()
            .map(|it| matches!(it, Missed::Publications(_)));
        // Missed publications follow the list, so the client goes on from its old cursor.
        let stands = if recovered == Some(true) {
            cursor
        } else {
            position
        };
        let frame = Frame::Entered {
            channel: key.channel.clone(),
            position: recipient.positions.then_some(stands),
            recovered,
            users,
            count,
        };
        self.send(client, &frame);
        self.owe(client);
        let one = Returned {
            recipient,
            cursor,
            told: true,
        };
        match missed {
            Some(Missed::Publications(publications)) => {
                let epochs = (cursor.epoch, position.epoch);
                self.give(key, epochs, vec![one], &publications, Why::MissedByMember);
                if recipient.positions && cursor != position {
                    let channel = key.channel.clone();
                    self.send(client, &Frame::Moved { channel, position });
                }
            }
            Some(Missed::Gap(gap)) => self.send_gap(key, vec![one], gap),
            None => {}
        }
        let kept = kept.map(|kept| Broadcast::kept(key.clone(), kept));
        self.send_kept(client, key, kept);
        self.set_pending(client);
    }

    /// A client may not become a member.
    pub(super) fn refuse_member(
        &mut self,
        key: &ChannelKey,
        (index, connection): (ConnectionIndex, ConnectionId),
        code: ErrorCode,
    ) {
        let client = index.0 as usize;
        if self.connection_id(client) != Some(connection) || !self.hub.has(index, key) {
            return;
        }
        let unfollowed = self.hub.unsubscribe(index, key);
        self.unfollow(unfollowed);
        if let Some(session) = self.clients[client].session.as_mut() {
            session.connection.leave(&key.channel);
        }
        self.count(Count::SubscriptionRefused(key.app.clone(), code.into()));
        let channel = key.channel.clone();
        self.send(client, &Frame::NotEntered { channel, code });
    }

    /// Sends changes of the member list to members that wait for missed publications. These
    /// changes are not publications, so the members would not receive them later.
    pub(super) fn tell_waiting_members(&mut self, broadcast: &Arc<Broadcast>) {
        if !matches!(broadcast.content, Content::Members { .. }) {
            return;
        }
        let Some(channel) = self.hub.index(&broadcast.key) else {
            return;
        };
        for Recipient {
            connection,
            watches,
            ..
        } in self.hub.told_and_waiting(channel)
        {
            let client = connection.0 as usize;
            if watches {
                self.deliver_news(client, std::slice::from_ref(broadcast));
            } else if !broadcast.is_silent() {
                self.put_broadcast(client, broadcast);
            }
        }
    }

    /// Sends the changes of the member list that were on their way when a member fell behind: those
    /// in the `rest` of its sweep, and in later ones.
    pub(super) fn send_queued_member_changes(
        &mut self,
        client: usize,
        channel: ChannelIndex,
        rest: &[Arc<Broadcast>],
    ) {
        let is_change = |broadcast: &&Arc<Broadcast>| {
            matches!(broadcast.content, Content::Members { .. }) && !broadcast.is_silent()
        };
        let queued = rest.iter().chain(self.fanout.waiting(channel));
        let changes: Vec<_> = queued.filter(is_change).cloned().collect();
        for broadcast in &changes {
            self.put_broadcast(client, broadcast);
        }
    }

    /// A subscription of this client may wait for its acknowledgement from now on.
    pub(super) fn set_pending(&mut self, client: usize) {
        if let Some(it) = self.clients.get_mut(client) {
            it.pending_since = Some(self.now);
            self.schedule(client);
        }
    }

    pub(super) fn connection_id(&self, client: usize) -> Option<ConnectionId> {
        let session = self.clients.get(client)?.session.as_ref()?;
        Some(session.connection.id())
    }
}
