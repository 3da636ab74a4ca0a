//! Positions of publications in their channels.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::ClusterUuid;
use crate::shard::{Fence, ShardId};

/// The number of a publication within an epoch. The first publication has 1, and there are
/// no holes. A channel without publications is at [`Offset::ZERO`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Offset(pub u64);

impl Offset {
    /// The position before the first publication.
    pub const ZERO: Self = Self(0);

    /// The offset of the next publication.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Debug for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Identifies the state of a channel. When the state is lost or dropped, the channel gets a
/// new epoch. Without epochs, a channel that begins again at offset 1 would look like a
/// continuation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

impl Epoch {
    /// One minted epoch in 2^32 has these bits by chance. That can only cause a needless gap, or a shorter rewind.
    const TRUNCATED: u64 = 0xffff_ffff << 32;

    /// An epoch for publications whose successors are known to be lost.
    pub fn truncated(self) -> Self {
        Self(self.0 | Self::TRUNCATED)
    }

    /// Whether publications may be missing between this epoch and the branch that names it.
    pub fn is_truncated(self) -> bool {
        self == self.truncated()
    }

    /// The epoch of the `created`-th channel state that a shard creates under this fence.
    /// Owners have different fences, so two states never share an epoch, unless their
    /// 64-bit hashes collide.
    pub fn mint(cluster: ClusterUuid, shard: ShardId, fence: Fence, created: u64) -> Self {
        let mut bytes = [0; 34];
        bytes[..16].copy_from_slice(&cluster.0.to_le_bytes());
        bytes[16..24].copy_from_slice(&fence.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&created.to_le_bytes());
        bytes[32..].copy_from_slice(&shard.0.to_le_bytes());
        Self(xxhash_rust::xxh3::xxh3_64(&bytes))
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A text that is not an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an epoch is 16 hex digits")]
pub struct InvalidEpoch;

impl FromStr for Epoch {
    type Err = InvalidEpoch;

    fn from_str(text: &str) -> Result<Self, InvalidEpoch> {
        if text.len() != 16 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(InvalidEpoch);
        }
        let number = u64::from_str_radix(text, 16).map_err(|_| InvalidEpoch)?;
        Ok(Self(number))
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A position in a channel: everything up to and including `offset` in `epoch`. Clients
/// keep its text form, `<16 hex digits>-<decimal>`, as cursor.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The epoch.
    pub epoch: Epoch,
    /// The offset of the last publication before this position.
    pub offset: Offset,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.epoch, self.offset)
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A text that is not a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a position is 16 hex digits, a dash and a decimal offset")]
pub struct InvalidPosition;

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let (epoch, offset) = text.split_once('-').ok_or(InvalidPosition)?;
        if offset.is_empty() || !offset.bytes().all(|b| b.is_ascii_digit()) {
            return Err(InvalidPosition);
        }
        Ok(Self {
            epoch: epoch.parse().map_err(|InvalidEpoch| InvalidPosition)?,
            offset: Offset(offset.parse().map_err(|_| InvalidPosition)?),
        })
    }
}

/// Why the publications after a position are not available.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum GapReason {
    /// They have left the history.
    #[serde(rename = "expired")]
    Expired,
    /// The state of the channel was lost or dropped: the position is from an earlier epoch.
    #[serde(rename = "epoch")]
    NewEpoch,
    /// The position is after the latest publication, so the server never issued it.
    #[serde(rename = "ahead")]
    Ahead,
    /// The channel was unused for so long, or so many others were, that its owner has
    /// dropped its position.
    #[serde(rename = "forgotten")]
    Forgotten,
}

impl GapReason {
    /// All reasons, for metrics and the reference page.
    pub const ALL: [Self; 4] = [Self::Expired, Self::NewEpoch, Self::Ahead, Self::Forgotten];

    /// The reason as clients receive it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::NewEpoch => "epoch",
            Self::Ahead => "ahead",
            Self::Forgotten => "forgotten",
        }
    }
}

/// Publications that a follower has missed and cannot receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// Why they are not available.
    pub reason: GapReason,
    /// The earliest publication that is still available.
    pub earliest: Offset,
    /// The follower continues after this position.
    pub latest: Position,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip_and_invalid_ones_are_refused() {
        let position = Position {
            epoch: Epoch(0xab),
            offset: Offset(7),
        };
        assert_eq!(position.to_string(), "00000000000000ab-7");
        assert_eq!(position.to_string().parse(), Ok(position));
        for text in [
            "",
            "-",
            "ab-7",
            "00000000000000ab-",
            "00000000000000ab-+7",
            "00000000000000ab",
            "zz000000000000ab-7",
        ] {
            assert_eq!(text.parse::<Position>(), Err(InvalidPosition), "{text:?}");
        }
    }

    #[test]
    fn every_creation_has_its_own_epoch() {
        let cluster = ClusterUuid(1);
        let epoch = |shard, fence, n| Epoch::mint(cluster, ShardId(shard), Fence(fence), n);
        let all = [
            epoch(0, 1, 0),
            epoch(0, 1, 1),
            epoch(0, 2, 0),
            epoch(1, 1, 0),
        ];
        for (i, a) in all.iter().enumerate() {
            assert!(!all[..i].contains(a));
        }
    }
}
