//! The results of publishes with an idempotency key, for as long as publishers may
//! repeat them.
//!
//! A publisher without an answer repeats its request. It arrives as a new publish, with
//! another sequence number and perhaps through another gateway, so the publish table
//! cannot recognise it; the key can. Only successful publishes are remembered. A refused
//! request may be repeated with the same key.
//!
//! No key is forgotten early. When there is no room for another one, publishes with a
//! new key are refused. The publisher can wait, or publish without a key.
//!
//! The log omits the keys of channels that are not durable. A key names only an epoch, so the owner
//! cannot tell that for a channel without history and subscribers, and keeps its key. A log that 0.2.0
//! has written can have the keys of all channels.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use proto::id::AppId;
use proto::message::{Digest, Idempotency};
use proto::position::{Epoch, Position};
use proto::quota::Quota;
use proto::time::Timestamp;

use super::record::KeyPiece;
use crate::budget::{Account, Kind, Usage};

/// How long a key is remembered.
pub const KEPT: Duration = Duration::from_secs(120);
/// Most bytes of the keys of one shard.
pub const BYTES_MAX: usize = 32 * 1_024 * 1_024;
/// Most bytes of one key, including the free room in tables that grow by doubling.
const ENTRY_BYTES: usize = 256;
/// Most keys of one shard: 1,092 per second.
pub const KEYS_MAX: usize = BYTES_MAX / ENTRY_BYTES;

/// The idempotency keys of one shard.
#[derive(Debug)]
pub struct Keys {
    known: HashMap<Digest, KeyEntry>,
    /// The keys in order of their age.
    order: VecDeque<(Timestamp, Digest)>,
    max: usize,
    usage: Usage,
}

#[derive(Debug)]
struct KeyEntry {
    body: Digest,
    first: FirstResult,
    /// `None`: the key has come from another process, which sends only digests.
    app: Option<AppId>,
}

impl KeyEntry {
    fn account() -> Account {
        let mut account = Account::of(Kind::Keys, ENTRY_BYTES);
        account.idempotency = ENTRY_BYTES;
        account
    }

    fn count(&self, usage: &mut Usage) {
        usage.add(self.app.as_ref(), &Self::account());
    }

    fn uncount(&self, usage: &mut Usage) {
        usage.change(self.app.as_ref(), &Self::account(), &Account::default());
    }
}

/// The result of the first publish. Without the fence, because a repeated request is
/// answered under the present one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FirstResult {
    /// The position of the publication.
    pub position: Position,
    /// Whether its channel is not replicated.
    pub is_unreplicated: bool,
}

/// What to do with a publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Perform it, then [`Keys::remember`] the result.
    New,
    /// It was performed before, with this result.
    Repeat(FirstResult),
    /// Refuse it: the key was used for another request.
    Mismatch,
    /// Refuse it: there is no room for the key.
    Full,
}

impl Default for Keys {
    fn default() -> Self {
        Self::with_room_for(KEYS_MAX)
    }
}

impl Keys {
    fn with_room_for(max: usize) -> Self {
        Self {
            known: HashMap::new(),
            order: VecDeque::new(),
            max,
            usage: Usage::default(),
        }
    }

    /// Decides on a publish.
    pub fn admit(&mut self, now: Timestamp, publish: &Idempotency) -> Admission {
        // Expired keys make room at once, not only at the next tick.
        self.expire(now, &mut Quota::default());
        match self.known.get(&publish.key) {
            Some(known) if known.body == publish.body => Admission::Repeat(known.first),
            Some(_) => Admission::Mismatch,
            None if self.known.len() >= self.max => Admission::Full,
            None => Admission::New,
        }
    }

    /// Remembers a result, unless the key already has one.
    pub fn remember(
        &mut self,
        now: Timestamp,
        publish: &Idempotency,
        first: FirstResult,
        app: Option<AppId>,
    ) {
        if let Entry::Vacant(free) = self.known.entry(publish.key) {
            let body = publish.body;
            free.insert(KeyEntry { body, first, app })
                .count(&mut self.usage);
            self.order.push_back((now, publish.key));
        }
    }

    /// Remembers a result that comes from the owner, in place of any other.
    pub fn replace(
        &mut self,
        now: Timestamp,
        publish: &Idempotency,
        now_known: FirstResult,
        app: Option<AppId>,
    ) {
        if let Some(known) = self.known.remove(&publish.key) {
            known.uncount(&mut self.usage);
            self.order.retain(|(_, key)| *key != publish.key);
        }
        self.remember(now, publish, now_known, app);
    }

