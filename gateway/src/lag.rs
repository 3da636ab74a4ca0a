//! Shell: measures how long a new task waits until its runtime starts it. All new work waits that
//! long, for example a publication or a message of a client. A separate thread regularly spawns a
//! task that measures its own delay. At most one such task waits in each runtime, so that a blocked
//! runtime does not collect them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Instant;

use prometheus::Histogram;
use proto_bus::ticks;
use tokio::runtime::Handle;

/// Measures until it is dropped.
#[derive(Debug)]
pub(crate) struct Probe {
    _stop: mpsc::SyncSender<()>,
}

/// A runtime, and the metric for its delay.
#[derive(Debug)]
pub(crate) struct ProbedRuntime {
    runtime: Handle,
    lag: Histogram,
    is_waiting: Arc<AtomicBool>,
}

impl ProbedRuntime {
    pub(crate) fn new(runtime: Handle, lag: Histogram) -> Self {
        Self {
            runtime,
            lag,
            is_waiting: Arc::default(),
        }
    }

    fn probe(&self) {
        let since = Instant::now();
        if self.is_waiting.swap(true, Ordering::Relaxed) {
            return;
        }
        let (lag, is_waiting) = (self.lag.clone(), Arc::clone(&self.is_waiting));
        self.runtime.spawn(async move {
            lag.observe(since.elapsed().as_secs_f64());
            is_waiting.store(false, Ordering::Relaxed);
        });
    }
}

/// Starts to measure these runtimes.
///
/// # Errors
/// The thread could not be started.
pub(crate) fn start(runtimes: Vec<ProbedRuntime>) -> Result<Probe, std::io::Error> {
    let (stop, is_stopped) = mpsc::sync_channel(0);
    std::thread::Builder::new()
        .name("lag-probe".into())
        .spawn(move || {
            while is_stopped.recv_timeout(ticks::lag_period()) == Err(RecvTimeoutError::Timeout) {
                runtimes.iter().for_each(ProbedRuntime::probe);
            }
        })?;
    Ok(Probe { _stop: stop })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use prometheus::HistogramOpts;

    #[test]
    fn blocked_runtime_shows_its_lag() {
        let buckets = HistogramOpts::new("lag", "of a test").buckets(vec![0.05, 1_000.0]);
        let lag = Histogram::with_opts(buckets).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let probed = ProbedRuntime::new(runtime.handle().clone(), lag.clone());
        let is_waiting = Arc::clone(&probed.is_waiting);
        let _probe = start(vec![probed]).unwrap();
        let (_sender, receiver) = mpsc::channel::<()>();
        runtime.block_on(async {
            // Blocks the runtime.
            while !is_waiting.load(Ordering::Relaxed) {
                std::thread::yield_now();
            }
            let still = receiver.recv_timeout(Duration::from_millis(120));
            assert_eq!(still, Err(RecvTimeoutError::Timeout));
            while lag.get_sample_count() == 0 {
                tokio::task::yield_now().await;
            }
        });
        assert!(lag.get_sample_sum() >= 0.12, "{}", lag.get_sample_sum());
    }
}
