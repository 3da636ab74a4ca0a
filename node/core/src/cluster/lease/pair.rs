//! The pair lease: each batch or beat of an owner contains the time at which it was sent,
//! and the standby returns this time with its confirmation (the *ack*).
//!
//! An owner goes on without a standby that is **silent**, or **slow**: its acks arrive, but too
//! late to keep the lease. So at any delay the lease holds most of the time, or the standby is lost.

use std::time::Duration;

use proto::time::Timestamp;

use super::by_another_clock;

/// How long an owner may serve after it sent what was acked last.
pub const PAIR_LEASE: Duration = Duration::from_millis(300);
/// How long a standby waits after its last ack to any earlier owner.
pub const PAIR_LEASE_AT_STANDBY: Duration = by_another_clock(PAIR_LEASE, Duration::from_millis(5));
/// How often an owner sends something to each node with a standby of it.
pub const PAIR_BEAT: Duration = Duration::from_millis(50);
/// The period of beats while the owner's node has no traffic.
pub const PAIR_BEAT_IDLE: Duration = Duration::from_millis(100);
/// Time without an ack after which the owner proposes to drop the standby.
pub const PAIR_LOST: Duration = Duration::from_millis(400);
/// The longest round trip with which the lease holds all the time.
pub const ROUND_TRIP_MAX: Duration = PAIR_LEASE.saturating_sub(PAIR_BEAT);
/// A standby is slow from this much time without a lease on, and until none of it is left.
const LAPSED_MAX: Duration = Duration::from_secs(1);
/// From this time on it is reported, so that the leader knows of it before an owner acts.
const LAPSED_REPORTED: Duration = Duration::from_millis(300);
/// Time with a lease makes up for this fraction of time without one.
const MAKES_UP: u32 = 4;

/// The lease of an owner from one standby, from when that standby counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PairLease {
    /// The beginning of the standby's present silence.
    since: Timestamp,
    acked: Option<Timestamp>,
    is_idle: bool,
    /// The recent time without a lease, while acks have arrived.
    lapsed: Duration,
    is_slow: bool,
    keeps_slow: bool,
    /// The round trip without records on the way. Zero while it is unknown.
    pub round_trip: Duration,
    /// Since when the oldest record has waited that is not sent yet.
    pub queued_at: Option<Timestamp>,
}

impl PairLease {
    /// The standby counts from now on. Nothing is served until its first ack.
    pub fn new(now: Timestamp) -> Self {
        Self {
            since: now,
            acked: None,
            is_idle: false,
            lapsed: Duration::ZERO,
            is_slow: false,
            keeps_slow: false,
            round_trip: Duration::ZERO,
            queued_at: None,
        }
    }

    /// Sets whether beats come every [`PAIR_BEAT_IDLE`], and no record waits. The standby is then
    /// lost later by the difference of the periods, so that it survives the same stall. The end of
    /// the lease does not change.
    pub fn set_idle(&mut self, is_idle: bool) {
        self.is_idle = is_idle;
    }

    /// Sets whether a slow standby stays. A stalled owner needs one to give its shards away.
    pub fn keep_slow(&mut self, keeps_slow: bool) {
        self.keeps_slow = keeps_slow;
    }

    /// There is a new stream to the standby, so its silence counts from now.
    pub fn reopened(&mut self, now: Timestamp) {
        self.since = self.since.max(now);
    }

    /// Records an ack of something that was sent at this time. Acks may arrive in any
    /// order. Times in the future are ignored.
    pub fn ack(&mut self, now: Timestamp, sent_at: Timestamp) {
        if sent_at > now || Some(sent_at) < self.acked {
            return;
        }
        if let Some(until) = self.until() {
            // A pause of either node counts as one late beat.
            let passed = now.since(self.since).min(PAIR_BEAT_IDLE);
            let without = now.since(until).min(passed);
            let made_up = passed.saturating_sub(without) / MAKES_UP;
            self.lapsed = (self.lapsed + without)
                .saturating_sub(made_up)
                .min(LAPSED_MAX);
            // It becomes slow at the maximum, and recovers only at zero. With one threshold, a
            // standby at the limit would be dropped and filled again and again.
            self.is_slow = self.lapsed == LAPSED_MAX || self.is_slow && !self.lapsed.is_zero();
        }
        (self.acked, self.since) = (Some(sent_at), self.since.max(now));
    }

    /// Voids acks of everything sent until then. The standby's silence counts from then.
    pub fn forget(&mut self, until: Timestamp) {
        if self.acked.take_if(|acked| *acked <= until).is_some() {
            self.since = self.since.max(until);
        }
    }

    /// When the owner sent what was acked last.
    pub fn acked(&self) -> Option<Timestamp> {
        self.acked
    }

    /// Until when this standby allows the owner to serve.
    pub fn until(&self) -> Option<Timestamp> {
        // The standby counts from when it answered, which is later, and for slightly longer.
        self.acked.map(|acked| acked + PAIR_LEASE)
    }

    /// Whether this standby allows the owner to serve.
    pub fn holds(&self, now: Timestamp) -> bool {
        self.until().is_some_and(|until| now < until)
    }

    /// Whether it is time to propose that the standby is dropped. It counts until the owner
    /// has applied that entry.
    pub fn is_lost(&self, now: Timestamp) -> bool {
        self.is_silent(now) || self.is_slow && !self.keeps_slow
    }

    /// Whether acks arrive, but too late.
    pub fn is_slow(&self, now: Timestamp) -> bool {
        self.is_slow && !self.is_silent(now)
    }

    /// Whether the lease is kept, for the leader. `None`: a new standby has not answered yet.
    pub fn is_kept(&self, now: Timestamp) -> Option<bool> {
        let is_kept = self.holds(now) && self.lapsed < LAPSED_REPORTED && !self.is_slow;
        (self.acked.is_some() || self.is_silent(now)).then_some(is_kept)
    }

    /// For how long the oldest record has waited that is not sent yet.
    pub fn queue_time(&self, now: Timestamp) -> Duration {
        self.queued_at.map_or(Duration::ZERO, |at| now.since(at))
    }

    fn is_silent(&self, now: Timestamp) -> bool {
        let period = if self.is_idle {
            PAIR_BEAT_IDLE
        } else {
            PAIR_BEAT
        };
        now.since(self.since) + PAIR_BEAT >= PAIR_LOST + period
    }
}

/// When a promoted standby may begin to serve. `acked` is the time of its last ack to any
/// earlier owner of the shard, by its own clock.
pub fn may_serve_from(acked: Timestamp) -> Timestamp {
    acked + PAIR_LEASE_AT_STANDBY
}
