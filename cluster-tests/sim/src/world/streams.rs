//! Connections from owners to standbys. They are ordered, and reliable until they break. A
//! break loses all messages on their way, in both directions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use node_core::cluster::placement::Target;
use proto::id::NodeRef;
use proto::shard::ShardId;

use super::{Event, Program, World};
use crate::clock::Moment;
use crate::features::Feature;
use crate::scenario::SHARDS_MAX;

/// By the places of owner and standby.
#[derive(Debug, Default)]
pub(super) struct Ways(BTreeMap<(usize, usize), Way>);

#[derive(Debug, Default)]
struct Way {
    /// The number of times it was opened.
    generation: u32,
    is_open: bool,
    /// When the last message arrives, in each direction.
    arrivals: [Moment; 2],
    /// Until when the path is busy, in each direction.
    busy_until: [Moment; 2],
}

/// A message on a connection.
#[derive(Debug)]
pub(super) struct Passage {
    owner: usize,
    standby: usize,
    generation: u32,
    /// Whether it is an ack.
    back: bool,
    bytes: Bytes,
}

impl World {
    /// The place of a node, if it runs in this incarnation.
    pub(super) fn place_of(&self, node: &NodeRef) -> Option<usize> {
        self.slots[..self.nodes()]
            .iter()
            .position(|slot| matches!(&slot.program, Program::Node(program) if program.me == *node))
    }

    /// Opens the connections that a node needs.
    pub(super) fn make_ways(&mut self, at: usize) {
        let Program::Node(node) = &self.slots[at].program else {
            return;
        };
        let me = node.me.clone();
        for standby in node.standbys() {
            let Some(to) = self.place_of(&standby) else {
                continue;
            };
            let is_open = self.ways.0.get(&(at, to)).is_some_and(|way| way.is_open);
            let answers = self.slots[to].pause.is_none();
            if is_open || !answers || !self.network.connected(at as u8, to as u8) {
                continue;
            }
            if !self.random.chance(500) {
                continue;
            }
            let way = self.ways.0.entry((at, to)).or_default();
            *way = Way {
                generation: way.generation + 1,
                is_open: true,
                ..Way::default()
            };
            let now = self.timestamp(to);
            if let Program::Node(other) = &mut self.slots[to].program {
                other.welcomed(now, &me);
            }
            let now = self.timestamp(at);
            if let Program::Node(node) = &mut self.slots[at].program {
                node.opened(now, &standby, &mut self.trace, &mut self.node_out);
            }
            self.perform_node(at);
        }
    }

    /// Sends the messages of a node on its connections, and takes its proposals.
    pub(super) fn perform_ways(&mut self, at: usize) {
        let batches = std::mem::take(&mut self.node_out.batches);
        let acks = std::mem::take(&mut self.node_out.acks);
        let proposals = std::mem::take(&mut self.node_out.proposals);
        for (to, bytes) in batches {
            if let Some(to) = self.place_of(&to) {
                self.send_on_way(at, to, false, bytes);
            }
        }
        for (to, bytes) in acks {
            if let Some(to) = self.place_of(&to) {
                self.send_on_way(to, at, true, bytes);
            }
        }
        for command in proposals {
            self.propose(at, command);
        }
    }

    fn send_on_way(&mut self, owner: usize, standby: usize, back: bool, bytes: Bytes) {
        let us_max = match (
            self.random.chance(self.network.retransmissions),
            self.random.chance(3),
        ) {
            (true, _) => 350_000,
            (false, true) => 100_000,
            (false, false) => 1_000,
        };
        let latency = self.random.between(100, us_max);
        let connected = self.network.connected(owner as u8, standby as u8);
        let Some(way) = self.ways.0.get_mut(&(owner, standby)) else {
            return;
        };
        if !way.is_open {
            return;
        }
        let generation = way.generation;
        if !connected {
            self.break_way(owner, standby);
            return;
        }
        let busy_until = &mut way.busy_until[usize::from(back)];
        *busy_until =
            self.now.max(*busy_until) + self.network.transfer(owner, standby, bytes.len());
        let last = &mut way.arrivals[usize::from(back)];
        let arrival = (Moment(busy_until.0 + latency) + self.network.delay(owner, standby))
            .max(Moment(last.0 + 1));
        *last = arrival;
        let passage = Passage {
            owner,
            standby,
            generation,
            back,
            bytes,
        };
        self.schedule(arrival, Event::Way(passage));
    }

