//! The backend and the clients of the app that revokes tokens.

use std::time::Duration;

use gateway_core::workers::WorkerId;

use super::{Event, Program, Slot, World};
use crate::client::visitor::{self, Visit};
use crate::clock::Moment;
use crate::features::Feature;
use crate::gateway::{ClientInput, RevocableInput, WORKERS};
use crate::trace::{Call, Change, Credential, Protocol, RevocationFact, User};

const USERS: u64 = 5;

impl World {
    pub(super) fn begin_revoking(&mut self) {
        if self.scenario.features.has(Feature::Revocation) {
            self.schedule(Moment::ms(1_000), Event::Revocable);
        }
    }

    /// A client or the backend acts.
    pub(super) fn use_revocable_app(&mut self) {
        if self.healing.is_some() {
            return;
        }
        let next = self.soon(0, 120_000);
        self.schedule(next, Event::Revocable);
        let Some(at) = self
            .open_gateway()
            .filter(|at| !self.is_machine_paused(*at))
        else {
            return;
        };
        let (user, now) = (self.random.below(USERS) as User, visitor::time(self.now));
        let credential = Credential {
            user,
            issued_at: now.secs() - self.random.pick(&[0, 0, 0, 2, 10, 60]),
        };
        let worker = WorkerId(self.random.index(WORKERS) as u8);
        let input = match self.random.below(100) {
            0..20 => RevocableInput::Visit(worker, self.draw_visit(credential)),
            20..40 => RevocableInput::Speak(worker, self.next_number()),
            40..55 => RevocableInput::Publish(self.next_number(), Some(credential)),
            55..93 => RevocableInput::Publish(self.next_number(), None),
            93..97 => return self.call(at, user, Change::Revoke(now.secs() + 1)),
            97 => return self.call(at, user, Change::Block),
            _ => return self.call(at, user, Change::Unblock),
        };
        self.submit(at, ClientInput::Revocable(input));
    }

    /// A call is answered, so the backend publishes at once.
    pub(super) fn publish_after_answer(&mut self) {
        if let Some(at) = self.open_gateway() {
            let input = RevocableInput::Publish(self.next_number(), None);
            self.submit(at, ClientInput::Revocable(input));
        }
    }

    /// After the healing, each gateway must have its leases, and a call must be answered.
    pub(super) fn probe_revoking(&mut self) {
        if !self.scenario.features.has(Feature::Revocation) {
            return;
        }
        for slot in &self.slots {
            if let Program::Gateway(gateway) = &slot.program
                && gateway.has_lapsed()
            {
                self.trace
                    .add(RevocationFact::Lapsed(gateway.number).into());
            }
        }
        if let Some(at) = self.open_gateway() {
            self.call(at, 0, Change::Revoke(visitor::time(self.now).secs()));
        }
    }

    /// The promise begins when all gateways know of format 3.
    fn call(&mut self, at: usize, user: User, change: Change) {
        let lacks = |slot: &Slot| matches!(&slot.program, Program::Gateway(gateway) if gateway.lacks_format_3());
        if self.slots.iter().any(lacks) {
            return;
        }
        let call = Call {
            number: self.next_number(),
            user,
            shard: self
                .founding
                .sharding
                .shard_of(&visitor::channel_of(user))
                .0,
            change,
        };
        self.trace.add(RevocationFact::Requested(call).into());
        self.submit(at, ClientInput::Revocable(RevocableInput::Call(call)));
    }

    fn draw_visit(&mut self, credential: Credential) -> Visit {
        use Protocol::{Centrifuge, EventStream, Pusher};
        let stays = Duration::from_millis(self.random.between(100, 15_000));
        Visit {
            protocol: *self.random.pick(&[Pusher, Centrifuge, EventStream]),
            credential,
            rewinds: self.random.chance(500),
            until: (self.now + stays).min(self.scenario.faults_end),
        }
    }

    fn next_number(&mut self) -> u32 {
        self.revocable_number += 1;
        self.revocable_number
    }
}
