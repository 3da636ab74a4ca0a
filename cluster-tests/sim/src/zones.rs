//! The zones of a world, and the fault in which all nodes of one zone die.
//!
//! Zones have their own random numbers, so a seed without zones is not affected. Only worlds with
//! four or more nodes have zones, because only they have a choice of voters.

use crate::clock::Moment;
use crate::faults::{Fault, Plan, Profile, Window};
use crate::random::Random;
use crate::trace::Process;

/// The zones of all nodes.
#[derive(Debug, Default)]
pub struct Zones {
    /// By node; empty in a world without zones.
    of_nodes: Vec<u8>,
    /// When a zone dies, if that is the only fault. The other zones must then serve everything.
    pub lone_death: Option<Moment>,
}

impl Zones {
    /// Draws three zones of unequal size for two of three seeds, and adds the death of one zone
    /// to the plan. In half of these worlds, it replaces all other faults.
    pub fn draw(seed: u64, nodes: u8, plan: &mut Plan) -> Self {
        let mut random = Random::new(seed.rotate_left(16) ^ 0x20e5);
        if nodes < 4 || random.chance(333) {
            return Self::default();
        }
        let others = (3..nodes).map(|_| *random.pick(&[0, 0, 0, 1, 2]));
        let of_nodes: Vec<u8> = [0].into_iter().chain(others).chain([1, 2]).collect();
        let dying = *random.pick(&of_nodes);
        // The shards have their standbys and are balanced by then.
        let from_ms = random.between(20_000, 30_000);
        let (from, to) = (from_ms, from_ms + random.between(6_000, 15_000));
        let (from, to) = (Moment::ms(from), Moment::ms(to));
        let is_lone = random.chance(500);
        if is_lone {
            plan.profile = Profile::Calm;
            plan.windows.clear();
        }
        for (node, _) in (0..).zip(&of_nodes).filter(|(_, zone)| **zone == dying) {
            let fault = Fault::Crash {
                process: Process::Node(node),
                keeps_disk: true,
                clock_back_ms: 0,
            };
            plan.windows.push(Window { from, to, fault });
        }
        Self {
            of_nodes,
            lone_death: is_lone.then_some(from),
        }
    }

    /// The zone that a node registers with.
    pub fn name(&self, node: usize) -> String {
        let zone = self.of_nodes.get(node);
        zone.map_or_else(String::new, |zone| format!("z{zone}"))
    }
}
