//! How processes start, end, pause and continue.

use std::sync::Arc;

use node_core::cluster::gossip;
use proto::id::{GatewayRef, Incarnation};

use super::leading::Membership;
use super::{Event, Pause, Program, SUBJECT_BY_NUMBER, Ticker, World};
use crate::faults::{Fault, Harm};
use crate::gateway::Gateway;
use crate::mistakes::Mistake;
use crate::network::SUBJECTS;
use crate::node::EGRESS;
use crate::trace::{Fact, Process};
use crate::workload::CHANNELS;
use crate::{Setup, mistakes};

impl World {
    pub(super) fn start(&mut self, at: usize) {
        if !matches!(self.slots[at].program, Program::Down)
            || self.is_crashed(at)
            || self.runs_inherited(at)
        {
            return;
        }
        let start = self.random.draw();
        let now = self.timestamp(at);
        let slot = &mut self.slots[at];
        slot.life += 1;
        let life = slot.life;
        slot.switcher = super::split::Switcher::new(slot.process);
        match slot.process {
            Process::Node(_) => {
                slot.program = Program::Starting {
                    start,
                    registered: None,
                };
                slot.membership =
                    Membership::new(&self.scenario, slot.raft_id, slot.checkpoint.is_some());
                self.read_log(at);
                let soon = self.soon(1_000, 50_000);
                self.schedule(soon, Event::Register(at, life));
                self.schedule(self.now, Event::Tick(at, life, Ticker::Membership));
            }
            Process::Gateway(number) => {
                let me = GatewayRef {
                    id: slot.process.to_string().parse().expect("a valid id"),
                    incarnation: Incarnation(slot.clock.wall(self.now).0),
                };
                let own = self
                    .scenario
                    .tables
                    .of_gateway(mistakes::rules(&self.scenario), me.incarnation.0);
                let setup = Setup {
                    namespaces: Arc::new(own),
                    ..self.setup.clone()
                };
                let gateway = Gateway::new(number, me, now, setup);
                slot.program = Program::Gateway(Box::new(gateway));
                self.schedule(self.now, Event::Tick(at, life, Ticker::Mesh));
            }
        }
    }

    /// Ends a process. Its supervisor may restart it.
    pub(super) fn end(&mut self, at: usize) {
        self.end_inherited(at);
        let process = self.slots[at].process;
        let open = self
            .scenario
            .faults
            .iter()
            .zip(&self.open)
            .filter(|(window, is_open)| **is_open && window.fault.harm() == Harm::One(process));
        let harmed_at = open
            .map(|(window, _)| window.from)
            .min()
            .unwrap_or(self.now);
        let slot = &mut self.slots[at];
        if matches!(slot.program, Program::Down) {
            return;
        }
        slot.life += 1;
        let heard_until = slot
            .pause
            .take()
            .map_or(harmed_at, |pause| pause.since.min(harmed_at));
        slot.clock.resume(self.now);
        slot.woken = Default::default();
        let ended = std::mem::replace(&mut slot.program, Program::Down);
        self.trace.add(Fact::Ended { process });
        self.break_ways(at);
        match process {
            Process::Gateway(number) => {
                self.drop_clients(number, &ended);
                let base = usize::from(number) * usize::from(CHANNELS);
                for channel in 0..CHANNELS {
                    let differs = &mut self.differs[base + usize::from(channel)];
                    if std::mem::take(differs) {
                        self.trace.add(Fact::Agrees {
                            gateway: number,
                            channel,
                        });
                    }
                }
            }
            Process::Node(number) => {
                let agreement = &mut self.agreement;
                agreement.believes[usize::from(number)] = false;
                if let Program::Node(node) = ended {
                    self.slots[at]
                        .machine
                        .ends
                        .insert(node.me.incarnation, heard_until);
                }
                // A leader that is back before others notice is no longer the leader.
                agreement.leader.take_if(|leader| *leader == number);
            }
        }
    }

