//! Subscriptions: which client receives which channel, and which channels the edge must follow.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use proto::app::App;
use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::outcome::Operation;
use proto::position::{Gap, Position};
use proto::presence::User;
use proto::rules::{ChannelRules, NamespaceRules, Source};

use super::beginnings::{Beginning, Beginnings, Past};
use super::client::OpenClient;
use super::clients::{Clients, Task};
use super::counting::{Counting, is_counted};
use super::follows::{Follows, PendingFollow};
use super::misses::CacheMisses;
use super::{Count, rewinding};
use crate::access::Basis;
use crate::broadcast::{Broadcast, View};
use crate::edge;
use crate::fanout::{Fanout, Slice};
use crate::hub::{Hub, Role, SubscribeOptions, Subscribed, Unfollowed};
use crate::protocol::{Acknowledgement, GetsCached, Notice, Recover, Subscription};
use crate::retained::Retained;
use crate::step::{Delay, FollowId};
use crate::workers::{ConnectionIndex, WorkerId};

#[derive(Debug)]
pub(super) struct Channels {
    pub(super) hub: Hub,
    pub(super) fanout: Fanout,
    pub(super) counting: Counting,
    pub(super) namespace_rules: Arc<NamespaceRules>,
    follows: Follows,
    /// The refused channels for which a signed client waits, until the edge knows that.
    signed: BTreeSet<ChannelKey>,
    pub(super) beginnings: Beginnings,
    misses: CacheMisses,
}

impl Channels {
    pub(super) fn new(namespace_rules: Arc<NamespaceRules>) -> Self {
        Self {
            hub: Hub::default(),
            fanout: Fanout::default(),
            counting: Counting::default(),
            namespace_rules,
            follows: Follows::default(),
            signed: BTreeSet::new(),
            beginnings: Beginnings::default(),
            misses: CacheMisses::default(),
        }
    }

