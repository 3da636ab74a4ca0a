//! Keeps the gateway's copy of all [revocations](proto::revocation), and its leases on them.
//!
//! A lease is taken only together with all changes before it. A change is confirmed only when all
//! workers have applied it. The end of a lease is in the snapshot before the edge handles anything
//! later, so the workers learn of it before any publication that could follow a missed revocation.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::NodeId;
use proto::message::{
    CopyRevocations, KnownRevocations, RenewLeases, RenewedLeases, Request, RevocationChanges,
    ShardSet,
};
use proto::revocation::{self, LEASE};
use proto::shard::{Fence, ShardId, Sharding};
use proto::time::{Timestamp, UnixTime};

use super::effect::Effect;
use super::owners::{Owners, Route};
use crate::revocations::{Revocations, ShardRevocations};
use crate::workers::WorkerId;

/// The age at which a lease is renewed.
const RENEW_AFTER: Duration = Duration::from_secs(1);
/// How often the leases that are due are asked for, together.
const ROUND: Duration = Duration::from_millis(250);
/// If the wall clock gains this much, the machine may have been paused with its boot-time clock.
const CLOCK_JUMP: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct Copying {
    snapshot: Arc<Revocations>,
    /// By shard. Empty while no copy is wanted.
    shards: Vec<Progress>,
    /// By worker, the number of the last snapshot that it has applied.
    applied: Vec<u64>,
    /// Revisions that wait for the workers, with the number of their snapshot. The mailboxes of the
    /// workers bound them.
    unapplied: VecDeque<(u64, ShardId, Fence, u64)>,
    /// The latest reading of both clocks.
    clock: Option<(Timestamp, UnixTime)>,
    /// Requests that were sent earlier grant no lease.
    valid_from: Option<Timestamp>,
    /// No lease ends earlier.
    next_end: Option<Timestamp>,
    next_round: Option<Timestamp>,
}

/// How far the copy of one shard has come.
#[derive(Debug, Default)]
struct Progress {
    /// The fence of the owner that has last answered, and the revision that is copied.
    copied: Option<(Fence, u64)>,
    /// The revision that all workers have applied.
    applied: u64,
    /// When each revocation state is dropped, and the fence of the last owner that had it.
    kept: BTreeMap<ChannelKey, (Timestamp, Fence)>,
    /// No revocation state is dropped earlier.
    next_expiry: Option<Timestamp>,
}

impl Copying {
    pub(super) fn snapshot(&self) -> &Arc<Revocations> {
        &self.snapshot
    }

    pub(super) fn is_on(&self) -> bool {
        !self.shards.is_empty()
    }

    pub(super) fn set_workers(&mut self, workers: usize) {
        self.applied = vec![0; workers];
    }

    /// `sharding`: `None` until the cluster has format 3. `is_wanted`: an app is revocable.
    pub(super) fn configure(
        &mut self,
        now: Timestamp,
        sharding: Option<Sharding>,
        is_wanted: bool,
    ) {
        let count = sharding.filter(|_| is_wanted).map_or(0, |it| it.count);
        if (sharding, usize::from(count)) == (self.snapshot.sharding, self.shards.len()) {
            return;
        }
        let empty = ShardRevocations {
            users: Arc::default(),
            until: now,
            has_lapsed: true,
        };
        self.shards = (0..count).map(|_| Progress::default()).collect();
        (self.valid_from, self.next_end, self.next_round) = (Some(now), None, None);
        self.unapplied.clear();
        let snapshot = self.change();
        (snapshot.sharding, snapshot.shards) = (sharding, vec![empty; count.into()]);
    }

    /// Takes a reading of both clocks, and voids all leases if the machine may have been paused.
    pub(super) fn set_clock(&mut self, now: Timestamp, wall: UnixTime) {
        let earlier = self.clock.replace((now, wall));
        if earlier.is_some_and(|(at, then)| wall.since(then) > now.since(at) + CLOCK_JUMP)
            && self.is_on()
        {
            (self.valid_from, self.next_round) = (Some(now), None);
            for shard in &mut self.change().shards {
                (shard.until, shard.has_lapsed) = (shard.until.min(now), true);
            }
        }
    }

