//! Decides when the cluster has to serve although a fault lasts.
//!
//! It has to once the same faults have harmed the same processes for 20 s, and a majority of the
//! voters and a gateway have had no fault for as long. The death of a zone and a hung disk have
//! shorter limits, if nothing else has failed before.

use std::collections::BTreeSet;
use std::time::Duration;

use node_core::cluster::Row;
use node_core::cluster::detection::Cause;
use proto::id::NodeRef;
use proto::shard::ShardId;

use super::{Program, SAMPLE, World};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::faults::{Fault, Harm, Window};
use crate::features::Feature;
use crate::invariants::served_during_fault::SERVED_WITHIN;
use crate::rules::Ack;
use crate::scenario::SHARDS_MAX;
use crate::trace::{Channel, Fact, Process, RequestNumber};

/// How long the cluster may take to work around a fault.
const ADAPTS_WITHIN: Duration = Duration::from_secs(20);
/// How long a shard may be without a standby after that. A node may come and go.
const UNPROTECTED_MAX: Duration = Duration::from_secs(10);
/// The shards have their standbys and are balanced by then.
const BALANCED: Moment = Moment::ms(15_000);
/// After the death of a zone, each shard must be served at some moment between these times. The
/// leases of the old leader have ended by the first one.
const ZONE_SERVED: [Duration; 2] = [Duration::from_millis(3_500), Duration::from_secs(5)];
/// After this time with a hung disk, the other nodes have all shards and their standbys.
const DISK_REPLACED: Duration = Duration::from_secs(12);

#[derive(Debug, Default)]
pub(super) struct Service {
    /// The processes with a lasting fault, while the others have to serve.
    harmed: Option<BTreeSet<Process>>,
    /// When the voters last had no majority.
    split_at: Moment,
    /// By shard: when it last had a standby.
    protected_at: [Moment; SHARDS_MAX as usize],
    /// The shards that were served after the death of a zone.
    served: BTreeSet<ShardId>,
}

impl World {
    pub(super) fn sample_service(&mut self) {
        if (0..self.nodes()).all(|at| !self.has_majority(at)) {
            self.service.split_at = self.now;
        }
        self.service.harmed = self.lasting_harm();
        let rows = self.agreement.last().cluster.rows();
        let healthy = self
            .scenario
            .owners()
            .filter(|node| self.is_healthy(Process::Node(*node)))
            .count();
        for (shard, row) in (0..).map(ShardId).zip(rows.iter().flatten()) {
            let runs = |node: &&NodeRef| {
                self.place_of(node)
                    .is_some_and(|at| self.slots[at].pause.is_none())
            };
            if row.in_sync().chain([&row.owner]).filter(runs).count() >= 2 {
                self.service.protected_at[usize::from(shard.0)] = self.now;
            }
            let is_late = self
                .now
                .since(self.service.protected_at[usize::from(shard.0)])
                > UNPROTECTED_MAX;
            if is_late && healthy >= 2 && !self.is_bare(shard) && self.has_healthy_copy(row) {
                self.trace.add(Fact::Unprotected { shard: shard.0 });
            }
        }
        match self.scenario.faults[..] {
            [first, ..] if first.from < BALANCED => {}
            [
                first @ Window {
                    fault: Fault::ZoneDeath(_),
                    ..
                },
                ..,
            ] => self.check_zone_death(first),
            [
                first @ Window {
                    fault: Fault::HungDisk(node),
                    ..
                },
                ..,
            ] => self.check_hung_disk(first, node),
            _ => {}
        }
    }

    /// Records whether a request that a gateway takes now has to be served.
    pub(super) fn require_service(&mut self, order: RequestNumber, gateway: u8, channel: Channel) {
        if !self.is_healthy(Process::Gateway(gateway)) {
            return;
        }
        let shard = usize::from(self.shards[usize::from(channel)].0);
        let row = self
            .agreement
            .last()
            .cluster
            .rows()
            .get(shard)
            .and_then(Option::as_ref);
        let healthy = self
            .scenario
            .owners()
            .filter(|node| self.is_healthy(Process::Node(*node)))
            .count();
        // A shard keeps the only standby that it can have. Its decisions are in one order, so all wait
        // for the disk behind a durable one.
        let rules = self.scenario.rules.of(channel);
        let has_slow_disk = || {
            self.open_faults()
                .any(|it| matches!(it, Fault::SlowDisk(..)))
        };
        let needs_standby =
            rules.requires_standby || self.scenario.rules.has(Ack::Disk) && has_slow_disk();
        if !row.is_some_and(|row| self.has_healthy_copy(row)) {
            self.trace.count(Case::ExcusedOnlyCopyHarmed);
        } else if healthy < 2 && needs_standby {
            self.trace.count(Case::ExcusedNoNodeForStandby);
        } else if rules.requires_standby && self.keeps_failing_node() {
            self.trace.count(Case::ExcusedFailingStandby);
        } else if row.is_some_and(|row| self.keeps_slow_disk(row)) {
            self.trace.count(Case::ExcusedSlowDiskInFormat1);
        } else {
            let gateways = (0..self.scenario.gateways)
                .filter(|gateway| self.is_healthy(Process::Gateway(*gateway)));
            let gateways = gateways.fold(0, |all, gateway| all | 1 << gateway);
            self.trace.add(Fact::MustServe { order, gateways });
            if self
                .service
                .harmed
                .as_ref()
                .is_some_and(|harmed| !harmed.is_empty())
            {
                self.trace.count(Case::ServiceDuringFault);
            }
        }
    }

