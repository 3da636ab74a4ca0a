//! Virtual time, and the clocks of processes, which do not agree on it.

use std::time::Duration;

use proto::time::{Timestamp, UnixTime};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::random::Random;

/// Virtual time since the world began, in microseconds. No process sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub u64);

/// Scenarios have whole milliseconds.
impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0 / 1_000)
    }
}

impl<'de> Deserialize<'de> for Moment {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u32::deserialize(deserializer).map(|ms| Self::ms(ms.into()))
    }
}

impl Moment {
    /// This many milliseconds after the beginning.
    pub const fn ms(ms: u64) -> Self {
        Self(ms * 1_000)
    }

    /// The time since `earlier`; zero if `earlier` is not in the past.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Add<Duration> for Moment {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration.as_micros() as u64)
    }
}

/// The largest difference between the rate of a clock and true time.
const RATE_PPM_MAX: u64 = 10_000;
/// The wall-clock time at the beginning, in microseconds since 1970.
pub const BEGINNING: u64 = 1_800_000_000_000_000;

/// The clocks of one process. Both have the same slightly wrong rate, and began at different times.
#[derive(Debug, Clone)]
pub struct Clock {
    /// By how many parts per million the clocks are too fast, plus `RATE_PPM_MAX`.
    rate: u64,
    booted_ms: u64,
    /// By how many microseconds the wall clock is behind true time.
    behind: u64,
    /// By how many microseconds the wall clock was set ahead.
    ahead: u64,
    /// Since when the machine is paused.
    paused: Option<Moment>,
    /// How many microseconds the boot-time clock has missed during pauses.
    stood_still: u64,
}

impl Clock {
    /// Clocks with a random error.
    pub fn new(random: &mut Random) -> Self {
        Self {
            rate: random.below(2 * RATE_PPM_MAX + 1),
            booted_ms: random.below(30 * 24 * 3_600_000),
            behind: random.below(2_000_000),
            ahead: 0,
            paused: None,
            stood_still: 0,
        }
    }

    /// What the boot-time clock shows.
    pub fn timestamp(&self, now: Moment) -> Timestamp {
        let running = self.paused.unwrap_or(now).0 - self.stood_still;
        Timestamp(self.booted_ms + self.local(running) / 1_000)
    }

    /// What the wall clock shows.
    pub fn wall(&self, now: Moment) -> UnixTime {
        UnixTime(BEGINNING + self.local(now.0) + self.ahead - self.behind)
    }

    /// The moment at which this much time has passed by this clock.
    pub fn after(&self, now: Moment, duration: Duration) -> Moment {
        let micros = duration.as_micros() as u64 * 1_000_000;
        Moment(now.0 + micros / (1_000_000 - RATE_PPM_MAX + self.rate))
    }

    /// Pauses the machine, and with it the boot-time clock.
    pub fn pause(&mut self, now: Moment) {
        self.paused.get_or_insert(now);
    }

    /// Ends the pause of the machine, if there is one. The wall clock does not fall behind.
    pub fn resume(&mut self, now: Moment) {
        if let Some(since) = self.paused.take() {
            self.stood_still += now.since(since).as_micros() as u64;
        }
    }

    /// These clocks in a world that begins this much earlier.
    pub fn split_off_past(&mut self, by: Duration) -> Self {
        let micros = self.local(by.as_micros() as u64);
        let past = Self {
            behind: self.behind + micros,
            ..self.clone()
        };
        self.booted_ms += micros / 1_000 + 1;
        past
    }

    /// Sets the wall clock back.
    pub fn set_back(&mut self, by: Duration) {
        self.behind += by.as_micros() as u64;
    }

    /// Sets the wall clock ahead.
    pub fn set_ahead(&mut self, by: Duration) {
        self.ahead += by.as_micros() as u64;
    }

    fn local(&self, micros: u64) -> u64 {
        // With 64 bits, an hour of virtual time would overflow.
        let rate = u128::from(1_000_000 - RATE_PPM_MAX + self.rate);
        (u128::from(micros) * rate / 1_000_000) as u64
    }
}
