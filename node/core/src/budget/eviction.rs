//! What one task evicts, and in which order it visits its shards.

use std::collections::BTreeMap;

use proto::id::AppId;
use proto::shard::ShardId;

use super::{Account, Kind, Refused, Usage};

/// One eviction begins no further shard after this many channels, so that requests wait little.
const VISITS_MAX: usize = 10_000;

/// The bytes that a task has to evict, and those that it has evicted.
#[derive(Debug, Default)]
pub struct Eviction {
    /// For [`Kind::History`], and for the default history in [`Kind::Durable`].
    histories: BTreeMap<Kind, BTreeMap<AppId, Excess>>,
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
    /// Adds the part of one task, whose usage is `own`, in cutting the evictable bytes of each app to `level`.
    pub(super) fn cut_volatile(&mut self, level: usize, own: &Usage, node: &Usage) {
        for (app, account) in own.accounts() {
            let bytes = excess(account.evictable(), node.of(app).evictable(), level);
            match app {
                Some(app) => self.cut_history(app, Kind::History, account, bytes),
                None => self.tombstones = bytes,
            }
        }
    }

    /// The same for the default history of these apps.
    pub(super) fn cut_default(&mut self, apps: &Refused, level: usize, own: &Usage, node: &Usage) {
        for (app, account) in own.accounts() {
            let bytes = excess(account.default_history, node.of(app).default_history, level);
            if let Some(app) = app.filter(|app| apps.contains(app)) {
                self.cut_history(app, Kind::Durable, account, bytes);
            }
        }
    }

    fn cut_history(&mut self, app: &AppId, kind: Kind, own: &Account, bytes: usize) {
        if bytes > 0 {
            let (all, channels) = own.histories_of(kind);
            let mean = all / channels.max(1);
            let of_kind = self.histories.entry(kind).or_default();
            of_kind.insert(app.clone(), Excess { bytes, mean });
        }
    }

    /// Whether nothing is left to evict.
    pub fn is_done(&self) -> bool {
        self.histories.values().all(BTreeMap::is_empty) && self.tombstones == 0
    }

    /// The kind and the bytes of an account's history, if the app has to lose history of that kind.
    /// Also the size from which a channel of the app loses publications.
    pub(crate) fn wanted(&self, app: &AppId, account: &Account) -> Option<(Kind, usize, usize)> {
        self.histories.iter().find_map(|(kind, apps)| {
            let ((bytes, _), excess) = (account.histories_of(*kind), apps.get(app)?);
            (bytes > 0).then_some((*kind, bytes, excess.mean))
        })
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
        for (kind, apps) in &mut self.histories {
            if let Some(excess) = apps.get_mut(app) {
                excess.bytes = excess.bytes.saturating_sub(account.get(*kind));
                if excess.bytes == 0 {
                    apps.remove(app);
                }
            }
        }
    }
}

/// What a task with `here` of the node's `all` bytes evicts, so that the node keeps `level`.
fn excess(here: usize, all: usize, level: usize) -> usize {
    assert!(here <= all, "a task has more bytes than its node");
    match all > level {
        true => here - (here as u128 * level as u128 / all as u128) as usize,
        false => 0,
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
