//! Shell: counts the pending requests and streams of one HTTP connection, and its [memory].

mod memory;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::budget::Budget;
use memory::Memory;
pub(crate) use memory::{Charge, serve_backend};

/// The pending requests and streams of one connection.
#[derive(Debug)]
pub(crate) struct Load {
    requests: AtomicUsize,
    /// Those of them that wait for the body of a client.
    bodies: AtomicUsize,
    /// Streams over HTTP/2 that a worker owns.
    streams: AtomicUsize,
    /// All requests so far.
    served: AtomicUsize,
    /// Successful reads from the client.
    reads: AtomicUsize,
    opened_at: Instant,
    /// When the last request or stream ended, or the last body began, in milliseconds since `opened_at`.
    idle_since_ms: AtomicU64,
    /// Shared: the connections of the server that have streams.
    with_streams: Arc<AtomicUsize>,
    asked_to_end: Notify,
    memory: Memory,
}

/// Counts one pending request or stream until it is dropped.
#[derive(Debug)]
pub(crate) struct LoadGuard {
    load: Arc<Load>,
    is_stream: bool,
}

/// Counts one body that is arriving until it is dropped.
#[derive(Debug)]
pub(crate) struct BodyGuard(Arc<Load>);

impl Load {
    pub(crate) fn new(with_streams: Arc<AtomicUsize>, budget: Budget) -> Arc<Self> {
        Arc::new(Self {
            requests: AtomicUsize::new(0),
            bodies: AtomicUsize::new(0),
            streams: AtomicUsize::new(0),
            served: AtomicUsize::new(0),
            reads: AtomicUsize::new(0),
            opened_at: Instant::now(),
            idle_since_ms: AtomicU64::new(0),
            with_streams,
            asked_to_end: Notify::new(),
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

    /// A pending request waits for its body.
    fn body(self: &Arc<Self>) -> BodyGuard {
        self.note_activity();
        self.bodies.fetch_add(1, Ordering::Relaxed);
        BodyGuard(Arc::clone(self))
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

    /// Since when the connection is idle, or only waits for bodies. `None`: the server has work for it.
    pub(crate) fn waits_for_client_since(&self) -> Option<Instant> {
        let count = |count: &AtomicUsize| count.load(Ordering::Relaxed);
        let waits = count(&self.requests) <= count(&self.bodies) && count(&self.streams) == 0;
        let idle_after = Duration::from_millis(self.idle_since_ms.load(Ordering::Relaxed));
        waits.then(|| self.opened_at + idle_after)
    }

    /// Whether a client without streams has used the connection for more than one request.
    pub(crate) fn is_reused_by_client(&self) -> bool {
        self.served() > 1 && self.streams.load(Ordering::Relaxed) == 0 && !self.serves_backend()
    }

    /// Lets the connection end after the requests that have begun.
    pub(crate) fn ask_to_end(&self) {
        self.asked_to_end.notify_one();
    }

    pub(crate) async fn asked_to_end(&self) {
        self.asked_to_end.notified().await;
    }

    fn note_activity(&self) {
        let idle_since_ms = self.opened_at.elapsed().as_millis() as u64;
        self.idle_since_ms.store(idle_since_ms, Ordering::Relaxed);
    }
}

impl Drop for BodyGuard {
    fn drop(&mut self) {
        self.0.bodies.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        let load = &self.load;
        load.note_activity();
        if !self.is_stream {
            load.requests.fetch_sub(1, Ordering::Relaxed);
        } else if load.streams.fetch_sub(1, Ordering::Relaxed) == 1 {
            load.with_streams.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
