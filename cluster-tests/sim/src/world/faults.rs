//! The beginning and end of faults.

use std::time::Duration;

use super::{Event, Program, SUBSCRIPTION, World};
use crate::faults::{Fault, Window};
use crate::features::Feature;
use crate::network::{BusFaults, LOCAL};
use crate::trace::{Fact, Process};
use crate::worker::Operation;

impl World {
    pub(super) fn is_crashed(&self, at: usize) -> bool {
        let process = self.slots[at].process;
        self.open_faults().any(|fault| match fault {
            Fault::Crash { process: of, .. } => of == process,
            Fault::Stop(node) | Fault::Restart(node) => Process::Node(node) == process,
            Fault::ZoneDeath(zone) => self.scenario.zones.get(at) == Some(&zone),
            _ => false,
        })
    }

    pub(super) fn open_faults(&self) -> impl Iterator<Item = Fault> {
        let windows = self.scenario.faults.iter().zip(&self.open);
        windows
            .filter(|(_, open)| **open)
            .map(|(window, _)| window.fault)
    }

    pub(super) fn fault(&mut self, window: usize, begins: bool) {
        self.open[window] = begins;
        let fault = self.scenario.faults[window].fault;
        self.trace.add(if begins {
            Fact::Begins(fault)
        } else {
            Fact::Ends(fault)
        });
        match fault {
            Fault::Crash {
                process,
                keeps_disk,
                clock_back_ms,
            } => {
                let at = self.network.index(process);
                if begins {
                    self.end(at);
                    let keeps_disk = keeps_disk || self.needs_vote_of(at);
                    let slot = &mut self.slots[at];
                    slot.clock.set_back(Duration::from_millis(clock_back_ms));
                    if !keeps_disk {
                        slot.raft_id = self.random.draw() | 1;
                        slot.applied = 0;
                        slot.checkpoint = None;
                        self.replace_disk(at);
                        self.change_machines(fault, begins);
                    }
                } else {
                    self.start(at);
                }
            }
            Fault::ZoneDeath(zone) => {
                for node in Vec::from_iter(self.scenario.nodes_in(zone)) {
                    if begins {
                        self.end(node.into())
                    } else {
                        self.start(node.into())
                    }
                }
            }
            Fault::Drain(_)
            | Fault::Stop(_)
            | Fault::Restart(_)
            | Fault::Removal(_)
            | Fault::Upgrade
            | Fault::Pin(..)
            | Fault::Move(..)
            | Fault::AppChange => self.operate(window, begins),
            Fault::RedisCut(node) if begins => {
                self.cut_redis(node.into(), self.scenario.faults[window].to)
            }
            Fault::Pause {
                process, decided, ..
            } => {
                let at = self.network.index(process);
                let life = self.slots[at].life;
                if begins && decided {
                    self.hold(at);
                    // The process goes on deciding until then.
                    let later = self.soon(1_000, 60_000);
                    self.schedule(later, Event::Stand(window));
                } else if begins && at < self.nodes() && self.random.chance(500) {
                    // The answers of its standbys arrive while it is paused.
                    self.slots[at].pauses_after_beat = true;
                } else if begins {
                    self.pause(at);
                } else {
                    self.slots[at].pauses_after_beat = false;
                    self.resume(at, life);
                    self.perform_held(at);
                }
            }
            Fault::ClockSet(node) if begins => {
                let at = usize::from(node);
                self.slots[at].clock.set_ahead(Duration::from_secs(3_600));
                self.look_at_clocks(at);
            }
            Fault::SlowDisk(..)
            | Fault::HungDisk(_)
            | Fault::FailingDisk(_)
            | Fault::LostEnd(_)
            | Fault::Flood
            | Fault::Compaction(_) => self.change_machines(fault, begins),
            Fault::GatewayDrain(gateway) => {
                let Window { from, to, .. } = self.scenario.faults[window];
                self.reconfigure(gateway, Operation::Drain(begins.then(|| to.since(from))));
            }
            Fault::CountsOff(gateway) => {
                let counts = !begins && self.scenario.features.has(Feature::Counts);
                self.reconfigure(gateway, Operation::ChangeApp { counts });
            }
            Fault::Crowd { .. } => self.move_crowd(window, 0),
            Fault::Stall(node, task) => self.stall(usize::from(node), task, begins),
            Fault::BusSplit { second, .. } => self.split_bus(second, begins),
            Fault::BusAway => {
                let away = self.open_faults().any(|fault| fault == Fault::BusAway);
                self.network.bus_is_up = !away;
                self.network.bus_life += u32::from(begins);
            }
            _ => self.apply_faults(),
        }
    }

    fn reconfigure(&mut self, gateway: u8, operation: Operation) {
        let at = self.network.index(Process::Gateway(gateway));
        if let Program::Gateway(gateway) = &mut self.slots[at].program {
            gateway.operate(operation);
        }
    }

