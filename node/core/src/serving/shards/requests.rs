//! The way of a gateway's request: to its shard, into the backlog, or back with another owner.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::GatewayRef;
use proto::message::{Reply, Request};
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::{Shards, has_room};
use crate::serving::routing::{Redirect, elsewhere};
use crate::shard::Input;
use crate::shard::effect::{Count, Effect, ToEgress};

/// Most requests that wait for one shard to start here: as many as one gateway may
/// have unanswered. Further ones are dropped, and gateways repeat them.
const WAITING_MAX: usize = 1_024;
/// How long such a request waits. After that its gateway has given up.
const WAITS: Duration = Duration::from_secs(5);

/// A request, with its sender and the time of its arrival.
#[derive(Debug)]
pub(super) struct GatewayRequest {
    arrived_at: Timestamp,
    from: GatewayRef,
    request: Request,
}

impl GatewayRequest {
    pub(super) fn new(now: Timestamp, from: GatewayRef, request: Request) -> Self {
        Self {
            arrived_at: now,
            from,
            request,
        }
    }
}

/// Requests for shards that are to start here, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Backlog(BTreeMap<ShardId, Vec<GatewayRequest>>);

impl Backlog {
    fn push(&mut self, shard: ShardId, request: GatewayRequest) {
        let queue = self.0.entry(shard).or_default();
        if queue.len() < WAITING_MAX {
            queue.push(request);
        }
    }

    pub(super) fn take(&mut self, shard: ShardId) -> Vec<GatewayRequest> {
        self.0.remove(&shard).unwrap_or_default()
    }

    /// Drops requests that have waited for [`WAITS`].
    pub(super) fn expire(&mut self, now: Timestamp) {
        self.retain(|request| now.since(request.arrived_at) < WAITS);
    }

    /// Drops the requests of earlier incarnations of a gateway, which receive no answers.
    pub(super) fn drop_earlier_than(&mut self, gateway: &GatewayRef) {
        self.retain(|GatewayRequest { from, .. }| {
            from.id != gateway.id || from.incarnation >= gateway.incarnation
        });
    }

    fn retain(&mut self, stays: impl Fn(&GatewayRequest) -> bool) {
        self.0.retain(|_, queue| {
            queue.retain(&stays);
            !queue.is_empty()
        });
    }
}

impl Shards {
    pub(super) fn request(
        &mut self,
        now: Timestamp,
        id: ShardId,
        received: GatewayRequest,
        effects: &mut Vec<Effect>,
    ) {
        let GatewayRequest { from, request, .. } = &received;
        let to_sender = |reply| {
            let to = from.clone();
            Effect::Egress(ToEgress::Reply { to, reply })
        };
        if let Some(through) = self.agreed.gone.through(from) {
            // The gateway's publish table is gone, so a repeated request would take effect
            // twice.
            effects.push(to_sender(Reply::DeclaredGone { through }));
        } else if let Request::Inspect { id, question } = request {
            let answer = self.inspect(now, question);
            effects.extend(answer.map(|answer| to_sender(Reply::Inspected { id: *id, answer })));
        } else if let Some(shard) = self.served.get_mut(&id) {
            if has_room(shard) {
                shard.check_congestion(now, &self.leases);
                let GatewayRequest { from, request, .. } = received;
                self.one(now, id, Input::Request { from, request }, effects);
            }
        } else if self.agreed.fence_of(id, &self.me).is_some() || self.is_ahead(id, request) {
            // The shard is to start here, or this node does not know the new owner yet.
            self.backlog.push(id, received);
        } else {
            effects.extend(match elsewhere(&self.agreed.map, id, request) {
                Redirect::Answer(reply) => Some(to_sender(reply)),
                Redirect::Nothing => None,
                Redirect::Unroutable => Some(Effect::Count(Count::Unroutable)),
            });
        }
    }

    /// Repeats the requests for shards that are now served here, or by another node.
    pub(super) fn retry_backlog(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let has_owner = |id: &ShardId| {
            self.served.contains_key(id) || self.agreed.fence_of(*id, &self.me).is_none()
        };
        let ready: Vec<ShardId> = self.backlog.0.keys().copied().filter(has_owner).collect();
        for id in ready {
            for request in self.backlog.take(id) {
                self.request(now, id, request, effects);
            }
        }
    }

    /// Whether a gateway knows a later owner of a shard, which may be this node. If the map has passed
    /// that fence, the nodes were restored, and only refusals let the gateway notice it.
    fn is_ahead(&self, id: ShardId, request: &Request) -> bool {
        let known = self.agreed.map.owner(id).map(|(_, fence)| fence);
        (known.zip(request.fence()))
            .is_some_and(|(known, fence)| fence > known && fence.0 > self.agreed.map.version)
    }
}
