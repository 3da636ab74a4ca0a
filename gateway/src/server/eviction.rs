//! Shell: the connections of the HTTP server that can be closed: idle ones when the server is full,
//! and large ones when the [budget](crate::budget) is exceeded.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use proto::time::Timestamp;
use tokio::task::{AbortHandle, Id};

use crate::core::admission::eviction::{self, Eviction, Occupant};
use crate::core::memory::Holder;
use crate::load::Load;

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

    /// The server has its `most` connections: [evicts](eviction) some. Returns how many are closed.
    pub(super) fn make_room(&self, now: Instant, most: usize) -> u64 {
        let mut all = self.all();
        let occupants = all.iter().map(|(id, entry)| Occupant {
            key: *id,
            since: entry.since,
            idle_for: (entry.load.waits_for_client_since()).map_or(Duration::ZERO, |it| now - it),
            is_reused: !entry.is_ending && entry.load.is_reused_by_client(),
        });
        let before = all.len();
        for (id, how) in eviction::choose(occupants, most) {
            match (how, all.get_mut(&id)) {
                (Eviction::Close, Some(entry)) => {
                    entry.task.abort();
                    all.remove(&id);
                }
                (Eviction::EndKeepAlive, Some(entry)) => {
                    entry.is_ending = true;
                    entry.load.ask_to_end();
                }
                (_, None) => {}
            }
        }
        (before - all.len()) as u64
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
