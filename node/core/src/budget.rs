//! The memory budget of a node: what it evicts and what it refuses when memory ends.
//!
//! Every shard counts its bytes, as owner or as standby. The tasks that hold shards report
//! their sums to the [`Budget`], and get a [`Pressure`] back.
//!
//! | when | what happens |
//! |---|---|
//! | all bytes exceed the budget | the largest histories are cut to one level, until 90% are left |
//! | commands of emulated sessions are a sixteenth | those of the largest app are refused, and of each app with half as many |
//! | firm bytes are 60% | the anonymous clients of the largest app can create nothing, nor those of each app with half as many |
//! | firm bytes are 64% | nor can their clients with a token or a signature |
//! | pinned bytes are 80% | such apps lose default history, until 75% are left |
//! | also without that history | their new idempotency keys are refused |
//! | also without their keys | these apps are refused, with their backends |
//! | pinned bytes are 100% | they are refused in any case, and so is each app with a tenth as many |
//! | pinned bytes are 150% | all apps are refused |
//!
//! Pinned bytes are all except volatile history and tombstones. Two parts of them serve only replays, and
//! give way to live delivery: idempotency keys, and **default history**, which is durable without a
//! namespace that asks for the disk. The others are **firm**.
//!
//! A failover in a cluster of three adds half to the pinned bytes of a node, which may take it
//! to 120%. Small apps must not pay for that, so they are refused last, and a tenth of the budget
//! always remains for history.

mod eviction;
mod summary;
#[cfg(test)]
mod tests;
mod usage;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proto::id::{AppId, NodeRef};
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};

pub use eviction::Eviction;
pub(crate) use eviction::Round;
pub use summary::Summary;
pub use usage::{Account, Kind, Usage};

/// Most apps that are refused by name, because the names travel in each ack.
const NAMED_MAX: usize = 256;

/// How often a task reports while its shards change little.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// A task reports at once when its shards have grown by the budget divided by this.
const STEPS: usize = 64;

/// The commands of emulated sessions may use the budget divided by this.
const COMMANDS_SHARE: usize = 16;

/// The apps whose publishes, new channels and new members a node refuses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refused {
    /// The node has room.
    #[default]
    None,
    /// The largest users.
    Apps(Arc<BTreeSet<AppId>>),
    /// Every app.
    All,
}

impl Refused {
    /// Whether no app is refused.
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// Whether this app is refused.
    pub fn contains(&self, app: &AppId) -> bool {
        match self {
            Self::None => false,
            Self::Apps(apps) => apps.contains(app),
            Self::All => true,
        }
    }
}

/// The apps of which a node refuses only some requests. A standby does not report these.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartlyRefused {
    /// For what anonymous clients create: channels, members and messages.
    pub anonymous: Refused,
    /// For what clients with a token or a signature create. Backends keep the rest of the budget.
    pub signed: Refused,
    /// For new idempotency keys.
    pub keys: Refused,
    /// For the commands of emulated sessions.
    pub commands: Refused,
}

/// What an owner refuses. A standby accepts every record, so its owners refuse for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Refusals {
    /// For the memory of this node.
    pub own: Refused,
    /// For parts of the memory of this node.
    pub partly: PartlyRefused,
    /// For the memory of other nodes, in the shards that have them as a standby.
    pub by_standby: BTreeMap<NodeRef, Refused>,
}

/// What a task has to do about memory.
#[derive(Debug, Default)]
pub struct Pressure {
    /// The apps that the node refuses.
    pub refused: Refused,
    /// The apps of which it refuses some requests.
    pub partly: PartlyRefused,
    /// What this task evicts.
    pub eviction: Eviction,
}

/// The memory of all tasks of a node, and the limit for it.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    /// The last report of each task.
    reports: BTreeMap<usize, Usage>,
    sum: Usage,
    refused: Refused,
    partly: PartlyRefused,
    /// The evictable bytes that each app may keep. `None`: nothing is evicted.
    level: Option<usize>,
    /// The apps that lose default history, and how much of it each may keep.
    default_level: Option<(Refused, usize)>,
}

impl Budget {
    /// A budget of this many bytes. `None`: memory is only counted.
    pub fn new(limit: Option<usize>) -> Self {
        Self {
            limit: limit.unwrap_or(usize::MAX / 2),
            reports: BTreeMap::new(),
            sum: Usage::default(),
            refused: Refused::None,
            partly: PartlyRefused::default(),
            level: None,
            default_level: None,
        }
    }

    /// Decides when one task reports.
    pub fn schedule(&self) -> Schedule {
        Schedule {
            step: self.limit / STEPS,
            reported_at: None,
        }
    }

    /// Takes the present usage of a task.
    pub fn report(&mut self, task: usize, usage: Usage) -> Pressure {
        debug_assert!(usage.is_consistent(), "task {task} reports {usage:?}");
        self.reports.insert(task, usage);
        self.sum = Usage::default();
        for usage in self.reports.values() {
            self.sum.merge(usage);
        }
        debug_assert_eq!(
            self.sum.total(),
            self.reports.values().map(Usage::total).sum::<usize>(),
            "the usage of the node differs from that of its tasks"
        );
        let pinned = self.sum.pinned();
        self.choose_refusals(pinned);
        self.default_level = self.choose_default_level(pinned);
        let is_over = self.level.is_some() || self.sum.total() > self.limit;
        let room = (self.limit / 10 * 9).saturating_sub(pinned);
        let sizes = self.sum.accounts().map(|(_, account)| account.evictable());
        self.level = is_over
            .then(|| level(sizes, room.max(self.limit / 10)))
            .flatten();
        let (mut eviction, own) = (Eviction::default(), &self.reports[&task]);
        if let Some(level) = self.level {
            eviction.cut_volatile(level, own, &self.sum);
        }
        if let Some((apps, level)) = &self.default_level {
            eviction.cut_default(apps, *level, own, &self.sum);
        }
        Pressure {
            refused: self.refused.clone(),
            partly: self.partly.clone(),
            eviction,
        }
    }

