//! Faults at the moment of a decision. Random times would rarely hit such a moment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use node_core::cluster::{Assignment, AssignmentKind, Command};
use proto::id::NodeRef;

use super::{Event, FAULTS_END, World};
use crate::faults::Profile;
use crate::mistakes::Mistake;
use crate::random::Random;

/// The rates of these faults, per thousand moments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// A node that is promoted although the owner is running ends, and is back at once.
    promotions: u32,
    /// The node that has proposed a command pauses when the command is committed.
    decisions: u32,
    /// A paused node continues when its shards are about to be reassigned.
    surrenders: u32,
}

impl Timing {
    /// Draws the rates.
    pub(super) fn draw(random: &mut Random, profile: Profile) -> Self {
        let crashes = matches!(profile, Profile::Crashes | Profile::Everything);
        let pauses = matches!(profile, Profile::Pauses | Profile::Everything);
        let mut rate = |may, rates: [u32; 3]| if may { *random.pick(&rates) } else { 0 };
        Self {
            promotions: rate(crashes, [0, 500, 1_000]),
            decisions: rate(pauses, [0, 20, 100]),
            surrenders: rate(pauses, [500, 1_000, 1_000]),
        }
    }
}

impl World {
    /// Restarts some standbys that are promoted although the owner is running. They are
    /// back before others notice.
    pub(super) fn strike_promoted(&mut self, command: &Command) {
        let Command::Assign(assignments) = command else {
            return;
        };
        let rows = &Arc::clone(&self.agreement.last().cluster);
        let owner_lives = |assignment: &Assignment| {
            let row = rows.rows().get(usize::from(assignment.shard.0));
            let row = row.and_then(Option::as_ref);
            row.and_then(|row| self.place_of(&row.owner))
                .is_some_and(|at| self.slots[at].pause.is_none())
        };
        let is_promotion =
            |a: &&Assignment| matches!(a.how, AssignmentKind::Promote { keep: None });
        let promoted = assignments.iter().filter(is_promotion);
        if self.options.mistake == Some(Mistake::GrantedMeanwhile) {
            return promoted.for_each(|assignment| self.pause_beyond_lease(&assignment.owner));
        }
        let promoted = promoted.filter(|assignment| owner_lives(assignment));
        let promoted: BTreeSet<&NodeRef> = promoted.map(|a| &a.owner).collect();
        for owner in promoted {
            if let Some(at) = self.place_of(owner)
                && self.strikes(self.timing.promotions)
            {
                let soon = self.soon(0, 10_000);
                self.schedule(soon, Event::Blink(at, self.slots[at].life));
            }
        }
    }

    /// Pauses a new owner before it has a standby, so that its shards are given up. Only then can
    /// a lease be granted during a reassignment, and few seeds have such a pause by chance.
    fn pause_beyond_lease(&mut self, owner: &NodeRef) {
        let later = self.soon(5_000_000, 6_000_000);
        let has_pause = self.slots.iter().any(|slot| slot.pause.is_some());
        if let Some(at) = self.place_of(owner)
            && !has_pause
            && later < FAULTS_END
        {
            self.pause(at);
            self.schedule(later, Event::Wake(at, self.slots[at].life));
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

    /// Pauses the node whose command is committed now, with some probability.
    pub(super) fn strike_proposer(&mut self, at: usize) {
        let paused = self.slots[at].pause.is_some();
        let later = self.soon(600_000, 2_000_000);
        if !paused && later < FAULTS_END && self.strikes(self.timing.decisions) {
            self.pause(at);
            self.schedule(later, Event::Wake(at, self.slots[at].life));
        }
    }

    /// Lets paused nodes continue when their shards are reassigned. Returns whether any
    /// does. The command then takes a while to be committed, and longer to be applied.
    pub(super) fn wake_given_up(&mut self, given_up: &BTreeSet<NodeRef>) -> bool {
        let mut wakes = false;
        for node in given_up {
            if let Some(at) = self.place_of(node)
                && self.slots[at].pause.is_some()
                && self.strikes(self.timing.surrenders)
            {
                wakes = true;
                let soon = self.soon(0, 10_000);
                self.schedule(soon, Event::Wake(at, self.slots[at].life));
            }
        }
        wakes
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

    fn strikes(&mut self, rate: u32) -> bool {
        // The process must be back when the faults end.
        let is_early = self.now + Duration::from_secs(1) < FAULTS_END;
        rate > 0 && is_early && self.random.chance(rate)
    }
}
