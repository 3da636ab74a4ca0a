//! Beats between nodes, and leases from the leader, or from nodes that consider themselves the
//! leader.

use std::sync::Arc;

use node_core::cluster::detection::BeatContent;
use node_core::cluster::detection::stalls::{DiskReport, Health};
use node_core::cluster::lease::Grant;
use proto::id::NodeRef;

use super::{Event, Program, World};
use crate::mistakes::{Mistake, leading};
use crate::scenario::SHARDS_MAX;
use crate::trace::Fact;

/// The beat of a node to a voter.
#[derive(Debug, Clone)]
pub(super) struct Beat {
    from: NodeRef,
    content: BeatContent,
    health: Option<Health>,
    /// Whether the node announces its end.
    leaves: bool,
}

impl World {
    /// A node sends its beats and renews its lease, and a leader begins a quorum round.
    pub(super) fn look_round(&mut self, at: usize) {
        let now = self.timestamp(at);
        self.send_beat(at, false);
        if let Program::Node(node) = &mut self.slots[at].program
            && let Some(number) = node.renew(now)
        {
            let me = node.me.clone();
            self.renew(at, me, number);
        }
        if self.agreement.believes[at] && self.slots[at].membership.table.begin_round(now) {
            let read_index = self.agreement.length() as u64;
            let soon = self.soon(500, 40_000) + self.quorum_round_trip(at).unwrap_or_default();
            self.schedule(soon, Event::Round(at, self.slots[at].life, read_index));
        }
    }

    /// Sends a beat to all voters, unless a worker of the node makes no progress.
    pub(super) fn send_beat(&mut self, at: usize, leaves: bool) {
        let (now, slot) = (self.timestamp(at), &self.slots[at]);
        let Some(node) = self
            .serving(at)
            .filter(|node| leaves || !node.is_stalled(now))
        else {
            return;
        };
        let cluster = &self.agreement.state(slot.applied).cluster;
        let votes = slot.voters.contains(&slot.raft_id);
        let misses = votes.then(|| slot.membership.true_beats().missed(now, cluster));
        let sync_ms = slot.machine.disk.sync_time(self.now).as_millis() as u64;
        let has_health = !cluster.format().is_one()
            && !matches!(
                self.scenario.mistake,
                Some(Mistake::StalledDiskIgnored | Mistake::SlowStandbyKept)
            );
        let beat = Beat {
            from: node.me.clone(),
            content: BeatContent {
                has_lease: node.has_lease(now),
                misses,
            },
            health: has_health.then(|| Health {
                disk: DiskReport {
                    sync_ms,
                    is_full: false,
                },
                lacks_lease: !node.has_lease(now),
                pairs: node.pair_report(now),
            }),
            leaves,
        };
        for to in 0..self.nodes() {
            if !self.slots[at].voters.contains(&self.slots[to].raft_id) {
                continue;
            }
            let arrival = if to == at {
                Some(self.now)
            } else {
                self.network.datagram(self.now, at as u8, to as u8)
            };
            if let Some(arrival) = arrival {
                self.schedule(
                    arrival,
                    Event::Beat(to, self.slots[to].life, Box::new(beat.clone())),
                );
            }
        }
    }

    /// Checks whether two nodes could act as the owner of one shard.
    pub(super) fn look_for_two_owners(&mut self) {
        let mut acting = [None; SHARDS_MAX as usize];
        for at in 0..self.nodes() {
            let now = self.timestamp(at);
            let slot = &self.slots[at];
            let (Program::Node(node), None) = (&slot.program, &slot.pause) else {
                continue;
            };
            for shard in node.acting(now) {
                if let Some(other) = acting[usize::from(shard.0)].replace(at as u8) {
                    self.trace.add(Fact::TwoOwners {
                        shard: shard.0,
                        nodes: [other, at as u8],
                    });
                }
            }
        }
    }

