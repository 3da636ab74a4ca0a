//! The channels that this gateway follows, or did until recently.

use std::time::Duration;

use indexmap::IndexMap;
use proto::channel::ChannelKey;
use proto::message::InterestDigest;
use proto::quota::Quota;
use proto::recent::RecentPublications;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::context::{ChannelAddress, Context};
use super::effect::Effect;
use crate::attachment::{Ask, Attachment};
use crate::memory::Shares;
use crate::step::Step;

/// How long delivered publications are kept for clients that resume. Clients of a gateway
/// that has died take as long to connect to another one.
const WINDOW_AGE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Channels {
    shards: Vec<ShardChannels>,
    /// The publications in the windows of all channels.
    windows: RecentPublications<ChannelAddress>,
    /// Reused, so that deliveries do not allocate.
    steps: Vec<Step>,
    /// The channels that a worker follows now, without the internal ones.
    pub(super) active: usize,
    /// The same for the channels of users.
    pub(super) users: usize,
    memory: Memory,
    lingering_bytes_max: usize,
}

/// The bytes of the channels.
#[derive(Debug, Default, PartialEq, Eq)]
struct Memory {
    followed: usize,
    /// Of those without a subscriber.
    lingering: usize,
}

impl Memory {
    fn of(&mut self, is_followed: bool) -> &mut usize {
        match is_followed {
            true => &mut self.followed,
            false => &mut self.lingering,
        }
    }

    fn remove(&mut self, attachment: &Attachment) {
        let (bytes, was_followed) = attachment.counted;
        *self.of(was_followed) -= bytes as usize;
    }

    fn recount(&mut self, key: &ChannelKey, attachment: &mut Attachment) {
        self.remove(attachment);
        let bytes = attachment.bytes() + key.channel.as_str().len();
        attachment.counted = (bytes as u32, attachment.is_followed());
        *self.of(attachment.is_followed()) += bytes;
    }
}

#[derive(Debug, Default)]
struct ShardChannels {
    /// Boxed, because up to half of the places in a map are empty.
    attachments: IndexMap<ChannelKey, Box<Attachment>>,
    /// The digest of the keys, which beats carry to the owner.
    digest: InterestDigest,
}

impl Channels {
    pub(super) fn new(shards: u16, shares: &Shares) -> Self {
        Self {
            shards: (0..shards).map(|_| ShardChannels::default()).collect(),
            windows: RecentPublications::new(shares.window_bytes, WINDOW_AGE),
            steps: Vec::new(),
            active: 0,
            users: 0,
            memory: Memory::default(),
            lingering_bytes_max: shares.lingering_bytes,
        }
    }

    pub(super) fn check_invariants(&self) {
        let mut memory = Memory::default();
        for shard in &self.shards {
            let mut digest = InterestDigest::default();
            for (key, attachment) in &shard.attachments {
                attachment.check_invariants();
                digest.insert(key);
                *memory.of(attachment.is_followed()) += attachment.counted.0 as usize;
            }
            assert_eq!(digest, shard.digest);
        }
        assert_eq!(memory, self.memory);
    }

    /// The memory of the channels that have subscribers.
    pub(super) fn followed_bytes(&self) -> usize {
        self.memory.followed
    }

    /// A channel has lost its last subscriber. Returns whether there is room for it to linger.
    pub(super) fn may_linger(&mut self, channel: &ChannelAddress) -> bool {
        let shard = &mut self.shards[usize::from(channel.shard.0)];
        if let Some(attachment) = shard.attachments.get_mut(&channel.key) {
            self.memory.recount(&channel.key, attachment);
        }
        self.memory.lingering <= self.lingering_bytes_max
    }

    pub(super) fn count(&self) -> usize {
        self.shards
            .iter()
            .map(|shard| shard.attachments.len())
            .sum()
    }

    pub(super) fn digest(&self, shard: ShardId) -> InterestDigest {
        self.shards[usize::from(shard.0)].digest
    }

    pub(super) fn get(&self, shard: ShardId, key: &ChannelKey) -> Option<&Attachment> {
        Some(self.shards[usize::from(shard.0)].attachments.get(key)?)
    }

    pub(super) fn get_mut(&mut self, channel: &ChannelAddress) -> Option<&mut Attachment> {
        Some(
            self.shards[usize::from(channel.shard.0)]
                .attachments
                .get_mut(&channel.key)?,
        )
    }

    /// The number of channels in a shard.
    pub(super) fn len(&self, shard: ShardId) -> usize {
        self.shards[usize::from(shard.0)].attachments.len()
    }

    /// The channel at an index. Indexes change as [`Quota::next_index`] allows.
    pub(super) fn at(&self, shard: ShardId, index: usize) -> ChannelAddress {
        let attachments = &self.shards[usize::from(shard.0)].attachments;
        let (key, _) = attachments
            .get_index(index)
            .expect("the index is below the length");
        ChannelAddress {
            shard,
            key: key.clone(),
        }
    }

    pub(super) fn insert(&mut self, channel: &ChannelAddress, attachment: Attachment) {
        let shard = &mut self.shards[usize::from(channel.shard.0)];
        shard
            .attachments
            .insert(channel.key.clone(), Box::new(attachment));
        shard.digest.insert(&channel.key);
        shard.check_digest();
    }

    pub(super) fn remove(&mut self, channel: &ChannelAddress) {
        let shard = &mut self.shards[usize::from(channel.shard.0)];
        if let Some(attachment) = shard.attachments.swap_remove(&channel.key) {
            self.memory.remove(&attachment);
        }
        shard.digest.remove(&channel.key);
        shard.check_digest();
        // There are many shards, so unused memory adds up.
        if shard.attachments.len() * 4 < shard.attachments.capacity() {
            shard.attachments.shrink_to(shard.attachments.len() * 2);
        }
    }

    /// Changes an attachment and passes its steps on. `None`: the channel is not followed.
    pub(super) fn change(
        &mut self,
        context: &mut Context<'_>,
        channel: &ChannelAddress,
        change: impl FnOnce(&mut Attachment, &mut Vec<Step>) -> Ask,
    ) -> Option<(&mut Attachment, Ask)> {
        let shard = &mut self.shards[usize::from(channel.shard.0)];
        let attachment = shard.attachments.get_mut(&channel.key)?;
        let ask = change(attachment, &mut self.steps);
        self.memory.recount(&channel.key, attachment);
        for step in self.steps.drain(..) {
            if let Step::Stored { offset, bytes } = step {
                self.windows
                    .push(context.now, channel.clone(), offset, bytes);
            } else {
                let key = channel.key.clone();
                context.effects.push(Effect::Step { key, step });
            }
        }
        Some((attachment, ask))
    }

    /// Removes publications from the windows that are too old or exceed the limit.
    pub(super) fn release_windows(&mut self, now: Timestamp, quota: &mut Quota) {
        while let Some((channel, offset)) = quota.next(|| self.windows.pop_due(now)) {
            if let Some(attachment) = self.get_mut(&channel) {
                attachment.release(offset);
            }
        }
    }
}

impl ShardChannels {
    fn check_digest(&self) {
        let InterestDigest { count, hash } = self.digest;
        assert_eq!(
            count as usize,
            self.attachments.len(),
            "the digest counts each channel once"
        );
        assert!(
            count > 0 || hash == 0,
            "the digest has only followed channels"
        );
    }
}
