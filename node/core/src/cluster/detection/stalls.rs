//! Finds **stalled** nodes: they are alive, but do more harm than a dead node would.
//!
//! A stalled node gives its shards away and is not chosen as a standby, as if it drained. This
//! applies only while other nodes are better off: two, which can be owner and standby, or the only
//! other one. If all are slow, moving shards does not help.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::format::Format;
use proto::id::{Incarnation, NodeId, NodeRef};
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::pairs::{self, PairReport};
use super::probation::Probation;
use super::{FRESH, Unavailable};
use crate::cluster::{Cluster, ReplicaSet, Row};

/// A sync of this length or more is slow.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);
/// How long a stalled node must be well until it gets shards again, at first.
const RECOVERY: Duration = Duration::from_secs(10);
/// A node that has been well for this long gets shards again at once, if others have lacked a second
/// copy for as long without any progress.
const NEEDED_AFTER: Duration = Duration::from_secs(3);
/// How long a report counts.
const REPORT_LASTS: Duration = Duration::from_secs(2);
/// An owner and a standby.
pub(super) const WELL_NODES_MIN: usize = 2;
/// A node keeps failing if it has failed this often, each time within the pause after the last time.
const FAILURES_MIN: usize = 3;
const FAILURES_PAUSE: Duration = Duration::from_secs(15);
/// A lapse is over when its node has reported for this long without being blamed.
const LAPSE_ENDS_AFTER: Duration = Duration::from_millis(500);
/// After this time in which a stalled owner has given no shard away, its standbys are promoted.
const STUCK: Duration = Duration::from_secs(4);
/// A leader resigns when it has been blamed for this long. It has given its shards away by then.
const RESIGNS_AFTER: Duration = Duration::from_secs(3);

/// The state of a node's disk, as its beats report it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The longer of the last sync and the one in progress.
    pub sync_ms: u64,
    /// Whether the log of durable channels has no room.
    pub is_full: bool,
}

/// What a beat says about its node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Health {
    /// Its disk.
    pub disk: DiskReport,
    /// Whether it lacks the lease of the leader.
    pub lacks_lease: bool,
    /// Its results with its standbys.
    pub pairs: PairReport,
}

/// Why a node is stalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StallCause {
    /// A sync takes a second or more, or the log is full.
    Disk,
    /// Most other nodes cannot keep a lease with it.
    Pairs,
    /// It gets no lease from the leader, or does not apply the decisions that the lease requires.
    Lease,
    /// It dies, is cut off, or costs shards their standby again and again.
    Failures,
}

impl StallCause {
    /// How long it must last.
    fn timeout(self) -> Duration {
        Duration::from_secs(match self {
            Self::Failures => 0,
            Self::Pairs => 1,
            Self::Disk => 2,
            Self::Lease => 3,
        })
    }
}

/// The latest reports of all nodes. Every voter collects them, and the leader decides.
#[derive(Debug, Default)]
pub struct Stalls {
    nodes: BTreeMap<NodeRef, Record>,
    /// The latest failures of each node. Only the leader counts them.
    failures: BTreeMap<NodeId, VecDeque<Timestamp>>,
    out: BTreeSet<NodeRef>,
    /// While shards lack a standby: their lowest number so far, and when it was reached.
    unprotected: Option<(usize, Timestamp)>,
}

#[derive(Debug)]
struct Record {
    health: Health,
    reported_at: Timestamp,
    /// What is wrong with the node now, and since when that is so.
    trouble: Option<StallCause>,
    since: Timestamp,
    /// The last trouble that has lasted.
    cause: Option<StallCause>,
    probation: Probation,
    /// While it is stalled: the number of its shards, and since when it has had at least as many.
    shards: Option<(usize, Timestamp)>,
    lapse: Option<Lapse>,
}

/// A time in which a node is blamed for lapsed leases, but too short for it to be out.
#[derive(Debug, Clone, Copy)]
struct Lapse {
    last_blamed_at: Timestamp,
    /// Whether a shard has lost its standby by it. That makes it a failure.
    is_harmful: bool,
}

impl Record {
    fn new(now: Timestamp) -> Self {
        Self {
            health: Health::default(),
            reported_at: now,
            trouble: None,
            since: now,
            cause: None,
            probation: Probation::default(),
            shards: None,
            lapse: None,
        }
    }

    fn is_current(&self, now: Timestamp) -> bool {
        now.since(self.reported_at) < REPORT_LASTS
    }

    fn has_lasted(&self, time: Duration) -> bool {
        self.reported_at.since(self.since) >= time
    }

    fn lasting_trouble(&self) -> Option<StallCause> {
        self.trouble
            .filter(|trouble| self.has_lasted(trouble.timeout()))
    }

    /// Returns whether a harmful lapse has ended.
    fn follow_lapse(&mut self, now: Timestamp, is_blamed: bool) -> bool {
        if is_blamed {
            self.lapse = Some(Lapse {
                last_blamed_at: now,
                is_harmful: self.lapse.is_some_and(|lapse| lapse.is_harmful),
            });
        }
        let is_over =
            |lapse: &mut Lapse| self.reported_at.since(lapse.last_blamed_at) >= LAPSE_ENDS_AFTER;
        (self.lapse.take_if(is_over)).is_some_and(|lapse| lapse.is_harmful)
    }