    /// The memory of all tasks, by their last reports.
    pub fn usage(&self) -> &Usage {
        &self.sum
    }

    /// The apps that the node refuses.
    pub fn refused(&self) -> &Refused {
        &self.refused
    }

    /// The apps of which the node refuses some requests.
    pub fn partly_refused(&self) -> &PartlyRefused {
        &self.partly
    }

    /// Whether volatile history is evicted.
    pub fn is_evicting(&self) -> bool {
        self.level.is_some()
    }

    /// The apps whose default history is evicted.
    pub fn evicts_default_history(&self) -> Option<&Refused> {
        self.default_level.as_ref().map(|(apps, _)| apps)
    }

    /// Whether all tasks should report, to learn what they have to evict or refuse.
    pub fn is_short(&self) -> bool {
        self.level.is_some()
            || self.default_level.is_some()
            || !self.refused.is_none()
            || self.partly != PartlyRefused::default()
    }

    fn choose_refusals(&mut self, pinned: usize) {
        let large = self.largest_users(Account::pinned, 80);
        let history: usize = self.accounts_of(&large).map(|it| it.default_history).sum();
        let keys: usize = self.accounts_of(&large).map(|it| it.idempotency).sum();
        let large_if = |is_full: bool| match is_full {
            true => large.clone(),
            false => Refused::None,
        };
        let mark = self.percent(80);
        self.refused = large_if(pinned >= self.limit || pinned - history - keys >= mark);
        self.partly = PartlyRefused {
            anonymous: self.largest_users(Account::firm, 60),
            signed: self.largest_users(Account::firm, 64),
            keys: large_if(pinned - history >= mark),
            commands: self.largest_senders(),
        };
    }

    fn choose_default_level(&self, pinned: usize) -> Option<(Refused, usize)> {
        if pinned < self.percent(80) && self.default_level.is_none() {
            return None;
        }
        let apps = self.largest_users(Account::pinned, 75);
        let sizes = || self.accounts_of(&apps).map(|it| it.default_history);
        let others = pinned - sizes().sum::<usize>();
        let level = level(sizes(), self.percent(75).saturating_sub(others))?;
        Some((apps, level))
    }

    fn accounts_of<'a>(&'a self, apps: &'a Refused) -> impl Iterator<Item = &'a Account> {
        let all = self.sum.accounts();
        all.filter(|(app, _)| app.is_some_and(|app| apps.contains(app)))
            .map(|(_, account)| account)
    }

    fn percent(&self, percent: u8) -> usize {
        (self.limit as u128 * u128::from(percent) / 100) as usize
    }

    /// The apps whose commands have used up the allowance.
    fn largest_senders(&self) -> Refused {
        let accounts = || self.sum.accounts();
        let sizes = || accounts().map(|(_, account)| account.get(Kind::Commands));
        if sizes().sum::<usize>() < self.limit / COMMANDS_SHARE {
            return Refused::None;
        }
        let least = sizes().max().unwrap_or(0).div_ceil(2);
        let large = accounts().filter(|(_, account)| account.get(Kind::Commands) >= least.max(1));
        Refused::Apps(Arc::new(
            large.filter_map(|(app, _)| app.cloned()).collect(),
        ))
    }

    /// The largest apps by `size`, if all apps together have this part of the limit.
    fn largest_users(&self, size: fn(&Account) -> usize, percent: u8) -> Refused {
        let users = || self.sum.accounts().map(|(app, it)| (app, size(it)));
        let sum: usize = users().map(|(_, bytes)| bytes).sum();
        let is_full = sum >= self.limit;
        if sum < self.percent(percent) {
            return Refused::None;
        }
        if sum >= self.percent(150) {
            return Refused::All;
        }
        let most = users().map(|(_, bytes)| bytes).max().unwrap_or(0);
        let least = most / if is_full { 10 } else { 2 };
        let large = users().filter(|(_, bytes)| *bytes >= least);
        let mut large: Vec<_> = large
            .filter_map(|(app, bytes)| Some((Reverse(bytes), app?)))
            .collect();
        if is_full && large.len() > NAMED_MAX {
            return Refused::All;
        }
        large.sort_unstable();
        let named = large.into_iter().take(NAMED_MAX);
        Refused::Apps(Arc::new(named.map(|(_, app)| app.clone()).collect()))
    }
}

/// The highest number of bytes per app at which apps of these sizes fit into `room`. `None`: they
/// fit as they are.
fn level(sizes: impl Iterator<Item = usize>, mut room: usize) -> Option<usize> {
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_unstable();
    for (done, size) in sizes.iter().enumerate() {
        let share = room / (sizes.len() - done);
        if *size > share {
            return Some(share);
        }
        room -= size;
    }
    None
}

/// When a task reports its usage. A report visits all its shards.
#[derive(Debug)]
pub struct Schedule {
    step: usize,
    reported_at: Option<Timestamp>,
}

impl Schedule {
    /// Whether the task reports now, after its shards have changed by this many bytes.
    pub fn is_due(&mut self, now: Timestamp, changed: usize) -> bool {
        let is_old = |at| now.since(at) >= REPORT_EVERY;
        let is_due = changed >= self.step || self.reported_at.is_none_or(is_old);
        if is_due {
            self.reported_at = Some(now);
        }
        is_due
    }
}
