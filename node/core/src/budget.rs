//! The memory budget of a node: what it evicts and what it refuses when memory ends.
//!
//! Every shard counts its bytes, as owner or as standby. The tasks that hold shards report
//! their sums to the [`Budget`], and get a [`Pressure`] back.
//!
//! | when | what happens |
//! |---|---|
//! | all bytes exceed the budget | the largest histories are cut to one level, until 90% are left |
//! | commands of emulated sessions are a sixteenth | those of the largest app are refused, and of each app with half as many |
//! | pinned bytes are 60% | the clients of the largest app can create nothing, nor those of each app with half as many |
//! | pinned bytes are 80% | these apps are refused, with their backends |
//! | pinned bytes are 100% | also each app with a tenth as many |
//! | pinned bytes are 150% | all apps are refused |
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

/// Most apps that are refused by name, because the names travel in each echo.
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

/// What an owner refuses. A standby accepts every record, so its owners refuse for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Refusals {
    /// For the memory of this node.
    pub own: Refused,
    /// For what clients create at this node: channels, members and messages.
    pub of_clients: Refused,
    /// For the allowance of commands at this node.
    pub of_commands: Refused,
    /// For the memory of other nodes, in the shards that have them as a standby.
    pub by_standby: BTreeMap<NodeRef, Refused>,
}

/// What a task has to do about memory.
#[derive(Debug, Default)]
pub struct Pressure {
    /// The apps that the node refuses.
    pub refused: Refused,
    /// The apps whose clients the node refuses. Their backends keep the rest of the budget.
    pub of_clients: Refused,
    /// The apps whose emulated commands the node refuses.
    pub of_commands: Refused,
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
    of_clients: Refused,
    /// The evictable bytes that each app may keep. `None`: nothing is evicted.
    level: Option<usize>,
}

impl Budget {
    /// A budget of this many bytes. `None`: memory is only counted.
    pub fn new(limit: Option<usize>) -> Self {
        Self {
            limit: limit.unwrap_or(usize::MAX / 2),
            reports: BTreeMap::new(),
            sum: Usage::default(),
            refused: Refused::None,
            of_clients: Refused::None,
            level: None,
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
        self.refused = self.largest_users(pinned, 8);
        self.of_clients = self.largest_users(pinned, 6);
        let is_over = self.level.is_some() || self.sum.total() > self.limit;
        let room = (self.limit / 10 * 9).saturating_sub(pinned);
        self.level = is_over
            .then(|| level(&self.sum, room.max(self.limit / 10)))
            .flatten();
        let eviction = |level| Eviction::down_to(level, &self.reports[&task], &self.sum);
        Pressure {
            refused: self.refused.clone(),
            of_clients: self.of_clients.clone(),
            of_commands: self.largest_senders(),
            eviction: self.level.map(eviction).unwrap_or_default(),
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

    /// The apps whose clients the node refuses.
    pub fn refused_clients(&self) -> &Refused {
        &self.of_clients
    }

    /// Whether all tasks should report, to learn what they have to evict.
    pub fn is_evicting(&self) -> bool {
        self.level.is_some()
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

    /// `tenths`: the part of the limit from which any app is refused.
    fn largest_users(&self, pinned: usize, tenths: usize) -> Refused {
        let is_full = pinned >= self.limit;
        if pinned < self.limit / 10 * tenths {
            return Refused::None;
        }
        if pinned >= self.limit / 2 * 3 {
            return Refused::All;
        }
        let users = || {
            self.sum
                .accounts()
                .map(|(app, account)| (app, account.pinned()))
        };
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

/// The highest number of evictable bytes per app at which all apps fit into `room`. `None`: they
/// fit as they are.
fn level(usage: &Usage, mut room: usize) -> Option<usize> {
    let mut sizes: Vec<usize> = usage
        .accounts()
        .map(|(_, account)| account.evictable())
        .collect();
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
