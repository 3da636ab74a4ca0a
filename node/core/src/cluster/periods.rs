//! The long periods of the leader.

use std::time::Duration;

/// Periods of minutes. The product has the defaults; a simulated minute needs shorter ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Periods {
    /// How long a drained node must have been away until it is removed. A machine restarts, or its
    /// volumes move to another one, in less time.
    pub absence: Duration,
    /// Time in which a node must register after it was added to Raft.
    pub registration: Duration,
    /// How often each node reports its work. Loads are averaged over 30 reports.
    pub work_report: Duration,
}

impl Periods {
    /// The periods of the product.
    pub const DEFAULT: Self = Self {
        absence: Duration::from_secs(10 * 60),
        registration: Duration::from_secs(60),
        work_report: Duration::from_secs(10),
    };
}

impl Default for Periods {
    fn default() -> Self {
        Self::DEFAULT
    }
}
