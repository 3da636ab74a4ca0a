//! What one task evicts, and in which order it visits its shards.

use std::collections::BTreeMap;

use proto::id::AppId;
use proto::shard::ShardId;

use super::{Account, Kind, Usage};

/// One eviction begins no further shard after this many channels, so that requests wait little.
const VISITS_MAX: usize = 10_000;

/// The bytes that a task has to evict, and those that it has evicted.
#[derive(Debug, Default)]
pub struct Eviction {
    histories: BTreeMap<AppId, Excess>,
    tombstones: usize,
    /// The number of channels that were visited.
    pub(crate) visits: usize,
    /// The result.
    pub evicted: Usage,
}

#[derive(Debug)]
struct Excess {
    bytes: usize,
    /// The mean size of the app's histories. Smaller ones stay, and so outlive a flood.
    mean: usize,
}

impl Eviction {
    /// The part of one task, whose usage is `own`, in cutting each app of the node to `level`.
    pub(super) fn down_to(level: usize, own: &Usage, node: &Usage) -> Self {
        let mut eviction = Self::default();
        for (app, account) in own.accounts() {
            let (here, all) = (account.evictable(), node.of(app).evictable());
            assert!(
                here <= all,
                "a task has more bytes of {app:?} than its node"
            );
            if here == 0 || all <= level {
                continue;
            }
            let bytes = here - (here as u128 * level as u128 / all as u128) as usize;
            match app {
                Some(app) => {
                    let mean = here / account.histories.max(1);
                    eviction
                        .histories
                        .insert(app.clone(), Excess { bytes, mean });
                }
                None => eviction.tombstones = bytes,
            }
        }
        eviction
    }

    /// Whether nothing is left to evict.
    pub fn is_done(&self) -> bool {
        self.histories.is_empty() && self.tombstones == 0
    }

    /// The smallest history of this app that loses publications. `None`: the app loses none.
    pub(crate) fn threshold(&self, app: &AppId) -> Option<usize> {
        self.histories.get(app).map(|excess| excess.mean.max(1))
    }

    pub(crate) fn wants_tombstones(&self) -> bool {
        self.tombstones > 0
    }

    /// Counts what one shard has evicted.
    pub(crate) fn count(&mut self, evicted: &Usage) {
        for (app, account) in evicted.accounts() {
            self.count_account(app, account);
        }
        self.evicted.merge(evicted);
    }

    fn count_account(&mut self, app: Option<&AppId>, account: &Account) {
        let Some(app) = app else {
            self.tombstones = self
                .tombstones
                .saturating_sub(account.get(Kind::Tombstones));
            return;
        };
        if let Some(excess) = self.histories.get_mut(app) {
            excess.bytes = excess.bytes.saturating_sub(account.get(Kind::History));
            if excess.bytes == 0 {
                self.histories.remove(app);
            }
        }
    }
}

/// Where the last eviction has ended. The next one continues there, so all shards lose alike.
#[derive(Debug, Default)]
pub(crate) struct Round {
    last: Option<ShardId>,
}

impl Round {
    /// Visits each shard at most once, until the eviction is done or has visited enough channels.
    pub(crate) fn run<T>(
        &mut self,
        shards: &mut BTreeMap<ShardId, T>,
        eviction: &mut Eviction,
        mut visit: impl FnMut(ShardId, &mut T, &mut Eviction),
    ) {
        let last = self.last;
        let (earlier, later): (Vec<_>, Vec<_>) =
            shards.iter_mut().partition(|(id, _)| Some(**id) <= last);
        for (id, shard) in later.into_iter().chain(earlier) {
            if eviction.is_done() || eviction.visits >= VISITS_MAX {
                return;
            }
            self.last = Some(*id);
            visit(*id, shard, eviction);
        }
    }
}
