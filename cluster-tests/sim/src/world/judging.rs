//! Compares the decisions of the cluster with what has really happened to nodes and gateways.

use std::sync::Arc;
use std::time::Duration;

use node_core::cluster::detection::Leader;
use node_core::cluster::{Assignment, AssignmentKind, Cluster, Command, Outcome, Replica, Row};
use proto::id::{GatewayRef, NodeRef};
use proto::shard::ShardId;

use super::{Program, World};
use crate::coverage::Case;
use crate::faults::Fault;
use crate::trace::{Fact, Process};

/// A gateway is declared dead needlessly if it has been running and connected for at least
/// this long.
const BLAMELESS: Duration = Duration::from_secs(6);

impl World {
    /// Records the nodes that have all of a shard which a leader is about to give up.
    pub(super) fn judge_plan(&mut self, at: usize, cluster: &Cluster, assignments: &[Assignment]) {
        let (now, slot) = (self.timestamp(at), &self.slots[at]);
        let beats = slot.membership.true_beats();
        let leader = Leader {
            me: slot.raft_id,
            since: now,
            voters: &slot.voters,
        };
        // A node counts as running if it is only silent because the leader receives no beats, or if
        // another node receives its beats.
        let is_seen = |holder: &&NodeRef| {
            let is_awake =
                |other: usize| self.slots[other].pause.is_none() && !self.network.muffled[other];
            self.network.deaf[at] && self.place_of(holder).is_some_and(is_awake)
                || !beats.is_dead(now, cluster, holder)
                || beats.reaches_another_voter(now, cluster, leader, holder)
        };
        let ignored = assignments.iter().filter_map(|assignment| {
            let row = cluster
                .rows()
                .get(usize::from(assignment.shard.0))?
                .as_ref()?;
            // The plan of a deposed leader is refused if the row has changed meanwhile.
            let agreed =
                self.agreement.last().cluster.rows()[usize::from(assignment.shard.0)].as_ref();
            if assignment
                .version
                .is_some_and(|version| agreed.is_some_and(|row| row.version != version))
                && self.trace.count(Case::ExcusedOutdatedPlan)
            {
                return None;
            }
            let running = row.in_sync().chain([&row.owner]).find(is_seen);
            let standby = running.and_then(|node| self.place_of(node));
            let standby = standby.or_else(|| self.saved_copy(cluster, assignment.shard, row))?;
            Some(Fact::StandbyIgnored {
                shard: assignment.shard.0,
                standby: standby as u8,
            })
        });
        for fact in ignored.collect::<Vec<_>>() {
            self.trace.add(fact);
        }
    }

    /// A command is committed that its leader has planned without a majority. The leases may have
    /// ended only because of that, so no owner that still runs may lose its state.
    pub(super) fn judge_without_quorum(&mut self, command: &Command) {
        let Command::Assign(assignments) = command else {
            return;
        };
        for assignment in assignments
            .iter()
            .filter(|assignment| assignment.how == AssignmentKind::Fresh)
        {
            if let Some(row) =
                &self.agreement.last().cluster.rows()[usize::from(assignment.shard.0)]
                && assignment.version == Some(row.version)
                && let Some(owner) = self.place_of(&row.owner)
            {
                self.trace.add(Fact::StandbyIgnored {
                    shard: assignment.shard.0,
                    standby: owner as u8,
                });
            }
        }
    }

    /// Records what the last entry has changed.
    pub(super) fn judge_entry(&mut self, command: &Command, outcome: &Outcome, before: &Cluster) {
        self.trace.add(Fact::Committed {
            index: self.agreement.length() as u64,
            command: Case::of_command(command),
        });
        if !matches!(outcome, Outcome::Refused(_)) {
            self.trace.count(Case::of_command(command));
        }
        let after = Arc::clone(&self.agreement.last().cluster);
        if matches!(command, Command::Assign(_)) && before.rows() == after.rows() {
            self.trace.count(Case::OutdatedAssignment);
        }
        for (shard, (old, new)) in (0..)
            .map(ShardId)
            .zip(before.rows().iter().zip(after.rows()))
        {
            let Some(new) = new.as_ref().filter(|new| old.as_ref() != Some(new)) else {
                continue;
            };
            let case = match old {
                None => Case::FirstOwner,
                Some(old) if old.fence != new.fence && new.claimed.is_some() => {
                    self.judge_claim(shard, old, new)
                }
                Some(old) => transition(old, new),
            };
            self.trace.count(case);
            let number = |node: &NodeRef| Process::number_of(&node.id) as u8;
            let standbys =
                [0, 1].map(|index| new.standbys.get(index).map(|standby| number(&standby.node)));
            self.trace.add(Fact::Row {
                shard: shard.0,
                change: case,
                owner: number(&new.owner),
                standbys,
            });
            if matches!(case, Case::FirstOwner | Case::StateLost) {
                self.trace.add(Fact::StartedEmpty {
                    shard: shard.0,
                    fence: new.fence.0,
                });
            }
        }
    }

