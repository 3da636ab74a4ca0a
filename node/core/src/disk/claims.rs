//! Decides which shards a starting node claims from its data directory, and when.
//!
//! A granted claim drops the standbys of the shard. A log may have only the durable channels, while
//! a standby in sync has all, so such a standby must win. But after a power cut, rows list dead
//! standbys as in sync, and the leader promotes them as soon as the node registers without a claim.
//! The node therefore asks the other nodes first:
//!
//! 1. It registers with its checkpoint, and with the shards of its log whose standby does not answer.
//! 2. It keeps the other copies, and does not serve, until the leader has promoted their standbys.
//! 3. If such a standby dies or restarts first, the node registers again and claims that copy too.
//!
//! The leader gives no shard away without its state meanwhile, because the node sends no beats yet.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use proto::inspection::StandbyInfo;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::recovery::Label;
use crate::cluster::{Claims, Cluster, Row};
use crate::serving::checkpoint::by_fence;

/// After this time without a promotion, the node registers again. The leader may need its beats for
/// a majority, and a new incarnation does not count as silent at first.
const RENEW_AFTER: Duration = Duration::from_secs(2);
/// After so many renewals, the leader evidently cannot use the standbys, and the node claims all.
const RENEWALS_MAX: u32 = 15;

/// The other nodes that serve, and the shards of which one of them is a standby in sync.
#[derive(Debug, Clone, Default)]
pub struct LivingStandbys {
    nodes: BTreeSet<NodeId>,
    shards: BTreeSet<ShardId>,
}

/// The claims of one start.
#[derive(Debug, Clone, Default)]
pub struct Claimant {
    /// Claimed in every further registration, whichever standbys live.
    decided: Claims,
    labels: Vec<Label>,
    has_lost_end: bool,
    waiting_since: Option<Timestamp>,
    renewals: u32,
}

/// What a registered node does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimStep {
    /// It begins to serve. Copies that it has not got back are outdated.
    Serve,
    /// It waits for promotions, and asks the other nodes again.
    Wait,
    /// It registers as a new incarnation, with [`Claimant::claims`].
    Register,
}

impl LivingStandbys {
    /// From the nodes that have answered, each with the standbys that it knows.
    pub fn of(answers: Vec<(NodeId, Vec<StandbyInfo>)>) -> Self {
        let (nodes, rows): (BTreeSet<_>, Vec<_>) = answers.into_iter().unzip();
        let rows = rows.into_iter().flatten();
        let covered = rows.filter(|row| row.in_sync.iter().any(|node| nodes.contains(node)));
        let shards = covered.map(|row| row.shard).collect();
        Self { nodes, shards }
    }

    /// Whether a standby of this row is in sync, and has not restarted since.
    fn cover(&self, cluster: &Cluster, row: &Row) -> bool {
        let mut standbys = row.in_sync();
        standbys.any(|node| cluster.is_current(node) && self.nodes.contains(&node.id))
    }
}

impl Claimant {
    /// For the claims of a checkpoint, which has all channels, and the shards of a log.
    pub fn new(checkpoint: Claims, labels: Vec<Label>, has_lost_end: bool) -> Self {
        Self {
            decided: checkpoint,
            labels,
            has_lost_end,
            ..Self::default()
        }
    }

    /// Whether the living standbys make any difference.
    pub fn has_log(&self) -> bool {
        !self.labels.is_empty()
    }

    /// Adds claims to all further registrations.
    pub fn add(&mut self, claims: Claims) {
        self.decided.extend(claims);
    }

    /// The claims of a registration. A log that has lost its end waits for [`Self::next`].
    /// `known` is what this node has applied. If it was the leader, it may be the only node that
    /// knows of a new standby.
    pub fn claims(&self, known: &Cluster, living: &LivingStandbys) -> Claims {
        let is_covered = |shard: ShardId| {
            let row = known
                .rows()
                .get(usize::from(shard.0))
                .and_then(Option::as_ref);
            living.shards.contains(&shard) || row.is_some_and(|row| living.cover(known, row))
        };
        let labels = self.labels.iter().filter(|_| !self.has_lost_end);
        let uncovered = labels.filter(|label| !is_covered(label.shard));
        let of_log = by_fence(uncovered.map(|label| (label.shard, label.fence)));
        [self.decided.clone(), of_log].concat()
    }

    /// The next step of the node `me`. `cluster` contains its last registration.
    pub fn next(
        &mut self,
        now: Timestamp,
        cluster: &Cluster,
        me: &NodeRef,
        living: &LivingStandbys,
    ) -> ClaimStep {
        let (mut due, mut is_waiting) = (Vec::new(), false);
        for label in &self.labels {
            let Some(Some(row)) = cluster.rows().get(usize::from(label.shard.0)) else {
                continue;
            };
            match self.fence_to_claim(label, cluster, row, me) {
                // A standby that seemed to live has restarted too, or has died since.
                None if !self.has_lost_end
                    && cluster.would_restore(row, me, label.fence)
                    && !living.cover(cluster, row) =>
                {
                    due.push((label.shard, label.fence));
                }
                None => {}
                Some(_) if living.cover(cluster, row) && self.renewals < RENEWALS_MAX => {
                    is_waiting = true;
                }
                Some(fence) => due.push((label.shard, fence)),
            }
        }
        if due.is_empty() {
            if !is_waiting {
                return ClaimStep::Serve;
            }
            if now.since(*self.waiting_since.get_or_insert(now)) < RENEW_AFTER {
                return ClaimStep::Wait;
            }
            self.renewals += 1;
        }
        self.waiting_since = None;
        self.add(by_fence(due.into_iter()));
        ClaimStep::Register
    }

    /// The fence under which a copy can be claimed, while an ended process of this node owns its shard.
    fn fence_to_claim(
        &self,
        label: &Label,
        cluster: &Cluster,
        row: &Row,
        me: &NodeRef,
    ) -> Option<Fence> {
        let fence = if self.has_lost_end {
            // Any other copy would be complete, even on disk. Format 1 cannot restore those.
            let has_other_copy = !cluster.format().is_one() && row.copies().count() > 1;
            (!has_other_copy).then_some(row.fence)?
        } else if is_unwritten_promotion(label, row) {
            row.fence
        } else {
            label.fence
        };
        cluster.would_return(row, me, fence).then_some(fence)
    }
}

/// Whether the owner was promoted, and may have ended before it could write that down. It was in sync
/// then, and a standby confirms only what is on its disk, so its copy has all that was acknowledged.
fn is_unwritten_promotion(label: &Label, row: &Row) -> bool {
    // A process that has only claimed the shard has not changed it.
    row.promoted && (row.owner.incarnation == label.incarnation || row.claimed.is_some())
}

#[cfg(test)]
mod tests;
