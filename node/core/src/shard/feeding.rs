//! The shard's side of channels that are fed from an external source: see [`crate::feed`].

use proto::channel::ChannelKey;
use proto::content::Content;
use proto::format::Format;
use proto::message::Since;
use proto::publication::{Body, Publication};
use proto::shard::ShardId;

use super::appending::Appender;
use super::channels::Channels;
use crate::feed::{Demand, FeedEvent, FeedItem};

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
    /// a new gateway continues. `is_new_epoch`: the channel has begun its epoch for it.
    pub(super) fn demand(
        &mut self,
        shard: ShardId,
        channels: &Channels,
        key: &ChannelKey,
        since: Since,
        is_new_epoch: bool,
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
            is_before_start: resumes.is_some_and(|offset| channel.is_cleared_after(offset)),
            is_new_epoch,
            is_released: self.is_released,
        });
    }
}

/// Publishes a message of the source, or begins a new epoch because messages were lost.
pub(super) fn publish(mut appender: Appender<'_>, format: Format, item: FeedItem) {
    let FeedItem { key, event, .. } = item;
    let bytes = match &event {
        FeedEvent::Message(message) => message.payload.len(),
        FeedEvent::Gap => {
            let channels = &mut *appender.channels;
            channels.restart(&key, appender.tenure, appender.replication);
            0
        }
        // Format 1 has no clearing.
        FeedEvent::Start if format.is_one() => return,
        FeedEvent::Start => 0,
    };
    appender.work.publish(bytes);
    let appended = appender.append(key, |offset| match event {
        FeedEvent::Message(message) => Publication {
            offset,
            accepted_at: message.received_at,
            body: Body::Message(Content::new(message.event, message.payload)),
        },
        // Gateways notice a new epoch by its first publication.
        FeedEvent::Gap => Publication::of_owner(offset, Body::Blank),
        // Nothing else clears such a channel, and no client is sent this.
        FeedEvent::Start => Publication::of_owner(offset, Body::Clear),
    });
    // A full shard refuses only channels that no gateway follows.
    if let Ok(appended) = appended {
        appender.replication.log(|| appended.into_record());
    }
}
