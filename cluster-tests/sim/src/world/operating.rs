//! What operators and supervisors do: they move shards, change apps, and stop and remove nodes.

use node_core::cluster::Command;
use node_core::cluster::placement::requests::{PlacementRequest, requested};
use node_core::cluster::stopping::{ClusterView, Stage, Stop};
use proto::catalog::{Change, Entry};
use proto::format::Format;
use proto::shard::ShardId;

use super::{Event, Program, World};
use crate::coverage::Case;
use crate::faults::Fault;
use crate::trace::Process;

impl World {
    /// An action of an operator begins or ends.
    pub(super) fn operate(&mut self, window: usize, begins: bool) {
        let name = |node| Process::Node(node).node_id();
        match (self.scenario.faults[window].fault, begins) {
            (Fault::Upgrade, true) => drop(self.decide(Command::Format(Format::LATEST))),
            (Fault::Pin(shard, node), true) => {
                self.place(shard, &PlacementRequest::Pin(name(node)))
            }
            (Fault::Pin(shard, _), false) => self.place(shard, &PlacementRequest::Unpin),
            (Fault::Move(shard, node), true) => {
                self.place(shard, &PlacementRequest::Move(name(node)))
            }
            (Fault::AppChange, true) => self.change_app(),
            (Fault::Drain(node), true) => self.drain(node.into()),
            (Fault::Removal(_), true) => self.remove(window),
            (Fault::Restart(node), true) => {
                let slot = &mut self.slots[usize::from(node)];
                match &slot.program {
                    Program::Node(program) => {
                        slot.membership.stop = Some(Stop::new(program.me.clone(), slot.raft_id))
                    }
                    _ => self.end(node.into()),
                }
            }
            (Fault::Stop(node), true) => self.stop(node.into()),
            (Fault::Stop(node) | Fault::Restart(node), false)
                if matches!(self.slots[usize::from(node)].program, Program::Down) =>
            {
                self.start(node.into());
            }
            // The drain has reached its limit.
            (Fault::Drain(node) | Fault::Removal(node) | Fault::Restart(node), false) => {
                self.stop(node.into());
                self.end_by_itself(node.into());
            }
            _ => {}
        }
    }

    /// The node at which an operator acts.
    fn admin_node(&mut self) -> Option<usize> {
        let serving: Vec<_> = (0..self.nodes())
            .filter(|at| self.serving(*at).is_some())
            .collect();
        (!serving.is_empty()).then(|| *self.random.pick(&serving))
    }

    fn place(&mut self, shard: u16, request: &PlacementRequest) {
        let Some(at) = self.admin_node() else { return };
        let slot = &self.slots[at];
        let cluster = &self.agreement.state(slot.applied).cluster;
        if let Ok(placements) =
            requested(cluster, &slot.membership.given_up, ShardId(shard), request)
        {
            self.trace.count(match request {
                PlacementRequest::Pin(_) => Case::Pin,
                PlacementRequest::Unpin => Case::Unpin,
                PlacementRequest::Move(_) => Case::RequestedMove,
            });
            self.propose(at, Command::place(placements).in_format(cluster.format()));
        }
    }

    fn change_app(&mut self) {
        let Some(at) = self.admin_node() else { return };
        let cluster = &self.agreement.state(self.slots[at].applied).cluster;
        let entry = Entry {
            settings: Some("{}".into()),
            ..Entry::default()
        };
        let change = Change {
            version: cluster.catalog.version,
            id: "other".parse().expect("a valid id"),
            entry,
        };
        let command = if cluster.format().is_one() {
            Command::App(Box::new(change))
        } else {
            Command::Apps(vec![change])
        };
        self.propose(at, command);
    }

    fn drain(&mut self, at: usize) {
        if let Program::Node(node) = &self.slots[at].program {
            let drain = Command::Drain(node.me.clone());
            self.admin_node()
                .into_iter()
                .for_each(|admin| self.propose(admin, drain.clone()));
        }
    }

    /// Drains a node, and tries to remove it until it has left the cluster.
    pub(super) fn remove(&mut self, window: usize) {
        let (true, Fault::Removal(node)) = (self.open[window], self.scenario.faults[window].fault)
        else {
            return;
        };
        let Program::Node(program) = &self.slots[usize::from(node)].program else {
            return;
        };
        let me = program.me.clone();
        let drains = self
            .agreement
            .last()
            .cluster
            .members()
            .get(&me.id)
            .is_some_and(|member| member.drains);
        if let Some(admin) = self.admin_node() {
            self.propose(
                admin,
                if drains {
                    Command::Remove(me)
                } else {
                    Command::Drain(me)
                },
            );
        }
        let again = self.soon(200_000, 600_000);
        self.schedule(again, Event::Remove(window));
    }

    /// A node that has received the signal to stop asks for its drain, and exits when it may.
    pub(super) fn follow_stop(&mut self, at: usize) {
        if self.slots[at].membership.stop.is_none() {
            return;
        }
        let (now, status) = (self.timestamp(at), self.raft_status(at));
        let slot = &mut self.slots[at];
        let (Program::Node(node), Some(stop)) = (&slot.program, &mut slot.membership.stop) else {
            return;
        };
        let (me, cluster) = (node.me.clone(), &self.agreement.state(slot.applied).cluster);
        let silences = &slot.membership.observations.beats.silences(now, cluster);
        let drains = cluster
            .members()
            .get(&me.id)
            .is_some_and(|member| member.drains);
        match stop.stage(
            now,
            ClusterView {
                cluster,
                status: &status,
                given_up: &slot.membership.given_up,
                silences,
            },
        ) {
            Stage::HandingOver if !drains => self.propose(at, Command::Drain(me)),
            Stage::HandingOver => {}
            Stage::VoteNeeded => drop(self.trace.count(Case::StopWaitsForVote)),
            Stage::Done | Stage::NoMajority => self.stop(at),
        }
    }

    /// A node saves its shards, announces its end, and exits.
    fn stop(&mut self, at: usize) {
        self.rest(at);
        self.send_beat(at, true);
        self.end(at);
    }
}