    /// Applies the combined effect of all current faults.
    pub(super) fn apply_faults(&mut self) {
        let mut faults = BusFaults::default();
        let nodes = self.scenario.nodes;
        self.network.lines.fill_with(Default::default);
        (self.network.peer_loss, self.network.retransmissions) = (0, 0);
        self.network.muffled.fill(false);
        self.network.shared_lost.fill(false);
        self.network.deaf.fill(false);
        self.network.remote.fill(LOCAL);
        self.subscription_bound = SUBSCRIPTION;
        for from in 0..nodes {
            for to in 0..nodes {
                self.network.cut(from, to, false);
            }
        }
        let mut lags = vec![false; self.nodes()];
        let mut leaves_lost = vec![false; usize::from(self.scenario.gateways)];
        let mut stubborn = vec![false; self.nodes()];
        let mut suspended = false;
        let open: Vec<Fault> = self.open_faults().collect();
        for fault in open {
            match fault {
                Fault::Loss(permille) => faults.loss = faults.loss.max(permille),
                Fault::Duplicates(permille) => {
                    faults.duplicates = faults.duplicates.max(permille);
                }
                Fault::Reordering(permille, ms) => {
                    faults.reordered = faults.reordered.max(permille);
                    faults.reordered_ms = faults.reordered_ms.max(ms);
                }
                Fault::Delay(ms) => faults.delay_ms = faults.delay_ms.max(ms),
                Fault::Stragglers(permille) => {
                    faults.stragglers = faults.stragglers.max(permille);
                }
                Fault::ShortQueues(bound) => {
                    self.subscription_bound = self.subscription_bound.min(bound);
                }
                Fault::BusCut { process, out, into } => {
                    let line = self.network.index(process);
                    let line = &mut self.network.lines[line];
                    line.cut_out |= out;
                    line.cut_in |= into;
                }
                Fault::LineLoss(process, permille) => {
                    let line = self.network.index(process);
                    let line = &mut self.network.lines[line];
                    line.loss = line.loss.max(permille);
                }
                Fault::LeavesLost(gateway) => leaves_lost[usize::from(gateway)] = true,
                Fault::SharedLost(gateway) => {
                    let at = self.network.index(Process::Gateway(gateway));
                    self.network.shared_lost[at] = true;
                }
                Fault::PeerLoss(permille) => {
                    self.network.peer_loss = self.network.peer_loss.max(permille);
                }
                Fault::Retransmissions(permille) => self.network.retransmissions = permille,
                Fault::PeerCut(from, to) => self.network.cut(from, to, true),
                Fault::Isolated(node) => {
                    for other in (0..nodes).filter(|other| *other != node) {
                        self.network.cut(node, other, true);
                        self.network.cut(other, node, true);
                    }
                }
                Fault::Far(node, ms) => {
                    self.network.remote[usize::from(node)].0 += ms.min(60_000) * 1_000
                }
                Fault::Narrow(node, kb_per_s) => {
                    self.network.remote[usize::from(node)].1 = kb_per_s
                }
                Fault::Lag(node) => lags[usize::from(node)] = true,
                Fault::Muffled(node) => {
                    lags[usize::from(node)] = true;
                    self.network.muffled[usize::from(node)] = true;
                }
                Fault::Deaf(node) => self.network.deaf[usize::from(node)] = true,
                Fault::NoLeader => suspended = true,
                Fault::SecondLeader(node) => stubborn[usize::from(node)] = true,
                _ => {}
            }
        }
        self.network.faults = faults;
        self.agreement.suspended = suspended;
        for (node, lags) in lags.into_iter().enumerate() {
            self.slots[node].lags = lags;
        }
        for (gateway, lost) in leaves_lost.into_iter().enumerate() {
            let at = self.nodes() + gateway;
            if let Program::Gateway(gateway) = &mut self.slots[at].program {
                gateway.leaves_lost = lost;
            }
        }
        for (node, stubborn) in stubborn.into_iter().enumerate() {
            let agreement = &mut self.agreement;
            let before = std::mem::replace(&mut agreement.stubborn[node], stubborn);
            let lives = !matches!(self.slots[node].program, Program::Down);
            if stubborn && lives {
                if !std::mem::replace(&mut agreement.believes[node], true) {
                    self.elected(node);
                }
            } else if before && !stubborn && agreement.leader != Some(node as u8) {
                agreement.believes[node] = false;
                self.slots[node].membership.table.deposed();
            }
        }
    }

    pub(super) fn stall(&mut self, at: usize, task: usize, is_paused: bool) {
        let now = self.timestamp(at);
        let paused = self.slots[at].pause.is_some();
        if let Program::Node(node) = &mut self.slots[at].program {
            node.stall(now, task, is_paused);
            if !paused {
                node.run(now, &mut self.trace, &mut self.node_out);
                self.perform_node(at);
            }
        }
    }
}