    /// Notes the leases that have ended. It precedes each input.
    pub(super) fn end_leases(&mut self, now: Timestamp) {
        if self.next_end.is_none_or(|at| now < at) {
            return;
        }
        let has_ended = |shard: &ShardRevocations| !shard.has_lapsed && shard.until <= now;
        if self.snapshot.shards.iter().any(has_ended) {
            for shard in &mut self.change().shards {
                shard.has_lapsed |= has_ended(shard);
            }
        }
        let leased = self.snapshot.shards.iter().filter(|it| !it.has_lapsed);
        self.next_end = leased.map(|shard| shard.until).min();
    }

    /// Renews the leases that are due. From format 4 on, one request renews all leases of an owner. A
    /// shard that it has left out is asked by itself.
    pub(super) fn tick(
        &mut self,
        now: Timestamp,
        format: Format,
        owners: &Owners,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_on() || self.next_round.is_some_and(|at| now < at) {
            return;
        }
        self.next_round = Some(now + ROUND);
        let mut together = BTreeMap::<&NodeId, (ShardSet, bool)>::new();
        for ((route, shard), progress) in owners.iter().zip(&self.snapshot.shards).zip(&self.shards)
        {
            let age = LEASE.saturating_sub(shard.until.since(now));
            let is_copied = progress.copied.is_some_and(|(of, _)| of == route.fence);
            if format >= Format::Four && is_copied && age < RENEW_AFTER + ROUND * 3 / 2 {
                let (shards, is_due) = together.entry(&route.owner.id).or_default();
                shards.insert(route.shard);
                *is_due |= age + ROUND / 2 >= RENEW_AFTER;
            } else if age >= RENEW_AFTER {
                self.ask(now, route, effects);
            }
        }
        for (node, (shards, _)) in together.into_iter().filter(|(_, (_, is_due))| *is_due) {
            let asked_at = now.0;
            effects.push(Effect::Request {
                node: node.clone(),
                request: Request::Renew(RenewLeases { shards, asked_at }),
            });
        }
    }

    /// Takes renewed leases, if all copies are of the owners that have granted them.
    pub(super) fn renewed(&mut self, now: Timestamp, renewed: &RenewedLeases) {
        let asked_at = Timestamp(renewed.asked_at);
        let copied = renewed.shards.iter().filter_map(|shard| {
            let (fence, _) = self.shards.get(usize::from(shard.0))?.copied?;
            Some((shard, fence))
        });
        let copied = Vec::from_iter(copied);
        if asked_at <= now
            && Some(asked_at) >= self.valid_from
            && RenewedLeases::of(renewed.asked_at, copied.iter().copied()) == *renewed
        {
            for (shard, fence) in copied {
                self.renew(now, usize::from(shard.0), fence, asked_at + LEASE);
            }
        }
    }

    /// Asks the owner of a shard for its changes and for a lease, and confirms what is applied.
    pub(super) fn ask(&self, now: Timestamp, route: &Route, effects: &mut Vec<Effect>) {
        let at = usize::from(route.shard.0);
        let Some(progress) = self.shards.get(at) else {
            return;
        };
        let (known, applied) = match progress.copied {
            Some((fence, revision)) if fence == route.fence => {
                (KnownRevocations::Revision(revision), progress.applied)
            }
            _ => {
                let users = self.snapshot.shards[at].users.iter();
                let digest = revocation::digest(
                    users.map(|(user, revocation_state)| (user, *revocation_state)),
                );
                (KnownRevocations::Digest(digest), 0)
            }
        };
        effects.push(route.request(Request::Revocations(CopyRevocations {
            shard: route.shard,
            fence: route.fence,
            known,
            applied,
            asked_at: now.0,
        })));
    }

