//! SIGINT and SIGTERM in a container.
//!
//! They end a process that does not handle them, unless it is process 1: the kernel then drops them. So
//! that process ends itself. A command that handles one of them must get it from [`handle`].

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use dunlin_config::exit::{Exit, Failure};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A bit for each signal that the command handles.
static HANDLED: AtomicU64 = AtomicU64::new(0);

fn bit(kind: SignalKind) -> u64 {
    1 << kind.as_raw_value()
}

/// From now on, this signal does not end the process.
pub fn handle(kind: SignalKind) -> Result<Signal, Failure> {
    let signals = signal(kind).map_err(|error| Exit::Software.with(error))?;
    HANDLED.fetch_or(bit(kind), Ordering::Relaxed);
    Ok(signals)
}

/// Whether this is the first process of a container.
pub fn is_first_process() -> bool {
    std::process::id() == 1
}

/// In process 1, lets the signals that are not handled end it, with the status that a shell would show.
pub fn end_like_other_processes() -> Result<(), Failure> {
    if !is_first_process() {
        return Ok(());
    }
    let runtime = crate::cli::runtime()?;
    let start = || -> io::Result<()> {
        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let _entered = runtime.enter();
            runtime.spawn(end_on(kind, signal(kind)?));
        }
        let thread = std::thread::Builder::new().name("signals".into());
        thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        Ok(())
    };
    start().map_err(|error| Exit::Software.with(error))
}

async fn end_on(kind: SignalKind, mut signals: Signal) {
    signals.recv().await;
    if HANDLED.load(Ordering::Relaxed) & bit(kind) == 0 {
        std::process::exit(128 + kind.as_raw_value());
    }
}
