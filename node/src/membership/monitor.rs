//! What a node receives from the others, and what follows from it: which nodes and gateways
//! are dead, which nodes have lost the bus, and which ones are too busy. Every voter collects
//! the beats, so that a new leader begins with a complete table; only the leader collects the
//! reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::id::{GatewayRef, NodeRef};
use proto::time::Timestamp;
use proto_bus::ticks;

use crate::core::cluster::destinations::Placement;
use crate::core::cluster::detection::bus::BusOutages;
use crate::core::cluster::detection::judge::GatewayJudge;
use crate::core::cluster::detection::stalls::{SLOW_SYNC, Stalls};
use crate::core::cluster::detection::{BeatContent, Beats, Cause, Leader, Unavailable};
use crate::core::cluster::gateways::Silence;
use crate::core::cluster::placement::exchange::{Balance, Work};
use crate::core::cluster::placement::{Exchanges, Targets};
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, RaftId};
use crate::peers::wire::Beat;

/// A member that is silent for this long has missed a beat. The process is then busy, long before
/// the member can count as dead.
const LATE: Duration = Duration::from_millis(150);

/// The beats and reports of the other nodes, for the decisions of the leader.
#[derive(Debug)]
pub(crate) struct Monitor {
    me: RaftId,
    beats: Mutex<Beats>,
    stalls: Mutex<Stalls>,
    reports: Mutex<Reports>,
    exchanges: Mutex<Exchanges>,
}

/// The reports of all nodes about the bus.
#[derive(Debug, Default)]
struct Reports {
    gateways: GatewayJudge,
    buses: BusOutages,
}

impl Monitor {
    pub(super) fn new(me: RaftId) -> Self {
        Self {
            me,
            beats: Mutex::default(),
            stalls: Mutex::default(),
            reports: Mutex::default(),
            exchanges: Mutex::default(),
        }
    }

    /// Records a beat.
    pub(super) fn receive(&self, beat: Beat) {
        let has_bad_disk = beat
            .disk
            .is_some_and(|disk| disk.is_full || Duration::from_millis(disk.sync_ms) >= SLOW_SYNC);
        if beat.leaves || !beat.has_lease || has_bad_disk {
            ticks::mark_busy();
        }
        if let Some(disk) = beat.disk {
            self.stalls().report(Timestamp::now(), &beat.from, disk);
        }
        let mut beats = self.beats();
        let content = BeatContent {
            has_lease: beat.has_lease,
            misses: beat.misses,
        };
        beats.beat(Timestamp::now(), &beat.from, content);
        if beat.leaves {
            beats.leave(&beat.from);
        }
    }

    /// Takes the current members and voters. Has to be called about every 100 ms.
    pub(super) fn observe(&self, cluster: &Cluster, status: &RaftStatus) {
        let votes = status.voters.contains(&self.me);
        self.beats().observe_vote(Timestamp::now(), votes);
        self.beats().observe(Timestamp::now(), cluster);
        self.exchanges().observe(Timestamp::now(), cluster);
        if votes
            && self
                .silences(cluster)
                .values()
                .any(|silence| *silence >= LATE)
        {
            ticks::mark_busy();
        }
    }

    /// Sets the time that slow disks add to a decision.
    pub(super) fn set_disk_delay(&self, delay: Duration) {
        self.beats().set_disk_delay(delay);
    }

    /// The time since the last beat of a member.
    pub(crate) fn silence(&self, node: &NodeRef) -> Option<Duration> {
        self.beats().silence(Timestamp::now(), node)
    }

    /// The time since the last beat of each running member.
    pub(super) fn silences(&self, cluster: &Cluster) -> BTreeMap<RaftId, Duration> {
        self.beats().silences(Timestamp::now(), cluster)
    }

    /// Nodes whose disks are stalled (`true`) or usable again (`false`), according to their beats.
    pub(super) fn disk_changes(&self, cluster: &Cluster) -> Vec<(NodeRef, bool)> {
        self.stalls().changes(Timestamp::now(), cluster)
    }

    /// The members whose beats do not reach this node.
    pub(super) fn missed(&self, cluster: &Cluster) -> BTreeSet<RaftId> {
        self.beats().missed(Timestamp::now(), cluster)
    }

    /// Nodes that do not serve, as seen by this node, which has led since this time.
    pub(super) fn out(
        &self,
        cluster: &Cluster,
        status: &RaftStatus,
        since: Timestamp,
    ) -> Unavailable {
        let leader = Leader {
            me: self.me,
            since,
            voters: &status.voters,
        };
        self.beats().out(Timestamp::now(), cluster, leader)
    }

    /// Why other nodes took over the shards of a node, as far as this one knows.
    pub(crate) fn cause(&self, cluster: &Cluster, node: &NodeRef) -> Cause {
        self.beats().cause(cluster, node)
    }

    /// Whether this node leads without receiving anything from a majority of the voters.
    pub(super) fn is_isolated(&self, cluster: &Cluster, status: &RaftStatus) -> bool {
        let now = Timestamp::now();
        let hears =
            |beats: &Beats| beats.receives_from_majority(now, cluster, self.me, &status.voters);
        status.leads && !hears(&self.beats())
    }

    /// Records a node's report of silent gateways. For the leader.
    pub(super) fn report(&self, node: NodeRef, silence: Silence) {
        ticks::mark_busy();
        let (now, mut reports) = (Timestamp::now(), self.reports());
        reports.buses.report(now, &node, silence.hears_echo);
        reports.gateways.report(now, node, silence);
    }

    /// Gateways to declare dead, according to the reports.
    pub(super) fn dead_gateways(
        &self,
        cluster: &Cluster,
        dead_nodes: impl FnOnce() -> BTreeSet<NodeRef>,
    ) -> Vec<GatewayRef> {
        self.reports()
            .gateways
            .gone(Timestamp::now(), cluster, dead_nodes)
    }

    /// Nodes that have lost the bus (`false`) or have it again (`true`), according to the
    /// reports.
    pub(super) fn bus_changes(&self, cluster: &Cluster) -> Vec<(NodeRef, bool)> {
        self.reports().buses.changes(Timestamp::now(), cluster)
    }

    /// Records the work of a node's shards. For the leader in this term.
    pub(super) fn report_work(&self, term: u64, node: NodeRef, work: Work) {
        let now = Timestamp::now();
        self.exchanges().report(now, term, node, work);
    }

    /// Moves of single shards that should not continue.
    pub(super) fn moves_to_cancel(&self, cluster: &Cluster, out: &Unavailable) -> Vec<Placement> {
        let now = Timestamp::now();
        self.exchanges().to_cancel(now, cluster, out)
    }

    /// The next exchange of shards, according to the reports.
    pub(super) fn balance(
        &self,
        term: u64,
        cluster: &Cluster,
        targets: &Targets,
        out: &Unavailable,
    ) -> Balance {
        let now = Timestamp::now();
        self.exchanges().next(now, term, cluster, targets, out)
    }

    fn exchanges(&self) -> MutexGuard<'_, Exchanges> {
        let exchanges = self.exchanges.lock();
        exchanges.unwrap_or_else(PoisonError::into_inner)
    }

    fn stalls(&self) -> MutexGuard<'_, Stalls> {
        self.stalls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn beats(&self) -> MutexGuard<'_, Beats> {
        self.beats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
