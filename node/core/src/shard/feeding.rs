//! Channels whose publications come from Redis: see [`crate::feed`].

use proto::channel::ChannelKey;
use proto::mastodon;
use proto::publication::Publication;
use proto::time::Timestamp;

use super::Shard;
use super::effect::Decision;
use super::record::Record;
use crate::feed::{Demand, Fed};

impl Shard {
    /// A channel has gained or lost a gateway.
    pub(super) fn demand(&mut self, key: &ChannelKey) {
        if mastodon::is_app(&key.app) {
            let is_followed = self.followers(key).next().is_some();
            self.demands.push(Demand {
                shard: self.tenure.shard,
                key: key.clone(),
                is_followed,
            });
        }
    }

    pub(super) fn feed(
        &mut self,
        now: Timestamp,
        Fed { key, message, .. }: Fed,
        decisions: &mut Vec<Decision>,
    ) {
        self.work.publish(message.payload.len());
        let appended = self.append(now, &key, decisions, |offset| Publication {
            offset,
            event: message.event,
            data: message.payload,
            exclude: None,
            accepted_at: message.received_at,
            mark: None,
        });
        // A full shard refuses only channels that no gateway follows.
        if let Ok((position, publication)) = appended {
            self.set_check(now, &key);
            self.replication.log(|| Record::Append {
                key,
                epoch: position.epoch,
                publication,
            });
        }
    }
}
