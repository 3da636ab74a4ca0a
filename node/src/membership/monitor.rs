//! Shares the [`Observations`] of a node between the tasks that receive them and the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;
use runtime::ticks;

use crate::core::cluster::detection::stalls::{Health, SLOW_SYNC};
use crate::core::cluster::detection::{BeatContent, Cause};
use crate::core::cluster::gateways::Silence;
use crate::core::cluster::observations::Observations;
use crate::core::cluster::periods::Periods;
use crate::core::cluster::placement::exchange::Work;
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, RaftId};
use crate::peers::wire::Beat;

/// A member that is silent for this long has missed a beat. That counts as trouble, long before
/// the member can count as dead.
const LATE: Duration = Duration::from_millis(150);

/// The beats and reports of the other nodes, for the decisions of the leader.
#[derive(Debug)]
pub(crate) struct Monitor {
    me: RaftId,
    observations: Mutex<Observations>,
}

impl Monitor {
    pub(super) fn new(me: RaftId) -> Self {
        let observations = Mutex::new(Observations::new(me, Periods::DEFAULT));
        Self { me, observations }
    }

    /// Records a beat.
    pub(super) fn receive(&self, beat: Beat) {
        let has_bad_disk = beat
            .disk
            .is_some_and(|disk| disk.is_full || Duration::from_millis(disk.sync_ms) >= SLOW_SYNC);
        if beat.leaves || !beat.has_lease || has_bad_disk {
            ticks::mark_trouble();
        }
        let (mut observations, now) = (self.lock(), Timestamp::now());
        if let Some(disk) = beat.disk {
            let health = Health {
                disk,
                lacks_lease: !beat.has_lease,
                pairs: beat.pairs,
            };
            observations.stalls.report(now, &beat.from, health);
        }
        let content = BeatContent {
            has_lease: beat.has_lease,
            misses: beat.misses,
        };
        observations.beats.beat(now, &beat.from, content);
        if beat.leaves {
            observations.beats.leave(&beat.from);
        }
    }

    /// Takes the current members and voters, and the time that slow disks add to a decision. Has to
    /// be called about every 100 ms.
    pub(super) fn observe(&self, cluster: &Cluster, status: &RaftStatus, disk_delay: Duration) {
        let (mut observations, now) = (self.lock(), Timestamp::now());
        observations.observe(now, cluster, status);
        observations.beats.set_disk_delay(disk_delay);
        let is_any_late = || {
            observations
                .beats
                .silences(now, cluster)
                .values()
                .any(|silence| *silence >= LATE)
        };
        if status.voters.contains(&self.me) && is_any_late() {
            ticks::mark_trouble();
        }
    }

    /// The time since the last beat of a member.
    pub(crate) fn silence(&self, node: &NodeRef) -> Option<Duration> {
        self.lock().beats.silence(Timestamp::now(), node)
    }

    /// The time since the last beat of each running member.
    pub(super) fn silences(&self, cluster: &Cluster) -> BTreeMap<RaftId, Duration> {
        self.lock().beats.silences(Timestamp::now(), cluster)
    }

    /// The members whose beats do not reach this node.
    pub(super) fn missed(&self, cluster: &Cluster) -> BTreeSet<RaftId> {
        self.lock().beats.missed(Timestamp::now(), cluster)
    }

    /// Why other nodes took over the shards of a node, as far as this one knows.
    pub(crate) fn cause(&self, cluster: &Cluster, node: &NodeRef) -> Cause {
        self.lock().beats.cause(cluster, node)
    }

    /// Whether this node leads, and should let another one be elected.
    pub(super) fn is_isolated(&self, cluster: &Cluster, status: &RaftStatus) -> bool {
        self.lock().is_isolated(Timestamp::now(), cluster, status)
    }

    /// Records a node's report of silent gateways. For the leader.
    pub(super) fn report(&self, node: NodeRef, silence: Silence) {
        ticks::mark_trouble();
        self.lock().report(Timestamp::now(), node, silence);
    }

    /// Records the work of a node's shards. For the leader in this term.
    pub(super) fn report_work(&self, term: u64, node: NodeRef, work: Work) {
        self.lock()
            .exchanges
            .report(Timestamp::now(), term, node, work);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
