//! Shell: closes idle connections of the HTTP server when it is full.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::{AbortHandle, Id};

use crate::load::Load;

/// A connection is not closed before it has been idle for this long. When many clients
/// connect at once, the server reads their requests late.
const IDLE_AT_LEAST: Duration = Duration::from_secs(1);

/// The connections of the HTTP server. Connections without a complete request must not block
/// new ones, which wait in the kernel's queue.
pub(super) struct EvictionTable {
    /// Maximum number of connections.
    most: usize,
    all: HashMap<Id, Entry>,
}

struct Entry {
    task: AbortHandle,
    load: Arc<Load>,
}

impl EvictionTable {
    pub(super) fn new(most: usize) -> Self {
        Self {
            most,
            all: HashMap::new(),
        }
    }

    pub(super) fn add(&mut self, task: AbortHandle, load: Arc<Load>) {
        self.all.insert(task.id(), Entry { task, load });
    }

    /// A connection has ended, or a worker owns it. Its handle must be dropped, because it
    /// keeps the memory of the task.
    pub(super) fn ended(&mut self, task: Id) {
        self.all.remove(&task);
        if self.all.len() < self.all.capacity() / 8 {
            self.all.shrink_to(self.all.len() * 2);
        }
    }

    /// Closes some of the connections that have been idle longest. Returns how many.
    pub(super) fn make_room(&mut self, now: Instant) -> u64 {
        let idle = self.all.iter().filter_map(|(id, idler)| {
            let since = idler.load.idle_since()?;
            (now.duration_since(since) >= IDLE_AT_LEAST).then_some((since, *id))
        });
        let mut idle: Vec<(Instant, Id)> = idle.collect();
        idle.sort_unstable_by_key(|(since, _)| *since);
        idle.truncate((self.most / 16).max(1));
        for (_, id) in &idle {
            if let Some(idler) = self.all.remove(id) {
                idler.task.abort();
            }
        }
        idle.len() as u64
    }
}
