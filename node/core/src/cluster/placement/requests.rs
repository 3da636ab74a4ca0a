//! What operators can decide about single shards.

use std::collections::BTreeSet;

use proto::id::{NodeId, NodeRef};
use proto::shard::ShardId;

use super::exchange::NODES_MIN;
use super::{eligible, shards};
use crate::cluster::destinations::{Placement, PlacementKind};
use crate::cluster::{Cluster, RaftId};

/// A request of an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlacementRequest {
    /// Move the shard to this node. Another one takes its place if necessary.
    Move(NodeId),
    /// Keep the shard at this node.
    Pin(NodeId),
    /// End a pin.
    Unpin,
}

/// Why a request cannot be fulfilled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementRefusal {
    /// The number is too high.
    #[error("there is no shard {0}: this cluster has the shards 0 to {last}", last = .1 - 1)]
    NoShard(ShardId, usize),
    /// There is no member with this name.
    #[error("node {0} is not a member of the cluster")]
    NoMember(NodeId),
    /// The state of the cluster does not allow it.
    #[error("{0}")]
    Refused(String),
}

/// The decisions that fulfil a request. `given_up` are the nodes that gossip has given up.
///
/// # Errors
/// [`PlacementRefusal`].
pub fn requested(
    cluster: &Cluster,
    given_up: &BTreeSet<RaftId>,
    shard: ShardId,
    request: &PlacementRequest,
) -> Result<Vec<Placement>, PlacementRefusal> {
    let refused = |why: String| Err(PlacementRefusal::Refused(why));
    let count = cluster.rows().len();
    if count == 0 {
        return refused("the cluster has no shards yet".into());
    }
    let Some(row) = cluster.rows().get(usize::from(shard.0)) else {
        return Err(PlacementRefusal::NoShard(shard, count));
    };
    let Some(row) = row else {
        return refused(format!("shard {shard} has no owner yet"));
    };
    let pin = cluster.destinations().pin(shard);
    let place = |shard: ShardId, node: &NodeRef, kind| Placement {
        shard,
        node: node.clone(),
        kind,
    };
    let name = match request {
        PlacementRequest::Unpin if pin.is_some() => {
            return Ok(vec![place(shard, &row.owner, PlacementKind::Unpin)]);
        }
        PlacementRequest::Unpin => return refused(format!("shard {shard} is not pinned")),
        PlacementRequest::Move(name) | PlacementRequest::Pin(name) => name,
    };
    let to = available_node(cluster, given_up, name)?;
    if *request == PlacementRequest::Pin(name.clone()) {
        return Ok(vec![place(shard, &to, PlacementKind::Pin)]);
    }
    if let Some(pin) = pin {
        return refused(format!(
            "shard {shard} is pinned to node {pin}; unpin it first, or pin it to node {name}"
        ));
    }
    if row.owner == to {
        return refused(format!("node {name} owns shard {shard} already"));
    }
    let mut placements = vec![place(shard, &to, PlacementKind::Move)];
    if let Some(other) = exchange_partner(cluster, &row.owner, &to) {
        placements.push(place(other, &row.owner, PlacementKind::Move));
    }
    Ok(placements)
}

/// The present incarnation of a node, if it can take shards.
fn available_node(
    cluster: &Cluster,
    given_up: &BTreeSet<RaftId>,
    name: &NodeId,
) -> Result<NodeRef, PlacementRefusal> {
    let Some(member) = cluster.members().get(name) else {
        return Err(PlacementRefusal::NoMember(name.clone()));
    };
    let why = if member.registration.witness {
        "is a witness and owns no shards"
    } else if given_up.contains(&member.registration.raft_id) {
        "is down; start it first"
    } else if member.drains {
        "is draining; it takes shards again after a restart"
    } else if member.off_bus {
        "does not receive its own beats from NATS, so gateways cannot reach it"
    } else if member.is_stalled {
        "is stalled; `dunlin status` has the cause"
    } else {
        ""
    };
    if !why.is_empty() {
        return Err(PlacementRefusal::Refused(format!("node {name} {why}")));
    }
    let able = eligible(cluster, given_up).count();
    if able < NODES_MIN {
        return Err(PlacementRefusal::Refused(format!(
            "a shard can move only while {NODES_MIN} nodes can own shards, because a third one has to be its standby; there are {able}"
        )));
    }
    Ok(NodeRef {
        id: name.clone(),
        incarnation: member.incarnation,
    })
}

