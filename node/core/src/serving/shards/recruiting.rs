//! The pace at which the shards of a worker get new standbys.
//!
//! A new standby receives the whole shard, on the stream that also carries the records of other
//! shards, for which publishers wait. So a shard waits while the unconfirmed state of others fills
//! the window of its new standby. The window follows the delay that the stream adds to a record.
//!
//! The targets do not know which nodes this one reaches. A shard whose planned standby stays silent
//! gets another one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::{Input, Shards};
use crate::cluster::placement::Targets;

/// Most shards whose standbys change in one round.
const SHARDS_MAX: usize = 64;
/// The limits of a window, in bytes. The workers of a node take equal parts of it.
const WINDOW_MIN: usize = 256 * 1_024;
const WINDOW_MAX: usize = 8 * 1_024 * 1_024;
/// A window doubles below this delay, and is halved from twice as much on.
const DELAY_LOW: Duration = Duration::from_millis(75);
/// After this silence of its planned standby, a shard takes another node. A restart takes less.
const SUBSTITUTE_AFTER: Duration = Duration::from_secs(2);

/// Decides which shard gets its wanted standbys next.
#[derive(Debug, Default)]
pub struct Recruiter {
    /// The most urgent first.
    waiting: Vec<WaitingShard>,
    /// How many shards this round may still take.
    allowed: usize,
    /// The shards that may have a standby that is being filled.
    filling: BTreeSet<ShardId>,
    windows: BTreeMap<NodeRef, Window>,
    /// The standbys that are silent or slow, and since when.
    silent: BTreeMap<NodeRef, Timestamp>,
}

#[derive(Debug)]
struct WaitingShard {
    shard: ShardId,
    standbys: Vec<NodeRef>,
    /// Those of them that will be sent the shard.
    new: Vec<NodeRef>,
}

#[derive(Debug)]
struct Window {
    bytes: usize,
    is_full: bool,
    /// Whether it has been full in this round.
    was_full: bool,
    /// The longest delay in this round.
    delay: Duration,
}

impl Window {
    fn new(bytes: usize) -> Self {
        Self {
            bytes: bytes.clamp(WINDOW_MIN, WINDOW_MAX),
            is_full: false,
            was_full: false,
            delay: Duration::ZERO,
        }
    }

    fn next_bytes(&self) -> usize {
        match self.delay {
            delay if delay >= 2 * DELAY_LOW => self.bytes / 2,
            delay if delay < DELAY_LOW && self.was_full => self.bytes * 2,
            _ => self.bytes,
        }
    }
}

impl Recruiter {
    /// Begins a round, with the shards whose standbys differ from the targets.
    pub fn plan(&mut self, now: Timestamp, shards: &Shards, targets: &Targets) {
        self.measure_delays(now, shards);
        let before = std::mem::take(&mut self.windows);
        self.allowed = SHARDS_MAX;
        self.waiting.clear();
        let substitutes = self.substitutes(now, shards, targets);
        for (shard, mut standbys) in shards.wanted_standbys(targets) {
            let known = || shards.served[&shard].replication().standbys();
            let is_given_up = |node| {
                self.silent
                    .get(node)
                    .is_some_and(|since| now.since(*since) >= SUBSTITUTE_AFTER)
            };
            if known().next().is_none()
                && !substitutes.is_empty()
                && standbys.iter().all(is_given_up)
            {
                standbys = vec![
                    substitutes[usize::from(shard.0) / shards.part.of % substitutes.len()].clone(),
                ];
            }
            let is_new = |node: &&NodeRef| known().all(|(known, _)| known != *node);
            let new = standbys.iter().filter(is_new).cloned();
            let (silent, new): (Vec<_>, Vec<_>) =
                new.partition(|node| shards.leases.is_silent(now, node));
            // A silent node would be dropped at once, and take the turn of another shard.
            if new.is_empty() && !silent.is_empty() {
                continue;
            }
            for node in &new {
                let window = || Window::new(before.get(node).map_or(0, Window::next_bytes));
                self.windows.entry(node.clone()).or_insert_with(window);
            }
            self.waiting.push(WaitingShard {
                shard,
                standbys,
                new,
            });
        }
    }

    /// The input for the next shard, to be applied before the next call. After `None`, call again
    /// when standbys have confirmed something.
    pub fn next(&mut self, now: Timestamp, shards: &Shards) -> Option<Input> {
        if self.waiting.is_empty() {
            return None;
        }
        self.measure_delays(now, shards);
        if self.allowed == 0 {
            return None;
        }
        self.count_unconfirmed(shards);
        let has_room = |node: &NodeRef| !self.windows[node].is_full;
        let is_due = |waiting: &WaitingShard| waiting.new.iter().all(has_room);
        let at = self.waiting.iter().position(is_due)?;
        let WaitingShard {
            shard, standbys, ..
        } = self.waiting.remove(at);
        self.allowed -= 1;
        self.filling.insert(shard);
        Some(Input::Want { shard, standbys })
    }

    /// The nodes that could replace a silent standby.
    fn substitutes<'a>(
        &mut self,
        now: Timestamp,
        shards: &'a Shards,
        targets: &'a Targets,
    ) -> Vec<&'a NodeRef> {
        let silent = shards
            .leases
            .pairs
            .iter()
            .filter(|(_, pair)| pair.is_lost(now));
        let since = |node: &NodeRef| (node.clone(), self.silent.get(node).copied().unwrap_or(now));
        self.silent = silent.map(|(node, _)| since(node)).collect();
        if self.silent.is_empty() {
            return Vec::new();
        }
        // A node on the same machine may be the standby of no shard.
        let staying = targets.iter().filter(|(_, target)| target.owner.is_none());
        let owners = staying.filter_map(|(shard, _)| Some(shards.agreed.map.owner(*shard)?.0));
        let planned: BTreeSet<&NodeRef> = targets
            .values()
            .flat_map(|target| target.standbys().chain(&target.substitute))
            .chain(owners)
            .collect();
        let is_other = |node: &&NodeRef| node.id != shards.me.id && !self.silent.contains_key(node);
        planned.into_iter().filter(is_other).collect()
    }

    fn measure_delays(&mut self, now: Timestamp, shards: &Shards) {
        for (node, window) in &mut self.windows {
            let delay = shards.leases.pairs.get(node).and_then(|pair| {
                let ack_time = now.since(pair.acked()?);
                Some(ack_time.saturating_sub(pair.round_trip) + pair.queue_time(now))
            });
            window.delay = window.delay.max(delay.unwrap_or(DELAY_LOW));
        }
    }

    fn count_unconfirmed(&mut self, shards: &Shards) {
        let mut unconfirmed: BTreeMap<&NodeRef, usize> = BTreeMap::new();
        self.filling.retain(|id| {
            let shard = shards.served.get(id).into_iter();
            let mut is_filling = false;
            for (node, bytes) in shard.flat_map(|shard| shard.replication().filling()) {
                *unconfirmed.entry(node).or_default() += bytes;
                is_filling = true;
            }
            is_filling
        });
        for (node, window) in &mut self.windows {
            window.is_full = unconfirmed.get(node) >= Some(&(window.bytes / shards.part.of));
            window.was_full |= window.is_full;
        }
    }
}