    /// Sends a renewal to a node that considers itself the leader.
    fn renew(&mut self, at: usize, me: NodeRef, number: u64) {
        let believers: Vec<usize> = (0..self.nodes())
            .filter(|node| self.agreement.believes[*node])
            // A node that hears a leader has stopped asking a silent one.
            .filter(|node| self.slots[*node].pause.is_none() || self.leader_of(at).is_none())
            .collect();
        if believers.is_empty() {
            return;
        }
        let to = *self.random.pick(&believers);
        let arrives = self.network.connected(at as u8, to as u8) && !self.network.deaf[to];
        if to != at && !arrives {
            return;
        }
        // Some are retransmitted.
        let at_most = *self.random.pick(&[1_000, 1_000, 1_000, 800_000]);
        let soon = self.soon(100, at_most) + self.network.delay(at, to);
        let life = self.slots[to].life;
        self.schedule(soon, Event::Renewal(to, life, me, number));
    }

    pub(super) fn beat(
        &mut self,
        to: usize,
        life: u32,
        Beat {
            from,
            content,
            health,
            leaves,
        }: Beat,
    ) {
        let now = self.timestamp(to);
        let slot = &mut self.slots[to];
        if slot.life != life || slot.pause.is_some() {
            return;
        }
        let observations = &mut slot.membership.observations;
        if let Some(health) = health {
            observations.stalls.report(now, &from, health);
        }
        let falsified = leading::beat(self.scenario.mistake, content.clone());
        let tables = [
            (Some(&mut observations.beats), falsified),
            (slot.membership.true_beats.as_mut(), Some(content)),
        ];
        for (beats, content) in tables
            .into_iter()
            .filter_map(|(beats, content)| beats.zip(content))
        {
            beats.beat(now, &from, content);
            if leaves {
                beats.leave(&from);
            }
        }
    }

    pub(super) fn renewal(&mut self, to: usize, life: u32, from: NodeRef, number: u64) {
        let now = self.timestamp(to);
        if self.slots[to].life != life {
            return;
        }
        if self.slots[to].pause.is_some() {
            let later = self.soon(100_000, 500_000);
            self.schedule(later, Event::Renewal(to, life, from, number));
            return;
        }
        self.slots[to].membership.table.asked(now, from, number);
    }

    /// The quorum round of a leader has ended, successfully or not.
    pub(super) fn round_ended(&mut self, at: usize, life: u32, read_index: u64) {
        if self.slots[at].life != life {
            return;
        }
        if self.slots[at].pause.is_some() {
            let later = self.soon(10_000, 500_000);
            self.schedule(later, Event::Round(at, life, read_index));
            return;
        }
        let applied = self.slots[at].applied as u64;
        let read_index = match self.scenario.mistake {
            Some(Mistake::NoRound) => Some(applied),
            _ => (self.leads(at) && applied >= read_index).then_some(read_index),
        };
        let cluster = Arc::clone(&self.agreement.state(self.slots[at].applied).cluster);
        for grant in self.slots[at]
            .membership
            .table
            .round_ended(read_index, &cluster)
        {
            let Some(to) = self.place_of(&grant.node) else {
                continue;
            };
            if to == at || self.network.connected(at as u8, to as u8) {
                let at_most = *self.random.pick(&[1_000, 1_000, 1_000, 800_000]);
                let soon = self.soon(100, at_most) + self.network.delay(at, to);
                self.schedule(soon, Event::Grant(grant));
            }
        }
    }

    pub(super) fn grant(&mut self, grant: &Grant) {
        let Some(at) = self.place_of(&grant.node) else {
            return;
        };
        let now = self.timestamp(at);
        if self.slots[at].pause.is_some() {
            let later = self.soon(10_000, 500_000);
            self.schedule(later, Event::Grant(grant.clone()));
            return;
        }
        if let Program::Node(node) = &mut self.slots[at].program {
            node.granted(now, grant, &mut self.trace, &mut self.node_out);
            self.perform_node(at);
        }
    }
}
