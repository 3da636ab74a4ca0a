//! The uplinks of all shards, each with the members that it states.

use std::collections::BTreeSet;

use proto::message::{NoMembersExcept, Request};
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::effect::Effect;
use super::owners::{Owners, Route};
use super::presence::Members;
use crate::uplink::{Answer, Uplink};

#[derive(Debug)]
pub(super) struct Uplinks {
    shards: Vec<ShardUplink>,
    /// Contains all shards with unanswered requests. Ticks visit only these.
    busy: BTreeSet<ShardId>,
    member_bytes: usize,
}

#[derive(Debug)]
struct ShardUplink {
    uplink: Uplink,
    members: Members,
}

impl Uplinks {
    pub(super) fn new(shards: u16) -> Self {
        let shards = (0..shards).map(|shard| ShardUplink {
            uplink: Uplink::new(ShardId(shard)),
            members: Members::default(),
        });
        Self {
            shards: shards.collect(),
            busy: BTreeSet::new(),
            member_bytes: 0,
        }
    }

    pub(super) fn members(&self, shard: ShardId) -> &Members {
        &self.shards[usize::from(shard.0)].members
    }

    /// The memory of unanswered statements, and of members whose clients are gone.
    pub(super) fn member_bytes(&self) -> usize {
        self.member_bytes
    }

    /// Changes an uplink or its members, and sends what the window has room for.
    pub(super) fn change<T>(
        &mut self,
        now: Timestamp,
        route: &Route,
        effects: &mut Vec<Effect>,
        change: impl FnOnce(&mut Uplink, &mut Members) -> T,
    ) -> T {
        let ShardUplink { uplink, members } = &mut self.shards[usize::from(route.shard.0)];
        let was_idle = uplink.is_idle();
        self.member_bytes -= uplink.statement_bytes() + members.departed_bytes();
        let result = change(uplink, members);
        members.continue_restating(uplink, route.fence);
        self.member_bytes += uplink.statement_bytes() + members.departed_bytes();
        uplink.send(now, route.fence, sender(route, effects));
        if was_idle && !uplink.is_idle() {
            self.busy.insert(route.shard);
        }
        debug_assert!(
            uplink.is_idle() || self.busy.contains(&route.shard),
            "ticks visit each uplink with requests"
        );
        result
    }

    /// Sends everything unanswered to a new owner, and then all members.
    pub(super) fn change_owner(
        &mut self,
        now: Timestamp,
        route: &Route,
        effects: &mut Vec<Effect>,
    ) {
        self.uplink(route)
            .resend(now, route.fence, sender(route, effects));
        self.change(now, route, effects, |_, members| members.restate());
    }

    /// The owner misses the requests from `expected` on.
    pub(super) fn fill_hole(
        &mut self,
        now: Timestamp,
        route: &Route,
        expected: u64,
        effects: &mut Vec<Effect>,
    ) {
        self.uplink(route)
            .fill_hole(now, route.fence, expected, sender(route, effects));
    }

    /// The owner does not know its role yet.
    pub(super) fn hurry(&mut self, now: Timestamp, route: &Route) {
        self.uplink(route).hurry(now);
    }

    /// Repeats unanswered requests. Returns the answers for publishes whose deadline has passed.
    pub(super) fn tick(
        &mut self,
        now: Timestamp,
        owners: &Owners,
        effects: &mut Vec<Effect>,
    ) -> Vec<Answer> {
        let mut answers = Vec::new();
        self.busy.retain(|shard| {
            let (uplink, route) = (
                &mut self.shards[usize::from(shard.0)].uplink,
                &owners[*shard],
            );
            uplink.tick(now, route.fence, &mut answers, sender(route, effects));
            !uplink.is_idle()
        });
        answers
    }

    /// Begins new sequences for a new incarnation of this gateway, and states all members.
    /// Returns the answers for the publishes that were sent.
    pub(super) fn begin_life(
        &mut self,
        now: Timestamp,
        owners: &Owners,
        effects: &mut Vec<Effect>,
    ) -> Vec<Answer> {
        let mut answers = Vec::new();
        for route in owners.iter() {
            self.change(now, route, effects, |uplink, members| {
                uplink.begin_life(&mut answers);
                members.begin_life();
            });
        }
        answers
    }

    /// The request that informs a node about the shards without members.
    pub(super) fn greeting(&self) -> Request {
        let shards = (0..self.shards.len() as u16).map(ShardId);
        let except = shards
            .filter(|shard| self.members(*shard).has_stated())
            .collect();
        Request::NoMembersExcept(NoMembersExcept { except })
    }

    fn uplink(&mut self, route: &Route) -> &mut Uplink {
        &mut self.shards[usize::from(route.shard.0)].uplink
    }
}

fn sender(route: &Route, effects: &mut Vec<Effect>) -> impl FnMut(Request) {
    |request| effects.push(route.request(request))
}
