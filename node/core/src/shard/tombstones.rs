//! The last positions of channels that have no state any more, a few bytes each. With
//! them, a client that reconnects to a quiet channel after hours learns that it has
//! missed nothing, instead of getting a notice of a gap.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::position::{Epoch, Position};
use proto::quota::Quota;
use proto::time::Timestamp;

use super::record::TombstonePiece;

/// How long a channel without state is remembered.
const AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Most channels that one shard remembers. The one that has been quiet for the longest
/// time is forgotten first.
const COUNT_MAX: usize = 65_536;

/// The memory of a tombstone, in tables that grow by doubling.
const MEMORY: usize = 144;

/// The last positions of channels, by fingerprint. If two have the same one,
/// the second continues after the position of the first, which does no harm.
#[derive(Debug, Default)]
pub struct Tombstones {
    stones: HashMap<u64, Tombstone>,
    /// The fingerprints in order of time. Some may have been taken since.
    order: VecDeque<(Timestamp, u64)>,
    forgetful: bool,
}

#[derive(Debug)]
struct Tombstone {
    last: LastPosition,
    inserted_at: Timestamp,
}

/// What is remembered of a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastPosition {
    /// The last position.
    pub position: Position,
    /// Whether the channel was not replicated.
    pub is_unreplicated: bool,
    /// How many of its last entries no returning client needs.
    pub skipped: u32,
}

impl Tombstones {
    /// Remembers a channel whose state is dropped.
    pub fn insert(&mut self, now: Timestamp, key: &ChannelKey, last: LastPosition) {
        let name = key.fingerprint();
        let inserted_at = now;
        self.stones.insert(name, Tombstone { last, inserted_at });
        self.order.push_back((now, name));
        while self.stones.len() > COUNT_MAX {
            self.forget_first();
        }
        // Taken entries accumulate when channels are created and dropped again and again.
        if self.order.len() > 2 * self.stones.len() + 64 {
            let stones = &self.stones;
            self.order
                .retain(|(at, name)| is_current(stones, *at, *name));
        }
    }

    /// Removes the tombstone of a channel that gets state again.
    pub fn take(&mut self, key: &ChannelKey) -> Option<LastPosition> {
        let stone = self.stones.remove(&key.fingerprint())?;
        Some(stone.last)
    }

    /// Whether a channel is remembered.
    pub fn contains(&self, key: &ChannelKey) -> bool {
        self.stones.contains_key(&key.fingerprint())
    }

    /// Time has passed.
    pub fn expire(&mut self, now: Timestamp, quota: &mut Quota) {
        let is_due = |(inserted_at, _): &&(Timestamp, u64)| now.since(*inserted_at) >= AGE_MAX;
        while quota.next(|| self.order.front().filter(is_due)).is_some() {
            self.forget_first();
        }
        self.shrink();
    }

    /// Forgets the older half, rounded up.
    pub fn evict_half(&mut self) {
        let kept = self.stones.len() / 2;
        while self.stones.len() > kept && !self.order.is_empty() {
            self.forget_first();
        }
        self.shrink();
    }

    fn shrink(&mut self) {
        if self.stones.len() * 3 < self.stones.capacity() {
            self.stones.shrink_to_fit();
            self.order.shrink_to_fit();
        }
    }

    /// The memory of all tombstones, in bytes.
    pub fn memory(&self) -> usize {
        self.stones.len() * MEMORY
    }

    /// The epochs of all remembered channels.
    pub fn epochs(&self) -> impl Iterator<Item = Epoch> {
        self.stones.values().map(|stone| stone.last.position.epoch)
    }

    /// Whether any channel was forgotten. Then an unknown channel may have had state.
    pub fn is_forgetful(&self) -> bool {
        self.forgetful
    }

    /// All tombstones, the oldest first.
    pub fn pieces(&self, now: Timestamp) -> impl Iterator<Item = TombstonePiece> {
        let order = self.order.iter();
        order
            .filter(|(at, name)| is_current(&self.stones, *at, *name))
            .filter_map(move |(at, name)| {
                let LastPosition {
                    position,
                    is_unreplicated,
                    skipped,
                } = self.stones.get(name)?.last;
                Some(TombstonePiece {
                    age_ms: now.since(*at).as_millis() as u64,
                    name: *name,
                    position,
                    is_unreplicated,
                    skipped,
                })
            })
    }

