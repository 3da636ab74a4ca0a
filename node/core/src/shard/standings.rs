//! The [standings](proto::standing) of the users whose channels belong to a shard.
//!
//! They are apart from the channels, so that nothing that ends a channel's state ends them, and they
//! are replicated whatever its namespace says. None is dropped early: at the limit, the owner refuses
//! further users.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::standing::{self, Revocation, Standing, UserStanding};
use proto::time::{Timestamp, UnixTime};

use crate::budget::{Account, Kind, Usage};

/// Most standings in a shard. Each gateway has those of all shards.
const STANDINGS_MAX: usize = 512;

/// The memory of a standing without its names.
const ENTRY_BYTES: usize = 192;

/// The standings of a shard.
#[derive(Debug, Default)]
pub(super) struct Standings {
    users: BTreeMap<ChannelKey, Entry>,
    /// Counts the changes at this process.
    revision: u64,
    digest: u64,
    next_expiry: Option<Timestamp>,
    usage: Usage,
}

/// The standing of one user.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) standing: Standing,
    /// The revision of its latest change.
    pub(super) revision: u64,
    pub(super) changed_at: Timestamp,
    expires_at: Timestamp,
}

impl Standings {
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

    /// The standing of a user after a change. `None`: there is no room. An app gets at most as many
    /// standings as stay free, so it cannot take all the room of the others.
    pub(super) fn after(
        &self,
        (now, wall): (Timestamp, UnixTime),
        user: ChannelKey,
        change: Revocation,
    ) -> Option<UserStanding> {
        let known = self.get(&user);
        let of_app = || self.users.keys().filter(|key| key.app == user.app).count();
        if known.is_none() && self.users.len() + of_app() >= STANDINGS_MAX {
            return None;
        }
        let before = known.map(|entry| entry.standing).unwrap_or_default();
        let standing = before.with(change);
        // A gateway keeps a block until its first end, and may ask for the changes only then.
        let earlier = known.map_or(Duration::ZERO, |entry| entry.expires_at.since(now));
        Some(UserStanding {
            user,
            standing,
            keep_ms: standing.keep(wall).max(earlier).as_millis() as u64,
        })
    }

    /// Replaces the standings of some users.
    pub(super) fn insert(&mut self, now: Timestamp, users: impl IntoIterator<Item = UserStanding>) {
        for UserStanding {
            user,
            standing,
            keep_ms,
        } in users
        {
            self.revision += 1;
            let entry = Entry {
                standing,
                revision: self.revision,
                changed_at: now,
                expires_at: now + Duration::from_millis(keep_ms),
            };
            self.users.insert(user, entry);
        }
        self.summarize();
    }

    /// The standings that have changed after a revision, in the order of their revisions.
    pub(super) fn since(&self, now: Timestamp, revision: u64) -> Vec<(u64, UserStanding)> {
        if revision >= self.revision {
            return Vec::new();
        }
        let all = self.users.iter();
        let changed = all.filter(|(_, entry)| entry.revision > revision);
        let mut changed = Vec::from_iter(changed.map(|(user, entry)| {
            let piece = UserStanding {
                user: user.clone(),
                standing: entry.standing,
                keep_ms: entry.expires_at.since(now).as_millis() as u64,
            };
            (entry.revision, piece)
        }));
        changed.sort_unstable_by_key(|(revision, _)| *revision);
        changed
    }

    /// Drops the standings that have had no effect for a while.
    pub(super) fn expire(&mut self, now: Timestamp) {
        if self.next_expiry.is_some_and(|at| at <= now) {
            self.users.retain(|_, entry| now < entry.expires_at);
            self.summarize();
        }
    }

    /// The memory of all standings, without trusting any counter.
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
        self.digest = standing::digest(all.map(|(user, entry)| (user, entry.standing)));
        self.next_expiry = self.users.values().map(|entry| entry.expires_at).min();
        let mut usage = Usage::default();
        self.recount(&mut usage);
        self.usage = usage;
    }
}
