//! Publishing: the uplinks of all shards.

use proto::error::ErrorCode;
use proto::id::NodeRef;
use proto::message::{PublishResult, Published, Refusal};
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::{Edge, Effect, Shard, to};
use crate::uplink::{Order, Settled, Ticket};

impl Edge {
    pub(super) fn publish(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        order: Order,
        effects: &mut Vec<Effect>,
    ) {
        if self.format.is_one() && !order.format().is_one() {
            let refusal = (ticket, Err(ErrorCode::UpgradePending));
            return self.answer_publisher(now, refusal, false, effects);
        }
        let id = self.sharding.shard_of(&order.key);
        self.publish_in(now, id, ticket, order, effects);
    }

    pub(super) fn publish_in(
        &mut self,
        now: Timestamp,
        id: ShardId,
        ticket: Ticket,
        order: Order,
        effects: &mut Vec<Effect>,
    ) {
        let shard = self.shard(id);
        match shard.uplink.push(now, ticket, order) {
            Ok(()) => {
                shard.send(now, effects);
                self.busy.insert(id);
            }
            Err(code) => self.answer_publisher(now, (ticket, Err(code)), false, effects),
        }
    }

    pub(super) fn published(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        id: ShardId,
        sequence: u64,
        result: PublishResult,
        effects: &mut Vec<Effect>,
    ) {
        let Some(shard) = self.shards.get_mut(usize::from(id.0)) else {
            return;
        };
        let mut owner_speaks = None;
        match &result {
            Ok(Published::Accepted { fence, .. }) if *fence < shard.floor => return,
            Ok(Published::Accepted { fence, .. }) => owner_speaks = Some(*fence),
            // The reply has no fence, and may be a late one of an earlier owner.
            _ if *from != shard.owner => return,
            Err(Refusal::OutOfSequence { expected }) => {
                let Shard {
                    uplink,
                    owner,
                    fence,
                    ..
                } = shard;
                uplink.fill_hole(now, *fence, *expected, to(&owner.id, effects));
                return;
            }
            _ => {}
        }
        let is_skipped = result == Ok(Published::Skipped);
        let settled = shard.uplink.answered(sequence, result);
        self.go_on_stating(id);
        self.shard(id).send(now, effects);
        if let Some(fence) = owner_speaks {
            self.heard_from_owner(now, id, from, fence, None, effects);
        }
        match settled {
            Some(Settled::Publish(answer)) => {
                self.answer_publisher(now, answer, is_skipped, effects)
            }
            Some(Settled::Entered(key, connection, result)) => {
                self.entered(now, id, &key, connection, result, effects);
            }
            Some(Settled::Nothing) | None => {}
        }
    }

    pub(super) fn tick_uplinks(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let mut answers = Vec::new();
        let shards = &mut self.shards;
        self.busy.retain(|id| {
            let Shard {
                uplink,
                owner,
                fence,
                ..
            } = &mut shards[usize::from(id.0)];
            uplink.tick(now, *fence, &mut answers, to(&owner.id, effects));
            !uplink.is_idle()
        });
        for answer in answers {
            self.answer_publisher(now, answer, false, effects);
        }
    }
}
