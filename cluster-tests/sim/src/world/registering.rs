//! How a node becomes a member and begins to serve, and what it reports to the leader.

use std::sync::Arc;

use node_core::cluster::formation::{Succession, succession};
use node_core::cluster::gateways::Silence;
use node_core::cluster::gossip::{GossipState, NodeReport};
use node_core::cluster::{Claims, Cluster, Command, RaftId, Registration};
use node_core::serving::checkpoint::claims;
use proto::id::{Incarnation, NodeRef};
use proto::shard::ShardId;

use super::leading::SHORT_PERIODS;
use super::{Event, NODE_TICKERS, Program, World};
use crate::coverage::Case;
use crate::features::Feature;
use crate::mistakes::Mistake;
use crate::node::{Node, Start};
use crate::trace::Fact;
use crate::{Setup, mistakes};

/// For how many real requests a simulated one counts in the reports of work. Otherwise no node would be
/// busy enough for an exchange.
const WORK_FACTOR: u32 = 10_000;

impl World {
    /// A started node asks the leader for its registration, until it is registered.
    pub(super) fn register(&mut self, at: usize, life: u32) {
        let slot = &self.slots[at];
        let Program::Starting {
            start,
            registered: None,
        } = slot.program
        else {
            return;
        };
        if slot.life != life {
            return;
        }
        let (raft_id, name) = (slot.raft_id, slot.process.node_id());
        let again = self.soon(40_000, 90_000);
        let Some(leader) = self.leader_of(at) else {
            return self.schedule(again, Event::Register(at, life));
        };
        self.schedule(
            again + 2 * self.network.delay(at, leader),
            Event::Register(at, life),
        );
        let cluster = Arc::clone(&self.agreement.state(self.slots[leader].applied).cluster);
        if cluster.founding().is_none() {
            return;
        }
        let known = cluster
            .members()
            .get(&name)
            .map(|known| known.registration.raft_id);
        if let Some(known) = known.filter(|known| *known != raft_id) {
            return self.replace_namesake(leader, known, raft_id);
        }
        self.agreement.members.insert(raft_id);
        let registration = Registration {
            raft_id,
            name,
            start,
            address: String::new(),
            zone: self.zone_of(at),
            witness: !self.scenario.owners().contains(&(at as u8)),
            kept: Claims::new(),
        };
        if self.is_muted(leader) {
            if !Command::Register(registration.clone()).admits_node() {
                return;
            }
            self.trace.count(Case::RegisteredAtMutedLeader);
        }
        let served = self.register_with_claims(at, &cluster, registration);
        // The answer may be lost. The node is then registered, and asks again.
        if !self.random.chance(100)
            && let Program::Starting { registered, .. } = &mut self.slots[at].program
        {
            *registered = served.map(|incarnation| incarnation.0);
        }
    }

    /// A node with an empty disk answers at the address of a member.
    fn replace_namesake(&mut self, leader: usize, known: RaftId, new: RaftId) {
        let is_seen = match &self.slots[leader].program {
            Program::Node(leader) => leader
                .gossip_states
                .get(&known)
                .is_some_and(GossipState::is_seen),
            _ => false,
        };
        if succession(known, Some(new), is_seen) == Succession::Takes
            && self.agreement.next_voters.is_none()
        {
            self.decide(Command::Forget(known));
            self.set_voters(leader, &self.agreement.voters - &[known].into());
            self.agreement.members.remove(&known);
            self.agreement.members.insert(new);
        }
    }

    fn zone_of(&self, at: usize) -> String {
        self.scenario
            .zones
            .get(at)
            .map_or_else(String::new, |zone| format!("z{zone}"))
    }

    /// The shards that a node may claim from its checkpoint.
    pub(super) fn claims(&self, at: usize, cluster: &Cluster) -> Claims {
        let Some((_, kept)) = &self.slots[at].checkpoint else {
            return Claims::new();
        };
        if self.scenario.mistake != Some(Mistake::StaleCheckpoint) {
            return claims(kept);
        }
        let fence =
            |shard: ShardId| Some(cluster.rows().get(usize::from(shard.0))?.as_ref()?.fence);
        kept.iter()
            .filter_map(|kept| Some((fence(kept.shard)?, vec![kept.shard])))
            .collect()
    }

