//! Finds the heaviest of more channels than a process can count.
//!
//! A [`Sketch`] keeps a limited number of keys, each with a weight. When there is no room for
//! another key, the median weight is subtracted from all, and keys without a remaining weight are
//! dropped. This is the "frequent items" sketch of Apache DataSketches.
//!
//! At least half of the keys are dropped each time, so all subtracted weights together are at most
//! 2 / [`KEYS_MAX`] of the total weight, 0.07%. What is counted for a key is never too high, and
//! too low by no more than that.

use std::collections::HashMap;
use std::hash::Hash;

/// Most keys in a sketch.
pub const KEYS_MAX: usize = 3_072;

/// The heaviest keys, each with what its user counts about it.
#[derive(Debug)]
pub struct Sketch<K, V> {
    /// With the weight, less what was subtracted to make room.
    entries: HashMap<K, (u64, V)>,
    keys_max: usize,
    /// Empty between calls, and reused.
    weights: Vec<u64>,
}

impl<K, V> Default for Sketch<K, V> {
    fn default() -> Self {
        Self::with_room(KEYS_MAX)
    }
}

impl<K, V> Sketch<K, V> {
    /// A sketch of at most this many keys.
    pub fn with_room(keys_max: usize) -> Self {
        Self {
            entries: HashMap::new(),
            keys_max,
            weights: Vec::new(),
        }
    }

    /// The keys, in any order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, (_, value))| (key, value))
    }

    /// Removes all keys, and returns them in any order.
    pub fn take(&mut self) -> Vec<(K, V)> {
        let entries = self.entries.drain();
        entries.map(|(key, (_, value))| (key, value)).collect()
    }

    fn make_room(&mut self) {
        let weights = self.entries.values().map(|(weight, _)| *weight);
        self.weights.extend(weights);
        // With an even number, the higher of the two in the middle, so that at least half of the
        // keys are dropped.
        let middle = self.weights.len() / 2;
        let median = *self.weights.select_nth_unstable(middle).1;
        self.weights.clear();
        self.entries.retain(|_, (weight, _)| {
            *weight = weight.saturating_sub(median);
            *weight > 0
        });
    }
}

impl<K: Hash + Eq + Clone, V: Default> Sketch<K, V> {
    /// Adds weight to a key, and lets `count` change its value.
    pub fn add(&mut self, key: &K, added: u64, count: impl FnOnce(&mut V)) {
        if let Some((weight, value)) = self.entries.get_mut(key) {
            *weight += added;
            return count(value);
        }
        if self.entries.len() >= self.keys_max {
            self.make_room();
        }
        let mut value = V::default();
        count(&mut value);
        self.entries.insert(key.clone(), (added, value));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_count_is_too_high_or_too_low_by_more_than_the_bound(
            keys_max in 2_usize..20,
            additions in prop::collection::vec((0_u8..60, 1_u64..10), 0..2_000),
        ) {
            let (mut sketch, mut truth) = (Sketch::with_room(keys_max), BTreeMap::new());
            for (key, weight) in additions {
                sketch.add(&key, weight, |count: &mut u64| *count += weight);
                *truth.entry(key).or_insert(0) += weight;
                prop_assert!(sketch.iter().count() <= keys_max);
            }
            let error = 2 * truth.values().sum::<u64>() / keys_max as u64;
            let counts = BTreeMap::from_iter(sketch.take());
            for (key, weight) in truth {
                let count = counts.get(&key).copied().unwrap_or(0);
                prop_assert!(count <= weight && count + error >= weight, "{count} of {weight}");
            }
        }
    }
}
