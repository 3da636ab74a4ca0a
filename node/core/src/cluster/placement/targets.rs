//! Computes where each shard should be: its owner and its standby.
//!
//! The owner of a shard and the leader both compute this from the agreed state, so their
//! results match. Rules, in order of importance:
//!
//! - **Stability.** Existing owners and standbys stay if possible. A node that gossip has
//!   given up is not chosen as a new standby. A node that gossip only suspects is chosen
//!   like any other: nodes may disagree about a suspicion for minutes, and the owner and
//!   the leader would undo each other's decisions.
//! - **Zones.** Owner and standby are in different zones if possible, even if the shard
//!   already has a standby in the same zone, and even if fewer nodes are left to share the
//!   load. The failure of a zone takes all its nodes at once, while a node that takes over
//!   more than its share is only busier. Within one zone, the same holds for machines.
//! - **Spread.** The standbys of one node's shards are spread over all nodes, or at least
//!   over [`SPREAD`] if there are that many. Among equal nodes, the one with the fewest
//!   shards is chosen.
//!
//! A shard **moves** when its owner drains, has lost the bus or is stalled, and when another node owns
//! at least two shards fewer. The owner then gets two standbys: the next owner, and the one
//! that stays. When both are `InSync`, the leader makes the first one the owner
//! ([`moves`]). A moving shard is therefore always in at least two processes. Shards move
//! for balance only while no shard lacks a standby, and at most [`MOVES_MAX`] move at a
//! time.
//!
//! Shards with a [destination](crate::cluster::destinations) move to it under the same
//! conditions. Balancing counts them there, and does not choose them.
//!
//! A node that returns has no standbys. When no shard moves any more, standbys of other
//! nodes are replaced by it until it has almost as many as they have.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proto::id::NodeRef;
use proto::shard::ShardId;

use super::{eligible, owner, shards};
use crate::cluster::detection::Unavailable;
use crate::cluster::machines::Distance;
use crate::cluster::{Assignment, AssignmentKind, Cluster, RaftId, Row};

/// The standbys of one node's shards are spread over at least this many nodes, if other
/// zones have that many and the node has that many shards.
pub const SPREAD: usize = 8;
/// Most shards that move at a time, in the whole cluster.
pub const MOVES_MAX: usize = 64;
/// Standbys are replaced only if a node has more of them than another by this fraction
/// (1/8) of the owner's shards, because filling a new standby costs more than a small
/// difference.
const UNEVEN: usize = 8;

/// The targets of all shards, without those for which nothing can be done.
pub type Targets = BTreeMap<ShardId, Target>;

/// Where a shard should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The next owner, if the shard moves.
    pub owner: Option<NodeRef>,
    /// The standby, now or after the move. `None`: no node can be the standby.
    pub standby: Option<NodeRef>,
    /// While the shard has no standby: the next best node, in case the owner cannot reach the best.
    pub substitute: Option<NodeRef>,
}

impl Target {
    /// A target without a substitute.
    pub fn new(owner: Option<NodeRef>, standby: Option<NodeRef>) -> Self {
        Self {
            owner,
            standby,
            substitute: None,
        }
    }

    /// The standbys that the present owner should have.
    pub fn standbys(&self) -> impl Iterator<Item = &NodeRef> {
        self.owner.iter().chain(&self.standby)
    }
}

/// The targets of all shards that have a living owner. `given_up` are the nodes that gossip
/// has given up.
pub fn targets(cluster: &Cluster, given_up: &BTreeSet<RaftId>) -> Targets {
    let mut choice = Candidates::new(cluster, given_up);
    let mut targets = Targets::new();
    for (shard, row) in owned(cluster) {
        let standby = existing_standby(cluster, row).cloned();
        if let Some(node) = &standby {
            choice.count(&row.owner, node);
        }
        targets.insert(shard, Target::new(None, standby));
    }
    let mut room = MOVES_MAX;
    for (shard, row) in owned(cluster) {
        let Some(target) = targets.get_mut(&shard) else {
            continue;
        };
        let gives_away = cluster.gives_away(&row.owner);
        if gives_away && room > 0 {
            drain(row, target, &mut choice);
            room -= usize::from(target.owner.is_some());
        } else if target.standby.as_ref().is_none_or(|node| {
            !gives_away && cluster.distance(node, &row.owner) < Distance::OtherZone
        }) {
            let best = choice.best(&[&row.owner]);
            let distance = |node: &NodeRef| cluster.distance(node, &row.owner);
            let present = target.standby.as_ref().map(distance);
            let best = best.filter(|best| Some(distance(best)) > present);
            if let Some(node) = best {
                choice.count(&row.owner, &node);
                target.standby = Some(node);
            }
        }
        // Better than no standby.
        if target.standby.is_none() && target.owner.is_none() {
            target.standby = row.in_sync().find(|node| cluster.may_hold(node)).cloned();
        }
        if let Some(standby) = target.standby.as_ref().filter(|_| row.standbys.is_empty()) {
            target.substitute = choice.best(&[&row.owner, standby]);
        }
    }
    let is_calm = owned(cluster).all(|(shard, row)| {
        let standby = targets
            .get(&shard)
            .and_then(|target| target.standby.as_ref());
        !cluster.gives_away(&row.owner) && standby.is_none_or(|standby| row.is_in_sync(standby))
    });
    if is_calm {
        move_to_destinations(cluster, &choice, &mut targets);
        spread_owners(cluster, &mut choice, &mut targets);
        if targets.values().all(|target| target.owner.is_none()) {
            spread_standbys(cluster, &mut choice, &mut targets);
        }
    }
    targets
}