    pub(super) fn begin_node(&mut self, at: usize, incarnation: u64) {
        let (seed, now) = (self.random.draw(), self.timestamp(at));
        let recovered = self.take_recovered(at, incarnation);
        let slot = &mut self.slots[at];
        let checkpoint = match self.scenario.mistake {
            Some(Mistake::StaleCheckpoint) => slot.checkpoint.clone(),
            _ => slot.checkpoint.take(),
        };
        let news = NodeReport {
            raft_id: slot.raft_id,
            incarnation: Incarnation(incarnation),
            edition: 0,
            name: slot.process.node_id(),
            address: String::new(),
            zone: String::new(),
            version: String::new(),
            shards: 0,
            has_bus: None,
        };
        self.trace.add(Fact::Started {
            process: slot.process,
            incarnation,
        });
        let start = Start {
            number: at as u8,
            news,
            setup: Setup {
                namespaces: Arc::new({
                    let rules = mistakes::rules(&self.scenario);
                    let mut table = self.scenario.tables.of_node(rules, incarnation);
                    table.uncounted_max = self.scenario.uncounted_max();
                    table
                }),
                ..self.setup.clone()
            },
            seed,
            now,
            checkpoint,
            recovered,
            budget: self.scenario.budgets_mib.get(at).map(|mib| mib << 20),
        };
        let node = Node::new(start, self.agreement.state(slot.applied), &mut self.trace);
        slot.program = Program::Node(Box::new(node));
        let life = slot.life;
        self.look_at_clocks(at);
        for ticker in NODE_TICKERS {
            self.schedule(self.now, Event::Tick(at, life, ticker));
        }
    }

    /// A node has its machine recorded, as soon as the format allows it.
    pub(super) fn record_machine(&mut self, at: usize) {
        let cluster = &self.agreement.state(self.slots[at].applied).cluster;
        if let Program::Node(node) = &self.slots[at].program
            && self.scenario.features.has(Feature::Machines)
            && !cluster.format().is_one()
            && cluster.machine(&node.me.id).is_none()
        {
            let machine = format!("{}m{}", self.zone_of(at), at / 2);
            self.propose(
                at,
                Command::Machine {
                    node: node.me.clone(),
                    machine,
                },
            );
        }
    }

    /// A node reports the work of its shards to the leader.
    pub(super) fn report_work(&mut self, at: usize) {
        let (now, leader) = (self.timestamp(at), self.leader_of(at));
        if self.scenario.features.has(Feature::ShortPeriods)
            // No shard moves at the moment of the last checks.
            && self.healing.is_none()
            && let Program::Node(node) = &mut self.slots[at].program
            && let Some(mut work) = node.measure_work(now, SHORT_PERIODS.work_report)
            && let Some(leader) = leader
        {
            work.iter_mut()
                .for_each(|(_, units)| *units = units.saturating_mul(WORK_FACTOR));
            let (from, now) = (node.me.clone(), self.timestamp(leader));
            let membership = &mut self.slots[leader].membership;
            membership
                .observations
                .exchanges
                .report(now, membership.term, from, work);
        }
    }

    /// A node reports silent gateways to the leader.
    pub(super) fn report(&mut self, at: usize) {
        let now = self.timestamp(at);
        let Program::Node(node) = &mut self.slots[at].program else {
            return;
        };
        let Some(silence) = node.tick_report(now) else {
            return;
        };
        let me = node.me.clone();
        for to in 0..self.nodes() {
            if self.agreement.believes[to] && self.network.connected(at as u8, to as u8) {
                let at_most = *self.random.pick(&[1_000, 1_000, 1_000, 400_000]);
                let soon = self.soon(100, at_most) + self.network.delay(at, to);
                self.schedule(
                    soon,
                    Event::Report(to, self.slots[to].life, me.clone(), silence.clone()),
                );
            }
        }
    }

    pub(super) fn reported(&mut self, to: usize, life: u32, from: NodeRef, silence: Silence) {
        let now = self.timestamp(to);
        let slot = &mut self.slots[to];
        if slot.life == life && slot.pause.is_none() && self.agreement.believes[to] {
            slot.membership.observations.report(now, from, silence);
        }
    }
}
