//! Notices that the nodes are not the cluster that this gateway knows: they were founded again, or
//! restored from an earlier state. The gateway would reject their fences and incarnations for ever,
//! so it has to start again.
//!
//! That disconnects its clients. So failing requests are not enough: each sign here is impossible
//! within one history of one cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use proto::id::{Incarnation, NodeId, NodeRef};
use proto::message::{NodeBeat, Replies, Reply};
use proto::shard::MapUpdate;
use proto::time::Timestamp;

use super::owners::Owners;

/// How long the own cluster must be silent, while another one has appeared.
const SILENCE: Duration = Duration::from_secs(20);
/// How long a sign must last. Single messages may be late.
const LASTING: Duration = Duration::from_secs(5);
/// A sign that is not repeated within this time has ended.
const PAUSE: Duration = Duration::from_millis(2_500);
/// Most nodes, and most other clusters, that are remembered.
const KNOWN_MAX: usize = 1_024;

/// What has happened to the cluster of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterChange {
    /// Another cluster has its name.
    Founded,
    /// Its decisions differ from those that it has announced before.
    Restored,
}

impl fmt::Display for ClusterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Founded => "the nodes have founded a new cluster",
            Self::Restored => "the nodes have returned to an earlier state",
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Continuity {
    nodes: BTreeMap<NodeId, Node>,
    /// The last beat of the own cluster.
    heard_at: Option<Timestamp>,
    /// The first beat of each other cluster.
    others: BTreeMap<u128, Timestamp>,
    refusals: Sign,
    /// The nodes whose direct links stay behind entries that have arrived before. A restored node can
    /// get the incarnation and the fences of a process in its lost past, so only its link shows that.
    links_behind: BTreeMap<NodeRef, Sign>,
}

/// A node of the own cluster.
#[derive(Debug)]
struct Node {
    /// The highest values in its beats.
    incarnation: Incarnation,
    map_version: u64,
    /// Its beats have lower ones.
    behind: Sign,
    heard_at: Timestamp,
    /// The first beat of another cluster under its name.
    namesake_at: Option<Timestamp>,
}

impl Node {
    fn is_ahead_of(&self, incarnation: Incarnation, map_version: u64) -> bool {
        incarnation < self.incarnation || map_version < self.map_version
    }
}

/// The first and the last time of something that repeats.
#[derive(Debug, Default, Clone, Copy)]
struct Sign(Option<(Timestamp, Timestamp)>);

impl Sign {
    /// Returns whether it has lasted.
    fn repeat(&mut self, now: Timestamp) -> bool {
        let before = self.0.filter(|(_, last)| now.since(*last) < PAUSE);
        self.0 = Some((before.map_or(now, |(first, _)| first), now));
        self.has_lasted(now)
    }

    fn is_current(self, now: Timestamp) -> bool {
        self.0.is_some_and(|(_, last)| now.since(last) < PAUSE)
    }

    fn has_lasted(self, now: Timestamp) -> bool {
        let is_long = |(first, last): (Timestamp, Timestamp)| last.since(first) >= LASTING;
        self.is_current(now) && self.0.is_some_and(is_long)
    }
}

impl Continuity {
    /// Takes a beat of another cluster. Returns whether that cluster has replaced the own one. One that
    /// has run beside it has not, unless it has taken over the name of a node.
    pub(super) fn other_beat(&mut self, now: Timestamp, beat: &NodeBeat) -> bool {
        if self.others.len() >= KNOWN_MAX {
            return false;
        }
        let first = *self.others.entry(beat.cluster.0).or_insert(now);
        let heard_at = self.heard_at.unwrap_or(Timestamp(0));
        let has_taken_name = self
            .nodes
            .get_mut(&beat.from.id)
            .is_some_and(|node| *node.namesake_at.get_or_insert(now) > node.heard_at);
        (first > heard_at || has_taken_name) && now.since(first.max(heard_at)) >= SILENCE
    }

    /// Takes a beat of the own cluster. Returns whether to ask the node for its whole map, because it
    /// stays behind its own past. Beats alone could be late ones.
    pub(super) fn beat(&mut self, now: Timestamp, beat: &NodeBeat) -> bool {
        self.heard_at = Some(now);
        let mut namesake_at = None;
        if let Some(node) = self.nodes.get_mut(&beat.from.id) {
            if node.is_ahead_of(beat.from.incarnation, beat.map_version) {
                return node.behind.repeat(now);
            }
            namesake_at = node.namesake_at;
            // Batches that arrived while it was silent were late ones.
            if now.since(node.heard_at) >= PAUSE {
                self.links_behind.remove(&beat.from);
            }
        } else if self.nodes.len() >= KNOWN_MAX {
            self.nodes.pop_first();
        }
        let node = Node {
            incarnation: beat.from.incarnation,
            map_version: beat.map_version,
            behind: Sign::default(),
            heard_at: now,
            namesake_at,
        };
        self.nodes.insert(beat.from.id.clone(), node);
        self.links_behind.retain(|_, sign| sign.is_current(now));
        self.has_link_behind(now, &beat.from)
    }

    /// Takes a batch of a direct link that is no repair. `is_behind`: later entries have arrived before.
    pub(super) fn batch(&mut self, now: Timestamp, from: &NodeRef, is_behind: bool) {
        if !is_behind {
            self.links_behind.remove(from);
        } else if self.links_behind.len() < KNOWN_MAX {
            let sign = self.links_behind.entry(from.clone()).or_default();
            sign.repeat(now);
        }
    }

    fn has_link_behind(&self, now: Timestamp, node: &NodeRef) -> bool {
        (self.links_behind.get(node)).is_some_and(|sign| sign.has_lasted(now))
    }

    /// Whether these replies confirm that their node has returned to an earlier state.
    pub(super) fn confirms(&self, now: Timestamp, replies: &Replies) -> bool {
        let is_whole_map =
            |reply: &Reply| matches!(reply, Reply::Map { update, .. } if update.since == 0);
        let is_behind = self.nodes.get(&replies.from.id).is_some_and(|node| {
            node.behind.has_lasted(now)
                && node.is_ahead_of(replies.from.incarnation, replies.map_version)
        });
        (is_behind || self.has_link_behind(now, &replies.from))
            && replies.replies.iter().any(is_whole_map)
    }

    /// A node has named an owner that this gateway does not accept. Returns whether to ask it for its
    /// whole map.
    pub(super) fn refused(&mut self, now: Timestamp) -> bool {
        let has_lasted = self.refusals.repeat(now);
        if has_lasted {
            self.refusals = Sign::default();
        }
        has_lasted
    }
}

/// Whether a whole map lacks a decision that this gateway knows, although it is not older.
pub(super) fn contradicts(map: &MapUpdate, owners: &Owners) -> bool {
    map.rows.iter().any(|(shard, row)| {
        owners.get(*shard).is_some_and(|route| {
            let is_other = row.fence < route.fence
                || row.fence == route.fence && map.owner(row) != Some(&route.owner);
            is_other && route.fence.0 <= map.version
        })
    })
}
