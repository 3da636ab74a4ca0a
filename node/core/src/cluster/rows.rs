//! The agreed state of a single shard, and how entries change it.
//!
//! Each change is conditional on the state that it was decided under: the fence and, except
//! for a first owner, the version of the row. Of two decisions about the same row, only the
//! first counts.

use std::collections::BTreeSet;

use proto::id::NodeRef;
use proto::shard::{Fence, ShardId};
use serde::{Deserialize, Serialize};

use super::Cluster;

/// Most standbys of a shard: one, and a second while the shard moves to it.
pub const STANDBYS_MAX: usize = 2;

/// The agreed state of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The node that serves it.
    pub owner: NodeRef,
    /// The index at which the owner got the shard.
    pub fence: Fence,
    /// Index of the last entry that changed this row.
    pub version: u64,
    /// Nodes with a replica.
    pub standbys: Vec<Standby>,
    /// All owners since the last entry that an owner proposed itself. They may not know yet
    /// that they have lost the shard. Incarnations that have certainly ended are left out,
    /// except the last owner.
    pub earlier: Vec<NodeRef>,
    /// Whether the owner has the state of the previous one, as an
    /// [`InSync`](Replica::InSync) standby or from a checkpoint. If not, all channels begin
    /// new epochs.
    pub promoted: bool,
    /// The owner got the shard back because of its checkpoint with this fence, and no owner
    /// has proposed anything since. The same checkpoint can therefore be claimed again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claimed: Option<Fence>,
}

/// A node with a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// The node.
    pub node: NodeRef,
    /// Whether the replica is complete.
    pub state: Replica,
}

/// The state of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replica {
    /// Incomplete: the node cannot become the owner.
    Filling,
    /// Complete: it has everything that the owner has acknowledged, so it can become the
    /// owner.
    InSync,
    /// Format 2: an earlier incarnation of the node was in sync, and this one has read its copy from
    /// disk. It may lack channels that are not durable, so it becomes the owner only as the last copy.
    Restored,
}

/// Gives a shard to an owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The shard.
    pub shard: ShardId,
    /// The new owner.
    pub owner: NodeRef,
    /// Valid only if this is still the fence; `None`: only if the shard never had an owner.
    pub under: Option<Fence>,
    /// Valid only if this is still the version of the row; `None`: for any version.
    pub version: Option<u64>,
    /// The state with which the owner begins.
    pub how: AssignmentKind,
}

/// The state with which a new owner begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AssignmentKind {
    /// Without state and without standbys.
    #[serde(rename = "afresh")]
    Fresh,
    /// With its replica, if it is an [`InSync`](Replica::InSync) standby.
    Promote {
        /// The other standby, if this is a planned move. It must be `InSync` too. `None`:
        /// the owner begins without standbys.
        keep: Option<NodeRef>,
    },
}

/// The standbys of a shard, as decided by its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// The shard.
    pub shard: ShardId,
    /// Valid only if this is still the owner.
    pub owner: NodeRef,
    /// Valid only if this is still the fence.
    pub fence: Fence,
    /// Valid only if this is still the version of the row.
    pub version: u64,
    /// All standbys from now on.
    pub standbys: Vec<Standby>,
}

impl Row {
    /// Whether a node is an `InSync` standby.
    pub fn is_in_sync(&self, node: &NodeRef) -> bool {
        self.in_sync().any(|standby| standby == node)
    }

    /// The standbys that may become the owner: those that are `InSync` or `Restored`.
    pub fn promotable(&self) -> impl Iterator<Item = &NodeRef> {
        let standbys = self.standbys.iter();
        standbys
            .filter(|standby| standby.state != Replica::Filling)
            .map(|standby| &standby.node)
    }

    /// The nodes that have everything that was acknowledged: the owner, and the standbys that may
    /// become it.
    pub fn copies(&self) -> impl Iterator<Item = &NodeRef> {
        [&self.owner].into_iter().chain(self.promotable())
    }

    /// Whether a copy under this fence is the present one, for a node that the row names. A standby
    /// that has stayed or was promoted has an earlier fence until the new owner proposes something.
    fn is_present_copy(&self, fence: Fence) -> bool {
        fence == self.fence || (fence < self.fence && self.promoted && !self.earlier.is_empty())
    }

    /// Whether the owner and all standbys are different nodes, and the owner does not wait for
    /// itself.
    pub(super) fn has_distinct_nodes(&self) -> bool {
        let mut names = BTreeSet::from([&self.owner.id]);
        let mut standbys = self.standbys.iter();
        standbys.all(|standby| names.insert(&standby.node.id))
            && !self.earlier.contains(&self.owner)
    }

