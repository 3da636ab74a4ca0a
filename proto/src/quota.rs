//! The bound on the work of one call of a core.
//!
//! A task that is busy for long sends no beats, and its process is declared dead. So work that grows
//! with the number of channels is done in slices. A core that has spent its quota reports that more
//! is left, and its shell lets other tasks run before it calls again.

/// Most channels, timers or keys that one call visits.
pub const VISITS_MAX: usize = 4_096;

/// The visits that are left to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota(pub usize);

impl Default for Quota {
    fn default() -> Self {
        Self(VISITS_MAX)
    }
}

impl Quota {
    /// Takes the next item, if a visit is left.
    pub fn next<T>(&mut self, take: impl FnOnce() -> Option<T>) -> Option<T> {
        let item = (self.0 > 0).then(take)??;
        self.0 -= 1;
        Some(item)
    }

    /// Takes the next index of a walk over `len` items, of which the first `left` are still to visit.
    ///
    /// The walk goes downwards. So it misses no item if others are appended meanwhile, or are removed
    /// by moving the last item into their place. It may then visit an item twice.
    pub fn next_index(&mut self, left: &mut usize, len: usize) -> Option<usize> {
        *left = len.min(*left);
        *left = self.next(|| left.checked_sub(1))?;
        Some(*left)
    }

    /// Counts work that cannot be divided.
    pub fn spend(&mut self, visits: usize) {
        self.0 = self.0.saturating_sub(visits);
    }

    /// Whether work may be left for another call.
    pub fn is_spent(self) -> bool {
        self.0 == 0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_walk_visits_all_items_that_stay(changes in prop::collection::vec((0_usize..80, 0_usize..3), 0..60)) {
            let (mut items, mut visited, mut left) = (Vec::from_iter(0..50), BTreeSet::new(), usize::MAX);
            for (new, (removed, visits)) in (50..).zip(changes.into_iter().chain([(99, 200)])) {
                let mut quota = Quota(visits);
                while let Some(index) = quota.next_index(&mut left, items.len()) {
                    visited.insert(items[index]);
                }
                if removed < items.len() {
                    items.swap_remove(removed);
                } else {
                    items.push(new);
                }
            }
            prop_assert!(items.iter().all(|item| *item >= 50 || visited.contains(item)));
        }
    }
}
