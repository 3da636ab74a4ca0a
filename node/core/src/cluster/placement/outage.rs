//! Nodes for which the leader waits, because copies of shards are on their disks.
//!
//! After a power cut, or when a node has stopped before it could hand over its shards, the others
//! must not give those shards to new owners, which would begin without their state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;

use crate::cluster::detection::{Beats, Cause, Unavailable};
use crate::cluster::{Cluster, Row};

/// How long shards wait for a checkpoint, or for webhook jobs and revocations. Their channels are not served
/// meanwhile. A pod or a machine restarts in less time.
const SHORT_WAIT: Duration = Duration::from_secs(60);

/// Nodes that receive the signal to stop together exit within this time of each other.
const TOGETHER: Duration = Duration::from_secs(3);

/// How long the leader waits for a node.
#[derive(Debug, Clone, Copy)]
pub struct WaitLimits {
    stopped: Duration,
    crashed: Duration,
    /// For a node that has been away since the leader started, as after a power cut.
    unheard: Duration,
}

impl WaitLimits {
    /// For a cluster that waits at most `disk_wait`. A crash leaves only durable channels and
    /// webhook jobs on disk.
    pub fn new(disk_wait: Duration, has_durable: bool, has_webhooks: bool) -> Self {
        let stopped = disk_wait.min(SHORT_WAIT);
        let crashed = match (has_durable, has_webhooks) {
            (true, _) => disk_wait,
            (false, true) => stopped,
            (false, false) => Duration::ZERO,
        };
        Self {
            stopped,
            crashed,
            unheard: crashed,
        }
    }

    /// For a cluster that has revocations. They must survive a crash of all nodes, like durable channels.
    #[must_use]
    pub fn with_revocations(self, disk_wait: Duration) -> Self {
        Self {
            crashed: self.crashed.max(self.stopped),
            unheard: disk_wait,
            ..self
        }
    }
}

/// What the leader knows about the other nodes.
#[derive(Debug, Clone, Copy)]
pub struct NodeObservations<'a> {
    /// The nodes that do not serve.
    pub out: &'a Unavailable,
    /// The beats that the leader has received.
    pub beats: &'a Beats,
    /// Whether the previous process of the leader stopped as planned. Nodes from which it has
    /// received nothing since have probably stopped with it.
    pub follows_planned_stop: bool,
}

/// The nodes that may still claim copies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AwaitedNodes {
    /// They have stopped as planned, so their checkpoints have all channels.
    pub stopped: BTreeSet<NodeRef>,
    /// Those of them that have stopped in the last seconds.
    pub just_stopped: BTreeSet<NodeRef>,
    /// They may have a log.
    pub crashed: BTreeSet<NodeRef>,
}

/// Since when the leader has waited for each node.
#[derive(Debug, Default)]
pub struct Outages {
    since: BTreeMap<NodeRef, Timestamp>,
}

impl Outages {
    /// The owners and standbys that may still claim their copies. A node that sends beats again has
    /// claimed all that it has, and a node with another data directory has none.
    pub fn awaited(
        &mut self,
        now: Timestamp,
        timeout: WaitLimits,
        cluster: &Cluster,
        seen: NodeObservations<'_>,
    ) -> AwaitedNodes {
        let is_heard = |node: &NodeRef| seen.beats.silence(now, node).is_some();
        let may_claim =
            |node: &&NodeRef| match cluster.members().get(&node.id).and_then(super::owner) {
                Some(latest) if latest == **node => seen.out.has(node),
                Some(latest) => cluster.has_ended(node) && !is_heard(&latest),
                None => false,
            };
        let has_stopped = |node: &NodeRef| {
            let drains = cluster
                .members()
                .get(&node.id)
                .is_some_and(|member| member.drains);
            let has_left = seen.beats.cause(cluster, node) == Cause::Farewell;
            cluster.is_current(node)
                && (drains || has_left || (seen.follows_planned_stop && !is_heard(node)))
        };
        // Usually all nodes serve, and the set stays empty.
        let copies = cluster.rows().iter().flatten().flat_map(Row::copies);
        let copies = copies.filter(|node| seen.out.has(node));
        let copies: BTreeSet<&NodeRef> = copies.collect();
        let since = |node: &NodeRef| (node.clone(), self.since.get(node).copied().unwrap_or(now));
        self.since = copies.into_iter().filter(may_claim).map(since).collect();
        let within = |timeout| {
            let recent = self
                .since
                .iter()
                .filter(move |(_, since)| now.since(**since) < timeout);
            recent.map(|(node, _)| node.clone())
        };
        AwaitedNodes {
            stopped: within(timeout.stopped).filter(has_stopped).collect(),
            just_stopped: within(timeout.stopped.min(TOGETHER))
                .filter(has_stopped)
                .collect(),
            crashed: within(timeout.crashed)
                .chain(within(timeout.unheard).filter(|node| !is_heard(node)))
                .collect(),
        }
    }
}
