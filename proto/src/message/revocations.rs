//! How a gateway copies the [revocations](crate::revocation) of a shard. Since format 3.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::revocation::UserRevocation;
use crate::shard::{Fence, ShardId};

/// Asks for the changes of a shard's revocations, and for a lease on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRevocations {
    /// The shard.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// What the gateway has.
    pub known: KnownRevocations,
    /// The revision that all its workers have applied, under this fence.
    pub applied: u64,
    /// A time of the gateway's own clock, which returns with the answer.
    pub asked_at: u64,
}

/// What a gateway has of the revocations of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KnownRevocations {
    /// The changes up to this revision. Revisions of different owners are unrelated.
    Revision(u64),
    /// Nothing from this owner, and revocations with this [digest](crate::revocation::digest).
    Digest(u64),
    /// What it has confirmed to this owner. A node makes this of a [`RenewLeases`] for each shard.
    #[serde(skip)]
    Confirmed,
}

/// The answer to [`CopyRevocations`]. The owner also sends it after each change, without a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationChanges {
    /// The shard.
    pub shard: ShardId,
    /// The owner's fence.
    pub fence: Fence,
    /// The revision after which the changes begin. `None`: the gateway's digest is the owner's.
    pub since: Option<u64>,
    /// The revision at which they end.
    pub revision: u64,
    /// The present revocations of the users whose latest change is among these.
    pub users: Vec<UserRevocation>,
    /// Whether further changes did not fit.
    pub has_more: bool,
    /// [`CopyRevocations::asked_at`]. The lease counts from then, unless there are more changes.
    pub asked_at: Option<u64>,
}

/// Format 4: asks a node to renew the leases on several of its shards. It renews those whose changes
/// the gateway has all confirmed. For the others, the gateway sends [`CopyRevocations`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewLeases {
    /// The shards.
    pub shards: ShardSet,
    /// See [`CopyRevocations::asked_at`].
    pub asked_at: u64,
}

/// Format 4: the answer to [`RenewLeases`], or a part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewedLeases {
    /// The shards.
    pub shards: ShardSet,
    /// The sum of a hash of each shard with the fence of its owner.
    fences: u64,
    /// [`RenewLeases::asked_at`].
    pub asked_at: u64,
}

impl RenewedLeases {
    /// The renewal of these shards under these fences.
    pub fn of(asked_at: u64, all: impl IntoIterator<Item = (ShardId, Fence)>) -> Self {
        let mut renewed = Self {
            asked_at,
            ..Self::default()
        };
        for (shard, fence) in all {
            let hash = xxh3_64_with_seed(&fence.0.to_le_bytes(), shard.0.into());
            renewed.fences = renewed.fences.wrapping_add(hash);
            renewed.shards.insert(shard);
        }
        renewed
    }

    /// Adds the renewal of other shards. `false`: it answers another request.
    pub fn merge(&mut self, other: &Self) -> bool {
        let fits = self.asked_at == other.asked_at
            && !other.shards.iter().any(|shard| self.shards.contains(shard));
        if fits {
            self.fences = self.fences.wrapping_add(other.fences);
            other.shards.iter().for_each(|it| self.shards.insert(it));
        }
        fits
    }
}

/// Shards, with one bit for each.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSet(Vec<u64>);

impl ShardSet {
    /// Adds a shard.
    pub fn insert(&mut self, shard: ShardId) {
        let word = usize::from(shard.0 / 64);
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= 1 << (shard.0 % 64);
    }

    /// Whether it has a shard.
    pub fn contains(&self, shard: ShardId) -> bool {
        let word = self.0.get(usize::from(shard.0 / 64));
        word.is_some_and(|word| word >> (shard.0 % 64) & 1 == 1)
    }

    /// The shards, in order.
    pub fn iter(&self) -> impl Iterator<Item = ShardId> {
        let words = (0..=u16::MAX).step_by(64).zip(&self.0);
        let words = words.filter(|(_, word)| **word != 0);
        words.flat_map(|(first, word)| {
            let bits = (0..64).filter(move |bit| word >> bit & 1 == 1);
            bits.map(move |bit| ShardId(first + bit))
        })
    }
}
