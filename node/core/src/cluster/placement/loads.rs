//! What the leader knows of the work for each shard, from the reports of the owners.
//!
//! The reports do not pass through Raft. A new leader therefore knows nothing until it has
//! collected [`REPORTS`] of them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::ShardId;
use proto::time::Timestamp;

use crate::cluster::periods::Periods;

/// The number of reports over which the work is averaged.
pub(super) const REPORTS: u32 = 30;

/// Units of work per second, by shard. Shards without work are left out.
pub type Work = Vec<(ShardId, u32)>;

/// The last reports, by shard.
#[derive(Debug, Default)]
pub(super) struct Loads {
    periods: Periods,
    /// The term in which this node leads, and when it began to collect.
    term: Option<(u64, Timestamp)>,
    /// The last report of each node.
    nodes: BTreeMap<NodeRef, Timestamp>,
    /// A shard keeps its work when it gets another owner.
    shards: BTreeMap<ShardId, VecDeque<(Timestamp, u32)>>,
}

impl Loads {
    pub(super) fn new(periods: Periods) -> Self {
        Self {
            periods,
            ..Self::default()
        }
    }

    /// The time over which the work is averaged.
    fn window(&self) -> Duration {
        self.periods.work_report * REPORTS
    }

    /// After this silence, nothing is known about a node.
    fn silence_max(&self) -> Duration {
        self.periods.work_report * 7 / 2
    }

    /// Begins again if this is a new term.
    pub(super) fn lead(&mut self, now: Timestamp, term: u64) {
        if self.term.is_none_or(|(known, _)| known != term) {
            *self = Self {
                term: Some((term, now)),
                ..Self::new(self.periods)
            };
        }
    }

    /// Takes the report of a node.
    pub(super) fn report(&mut self, now: Timestamp, node: NodeRef, work: Work) {
        let last = self.nodes.get(&node);
        // This bounds the memory.
        if last.is_some_and(|last| now.since(*last) < self.periods.work_report / 2) {
            return;
        }
        self.nodes.insert(node, now);
        for (shard, units) in work {
            self.shards
                .entry(shard)
                .or_default()
                .push_back((now, units));
        }
        let (window, silence_max) = (self.window(), self.silence_max());
        self.nodes.retain(|_, last| now.since(*last) < silence_max);
        self.shards.retain(|_, reports| {
            while reports
                .front()
                .is_some_and(|(at, _)| now.since(*at) >= window)
            {
                reports.pop_front();
            }
            !reports.is_empty()
        });
    }

    /// Whether a node has reported lately.
    pub(super) fn has_reported(&self, now: Timestamp, node: &NodeRef) -> bool {
        let last = self.nodes.get(node);
        last.is_some_and(|last| now.since(*last) < self.silence_max())
    }

    /// The mean work of all shards in units per second. `None`: it is not known yet.
    pub(super) fn means(&self, now: Timestamp) -> Option<BTreeMap<ShardId, u64>> {
        let (_, since) = self.term?;
        if now.since(since) < self.window() {
            return None;
        }
        let mean = |(shard, work): (&ShardId, &VecDeque<(Timestamp, u32)>)| {
            let sum: u64 = work.iter().map(|(_, units)| u64::from(*units)).sum();
            (*shard, sum / u64::from(REPORTS))
        };
        Some(self.shards.iter().map(mean).collect())
    }
}