/// The moves that can be decided now: the next owner and the remaining standby are
/// `InSync`, and none of the nodes is out. The present owner must already serve and have
/// proposed something itself. Only the last owner releases a shard, so the next owner would
/// otherwise have to wait for the leases of the earlier ones.
pub fn moves(cluster: &Cluster, targets: &Targets, out: &Unavailable) -> Vec<Assignment> {
    let ready = |(shard, target): (&ShardId, &Target)| {
        let row = cluster.rows().get(usize::from(shard.0))?.as_ref()?;
        let owner = target.owner.clone()?;
        let has_all = |node: &NodeRef| row.is_in_sync(node) && !out.has(node);
        let serves = row.earlier.is_empty() && !out.has(&row.owner);
        let is_ready = serves && target.standbys().all(has_all);
        is_ready.then(|| Assignment {
            shard: *shard,
            owner,
            under: Some(row.fence),
            version: Some(row.version),
            how: AssignmentKind::Promote {
                keep: target.standby.clone(),
            },
        })
    };
    targets.iter().filter_map(ready).collect()
}

/// Number of shards that a node has, as owner or standby, and that others could take.
pub fn remaining(cluster: &Cluster, given_up: &BTreeSet<RaftId>, node: &NodeRef) -> usize {
    let choice = Candidates::new(cluster, given_up);
    let others = choice.load.keys().filter(|other| other.id != node.id);
    let others = others.count();
    let could_go = |row: &&Row| {
        let stands_by = || row.standbys.iter().any(|standby| standby.node == *node);
        (row.owner == *node && others >= 1) || (others >= 2 && stands_by())
    };
    cluster.rows().iter().flatten().filter(could_go).count()
}

/// Number of shards that are not where they should be.
pub fn unsettled(cluster: &Cluster, targets: &Targets) -> usize {
    let members = cluster.members().values();
    let can_drain = members
        .filter(|m| !m.gives_away())
        .any(|m| owner(m).is_some());
    let differs = |(shard, row): &(ShardId, &Row)| {
        let drains = can_drain && cluster.gives_away(&row.owner);
        drains
            || targets.get(shard).is_none_or(|target| {
                let has_all = target.standbys().all(|node| row.is_in_sync(node));
                let has_more = row.standbys.len() > target.standbys().count();
                target.owner.is_some() || !has_all || has_more
            })
    };
    owned(cluster).filter(differs).count()
}

/// Shards with a living owner. The others are replaced first.
fn owned(cluster: &Cluster) -> impl Iterator<Item = (ShardId, &Row)> {
    let owned = shards(cluster).filter_map(|(shard, row)| Some((shard, row?)));
    owned.filter(|(_, row)| cluster.may_hold(&row.owner))
}

/// The existing standby that stays. Of two, it is the one further away, or the newer
/// one, which was added to replace the other. A shard that its owner gives away moves to
/// the older one.
fn existing_standby<'a>(cluster: &Cluster, row: &'a Row) -> Option<&'a NodeRef> {
    let standbys = row.standbys.iter().map(|standby| &standby.node);
    let able = standbys.filter(|node| {
        node.id != row.owner.id && cluster.may_hold(node) && !cluster.gives_away(node)
    });
    let nearness = |node: &&NodeRef| Reverse(cluster.distance(node, &row.owner));
    if cluster.gives_away(&row.owner) {
        able.min_by_key(nearness)
    } else {
        able.rev().min_by_key(nearness)
    }
}

