//! Following channels. Each change of an attachment may need a join or a query, and each
//! answer to a join may end a pass. [`Following`] borrows these parts for one input and
//! connects them.

mod delays;

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::NodeId;
use proto::message::{Joined, Leave, QueryAnswer, Request};
use proto::position::Position;
use proto::quota::Quota;
use proto::rules::{NamespaceRules, Source};
use proto::shard::ShardId;

use super::allowances::Allowances;
use super::channels::Channels;
use super::context::{ChannelAddress, Context, Timer};
use super::effect::Effect;
use super::joins::{Joins, Priority};
use super::passes::{Kind, Passes};
use super::querying::{Queries, Subject};
use crate::attachment::{Ask, Attachment};
use crate::step::{FollowId, Step};
use crate::workers::WorkerId;

/// How long a channel without subscribers stays joined. A page that is reloaded leaves and
/// returns within this time.
const LINGER: Duration = Duration::from_secs(5);
/// How soon an owner is asked again that does not know all members yet.
const ROSTER_RETRY: Duration = Duration::from_millis(250);
/// Most publications that leave the windows for one change. Ticks remove the rest.
const RELEASES_MAX: usize = 64;

pub(super) struct Following<'a> {
    pub(super) context: Context<'a>,
    pub(super) namespace_rules: &'a NamespaceRules,
    pub(super) channels: &'a mut Channels,
    pub(super) joins: &'a mut Joins,
    pub(super) passes: &'a mut Passes,
    pub(super) queries: &'a mut Queries,
    pub(super) allowances: &'a mut Allowances,
}

