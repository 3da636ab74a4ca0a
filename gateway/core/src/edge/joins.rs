//! Joins that have no answer yet, and channels whose join is still to be sent.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use proto::message::{Join, Request};

use super::channels::Channels;
use super::context::{ChannelAddress, Context, Timer};
use crate::attachment::Attachment;
use proto::time::Timestamp;

/// After how long without an answer a join is sent again.
const RETRY: Duration = Duration::from_secs(1);

/// The unanswered joins. Each is repeated until its channel no longer waits for it.
#[derive(Debug, Default)]
pub(super) struct Joins {
    /// By version.
    pending: HashMap<u64, PendingJoin>,
    /// Channels whose number of subscribers the owner receives with a join after the next beat.
    pub(super) recounts: BTreeSet<ChannelAddress>,
}

#[derive(Debug)]
struct PendingJoin {
    channel: ChannelAddress,
    /// When it is sent again. Timers that expire earlier are outdated.
    due: Timestamp,
}

impl Joins {
    pub(super) fn channel(&self, version: u64) -> Option<&ChannelAddress> {
        self.pending.get(&version).map(|join| &join.channel)
    }

    /// Sends a join with a new version.
    pub(super) fn begin(
        &mut self,
        context: &mut Context<'_>,
        channel: &ChannelAddress,
        attachment: &mut Attachment,
    ) {
        assert_eq!(
            attachment.asked(),
            None,
            "a channel waits for one join at a time"
        );
        let version = context.versions.take();
        attachment.set_asked(version);
        let join = PendingJoin {
            channel: channel.clone(),
            due: context.now,
        };
        let earlier = self.pending.insert(version, join);
        assert!(earlier.is_none(), "a version is used once");
        self.send(context, version, attachment, false);
    }

    /// The timer of a join has expired.
    pub(super) fn repeat(
        &mut self,
        context: &mut Context<'_>,
        version: u64,
        channels: &mut Channels,
    ) {
        let Some(join) = self
            .pending
            .get(&version)
            .filter(|join| join.due <= context.now)
        else {
            return;
        };
        match channels.get_mut(&join.channel) {
            Some(attachment) if attachment.asked() == Some(version) => {
                self.send(context, version, attachment, true);
            }
            _ => self.end(version),
        }
    }

    /// Plans the next repetition.
    pub(super) fn repeat_after(
        &mut self,
        context: &mut Context<'_>,
        version: u64,
        pause: Duration,
    ) {
        if let Some(join) = self.pending.get_mut(&version) {
            join.due = context.now + pause;
            context.timers.set(join.due, Timer::Join(version));
        }
    }

    pub(super) fn end(&mut self, version: u64) {
        self.pending.remove(&version);
    }

    /// Plans a join if the owner has an outdated number of subscribers.
    pub(super) fn check_count(&mut self, channel: &ChannelAddress, attachment: &Attachment) {
        if attachment.owes_count() {
            self.recounts.insert(channel.clone());
        }
    }

    fn send(
        &mut self,
        context: &mut Context<'_>,
        version: u64,
        attachment: &mut Attachment,
        is_repeated: bool,
    ) {
        let channel = &self.pending[&version].channel;
        let join = Join {
            shard: channel.shard,
            fence: context.owners[channel.shard].fence,
            key: channel.key.clone(),
            count: attachment.subscribers(),
            since: attachment.asked_since(),
            version,
            is_counted: attachment.counting().is_some(),
        };
        if let Some(counting) = attachment.counting() {
            counting.state(is_repeated);
        }
        if attachment.owes_count() {
            self.recounts.insert(channel.clone());
        }
        context.send(channel.shard, Request::Join(join));
        self.repeat_after(context, version, RETRY);
    }
}

/// Channels that may have missed something, in the order in which their owners are asked. A
/// channel that waits already keeps its place, so repeated losses cannot delay it forever.
#[derive(Debug, Default)]
pub(super) struct RefreshQueue {
    /// May also contain channels that have been removed.
    order: VecDeque<ChannelAddress>,
    waiting: HashSet<ChannelAddress>,
}

impl RefreshQueue {
    pub(super) fn push(&mut self, channel: ChannelAddress) {
        if self.waiting.insert(channel.clone()) {
            self.order.push_back(channel);
        }
    }

    pub(super) fn remove(&mut self, channel: &ChannelAddress) {
        self.waiting.remove(channel);
    }

    /// Takes the channels in the first `places` of the queue.
    pub(super) fn take(&mut self, places: usize) -> Vec<ChannelAddress> {
        let first = self.order.drain(..places.min(self.order.len()));
        let taken = first
            .filter(|channel| self.waiting.remove(channel))
            .collect();
        assert!(
            self.waiting.len() <= self.order.len(),
            "each waiting channel has a place"
        );
        taken
    }
}