/// Moves a shard of an owner that drains to its standby, which already has the state.
/// Another node becomes the standby.
fn drain(row: &Row, target: &mut Target, choice: &mut Candidates<'_>) {
    let to = target.standby.take();
    let Some(to) = to.or_else(|| choice.best(&[&row.owner])) else {
        return;
    };
    let stays = row
        .in_sync()
        .find(|node| **node != to && choice.is_eligible(node));
    target.standby = stays.cloned().or_else(|| choice.best(&[&to, &row.owner]));
    if let Some(node) = &target.standby {
        choice.count(&to, node);
    }
    target.owner = Some(to);
}

/// The node where a shard should be, if it is another one and can take the shard.
fn destination(
    cluster: &Cluster,
    choice: &Candidates<'_>,
    shard: ShardId,
    row: &Row,
) -> Option<NodeRef> {
    let to = cluster.destinations().of(cluster, shard)?;
    (to != row.owner && choice.is_eligible(&to)).then_some(to)
}

/// Moves shards that have a destination. A third node must be able to be the standby.
fn move_to_destinations(cluster: &Cluster, choice: &Candidates<'_>, targets: &mut Targets) {
    let shards = cluster.destinations().shards();
    let rows = shards.filter_map(|shard| {
        let row = cluster.rows().get(usize::from(shard.0))?.as_ref()?;
        cluster.may_hold(&row.owner).then_some((shard, row))
    });
    let moving = rows.filter_map(|(shard, row)| {
        let owner = destination(cluster, choice, shard, row)?;
        let standby = standby_after_move(choice, row, &owner)?;
        Some((shard, Target::new(Some(owner), Some(standby))))
    });
    targets.extend(moving.take(MOVES_MAX));
}

/// Moves shards from the nodes with most shards to those with fewest. If the new owner is
/// the standby of the shard, a third node must be able to replace it.
fn spread_owners(cluster: &Cluster, choice: &mut Candidates<'_>, targets: &mut Targets) {
    let mut owns = choice.none();
    for (shard, row) in owned(cluster) {
        let to = destination(cluster, choice, shard, row);
        if let Some(owns) = owns.get_mut(to.as_ref().unwrap_or(&row.owner)) {
            *owns += 1;
        }
    }
    let moving = targets.values().filter(|target| target.owner.is_some());
    let room = MOVES_MAX - moving.count();
    let mut waiting = BTreeMap::new();
    for _ in 0..room {
        let most = owns.iter().max_by_key(|(_, owns)| **owns);
        let least = owns.iter().min_by_key(|(_, owns)| **owns);
        let Some(((from, many), (to, few))) = most.zip(least) else {
            return;
        };
        if *many < few + 2 {
            return;
        }
        let (from, to) = (from.clone(), to.clone());
        let waiting = waiting
            .entry((from.clone(), to.clone()))
            .or_insert_with(|| candidates(cluster, choice, &from, &to));
        let next = waiting.find(|(shard, _)| {
            let target = targets.get(shard);
            target.is_none_or(|target| target.owner.is_none())
        });
        let Some((shard, row)) = next else {
            // All its other shards are pinned. Other nodes can still be balanced.
            owns.remove(&from);
            continue;
        };
        let Some(standby) = standby_after_move(choice, row, &to) else {
            return;
        };
        *owns.entry(from).or_default() -= 1;
        *owns.entry(to.clone()).or_default() += 1;
        targets.insert(shard, Target::new(Some(to), Some(standby)));
    }
}

/// Replaces standbys, so that those of one node's shards are spread over all nodes. It
/// considers shards in their order, so that the same ones are chosen again until their new
/// standbys are filled.
fn spread_standbys(cluster: &Cluster, choice: &mut Candidates<'_>, targets: &mut Targets) {
    let mut owns = choice.none();
    for (_, row) in owned(cluster) {
        *owns.entry(row.owner.clone()).or_default() += 1;
    }
    let mut best_for: BTreeMap<&NodeRef, Option<NodeRef>> = BTreeMap::new();
    let mut room = MOVES_MAX;
    for (shard, row) in owned(cluster) {
        let target = targets.get_mut(&shard);
        let Some(standby) = target.and_then(|target| target.standby.as_mut()) else {
            continue;
        };
        let owner = &row.owner;
        let best = best_for.entry(owner);
        let Some(best) = best.or_insert_with(|| choice.best(&[owner])) else {
            continue;
        };
        let is_as_far = cluster.distance(best, owner) == cluster.distance(standby, owner);
        let uneven = (owns[owner] / UNEVEN).max(2);
        if is_as_far && choice.pairs(owner, standby) >= choice.pairs(owner, best) + uneven {
            choice.discount(owner, standby);
            choice.count(owner, best);
            standby.clone_from(best);
            best_for.clear();
            room -= 1;
            if room == 0 {
                return;
            }
        }
    }
}

