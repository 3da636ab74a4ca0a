//! Facts that no process reports. They are sampled regularly.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use node_core::cluster::placement;
use node_core::shard::hooks::DOUBT;
use proto::id::GatewayRef;

use super::{Event, HEALING, PROBING, Program, RUNNING, SAMPLE, SUBSCRIPTION, Slot, World};
use crate::clock::Moment;
use crate::faults::Fault;
use crate::features::Feature;
use crate::node as nodes;
use crate::trace::{Channel, Fact};
use crate::worker;
use crate::workload::CHANNELS;

/// How long it may take after the last fault to copy large shards over long paths.
const SLOW_FILLS: Duration = Duration::from_secs(90);

impl World {
    pub(super) fn sample(&mut self) {
        let next = self.now + SAMPLE;
        self.schedule(next, Event::Sample);
        for gateway in 0..self.scenario.gateways {
            for channel in 0..CHANNELS {
                self.compare(gateway, channel);
            }
        }
        for slot in &self.slots {
            match &slot.program {
                Program::Node(node) => node.check_invariants(),
                Program::Gateway(gateway) => gateway.check_invariants(),
                Program::Starting { .. } | Program::Down => {}
            }
        }
        self.look_for_ghosts();
        self.measure_queues();
        self.sample_memory();
        self.sample_service();
        if let Some(healing) = self.healing {
            self.see_whether_whole(healing);
            self.is_placed |= self.is_whole && self.unsettled() == 0;
        }
    }

    /// Checks whether a gateway follows a channel, and whether the owner knows it.
    pub(super) fn compare(&mut self, gateway: u8, channel: Channel) {
        let key = &self.channels[usize::from(channel)];
        let shard = self.shards[usize::from(channel)];
        let at = self.nodes() + usize::from(gateway);
        let Program::Gateway(program) = &self.slots[at].program else {
            return;
        };
        let wanted = program.wants(key);
        let knows = || {
            let me = program.me()?;
            let (owner, _) = self.agreement.last().map.owner(shard)?;
            let number: usize = owner.id.as_str()[1..].parse().ok()?;
            let Program::Node(node) = &self.slots[number].program else {
                return None;
            };
            if node.me != *owner {
                return None;
            }
            let state = node.readable(shard)?.describe(key);
            let mut followers = state.iter().flat_map(|state| &state.followers);
            Some(followers.any(|(follower, _)| follower == me))
        };
        // If the owner cannot be asked, it disagrees with every gateway that follows the
        // channel.
        let now = match knows() {
            Some(knows) => knows != wanted,
            None => wanted,
        };
        let nth = usize::from(gateway) * usize::from(CHANNELS) + usize::from(channel);
        if std::mem::replace(&mut self.differs[nth], now) != now {
            self.trace.add(if now {
                Fact::Differs {
                    gateway,
                    channel,
                    wanted,
                }
            } else {
                Fact::Agrees { gateway, channel }
            });
        }
    }

    pub(super) fn look_for_ghosts(&mut self) {
        for at in 0..self.nodes() {
            let Program::Node(node) = &self.slots[at].program else {
                continue;
            };
            let lives = node.gateways(self.slots[at].clock.timestamp(self.now));
            for (channel, key) in (0..).zip(&self.channels) {
                let shard = self.shards[usize::from(channel)];
                let state = node.describe(shard, key).filter(|_| !node.has_more(shard));
                let Some(Some(state)) = state else {
                    continue;
                };
                for (follower, _) in state.followers {
                    let later = |life: &GatewayRef| {
                        life.id == follower.id && life.incarnation > follower.incarnation
                    };
                    if lives.iter().any(later) || node.is_gone(&follower) {
                        let gateway = follower.id.as_str()[1..].parse().unwrap_or(u8::MAX);
                        self.trace.add(Fact::Ghost {
                            node: at as u8,
                            gateway,
                            channel,
                        });
                    }
                }
            }
        }
    }

