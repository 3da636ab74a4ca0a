//! The owner of each shard, and the fences that tell current messages from late ones.

use std::collections::BTreeSet;
use std::ops::Index;

use proto::channel::ChannelKey;
use proto::id::{NodeId, NodeRef};
use proto::message::Request;
use proto::shard::{Fence, MapUpdate, ShardId, Sharding};

use super::effect::Effect;

/// The routes of all shards. Indexing panics for an unknown shard, so an id from the bus must
/// pass [`Owners::get`] first.
#[derive(Debug)]
pub(super) struct Owners {
    sharding: Sharding,
    routes: Vec<Route>,
}

/// Where the requests for one shard go.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) shard: ShardId,
    pub(super) owner: NodeRef,
    /// The fence of this owner, as far as it is known.
    pub(super) fence: Fence,
    /// Messages with a lower fence are dropped. It rises with each message of a later owner,
    /// but not with a map: until the new owner has spoken, the earlier one may still serve.
    pub(super) floor: Fence,
}

impl Owners {
    /// The owners in a complete and sound map.
    pub(super) fn new(map: &MapUpdate) -> Self {
        assert!(
            map.since == 0 && map.is_sound(),
            "discovery takes no other map"
        );
        let routes = map.rows.iter().map(|(shard, row)| Route {
            shard: *shard,
            owner: map
                .owner(row)
                .expect("a sound map names its owners")
                .clone(),
            fence: row.fence,
            floor: Fence(0),
        });
        Self {
            sharding: map.sharding,
            routes: routes.collect(),
        }
    }

    pub(super) fn sharding(&self) -> Sharding {
        self.sharding
    }

    pub(super) fn get(&self, shard: ShardId) -> Option<&Route> {
        self.routes.get(usize::from(shard.0))
    }

    pub(super) fn of(&self, key: &ChannelKey) -> &Route {
        &self[self.sharding.shard_of(key)]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Route> {
        self.routes.iter()
    }

    /// The nodes that own shards.
    pub(super) fn nodes(&self) -> BTreeSet<NodeId> {
        let nodes: BTreeSet<&NodeId> = self.iter().map(|route| &route.owner.id).collect();
        nodes.into_iter().cloned().collect()
    }

    /// The owner under this fence has sent a message. Returns whether it is a new owner.
    pub(super) fn hear(&mut self, shard: ShardId, from: &NodeRef, fence: Fence) -> bool {
        let route = &mut self.routes[usize::from(shard.0)];
        assert!(fence >= route.floor, "messages below the floor are dropped");
        route.floor = fence;
        self.learn(shard, from, fence)
    }

    /// A node has named the owner under this fence. Returns whether it is a new owner.
    pub(super) fn learn(&mut self, shard: ShardId, owner: &NodeRef, fence: Fence) -> bool {
        let route = &mut self.routes[usize::from(shard.0)];
        let is_new = fence > route.fence;
        if is_new {
            (route.owner, route.fence) = (owner.clone(), fence);
        }
        assert!(
            route.floor <= route.fence,
            "requests go to the latest owner that has spoken"
        );
        is_new
    }
}

impl Index<ShardId> for Owners {
    type Output = Route;

    fn index(&self, shard: ShardId) -> &Route {
        &self.routes[usize::from(shard.0)]
    }
}

impl Route {
    pub(super) fn request(&self, request: Request) -> Effect {
        let node = self.owner.id.clone();
        Effect::Request { node, request }
    }
}