    /// A node is about to stop by itself, and keeps a checkpoint.
    pub(super) fn rest(&mut self, at: usize) {
        let now = self.timestamp(at);
        let slot = &mut self.slots[at];
        if slot.pause.is_none()
            && let Program::Node(node) = &mut slot.program
        {
            let (me, owned) = (node.me.clone(), Arc::clone(&node.map));
            let mut kept = node.rest(now, &mut self.trace);
            let copies = kept.iter().map(|kept| (kept.shard, kept.fence)).collect();
            if self.scenario.mistake == Some(Mistake::ReplicasNotSaved) {
                kept.retain(|kept| {
                    owned
                        .owner(kept.shard)
                        .is_some_and(|(owner, _)| *owner == me)
                });
            }
            slot.checkpoint = Some((now, kept));
            self.note_stop(at, me, copies);
        }
    }

    pub(super) fn drop_clients(&mut self, gateway: u8, ended: &Program) {
        if let Program::Gateway(ended) = ended {
            for connection in ended.connections() {
                self.trace.add(Fact::Closed { connection });
            }
        }
        self.mastodon.disconnect(|place| place.gateway == gateway);
        for client in 0..self.clients.len() {
            if self.clients[client]
                .place
                .is_some_and(|p| p.gateway == gateway)
            {
                self.forget_place(client);
                let at = self.soon(20_000, 1_000_000);
                self.schedule(at, Event::Client(client));
            }
        }
    }

    /// A process ends by itself and is restarted after a moment.
    pub(super) fn end_by_itself(&mut self, at: usize) {
        self.end(at);
        let soon = self.soon(300_000, 1_500_000);
        self.schedule(soon, Event::Start(at));
    }

    pub(super) fn pause(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        if slot.pause.is_none() && !matches!(slot.program, Program::Down) {
            slot.pause = Some(Pause {
                since: self.now,
                ..Pause::default()
            });
            if self.is_machine_paused(at) {
                self.slots[at].clock.pause(self.now);
            }
        }
    }

    /// Such a machine takes no packets.
    pub(super) fn is_machine_paused(&self, at: usize) -> bool {
        let process = self.slots[at].process;
        let pauses = |fault| matches!(fault, Fault::Pause { process: of, machine: true, .. } if of == process);
        self.slots[at].pause.is_some() && self.open_faults().any(pauses)
    }

    /// A process reads its clocks, as it does before it relies on a lease.
    pub(super) fn look_at_clocks(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        let (now, wall) = (slot.clock.timestamp(self.now), slot.clock.wall(self.now));
        match (&mut slot.program, &slot.pause) {
            (Program::Node(node), None) => node.look_at_clocks(now, wall),
            (Program::Gateway(gateway), None) => {
                gateway.look_at_clocks(now, wall, &mut self.gateway_out);
            }
            _ => {}
        }
    }

    /// Stops performing the effects of a process.
    pub(super) fn hold(&mut self, at: usize) {
        let now = self.timestamp(at);
        match &mut self.slots[at].program {
            Program::Node(node) => node.stall(now, EGRESS, true),
            Program::Gateway(gateway) => gateway.hold(now, true, &mut self.gateway_out),
            Program::Down | Program::Starting { .. } => {}
        }
    }

    pub(super) fn resume(&mut self, at: usize, life: u32) {
        let slot = &mut self.slots[at];
        if slot.life != life {
            return;
        }
        let Some(mut pause) = slot.pause.take() else {
            return;
        };
        slot.clock.resume(self.now);
        let process = slot.process;
        self.look_at_clocks(at);
        // A gateway performs its held effects first. A node performs them when the task
        // runs.
        let first = matches!(process, Process::Gateway(_)) || self.random.chance(500);
        if first {
            self.perform_held(at);
        }
        for ticker in pause.missed {
            self.schedule(self.now, Event::Tick(at, life, ticker));
        }
        // The process reads everything that has arrived. The order of the subscriptions is
        // random.
        loop {
            let waiting: Vec<usize> = (0..SUBJECTS)
                .filter(|subject| !pause.unread[*subject].is_empty())
                .collect();
            if waiting.is_empty() && pause.inputs.is_empty() {
                break;
            }
            let turn = self
                .random
                .index(waiting.len() + usize::from(!pause.inputs.is_empty()));
            for _ in 0..self.random.between(1, 65) {
                if let Some(subject) = waiting.get(turn) {
                    let Some(bytes) = pause.unread[*subject].pop_front() else {
                        break;
                    };
                    self.arrive(at, SUBJECT_BY_NUMBER[*subject], bytes);
                } else if let Some(input) = pause.inputs.pop_front() {
                    self.submit(at, input);
                }
            }
        }
        for passage in pause.passages {
            self.passage(passage);
        }
        for bytes in pause.datagrams {
            self.datagram(at, life, bytes);
        }
        if !first {
            self.perform_held(at);
        }
        // The leader sends it after a moment.
        let soon = self.soon(500, 150_000);
        self.slots[at].deaf_until = soon;
        self.schedule(soon, Event::CatchUp(at));
    }