/// Shards of one node that could move to another: first those that are already moving, then
/// those that need only one new standby.
fn candidates<'a>(
    cluster: &'a Cluster,
    choice: &Candidates<'_>,
    from: &NodeRef,
    to: &NodeRef,
) -> std::vec::IntoIter<(ShardId, &'a Row)> {
    let of = owned(cluster)
        .filter(|(shard, row)| row.owner == *from && !cluster.destinations().has(*shard));
    let mut candidates: Vec<_> = of.collect();
    candidates.sort_by_cached_key(|(shard, row)| {
        let stays = row
            .in_sync()
            .any(|node| node != to && choice.is_eligible(node));
        (!(row.is_in_sync(to) && stays), !stays, shard.0)
    });
    candidates.into_iter()
}

/// The standby after a move: an existing one, and of two the one further away. With the nearer one the
/// shard would lack a standby in another zone, which cancels the move again.
fn standby_after_move(choice: &Candidates<'_>, row: &Row, to: &NodeRef) -> Option<NodeRef> {
    let stays = row
        .in_sync()
        .filter(|node| *node != to && choice.is_eligible(node));
    let stays = stays
        .min_by_key(|node| Reverse(choice.cluster.distance(node, &row.owner)))
        .cloned();
    stays.or_else(|| choice.best(&[to, &row.owner]))
}

struct Candidates<'a> {
    cluster: &'a Cluster,
    /// The nodes that can be chosen, with the number of shards that each owns or is the
    /// standby of.
    load: BTreeMap<NodeRef, usize>,
    /// Number of shards by owner and standby.
    pairs: BTreeMap<(NodeRef, NodeRef), usize>,
}

impl<'a> Candidates<'a> {
    fn new(cluster: &'a Cluster, given_up: &BTreeSet<RaftId>) -> Self {
        let mut load: BTreeMap<NodeRef, usize> =
            eligible(cluster, given_up).map(|node| (node, 0)).collect();
        for row in cluster.rows().iter().flatten() {
            if let Some(load) = load.get_mut(&row.owner) {
                *load += 1;
            }
        }
        Self {
            cluster,
            load,
            pairs: BTreeMap::new(),
        }
    }

    /// All nodes that can be chosen, without shards.
    fn none(&self) -> BTreeMap<NodeRef, usize> {
        self.load.keys().map(|node| (node.clone(), 0)).collect()
    }

    fn is_eligible(&self, node: &NodeRef) -> bool {
        self.load.contains_key(node)
    }

    fn count(&mut self, owner: &NodeRef, standby: &NodeRef) {
        if let Some(load) = self.load.get_mut(standby) {
            *load += 1;
        }
        let pair = (owner.clone(), standby.clone());
        *self.pairs.entry(pair).or_default() += 1;
    }

    fn discount(&mut self, owner: &NodeRef, standby: &NodeRef) {
        if let Some(load) = self.load.get_mut(standby) {
            *load -= 1;
        }
        let pair = (owner.clone(), standby.clone());
        if let Some(pairs) = self.pairs.get_mut(&pair) {
            *pairs -= 1;
        }
    }

    /// Number of one node's shards that have this standby.
    fn pairs(&self, owner: &NodeRef, standby: &NodeRef) -> usize {
        let pair = (owner.clone(), standby.clone());
        self.pairs.get(&pair).copied().unwrap_or(0)
    }

    /// The best standby for shards of the first of these nodes. It is none of them.
    fn best(&self, beside: &[&NodeRef]) -> Option<NodeRef> {
        let owner = *beside.first()?;
        let is_other = |node: &NodeRef| beside.iter().all(|beside| beside.id != node.id);
        let others = self.load.iter().filter(|(node, _)| is_other(node));
        let best = others.min_by_key(|(node, load)| {
            let pairs = self.pairs(owner, node);
            (Reverse(self.cluster.distance(node, owner)), pairs, **load)
        });
        best.map(|(node, _)| node.clone())
    }
}