    /// Adds a tombstone of another process.
    pub fn restore(&mut self, now: Timestamp, piece: &TombstonePiece) {
        let inserted_at = Timestamp(now.0.saturating_sub(piece.age_ms));
        let last = LastPosition {
            position: piece.position,
            is_unreplicated: piece.is_unreplicated,
            skipped: piece.skipped,
        };
        self.stones
            .insert(piece.name, Tombstone { last, inserted_at });
        self.order.push_back((inserted_at, piece.name));
    }

    /// The process from which the tombstones come had forgotten some.
    pub fn mark_forgetful(&mut self) {
        self.forgetful = true;
    }

    /// How many channels are remembered.
    pub fn len(&self) -> usize {
        self.stones.len()
    }

    /// Whether no channel is remembered.
    pub fn is_empty(&self) -> bool {
        self.stones.is_empty()
    }

    /// Forgets the oldest tombstone, unless it was taken.
    fn forget_first(&mut self) {
        if let Some(entry) = self.order.pop_front()
            && is_current(&self.stones, entry.0, entry.1)
        {
            self.stones.remove(&entry.1);
            self.forgetful = true;
        }
    }
}

fn is_current(stones: &HashMap<u64, Tombstone>, at: Timestamp, name: u64) -> bool {
    stones
        .get(&name)
        .is_some_and(|stone| stone.inserted_at == at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::position::Offset;

    fn key(n: usize) -> ChannelKey {
        ChannelKey {
            app: "a".parse().unwrap(),
            channel: format!("c{n}").parse().unwrap(),
        }
    }

    fn at(offset: u64) -> LastPosition {
        let position = Position {
            epoch: Epoch(1),
            offset: Offset(offset),
        };
        let is_unreplicated = false;
        LastPosition {
            position,
            is_unreplicated,
            skipped: 0,
        }
    }

    #[test]
    fn within_a_day_a_channel_continues_from_its_last_position() {
        let mut stones = Tombstones::default();
        stones.insert(Timestamp(0), &key(1), at(7));
        stones.insert(Timestamp(1), &key(2), at(8));
        assert_eq!(stones.take(&key(1)), Some(at(7)));
        assert_eq!(stones.take(&key(1)), None, "it has state now");
        let day = AGE_MAX.as_millis() as u64;
        stones.expire(Timestamp(day), &mut Quota::default());
        assert!(!stones.is_forgetful(), "the first had been taken");
        assert_eq!(stones.len(), 1);
        stones.expire(Timestamp(day + 1), &mut Quota::default());
        assert!(stones.is_forgetful() && stones.is_empty());
        assert_eq!(stones.take(&key(2)), None);
    }

    #[test]
    fn a_tombstone_that_is_inserted_again_ages_from_then() {
        let mut stones = Tombstones::default();
        stones.insert(Timestamp(0), &key(1), at(7));
        stones.take(&key(1));
        stones.insert(Timestamp(1_000), &key(1), at(9));
        stones.expire(Timestamp(AGE_MAX.as_millis() as u64), &mut Quota::default());
        assert_eq!(stones.take(&key(1)), Some(at(9)));
    }

    #[test]
    fn the_channel_that_was_quiet_longest_is_forgotten_first() {
        let mut stones = Tombstones::default();
        for n in 0..=COUNT_MAX {
            stones.insert(Timestamp(n as u64), &key(n), at(1));
        }
        assert_eq!(stones.len(), COUNT_MAX);
        assert_eq!(stones.take(&key(0)), None);
        assert_eq!(stones.take(&key(1)), Some(at(1)));
    }

    #[test]
    fn repeated_creation_does_not_accumulate_tombstones() {
        let mut stones = Tombstones::default();
        for n in 0..10_000 {
            stones.insert(Timestamp(n), &key(1), at(n));
            assert_eq!(stones.take(&key(1)), Some(at(n)));
        }
        assert!(stones.order.len() < 100 && !stones.is_forgetful());
    }
}
