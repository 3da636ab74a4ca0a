//! Joins that have no answer yet.
//!
//! Each owner has a **window** of joins that are on their way, and answers make room for the next
//! ones. Joins for which clients wait go first, and have a second window, so they never wait behind
//! a [pass](super::passes). A join without an answer leaves its window and queues up again, so that a
//! shard which does not answer delays no other. A join whose answer has content leaves its window too,
//! and waits for an [allowance](super::allowances).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use proto::format::Format;
use proto::id::NodeId;
use proto::message::{Join, Request};
use proto::quota::Quota;
use proto::time::Timestamp;

use super::by_app::ByApp;
use super::channels::Channels;
use super::context::{ChannelAddress, Context, Timer};
use super::effect::Effect;
use crate::attachment::Attachment;
use crate::memory::table_bytes;
use crate::step::Delay;

/// After how long without an answer a join is sent again.
const RETRY: Duration = Duration::from_secs(1);
/// How often workers learn that a join still waits for its allowance.
const REMIND_EVERY: Duration = Duration::from_secs(5);
/// A channel is behind if missed publications have not arrived after this time.
const BEHIND_AFTER: Duration = Duration::from_secs(5);
/// Most joins in a window.
pub(super) const WINDOW: usize = 2_048;

/// The window of a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    /// A client subscribes or resumes, or a publication cannot be delivered.
    Urgent,
    Later,
}

/// The unanswered joins. Each is repeated until its channel no longer waits for it.
#[derive(Debug)]
pub(super) struct Joins {
    /// By version.
    pending: HashMap<u64, PendingJoin>,
    /// The joins on which live delivery depends, and whose owner has content for them. By version:
    /// when the first join for that content began.
    lacking: HashMap<u64, Timestamp>,
    /// By owner, and then by priority.
    windows: BTreeMap<NodeId, [Window; 2]>,
    pub(super) window_max: usize,
    /// Whether a window was full since the queues were last served.
    pub(super) is_blocked: bool,
    /// Channels whose number of subscribers the owner receives with a join after the next beat.
    pub(super) recounts: BTreeSet<ChannelAddress>,
    /// Those whose beat has passed.
    pub(super) due_recounts: BTreeSet<ChannelAddress>,
}

#[derive(Debug, Default)]
struct Window {
    sent: usize,
    /// The versions of the joins that wait for room. Some may have ended.
    queue: ByApp<u64>,
}

#[derive(Debug)]
struct PendingJoin {
    channel: ChannelAddress,
    priority: Priority,
    began_at: Timestamp,
    /// The owner in whose window it counts.
    sent_to: Option<NodeId>,
    is_repeated: bool,
    /// Whether it waits for an allowance. It is not sent meanwhile.
    is_deferred: bool,
    is_signed: bool,
    /// When it is sent again. Timers that expire earlier are outdated. `None`: it is in a queue.
    due: Option<Timestamp>,
}

impl Default for Joins {
    fn default() -> Self {
        Self {
            pending: HashMap::new(),
            lacking: HashMap::new(),
            windows: BTreeMap::new(),
            window_max: WINDOW,
            is_blocked: false,
            recounts: BTreeSet::new(),
            due_recounts: BTreeSet::new(),
        }
    }
}

impl Joins {
    pub(super) fn channel(&self, version: u64) -> Option<&ChannelAddress> {
        self.pending.get(&version).map(|join| &join.channel)
    }

    /// Sends a join with a new version, or queues it.
    pub(super) fn begin(
        &mut self,
        context: &mut Context<'_>,
        channel: &ChannelAddress,
        attachment: &mut Attachment,
        priority: Priority,
    ) {
        assert_eq!(
            attachment.asked(),
            None,
            "a channel waits for one join at a time"
        );
        let version = self.insert(context, channel, attachment, priority);
        let owner = &context.owners[channel.shard].owner.id;
        if self.has_room(owner, priority) {
            self.send(context, version, attachment, 0);
        } else {
            let queue = &mut self.window(owner, priority).queue;
            queue.push(&channel.key.app, version);
        }
    }

    /// Sends a join with a new version and an allowance, in place of the unanswered one.
    pub(super) fn begin_with_allowance(
        &mut self,
        context: &mut Context<'_>,
        channel: &ChannelAddress,
        attachment: &mut Attachment,
        allowance: u32,
    ) -> u64 {
        let replaced = attachment.asked().expect("the caller has found its join");
        let lacks_since = self.lacking.remove(&replaced);
        self.end(replaced);
        let _ = attachment.restate();
        let version = self.insert(context, channel, attachment, Priority::Urgent);
        self.lacking.extend(lacks_since.map(|at| (version, at)));
        self.send(context, version, attachment, allowance);
        version
    }

