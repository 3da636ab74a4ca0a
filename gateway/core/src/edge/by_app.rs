//! A queue in which apps take turns, so that the crowd of one app does not delay another.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use proto::id::AppId;

/// The items of one app keep their order.
#[derive(Debug)]
pub(super) struct ByApp<T> {
    /// None is empty.
    lines: BTreeMap<AppId, VecDeque<T>>,
    last: Option<AppId>,
}

impl<T> Default for ByApp<T> {
    fn default() -> Self {
        Self {
            lines: BTreeMap::new(),
            last: None,
        }
    }
}

impl<T> ByApp<T> {
    pub(super) fn push(&mut self, app: &AppId, item: T) {
        self.lines.entry(app.clone()).or_default().push_back(item);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The item whose turn it is.
    pub(super) fn first(&self) -> Option<&T> {
        self.next_line()?.1.front()
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let app = self.next_line()?.0.clone();
        let line = self.lines.get_mut(&app)?;
        let first = line.pop_front();
        if line.is_empty() {
            self.lines.remove(&app);
        }
        self.last = Some(app);
        first
    }

    fn next_line(&self) -> Option<(&AppId, &VecDeque<T>)> {
        let after = self.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.lines.range::<AppId, _>((after, Bound::Unbounded));
        later.chain(&self.lines).next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apps_take_turns_and_each_keeps_its_order() {
        let mut queue = ByApp::default();
        for (app, item) in [("a", 1), ("a", 2), ("a", 3), ("b", 4), ("b", 5)] {
            queue.push(&app.parse().unwrap(), item);
        }
        assert_eq!(
            Vec::from_iter(std::iter::from_fn(|| queue.pop())),
            [1, 4, 2, 5, 3]
        );
        assert!(queue.is_empty());
    }
}
