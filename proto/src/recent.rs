//! The recent publications of many channels, in the order of their arrival, to limit their
//! total age and size. It decides which channel drops its oldest publications next; the
//! publications themselves are stored with their channels. Owners use it for the repair
//! log, gateways for the windows of followed channels.

use std::collections::VecDeque;
use std::time::Duration;

use crate::position::Offset;
use crate::time::Timestamp;

/// Publications by age, with their sizes. `K` identifies a channel and is cheap to clone.
#[derive(Debug)]
pub struct RecentPublications<K> {
    entries: VecDeque<Entry<K>>,
    bytes: usize,
    bytes_max: usize,
    age_max: Duration,
}

#[derive(Debug)]
struct Entry<K> {
    at: Timestamp,
    key: K,
    offset: Offset,
    bytes: usize,
}

impl<K> RecentPublications<K> {
    /// An empty order with its limits.
    pub fn new(bytes_max: usize, age_max: Duration) -> Self {
        Self {
            entries: VecDeque::new(),
            bytes: 0,
            bytes_max,
            age_max,
        }
    }

    /// Records a new publication of a channel.
    pub fn push(&mut self, now: Timestamp, key: K, offset: Offset, bytes: usize) {
        self.bytes += bytes;
        self.entries.push_back(Entry {
            at: now,
            key,
            offset,
            bytes,
        });
    }

    /// The next channel that has to drop publications, up to and including this offset.
    pub fn pop_due(&mut self, now: Timestamp) -> Option<(K, Offset)> {
        let front = self.entries.front()?;
        if self.bytes <= self.bytes_max && now.since(front.at) < self.age_max {
            return None;
        }
        let Entry {
            key, offset, bytes, ..
        } = self.entries.pop_front()?;
        self.bytes -= bytes;
        if self.entries.is_empty() {
            // An unused one keeps no memory.
            self.entries = VecDeque::new();
        }
        Some((key, offset))
    }

    /// Removes all publications of these channels.
    pub fn drop_all(&mut self, is_dropped: impl Fn(&K) -> bool) {
        self.retain(|key, _| !is_dropped(key));
    }

    /// Removes all publications except these.
    pub fn retain(&mut self, stays: impl Fn(&K, Offset) -> bool) {
        let bytes = &mut self.bytes;
        self.entries.retain(|entry| {
            let stays = stays(&entry.key, entry.offset);
            if !stays {
                *bytes -= entry.bytes;
            }
            stays
        });
        if self.entries.len() * 4 < self.entries.capacity() {
            self.entries.shrink_to(self.entries.len() * 2);
        }
    }

    /// The number of recorded publications.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// Size of all recorded publications, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(recent: &mut RecentPublications<&'static str>, now: u64) -> Vec<(&'static str, u64)> {
        std::iter::from_fn(|| recent.pop_due(Timestamp(now)))
            .map(|(key, offset)| (key, offset.0))
            .collect()
    }

    #[test]
    fn oldest_entry_is_dropped_by_age_and_by_bytes() {
        let mut recent = RecentPublications::new(100, Duration::from_secs(10));
        recent.push(Timestamp(0), "a", Offset(1), 40);
        recent.push(Timestamp(5_000), "b", Offset(7), 40);
        assert_eq!(due(&mut recent, 9_999), []);
        assert_eq!(due(&mut recent, 10_000), [("a", 1)]);
        recent.push(Timestamp(10_000), "a", Offset(2), 90);
        assert_eq!(due(&mut recent, 10_000), [("b", 7)], "over the bytes");
        assert_eq!(recent.bytes(), 90);
        recent.push(Timestamp(10_000), "a", Offset(3), 500);
        assert_eq!(due(&mut recent, 10_000), [("a", 2), ("a", 3)]);
        assert_eq!(recent.bytes(), 0);
    }

    #[test]
    fn dropping_a_channel_keeps_the_others() {
        let mut recent = RecentPublications::new(100, Duration::from_secs(10));
        for (at, key) in [(0, "a"), (1, "b"), (2, "a"), (3, "b")] {
            recent.push(Timestamp(at), key, Offset(at), 10);
        }
        recent.drop_all(|key| *key == "a");
        assert_eq!(recent.bytes(), 20);
        assert_eq!(due(&mut recent, 20_000), [("b", 1), ("b", 3)]);
        assert_eq!(recent.bytes(), 0);
    }
}