    /// The answer to a join has content. `is_live`: delivery depends on it. Returns whether that is news.
    pub(super) fn defer(&mut self, context: &mut Context<'_>, version: u64, is_live: bool) -> bool {
        self.leave_window(version);
        let Some(join) = self.pending.get_mut(&version).filter(|it| !it.is_deferred) else {
            return false;
        };
        (join.is_deferred, join.due) = (true, Some(context.now));
        if is_live {
            self.lacking.entry(version).or_insert(join.began_at);
        }
        self.repeat_after(context, version, REMIND_EVERY);
        true
    }

    /// The number of channels whose subscribers have waited long for publications that they missed.
    pub(super) fn behind(&self, now: Timestamp) -> usize {
        let all = self.lacking.values();
        all.filter(|at| now.since(**at) >= BEHIND_AFTER).count()
    }

    /// A client with a token or a signature waits for a join. Returns whether that is news.
    pub(super) fn sign(&mut self, version: u64) -> bool {
        let join = self.pending.get_mut(&version);
        join.is_some_and(|join| !std::mem::replace(&mut join.is_signed, true))
    }

    /// Whether another join may be sent to an owner. If not, the next answer serves the queues.
    pub(super) fn has_room(&mut self, owner: &NodeId, priority: Priority) -> bool {
        let sent = self
            .windows
            .get(owner)
            .map_or(0, |windows| windows[priority as usize].sent);
        self.is_blocked |= sent >= self.window_max;
        sent < self.window_max
    }

    /// The timer of a join has expired.
    pub(super) fn repeat(&mut self, context: &mut Context<'_>, channels: &Channels, version: u64) {
        let is_due = |join: &&mut PendingJoin| join.due.is_some_and(|due| due <= context.now);
        let Some(join) = self.pending.get_mut(&version).filter(is_due) else {
            return;
        };
        let ChannelAddress { shard, key } = &join.channel;
        if !join.is_deferred {
            join.due = None;
            let (owner, priority) = (&context.owners[*shard].owner.id, join.priority);
            let app = key.app.clone();
            self.leave_window(version);
            return self.window(owner, priority).queue.push(&app, version);
        }
        let attachment = channels.get(*shard, key);
        let Some(attachment) = attachment.filter(|it| it.asked() == Some(version)) else {
            return self.end(version);
        };
        let (key, step) = (key.clone(), attachment.delayed(Delay::Allowance));
        context.effects.push(Effect::Step { key, step });
        self.repeat_after(context, version, REMIND_EVERY);
    }

    /// Sends the joins that wait, as far as they have room. Those of the later window get at most half
    /// of its room, because passes need the rest.
    pub(super) fn send_queued(
        &mut self,
        context: &mut Context<'_>,
        channels: &mut Channels,
        quota: &mut Quota,
    ) {
        self.windows.retain(|_, windows| {
            windows
                .iter()
                .any(|window| window.sent > 0 || !window.queue.is_empty())
        });
        let owners = Vec::from_iter(self.windows.keys().cloned());
        for priority in [Priority::Urgent, Priority::Later] {
            for owner in &owners {
                let room = self
                    .window_max
                    .saturating_sub(self.window(owner, priority).sent);
                let mut room = if priority == Priority::Later {
                    room.div_ceil(2)
                } else {
                    room
                };
                while room > 0
                    && let Some(version) = quota.next(|| self.window(owner, priority).queue.pop())
                {
                    if self.pending.get(&version).is_some_and(|it| it.is_deferred) {
                        continue;
                    }
                    let channel = self
                        .channel(version)
                        .and_then(|channel| channels.get_mut(channel));
                    match channel.filter(|attachment| attachment.asked() == Some(version)) {
                        Some(attachment) => {
                            self.send(context, version, attachment, 0);
                            room -= 1;
                        }
                        None => self.end(version),
                    }
                }
                self.is_blocked |= !self.window(owner, priority).queue.is_empty();
            }
        }
    }

