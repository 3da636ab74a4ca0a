//! The voters in the model of Raft, and the check that the cluster survives the death of a zone.
//!
//! All founders vote at first. With four or more nodes, the leader then changes the voters by the
//! real rule. A change takes effect at once, but other nodes learn of it with the log, and send
//! their beats to the voters that they know. A vote belongs to the place of a node, also after
//! the node has lost its disk.

use std::collections::BTreeSet;
use std::time::Duration;

use node_core::cluster::placement::{MissingVoters, RaftNodes};
use node_core::cluster::{Cluster, Command, RaftId, Registration};

use super::{Program, World};
use crate::clock::Moment;
use crate::mistakes::Mistake;
use crate::trace::Fact;

/// After the death of a zone, each shard must be served at some moment between these times. The
/// leases of the old leader have ended by the first one.
const SERVED: [Duration; 2] = [Duration::from_millis(3_500), Duration::from_secs(5)];
/// A node keeps up if it lacks at most this many entries.
const LAG_MAX: usize = 10;

/// The places of the voters.
#[derive(Debug)]
pub(super) struct Votes {
    pub(super) agreed: BTreeSet<usize>,
    /// By node: the voters that it knows.
    pub(super) known: Vec<BTreeSet<usize>>,
    /// By node: what it has counted as the leader.
    rules: Vec<MissingVoters>,
    /// The shards that were served after the death of a zone. `None`: they have been checked.
    served: Option<BTreeSet<u16>>,
}

impl Votes {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            agreed: (0..nodes).collect(),
            known: vec![(0..nodes).collect(); nodes],
            rules: (0..nodes).map(|_| MissingVoters::default()).collect(),
            served: Some(BTreeSet::new()),
        }
    }

    /// A node receives the latest change of the voters.
    pub(super) fn learn(&mut self, node: usize) {
        if self.known[node] != self.agreed {
            self.known[node].clone_from(&self.agreed);
        }
    }
}

impl World {
    pub(super) fn raft_ids(&self, places: impl IntoIterator<Item = usize>) -> BTreeSet<RaftId> {
        let slots = places.into_iter().map(|at| &self.slots[at]);
        slots.map(|slot| slot.raft_id).collect()
    }

    /// The leader of the majority makes the next change of the voters.
    pub(super) fn change_voters(&mut self, at: usize) {
        let leads = self.agreement.leader == Some(at as u8) && !self.agreement.suspended;
        if self.nodes() < 4 || !leads || !self.has_majority(at) {
            return;
        }
        let Program::Node(node) = &self.slots[at].program else {
            return;
        };
        let now = self.timestamp(at);
        let mut cluster = &*self.agreement.last().cluster;
        let mistaken;
        if self.options.mistake == Some(Mistake::VotesIgnoreZones) {
            mistaken = without_zones(cluster);
            cluster = &mistaken;
        }
        let keeps_up = |other: &usize| {
            self.slots[*other].applied + LAG_MAX >= self.agreement.length()
                && self.network.connected(at as u8, *other as u8)
        };
        let seen = RaftNodes {
            leader: self.slots[at].raft_id,
            voting: self.raft_ids(self.votes.agreed.iter().copied()),
            present: self.raft_ids(0..self.nodes()),
            keep_up: self.raft_ids((0..self.nodes()).filter(keeps_up)),
            given_up: BTreeSet::new(),
            silent: node.beats.missed(now, cluster),
        };
        if let Some(voters) = self.votes.rules[at].next(now, cluster, &seen) {
            let places = (0..self.nodes()).filter(|at| voters.contains(&self.slots[*at].raft_id));
            self.votes.agreed = places.collect();
            self.votes.learn(at);
            let places = self.votes.agreed.iter();
            self.trace.add(Fact::Voters {
                nodes: places.fold(0, |nodes, at| nodes | (1 << at)),
            });
        }
    }

    /// Records the shards that do not survive the death of a zone, if that is the only fault.
    pub(super) fn check_zone_death(&mut self) {
        let is_due = |death: &Moment| self.now >= *death + SERVED[0];
        let Some(death) = self.zones.lone_death.filter(is_due) else {
            return;
        };
        let Some(mut served) = self.votes.served.take() else {
            return;
        };
        for at in 0..self.nodes() {
            if let Program::Node(node) = &self.slots[at].program {
                served.extend(node.acting(self.timestamp(at)).map(|shard| shard.0));
            }
        }
        if self.now + super::SAMPLE <= death + SERVED[1] {
            self.votes.served = Some(served);
            return;
        }
        let shards = self.founding.sharding.count;
        self.trace.add(Fact::ZoneDied {
            at: death,
            unserved: shards - served.len() as u16,
        });
    }
}

fn without_zones(cluster: &Cluster) -> Cluster {
    let mut mistaken = cluster.clone();
    for member in cluster.members().values() {
        // A repeated registration keeps its incarnation.
        let registration = Registration {
            zone: String::new(),
            ..member.registration.clone()
        };
        mistaken.apply(member.incarnation.0, Command::Register(registration));
    }
    mistaken
}
