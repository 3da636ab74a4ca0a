//! Shell: the resident memory of the process, while clients fill the budget.
//!
//! The budget counts what is in use. Under a crowd the allocator holds far more, and the more the faster
//! the machine is. So it then returns freed pages at once, and what still brings the process near its limit
//! counts in the budget too.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::{Budget, PAUSE};

/// For how long no connection must be closed, before the process is left alone again.
const CALM: Duration = Duration::from_secs(5);

static PROCESS: OnceLock<Process> = OnceLock::new();

/// What only the program knows about its memory.
#[derive(Debug, Clone, Copy)]
pub struct Process {
    /// Its memory limit, if that is known.
    pub limit: Option<usize>,
    /// Tells the allocator whether to return freed pages without a delay.
    pub return_pages_at_once: fn(bool),
}

impl Process {
    /// Lets the gateway of this process watch it. Only the first call counts.
    pub fn register(self) {
        PROCESS.get_or_init(|| self);
    }
}

impl Budget {
    /// Returns only if no process is registered.
    pub(crate) async fn watch_process(self) {
        let Some(process) = PROCESS.get() else {
            return;
        };
        loop {
            self.0.closing.notified().await;
            (process.return_pages_at_once)(true);
            let (mut overhead, mut closed_at) = (self.part(0), Instant::now());
            while closed_at.elapsed() < CALM {
                if let Some(limit) = process.limit
                    && let Some(resident) = runtime::system::resident_bytes()
                {
                    overhead.set(self.pressure().overhead(overhead.bytes, resident, limit));
                }
                if tokio::time::timeout(PAUSE, self.0.closing.notified())
                    .await
                    .is_ok()
                {
                    closed_at = Instant::now();
                }
            }
            (process.return_pages_at_once)(false);
        }
    }
}