    /// Format 1 cannot record a stalled disk, so a request can wait for two of its syncs.
    fn keeps_slow_disk(&self, row: &Row) -> bool {
        let has_copy = |node: u8| {
            row.copies()
                .any(|copy| self.place_of(copy) == Some(node.into()))
        };
        self.agreement.last().cluster.format().is_one()
            && self.scenario.rules.has(Ack::Disk)
            && self.open_faults().any(|fault| match fault {
                Fault::SlowDisk(node, ms) => {
                    has_copy(node) && Duration::from_millis(2 * ms) >= SERVED_WITHIN
                }
                _ => false,
            })
    }

    /// Format 1 cannot record that a node comes and goes, so each of its failures costs standbys.
    fn keeps_failing_node(&self) -> bool {
        let comes_and_goes = |window: &Window| {
            self.scenario.repeats(window.fault)
                && matches!(window.fault.harm(), Harm::One(node @ Process::Node(_)) if !self.is_healthy(node))
        };
        self.agreement.last().cluster.format().is_one()
            && self.scenario.faults.iter().any(comes_and_goes)
    }

    /// `false` for all processes while no service is required.
    fn is_healthy(&self, process: Process) -> bool {
        self.service
            .harmed
            .as_ref()
            .is_some_and(|harmed| !harmed.contains(&process))
    }

    /// A shard waits a minute for an owner that has stopped as planned, because only that node has all of
    /// it. A leader that has stopped so itself assumes the same of a node that it has not heard since.
    fn has_healthy_copy(&self, row: &Row) -> bool {
        let cluster = &self.agreement.last().cluster;
        let drains = cluster
            .members()
            .get(&row.owner.id)
            .is_some_and(|member| member.drains);
        let assumes_stop = |leader: u8| {
            let (now, membership) = (
                self.timestamp(leader.into()),
                &self.slots[usize::from(leader)].membership,
            );
            let beats = membership.true_beats();
            drains
                || beats.cause(cluster, &row.owner) == Cause::Farewell
                || membership.follows_planned_stop && beats.silence(now, &row.owner).is_none()
        };
        let is_awaited = || {
            row.in_sync()
                .all(|standby| standby.incarnation > row.owner.incarnation)
                && self.agreement.leader.is_some_and(assumes_stop)
        };
        // It also waits for an owner that sends beats, unless a standby is in sync.
        let hears_owner = |leader: u8| {
            let beats = self.slots[usize::from(leader)].membership.true_beats();
            !beats.is_dead(self.timestamp(leader.into()), cluster, &row.owner)
        };
        let is_complete = |node: &&NodeRef| {
            **node == row.owner
                || row.is_in_sync(node)
                || !self.agreement.leader.is_some_and(hears_owner)
        };
        let mut copies = row
            .copies()
            .filter(is_complete)
            .filter_map(|node| self.place_of(node));
        // A cut between two nodes harms the one that does not lead.
        let is_cut_off = |node: u8| {
            self.agreement.leader.is_some_and(|leader| {
                let cuts = [Fault::PeerCut(leader, node), Fault::PeerCut(node, leader)];
                let lasts = |window: &Window| (window.from..=window.to).contains(&self.now);
                let mut windows = self.scenario.faults.iter();
                windows.any(|window| cuts.contains(&window.fault) && lasts(window))
            })
        };
        copies.any(|at| self.is_healthy(Process::Node(at as u8)) && !is_cut_off(at as u8))
            && !is_awaited()
    }

