//! Shell: counts the pending requests and streams of one HTTP connection, and its [memory].

mod memory;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::budget::Budget;
use memory::Memory;
pub(crate) use memory::{Charge, serve_backend};

/// The pending requests and streams of one connection.
#[derive(Debug)]
pub(crate) struct Load {
    requests: AtomicUsize,
    /// Streams over HTTP/2 that a worker owns.
    streams: AtomicUsize,
    /// All requests so far.
    served: AtomicUsize,
    /// Successful reads from the client.
    reads: AtomicUsize,
    opened_at: Instant,
    /// When the last request or stream ended, in milliseconds since `opened_at`.
    idle_since_ms: AtomicU64,
    /// Shared: the connections of the server that have streams.
    with_streams: Arc<AtomicUsize>,
    memory: Memory,
}

/// Counts one pending request or stream until it is dropped.
#[derive(Debug)]
pub(crate) struct LoadGuard {
    load: Arc<Load>,
    is_stream: bool,
}

impl Load {
    pub(crate) fn new(with_streams: Arc<AtomicUsize>, budget: Budget) -> Arc<Self> {
        Arc::new(Self {
            requests: AtomicUsize::new(0),
            streams: AtomicUsize::new(0),
            served: AtomicUsize::new(0),
            reads: AtomicUsize::new(0),
            opened_at: Instant::now(),
            idle_since_ms: AtomicU64::new(0),
            with_streams,
            memory: Memory::new(budget),
        })
    }

    pub(crate) fn request(self: &Arc<Self>) -> LoadGuard {
        self.served.fetch_add(1, Ordering::Relaxed);
        self.work()
    }

    /// The client waits for the server, so its connection is not idle.
    pub(crate) fn work(self: &Arc<Self>) -> LoadGuard {
        self.requests.fetch_add(1, Ordering::Relaxed);
        LoadGuard {
            load: Arc::clone(self),
            is_stream: false,
        }
    }

    pub(crate) fn stream(self: &Arc<Self>) -> LoadGuard {
        if self.streams.fetch_add(1, Ordering::Relaxed) == 0 {
            self.with_streams.fetch_add(1, Ordering::Relaxed);
        }
        LoadGuard {
            load: Arc::clone(self),
            is_stream: true,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        let are_none = |count: &AtomicUsize| count.load(Ordering::Relaxed) == 0;
        are_none(&self.requests) && are_none(&self.streams)
    }

    /// All requests so far.
    pub(crate) fn served(&self) -> usize {
        self.served.load(Ordering::Relaxed)
    }

    /// Counts a successful read.
    pub(crate) fn read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    /// All successful reads so far.
    pub(crate) fn reads(&self) -> usize {
        self.reads.load(Ordering::Relaxed)
    }

    /// Since when nothing is pending. `None`: something is.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let idle_after = Duration::from_millis(self.idle_since_ms.load(Ordering::Relaxed));
        self.is_idle().then(|| self.opened_at + idle_after)
    }
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        let load = &self.load;
        let idle_since_ms = load.opened_at.elapsed().as_millis() as u64;
        load.idle_since_ms.store(idle_since_ms, Ordering::Relaxed);
        if !self.is_stream {
            load.requests.fetch_sub(1, Ordering::Relaxed);
        } else if load.streams.fetch_sub(1, Ordering::Relaxed) == 1 {
            load.with_streams.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
