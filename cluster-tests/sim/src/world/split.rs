//! A bus of two servers without their route, and the processes that switch between them, as
//! `proto/runtime/src/switching.rs` drives the rule.

use std::collections::BTreeSet;

use node_core::cluster::{inspection, neighbours};
use proto::codec;
use proto::id::NodeId;
use proto::message::Message;
use proto::pace::Pace;
use proto::split::{CHECK, LISTEN, Split};

use super::{Program, World};
use crate::clock::Moment;
use crate::faults::Fault;
use crate::features::Feature;
use crate::mistakes::Mistake;
use crate::trace::Process;

/// The rule in one incarnation of a process.
#[derive(Debug)]
pub(super) struct Switcher {
    split: Split,
    checks: Pace,
    search_ends: Option<Moment>,
}

impl Switcher {
    pub(super) fn new(process: Process) -> Self {
        Self {
            split: match process {
                Process::Node(_) => Split::of_node(process.node_id()),
                Process::Gateway(_) => Split::default(),
            },
            checks: Pace::new(CHECK * 4 / 5),
            search_ends: None,
        }
    }
}

impl World {
    /// The route is cut, or restored.
    pub(super) fn split_bus(&mut self, second: u32, begins: bool) {
        for (at, is_at_second) in self.network.at_second.iter_mut().enumerate() {
            *is_at_second = begins && second >> (at % 32) & 1 == 1;
        }
    }

    pub(super) fn record_node_beat(&mut self, at: usize, bytes: &[u8]) {
        let now = self.timestamp(at);
        if let Ok(Message::NodeBeat(beat)) = codec::decode(bytes) {
            self.slots[at].switcher.split.beat(now, &beat.from.id);
        }
    }

    /// A process checks which nodes it receives, and may begin or end a search.
    pub(super) fn check_split(&mut self, at: usize) {
        let now = self.timestamp(at);
        let is_skipped = self.scenario.mistake == Some(Mistake::OwnEchoTrusted);
        if is_skipped || !self.slots[at].switcher.checks.allows(now) {
            return;
        }
        let expected = self.expected_nodes(at);
        let switcher = &mut self.slots[at].switcher;
        if !self.network.bus_is_up {
            switcher.split.restart();
        } else if switcher.split.check(now, expected) {
            switcher.search_ends = Some(self.now + LISTEN);
        }
        let ends = &mut switcher.search_ends;
        if ends.take_if(|ends| *ends <= self.now).is_some() {
            let servers = Vec::from_iter(self.other_server(at));
            let chosen = self.slots[at].switcher.split.choose(now, &servers);
            self.network.at_second[at] ^= chosen.is_some();
        }
        let slot = &mut self.slots[at];
        if let Program::Node(node) = &mut slot.program {
            node.ingress.gateways.set_side(now, &slot.switcher.split);
        }
    }

    fn expected_nodes(&self, at: usize) -> BTreeSet<NodeId> {
        let (now, slot) = (self.timestamp(at), &self.slots[at]);
        match &slot.program {
            Program::Node(node) if !slot.voters.contains(&slot.raft_id) => {
                let cluster = &self.agreement.state(slot.applied).cluster;
                let members =
                    inspection::members(cluster, &self.raft_status(at), &node.gossip_states);
                neighbours::expected_by_learner(cluster, &node.me, &members)
            }
            Program::Node(node) => {
                let cluster = &self.agreement.state(slot.applied).cluster;
                neighbours::expected_by_voter(cluster, &node.me, |other| {
                    slot.membership.observations.beats.silence(now, other)
                })
            }
            Program::Gateway(gateway) => gateway.owners(),
            Program::Down | Program::Starting { .. } => BTreeSet::new(),
        }
    }

    /// The nodes that the other server delivers, if the bus is split and the process reaches it.
    fn other_server(&self, at: usize) -> Option<BTreeSet<NodeId>> {
        let nodes_switch = self.open_faults().find_map(|fault| match fault {
            Fault::BusSplit { nodes_switch, .. } => Some(nodes_switch),
            _ => None,
        })?;
        // A node that cannot switch must hand its shards to standbys, which some worlds lack.
        let nodes_switch = nodes_switch || self.scenario.features.has(Feature::BareShards);
        let network = &self.network;
        if at < self.nodes() && !nodes_switch || network.lines[at].cut_in {
            return None;
        }
        let there = (0..self.nodes()).filter(|other| {
            let slot = &self.slots[*other];
            let runs = matches!(slot.program, Program::Node(_)) && slot.pause.is_none();
            let sends = runs && !network.lines[*other].cut_out;
            sends && network.at_second[*other] != network.at_second[at]
        });
        Some(there.map(|at| self.slots[at].process.node_id()).collect())
    }
}
