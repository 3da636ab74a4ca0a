//! What the leader knows of the work for each shard, from the reports of the owners.
//!
//! The reports do not pass through Raft. A new leader therefore knows nothing until it has
//! collected them for [`WINDOW`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::ShardId;
use proto::time::Timestamp;

/// How often each node reports.
pub const REPORT_EVERY: Duration = Duration::from_secs(10);
/// The time over which the work is averaged.
pub(super) const WINDOW: Duration = Duration::from_secs(300);
/// After this silence, nothing is known about a node.
const SILENCE: Duration = Duration::from_secs(35);
/// The shortest time between two reports of a node. This bounds the memory.
const PAUSE: Duration = Duration::from_secs(5);

/// Units of work per second, by shard. Shards without work are left out.
pub type Work = Vec<(ShardId, u32)>;

/// The reports of the last [`WINDOW`], by shard.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// The term in which this node leads, and when it began to collect.
    term: Option<(u64, Timestamp)>,
    /// The last report of each node.
    nodes: BTreeMap<NodeRef, Timestamp>,
    /// A shard keeps its work when it gets another owner.
    shards: BTreeMap<ShardId, VecDeque<(Timestamp, u32)>>,
}

impl Loads {
    /// Begins again if this is a new term.
    pub(super) fn lead(&mut self, now: Timestamp, term: u64) {
        if self.term.is_none_or(|(known, _)| known != term) {
            *self = Self {
                term: Some((term, now)),
                ..Self::default()
            };
        }
    }

    /// Takes the report of a node.
    pub(super) fn report(&mut self, now: Timestamp, node: NodeRef, work: Work) {
        let last = self.nodes.get(&node);
        if last.is_some_and(|last| now.since(*last) < PAUSE) {
            return;
        }
        self.nodes.insert(node, now);
        for (shard, units) in work {
            self.shards
                .entry(shard)
                .or_default()
                .push_back((now, units));
        }
        self.nodes.retain(|_, last| now.since(*last) < SILENCE);
        self.shards.retain(|_, reports| {
            while reports
                .front()
                .is_some_and(|(at, _)| now.since(*at) >= WINDOW)
            {
                reports.pop_front();
            }
            !reports.is_empty()
        });
    }

    /// Whether a node has reported within [`SILENCE`].
    pub(super) fn has_reported(&self, now: Timestamp, node: &NodeRef) -> bool {
        let last = self.nodes.get(node);
        last.is_some_and(|last| now.since(*last) < SILENCE)
    }

    /// The mean work of all shards in units per second. `None`: it is not known yet.
    pub(super) fn means(&self, now: Timestamp) -> Option<BTreeMap<ShardId, u64>> {
        let (_, since) = self.term?;
        if now.since(since) < WINDOW {
            return None;
        }
        let reports = WINDOW.as_secs() / REPORT_EVERY.as_secs();
        let mean = |(shard, work): (&ShardId, &VecDeque<(Timestamp, u32)>)| {
            let sum: u64 = work.iter().map(|(_, units)| u64::from(*units)).sum();
            (*shard, sum / reports)
        };
        Some(self.shards.iter().map(mean).collect())
    }
}
