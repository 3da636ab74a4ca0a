//! How many records may be on their way to a standby.
//!
//! Beats share the stream with records. Behind too many records their acks come late, and the
//! owner loses its lease and then its standby. So records beyond a **window** wait here, where beats
//! overtake them. That delays acknowledgements, which slows the publishers.
//!
//! The window grows while records wait and acks are prompt, and is halved when acks queue up.

use std::collections::VecDeque;
use std::time::Duration;

use proto::time::Timestamp;

use crate::cluster::lease::ROUND_TRIP_MAX;
use crate::shard::record::Changes;

/// The approximate limit for the records of a batch, in bytes, unless a single part is
/// larger. The limit of a frame is many times higher.
const BATCH_BYTES: usize = 1_024 * 1_024;
/// The limits of the window. A path that needs longer than a lease for the smallest one is too slow.
const WINDOW_MIN: usize = 128 * 1_024;
const WINDOW_MAX: usize = 16 * 1_024 * 1_024;
/// The limits of the delay that records may add to a round trip.
const QUEUEING_MIN: Duration = Duration::from_millis(10);
const QUEUEING_MAX: Duration = Duration::from_millis(60);
/// So few bytes add nothing to a round trip.
pub(crate) const FEW_BYTES: usize = 16 * 1_024;

/// The records for one standby that wait, and the bytes that are on their way.
#[derive(Debug)]
pub(super) struct Flow {
    /// With the time of their arrival, and their bytes.
    queue: VecDeque<(Timestamp, usize, Changes)>,
    /// The batches without an ack, with their bytes.
    sent: VecDeque<(Timestamp, usize)>,
    /// The sum over `sent`.
    unacked: usize,
    window: usize,
    halved_at: Timestamp,
    round_trip: Duration,
}

impl Default for Flow {
    fn default() -> Self {
        Self {
            queue: VecDeque::new(),
            sent: VecDeque::new(),
            unacked: 0,
            window: WINDOW_MIN,
            halved_at: Timestamp(0),
            round_trip: Duration::ZERO,
        }
    }
}

impl Flow {
    pub(super) fn push(&mut self, now: Timestamp, part: Changes) {
        self.queue.push_back((now, part.bytes(), part));
    }

    /// Whether records wait, and the window has room.
    pub(super) fn is_due(&self) -> bool {
        !self.queue.is_empty() && self.unacked < self.window
    }

    /// The parts of the next batch. Its last one may exceed the window.
    pub(super) fn take(&mut self, now: Timestamp) -> Vec<Changes> {
        let (mut parts, mut taken) = (Vec::new(), 0);
        // With several batches in a window, the path is busy while an ack returns.
        let room = BATCH_BYTES.min(self.window / 4);
        while self.is_due()
            && let Some((_, bytes, part)) = self
                .queue
                .pop_front_if(|(_, bytes, _)| taken == 0 || taken + *bytes <= room)
        {
            taken += bytes;
            self.unacked += bytes;
            parts.push(part);
        }
        if taken > 0 {
            self.sent.push_back((now, taken));
        }
        parts
    }

    /// The standby has received a batch with this time, and all earlier ones.
    pub(super) fn ack(&mut self, now: Timestamp, sent_at: Timestamp) {
        let (delay, before) = (now.since(sent_at), self.unacked);
        if before <= FEW_BYTES || delay < self.round_trip {
            self.round_trip = delay;
        }
        while let Some((at, bytes)) = self.sent.pop_front_if(|(at, _)| *at <= sent_at) {
            self.unacked -= bytes;
            if at == sent_at {
                break;
            }
        }
        let allowed =
            (ROUND_TRIP_MAX.saturating_sub(self.round_trip) / 2).clamp(QUEUEING_MIN, QUEUEING_MAX);
        let queueing = delay.saturating_sub(self.round_trip);
        if queueing > allowed && sent_at > self.halved_at {
            (self.window, self.halved_at) = (WINDOW_MIN.max(self.window / 2), now);
        } else if queueing < allowed / 2 && !self.queue.is_empty() {
            self.window = WINDOW_MAX.min(self.window + before - self.unacked);
        }
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// When the oldest record that waits has arrived.
    pub(super) fn queued_at(&self) -> Option<Timestamp> {
        self.queue.front().map(|(at, ..)| *at)
    }

    pub(super) fn has_only_probes(&self) -> bool {
        self.queue.iter().all(|(.., part)| part.are_probes())
    }
}
