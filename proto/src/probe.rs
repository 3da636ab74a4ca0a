//! Probes: publishes that only show whether publishing works.
//!
//! ```text
//!   gateway ── publish ──▶ owner ── records ──▶ standby, disks
//!      ▲                     │ when they have confirmed
//!      └─ echo on the link ──┘
//! ```
//!
//! The owner treats a probe like any publish until it would append it to a channel. It sends an
//! [`Echo`] to the gateway instead. So no channel exists that a client could read, or that could
//! appear in a list, a history or a webhook.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::codec;
use crate::id::NodeId;
use crate::message::{Command, CommandKind, Entry, Published, Reply, Request};
use crate::position::{Epoch, Offset, Position};
use crate::publication::{Body, Publication};
use crate::shard::{Fence, ShardId};

const APP: &str = "_dunlin_probe";

/// Upper bound for an encoded echo.
const ECHO_BYTES_MAX: usize = 128;

/// The position in echoes and acknowledgements. No publication has offset zero.
pub const POSITION: Position = Position {
    epoch: Epoch(0),
    offset: Offset::ZERO,
};

/// For how long a probe that has come back counts as evidence.
pub const RECENT: Duration = Duration::from_secs(10);

/// The key in all probes. It does not determine their shard.
pub fn key() -> &'static ChannelKey {
    static KEY: LazyLock<ChannelKey> = LazyLock::new(|| ChannelKey {
        app: APP.parse().expect("a valid id"),
        channel: "probe".parse().expect("a valid name"),
    });
    &KEY
}

/// Whether all these requests are probes. Metrics count such a message as a beat.
pub fn are_probes(requests: &[Request]) -> bool {
    let is_one = |request: &Request| {
        matches!(
            request,
            Request::Command(Command {
                kind: CommandKind::Probe(_),
                ..
            })
        )
    };
    !requests.is_empty() && requests.iter().all(is_one)
}

/// Whether all these replies acknowledge probes.
pub fn are_acknowledgements(replies: &[Reply]) -> bool {
    let is_one = |reply: &Reply| {
        matches!(
            reply,
            Reply::Published { result: Ok(Published::Accepted { position, .. }), .. }
                if *position == POSITION
        )
    };
    !replies.is_empty() && replies.iter().all(is_one)
}

/// Whether an entry of a link is an echo.
pub fn is_echo(entry: &Entry) -> bool {
    matches!(entry.publication.body, Body::Echo(_))
}

/// Whether all these encoded entries are echoes. Publications of other apps are not decoded.
pub fn are_echoes(entries: &[bytes::Bytes]) -> bool {
    entries.iter().all(|bytes| {
        bytes.len() <= ECHO_BYTES_MAX
            && bytes.windows(APP.len()).any(|part| part == APP.as_bytes())
            && codec::decode_entry(bytes).is_ok_and(|entry| is_echo(&entry))
    })
}

/// The place of a gateway among those that an owner knows. Gateways divide the nodes by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rank {
    /// The number of gateways with a lower id.
    pub index: usize,
    /// The number of all gateways; more than `index`.
    pub of: usize,
}

/// What an owner delivers for a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Echo {
    /// The number of the probe.
    pub number: u64,
    /// The rank of its gateway.
    pub rank: Rank,
}

impl Echo {
    /// The entry for the link.
    pub fn entry(self, shard: ShardId, fence: Fence) -> Entry {
        Entry {
            shard,
            fence,
            key: key().clone(),
            epoch: POSITION.epoch,
            publication: Arc::new(Publication::of_owner(POSITION.offset, Body::Echo(self))),
        }
    }

    /// Whether the rank is one that an owner can send.
    pub fn is_valid(self) -> bool {
        self.rank.index < self.rank.of
    }
}

/// What the probes of one gateway show. Part of its stats.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Evidence {
    /// Whether the gateway does not serve, or has only just begun, so that it owes no evidence.
    pub is_starting: bool,
    /// The owners from which a probe has come back within [`RECENT`].
    pub reached: Vec<NodeId>,
    /// The owners whose probes keep failing, with the cause.
    pub failing: BTreeMap<NodeId, String>,
    /// The gateway has had the time to probe the owners in this version of the shard map.
    pub map_version: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_echo_is_recognised_and_a_publication_in_its_channel_is_not() {
        let echo = Echo {
            number: u64::MAX,
            rank: Rank {
                index: 4_096,
                of: 4_097,
            },
        };
        let mut entry = echo.entry(ShardId(u16::MAX), Fence(u64::MAX));
        let bytes = codec::encode_entry(&entry);
        assert_eq!(codec::decode_entry(&bytes).unwrap(), entry);
        assert!(are_echoes(&[codec::encode_entry(&entry)]));

        Arc::make_mut(&mut entry.publication).body = Body::Blank;
        assert!(!are_echoes(&[codec::encode_entry(&entry)]));
    }

    #[test]
    fn an_echo_without_a_valid_rank_is_rejected() {
        for (index, of, is_valid) in [(0, 0, false), (2, 2, false), (1, 2, true)] {
            let rank = Rank { index, of };
            assert_eq!(Echo { number: 1, rank }.is_valid(), is_valid, "{rank:?}");
        }
    }

    #[test]
    fn no_client_can_cause_a_miss_in_the_channel_of_probes() {
        assert!(!key().channel.is_cache());
    }
}
