//! Faults at the moment of a decision. Random times would rarely hit such a moment.

use std::collections::BTreeSet;
use std::time::Duration;

use node_core::cluster::{Assignment, AssignmentKind, Cluster, Command};
use proto::id::NodeRef;

use super::{Event, World};
use crate::faults::Fault;

impl World {
    /// Kills the next owners of moving shards, and restarts standbys that are promoted although the
    /// owner is running. These are back before others notice.
    pub(super) fn strike_next_owners(&mut self, command: &Command) {
        let Command::Assign(assignments) = command else {
            return;
        };
        let rows = self.agreement.last().cluster.rows();
        let victims = assignments.iter().filter_map(|assignment| {
            let AssignmentKind::Promote { keep } = &assignment.how else {
                return None;
            };
            let owner = &rows.get(usize::from(assignment.shard.0))?.as_ref()?.owner;
            self.place_of(owner)
                .filter(|at| self.slots[*at].pause.is_none())?;
            Some((self.place_of(&assignment.owner)?, keep.is_some()))
        });
        for (at, is_planned) in victims.collect::<BTreeSet<_>>() {
            let life = self.slots[at].life;
            let strikes = self.strikes(|fault| match (fault, is_planned) {
                (Fault::KillsNextOwners(permille), true)
                | (Fault::RestartsPromoted(permille), false) => permille,
                _ => 0,
            });
            if strikes {
                let (us_max, event) = if is_planned {
                    (80_000, Event::Die(at, life))
                } else {
                    (10_000, Event::Blink(at, life))
                };
                let soon = self.soon(0, us_max);
                self.schedule(soon, event);
            }
        }
    }

    /// Ends an incarnation of a process and starts the next one at once.
    pub(super) fn blink(&mut self, at: usize, life: u32) {
        if self.slots[at].life == life {
            self.end(at);
            let soon = self.soon(1_000, 20_000);
            self.schedule(soon, Event::Start(at));
        }
    }

    /// Pauses the node whose command is committed now.
    pub(super) fn strike_proposer(&mut self, at: usize) {
        let strikes = self.strikes(|fault| {
            if let Fault::PausesProposers(permille) = fault {
                permille
            } else {
                0
            }
        });
        if strikes && self.slots[at].pause.is_none() {
            self.pause(at);
            let later = self.soon(600_000, 2_000_000).min(self.scenario.faults_end);
            self.schedule(later, Event::Wake(at, self.slots[at].life));
        }
    }

    /// Lets paused nodes continue when their shards are given up. Returns how much longer the command
    /// takes to be committed.
    pub(super) fn wake_given_up(
        &mut self,
        cluster: &Cluster,
        assignments: &[Assignment],
    ) -> Duration {
        let rows = assignments
            .iter()
            .filter_map(|assignment| cluster.rows()[usize::from(assignment.shard.0)].as_ref());
        let owners: BTreeSet<&NodeRef> = rows
            .flat_map(|row| row.earlier.iter().chain([&row.owner]))
            .collect();
        let mut delay = Duration::ZERO;
        for owner in owners {
            let Some(at) = self.place_of(owner) else {
                continue;
            };
            let slot = &self.slots[at];
            let wakes = |fault| matches!(fault, Fault::Pause { process, wakes: true, .. } if process == slot.process);
            if slot.pause.is_some() && self.open_faults().any(wakes) {
                let (life, soon) = (slot.life, self.soon(0, 10_000));
                self.schedule(soon, Event::Wake(at, life));
                delay = Duration::from_millis(self.random.between(100, 600));
            }
        }
        delay
    }

    /// A paused process continues in its incarnation. It learns of new decisions some time
    /// later, and possibly of earlier ones at once.
    pub(super) fn go_on(&mut self, at: usize, life: u32) {
        self.resume(at, life);
        if self.random.chance(800) {
            self.catch_up(at);
        }
        let later = self.soon(500, 800_000);
        if self.slots[at].life == life {
            self.slots[at].deaf_until = later;
            self.schedule(later, Event::CatchUp(at));
        }
    }

    /// Draws with the highest rate per thousand among the present faults.
    fn strikes(&mut self, permille: impl Fn(Fault) -> u32) -> bool {
        let permille = self.open_faults().map(permille).max().unwrap_or(0);
        self.random.chance(permille)
    }
}
