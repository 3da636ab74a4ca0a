//! Restating the interest in a shard because its owner asks for it. Every channel is joined
//! again with a new version, a few hundred at a time. When all these joins are answered,
//! the owner receives the end of the restatement and drops all interest with a lower
//! version. The end must not be sent earlier: the owner would drop a channel whose join was
//! lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::message::{Request, RestateEnd};
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::context::{ChannelAddress, Context};

/// A new owner asks for a restatement at once, and all channels were joined at once. Joins
/// within this time count as the restatement.
const FRESH: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Restatements {
    running: BTreeMap<ShardId, Restatement>,
    /// Shards whose channels were all joined at a new owner.
    rejoins: BTreeMap<ShardId, Rejoin>,
}

#[derive(Debug)]
struct Restatement {
    /// The lowest version of its joins.
    since: u64,
    /// Channels whose join has not been answered yet.
    unanswered: BTreeSet<ChannelKey>,
}

#[derive(Debug)]
struct Rejoin {
    at: Timestamp,
    /// The lowest version of its joins.
    since: u64,
}

impl Restatements {
    pub(super) fn is_running(&self, shard: ShardId) -> bool {
        self.running.contains_key(&shard)
    }

    /// Whether a channel must still be joined for a restatement.
    pub(super) fn awaits(&self, channel: &ChannelAddress) -> bool {
        let restatement = self.running.get(&channel.shard);
        restatement.is_some_and(|restatement| restatement.unanswered.contains(&channel.key))
    }

    /// A shard has a new owner, which has not asked for a restatement. `rejoins_all`: all its
    /// channels are joined next.
    pub(super) fn change_owner(
        &mut self,
        context: &Context<'_>,
        shard: ShardId,
        rejoins_all: bool,
    ) {
        self.running.remove(&shard);
        self.rejoins.remove(&shard);
        if rejoins_all {
            let (at, since) = (context.now, context.versions.peek());
            self.rejoins.insert(shard, Rejoin { at, since });
        }
    }

    /// The lowest version of recent joins that count as a restatement. They count once: if they
    /// were not enough, the owner asks again, and all channels are joined.
    pub(super) fn take_rejoin(&mut self, now: Timestamp, shard: ShardId) -> Option<u64> {
        let rejoin = self.rejoins.remove(&shard)?;
        (now.since(rejoin.at) < FRESH).then_some(rejoin.since)
    }

    /// Waits for joins of these channels, with versions from `since` on.
    pub(super) fn begin(
        &mut self,
        context: &mut Context<'_>,
        shard: ShardId,
        since: u64,
        channels: Vec<ChannelAddress>,
    ) {
        assert!(
            since <= context.versions.peek(),
            "later joins count for the restatement"
        );
        let unanswered = channels.into_iter().map(|channel| channel.key).collect();
        self.rejoins.remove(&shard);
        self.running
            .insert(shard, Restatement { since, unanswered });
        self.end_if_complete(context, shard);
    }

    /// A join with this version was answered; `None`: the channel was left.
    pub(super) fn settle(
        &mut self,
        context: &mut Context<'_>,
        channel: &ChannelAddress,
        version: Option<u64>,
    ) {
        if let Some(restatement) = self.running.get_mut(&channel.shard)
            && version.is_none_or(|version| version >= restatement.since)
            && restatement.unanswered.remove(&channel.key)
        {
            self.end_if_complete(context, channel.shard);
        }
    }

    fn end_if_complete(&mut self, context: &mut Context<'_>, shard: ShardId) {
        let Restatement {
            since,
            ref unanswered,
        } = self.running[&shard];
        if unanswered.is_empty() {
            self.running.remove(&shard);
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
    }
}
