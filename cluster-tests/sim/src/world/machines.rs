//! Disks, memory and planned stops of the nodes, and what the leader does about their copies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node_core::cluster::detection::Unavailable;
use node_core::cluster::detection::stalls::DiskReport;
use node_core::cluster::placement::{AwaitedNodes, NodeObservations, Targets, WaitLimits};
use node_core::cluster::{Cluster, Command, Outcome, Registration, Row, inspection};
use node_core::disk::claims::{ClaimStep, Claimant, LivingStandbys};
use node_core::disk::recovery::{Label, RecoveredShard};
use proto::format::Format;
use proto::id::{Incarnation, NodeRef};
use proto::inspection::Answer;
use proto::shard::{Fence, ShardId};

use super::{Program, World};
use crate::clock::Moment;
use crate::disk::{Disk, Health};
use crate::faults::Fault;
use crate::mistakes::Mistake;
use crate::node::inheriting::Inheritance;
use crate::trace::{Fact, Process};

/// The default of `disk_wait_s`. Every node of a world returns sooner.
const DISK_WAIT: Duration = Duration::from_secs(600);

/// After this time with a hung disk, the other nodes have all shards and their standbys.
const REPLACED_AFTER: Duration = Duration::from_secs(12);

/// What stays on a machine when its node ends.
#[derive(Debug, Default)]
pub(super) struct Machine {
    pub(super) disk: Disk,
    /// The shards that the starting node has read from its log.
    recovered: Vec<RecoveredShard>,
    /// Its claims, and how often it has registered as a further incarnation.
    claimant: Option<(Claimant, u64)>,
    /// The first incarnation whose log is on this disk, without a lost end.
    intact_from: u64,
    /// The incarnation that has drained and stopped, and the copies that it had then.
    stopped: Option<(NodeRef, BTreeMap<ShardId, Fence>)>,
}

impl World {
    /// A fault of the machines begins or ends.
    pub(super) fn change_machines(&mut self, fault: Fault, begins: bool) {
        match fault {
            Fault::LostEnd(node)
                if begins && matches!(self.slots[usize::from(node)].program, Program::Down) =>
            {
                let groups = self.random.between(1, 60) as usize;
                let machine = &mut self.slots[usize::from(node)].machine;
                machine.disk.lose_end(groups);
                machine.intact_from = u64::MAX;
            }
            Fault::Upgrade if begins => drop(self.decide(Command::Format(Format::Two))),
            Fault::Flood if begins => {
                self.rows_before_flood = Some(self.agreement.last().cluster.rows_version())
            }
            _ => {}
        }
        for at in 0..self.nodes() {
            let health = self.open_faults().map(|fault| match fault {
                Fault::SlowDisk(node, ms) if usize::from(node) == at => Health::Slow(ms),
                Fault::HungDisk(node) if usize::from(node) == at => Health::Hung,
                Fault::FailingDisk(node) if usize::from(node) == at => Health::Failing,
                _ => Health::Fast,
            });
            self.slots[at].machine.disk.health = health.max().unwrap_or_default();
        }
    }

    /// A node gets an empty disk.
    pub(super) fn replace_disk(&mut self, at: usize) {
        let intact_from = self.agreement.length() as u64 + 1;
        self.slots[at].machine = Machine {
            intact_from,
            ..Machine::default()
        };
    }

    /// The disk of a node works, and the flood goes on.
    pub(super) fn tick_machine(&mut self, at: usize) {
        let floods = self.rows_before_flood.is_some()
            && self.open_faults().any(|fault| fault == Fault::Flood);
        let now = self.timestamp(at);
        let slot = &mut self.slots[at];
        let Program::Node(node) = &mut slot.program else {
            return;
        };
        if floods {
            node.flood();
            node.run(now, &mut self.trace, &mut self.node_out);
        }
        if let Some(log) = &mut node.log {
            let disk = &mut slot.machine.disk;
            if disk.health == Health::Failing && !log.next.entries.is_empty() {
                return self.end_by_itself(at);
            }
            let group = disk.sync(self.now, self.namespaces.durable_digest(), &mut log.next);
            node.synced(now, group, &mut self.trace, &mut self.node_out);
        }
        self.perform_node(at);
    }

