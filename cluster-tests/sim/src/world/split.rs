//! A bus of two servers without their route, and the processes that switch between them, as
//! `proto/bus/src/switching.rs` drives the rule.

use std::collections::BTreeSet;

use node_core::cluster::neighbours;
use proto::codec;
use proto::id::NodeId;
use proto::message::Message;
use proto::pace::Pace;
use proto::split::{CHECK, LISTEN, Split};

use super::{FAULTS_END, Program, World};
use crate::Options;
use crate::clock::Moment;
use crate::faults::{Fault, Window};
use crate::mistakes::Mistake;
use crate::random::Random;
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
                Process::Node(_) => Split::of_node(node_id(process)),
                Process::Gateway(_) => Split::default(),
            },
            checks: Pace::new(CHECK * 4 / 5),
            search_ends: None,
        }
    }
}

/// Adds the split of a seed, if it has one. It has its own random numbers, so the other faults stay
/// the same.
pub(super) fn draw(seed: u64, options: &Options, windows: &mut Vec<Window>) {
    let mut random = Random::new(seed.rotate_left(16) ^ 0x6222);
    let is_split = match options.mistake {
        Some(Mistake::OwnEchoTrusted) => {
            // The promise is checked only without other faults.
            windows.clear();
            true
        }
        Some(_) => false,
        None => random.chance(300),
    };
    let length_ms = match random.chance(700) {
        true => random.between(18_000, 30_000),
        false => random.between(500, 8_000),
    };
    let from_ms = random.between(5_000, FAULTS_END.0 / 1_000 - length_ms);
    windows.extend(is_split.then_some(Window {
        from: Moment::ms(from_ms),
        to: Moment::ms(from_ms + length_ms),
        fault: Fault::BusSplit {
            second: random.draw() as u32,
            nodes_switch: random.chance(500),
        },
    }));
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
        let is_skipped = self.options.mistake == Some(Mistake::OwnEchoTrusted);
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
            node.set_side(now, &slot.switcher.split);
        }
    }

    fn expected_nodes(&self, at: usize) -> BTreeSet<NodeId> {
        let (now, slot) = (self.timestamp(at), &self.slots[at]);
        match &slot.program {
            Program::Node(node) => {
                let cluster = &self.agreement.state(slot.applied).cluster;
                neighbours::expected_by_voter(cluster, &node.me, |other| {
                    node.beats.silence(now, other)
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
        let nodes_switch = nodes_switch || self.bare_every.is_some();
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
        Some(there.map(|at| node_id(self.slots[at].process)).collect())
    }
}

fn node_id(process: Process) -> NodeId {
    process.to_string().parse().expect("a valid id")
}