    pub(super) fn measure_queues(&mut self) {
        for slot in &mut self.slots {
            let process = slot.process;
            let unread = slot.pause.iter().flat_map(|pause| &pause.unread);
            let unread = unread.map(VecDeque::len).max().unwrap_or(0);
            let mut queues = vec![("a subscription", unread, SUBSCRIPTION)];
            match &slot.program {
                Program::Node(node) => {
                    let own = node.queues();
                    queues.extend(own.map(|(queue, length)| (queue, length, nodes::MAILBOX)));
                }
                Program::Gateway(gateway) => {
                    let length = gateway.waiting();
                    queues.push(("the mailbox of a worker", length, worker::MAILBOX));
                }
                Program::Down | Program::Starting { .. } => {}
            }
            for (most, (queue, length, bound)) in slot.most.iter_mut().zip(queues) {
                // Small increases are not recorded.
                if length > bound || length > 2 * *most + 16 {
                    *most = length;
                    self.trace.add(Fact::Queued {
                        process,
                        queue,
                        length,
                        bound,
                    });
                }
            }
        }
    }

    pub(super) fn see_whether_whole(&mut self, healing: Moment) {
        let runs = |slot: &Slot| match &slot.program {
            Program::Node(_) => true,
            Program::Gateway(gateway) => gateway.serves(),
            Program::Down | Program::Starting { .. } => false,
        };
        let connected = self
            .scenario
            .clients
            .iter()
            .all(|client| self.clients[usize::from(*client)].place.is_some());
        if !self.is_whole && connected && self.slots.iter().all(runs) {
            self.is_whole = true;
            self.trace.add(Fact::Whole);
            self.schedule(self.now + HEALING, Event::Settle);
        } else if !self.is_whole && self.now.since(healing) > RUNNING {
            self.schedule(self.now, Event::Finish);
        }
    }

    /// The number of shards without their planned owner and standby. Shards are balanced only while all
    /// have a standby, so a world with bare shards has no plan.
    fn unsettled(&self) -> usize {
        let cluster = &self.agreement.last().cluster;
        match self.scenario.features.has(Feature::BareShards) {
            true => 0,
            false => placement::unsettled(cluster, &placement::targets(cluster, &BTreeSet::new())),
        }
    }

    /// A standby receives 16 KiB of a shard per round trip, and a flood or a crowd leaves large shards.
    fn fills_slowly(&self) -> bool {
        let has_flood = self
            .scenario
            .faults
            .iter()
            .any(|window| window.fault == Fault::Flood);
        (has_flood || self.scenario.has_crowd()) && !self.scenario.paths.is_empty()
    }

    pub(super) fn finish(&mut self) {
        if self.is_whole && !self.is_placed && self.fills_slowly() {
            if self.now.since(self.scenario.faults_end) < SLOW_FILLS {
                return self.schedule(self.now + SAMPLE, Event::Finish);
            }
            self.trace.add(Fact::Unsettled(self.unsettled()));
        }
        // Clients have sent nothing since the faults have ended.
        let has_open_work = |slot: &Slot| matches!(&slot.program, Program::Gateway(gateway) if gateway.has_open_work());
        assert!(
            !self.slots.iter().any(has_open_work),
            "the account of work is not empty"
        );
        self.trace.add(Fact::End);
        self.is_over = true;
    }

    pub(super) fn settle(&mut self) {
        if !self.is_placed && !self.fills_slowly() {
            self.trace.add(Fact::Unsettled(self.unsettled()));
        }
        self.trace.add(Fact::Settled);
        self.ask_status();
        for channel in 0..CHANNELS {
            if let Some(at) = self.open_gateway() {
                self.publish_to(channel, at);
            }
        }
        self.post_probes();
        self.probe_revoking();
        let last_webhooks = 2 * u32::from(self.scenario.features.has(Feature::Webhooks)) * DOUBT;
        self.schedule(self.now + PROBING + last_webhooks, Event::Finish);
    }
}
