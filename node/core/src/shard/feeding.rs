//! The shard's side of channels that are fed from an external source: see [`crate::feed`].

use proto::channel::ChannelKey;
use proto::content::Content;
use proto::message::Since;
use proto::publication::{Body, Publication};
use proto::shard::ShardId;

use super::appending::Appender;
use super::channels::Channels;
use crate::feed::{Demand, FeedItem};

/// What the feed has to learn about the followers of its channels.
#[derive(Debug, Default)]
pub(super) struct Feeding {
    /// They depend on no standby, so the gate does not hold them.
    pub(super) demands: Vec<Demand>,
    /// Whether the previous owner has handed over all that it has published.
    pub(super) is_released: bool,
}

impl Feeding {
    /// A channel has gained or lost a gateway, or a gateway has joined it again. `since` is where
    /// a new gateway continues.
    pub(super) fn demand(
        &mut self,
        shard: ShardId,
        channels: &Channels,
        key: &ChannelKey,
        since: Since,
    ) {
        let Some(channel) = channels.get(key).filter(|channel| channel.is_fed) else {
            return;
        };
        let head = channel.position();
        // A position of another epoch gets a gap in any case.
        let resumes = match since {
            Since::Delivered(position) if position.epoch == head.epoch => Some(position.offset),
            _ => None,
        };
        self.demands.push(Demand {
            shard,
            key: key.clone(),
            is_followed: channel.interest.followers().next().is_some(),
            head: head.offset,
            resumes,
            is_released: self.is_released,
        });
    }
}

/// Publishes a message of the source, or begins a new epoch because messages were lost.
pub(super) fn publish(mut appender: Appender<'_>, FeedItem { key, message, .. }: FeedItem) {
    if message.is_none() {
        appender
            .channels
            .restart(&key, appender.tenure, appender.replication);
    }
    let bytes = message.as_ref().map_or(0, |message| message.payload.len());
    appender.work.publish(bytes);
    let appended = appender.append(key, |offset| match message {
        Some(message) => Publication {
            offset,
            accepted_at: message.received_at,
            body: Body::Message(Content::new(message.event, message.payload)),
        },
        // Gateways notice a new epoch by its first publication.
        None => Publication::of_owner(offset, Body::Blank),
    });
    // A full shard refuses only channels that no gateway follows.
    if let Ok(appended) = appended {
        appender.replication.log(|| appended.into_record());
    }
}