    /// The processes with a lasting fault. `None`: no service is required now.
    fn lasting_harm(&self) -> Option<BTreeSet<Process>> {
        let since = Moment(self.now.0.checked_sub(ADAPTS_WITHIN.as_micros() as u64)?);
        let until = self.now + SAMPLE + SERVED_WITHIN;
        let windows = &self.scenario.faults;
        let mut harmed = BTreeSet::new();
        for window in windows
            .iter()
            .filter(|window| window.to > since && window.from < until)
        {
            // A node that comes and goes has the same fault again and again.
            let comes_and_goes = self.scenario.repeats(window.fault);
            let is_old = |earlier: &Window| {
                (earlier == window || comes_and_goes && earlier.fault == window.fault)
                    && earlier.from <= since
                    && since.since(earlier.to) < ADAPTS_WITHIN / 4
            };
            match window.fault.harm() {
                // Only format 2 can record a stalled node, so the cluster adapts again.
                _ if window.fault == Fault::Upgrade
                    && self
                        .scenario
                        .faults
                        .iter()
                        .any(|other| matches!(other.fault, Fault::Far(..) | Fault::Narrow(..))) =>
                {
                    return None;
                }
                Harm::None => {}
                Harm::All => return None,
                // Format 1 cannot record a stalled disk.
                _ if self.scenario.format.is_one()
                    && matches!(window.fault, Fault::HungDisk(_)) =>
                {
                    return None;
                }
                _ if !windows.iter().any(is_old) => return None,
                Harm::One(process) => drop(harmed.insert(process)),
                Harm::Zone(zone) => harmed.extend(self.scenario.nodes_in(zone).map(Process::Node)),
            }
        }
        // A late message of a gateway's earlier run has a higher incarnation, and ends the present one.
        if windows
            .iter()
            .any(|window| matches!(window.fault, Fault::Stragglers(_)))
        {
            harmed.extend(windows.iter().filter_map(|window| match window.fault {
                Fault::Crash {
                    process: process @ Process::Gateway(_),
                    clock_back_ms: 1..,
                    ..
                } => Some(process),
                _ => None,
            }));
        }
        let is_new = |at: &&usize| {
            self.runs_inherited(**at) || self.lives_since[**at - self.nodes()] > since
        };
        harmed.extend(
            self.inherited
                .keys()
                .filter(is_new)
                .map(|at| self.slots[*at].process),
        );
        let voters = self
            .agreement
            .voters
            .iter()
            .filter_map(|voter| self.place_of_raft(*voter));
        let healthy = voters
            .filter(|at| !harmed.contains(&Process::Node(*at as u8)))
            .count();
        let has_majority =
            2 * healthy > self.agreement.voters.len() && self.service.split_at <= since;
        (has_majority && self.healing.is_none()).then_some(harmed)
    }

    /// Whether the first fault has lasted for this time, and no other one has begun.
    fn is_alone_for(&self, first: Window, time: Duration) -> bool {
        let end = first.from + time;
        first.to >= end
            && self.scenario.faults[1..]
                .iter()
                .all(|other| other.from > end)
    }

    /// Records the shards that do not survive the death of a zone.
    fn check_zone_death(&mut self, death: Window) {
        let passed = self.now.since(death.from);
        let is_due = (ZONE_SERVED[0]..ZONE_SERVED[1]).contains(&passed);
        if !is_due
            || !self.is_alone_for(death, ZONE_SERVED[1])
            || self.scenario.features.has(Feature::BareShards)
        {
            return;
        }
        for slot in &self.slots {
            if let Program::Node(node) = &slot.program {
                self.service
                    .served
                    .extend(node.acting(slot.clock.timestamp(self.now)));
            }
        }
        if passed + SAMPLE >= ZONE_SERVED[1] {
            self.trace.count(Case::LoneZoneDeath);
            let unserved = self.scenario.shards - self.service.served.len() as u16;
            self.trace.add(Fact::ZoneDied {
                at: death.from,
                unserved,
            });
        }
    }

    /// Counts the shards that are not on two nodes beside the one whose disk hangs.
    fn check_hung_disk(&mut self, hang: Window, node: u8) {
        let is_due = (DISK_REPLACED - SAMPLE..DISK_REPLACED).contains(&self.now.since(hang.from));
        let has_others = self
            .scenario
            .owners()
            .filter(|other| *other != node)
            .count()
            >= 2;
        // Format 1 cannot record a stalled disk.
        if !is_due
            || !has_others
            || self.scenario.format.is_one()
            || !self.is_alone_for(hang, DISK_REPLACED)
        {
            return;
        }
        let name = Process::Node(node).node_id();
        let rows = (0..)
            .map(ShardId)
            .zip(self.agreement.last().cluster.rows().iter().flatten());
        let lacking = rows.filter(|(shard, row)| {
            !self.is_bare(*shard) && row.copies().filter(|copy| copy.id != name).count() < 2
        });
        let shards = lacking.count();
        self.trace.count(Case::LoneHungDisk);
        self.trace.add(Fact::DiskHung { node, shards });
    }
}
