//! The pair lease: each batch or beat of an owner contains the time at which it was sent,
//! and the standby returns this time with its confirmation (the *echo*).

use std::time::Duration;

use proto::time::Timestamp;

use super::by_another_clock;

/// How long an owner may serve after it sent what was echoed last.
pub const PAIR_LEASE: Duration = Duration::from_millis(300);
/// How long a standby waits after its last echo to any earlier owner.
pub const PAIR_LEASE_AT_STANDBY: Duration = by_another_clock(PAIR_LEASE, Duration::from_millis(5));
/// How often an owner sends something to each node with a standby of it.
pub const PAIR_BEAT: Duration = Duration::from_millis(50);
/// The period of beats while the owner's node has no traffic.
pub const PAIR_BEAT_IDLE: Duration = Duration::from_millis(100);
/// Time without an echo after which the owner proposes to drop the standby.
pub const PAIR_LOST: Duration = Duration::from_millis(400);

/// The lease of an owner from one standby, from when that standby counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PairLease {
    since: Timestamp,
    echoed: Option<Timestamp>,
    is_idle: bool,
}

impl PairLease {
    /// The standby counts from now on. Nothing is served until its first echo.
    pub fn new(now: Timestamp) -> Self {
        Self {
            since: now,
            echoed: None,
            is_idle: false,
        }
    }

    /// Sets whether beats come every [`PAIR_BEAT_IDLE`], and no record waits. The standby is then
    /// lost later by the difference of the periods, so that it survives the same stall. The end of
    /// the lease does not change.
    pub fn set_idle(&mut self, is_idle: bool) {
        self.is_idle = is_idle;
    }

    /// There is a new stream to the standby, so its silence counts from now.
    pub fn reopened(&mut self, now: Timestamp) {
        self.since = self.since.max(now);
    }

    /// Records an echo of something that was sent at this time. Echoes may arrive in any
    /// order. Times in the future are ignored.
    pub fn echo(&mut self, now: Timestamp, sent_at: Timestamp) {
        if sent_at <= now {
            self.echoed = self.echoed.max(Some(sent_at));
        }
    }

    /// Voids echoes of everything sent until then. The standby's silence counts from then.
    pub fn forget(&mut self, until: Timestamp) {
        if self.echoed.take_if(|echoed| *echoed <= until).is_some() {
            self.since = self.since.max(until);
        }
    }

    /// When the owner sent what was echoed last.
    pub fn echoed(&self) -> Option<Timestamp> {
        self.echoed
    }

    /// Until when this standby allows the owner to serve.
    pub fn until(&self) -> Option<Timestamp> {
        self.echoed.map(|echoed| echoed + PAIR_LEASE)
    }

    /// Whether this standby allows the owner to serve.
    pub fn holds(&self, now: Timestamp) -> bool {
        self.until().is_some_and(|until| now < until)
    }

    /// Whether it is time to propose that the standby is dropped. It counts until the owner
    /// has applied that entry.
    pub fn is_lost(&self, now: Timestamp) -> bool {
        let last = self.echoed.map_or(self.since, |at| at.max(self.since));
        let period = if self.is_idle {
            PAIR_BEAT_IDLE
        } else {
            PAIR_BEAT
        };
        now.since(last) + PAIR_BEAT >= PAIR_LOST + period
    }
}

/// When a promoted standby may begin to serve. `echoed` is the time of its last echo to any
/// earlier owner of the shard, by its own clock.
pub fn may_serve_from(echoed: Timestamp) -> Timestamp {
    echoed + PAIR_LEASE_AT_STANDBY
}