    fn set_stalled(&mut self, now: Timestamp, is_stalled: bool) {
        if self.probation.observe(now, is_stalled) {
            self.shards = None;
        }
    }
}

impl Stalls {
    /// Records the report in a beat.
    pub fn report(&mut self, now: Timestamp, from: &NodeRef, health: Health) {
        let record = self
            .nodes
            .entry(from.clone())
            .or_insert_with(|| Record::new(now));
        if !record.is_current(now) {
            record.since = now;
        }
        (record.health, record.reported_at) = (health, now);
    }

    /// Takes the nodes that are out now. A planned stop is no failure.
    pub fn count_failures(
        &mut self,
        now: Timestamp,
        out: &Unavailable,
        is_planned: impl Fn(&NodeRef) -> bool,
    ) {
        let out = &out.dead | &out.unreachable;
        self.failures.retain(|_, times| {
            times
                .back()
                .is_some_and(|at| now.since(*at) < FAILURES_PAUSE)
        });
        for node in out.difference(&self.out).filter(|node| !is_planned(node)) {
            add_failure(now, self.failures.entry(node.id.clone()).or_default());
        }
        self.out = out;
    }

    /// Judges all nodes by their last reports. Has to be called about every 100 ms.
    pub fn observe(&mut self, now: Timestamp, cluster: &Cluster) {
        self.nodes
            .retain(|node, record| record.is_current(now) || cluster.is_current(node));
        let blamed = self.blamed(now, cluster);
        for (node, record) in &mut self.nodes {
            let Health {
                disk, lacks_lease, ..
            } = record.health;
            let is_blamed = blamed.contains(&node.incarnation);
            if self.out.contains(node) {
                record.lapse = None;
            } else if record.follow_lapse(now, is_blamed) {
                add_failure(now, self.failures.entry(node.id.clone()).or_default());
            }
            let failures = self.failures.get(&node.id);
            let troubles = [
                (
                    disk.is_full || Duration::from_millis(disk.sync_ms) >= SLOW_SYNC,
                    StallCause::Disk,
                ),
                (is_blamed, StallCause::Pairs),
                (
                    failures.is_some_and(|times| keeps_failing(now, times)),
                    StallCause::Failures,
                ),
                (lacks_lease, StallCause::Lease),
            ];
            let trouble = troubles
                .into_iter()
                .find_map(|(applies, cause)| applies.then_some(cause));
            // One trouble may cause another, so the time goes on.
            if std::mem::replace(&mut record.trouble, trouble).is_some() != trouble.is_some() {
                record.since = now;
            }
            record.cause = record.lasting_trouble().or(record.cause);
            let member = cluster
                .members()
                .get(&node.id)
                .filter(|_| cluster.is_current(node));
            record.set_stalled(now, member.is_some_and(|member| member.is_stalled));
        }
    }

    /// The changes to propose as [`Command::Disk`](crate::cluster::Command::Disk): nodes that are
    /// stalled (`true`), and nodes that get shards again (`false`).
    pub fn changes(&mut self, now: Timestamp, cluster: &Cluster) -> Vec<(NodeRef, bool)> {
        if cluster.format() < Format::Two {
            return Vec::new();
        }
        self.observe(now, cluster);
        let needs_copies = self.needs_copies(now, cluster);
        let mut changes = Vec::new();
        for member in cluster.members().values() {
            let node = member.node();
            let record = self
                .nodes
                .get(&node)
                .filter(|record| record.is_current(now));
            let trouble = record.and_then(|record| record.trouble);
            if trouble.is_none() && !member.is_stalled {
                continue;
            }
            let others = self.nodes.iter().filter(|(other, record)| {
                **other != node && can_take_shards(cluster, other) && record.is_current(now)
            });
            // One copy is better than a node that does not serve, but not than one that may.
            let needed = match trouble {
                None | Some(StallCause::Failures) => WELL_NODES_MIN,
                Some(_) => others.clone().count().clamp(1, WELL_NODES_MIN),
            };
            let must_change = if member.is_stalled {
                // A short trouble of another node changes nothing.
                record.is_some_and(|record| {
                    let wait = record.probation.wait(RECOVERY);
                    trouble.is_none()
                        && record.has_lasted(if needs_copies { NEEDED_AFTER } else { wait })
                }) || others
                    .filter(|(_, other)| other.lasting_trouble().is_none())
                    .count()
                    < needed
            } else {
                record.and_then(Record::lasting_trouble).is_some()
                    && others.filter(|(_, other)| other.trouble.is_none()).count() >= needed
            };
            if must_change {
                changes.push((node, !member.is_stalled));
            }
        }
        changes
    }