    /// Plans the next repetition.
    pub(super) fn repeat_after(
        &mut self,
        context: &mut Context<'_>,
        version: u64,
        pause: Duration,
    ) {
        if let Some(due) = self
            .pending
            .get_mut(&version)
            .and_then(|join| join.due.as_mut())
        {
            *due = context.now + pause;
            context.timers.set(*due, Timer::Join(version));
        }
    }

    /// The owner has no room for the channel. Its repetitions must not delay other subscribers.
    pub(super) fn refused(&mut self, version: u64) {
        self.leave_window(version);
        if let Some(join) = self.pending.get_mut(&version) {
            join.priority = Priority::Later;
        }
    }

    pub(super) fn end(&mut self, version: u64) {
        self.leave_window(version);
        self.pending.remove(&version);
        if self.lacking.remove(&version).is_some() && self.lacking.is_empty() {
            self.lacking = HashMap::new();
        }
    }

    /// The channel of a join is left. A join that is on its way keeps its place in the window.
    pub(super) fn cancel(&mut self, version: u64) {
        let join = self.pending.get(&version);
        if join.is_some_and(|join| join.sent_to.is_none()) {
            self.end(version);
        }
    }

    /// The memory of the joins, and of those that are planned.
    pub(super) fn bytes(&self) -> usize {
        table_bytes::<(u64, PendingJoin)>(self.pending.capacity())
            + (self.recounts.len() + self.due_recounts.len()) * 2 * size_of::<ChannelAddress>()
    }

    /// Frees what a crowd has left.
    pub(super) fn shrink(&mut self) {
        if self.pending.len() * 4 < self.pending.capacity() {
            self.pending.shrink_to((self.pending.len() * 2).max(WINDOW));
        }
    }

    /// Plans a join that does not wait for a beat, if the owner is wrong about whether a channel is empty.
    pub(super) fn check_occupancy(&mut self, channel: &ChannelAddress, attachment: &Attachment) {
        if attachment.owes_occupancy() {
            self.due_recounts.insert(channel.clone());
        }
    }

    /// Plans a join if the owner has an outdated number of subscribers.
    pub(super) fn check_count(&mut self, channel: &ChannelAddress, attachment: &Attachment) {
        if attachment.owes_count() {
            self.recounts.insert(channel.clone());
        }
    }

    fn window(&mut self, owner: &NodeId, priority: Priority) -> &mut Window {
        &mut self.windows.entry(owner.clone()).or_default()[priority as usize]
    }

    fn leave_window(&mut self, version: u64) {
        let join = self.pending.get_mut(&version);
        if let Some((owner, priority)) =
            join.and_then(|join| Some((join.sent_to.take()?, join.priority)))
        {
            self.window(&owner, priority).sent -= 1;
        }
    }

    fn insert(
        &mut self,
        context: &mut Context<'_>,
        channel: &ChannelAddress,
        attachment: &mut Attachment,
        priority: Priority,
    ) -> u64 {
        let version = context.versions.take();
        attachment.set_asked(version);
        let join = PendingJoin {
            channel: channel.clone(),
            priority,
            began_at: context.now,
            sent_to: None,
            is_repeated: false,
            is_deferred: false,
            is_signed: false,
            due: None,
        };
        let earlier = self.pending.insert(version, join);
        assert!(earlier.is_none(), "a version is used once");
        version
    }

    fn send(
        &mut self,
        context: &mut Context<'_>,
        version: u64,
        attachment: &mut Attachment,
        allowance: u32,
    ) {
        let pending = self
            .pending
            .get_mut(&version)
            .expect("the caller has found it");
        let (channel, route) = (&pending.channel, &context.owners[pending.channel.shard]);
        let (count, counted) = attachment.state_numbers(pending.is_repeated);
        let join = Join {
            shard: channel.shard,
            fence: route.fence,
            key: channel.key.clone(),
            count,
            since: attachment.asked_since(),
            version,
            is_counted: attachment.needs_sum(),
            bytes_max: context.bytes_max(allowance),
            is_signed: pending.is_signed,
            counted: counted * u32::from(context.format >= Format::Four),
        };
        if attachment.owes_count() {
            self.recounts.insert(channel.clone());
        }
        context.send(route.shard, Request::Join(join));
        (pending.sent_to, pending.is_repeated) = (Some(route.owner.id.clone()), true);
        let (priority, due) = (pending.priority, *pending.due.insert(context.now + RETRY));
        context.timers.set(due, Timer::Join(version));
        self.window(&route.owner.id, priority).sent += 1;
    }
}
