//! Channels whose publications come from Redis: see [`crate::feed`].

use std::slice;

use proto::channel::ChannelKey;
use proto::content::Content;
use proto::mastodon;
use proto::message::Since;
use proto::publication::Body;
use proto::publication::Publication;
use proto::time::Timestamp;

use super::effect::Decision;
use super::record::Record;
use super::{OpenChannel, Shard};

use crate::feed::{Demand, FeedItem};

impl Shard {
    /// Sets whether the previous owner has handed over all that it has published.
    pub fn set_released(&mut self, is_released: bool) {
        self.is_released = is_released;
    }

    /// A channel has gained or lost a gateway, or a gateway has joined it again.
    pub(super) fn demand(&mut self, key: &ChannelKey) {
        self.push_demand(key, Since::Now);
    }

    /// A gateway that did not follow a channel here has joined it.
    pub(super) fn demand_since(&mut self, key: &ChannelKey, since: Since) {
        if matches!(since, Since::Delivered(_)) {
            self.push_demand(key, since);
        }
    }

    fn push_demand(&mut self, key: &ChannelKey, since: Since) {
        if !mastodon::is_app(&key.app) {
            return;
        }
        let Some(head) = self.channels.get(key).map(|channel| channel.position()) else {
            return;
        };
        // A position of another epoch gets a gap in any case.
        let resumes = match since {
            Since::Delivered(position) if position.epoch == head.epoch => Some(position.offset),
            _ => None,
        };
        let is_followed = self.followers(key).next().is_some();
        self.demands.push(Demand {
            shard: self.tenure.shard,
            key: key.clone(),
            is_followed,
            head: head.offset,
            resumes,
            is_released: self.is_released,
        });
    }

    pub(super) fn feed(
        &mut self,
        now: Timestamp,
        FeedItem { key, message, .. }: FeedItem,
        decisions: &mut Vec<Decision>,
    ) {
        if message.is_none() {
            self.begin_epoch(&key);
        }
        self.work
            .publish(message.as_ref().map_or(0, |message| message.payload.len()));
        let appended = self.append(now, &key, decisions, |offset| match message {
            Some(message) => Publication {
                offset,
                accepted_at: message.received_at,
                body: Body::Message(Content::new(message.event, message.payload)),
            },
            // Gateways notice a new epoch by its first publication.
            None => Publication::of_owner(offset, Body::Blank),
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

    /// Replaces a channel by a new one with the same followers.
    fn begin_epoch(&mut self, key: &ChannelKey) {
        let Some(channel) = self.channels.get_mut(key) else {
            return;
        };
        let interest = channel.change(key, &mut self.usage, |channel| {
            std::mem::take(&mut channel.interest)
        });
        self.replication.log(|| Record::Forget { key: key.clone() });
        self.drop_channels(slice::from_ref(key));
        // The old channel has made room for the new one.
        if let Ok(OpenChannel { channel, usage, .. }) = self.channel(key) {
            channel.change(key, usage, |channel| channel.interest = interest);
        }
    }
}
