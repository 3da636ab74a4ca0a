//! When a channel may have lost messages of the source. Its shard then begins a new epoch, which gateways
//! see as a gap, so that they make their clients reload.
//!
//! A gap is *owed* until the node listens to the channel again. A client that reloaded earlier
//! would miss the messages after its reload.
//!
//! A gateway that is away during a failed hand-over may return only after the shard has moved again. So
//! the place where the node began to listen is [marked](FeedEvent::Start) in the channel itself.

use std::collections::BTreeMap;
use std::mem::take;

use proto::position::Offset;
use proto::time::Timestamp;

use super::{Channel, Demand, Feed, FeedEvent, FeedItem};

/// Why a channel has a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The connection to the source was lost.
    Connection,
    /// A gateway followed the channel before this node listened, and no owner has handed it over.
    Owner,
    /// The source has confirmed the subscription too late.
    Late,
    /// There was no room for a message.
    Overflow,
}

impl Cause {
    pub const ALL: [Self; 4] = [Self::Connection, Self::Owner, Self::Late, Self::Overflow];

    /// As metrics name it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::Owner => "owner",
            Self::Late => "late",
            Self::Overflow => "overflow",
        }
    }
}

/// The gaps of all channels.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    owed: BTreeMap<String, Cause>,
    /// The subscriptions of the work that the source performs.
    pub(super) subscribing: Vec<String>,
    /// Until the driver counts them.
    announced: BTreeMap<Cause, u64>,
}

/// Which messages of a channel this node has received.
#[derive(Debug)]
pub(super) struct Coverage {
    /// Since when the subscription waits for the source.
    asked_at: Option<Timestamp>,
    /// The offset at which the node began to listen. `None`: it has what came before, too, or a gap
    /// has been announced since.
    began_at: Option<Offset>,
    /// Whether a later owner could take `began_at` for a place without loss.
    needs_mark: bool,
    /// Whether a gateway has returned from before a mark. No answer makes up for that.
    is_broken: bool,
    is_released: bool,
    /// Another node has claimed the channel before this one knew that it had lost the shard.
    pub(super) is_taken: bool,
}

impl Coverage {
    pub(super) fn new(now: Timestamp, demand: &Demand, is_claimed: bool) -> Self {
        Self {
            asked_at: Some(now),
            began_at: Some(demand.head),
            needs_mark: is_claimed && !demand.is_new_epoch,
            is_broken: false,
            is_released: demand.is_released,
            is_taken: false,
        }
    }
}

impl Gaps {
    pub(super) fn is_owed(&self, name: &str) -> bool {
        self.owed.contains_key(name)
    }

    /// Returns whether a channel has yet to be subscribed on this connection, and counts that as begun.
    pub(super) fn resubscribe(
        &mut self,
        now: Timestamp,
        name: &str,
        channel: &mut Channel,
        connection: u64,
    ) -> bool {
        let is_behind = std::mem::replace(&mut channel.connection, connection) < connection;
        // The first connection replaces none.
        if is_behind && connection > 1 {
            channel.coverage.asked_at = Some(now);
            self.owed.insert(name.into(), Cause::Connection);
        }
        is_behind
    }

    pub(super) fn forget(&mut self, name: &str) {
        self.owed.remove(name);
    }

    /// A message shows that the node listens again. A full shard would drop the gap with each
    /// message, so that gap waits for the next work.
    pub(super) fn announce_before_message(
        &mut self,
        name: &str,
        channel: &mut Channel,
        fed: &mut Vec<FeedItem>,
    ) {
        if self
            .owed
            .get(name)
            .is_some_and(|cause| *cause != Cause::Overflow)
        {
            self.announce(name, channel, fed);
        }
    }

    fn announce(&mut self, name: &str, channel: &mut Channel, fed: &mut Vec<FeedItem>) {
        if let Some(cause) = self.owed.remove(name) {
            *self.announced.entry(cause).or_default() += 1;
            let coverage = &mut channel.coverage;
            (coverage.began_at, coverage.needs_mark, coverage.is_broken) = (None, false, false);
            fed.push(channel.fed(FeedEvent::Gap));
        }
    }
}