    /// Whether shards lack a standby, and the nodes that have shards do not get on with filling them.
    fn needs_copies(&mut self, now: Timestamp, cluster: &Cluster) -> bool {
        let rows = cluster.rows().iter().flatten();
        let count = rows.filter(|row| row.in_sync().next().is_none()).count();
        self.unprotected = match self.unprotected {
            _ if count == 0 => None,
            Some((lowest, since)) if lowest <= count => Some((lowest, since)),
            _ => Some((count, now)),
        };
        (self.unprotected).is_some_and(|(_, since)| now.since(since) >= NEEDED_AFTER)
    }

    /// The stalled owners that cannot complete planned moves.
    pub fn stuck(&mut self, now: Timestamp, cluster: &Cluster) -> BTreeSet<NodeRef> {
        let is_stuck = |node: &NodeRef| {
            let Some(record) = self.nodes.get_mut(node) else {
                return false;
            };
            let owned = cluster
                .rows()
                .iter()
                .flatten()
                .filter(|row| row.owner == *node)
                .count();
            let before = record.shards.filter(|(before, _)| *before <= owned);
            let since = before.map_or(now, |(_, since)| since);
            record.shards = (owned > 0).then_some((owned, since));
            record.trouble == Some(StallCause::Pairs) || now.since(since) >= STUCK
        };
        cluster.stalled().filter(is_stuck).collect()
    }

    /// Removes the proposals with which a node would drop a standby, although it is itself to blame.
    /// The standby is about to replace it, and would otherwise have to be filled again. The other
    /// drops count against the standbys that are to blame.
    pub fn review_drops(&mut self, now: Timestamp, cluster: &Cluster, sets: &mut Vec<ReplicaSet>) {
        let blamed = self.blamed(now, cluster);
        let is_well = |node: &NodeRef| {
            let record = self.nodes.get(node).filter(|record| record.is_current(now));
            record.is_some_and(|record| record.lasting_trouble().is_none())
                && !blamed.contains(&node.incarnation)
                && !cluster.gives_away(node)
        };
        sets.retain(|set| {
            let row = cluster
                .rows()
                .get(usize::from(set.shard.0))
                .and_then(Option::as_ref);
            let drops_all = set.standbys.is_empty() && blamed.contains(&set.owner.incarnation);
            !drops_all || row.is_none_or(|row| !row.in_sync().any(is_well))
        });
        let bare = sets.iter().filter(|set| set.standbys.is_empty());
        let rows = bare.filter_map(|set| cluster.rows().get(usize::from(set.shard.0))?.as_ref());
        for standby in rows.flat_map(Row::in_sync) {
            let record = self.nodes.get_mut(standby);
            if let Some(lapse) = record.and_then(|record| record.lapse.as_mut()) {
                lapse.is_harmful = true;
            }
        }
    }

    /// Whether the others have been unable to keep leases with a node for so long that it should not lead.
    pub fn is_far(&self, node: &NodeRef) -> bool {
        let record = self.nodes.get(node);
        record.is_some_and(|record| {
            record.trouble == Some(StallCause::Pairs) && record.has_lasted(RESIGNS_AFTER)
        })
    }

    /// Why a node is or was stalled, if this node has seen that.
    pub fn cause(&self, node: &NodeRef) -> Option<StallCause> {
        self.nodes.get(node)?.cause
    }

    /// The nodes that the leader names, each with one cause. A node reports its own disk. Failures are
    /// named even if too few nodes are well to exclude the node, and for as long as it is excluded.
    pub fn named(&self, now: Timestamp, cluster: &Cluster) -> BTreeMap<NodeId, StallCause> {
        let failing = self
            .failures
            .iter()
            .filter(|(_, at)| keeps_failing(now, at));
        let failing = failing.map(|(node, _)| (node.clone(), StallCause::Failures));
        let stalled = cluster.stalled().filter_map(|node| {
            let cause = self
                .cause(&node)
                .filter(|cause| *cause != StallCause::Disk)?;
            Some((node.id, cause))
        });
        // A node that is far away also seems to be cut off again and again, so the later entry counts.
        failing.chain(stalled).collect()
    }

    fn blamed(&self, now: Timestamp, cluster: &Cluster) -> BTreeSet<Incarnation> {
        let living = self.nodes.iter().filter(|(node, record)| {
            now.since(record.reported_at) < FRESH && cluster.may_hold(node)
        });
        pairs::blamed(
            &living
                .map(|(node, record)| (node.incarnation, &record.health.pairs))
                .collect(),
        )
    }
}

/// Whether a node gets shards if it is well. A stalled one does as soon as it is needed.
fn can_take_shards(cluster: &Cluster, node: &NodeRef) -> bool {
    let member = cluster.members().get(&node.id);
    cluster.may_hold(node) && member.is_some_and(|member| !member.drains && !member.off_bus)
}

fn add_failure(now: Timestamp, failures: &mut VecDeque<Timestamp>) {
    if failures.len() == FAILURES_MIN {
        failures.pop_front();
    }
    failures.push_back(now);
}

fn keeps_failing(now: Timestamp, failures: &VecDeque<Timestamp>) -> bool {
    failures.len() == FAILURES_MIN
        && failures
            .back()
            .is_some_and(|at| now.since(*at) < FAILURES_PAUSE)
}
