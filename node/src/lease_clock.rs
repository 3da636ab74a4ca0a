//! Shell: the clock of a task that acts as the owner of shards. Each reading also checks
//! whether the leases of the task are still valid.

use std::sync::Arc;
use std::time::Duration;

use proto::time::{Timestamp, UnixTime};

use crate::core::serving::wake::PauseDetector;
use crate::core::shard::replication::Leases;

/// Longest time to read two clocks. If it takes longer, the task was interrupted in
/// between, and the clocks appear to differ.
const READ: Duration = Duration::from_millis(1);

/// The clock by which one task checks its leases.
#[derive(Debug)]
pub(crate) struct LeaseClock {
    wakes: PauseDetector,
    known: Arc<Leases>,
}

impl LeaseClock {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        let mut clock = Self {
            wakes: PauseDetector::default(),
            known: leases,
        };
        clock.read_clocks();
        clock
    }

    /// Takes new leases. Returns what is valid of them.
    pub(crate) fn lease(&mut self, leases: Arc<Leases>) -> Arc<Leases> {
        self.known = leases;
        self.wakes.valid(&self.known)
    }

    /// Reads the clock. If the machine was paused and leases have become invalid, also
    /// returns the length of the pause and the leases that are left. The caller has to
    /// apply them before it does anything else.
    pub(crate) fn read_clocks(&mut self) -> (Timestamp, Option<(Duration, Arc<Leases>)>) {
        let (now, wall) = loop {
            let now = Timestamp::now();
            let wall = UnixTime::now();
            if Timestamp::now().since(now) <= READ {
                break (now, wall);
            }
        };
        let jump = self.wakes.read_clocks(now, wall);
        let woke = jump.map(|jump| (jump, self.wakes.valid(&self.known)));
        (now, woke.filter(|(_, left)| *left != self.known))
    }
}
