//! The state of a shard, for operators.

use proto::channel::ChannelKey;
use proto::id::GatewayRef;
use proto::inspection::{Answer, ChannelInfo, Question, ShardInfo, ShardState};
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::Shards;
use crate::shard::replication::Leases;

impl Shards {
    /// Answers an operator's question about a channel or shard. `None`: the question
    /// concerns something else.
    pub(super) fn inspect(&self, now: Timestamp, question: &Question) -> Option<Answer> {
        match question {
            Question::Channel { key } => Some(self.describe(key)),
            Question::Latest { key } => Some(self.latest(now, key)),
            Question::Shard { shard } => Some(self.describe_shard(now, *shard)),
            _ => None,
        }
    }

    /// The state of a channel, for operators.
    pub fn describe(&self, key: &ChannelKey) -> Answer {
        let map = &self.agreed.map;
        if map.rows.is_empty() {
            return Answer::Unavailable("this node has no shard map yet".into());
        }
        let shard = map.sharding.shard_of(key);
        match (self.served.get(&shard), map.owner(shard)) {
            (Some(served), _) => Answer::Channel(ChannelInfo {
                key: key.clone(),
                shard,
                owner: self.me.clone(),
                fence: served.fence(),
                state: served.describe(key),
                members: served.describe_members(key).map(Box::new),
            }),
            (None, Some((owner, _))) if *owner != self.me => Answer::NotOwner {
                owner: owner.clone(),
            },
            (None, _) => Answer::Unavailable(format!("shard {shard} is not served by any node")),
        }
    }

    /// The gateways that follow a channel.
    pub fn followers(&self, shard: ShardId, key: &ChannelKey) -> impl Iterator<Item = &GatewayRef> {
        let served = self.served.get(&shard).into_iter();
        served.flat_map(|served| served.followers(key))
    }

    /// The latest publications of a channel.
    pub fn latest(&self, now: Timestamp, key: &ChannelKey) -> Answer {
        match self.describe(key) {
            Answer::Channel(channel) => {
                Answer::Latest(self.served[&channel.shard].latest(now, key))
            }
            elsewhere => elsewhere,
        }
    }

    /// The state of a shard.
    pub fn describe_shard(&self, now: Timestamp, shard: ShardId) -> Answer {
        let map = &self.agreed.map;
        if map.rows.is_empty() {
            return Answer::Unavailable("this node has no shard map yet".into());
        }
        let Some((owner, fence)) = map.owner(shard) else {
            return Answer::Unavailable(format!("shard {shard} has no owner"));
        };
        let served = self.served.get(&shard);
        if served.is_none() && *owner != self.me {
            let owner = owner.clone();
            return Answer::NotOwner { owner };
        }
        let needs_none = *self.leases == Leases::unlimited();
        let node_lease_ms = (!needs_none).then(|| ms(self.leases.node.since(now)));
        let Some(served) = served else {
            return Answer::Shard(ShardInfo {
                shard,
                owner: self.me.clone(),
                fence,
                state: ShardState::Begins,
                waits_for: Some("the leases of earlier owners to expire, or their state".into()),
                waits_ms: 0,
                held: 0,
                channels: 0,
                interest: 0,
                node_lease_ms,
                standbys: Vec::new(),
            });
        };
        let replication = served.replication();
        let acts = replication.acts(now, &self.leases);
        let waits_for = replication.waits_for(now, &self.leases);
        Answer::Shard(ShardInfo {
            shard,
            owner: self.me.clone(),
            fence: served.fence(),
            state: if acts {
                ShardState::Serves
            } else {
                ShardState::Waits
            },
            // An owner at work constantly waits for short confirmations.
            waits_for: waits_for.filter(|_| !acts || replication.held() > 0),
            waits_ms: ms(replication.waiting_time(now)),
            held: replication.held() as u32,
            channels: served.channels() as u32,
            interest: served.interest() as u32,
            node_lease_ms,
            standbys: replication.describe(now, &self.leases),
        })
    }
}

fn ms(duration: std::time::Duration) -> u64 {
    duration.as_millis() as u64
}