    /// Takes changes from the present owner of their shard.
    pub(super) fn receive(
        &mut self,
        now: Timestamp,
        owners: &Owners,
        changes: RevocationChanges,
        effects: &mut Vec<Effect>,
    ) {
        let RevocationChanges {
            shard,
            fence,
            since,
            revision,
            has_more,
            asked_at,
            ..
        } = changes;
        let at = usize::from(shard.0);
        let asked_at = asked_at.map(Timestamp).filter(|asked_at| *asked_at <= now);
        let is_outdated = asked_at.is_some_and(|asked_at| Some(asked_at) < self.valid_from);
        let Some(progress) = self.shards.get(at).filter(|_| !is_outdated) else {
            return;
        };
        let copied = progress.copied.filter(|(of, _)| *of == fence);
        let copied = copied.map(|(_, revision)| revision);
        let continues = match since {
            Some(since) => since <= copied.unwrap_or(0),
            None => copied.is_none_or(|copied| revision <= copied),
        };
        if !continues {
            return self.ask(now, &owners[shard], effects);
        }
        let is_new = copied < Some(revision);
        if is_new {
            self.insert(now, changes, copied.is_none());
        }
        if has_more && is_new {
            self.ask(now, &owners[shard], effects);
        } else if let Some(asked_at) = asked_at.filter(|_| !has_more) {
            self.renew(now, at, fence, asked_at + LEASE);
        }
        self.confirm(now, owners, effects);
    }

    /// A worker has applied the snapshot with this number.
    pub(super) fn set_applied(&mut self, worker: WorkerId, number: u64) {
        if let Some(applied) = self.applied.get_mut(usize::from(worker.0)) {
            *applied = number;
        }
    }

    /// Tells the owners of the changes that all workers have applied.
    pub(super) fn confirm(&mut self, now: Timestamp, owners: &Owners, effects: &mut Vec<Effect>) {
        let applied = self.applied.iter().copied().min().unwrap_or(u64::MAX);
        while let Some((_, shard, fence, revision)) =
            (self.unapplied).pop_front_if(|(number, ..)| *number <= applied)
        {
            let progress = &mut self.shards[usize::from(shard.0)];
            if progress.copied.is_some_and(|(of, _)| of == fence) {
                progress.applied = revision;
                self.ask(now, &owners[shard], effects);
            }
        }
    }

    /// `is_first`: these are the first changes from this owner.
    fn insert(&mut self, now: Timestamp, changes: RevocationChanges, is_first: bool) {
        let (at, fence) = (usize::from(changes.shard.0), changes.fence);
        let progress = &mut self.shards[at];
        progress.copied = Some((fence, changes.revision));
        if is_first {
            // The next lease drops what this owner lacks.
            (progress.applied, progress.next_expiry) = (0, Some(now));
        }
        if changes.since.is_none() {
            progress.kept.values_mut().for_each(|(_, of)| *of = fence);
        }
        for user in &changes.users {
            let expires_at = now + Duration::from_millis(user.keep_ms);
            progress.kept.insert(user.user.clone(), (expires_at, fence));
            let earliest = progress.next_expiry.map(|at| at.min(expires_at));
            progress.next_expiry = earliest.or(Some(expires_at));
        }
        if !changes.users.is_empty() {
            let users = changes
                .users
                .into_iter()
                .map(|it| (it.user, it.revocation_state));
            Arc::make_mut(&mut self.change().shards[at].users).extend(users);
        }
        if changes.revision > 0 {
            let number = self.snapshot.number;
            (self.unapplied).push_back((number, changes.shard, fence, changes.revision));
        }
    }

    /// The copy of a shard is complete, and valid until then.
    fn renew(&mut self, now: Timestamp, at: usize, fence: Fence, until: Timestamp) {
        let progress = &mut self.shards[at];
        let mut dropped = Vec::new();
        if progress.next_expiry.is_some_and(|at| at <= now) {
            let kept = &mut progress.kept;
            dropped.extend(kept.extract_if(.., |_, (at, of)| *at <= now || *of != fence));
            progress.next_expiry = kept.values().map(|(at, _)| *at).min();
        }
        let snapshot = self.change();
        let (wall, shard) = (snapshot.wall(now), &mut snapshot.shards[at]);
        for (user, _) in dropped {
            let revocation_state = Arc::make_mut(&mut shard.users).remove(&user);
            snapshot.lost += usize::from(revocation_state.is_some_and(|it| it.has_effect(wall)));
        }
        if now < until {
            (shard.until, shard.has_lapsed) = (shard.until.max(until), false);
            self.next_end = Some(self.next_end.map_or(until, |at| at.min(until)));
        }
    }

    /// The next snapshot. The last one is copied if the driver has passed it on.
    fn change(&mut self) -> &mut Revocations {
        let snapshot = Arc::make_mut(&mut self.snapshot);
        snapshot.number += 1;
        snapshot.clock = self.clock;
        snapshot
    }
}
