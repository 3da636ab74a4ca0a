//! What a world has in addition to Pusher clients that always read, and to messages of text.

use proto::payload::PayloadLimit;
use proto::quota::Quota;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

/// An optional part of a world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, VariantArray)]
pub enum Feature {
    /// Clients enter and leave presence channels.
    Members,
    /// Clients sometimes stop reading.
    SlowClients,
    /// Clients receive the numbers of subscribers.
    Counts,
    /// The app has an endpoint, so the nodes have a log.
    Webhooks,
    /// Each publication takes the shared link.
    SharedLinks,
    /// Every third client reads an event stream.
    EventStreams,
    /// The cluster also serves a Mastodon instance.
    Mastodon,
    /// Some messages have bytes or tags.
    BytesAndTags,
    /// Backends read and clear histories, and clients rewind, from format 2 on.
    History,
    /// Most clients have tokens that expire.
    Tokens,
    /// Half of the clients speak the Centrifuge protocol, from format 2 on.
    Centrifuge,
    /// Every second shard gets no standby.
    BareShards,
    /// Two nodes share each machine, and the cluster knows it.
    Machines,
    /// The leader's periods last seconds, and shards report much work.
    ShortPeriods,
    /// Shards wait only five seconds for a node that may return with their copies.
    ShortDiskWait,
    /// A call of a core visits two channels, a window has four joins, and a message of the bus 16 KiB. In
    /// format 4, a history keeps few joins, and a list has few places.
    SmallLimits,
    /// The backend of a second app revokes tokens and blocks users.
    Revocation,
}

/// A set of features.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Feature>", into = "Vec<Feature>")]
pub struct Features(u32);

impl Features {
    /// Whether the set has this feature.
    pub fn has(self, feature: Feature) -> bool {
        self.0 >> feature as u32 & 1 == 1
    }

    /// The visits of one call of a core.
    pub fn quota(self) -> Quota {
        if self.has(Feature::SmallLimits) {
            Quota(2)
        } else {
            Quota::default()
        }
    }

    /// The size of messages that the bus takes.
    pub fn payload_limit(self) -> PayloadLimit {
        if self.has(Feature::SmallLimits) {
            PayloadLimit::new(16 * 1_024)
        } else {
            PayloadLimit::default()
        }
    }

    /// The set without this feature.
    #[must_use]
    pub fn without(self, feature: Feature) -> Self {
        Self(self.0 & !(1 << feature as u32))
    }
}

impl From<Vec<Feature>> for Features {
    fn from(all: Vec<Feature>) -> Self {
        Self(
            all.into_iter()
                .fold(0, |bits, feature| bits | 1 << feature as u32),
        )
    }
}

impl From<Features> for Vec<Feature> {
    fn from(features: Features) -> Self {
        let all = Feature::VARIANTS.iter().copied();
        all.filter(|feature| features.has(*feature)).collect()
    }
}