    /// A claim drops the standbys. One from a log must not drop a standby that has more.
    fn judge_claim(&mut self, shard: ShardId, old: &Row, new: &Row) -> Case {
        let at = Process::number_of(&new.owner.id);
        let saved = self.slots[at].checkpoint.iter().flat_map(|(_, kept)| kept);
        let is_saved = saved.into_iter().any(|kept| kept.shard == shard);
        let running = old.in_sync().find_map(|standby| self.place_of(standby));
        let answers = |other: &usize| {
            self.slots[*other].pause.is_none() && self.network.connected(at as u8, *other as u8)
        };
        // Until the owner knows of a standby, it acknowledges with one copy.
        let known = self
            .agreement
            .state(self.slots[at].applied)
            .cluster
            .rows()
            .get(usize::from(shard.0));
        let is_known = known
            .and_then(Option::as_ref)
            .is_some_and(|known| known.version >= old.version);
        if let Some(standby) = running.filter(|other| !is_saved && is_known && answers(other)) {
            self.trace.add(Fact::StandbyIgnored {
                shard: shard.0,
                standby: standby as u8,
            });
        }
        match (is_saved, running) {
            (true, None) => Case::CheckpointClaimed,
            (true, Some(_)) => Case::CheckpointClaimedBesideStandby,
            (false, None) => Case::LogClaimed,
            (false, Some(_)) => Case::LogClaimedBesideSilentStandby,
        }
    }

    /// Records which gateways are declared dead, and whether they were running all the
    /// time.
    pub(super) fn record_deaths(&mut self, command: &Command) {
        let Command::GatewaysGone(gateways) = command else {
            return;
        };
        let gone = Arc::clone(self.agreement.last().cluster.gone());
        for gateway in gateways.iter().filter(|gateway| !gone.contains(gateway)) {
            let number = gateway.id.as_str()[1..].parse().expect("a number");
            self.trace.add(Fact::Gone {
                gateway: number,
                incarnation: gateway.incarnation.0,
                needlessly: self.is_blameless(number, gateway),
            });
        }
    }

    /// Whether a gateway was silent only because of the bus.
    fn is_blameless(&self, number: u8, life: &GatewayRef) -> bool {
        let process = Process::Gateway(number);
        let at = self.network.index(process);
        let Program::Gateway(gateway) = &self.slots[at].program else {
            return false;
        };
        let lives = gateway.me() == Some(life);
        let since = self.lives_since[usize::from(number)];
        let from = self.now.0.saturating_sub(BLAMELESS.as_micros() as u64);
        let excuses = |fault: &Fault| match fault {
            Fault::Loss(_)
            | Fault::Reordering(..)
            | Fault::Delay(_)
            | Fault::Stragglers(_)
            | Fault::BusSplit { .. }
            | Fault::ShortQueues(_) => true,
            Fault::BusCut { process: of, .. } | Fault::LineLoss(of, _) => {
                *of == process || matches!(of, Process::Node(_))
            }
            Fault::Pause { process: of, .. } | Fault::Crash { process: of, .. } => *of == process,
            _ => false,
        };
        let mut windows = self.scenario.faults.iter();
        let is_excused = windows
            .any(|window| window.from <= self.now && window.to.0 >= from && excuses(&window.fault));
        lives && since.0 < from && !is_excused
    }
}

fn transition(old: &Row, new: &Row) -> Case {
    let restored = |row: &Row| {
        row.standbys
            .iter()
            .filter(|standby| standby.state == Replica::Restored)
            .count()
    };
    match new.fence != old.fence {
        true if !new.promoted => Case::StateLost,
        true if !old.is_in_sync(&new.owner) => Case::RestoredStandbyPromoted,
        true if new.standbys.is_empty() => Case::StandbyPromoted,
        true => Case::ShardMoved,
        false if restored(new) > restored(old) => Case::StandbyRestored,
        false if new.in_sync().any(|standby| !old.is_in_sync(standby)) => Case::StandbyAdded,
        false if new.standbys.len() < old.standbys.len() => Case::StandbyDropped,
        false => Case::OwnerConfirmed,
    }
}