    /// The disks that a leader marks as stalled, or as usable, after the beats that reach it.
    pub(super) fn judge_disks(&mut self, at: usize, cluster: &Cluster) -> Vec<Command> {
        if !self.machines.is_durable || self.options.mistake == Some(Mistake::StalledDiskIgnored) {
            return Vec::new();
        }
        let report = |other: usize| {
            let slot = &self.slots[other];
            let (Program::Node(node), None) = (&slot.program, &slot.pause) else {
                return None;
            };
            let sync_ms = slot.machine.disk.sync_time(self.now).as_millis() as u64;
            let is_heard = self.network.connected(at as u8, other as u8);
            is_heard.then(|| {
                (
                    node.me.clone(),
                    DiskReport {
                        sync_ms,
                        is_full: false,
                    },
                )
            })
        };
        let (now, reports) = (
            self.timestamp(at),
            (0..self.nodes()).filter_map(report).collect::<Vec<_>>(),
        );
        let Program::Node(node) = &mut self.slots[at].program else {
            return Vec::new();
        };
        for (from, report) in reports {
            node.stalls.report(now, &from, report);
        }
        let changes = node.stalls.changes(now, cluster).into_iter();
        changes
            .map(|(node, is_stalled)| Command::Disk { node, is_stalled })
            .collect()
    }

    /// Counts the shards that are not on two other nodes, some time after the only fault, a hung disk.
    pub(super) fn check_hung_disk(&mut self) {
        let (now, has_choice) = (self.now, self.nodes() >= 3);
        let is_due = |(since, _): &mut (Moment, u8)| has_choice && now >= *since + REPLACED_AFTER;
        let Some((_, node)) = self.machines.lone_hang.take_if(is_due) else {
            return;
        };
        let name = Process::Node(node).to_string();
        let rows = (0..)
            .map(ShardId)
            .zip(self.agreement.last().cluster.rows().iter().flatten());
        let lacks_copy = |(shard, row): &(ShardId, &Row)| {
            !self.is_bare(*shard)
                && row.copies().filter(|copy| copy.id.as_str() != name).count() < 2
        };
        let shards = rows.filter(lacks_copy).count();
        self.trace.add(Fact::DiskHung { node, shards });
    }

    pub(super) fn sample_memory(&mut self) {
        let cluster = &self.agreement.last().cluster;
        let is_disturbed = self.machines.format.is_one() || self.rows_before_flood != Some(cluster.rows_version())
            // The next owners get their copies before the rows change.
            || cluster.members().values().any(|member| member.drains || member.off_bus);
        for (node, slot) in (0..).zip(&self.slots) {
            if let (Program::Node(program), None) = (&slot.program, &slot.pause)
                && let Some(sample) = program.sample_memory(is_disturbed)
            {
                self.trace.add(Fact::Memory { node, sample });
            }
        }
    }

    /// A starting node reads its log.
    pub(super) fn read_log(&mut self, at: usize) {
        self.slots[at].machine.claimant = None;
        if !self.machines.is_durable {
            return;
        }
        let now = (self.timestamp(at), self.now);
        let slot = &mut self.slots[at];
        slot.machine.disk.cut();
        if self.options.mistake == Some(Mistake::LostEndIgnored) {
            slot.machine.disk.has_lost_end = false;
        }
        let name = slot.process.to_string().parse().expect("a valid id");
        slot.machine.recovered = slot
            .machine
            .disk
            .recover(name, Arc::clone(&self.namespaces), now);
    }

    /// What a starting node may claim of its checkpoint and its log.
    fn claimant(&self, at: usize, cluster: &Cluster) -> Claimant {
        let slot = &self.slots[at];
        let owned = |label: &Label| {
            let row = cluster.rows()[usize::from(label.shard.0)].as_ref();
            row.is_some_and(|row| row.owner.id.as_str() == slot.process.to_string())
        };
        let labels = slot.machine.recovered.iter().map(|copy| copy.label);
        let labels = labels.filter(|label| {
            self.options.mistake != Some(Mistake::StandbyNotClaimed) || owned(label)
        });
        let has_lost_end = slot.machine.disk.has_lost_end;
        Claimant::new(self.claims(at, cluster), labels.collect(), has_lost_end)
    }

    /// The answers of the other nodes to a starting one.
    fn living_standbys(&self, at: usize) -> LivingStandbys {
        let answer = |other: usize| {
            let slot = &self.slots[other];
            let (Program::Node(node), None) = (&slot.program, &slot.pause) else {
                return None;
            };
            let cluster = &self.agreement.state(slot.applied).cluster;
            let is_reached = self.network.connected(at as u8, other as u8);
            match inspection::standbys(cluster, &Targets::default()) {
                Answer::Standbys(rows) if is_reached => Some((node.me.id.clone(), rows)),
                _ => None,
            }
        };
        LivingStandbys::of((0..self.nodes()).filter_map(answer).collect())
    }