impl Following<'_> {
    pub(super) fn address(&self, key: ChannelKey) -> ChannelAddress {
        let shard = self.context.owners.of(&key).shard;
        ChannelAddress { shard, key }
    }

    /// Changes an attachment, passes its steps on, and asks the owner if necessary. Ignores
    /// channels that are not followed.
    pub(super) fn change(
        &mut self,
        channel: &ChannelAddress,
        change: impl FnOnce(&mut Attachment, &mut Vec<Step>) -> Ask,
    ) {
        self.change_with(Priority::Urgent, channel, change);
    }

    /// Returns whether the channel waits for the answer to a join.
    fn change_with(
        &mut self,
        priority: Priority,
        channel: &ChannelAddress,
        change: impl FnOnce(&mut Attachment, &mut Vec<Step>) -> Ask,
    ) -> bool {
        let (context, owner_since) = (&mut self.context, self.passes.owner_since(channel.shard));
        let change = |attachment: &mut Attachment, steps: &mut Vec<Step>| {
            let has_moved = attachment.last_version() < owner_since;
            let rejoin = if has_moved {
                attachment.detach()
            } else {
                Ask::No
            };
            rejoin.or(change(attachment, steps))
        };
        let Some((attachment, ask)) = self.channels.change(context, channel, change) else {
            return false;
        };
        if ask.or(attachment.ask_for_members()) == Ask::Join {
            self.joins.begin(context, channel, attachment, priority);
        }
        let is_pending = attachment.asked().is_some();
        if attachment.presence().is_some() {
            self.queries
                .ask_for_members(context, self.channels, channel);
        }
        self.channels
            .release_windows(context.now, &mut Quota(RELEASES_MAX));
        is_pending
    }

    /// A [`Self::change`] that needs no join by itself.
    pub(super) fn update(
        &mut self,
        key: ChannelKey,
        update: impl FnOnce(&mut Attachment, &mut Vec<Step>),
    ) {
        self.change(&self.address(key), |attachment, steps| {
            update(attachment, steps);
            Ask::No
        });
    }

    pub(super) fn follow(
        &mut self,
        worker: WorkerId,
        follow: FollowId,
        key: ChannelKey,
        cursor: Option<Position>,
    ) {
        let rules = self.namespace_rules.rules(&key);
        let channel = self.address(key);
        let known = self.channels.get(channel.shard, &channel.key);
        let (is_new, is_first) = (known.is_none(), !known.is_some_and(Attachment::is_followed));
        self.channels.active += usize::from(is_first && !channel.key.is_internal());
        self.channels.users += usize::from(is_first && channel.key.channel.is_of_user());
        if is_new {
            self.channels
                .insert(&channel, Attachment::new(rules.is_cache));
        }
        let is_exact = self.context.format >= Format::Four;
        self.change(&channel, |attachment, steps| {
            let ask = attachment.follow(worker, follow, cursor, steps);
            // The join must be on its way before the subscriber is confirmed.
            match is_exact && is_first && attachment.owes_occupancy() {
                true => ask.or(attachment.refresh()),
                false => ask,
            }
        });
        if let Some(attachment) = self.channels.get(channel.shard, &channel.key) {
            self.joins.check_count(&channel, attachment);
        }
        if !is_new && rules.source == (Source::Feed { is_on_demand: true }) {
            self.renew(channel.key);
        }
    }

    /// Joins a channel again, so that its owner reports a new subscriber to the server that
    /// feeds the channel on demand. Deliveries go on meanwhile.
    pub(super) fn renew(&mut self, key: ChannelKey) {
        self.change(&self.address(key), |attachment, _| attachment.refresh());
    }

    pub(super) fn resume(&mut self, worker: WorkerId, key: ChannelKey, cursor: Position) {
        self.change(&self.address(key), |attachment, steps| {
            attachment.resume(worker, cursor, steps)
        });
    }

    pub(super) fn unfollow(&mut self, worker: WorkerId, key: ChannelKey) {
        let channel = self.address(key);
        let Some(attachment) = self.channels.get_mut(&channel) else {
            return;
        };
        let was_followed = attachment.is_followed();
        attachment.unfollow(worker);
        // Backends ask whether a channel is occupied. They do not ask that of users and feeds.
        let rules = self.namespace_rules.rules(&channel.key);
        let is_asked =
            rules.source == Source::Publishers && !rules.is_of_user() && !channel.key.is_internal();
        if is_asked && !attachment.is_followed() && self.context.format >= Format::Four {
            attachment.counting();
            self.joins.check_occupancy(&channel, attachment);
        }
        // The worker does not report that it has no subscribers any more.
        if attachment.is_followed() || !attachment.needs_sum() {
            self.joins.check_count(&channel, attachment);
        }
        if !attachment.is_followed() {
            self.channels.active -= usize::from(was_followed && !channel.key.is_internal());
            self.channels.users -= usize::from(was_followed && channel.key.channel.is_of_user());
            self.linger(channel);
        }
    }

    /// Plans to leave a channel without subscribers. Without room for it, that happens at once.
    fn linger(&mut self, channel: ChannelAddress) {
        let has_room = self.channels.may_linger(&channel);
        let leave_at = self.context.now + LINGER * u32::from(has_room);
        if let Some(attachment) = self.channels.get_mut(&channel) {
            attachment.leave_at = Some(leave_at);
        }
        match has_room {
            true => self.context.timers.set(leave_at, Timer::Linger(channel)),
            false => self.leave_if_unfollowed(&channel),
        }
    }

    /// Leaves a channel that has been without subscribers for long enough. If the leave is lost,
    /// the digests in the beats reveal it.
    pub(super) fn leave_if_unfollowed(&mut self, channel: &ChannelAddress) {
        let ChannelAddress { shard, ref key } = *channel;
        let Some(attachment) = self.channels.get(shard, key) else {
            return;
        };
        if attachment.leave_at.is_none_or(|at| at > self.context.now) {
            return;
        }
        assert!(!attachment.is_followed(), "a follow cancels the leave");
        if let Some(version) = attachment.asked() {
            self.joins.cancel(version);
        }
        self.channels.remove(channel);
        self.joins.recounts.remove(channel);
        self.joins.due_recounts.remove(channel);
        let leave = Leave {
            shard,
            fence: self.context.owners[shard].fence,
            key: key.clone(),
            version: self.context.versions.take(),
            is_unanswered: true,
        };
        self.context.send(shard, Request::Leave(leave));
        self.passes.settle(&mut self.context, channel, None);
    }

    /// Sets the number of subscribers of a worker. The owner receives it after the next beat.
    pub(super) fn set_count(&mut self, worker: WorkerId, key: ChannelKey, own: super::WorkerCount) {
        let channel = self.address(key);
        if let Some(attachment) = self.channels.get_mut(&channel) {
            attachment.set_count(worker, own.count, own.needs_sum);
            self.joins.check_count(&channel, attachment);
        }
    }

    /// Sets the number of this gateway's members beyond the list. The owner receives it after the next beat.
    pub(super) fn set_counted(&mut self, key: ChannelKey, count: u32) {
        let channel = self.address(key);
        if let Some(attachment) = self.channels.get_mut(&channel) {
            attachment.set_counted(count);
            self.joins.check_count(&channel, attachment);
        }
    }

    /// Applies the answer to a join, unless a later join or another owner has replaced it.
    pub(super) fn joined(&mut self, channel: &ChannelAddress, version: u64, joined: Joined) {
        let attachment = self.channels.get(channel.shard, &channel.key);
        if version < self.passes.owner_since(channel.shard) {
            self.change(channel, |_, _| Ask::No);
        } else if attachment.and_then(Attachment::asked) == Some(version) {
            let now = self.context.now;
            self.change(channel, |attachment, steps| {
                attachment.joined(now, joined, steps)
            });
            self.passes
                .settle(&mut self.context, channel, Some(version));
        }
    }

    /// Applies the answer to a query.
    pub(super) fn queried(&mut self, id: u64, subject: Subject, answer: QueryAnswer) {
        match (subject, answer) {
            (Subject::Backend { ticket, .. }, answer) => {
                let result = Ok(answer);
                self.context
                    .effects
                    .push(Effect::QueryReply { ticket, result });
            }
            (Subject::Roster(channel), QueryAnswer::Roster(page)) => {
                let presence = self
                    .channels
                    .get_mut(&channel)
                    .and_then(Attachment::presence);
                if presence.is_some_and(|presence| presence.roster.take_page(id, page)) {
                    let due = self.context.now + ROSTER_RETRY;
                    self.context.timers.set(due, Timer::Roster(channel));
                } else {
                    self.update(channel.key, Attachment::update_members);
                }
            }
            (Subject::Total(channel), QueryAnswer::Channel(counts)) => {
                self.update(channel.key, |attachment, steps| {
                    attachment.take_counts(&counts, steps)
                });
            }
            (Subject::Roster(_) | Subject::Total(_), _) => {
                self.context.effects.push(Effect::Malformed)
            }
        }
    }

    /// Begins to join all channels of a shard again.
    pub(super) fn begin_pass(&mut self, shard: ShardId, kind: Kind) {
        self.passes
            .begin(&mut self.context, self.channels, shard, kind);
    }

    /// A link has lost entries. Any channel of that node may have missed something.
    pub(super) fn refresh_node(&mut self, node: &NodeId) {
        let routes = self.context.owners.iter();
        for route in routes.filter(|route| route.owner.id == *node) {
            self.begin_pass(route.shard, Kind::Refresh);
        }
    }

    /// Asks for everything after the position of a channel.
    pub(super) fn refresh(&mut self, channel: &ChannelAddress) {
        self.change_with(Priority::Later, channel, |attachment, _| {
            attachment.refresh()
        });
    }

    /// Refreshes a channel, unless it has reached this position or has another epoch.
    pub(super) fn refresh_if_behind(&mut self, channel: &ChannelAddress, expected: Position) {
        let attachment = self.channels.get(channel.shard, &channel.key);
        if let Some(position) = attachment.and_then(Attachment::position)
            && position.epoch == expected.epoch
            && position.offset < expected.offset
        {
            self.refresh(channel);
        }
    }

    /// Sends the joins that have room: those that wait, those of passes, and those that state a number
    /// of subscribers.
    pub(super) fn send_joins(&mut self, quota: &mut Quota) {
        self.send_with_allowances(quota);
        self.joins.is_blocked = false;
        self.joins
            .send_queued(&mut self.context, self.channels, quota);
        for shard in self.passes.waiting() {
            while self
                .joins
                .has_room(&self.context.owners[shard].owner.id, Priority::Later)
                && let Some((channel, visit)) =
                    self.passes
                        .next(&mut self.context, self.channels, quota, shard)
            {
                let is_pending = self.change_with(Priority::Later, &channel, |attachment, _| {
                    visit.apply(attachment)
                });
                self.passes.visited(&mut self.context, channel, is_pending);
            }
        }
        while let Some(channel) = quota.next(|| self.joins.due_recounts.pop_first()) {
            let attachment = self.channels.get(channel.shard, &channel.key);
            if attachment.is_some_and(Attachment::owes_count) {
                self.refresh(&channel);
            }
        }
    }
}