    fn break_way(&mut self, owner: usize, standby: usize) {
        let Some(way) = self.ways.0.get_mut(&(owner, standby)) else {
            return;
        };
        if std::mem::take(&mut way.is_open) {
            let generation = way.generation;
            // After a timeout, or at once.
            let at_most = *self.random.pick(&[1_000, 100_000, 3_000_000]);
            let soon = self.soon(100, at_most);
            self.schedule(soon, Event::WayBroke(owner, standby, generation));
        }
    }

    /// Breaks all connections of a process that has ended.
    pub(super) fn break_ways(&mut self, at: usize) {
        let ways: Vec<_> = self.ways.0.keys().copied().collect();
        for (owner, standby) in ways {
            if owner == at || standby == at {
                self.break_way(owner, standby);
            }
        }
    }

    /// An owner notices a broken connection.
    pub(super) fn way_broke(&mut self, owner: usize, standby: usize, generation: u32) {
        let way = self.ways.0.get(&(owner, standby));
        if way.is_none_or(|way| way.generation != generation || way.is_open) {
            return;
        }
        let to = match &self.slots[standby].program {
            Program::Node(node) => node.me.clone(),
            // The next incarnation is another node, without a connection yet.
            _ => return,
        };
        let now = self.timestamp(owner);
        if let Program::Node(node) = &mut self.slots[owner].program {
            node.closed(now, &to);
        }
    }

    /// A message has arrived on a connection.
    pub(super) fn passage(&mut self, passage: Passage) {
        let place = (passage.owner, passage.standby);
        let way = self.ways.0.get(&place);
        if way.is_none_or(|way| !way.is_open || way.generation != passage.generation) {
            return;
        }
        let at = if passage.back {
            passage.owner
        } else {
            passage.standby
        };
        let now = self.timestamp(at);
        let slot = &mut self.slots[at];
        if let Some(pause) = &mut slot.pause {
            pause.passages.push_back(passage);
            return;
        }
        let out = &mut self.node_out;
        if let Program::Node(node) = &mut slot.program {
            if passage.back {
                node.receive_ack(now, &passage.bytes, &mut self.trace, out);
            } else {
                node.receive_batch(now, &passage.bytes, &mut self.trace, out);
            }
            self.perform_node(at);
        }
    }

    /// Whether a shard has no standby in this run.
    pub(super) fn is_bare(&self, shard: ShardId) -> bool {
        self.scenario.features.has(Feature::BareShards) && shard.0.is_multiple_of(2)
    }

    /// A node looks for standbys for its shards.
    pub(super) fn recruit(&mut self, at: usize) {
        self.update_targets(at);
        let mut targets = Arc::clone(&self.slots[at].membership.targets);
        if self.scenario.features.has(Feature::BareShards) {
            // Such a shard has a standby only while it moves.
            let is_bare = |shard: &ShardId, target: &mut Target| {
                self.is_bare(*shard) && target.owner.is_none()
            };
            let targets = Arc::make_mut(&mut targets);
            for (shard, target) in Vec::from_iter(targets.extract_if(.., is_bare)) {
                let (owner, standby) = (None, None);
                targets.insert(shard, Target::new(owner, standby));
                // Under a number that no shard has, because owners find substitutes in the targets.
                targets.insert(ShardId(shard.0 + SHARDS_MAX), target);
            }
        }
        let now = self.timestamp(at);
        if let Program::Node(node) = &mut self.slots[at].program {
            node.recruit(now, &targets, &mut self.trace, &mut self.node_out);
            self.perform_node(at);
        }
    }
}