    /// Registers a node as often as its claims need it. Returns its incarnation once it may serve.
    pub(super) fn register_with_claims(
        &mut self,
        at: usize,
        cluster: &Cluster,
        mut registration: Registration,
    ) -> Option<Incarnation> {
        let (now, living) = (self.timestamp(at), self.living_standbys(at));
        let earlier = self.slots[at].machine.claimant.take();
        let (mut claimant, mut repeats) =
            earlier.unwrap_or_else(|| (self.claimant(at, cluster), 0));
        let first_start = registration.start;
        let served = loop {
            registration.start = first_start.wrapping_add(repeats);
            registration.kept = claimant.claims(&living);
            let Outcome::Registered(incarnation) =
                self.decide(Command::Register(registration.clone()))
            else {
                break None;
            };
            let me = NodeRef {
                id: registration.name.clone(),
                incarnation,
            };
            match claimant.next(now, &self.agreement.last().cluster, &me, &living) {
                ClaimStep::Serve => break Some(incarnation),
                ClaimStep::Wait => break None,
                ClaimStep::Register => repeats += 1,
            }
        };
        self.slots[at].machine.claimant = Some((claimant, repeats));
        served
    }

    /// The shards of the log, for a node that begins to serve as this incarnation.
    pub(super) fn take_recovered(&mut self, at: usize, incarnation: u64) -> Vec<RecoveredShard> {
        let now = self.timestamp(at);
        let machine = &mut self.slots[at].machine;
        let mut recovered = std::mem::take(&mut machine.recovered);
        machine.intact_from = machine.intact_from.min(incarnation + 1);
        if std::mem::take(&mut machine.disk.has_lost_end) {
            for copy in &mut recovered {
                // A repeated request is still answered with its position in the replaced epoch.
                let row = &self.agreement.last().cluster.rows()[usize::from(copy.label.shard.0)];
                if row
                    .as_ref()
                    .is_some_and(|row| row.owner.incarnation.0 == incarnation)
                {
                    Inheritance::of(&copy.shard, &self.trace).record(at as u8, &mut self.trace);
                }
                copy.shard
                    .replace_epochs(now, Format::Two, self.random.draw());
                for state in self
                    .channels
                    .iter()
                    .filter_map(|key| copy.shard.describe(key))
                {
                    self.trace.branch(None, state.position, 0);
                }
                let entry = copy.rewrite(now);
                machine
                    .disk
                    .append(self.now, self.namespaces.durable_digest(), &[entry]);
                // The shard does not start empty, but its channels lose their epochs as if it did.
                self.trace.add(Fact::StartedEmpty {
                    shard: copy.label.shard.0,
                    fence: incarnation,
                });
            }
        }
        recovered
    }

    /// A node has stopped as planned, with these copies.
    pub(super) fn note_stop(&mut self, at: usize, me: NodeRef, copies: BTreeMap<ShardId, Fence>) {
        let cluster = &self.agreement.last().cluster;
        let drains = cluster
            .members()
            .get(&me.id)
            .is_some_and(|member| member.drains);
        if drains && cluster.is_current(&me) && !self.machines.format.is_one() {
            self.slots[at].machine.stopped = Some((me, copies));
        }
    }

    /// The nodes for which a leader waits.
    pub(super) fn awaited(
        &mut self,
        at: usize,
        cluster: &Cluster,
        out: &Unavailable,
    ) -> AwaitedNodes {
        let now = self.timestamp(at);
        let Program::Node(node) = &mut self.slots[at].program else {
            return AwaitedNodes::default();
        };
        let patience = WaitLimits::new(DISK_WAIT, self.machines.is_durable, false);
        let seen = NodeObservations {
            out,
            beats: &node.beats,
            follows_planned_stop: node.follows_planned_stop,
        };
        let mut awaited = node.outages.awaited(now, patience, cluster, seen);
        if self.options.mistake == Some(Mistake::StopNotAwaited) {
            awaited.stopped.clear();
        }
        awaited
    }

    /// A node that has the complete state of a shard in its checkpoint or its log, as far as a leader
    /// with this state of the cluster can know.
    pub(super) fn saved_copy(&self, cluster: &Cluster, shard: ShardId, row: &Row) -> Option<usize> {
        row.copies().find_map(|node| {
            let at: usize = node.id.as_str()[1..].parse().ok()?;
            let Machine {
                disk,
                intact_from,
                stopped,
                ..
            } = &self.slots[at].machine;
            let is_known = cluster.has_ended(node) || cluster.members().get(&node.id)?.drains;
            let stopped = stopped
                .as_ref()
                .filter(|(stopped, _)| stopped == node && is_known);
            let saved = stopped.and_then(|(_, copies)| copies.get(&shard).copied());
            let logged = disk
                .copy(shard)
                .filter(|_| node.incarnation.0 >= *intact_from);
            // An owner that began without state may have ended before it had any.
            let fence = saved.max(logged)?;
            (row.promoted || fence == row.fence).then_some(at)
        })
    }
}