    pub(super) fn rules(&self, key: &ChannelKey) -> ChannelRules<'_> {
        self.namespace_rules.rules(key)
    }

    pub(super) fn subscribe<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        subscription: &Subscription,
    ) {
        let Some((key, subscribed)) = self.add(clients, index, subscription, None) else {
            return;
        };
        let shown = |position| (subscription.recover != Recover::No).then_some(position);
        match subscribed {
            Subscribed::First(_) | Subscribed::Pending | Subscribed::Entering => {
                clients.set_pending(index)
            }
            Subscribed::Resuming => {
                self.ask_to_resume(key);
                clients.set_pending(index);
            }
            Subscribed::Live(position) => {
                self.begin(clients, index, &key, position, shown(position));
                if is_on_demand(self.rules(&key).source) {
                    self.ask_to_resume(key);
                }
            }
            // A repeated subscribe repeats the acknowledgement, if there was one.
            Subscribed::Already(Some(position)) => {
                self.acknowledge(clients, index, &key, shown(position), None);
            }
            Subscribed::Already(None) => {}
        }
    }

    /// Enters the subscription of a session. `member`: it waits for a membership as this user.
    /// `None`: the client has left.
    pub(super) fn add<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        subscription: &Subscription,
        member: Option<&User>,
    ) -> Option<(ChannelKey, Subscribed)> {
        let &Subscription {
            ref authorization,
            encoding,
            is_filtered,
            is_listener,
            recover,
            request,
        } = subscription;
        clients.connection(index)?;
        if authorization.rights().basis != Basis::Settings && !authorization.key().is_internal() {
            clients.set_signed(index);
        }
        let client = clients.get_mut(index)?;
        let open = client.open()?;
        let (key, channel) = (authorization.key().clone(), authorization.channel());
        assert_eq!(
            key.app,
            open.connection.app().id,
            "an authorisation holds in one app"
        );
        let past = match recover {
            Recover::From(_) | Recover::Rewind(_) if authorization.rights().past.is_err() => {
                Past::Forbidden
            }
            Recover::Rewind(_) => Past::Awaited(self.beginnings.number(), member.cloned()),

            Recover::No | Recover::OptIn | Recover::From(_) => Past::ByCursor,
        };
        let wish = SubscribeOptions {
            cursor: subscription.cursor(),
            positions: recover != Recover::No,
            enters: member.is_some() || matches!(past, Past::Awaited(..)),
            role: match member {
                Some(_) => Role::Member,
                None if is_listener => Role::Listener,
                None => Role::Subscriber,
            },
            view: View {
                encoding,
                is_filtered,
            },
        };
        let subscribed = self.insert(index, &key, wish);
        let rules = self.namespace_rules.rules(&key);
        self.counting.touch(open.connection.app(), &key, &rules);
        if let Subscribed::Already(position) = subscribed {
            // The first request of a pending subscription is still to be answered.
            if position.is_some() {
                let past = Past::ByCursor;
                self.beginnings
                    .insert(index, channel, Beginning { request, past });
            }
        } else {
            // No client can resume the channel of a user.
            let is_plain = recover == Recover::No && !rules.is_of_user();
            let becomes_plain = is_plain && !std::mem::replace(&mut client.is_plain, true);
            if becomes_plain {
                clients.count(Count::Plain);
            }
            if let (Recover::Rewind(rewind), &Past::Awaited(number, _)) = (recover, &past) {
                rewinding::ask(clients, index, rewind.read(key.clone()), number);
            }
            self.beginnings
                .insert(index, channel, Beginning { request, past });
        }
        Some((key, subscribed))
    }

    /// Enters a subscription into the hub. The edge follows a channel from the first one on.
    pub(super) fn insert(
        &mut self,
        index: ConnectionIndex,
        key: &ChannelKey,
        wish: SubscribeOptions,
    ) -> Subscribed {
        let subscribed = self.hub.subscribe(index, key, wish);
        if let Subscribed::First(follow) = subscribed {
            let earlier = self
                .follows
                .insert(key.clone(), PendingFollow::Follow(follow, wish.enters));
            debug_assert!(
                !matches!(earlier, Some(PendingFollow::Follow(..))),
                "follows and unfollows alternate"
            );
        }
        subscribed
    }

    pub(super) fn unsubscribe<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
    ) {
        if let Some(connection) = clients.connection(index) {
            self.counting
                .touch(connection.app(), key, &self.namespace_rules.rules(key));
        }
        self.beginnings.take(index, &key.channel);
        let is_by_client = !self.observe_stop(clients, index, key, None);
        let before = self.hub.counted();
        let unfollowed = self.hub.unsubscribe(index, key);
        if self.hub.counted() < before {
            clients.count(Count::Unsubscribed { is_by_client });
        }
        self.unfollow(unfollowed);
    }

    /// A client may not become a member, or may not rewind.
    pub(super) fn refuse<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
        code: ErrorCode,
    ) {
        if !self.hub.has(index, key) {
            return;
        }
        self.observe_stop(clients, index, key, Some(code));
        let unfollowed = self.hub.unsubscribe(index, key);
        self.unfollow(unfollowed);
        let operation = if key.channel.user().is_some() {
            Operation::SignIn
        } else {
            Operation::Subscribe
        };
        clients.conclude(index, operation, code.into());
        let channel = &key.channel;
        let request = self.beginnings.take(index, channel).request;
        clients.notify(
            &self.hub,
            index,
            Notice::NotJoined {
                channel,
                code,
                request,
            },
        );
    }

    /// Ends all subscriptions of a client that has left.
    pub(super) fn remove<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        app: &App,
    ) {
        assert!(
            clients.connection(index).is_none(),
            "the session ends before its subscriptions"
        );
        self.recount(index, app);
        self.beginnings.remove(index);
        let before = self.hub.counted();
        for unfollowed in self.hub.remove(index) {
            self.unfollow(Some(unfollowed));
        }
        let lost = before - self.hub.counted();
        if lost > 0 {
            clients.count(Count::LostSubscriptions(lost));
        }
    }

    /// The app of a client has begun to count subscribers. Numbers that are known from an earlier time
    /// of counting may not change, so no broadcast would bring them.
    pub(super) fn begin_counting<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        app: &App,
    ) {
        self.recount(index, app);
        for (key, _) in self.hub.channels_of(index) {
            if self.hub.recipient(index, key).is_some() && self.rules(key).presence.is_none() {
                self.send_count(clients, index, key);
            }
        }
    }

    /// The number of subscribers may have changed in all channels of a client.
    fn recount(&mut self, index: ConnectionIndex, app: &App) {
        for (key, _) in self.hub.channels_of(index) {
            self.counting
                .touch(app, key, &self.namespace_rules.rules(key));
        }
    }

    /// The edge follows a channel: acknowledges it to all its subscribers.
    pub(super) fn attached<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        key: &ChannelKey,
        follow: FollowId,
        position: Position,
        kept: Option<Retained>,
    ) {
        let Some(channel) = self.hub.attached(key, follow, position) else {
            return;
        };
        debug_assert!(
            !self.fanout.is_busy(channel),
            "nothing is delivered before the acknowledgement"
        );
        self.hub
            .set_kept(channel, kept.map(|kept| Broadcast::kept(key.clone(), kept)));
        for slot in 0..self.hub.begin_sweep(channel) {
            if let Some(recipient) = self.hub.subscriber(channel, slot) {
                let shown = recipient.positions.then_some(position);
                self.begin(clients, recipient.connection, key, position, shown);
            }
        }
        let unfollowed = self.hub.end_sweep(channel);
        self.unfollow(unfollowed);
    }

    /// The owner of a channel has answered, but its subscribers go on waiting.
    pub(super) fn delayed<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        key: &ChannelKey,
        cause: Delay,
    ) {
        let channel = self.hub.index(key).into_iter();
        let mut subscribers = channel.flat_map(|channel| self.hub.connections_in(channel));
        match cause {
            // Clients that reconnected would only queue up again.
            Delay::Allowance => subscribers.for_each(|index| clients.renew_timeout(index)),
            Delay::Memory if subscribers.any(|index| clients.is_signed(index)) => {
                self.signed.insert(key.clone());
            }
            Delay::Memory => {}
        }
    }

    /// Lets a subscription without a cursor begin. `shown` is the position, if its client wants it.
    fn begin<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
        position: Position,
        shown: Option<Position>,
    ) {
        let past = self.beginnings.past(index, &key.channel);
        if let (Some(Past::Forbidden), Some(position)) = (past, shown) {
            return clients.queue(index, Task::Forbid(key.clone(), position));
        }
        self.acknowledge(clients, index, key, shown, None);
        self.send_kept(clients, index, key, position);
    }

    /// In a cache channel, sends the retained publication to a subscriber that begins at this position.
    pub(super) fn send_kept<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
        position: Position,
    ) {
        if self.rules(key).is_cache {
            let kept = self.hub.kept(key, clients.now);
            self.send_cached(clients, index, key, position, kept.as_deref());
        }
    }

    /// Acknowledges a subscription: the client receives all later publications. `missed`: for a client
    /// that resumes. Returns how many of these it has received with the acknowledgement.
    pub(super) fn acknowledge<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
        position: Option<Position>,
        missed: Option<Result<&[Arc<Broadcast>], Gap>>,
    ) -> usize {
        self.observe_start(clients, index, key, position);
        clients.renew_timeout(index);
        let channel = &key.channel;
        let Beginning { request, past } = self.beginnings.take(index, channel);
        let acknowledgement = Acknowledgement {
            channel,
            position,
            recovered: missed.map(|missed| missed.is_ok()),
            is_truncated: past.is_truncated(),
            request,
        };
        let missed = missed.and_then(Result::ok).unwrap_or_default();
        let included = clients.call(&self.hub, index, |session, context| {
            session.acknowledge(acknowledgement, missed, context)
        });
        self.send_count(clients, index, key);
        included.unwrap_or_default()
    }

    /// Sends the known number of subscribers. A new subscriber may not change it, so no broadcast
    /// would follow.
    pub(super) fn send_count<S: io::Write>(
        &self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
    ) {
        if let Some(count) = self.counting.total(key)
            && let Some(connection) = clients.connection(index)
            && (is_counted(connection.app(), &self.rules(key)) || self.is_beyond_list(index, key))
        {
            clients.notify(
                &self.hub,
                index,
                Notice::Count {
                    channel: &key.channel,
                    count,
                },
            );
        }
    }

    fn is_beyond_list(&self, index: ConnectionIndex, key: &ChannelKey) -> bool {
        let recipient = self.hub.recipient(index, key);
        self.rules(key).presence.is_some() && recipient.is_some_and(|it| !it.role.gets_changes())
    }

    /// Sends the retained publication of a cache channel after an acknowledgement.
    pub(super) fn send_cached<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
        position: Position,
        broadcast: Option<&Broadcast>,
    ) {
        let gets_cached =
            |open: &mut OpenClient| open.session.profile().gets_cached != GetsCached::Never;
        match broadcast {
            Some(cached) if position.offset < cached.position().offset => {
                return clients.notify(&self.hub, index, Notice::CachedLater(&key.channel));
            }
            Some(_) if !clients.open_mut(index).is_some_and(gets_cached) => return,
            Some(cached) => self.hub.start_with_cached(index, cached),
            None => self.misses.report(clients, index, key),
        }
        clients.notify(
            &self.hub,
            index,
            Notice::Cached {
                channel: &key.channel,
                broadcast,
            },
        );
    }

    /// A slice has been delivered.
    pub(super) fn finish(&mut self, slice: &Slice) {
        let unfollowed = self.fanout.done(slice, &mut self.hub);
        // Clients that were ahead of this worker may be able to resume now.
        if slice.last
            && unfollowed.is_none()
            && self.hub.waits(slice.channel)
            && let Some(key) = self.hub.key(slice.channel)
        {
            self.ask_to_resume(key.clone());
        }
        self.unfollow(unfollowed);
    }

    /// A client that has fallen behind has room again.
    pub(super) fn catch_up(&mut self, index: ConnectionIndex) {
        for channel in self.hub.catch_up(index) {
            if let Some(key) = self.hub.key(channel) {
                self.ask_to_resume(key.clone());
            }
        }
    }

    /// Asks the edge for what the clients of a channel have missed.
    pub(super) fn ask_to_resume(&mut self, key: ChannelKey) {
        self.follows.resume(key);
    }

    /// The memory of the subscriptions.
    pub(super) fn memory(&self) -> usize {
        self.hub.memory() + self.follows.bytes() + self.counting.bytes() + self.beginnings.bytes()
    }

    pub(super) fn has_news(&self) -> bool {
        !self.follows.is_empty() || !self.signed.is_empty()
    }

    pub(super) fn next_for_edge(&mut self, worker: WorkerId) -> Option<edge::Input> {
        while let Some((key, pending)) = self.follows.pop() {
            let channel = self.hub.index(&key);
            debug_assert_eq!(
                channel.is_none(),
                matches!(pending, PendingFollow::Unfollow),
                "the edge follows exactly the channels with subscribers"
            );
            let cursor = channel.and_then(|channel| self.hub.ask(channel));
            return Some(match (pending, cursor) {
                (PendingFollow::Follow(follow, _), cursor) => edge::Input::Follow {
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
                (PendingFollow::Resume, None) if is_on_demand(self.rules(&key).source) => {
                    edge::Input::Renew { key }
                }
                (PendingFollow::Resume, None) => continue,
            });
        }
        self.signed.pop_first().map(|key| edge::Input::Sign { key })
    }

    fn unfollow(&mut self, unfollowed: Option<Unfollowed>) {
        if let Some(Unfollowed { channel, key }) = unfollowed {
            self.fanout.forget(channel);
            self.counting.forget(&key);
            self.follows.insert(key, PendingFollow::Unfollow);
        }
    }
}

fn is_on_demand(source: Source) -> bool {
    source == Source::Feed { is_on_demand: true }
}