    /// Performs the effects of decisions that were made before a pause.
    pub(super) fn perform_held(&mut self, at: usize) {
        let now = self.timestamp(at);
        match &mut self.slots[at].program {
            Program::Node(node) => {
                node.stall(now, EGRESS, false);
                node.run(now, &mut self.trace, &mut self.node_out);
                self.perform_node(at);
            }
            Program::Gateway(gateway) => {
                gateway.hold(now, false, &mut self.gateway_out);
                self.perform_gateway(at);
            }
            Program::Down | Program::Starting { .. } => {}
        }
    }

    pub(super) fn tick(&mut self, at: usize, life: u32, ticker: Ticker) {
        let now = self.timestamp(at);
        let slot = &mut self.slots[at];
        if slot.life != life {
            return;
        }
        if let Some(pause) = &mut slot.pause {
            pause.missed.push(ticker);
            return;
        }
        let next = slot.clock.after(self.now, ticker.period());
        let out = &mut self.node_out;
        match &mut slot.program {
            Program::Node(node) => match ticker {
                Ticker::Links => node.tick_links(now, &mut self.trace, out),
                Ticker::NodeBeat => node.beat(out),
                Ticker::Ingress => node.tick_ingress(now, &mut self.trace, out),
                Ticker::Workers => node.tick_workers(now, &mut self.trace, out),
                Ticker::Gossip => node.gossip(now, gossip::Input::Tick, out),
                Ticker::Tell => node.gossip(now, gossip::Input::SendReport, out),
                Ticker::Pairs => node.tick_pairs(now, &mut self.trace, out),
                Ticker::Membership | Ticker::Report => {}
                Ticker::Mesh => unreachable!("nodes have no mesh task"),
            },
            Program::Gateway(gateway) => {
                gateway.look_at_clocks(now, slot.clock.wall(self.now), &mut self.gateway_out);
                gateway.tick(now, &mut self.trace, &mut self.gateway_out);
            }
            Program::Starting { .. } | Program::Down => {}
        }
        self.schedule(next, Event::Tick(at, life, ticker));
        if matches!(ticker, Ticker::Report | Ticker::Mesh) {
            self.check_split(at);
        }
        match self.slots[at].process {
            Process::Gateway(_) => self.perform_gateway(at),
            Process::Node(_) => {
                self.perform_node(at);
                if ticker == Ticker::Pairs {
                    self.look_for_two_owners();
                    self.make_ways(at);
                    if std::mem::take(&mut self.slots[at].pauses_after_beat) {
                        self.pause(at);
                    }
                }
                if ticker == Ticker::Links {
                    self.tick_machine(at);
                    self.tick_feed(at);
                }
                if ticker == Ticker::Report {
                    self.report(at);
                    self.report_work(at);
                    self.recruit(at);
                }
                if ticker == Ticker::Tell {
                    self.record_machine(at);
                }
                if ticker == Ticker::Membership {
                    self.catch_up(at);
                }
                // It may have learnt that it was removed.
                if ticker == Ticker::Membership && self.slots[at].life == life {
                    self.observe(at);
                    self.look_round(at);
                    self.lead(at);
                    self.follow_stop(at);
                }
            }
        }
    }
}
