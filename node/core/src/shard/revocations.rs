//! The [revocations](proto::revocation) of the users whose channels belong to a shard.
//!
//! They are apart from the channels, so that nothing that ends a channel's state ends them, and they
//! are replicated whatever its namespace says. None is dropped early: at the limit, the owner refuses
//! further users.
//!
//! Each is sent with its remaining lifetime, because the clocks of machines differ. Revisions of
//! different owners are unrelated, so a gateway sends a new owner a digest of its copy.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::revocation::{self, Revocation, RevocationState, UserRevocation};
use proto::time::{Timestamp, UnixTime};

use crate::budget::{Account, Kind, Usage};

/// Most revocations in a shard. Each gateway has those of all shards.
const REVOCATIONS_MAX: usize = 512;

/// The memory of a revocation state without its names.
const ENTRY_BYTES: usize = 192;

/// The revocations of a shard.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    users: BTreeMap<ChannelKey, Entry>,
    /// Counts the changes at this process.
    revision: u64,
    digest: u64,
    next_expiry: Option<Timestamp>,
    usage: Usage,
}

/// The revocation state of one user.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) revocation_state: RevocationState,
    /// The revision of its latest change.
    pub(super) revision: u64,
    pub(super) changed_at: Timestamp,
    expires_at: Timestamp,
}

impl Revocations {
    pub(super) fn get(&self, user: &ChannelKey) -> Option<Entry> {
        self.users.get(user).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn usage(&self) -> &Usage {
        &self.usage
    }

    /// The revocation state of a user after a change. `None`: there is no room. An app gets at most as many
    /// revocations as stay free, so it cannot take all the room of the others.
    pub(super) fn after(
        &self,
        now: Timestamp,
        wall: UnixTime,
        user: ChannelKey,
        change: Revocation,
    ) -> Option<UserRevocation> {
        let known = self.get(&user);
        let of_app = || self.users.keys().filter(|key| key.app == user.app).count();
        if known.is_none() && self.users.len() + of_app() >= REVOCATIONS_MAX {
            return None;
        }
        let before = known
            .map(|entry| entry.revocation_state)
            .unwrap_or_default();
        let revocation_state = before.with(change);
        // A gateway keeps a block until its first end, and may ask for the changes only then.
        let earlier = known.map_or(Duration::ZERO, |entry| entry.expires_at.since(now));
        Some(UserRevocation {
            user,
            revocation_state,
            keep_ms: revocation_state.keep(wall).max(earlier).as_millis() as u64,
        })
    }

    /// Replaces the revocations of some users.
    pub(super) fn insert(
        &mut self,
        now: Timestamp,
        users: impl IntoIterator<Item = UserRevocation>,
    ) {
        for UserRevocation {
            user,
            revocation_state,
            keep_ms,
        } in users
        {
            self.revision += 1;
            let entry = Entry {
                revocation_state,
                revision: self.revision,
                changed_at: now,
                expires_at: now + Duration::from_millis(keep_ms),
            };
            self.users.insert(user, entry);
        }
        self.summarize();
    }

    /// The revocations that have changed after a revision, in the order of their revisions.
    pub(super) fn since(&self, now: Timestamp, revision: u64) -> Vec<(u64, UserRevocation)> {
        if revision >= self.revision {
            return Vec::new();
        }
        let all = self.users.iter();
        let changed = all.filter(|(_, entry)| entry.revision > revision);
        let mut changed = Vec::from_iter(changed.map(|(user, entry)| {
            let piece = UserRevocation {
                user: user.clone(),
                revocation_state: entry.revocation_state,
                keep_ms: entry.expires_at.since(now).as_millis() as u64,
            };
            (entry.revision, piece)
        }));
        changed.sort_unstable_by_key(|(revision, _)| *revision);
        changed
    }

    /// Drops the revocations that have had no effect for a while.
    pub(super) fn expire(&mut self, now: Timestamp) {
        if self.next_expiry.is_some_and(|at| at <= now) {
            self.users.retain(|_, entry| now < entry.expires_at);
            self.summarize();
        }
    }

    /// The memory of all revocations, without trusting any counter.
    pub(super) fn recount(&self, usage: &mut Usage) {
        for user in self.users.keys() {
            let names = user.app.as_str().len() + user.channel.as_str().len();
            usage.add(
                Some(&user.app),
                &Account::of(Kind::Keys, ENTRY_BYTES + names),
            );
        }
    }

    fn summarize(&mut self) {
        let all = self.users.iter();
        self.digest = revocation::digest(all.map(|(user, entry)| (user, entry.revocation_state)));
        self.next_expiry = self.users.values().map(|entry| entry.expires_at).min();
        let mut usage = Usage::default();
        self.recount(&mut usage);
        self.usage = usage;
    }
}
