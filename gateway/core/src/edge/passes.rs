//! Passes over all channels of a shard, which join each of them again. They go as fast as the
//! [window](super::joins) of the owner has room.
//!
//! - A **rejoin** follows a new owner. A channel that is needed before the pass reaches it is
//!   joined at once. Until the end, beats omit the digest of the shard, because it would differ.
//! - A **restatement** follows a request of the owner. When all its joins are answered, the owner
//!   receives its end, and drops all interest with a lower version. The end must not be sent
//!   earlier: the owner would drop a channel whose join was lost.
//! - A **refresh** follows a loss on a link that cannot be repaired.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::message::{Request, RestateEnd};
use proto::quota::Quota;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::channels::Channels;
use super::context::{ChannelAddress, Context};
use crate::attachment::{Ask, Attachment};

/// For this time after a rejoin, the digest of the shard goes with each beat. It shows the new
/// owner that it knows all channels of this gateway.
const ANNOUNCED: Duration = Duration::from_millis(1_500);

#[derive(Debug)]
pub(super) struct Passes {
    running: BTreeMap<ShardId, Pass>,
    /// The shards of the passes, in the order in which they began.
    order: VecDeque<ShardId>,
    /// By shard: the lowest version of joins that were meant for its present owner.
    owner_since: Vec<u64>,
    /// The shards whose rejoin has ended lately, and when.
    rejoined: BTreeMap<ShardId, Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Rejoin,
    Restatement,
    Refresh,
}

#[derive(Debug)]
struct Pass {
    visit: Visit,
    /// The number of channels that are left. [`usize::MAX`] before the first one.
    left: usize,
    /// Whether a refresh follows. Beginning again at each loss could delay a channel for ever.
    is_repeated: bool,
    /// Visited channels whose join has not been answered yet.
    unanswered: HashSet<ChannelKey>,
}

/// What a pass does with each channel.
#[derive(Debug, Clone, Copy)]
pub(super) struct Visit {
    kind: Kind,
    /// The lowest version of its joins.
    since: u64,
    /// Whether even a channel with such a join may have missed something.
    refreshes: bool,
}

impl Visit {
    pub(super) fn apply(self, attachment: &mut Attachment) -> Ask {
        if self.kind == Kind::Restatement && attachment.last_version() < self.since {
            attachment.restate()
        } else if self.refreshes {
            attachment.refresh()
        } else {
            Ask::No
        }
    }
}

impl Passes {
    pub(super) fn new(shards: u16) -> Self {
        Self {
            running: BTreeMap::new(),
            order: VecDeque::new(),
            owner_since: vec![0; shards.into()],
            rejoined: BTreeMap::new(),
        }
    }

    pub(super) fn owner_since(&self, shard: ShardId) -> u64 {
        self.owner_since[usize::from(shard.0)]
    }

    /// The kind of the pass that runs in a shard.
    pub(super) fn kind(&self, shard: ShardId) -> Option<Kind> {
        self.running.get(&shard).map(|pass| pass.visit.kind)
    }

    /// The shards whose new owners wait for their digests.
    pub(super) fn rejoined(&mut self, now: Timestamp) -> impl Iterator<Item = ShardId> {
        self.rejoined.retain(|_, at| now.since(*at) < ANNOUNCED);
        self.rejoined.keys().copied()
    }

    /// Begins a pass. A refresh is added to a running one, and the other kinds replace it.
    pub(super) fn begin(
        &mut self,
        context: &mut Context<'_>,
        channels: &Channels,
        shard: ShardId,
        kind: Kind,
    ) {
        if let Some(pass) = self
            .running
            .get_mut(&shard)
            .filter(|_| kind == Kind::Refresh)
        {
            pass.visit.refreshes = true;
            pass.is_repeated |= pass.left != usize::MAX;
        } else {
            let (since, before) = (context.versions.peek(), self.running.remove(&shard));
            let was_refreshing = before.as_ref().is_some_and(|pass| pass.visit.refreshes);
            if kind == Kind::Rejoin {
                self.owner_since[usize::from(shard.0)] = since;
            }
            let pass = Pass {
                visit: Visit {
                    kind,
                    since,
                    refreshes: kind == Kind::Refresh || was_refreshing && kind != Kind::Rejoin,
                },
                left: if channels.len(shard) == 0 {
                    0
                } else {
                    usize::MAX
                },
                is_repeated: false,
                unanswered: HashSet::new(),
            };
            self.running.insert(shard, pass);
            self.order.extend(before.is_none().then_some(shard));
        }
        self.advance(context, shard);
    }

    /// The next channel to visit in a shard. [`Self::visited`] must follow.
    pub(super) fn next(
        &mut self,
        context: &mut Context<'_>,
        channels: &Channels,
        quota: &mut Quota,
        shard: ShardId,
    ) -> Option<(ChannelAddress, Visit)> {
        let pass = self.running.get_mut(&shard)?;
        let Some(index) = quota.next_index(&mut pass.left, channels.len(shard)) else {
            self.advance(context, shard);
            return None;
        };
        Some((channels.at(shard, index), pass.visit))
    }

    /// `is_pending`: the channel has a join without an answer.
    pub(super) fn visited(
        &mut self,
        context: &mut Context<'_>,
        channel: ChannelAddress,
        is_pending: bool,
    ) {
        if let Some(pass) = self
            .running
            .get_mut(&channel.shard)
            .filter(|pass| is_pending && pass.visit.kind != Kind::Refresh)
        {
            pass.unanswered.insert(channel.key);
        }
        self.advance(context, channel.shard);
    }

    /// The shards that have channels left to visit, the one that has waited longest first.
    pub(super) fn waiting(&self) -> Vec<ShardId> {
        let order = self.order.iter().copied();
        order.filter(|shard| self.running[shard].left > 0).collect()
    }

    /// A join with this version was answered; `None`: the channel was left.
    pub(super) fn settle(
        &mut self,
        context: &mut Context<'_>,
        channel: &ChannelAddress,
        version: Option<u64>,
    ) {
        if let Some(pass) = self.running.get_mut(&channel.shard)
            && version.is_none_or(|version| version >= pass.visit.since)
            && pass.unanswered.remove(&channel.key)
        {
            self.advance(context, channel.shard);
        }
    }

    /// Ends a pass if it is complete.
    fn advance(&mut self, context: &mut Context<'_>, shard: ShardId) {
        let pass = self
            .running
            .get_mut(&shard)
            .expect("the caller has changed it");
        if pass.left == 0 && pass.unanswered.is_empty() {
            let Visit { kind, since, .. } = pass.visit;
            if kind == Kind::Rejoin {
                self.rejoined.insert(shard, context.now);
            } else if kind == Kind::Restatement {
                let fence = context.owners[shard].fence;
                context.send(
                    shard,
                    Request::RestateEnd(RestateEnd {
                        shard,
                        fence,
                        since,
                    }),
                );
            }
            if !std::mem::take(&mut pass.is_repeated) {
                self.order.retain(|other| *other != shard);
                self.running.remove(&shard);
                return;
            }
            (pass.visit.kind, pass.left) = (Kind::Refresh, usize::MAX);
        }
    }
}