    /// The `InSync` standbys.
    pub fn in_sync(&self) -> impl Iterator<Item = &NodeRef> {
        let standbys = self.standbys.iter();
        standbys
            .filter(|standby| standby.state == Replica::InSync)
            .map(|standby| &standby.node)
    }
}

/// The row after an assignment; `None` if the assignment is not valid.
pub(super) fn assigned(
    cluster: &Cluster,
    row: Option<&Row>,
    assignment: Assignment,
    index: u64,
) -> Option<Row> {
    let Assignment {
        owner,
        under,
        version,
        how,
        ..
    } = assignment;
    let conditions_hold = row.map(|row| row.fence) == under
        && (version.is_none() || row.map(|row| row.version) == version);
    if !conditions_hold || !cluster.may_hold(&owner) {
        return None;
    }
    let (standbys, promoted) = match how {
        AssignmentKind::Fresh => (Vec::new(), false),
        AssignmentKind::Promote { keep } => (promoted(row?, &owner, keep)?, true),
    };
    let earlier = row.map_or_else(Vec::new, |row| earlier(cluster, row, &owner));
    Some(Row {
        owner,
        fence: Fence(index),
        version: index,
        standbys,
        earlier,
        promoted,
        claimed: None,
    })
}

/// The row after its owner has started again and claims its checkpoint with this fence;
/// `None` if the claim is not valid.
pub(super) fn reclaimed(
    cluster: &Cluster,
    row: &Row,
    owner: &NodeRef,
    fence: Fence,
    index: u64,
) -> Option<Row> {
    let is_it = row.fence == fence
        || row.claimed == Some(fence)
        || (!cluster.format().is_one() && row.is_present_copy(fence));
    let is_valid = is_it && row.owner.id == owner.id && cluster.has_ended(&row.owner);
    (is_valid && cluster.may_hold(owner)).then(|| Row {
        owner: owner.clone(),
        fence: Fence(index),
        version: index,
        standbys: Vec::new(),
        earlier: earlier(cluster, row, owner),
        promoted: true,
        claimed: Some(fence),
    })
}

/// The row after a standby has started again and claims its copy with this fence; `None` if the
/// claim is not valid. The owner acknowledges nothing until it has dropped that standby, so the copy
/// stays complete for as long as the row lists it.
pub(super) fn restored(
    cluster: &Cluster,
    row: &Row,
    node: &NodeRef,
    fence: Fence,
    index: u64,
) -> Option<Row> {
    if cluster.format().is_one() || !row.is_present_copy(fence) || !cluster.may_hold(node) {
        return None;
    }
    let earlier = row
        .promotable()
        .find(|standby| standby.id == node.id && cluster.has_ended(standby))?;
    let mut restored = Row {
        version: index,
        ..row.clone()
    };
    let standby = restored
        .standbys
        .iter_mut()
        .find(|standby| standby.node == *earlier)?;
    *standby = Standby {
        node: node.clone(),
        state: Replica::Restored,
    };
    Some(restored)
}

/// Nodes that may still consider themselves the owner after a change.
fn earlier(cluster: &Cluster, row: &Row, owner: &NodeRef) -> Vec<NodeRef> {
    let mut earlier = row.earlier.clone();
    earlier.retain(|node| *node != row.owner && !cluster.has_ended(node));
    earlier.push(row.owner.clone());
    // The new owner does not have to wait for itself.
    earlier.retain(|node| node != owner);
    earlier
}

/// The standbys after a promotion; `None` if it is not valid.
fn promoted(row: &Row, owner: &NodeRef, keep: Option<NodeRef>) -> Option<Vec<Standby>> {
    if row.promotable().all(|standby| standby != owner) {
        return None;
    }
    let Some(node) = keep else {
        return Some(Vec::new());
    };
    let kept = node != *owner && row.is_in_sync(&node);
    let state = Replica::InSync;
    kept.then(|| vec![Standby { node, state }])
}

/// The row after its owner has changed the standbys; `None` if the change is not valid.
pub(super) fn replicated(cluster: &Cluster, row: &Row, set: ReplicaSet, index: u64) -> Option<Row> {
    let ReplicaSet {
        owner,
        fence,
        version,
        standbys,
        ..
    } = set;
    if (&owner, fence, version) != (&row.owner, row.fence, row.version) {
        return None;
    }
    let are_others = standbys.iter().enumerate().all(|(at, standby)| {
        let twice = standbys[..at].iter().any(|s| s.node.id == standby.node.id);
        !twice && standby.node.id != owner.id && cluster.may_hold(&standby.node)
    });
    (are_others && standbys.len() <= STANDBYS_MAX).then(|| Row {
        version: index,
        standbys,
        earlier: Vec::new(),
        claimed: None,
        ..row.clone()
    })
}
