//! Shards: fixed groups of channels. Each shard has one owner.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::id::{ClusterUuid, NodeRef};

/// Number of shards of a cluster, unless it was founded with another number.
pub const SHARDS_DEFAULT: u16 = 1_024;

/// A group of channels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShardId(pub u16);

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// How channels are assigned to shards. It is created with the cluster and never changes:
/// shards move between nodes, but channels never move between shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharding {
    /// Prevents outsiders from choosing many channel names that belong to one shard.
    pub seed: u64,
    /// Number of shards.
    pub count: u16,
}

impl Sharding {
    /// The shard of a channel: `xxh3_64_with_seed(len(app) ‖ app ‖ channel) % count`.
    pub fn shard_of(&self, key: &ChannelKey) -> ShardId {
        ShardId((key.hash_with_seed(self.seed) % u64::from(self.count)) as u16)
    }
}

/// The Raft log index at which a shard got its current owner. It changes only with the
/// owner. Receivers reject messages with a lower fence than they have seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fence(pub u64);

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The row of a shard in the map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The owner, as an index into [`ShardMap::nodes`].
    pub owner: u16,
    /// The owner's fence.
    pub fence: Fence,
}

/// Which node owns each shard. The map only routes messages: leases decide whether a node
/// may serve, and a reply with a higher fence takes precedence over the map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMap {
    /// The cluster that the map belongs to.
    pub cluster: ClusterUuid,
    /// The higher version is newer.
    pub version: u64,
    /// How channels are assigned to shards.
    pub sharding: Sharding,
    /// The nodes that the rows refer to.
    pub nodes: Vec<NodeRef>,
    /// One row per shard, by shard number.
    pub rows: Vec<Row>,
}

impl ShardMap {
    /// A map in which one node owns everything.
    pub fn standalone(cluster: ClusterUuid, seed: u64, node: NodeRef) -> Self {
        let sharding = Sharding {
            seed,
            count: SHARDS_DEFAULT,
        };
        let row = Row {
            owner: 0,
            fence: Fence(1),
        };
        Self {
            cluster,
            version: 1,
            sharding,
            nodes: vec![node],
            rows: vec![row; usize::from(sharding.count)],
        }
    }

    /// The owner of a shard and its fence. `None` for a shard outside the map.
    pub fn owner(&self, shard: ShardId) -> Option<(&NodeRef, Fence)> {
        let row = self.rows.get(usize::from(shard.0))?;
        Some((self.nodes.get(usize::from(row.owner))?, row.fence))
    }

    /// A map without owners: the first state of a cluster, and of a node that has not
    /// received a map.
    pub fn unassigned(cluster: ClusterUuid, sharding: Sharding) -> Self {
        Self {
            cluster,
            version: 0,
            sharding,
            nodes: Vec::new(),
            rows: Vec::new(),
        }
    }

    /// The changes since a version. The fence of a row is the version at which it changed,
    /// so these are the rows with a higher fence. Since zero: the whole map.
    pub fn since(&self, version: u64) -> MapUpdate {
        let changed = |row: &&(ShardId, Row)| row.1.fence.0 > version;
        let all = self.rows.iter().enumerate();
        let all = all.map(|(number, row)| (ShardId(number as u16), row.clone()));
        MapUpdate {
            cluster: self.cluster,
            sharding: self.sharding,
            since: version,
            version: self.version,
            nodes: self.nodes.clone(),
            rows: all.filter(|row| changed(&row)).collect(),
        }
    }

    /// Whether every shard has a row, and every row an owner.
    pub fn is_sound(&self) -> bool {
        self.sharding.count > 0
            && self.rows.len() == usize::from(self.sharding.count)
            && self
                .rows
                .iter()
                .all(|row| usize::from(row.owner) < self.nodes.len())
    }
}

