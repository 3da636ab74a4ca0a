//! How long the publications of one channel take at one gateway. The figures are sums, so
//! that periods and workers can be added, and the means of the stages add up to the delay.

use std::ops::AddAssign;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Sums over the publications of a period. Delays count from when a gateway accepted the
/// publication, so they compare the clocks of two gateways.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timing {
    /// Publications that arrived from the owner.
    pub arrivals: u64,
    /// Their delays on arrival.
    pub arrival_us: u64,
    /// Publications times the workers that delivered them.
    pub sweeps: u64,
    /// Their delays after the last write.
    pub delay_us: u64,
    /// Their times from the first write to the last.
    pub writing_us: u64,
    /// Their subscribers.
    pub recipients: u64,
}

impl Timing {
    /// A publication has arrived with this delay.
    pub fn arrive(&mut self, delay: Duration) {
        *self += Self {
            arrivals: 1,
            arrival_us: delay.as_micros() as u64,
            ..Self::default()
        };
    }

    /// A worker has written a publication to all its subscribers.
    pub fn sweep(&mut self, delay: Duration, writing: Duration, recipients: usize) {
        *self += Self {
            sweeps: 1,
            delay_us: delay.as_micros() as u64,
            writing_us: writing.as_micros() as u64,
            recipients: recipients as u64,
            ..Self::default()
        };
    }

    /// The mean delay. `None` without a delivery.
    pub fn mean_us(&self) -> Option<u64> {
        self.delay_us.checked_div(self.sweeps)
    }
}

impl AddAssign for Timing {
    fn add_assign(&mut self, other: Self) {
        self.arrivals = self.arrivals.saturating_add(other.arrivals);
        self.arrival_us = self.arrival_us.saturating_add(other.arrival_us);
        self.sweeps = self.sweeps.saturating_add(other.sweeps);
        self.delay_us = self.delay_us.saturating_add(other.delay_us);
        self.writing_us = self.writing_us.saturating_add(other.writing_us);
        self.recipients = self.recipients.saturating_add(other.recipients);
    }
}
