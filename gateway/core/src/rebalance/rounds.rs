//! Moves clients in a series of rounds, and pauses if that does not help.
//!
//! The first round only observes. The second is a small probe, and each round that helps is
//! followed by a larger one. Two rounds in a row that do not help end the series.
//!
//! A load balancer that spreads clients gives the emptier gateways as many as this one. With sticky
//! sessions the moved clients come back, so more arrive here. That shows whether moving helps. The
//! number of clients would not show it, because other gateways move theirs to this one.

use std::time::Duration;

use proto::time::Timestamp;

/// A series begins above this multiple of the share, and ends at the second.
const BEGINS: f64 = 1.2;
const ENDS: f64 = 1.1;
/// Clients are moved in the first part of a round. In the rest they arrive.
const MOVING: Duration = Duration::from_secs(3);
const ROUND: Duration = Duration::from_secs(5);
/// The part of its clients that a gateway moves in a probe, and in any round at most.
const PROBE_PART: f64 = 0.03;
const PART_MAX: f64 = 0.2;
/// Fewer clients would not show whether moving helps.
const PROBE_MIN: f64 = 10.0;
/// How much larger a round is after one that has helped.
const GROWTH: f64 = 3.0;
/// The first pause. Each further one is four times as long.
const PAUSE: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(4 * 3_600);

/// The clients that a gateway moves now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moves {
    /// Their number. It is 0 for some seconds before the first move, in which workers measure their
    /// channels.
    pub clients: u32,
    /// Only clients that connected before this time are moved, so one that comes back stays.
    pub connected_before: Timestamp,
}

/// What a gateway sees at one tick.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) clients: f64,
    pub(super) share: f64,
    /// Clients that workers have moved since the start. They may find fewer than they should move.
    pub(super) moved: u64,
    /// Since the last tick.
    pub(super) arrivals: Arrivals,
}

/// Clients that have arrived in some time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Arrivals {
    pub(super) here: f64,
    /// At a typical gateway below its share.
    pub(super) below: f64,
}

/// The current series, and the pause after the last one.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    series: Option<Series>,
    /// Whether the latest round has not helped, even if its series was interrupted.
    has_failed: bool,
    paused_until: Option<Timestamp>,
    /// Pauses since moving last made the load even.
    pauses: u32,
}

#[derive(Debug, Clone, Copy)]
struct Series {
    began: Timestamp,
    /// How many more clients arrive here than below, in a round without moves.
    usual_lead: f64,
    /// Sums over the rounds with moves, which are less random than those of one round.
    rounds: u32,
    moved: u64,
    arrivals: Arrivals,
    round_began: Timestamp,
    round_size: u32,
    round_ordered: u32,
    /// [`Sample::moved`] when the round began.
    moved_before_round: u64,
}

impl Rounds {
    /// The gateway is above its share, and may move clients.
    pub(super) fn tick(&mut self, now: Timestamp, sample: Sample, per_s: u32) -> Option<Moves> {
        if self.series.is_some() && sample.clients <= ENDS * sample.share {
            self.succeed();
        }
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        if is_paused || self.series.is_none() && sample.clients <= BEGINS * sample.share {
            return None;
        }
        let series = self.series.get_or_insert(Series::new(now));
        series.arrivals.here += sample.arrivals.here;
        series.arrivals.below += sample.arrivals.below;
        if now.since(series.round_began) >= ROUND {
            if series.rounds > 0 {
                let moved = sample.moved - series.moved_before_round;
                series.moved += moved;
                let has_helped = moved > 0 && series.helps();
                let had_failed = std::mem::replace(&mut self.has_failed, !has_helped);
                if had_failed && self.has_failed {
                    self.give_up(now);
                    return None;
                }
            }
            series.begin_round(now, sample, per_s, self.has_failed);
        }
        Some(Moves {
            clients: series.take_due(now, per_s),
            connected_before: series.began,
        })
    }

    /// The load is even.
    pub(super) fn succeed(&mut self) {
        *self = Self::default();
    }

    /// The cluster changes, so the round shows nothing.
    pub(super) fn interrupt(&mut self) {
        self.series = None;
    }

    /// Moving does not help. Pauses, unless the series has only observed.
    pub(super) fn give_up(&mut self, now: Timestamp) {
        if self.series.take().is_some_and(|series| series.rounds > 0) {
            let pause = PAUSE.saturating_mul(4_u32.saturating_pow(self.pauses));
            self.paused_until = Some(now + pause.min(PAUSE_MAX));
            self.pauses += 1;
            self.has_failed = false;
        }
    }
}

impl Series {
    fn new(now: Timestamp) -> Self {
        Self {
            began: now,
            usual_lead: 0.0,
            rounds: 0,
            moved: 0,
            arrivals: Arrivals::default(),
            round_began: now,
            round_size: 0,
            round_ordered: 0,
            moved_before_round: 0,
        }
    }

    /// Whether fewer than half of the moved clients have come back, and the emptier gateways get
    /// at least about a quarter of what this one gets.
    fn helps(&self) -> bool {
        let Arrivals { here, below } = self.arrivals;
        let came_back = here - below - f64::from(self.rounds) * self.usual_lead;
        let by_chance = 2.0 * (here + below).sqrt();
        came_back - by_chance < self.moved as f64 / 2.0 && here <= 4.0 * below + 2.0
    }

    fn begin_round(&mut self, now: Timestamp, sample: Sample, per_s: u32, has_failed: bool) {
        if self.rounds == 0 {
            let Arrivals { here, below } = std::mem::take(&mut self.arrivals);
            self.usual_lead = (here - below).max(0.0);
        }
        let mut size = (PROBE_PART * sample.clients).max(PROBE_MIN);
        if !has_failed {
            let grown = GROWTH * f64::from(self.round_size);
            size = size.max(grown.min(PART_MAX * sample.clients));
        }
        let most = f64::from(per_s) * MOVING.as_secs_f64();
        self.round_size = size.min(most).min(sample.clients - sample.share).ceil() as u32;
        (self.round_began, self.round_ordered) = (now, 0);
        self.moved_before_round = sample.moved;
        self.rounds += 1;
    }

    /// The clients of this round whose time has come.
    fn take_due(&mut self, now: Timestamp, per_s: u32) -> u32 {
        let passed = now.since(self.round_began).min(MOVING);
        let due = u128::from(self.round_size) * passed.as_millis() / MOVING.as_millis();
        // A late tick does not make up for all of its delay.
        let clients = (due as u32 - self.round_ordered).min(per_s);
        self.round_ordered += clients;

        clients
    }
}