/// A change of the map, for processes that route by it. Applied to a map of version `since`
/// or later, it gives the map of version `version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapUpdate {
    /// The cluster that the map belongs to.
    pub cluster: ClusterUuid,
    /// How channels are assigned to shards.
    pub sharding: Sharding,
    /// It contains the rows that changed after this version. Zero: all rows.
    pub since: u64,
    /// The version of the map after the update.
    pub version: u64,
    /// The nodes that the rows refer to.
    pub nodes: Vec<NodeRef>,
    /// The changed rows.
    pub rows: Vec<(ShardId, Row)>,
}

impl MapUpdate {
    /// The owner in a row of this update.
    pub fn owner(&self, row: &Row) -> Option<&NodeRef> {
        self.nodes.get(usize::from(row.owner))
    }

    /// Whether an update from another process is valid: each row belongs to an existing
    /// shard and refers to a node, and an update since zero has all rows in order.
    pub fn is_sound(&self) -> bool {
        let count = usize::from(self.sharding.count);
        let row_is_sound = |(shard, row): &(ShardId, Row)| {
            usize::from(shard.0) < count && self.owner(row).is_some()
        };
        let whole = self.rows.len() == count
            && self
                .rows
                .iter()
                .enumerate()
                .all(|(number, (shard, _))| usize::from(shard.0) == number);
        count > 0 && self.rows.iter().all(row_is_sound) && (self.since > 0 || whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Incarnation;

    fn key(app: &str, channel: &str) -> ChannelKey {
        ChannelKey {
            app: app.parse().unwrap(),
            channel: channel.parse().unwrap(),
        }
    }

    /// These numbers determine the contents of every data directory and map. A change here
    /// breaks the bus and disk formats.
    #[test]
    fn shard_of_is_pinned() {
        let sharding = Sharding {
            seed: 42,
            count: 1_024,
        };
        let shards = [
            ("app-id", "logs"),
            ("app-id", "private-room"),
            ("ap", "p-idlogs"),
        ]
        .map(|(app, channel)| sharding.shard_of(&key(app, channel)).0);
        assert_eq!(shards, [965, 452, 268]);
    }

    #[test]
    fn hash_separates_app_and_channel() {
        let sharding = Sharding {
            seed: 0,
            count: u16::MAX,
        };
        assert_ne!(
            sharding.shard_of(&key("ab", "c")),
            sharding.shard_of(&key("a", "bc"))
        );
    }

    #[test]
    fn shards_are_even() {
        let sharding = Sharding { seed: 7, count: 64 };
        let mut counts = [0_u32; 64];
        for i in 0..64_000 {
            counts[usize::from(sharding.shard_of(&key("app", &format!("room-{i}"))).0)] += 1;
        }
        assert!(
            counts.iter().all(|n| (800..1_200).contains(n)),
            "{counts:?}"
        );
    }

    #[test]
    fn an_update_holds_the_rows_that_changed_after_its_version() {
        let node = NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        let mut map = ShardMap::standalone(ClusterUuid(1), 0, node);
        map.rows[3].fence = Fence(9);
        map.version = 9;
        let whole = map.since(0);
        assert!(whole.is_sound());
        assert_eq!(whole.rows.len(), 1_024);
        let update = map.since(1);
        assert!(update.is_sound());
        assert_eq!(update.rows, [(ShardId(3), map.rows[3].clone())]);
        assert_eq!(update.owner(&update.rows[0].1), map.nodes.first());
        let hole = MapUpdate { since: 0, ..update };
        assert!(!hole.is_sound(), "a whole map has all rows");
    }

    #[test]
    fn a_map_with_a_row_of_an_unknown_node_is_not_sound() {
        let node = NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        let mut map = ShardMap::standalone(ClusterUuid(1), 0, node);
        assert!(map.is_sound());
        map.rows[3].owner = 1;
        assert!(!map.is_sound());
        assert_eq!(map.owner(ShardId(3)), None);
        assert_eq!(map.owner(ShardId(1_024)), None);
    }
}
