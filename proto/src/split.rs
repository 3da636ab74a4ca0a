//! Notices that the bus is split, and chooses the server to use instead.
//!
//! A NATS server that has lost a route goes on serving its own clients, and reports nothing to
//! them. So each process compares the beats that it receives with the nodes that it expects:
//!
//! ```text
//!   an expected node is missing ──▶ search: listen at the other servers
//!                                     ├─ one has more nodes: switch to it
//!                                     └─ none has: stay, and search again after a pause
//! ```
//!
//! A process keeps its connection during a search. Dead nodes are missing at every server, so they
//! cause no switch. All processes rank servers in the same way, so two parts of equal size do not
//! swap their servers, and many small parts gather at one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Timestamp;

/// How often [`Split::check`] has to be called.
pub const CHECK: Duration = Duration::from_millis(250);
/// How long a search listens at a server: two beats of each node.
pub const LISTEN: Duration = Duration::from_millis(1_100);
/// Silence after which a node is missing: three beats. A node must notice a split before it reports
/// a gateway as silent.
const MISSING: Duration = Duration::from_millis(1_500);
/// After this time without a check, or without a node's own beat, the silence of others means
/// nothing.
const INTERRUPTED: Duration = Duration::from_secs(1);
/// Shortest and longest pause after a search that has found no better server.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));
/// Most nodes whose beats are remembered. A cluster has far fewer.
const NODES_MAX: usize = 1_024;

/// The nodes that one process receives from its server, and those that it should receive.
#[derive(Debug, Default)]
pub struct Split {
    /// `None` in a gateway.
    me: Option<NodeId>,
    /// The time of the last beat of each node that is not silent.
    received: BTreeMap<NodeId, Timestamp>,
    /// Since when each node is expected.
    expected: BTreeMap<NodeId, Timestamp>,
    missing: BTreeSet<NodeId>,
    /// The first check since the last interruption, and the latest check.
    checked: Option<(Timestamp, Timestamp)>,
    is_searching: bool,
    /// When the last search ended in vain, and the pause after it. `None`: there was no search
    /// since the last node went missing.
    failed: Option<(Timestamp, Duration)>,
}

/// Whether a node is on the side of a split that should serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// It is, or there is no split.
    Main,
    /// It is not, and it may still find a better server.
    Searching,
    /// It is not, and it has found no better server.
    CutOff,
}

impl Split {
    /// For a node, which also receives its own beats. A gateway uses [`Self::default`].
    pub fn of_node(me: NodeId) -> Self {
        Self {
            me: Some(me),
            ..Self::default()
        }
    }

    /// Records a beat of a node of this cluster.
    pub fn beat(&mut self, now: Timestamp, from: &NodeId) {
        if self.received.len() < NODES_MAX || self.received.contains_key(from) {
            self.received.insert(from.clone(), now);
        }
    }

    /// Counts all silence from the next check, because the process has no connection or a new one.
    pub fn restart(&mut self) {
        self.expected.clear();
        self.missing.clear();
        self.checked = None;
        self.failed = None;
    }

    /// Takes the nodes whose beats should arrive. Without any, the beat of any node is enough.
    /// Returns whether to begin a search, which [`Self::choose`] must end.
    pub fn check(&mut self, now: Timestamp, expected: BTreeSet<NodeId>) -> bool {
        self.received.retain(|_, at| now.since(*at) < MISSING);
        let is_recent = |at: &Timestamp| now.since(*at) < INTERRUPTED;
        let has_echo = |me| self.received.get(me).is_some_and(is_recent);
        if !self.me.as_ref().is_none_or(has_echo) {
            self.restart();
            return false;
        }
        if !self.checked.is_some_and(|(_, last)| is_recent(&last)) {
            self.restart();
        }
        let first = self.checked.map_or(now, |(first, _)| first);
        self.checked = Some((first, now));
        self.expect(now, expected);
        let has_no_node = self.received.is_empty() && now.since(first) >= MISSING;
        if self.missing.is_empty() && !has_no_node {
            self.failed = None;
            return false;
        }
        let is_due = self.failed.is_none_or(|(at, pause)| now >= at + pause);
        is_due && !std::mem::replace(&mut self.is_searching, true)
    }

    /// Ends a search. Takes the nodes that each other server delivers, and returns the index of the
    /// server to switch to.
    pub fn choose(&mut self, now: Timestamp, servers: &[BTreeSet<NodeId>]) -> Option<usize> {
        self.is_searching = false;
        let here: BTreeSet<NodeId> = self.received.keys().cloned().collect();
        if self.checked.is_none() || self.missing.is_empty() && !here.is_empty() {
            return None;
        }
        let best = (0..servers.len()).max_by_key(|index| self.rank(&servers[*index]));
        let better = best.filter(|index| self.rank(&servers[*index]) > self.rank(&here));
        if better.is_some() {
            self.received.clear();
            self.restart();
        } else {
            let (least, most) = PAUSES;
            let pause = self.failed.map_or(least, |(_, last)| most.min(last * 2));
            self.failed = Some((now, pause));
        }
        better
    }

    /// The expected nodes that were silent at the last check.
    pub fn missing(&self) -> &BTreeSet<NodeId> {
        &self.missing
    }

    /// The side of a node. The main side has most of the expected nodes, or half of them and a
    /// gateway: the other half may have no bus at all.
    pub fn side(&self, has_gateways: bool) -> Side {
        let (missing, expected) = (self.missing.len(), self.expected.len());
        if missing == 0 || 2 * missing < expected + usize::from(has_gateways) {
            Side::Main
        } else if self.failed.is_none() {
            Side::Searching
        } else {
            Side::CutOff
        }
    }

    fn expect(&mut self, now: Timestamp, nodes: BTreeSet<NodeId>) {
        self.expected.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.expected.entry(node).or_insert(now);
        }
        let missing = self.expected.iter().filter(|(node, since)| {
            now.since(**since) >= MISSING && !self.received.contains_key(*node)
        });
        let missing: BTreeSet<NodeId> = missing.map(|(node, _)| node.clone()).collect();
        // A node that stays missing must not delay the search after a split. A minority keeps its
        // result, so that it stays cut off.
        if !missing.is_subset(&self.missing) && self.side(false) == Side::Main {
            self.failed = None;
        }
        self.missing = missing;
    }

    /// Higher is better: more expected nodes, then more nodes, then the lower names.
    fn rank<'a>(&self, nodes: &'a BTreeSet<NodeId>) -> impl Ord + use<'a> {
        let is_expected = |node: &&NodeId| self.expected.contains_key(*node);
        let expected = nodes.iter().filter(is_expected).count();
        (expected, nodes.len(), Reverse(nodes))
    }
}

#[cfg(test)]
mod tests;