impl Feed {
    /// The numbers of gaps since the last call.
    pub fn take_gaps(&mut self) -> BTreeMap<Cause, u64> {
        take(&mut self.gaps.announced)
    }

    pub(super) fn owe_gap(&mut self, name: &str, cause: Cause) {
        // An answer can still cancel the gap of a new owner, but no other.
        let is_open = self
            .gaps
            .owed
            .get(name)
            .is_none_or(|owed| *owed == Cause::Owner);
        if is_open && self.channels.contains_key(name) {
            self.gaps.owed.insert(name.into(), cause);
        }
    }

    /// Whether the held messages of a stopped channel directly follow those that its shard has.
    pub(super) fn holds_continuation(&self, name: &str) -> bool {
        let channel = self.channels.get(name);
        channel.is_some_and(|it| {
            it.connection == self.connection
                && !it.coverage.is_taken
                && !it.coverage.needs_mark
                && self.released.contains(&it.shard)
        })
    }

    /// The shard is back at this node, which has not stopped listening. If the channel cannot continue,
    /// the node claims it again, so that the previous owner stops holding its messages.
    pub(super) fn come_back(&mut self, name: &str, is_released: bool) {
        let continues = is_released && self.holds_continuation(name);
        match self.channels.get_mut(name).filter(|_| continues) {
            Some(channel) => channel.coverage.began_at = None,
            None => drop(self.remove(name)),
        }
    }

    /// A gateway may continue from an offset.
    pub(super) fn resume(&mut self, name: &str, demand: &Demand) {
        let Some(Channel { coverage, .. }) = self.channels.get_mut(name) else {
            return;
        };
        coverage.is_broken |= demand.is_before_start;
        let offsets = demand.resumes.zip(coverage.began_at);
        if demand.is_before_start || offsets.is_some_and(|(offset, began_at)| offset <= began_at) {
            self.owe_gap(name, Cause::Owner);
        }
    }

    /// A claim has ended. Marks the beginning of this node's messages, unless they continue earlier
    /// ones, or a gap follows anyway.
    pub(super) fn mark_start(&mut self, name: &str, fed: &mut Vec<FeedItem>) {
        if let Some(channel) = self.channels.get_mut(name)
            && !self.gaps.is_owed(name)
            && take(&mut channel.coverage.needs_mark)
        {
            fed.push(channel.fed(FeedEvent::Start));
        }
    }

    /// The previous owner has sent what arrived before the claim.
    pub(super) fn take_over(&mut self, name: &str) {
        if let Some(channel) = self.channels.get_mut(name)
            && channel.before_claim.is_some()
            && channel.coverage.is_released
        {
            (channel.coverage.began_at, channel.coverage.needs_mark) = (None, false);
            if self.gaps.owed.get(name) == Some(&Cause::Owner) && !channel.coverage.is_broken {
                self.gaps.forget(name);
            }
        }
    }

    /// The source has performed the last work.
    pub(super) fn confirm_subscriptions(&mut self, now: Timestamp, fed: &mut Vec<FeedItem>) {
        for name in take(&mut self.gaps.subscribing) {
            let channel = self.channels.get_mut(&name);
            let asked_at = channel.and_then(|channel| channel.coverage.asked_at.take());
            if asked_at.is_some_and(|at| now.since(at) >= self.source.begins_within) {
                self.owe_gap(&name, Cause::Late);
            }
        }
        for name in self.gaps.owed.keys().cloned().collect::<Vec<_>>() {
            self.announce(&name, fed);
        }
    }

    /// Announces the gap that a channel owes, if this node serves the channel and listens.
    pub(super) fn announce(&mut self, name: &str, fed: &mut Vec<FeedItem>) {
        if let Some(channel) = self.channels.get_mut(name)
            && channel.connection == self.connection
            && channel.coverage.asked_at.is_none()
            && channel.before_claim.is_none()
            && !self.leaving.contains_key(name)
        {
            self.gaps.announce(name, channel, fed);
        }
    }
}