    /// Finds the apps of keys that have come from another process, by the epochs of their channels.
    pub fn attribute<'a>(&mut self, channels: impl Iterator<Item = (Epoch, &'a AppId)>) {
        if self.usage.of(None).total() == 0 {
            return;
        }
        let apps: HashMap<Epoch, &AppId> = channels.collect();
        for known in self.known.values_mut().filter(|known| known.app.is_none()) {
            known.uncount(&mut self.usage);
            known.app = apps.get(&known.first.position.epoch).copied().cloned();
            known.count(&mut self.usage);
        }
    }

    /// The memory of all keys.
    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    /// The memory of all keys, without trusting any counter.
    pub fn recount(&self, usage: &mut Usage) {
        self.known.values().for_each(|known| known.count(usage));
    }

    /// The positions of publications in channels that are not replicated.
    pub fn unreplicated(&self) -> impl Iterator<Item = &Position> {
        let known = self.known.values().map(|known| &known.first);
        known
            .filter(|first| first.is_unreplicated)
            .map(|first| &first.position)
    }

    /// Forgets the keys of publications that are lost.
    pub fn forget(&mut self, is_selected: impl Fn(&FirstResult) -> bool) {
        let (known, usage) = (&mut self.known, &mut self.usage);
        self.order.retain(|(_, key)| {
            let stays = known
                .get(key)
                .is_some_and(|known| !is_selected(&known.first));
            if !stays && let Some(lost) = known.remove(key) {
                lost.uncount(usage);
            }
            stays
        });
    }

    /// All keys, the oldest first.
    pub fn pieces(&self, now: Timestamp) -> impl Iterator<Item = KeyPiece> {
        self.order.iter().filter_map(move |(at, key)| {
            let known = self.known.get(key)?;
            Some(KeyPiece {
                age_ms: now.since(*at).as_millis() as u64,
                key: *key,
                body: known.body,
                position: known.first.position,
                copies: if known.first.is_unreplicated { 1 } else { 2 },
            })
        })
    }

    /// Remembers a key of another process.
    pub fn restore(&mut self, now: Timestamp, piece: &KeyPiece) {
        if let Entry::Vacant(free) = self.known.entry(piece.key) {
            free.insert(KeyEntry {
                body: piece.body,
                first: FirstResult {
                    position: piece.position,
                    is_unreplicated: piece.copies < 2,
                },
                app: None,
            })
            .count(&mut self.usage);
            let at = Timestamp(now.0.saturating_sub(piece.age_ms));
            self.order.push_back((at, piece.key));
        }
    }

    /// Forgets keys that are older than [`KEPT`].
    pub fn expire(&mut self, now: Timestamp, quota: &mut Quota) {
        let is_due = |(at, _): &mut (Timestamp, Digest)| now.since(*at) >= KEPT;
        while let Some((_, key)) = quota.next(|| self.order.pop_front_if(is_due)) {
            if let Some(known) = self.known.remove(&key) {
                known.uncount(&mut self.usage);
            }
        }
        assert_eq!(
            self.known.len(),
            self.order.len(),
            "each key has one place in the order"
        );
        assert_eq!(
            self.usage.total(),
            self.known.len() * ENTRY_BYTES,
            "each key is counted once"
        );
        // Returns the memory after a burst.
        if self.known.len() * 4 < self.known.capacity() {
            self.known.shrink_to(self.known.len() * 2);
            self.order.shrink_to(self.order.len() * 2);
        }
    }

    /// How many keys are remembered.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether no key is remembered.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::position::{Epoch, Offset};

    fn publish(key: u128, body: u128) -> Idempotency {
        Idempotency {
            key: Digest(key),
            body: Digest(body),
        }
    }

    fn publication(offset: u64) -> FirstResult {
        FirstResult {
            position: Position {
                epoch: Epoch(1),
                offset: Offset(offset),
            },
            is_unreplicated: false,
        }
    }

    #[test]
    fn a_repeat_gets_the_first_result_and_another_body_none() {
        let mut keys = Keys::default();
        let now = Timestamp(0);
        assert_eq!(keys.admit(now, &publish(1, 1)), Admission::New);
        // It was refused for another reason: nothing is remembered.
        assert_eq!(keys.admit(now, &publish(1, 2)), Admission::New);
        keys.remember(now, &publish(1, 2), publication(5), None);
        assert_eq!(
            keys.admit(now, &publish(1, 2)),
            Admission::Repeat(publication(5))
        );
        assert_eq!(keys.admit(now, &publish(1, 1)), Admission::Mismatch);
        assert_eq!(keys.admit(now, &publish(2, 1)), Admission::New);
    }

    #[test]
    fn a_key_is_free_again_after_its_time_and_a_repeat_does_not_prolong_it() {
        let mut keys = Keys::default();
        let end = KEPT.as_millis() as u64;
        keys.remember(Timestamp(0), &publish(1, 1), publication(1), None);
        let repeat = Admission::Repeat(publication(1));
        assert_eq!(keys.admit(Timestamp(end - 1), &publish(1, 1)), repeat);
        assert_eq!(keys.admit(Timestamp(end), &publish(1, 2)), Admission::New);
        assert!(keys.is_empty());
    }

    #[test]
    fn what_cannot_be_remembered_is_refused_and_nothing_is_forgotten_early() {
        let mut keys = Keys::with_room_for(2);
        keys.remember(Timestamp(0), &publish(1, 1), publication(1), None);
        keys.remember(Timestamp(10), &publish(2, 1), publication(2), None);
        let end = KEPT.as_millis() as u64;
        for at in [10, end - 1] {
            let now = Timestamp(at);
            assert_eq!(keys.admit(now, &publish(3, 1)), Admission::Full);
            assert_eq!(keys.admit(now, &publish(2, 2)), Admission::Mismatch);
            assert_eq!(
                keys.admit(now, &publish(1, 1)),
                Admission::Repeat(publication(1))
            );
        }
        assert_eq!(keys.admit(Timestamp(end), &publish(3, 1)), Admission::New);
    }

    /// The memory of an entry is largest just after the tables have doubled.
    #[test]
    fn an_entry_takes_no_more_than_it_is_counted_as() {
        // hashbrown doubles a table when 7/8 of it are full, and needs a control byte per slot. A
        // queue doubles when it is full.
        let in_table = (size_of::<(Digest, KeyEntry)>() + 1) * 16 / 7;
        let in_queue = size_of::<(Timestamp, Digest)>() * 2;
        assert!(in_table + in_queue <= ENTRY_BYTES, "{in_table} {in_queue}");
    }

    #[test]
    fn a_key_that_is_forgotten_or_replaced_counts_from_when_it_is_used_again() {
        let mut keys = Keys::default();
        for (at, key) in [(0, 1), (1_000, 2)] {
            keys.remember(Timestamp(at), &publish(key, key), publication(at), None);
        }
        keys.forget(|first| first.position.offset == Offset(0));
        assert_eq!(keys.admit(Timestamp(2_000), &publish(1, 1)), Admission::New);
        for key in [1, 2] {
            keys.replace(Timestamp(60_000), &publish(key, key), publication(9), None);
        }
        assert_eq!(keys.len(), 2);
        let later = Timestamp(1_000 + KEPT.as_millis() as u64);
        let repeat = Admission::Repeat(publication(9));
        assert_eq!(keys.admit(later, &publish(1, 1)), repeat);
        assert_eq!(keys.admit(later, &publish(2, 2)), repeat);
        keys.expire(Timestamp(60_000) + KEPT, &mut Quota::default());
        assert!(keys.is_empty() && keys.order.is_empty());
    }

    proptest! {
        /// Compares the keys with a plain list.
        #[test]
        fn each_key_leads_to_one_publication_in_its_time(
            steps in prop::collection::vec((0_u64..60_000, 0_u128..4, 0_u128..2), 0..60),
        ) {
            let mut keys = Keys::with_room_for(3);
            let mut model: Vec<(Timestamp, Idempotency, FirstResult)> = Vec::new();
            let mut now = Timestamp(0);
            for (number, (later, key, body)) in (1..).zip(steps) {
                now = now + Duration::from_millis(later);
                model.retain(|(at, _, _)| now.since(*at) < KEPT);
                let asked = publish(key, body);
                let known = model.iter().find(|(_, known, _)| known.key == asked.key);
                let expected = match known {
                    Some((_, known, first)) if known.body == asked.body => Admission::Repeat(*first),
                    Some(_) => Admission::Mismatch,
                    None if model.len() == 3 => Admission::Full,
                    None => Admission::New,
                };
                let admission = keys.admit(now, &asked);
                prop_assert_eq!(admission, expected);
                if admission == Admission::New {
                    keys.remember(now, &asked, publication(number), None);
                    model.push((now, asked, publication(number)));
                }
                prop_assert_eq!(keys.len(), model.len());
            }
        }
    }
}
