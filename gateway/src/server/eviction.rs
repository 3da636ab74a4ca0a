//! Shell: the connections of the HTTP server that can be closed: idle ones when the server is full,
//! and large ones when the [budget](crate::budget) is exceeded.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use proto::time::Timestamp;
use tokio::task::{AbortHandle, Id};

use crate::core::memory::Holder;
use crate::load::Load;

/// A connection is not closed before it has been idle for this long. When many clients
/// connect at once, the server reads their requests late.
const IDLE_AT_LEAST: Duration = Duration::from_secs(1);

/// The connections of the HTTP server. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct HttpConnections(Arc<Mutex<HashMap<Id, Entry>>>);

struct Entry {
    task: AbortHandle,
    load: Arc<Load>,
    since: Timestamp,
    is_ending: bool,
}

impl HttpConnections {
    pub(super) fn add(&self, task: AbortHandle, load: Arc<Load>) {
        let since = Timestamp::now();
        self.all().insert(
            task.id(),
            Entry {
                task,
                load,
                since,
                is_ending: false,
            },
        );
    }

    /// A connection has ended, or a worker owns it. Its handle must be dropped, because it
    /// keeps the memory of the task.
    pub(super) fn ended(&self, task: Id) {
        let mut all = self.all();
        all.remove(&task);
        let count = all.len();
        if count < all.capacity() / 8 {
            all.shrink_to(count * 2);
        }
    }

    /// The server has its `most` connections, and new ones wait in the kernel's queue. Closes some of
    /// those that have waited longest for their clients. Returns how many.
    ///
    /// Clients could also keep their places by sending request after request. So if too few wait, the
    /// oldest of these end after their present requests.
    pub(super) fn make_room(&self, now: Instant, most: usize) -> u64 {
        let mut all = self.all();
        let idle = all.iter().filter_map(|(id, idler)| {
            let since = idler.load.waits_for_client_since()?;
            (now.duration_since(since) >= IDLE_AT_LEAST).then_some((since, *id))
        });
        let mut idle: Vec<(Instant, Id)> = idle.collect();
        idle.sort_unstable_by_key(|(since, _)| *since);
        let wanted = (most / 16).max(1);
        idle.truncate(wanted);
        let busy = all.values_mut();
        let mut busy =
            Vec::from_iter(busy.filter(|it| !it.is_ending && it.load.is_reused_by_client()));
        busy.sort_unstable_by_key(|entry| entry.since);
        for entry in busy.into_iter().take(wanted - idle.len()) {
            entry.is_ending = true;
            entry.load.ask_to_end();
        }
        for (_, id) in &idle {
            if let Some(idler) = all.remove(id) {
                idler.task.abort();
            }
        }
        idle.len() as u64
    }

    pub(crate) fn count(&self) -> usize {
        self.all().len()
    }

    /// The connections that hold more than their idle size. `key` takes the handle that closes one.
    pub(crate) fn holders<K>(&self, key: impl Fn(AbortHandle) -> K) -> Vec<Holder<K>> {
        let all = self.all();
        let sizes = all.values().map(|entry| (entry, entry.load.size()));
        let holders = sizes
            .filter(|(_, bytes)| *bytes > 0)
            .map(|(entry, bytes)| Holder {
                bytes,
                since: entry.since,
                key: key(entry.task.clone()),
            });
        holders.collect()
    }

    fn all(&self) -> MutexGuard<'_, HashMap<Id, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
