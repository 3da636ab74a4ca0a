//! Connections that are closed a few in each second, because their return is expensive.

use std::collections::VecDeque;

use proto::id::ConnectionId;
use proto::time::Timestamp;

use crate::protocol::Close;
use crate::workers::ConnectionIndex;

/// Most connections that a gateway closes in one second.
const PER_S: usize = 200;

/// The connections of one worker that wait for their turn. A session asks only once, and a
/// gap of its user or a change of rules once more, so they are bounded by the connections and the gaps
/// and changes of a few seconds.
#[derive(Debug)]
pub(super) struct Turns {
    waiting: VecDeque<(ConnectionIndex, ConnectionId, Close)>,
    per_s: usize,
    second: u64,
    /// Connections that were closed in that second.
    taken: usize,
}

impl Turns {
    /// For one of this many workers.
    pub(super) fn among(workers: usize) -> Self {
        Self {
            waiting: VecDeque::new(),
            per_s: (PER_S / workers.max(1)).max(1),
            second: 0,
            taken: 0,
        }
    }

    pub(super) fn push(&mut self, index: ConnectionIndex, id: ConnectionId, close: Close) {
        self.waiting.push_back((index, id, close));
    }

    /// The next connection whose turn has come. A connection that has ended uses no turn.
    pub(super) fn next(
        &mut self,
        now: Timestamp,
        is_connected: impl Fn(ConnectionIndex, ConnectionId) -> bool,
    ) -> Option<(ConnectionIndex, Close)> {
        if self.second != now.0 / 1_000 {
            (self.second, self.taken) = (now.0 / 1_000, 0);
        }
        while self.taken < self.per_s {
            let (index, id, close) = self.waiting.pop_front()?;
            if is_connected(index, id) {
                self.taken += 1;
                return Some((index, close));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_has_ended_uses_no_turn() {
        let mut turns = Turns::among(PER_S);
        for index in 0..3 {
            turns.push(
                ConnectionIndex(index),
                "1.2".parse().unwrap(),
                Close::rebalanced(),
            );
        }
        let next = |now_ms| {
            turns
                .next(Timestamp(now_ms), |index, _| index.0 > 0)
                .map(|(index, _)| index.0)
        };
        assert_eq!(
            [0, 999, 1_000, 2_000].map(next),
            [Some(1), None, Some(2), None]
        );
    }
}
