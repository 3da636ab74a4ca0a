//! Disks, memory and planned stops of the nodes, and what the leader does about their copies.

use std::collections::BTreeMap;
use std::sync::Arc;

use node_core::cluster::placement::Targets;
use node_core::cluster::{Cluster, Command, Outcome, Registration, Row, inspection};
use node_core::disk::claims::{ClaimStep, Claimant, LivingStandbys};
use node_core::disk::recovery::{Label, RecoveredShard};
use proto::format::Format;
use proto::id::{Incarnation, NodeRef};
use proto::inspection::Answer;
use proto::shard::{Fence, ShardId};

use super::leading::SHORT_DISK_WAIT;
use super::{Program, World};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::disk::{Disk, Group, Health};
use crate::faults::Fault;
use crate::features::Feature;
use crate::mistakes::Mistake;
use crate::node::inheriting::Inheritance;
use crate::rules::Ack;
use crate::trace::{Fact, Process};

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
    /// Until when the leader has certainly heard its recent incarnations.
    pub(super) ends: BTreeMap<Incarnation, Moment>,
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
            Fault::Compaction(node) if begins => {
                let now = self.timestamp(node.into());
                if let Program::Node(node) = &mut self.slots[usize::from(node)].program
                    && node.compact(now)
                {
                    self.trace.count(Case::Compaction);
                }
            }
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
        let disk = &mut slot.machine.disk;
        let mut probe = Group::default();
        let next = node.log.as_mut().map_or(&mut probe, |log| &mut log.next);
        if disk.health == Health::Failing && !next.entries.is_empty() {
            return self.end_by_itself(at);
        }
        let group = disk.sync(self.now, self.setup.namespaces.durable_digest(), next);
        node.synced(now, group, &mut self.trace, &mut self.node_out);
        self.perform_node(at);
    }

    pub(super) fn sample_memory(&mut self) {
        let cluster = &self.agreement.last().cluster;
        let is_disturbed = self.scenario.format.is_one() || self.rows_before_flood != Some(cluster.rows_version())
            // The next owners get their copies before the rows change.
            || cluster.members().values().any(|member| member.drains || member.off_bus)
            || !cluster.destinations().is_empty();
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
        if !self.scenario.has_log() {
            return;
        }
        let now = self.timestamp(at);
        let slot = &mut self.slots[at];
        slot.machine.disk.cut();
        if self.scenario.mistake == Some(Mistake::LostEndIgnored) {
            slot.machine.disk.has_lost_end = false;
        }
        let name = slot.process.node_id();
        slot.machine.recovered =
            slot.machine
                .disk
                .recover(name, Arc::clone(&self.setup.namespaces), now, self.now);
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
            self.scenario.mistake != Some(Mistake::StandbyNotClaimed) || owned(label)
        });
        let has_lost_end = slot.machine.disk.has_lost_end;
        Claimant::new(self.claims(at, cluster), labels.collect(), has_lost_end)
    }

    /// The answers of the other nodes to a starting one.
    fn living_standbys(&self, at: usize) -> LivingStandbys {
        if self.scenario.mistake == Some(Mistake::LogBeatsStandby) {
            return LivingStandbys::default();
        }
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
            registration.kept = claimant.claims(
                &self.agreement.state(self.slots[at].applied).cluster,
                &living,
            );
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
                ClaimStep::Register => {
                    let is_missing =
                        |row: &Row| row.promotable().any(|node| node.id == me.id && *node != me);
                    if self
                        .agreement
                        .last()
                        .cluster
                        .rows()
                        .iter()
                        .flatten()
                        .any(is_missing)
                    {
                        self.trace.count(Case::StandbyRestoredLate);
                    }
                    repeats += 1;
                }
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
        machine.disk.writer = Incarnation(incarnation);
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
                copy.lose_end(now, Format::Two, self.random.draw());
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
                    .append(self.now, self.setup.namespaces.durable_digest(), &[entry]);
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
        if drains && cluster.is_current(&me) && !self.scenario.format.is_one() {
            self.slots[at].machine.stopped = Some((me, copies));
        }
    }

    /// A node that has the complete state of a shard in its checkpoint or its log, as far as a leader
    /// with this state of the cluster can know.
    pub(super) fn saved_copy(&self, cluster: &Cluster, shard: ShardId, row: &Row) -> Option<usize> {
        row.copies().find_map(|node| {
            let at: usize = Process::number_of(&node.id);
            let Machine {
                disk,
                intact_from,
                stopped,
                ends,
                ..
            } = &self.slots[at].machine;
            let is_known = cluster.has_ended(node) || cluster.members().get(&node.id)?.drains;
            let stopped = stopped
                .as_ref()
                .filter(|(stopped, _)| stopped == node && is_known);
            let saved = stopped.and_then(|(_, copies)| copies.get(&shard).copied());
            let logged = disk.copy(shard).filter(|_| {
                node.incarnation.0 >= *intact_from && self.scenario.rules.has(Ack::Disk)
            });
            // An owner that began without state may have ended before it had any.
            // Format 1 cannot restore the copy of a standby.
            let fence = saved
                .max(logged)
                .filter(|_| *node == row.owner || !self.scenario.format.is_one())?;
            let is_overdue = || {
                // The leader's clock may be fast.
                let is_recent = |end: &Moment| self.now.since(*end) < SHORT_DISK_WAIT * 9 / 10;
                self.scenario.features.has(Feature::ShortDiskWait)
                    && !ends.get(&node.incarnation).is_some_and(is_recent)
                    && self.trace.count(Case::ExcusedDiskWaitOver)
            };
            ((row.promoted || fence == row.fence) && !is_overdue()).then_some(at)
        })
    }
}
