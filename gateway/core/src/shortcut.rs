//! Decides when the edge's thread delivers a publication itself, in place of an idle worker.
//!
//! Waking a worker costs as much as several writes, and the few subscribers of a small channel
//! may be spread over many workers. But the edge's thread also serves all other channels, so it
//! takes only a little of this work, and none while it is busy. Busy workers need no shortcut:
//! they take many publications for each wake-up.
//!
//! A single worker would also save wake-ups, but leave a hot channel with one core. Holding
//! publications back would cost the latency that quiet channels need most. Spinning helps only if
//! the next message comes within microseconds.

use proto::time::Timestamp;

use crate::fanout::SLICE;

/// The edge is busy if one round has more effects.
const EFFECTS_MAX: usize = 8;
/// Most deliveries in one millisecond.
const DELIVERIES_MAX: usize = SLICE;

/// The deliveries that the edge's thread may still take.
#[derive(Debug, Default)]
pub struct Shortcut {
    millisecond: Option<Timestamp>,
    /// Deliveries that are left in that millisecond.
    room: usize,
    is_busy: bool,
}

impl Shortcut {
    /// The edge has returned this many effects.
    pub fn begin_round(&mut self, now: Timestamp, effects: usize) {
        self.is_busy = effects > EFFECTS_MAX;
        if self.millisecond.replace(now) != Some(now) {
            self.room = DELIVERIES_MAX;
        }
    }

    /// Whether the edge's thread delivers to this many subscribers. If so, they are counted.
    pub fn takes(&mut self, subscribers: usize) -> bool {
        let takes = !self.is_busy && subscribers <= self.room;
        if takes {
            self.room -= subscribers;
        }
        takes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_are_limited_in_each_millisecond() {
        let mut shortcut = Shortcut::default();
        shortcut.begin_round(Timestamp(1), 1);
        assert!(!shortcut.takes(DELIVERIES_MAX + 1));
        assert!(shortcut.takes(DELIVERIES_MAX - 1));
        shortcut.begin_round(Timestamp(1), 1);
        assert_eq!(
            [2, 1, 1].map(|subscribers| shortcut.takes(subscribers)),
            [false, true, false]
        );
        shortcut.begin_round(Timestamp(2), 1);
        assert!(shortcut.takes(DELIVERIES_MAX));
    }

    #[test]
    fn a_busy_edge_leaves_everything_to_the_workers() {
        let mut shortcut = Shortcut::default();
        shortcut.begin_round(Timestamp(1), EFFECTS_MAX + 1);
        assert!(!shortcut.takes(1));
        shortcut.begin_round(Timestamp(1), EFFECTS_MAX);
        assert!(shortcut.takes(1));
    }
}
