//! Joins and queries that an owner does not answer at once: they need an allowance, or its memory is full.

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::message::Since;
use proto::quota::Quota;
use proto::shard::ShardId;

use super::Following;
use crate::attachment::{Ask, Attachment};
use crate::edge::allowances::RequestId;
use crate::edge::context::ChannelAddress;
use crate::edge::effect::Effect;
use crate::step::Delay;

impl Following<'_> {
    /// The answer to a join has this much content. Its pass goes on waiting, because a new owner keeps
    /// its repair log until the pass ends.
    pub(in crate::edge) fn defer_join(
        &mut self,
        channel: &ChannelAddress,
        version: u64,
        bytes: u32,
    ) {
        let attachment = self.channels.get_mut(channel);
        let Some(attachment) = attachment.filter(|it| it.asked() == Some(version)) else {
            return self.joins.end(version);
        };
        let is_live = matches!(attachment.asked_since(), Since::Delivered(_));
        if self.joins.defer(&mut self.context, version, is_live) {
            attachment.defer();
            let app = (!is_live).then_some(&channel.key.app);
            let owner = &self.context.owners[channel.shard].owner;
            self.allowances
                .wait(owner, app, RequestId::Join(version), bytes);
        }
    }

    /// The answer to a query has this much content.
    pub(in crate::edge) fn defer_query(&mut self, shard: ShardId, id: u64, bytes: u32) {
        let route = &self.context.owners[shard];
        if let Some(app) = self.queries.defer(id, route.fence) {
            self.allowances
                .wait(&route.owner, Some(app), RequestId::Query(id), bytes);
        }
    }

    /// The owner has no room for a channel. The timer sends the join again. For a pass the join
    /// counts as answered: one channel without room must not delay the others.
    pub(in crate::edge) fn refuse_join(&mut self, channel: &ChannelAddress, version: u64) {
        self.joins.refused(version);
        self.passes
            .settle(&mut self.context, channel, Some(version));
        if self.context.format >= Format::Four
            && let Some(attachment) = self.channels.get(channel.shard, &channel.key)
        {
            let (key, step) = (channel.key.clone(), attachment.delayed(Delay::Memory));
            self.context.effects.push(Effect::Step { key, step });
        }
    }

    /// A client with a token or a signature waits for a channel that was refused.
    pub(in crate::edge) fn sign(&mut self, key: ChannelKey) {
        let channel = self.address(key);
        let attachment = self.channels.get(channel.shard, &channel.key);
        if let Some(version) = attachment.and_then(Attachment::asked)
            && self.joins.sign(version)
        {
            self.joins
                .repeat_after(&mut self.context, version, Duration::ZERO);
        }
    }

    /// Sends the requests whose content has room.
    pub(super) fn send_with_allowances(&mut self, quota: &mut Quota) {
        while let Some((waiting, bytes)) = quota.next(|| self.allowances.next()) {
            let sent = match waiting {
                RequestId::Join(version) => self.send_join(version, bytes),
                RequestId::Query(id) => self.send_query(id, bytes),
            };
            if let Some((shard, id)) = sent {
                let owner = &self.context.owners[shard].owner;
                self.allowances.grant(self.context.now, owner, id, bytes);
            }
        }
    }

    fn send_join(&mut self, version: u64, bytes: u32) -> Option<(ShardId, RequestId)> {
        let channel = self.joins.channel(version)?.clone();
        let attachment = self.channels.get_mut(&channel);
        let Some(attachment) = attachment.filter(|it| it.asked() == Some(version)) else {
            self.joins.end(version);
            return None;
        };
        // A new version would hide that the channel has another owner.
        if version < self.passes.owner_since(channel.shard) {
            self.joins.end(version);
            self.change(&channel, |_, _| Ask::No);
            return None;
        }
        let context = &mut self.context;
        let version = self
            .joins
            .begin_with_allowance(context, &channel, attachment, bytes);
        Some((channel.shard, RequestId::Join(version)))
    }

    fn send_query(&mut self, id: u64, bytes: u32) -> Option<(ShardId, RequestId)> {
        let (shard, context) = (self.queries.shard(id)?, &mut self.context);
        let id = self
            .queries
            .send_with_allowance(context, self.channels, id, bytes)?;
        Some((shard, RequestId::Query(id)))
    }
}
