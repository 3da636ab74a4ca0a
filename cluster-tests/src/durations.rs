//! Durations of something that is measured many times.

use std::fmt;
use std::time::Duration;

/// The measurements, for medians and percentiles.
#[derive(Debug, Default)]
pub struct Durations(Vec<Duration>);

impl Durations {
    /// Adds a measurement.
    pub fn push(&mut self, took: Duration) {
        let place = self.0.partition_point(|known| *known <= took);
        self.0.insert(place, took);
    }

    /// Number of measurements.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The duration that `of` percent of the measurements do not exceed.
    pub fn percentile(&self, of: usize) -> Duration {
        self.0[(self.0.len() - 1) * of / 100]
    }
}

impl Extend<Duration> for Durations {
    fn extend<T: IntoIterator<Item = Duration>>(&mut self, all: T) {
        for took in all {
            self.push(took);
        }
    }
}

impl fmt::Display for Durations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("never");
        }
        let [half, most, all] = [50, 99, 100].map(|of| self.percentile(of));
        let count = self.0.len();
        write!(
            f,
            "{count} times, {half:?} (p50), {most:?} (p99), {all:?} (longest)"
        )
    }
}