/// A shard that moves back in exchange, so that balancing by number does not undo the move.
/// `None`: it is not necessary. Shards with a standby at the other node move fastest.
fn exchange_partner(cluster: &Cluster, from: &NodeRef, to: &NodeRef) -> Option<ShardId> {
    let of = |node: &NodeRef| {
        let rows = shards(cluster).filter_map(|(shard, row)| Some((shard, row?)));
        let node = node.clone();
        rows.filter(move |(_, row)| row.owner == node)
    };
    if of(from).count() > of(to).count() {
        return None;
    }
    let free = of(to).filter(|(shard, _)| !cluster.destinations().has(*shard));
    let best = free.min_by_key(|(_, row)| !row.is_in_sync(from));
    best.map(|(shard, _)| shard)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::placement::tests::replicated;
    use crate::cluster::tests::{node, registration};
    use crate::cluster::{Command, Registration};

    #[test]
    fn requests_that_cannot_be_fulfilled_name_the_reason() {
        let mut cluster = replicated();
        let shard = ShardId(0);
        let from = cluster.rows()[0].as_ref().unwrap().owner.id.clone();
        let (a, b): (NodeId, NodeId) = ("a".parse().unwrap(), "b".parse().unwrap());
        assert_eq!(from, a);
        let witness = Registration {
            witness: true,
            ..registration("w", 1)
        };
        cluster.apply(20, Command::Register(witness));
        cluster.apply(21, Command::Register(registration("d", 1)));
        let ask = |cluster: &Cluster, down: &[&str], shard, request: &PlacementRequest| {
            let down = down.iter().map(|name| registration(name, 1).raft_id);
            let answer = requested(cluster, &down.collect(), shard, request);
            answer.map_err(|why| why.to_string())
        };
        let refused = |cluster: &Cluster, down: &[&str], request: &PlacementRequest, why: &str| {
            let answer = ask(cluster, down, shard, request).unwrap_err();
            assert!(answer.contains(why), "{answer}");
        };
        let to = |name: &str| PlacementRequest::Move(name.parse().unwrap());
        let pin = |name: &str| PlacementRequest::Pin(name.parse().unwrap());
        let far = ask(&cluster, &[], ShardId(12), &to("b")).unwrap_err();
        assert!(far.contains("shards 0 to 11"), "{far}");
        refused(&cluster, &[], &to("x"), "node x is not a member");
        refused(&cluster, &[], &pin("w"), "witness");
        refused(&cluster, &["b"], &pin("b"), "is down");
        refused(&cluster, &["c", "d"], &to("b"), "there are 2");
        refused(&cluster, &[], &to("a"), "owns shard 0 already");
        refused(&cluster, &[], &PlacementRequest::Unpin, "not pinned");
        let mut draining = cluster.clone();
        draining.apply(30, Command::Drain(node("b", 3)));
        refused(&draining, &[], &to("b"), "is draining");
        let pinned = ask(&cluster, &[], shard, &PlacementRequest::Pin(b)).unwrap();
        cluster.apply(30, Command::place(pinned));
        refused(&cluster, &[], &to("c"), "pinned to node b");
        let unpin = ask(&cluster, &[], shard, &PlacementRequest::Unpin).unwrap();
        cluster.apply(31, Command::place(unpin));
        assert!(cluster.destinations().is_empty());
    }

    #[test]
    fn a_move_between_nodes_with_as_many_shards_is_an_exchange() {
        let cluster = replicated();
        let shard = ShardId(0);
        let to = |name: &str| PlacementRequest::Move(name.parse().unwrap());
        let both = requested(&cluster, &BTreeSet::new(), shard, &to("b")).unwrap();
        assert_eq!(both.len(), 2);
        assert_eq!(
            (&both[0].node, &both[1].node),
            (&node("b", 3), &node("a", 2))
        );
        let other = cluster.rows()[usize::from(both[1].shard.0)]
            .as_ref()
            .unwrap();
        assert_eq!(other.owner, node("b", 3));
        assert!(other.is_in_sync(&node("a", 2)));
        let mut larger = cluster;
        larger.apply(20, Command::Register(registration("d", 1)));
        let one = requested(&larger, &BTreeSet::new(), shard, &to("d")).unwrap();
        assert_eq!(one.len(), 1, "the new node has fewer shards");
    }
}
