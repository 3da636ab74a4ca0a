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
//!
//! The event of a probe is [`CACHE_MISS`], the only one that owners never publish. An owner that
//! does not know probes therefore replicates the sequence number, answers `skipped`, and keeps no
//! channel either. No client can cause such a publish: real misses are in cache channels.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::codec;
use crate::id::NodeId;
use crate::message::{Entry, Publish, Published, Reply, Request};
use crate::position::{Epoch, Offset, Position};
use crate::publication::Publication;
use crate::shard::{Fence, ShardId};
use crate::time::UnixTime;
use crate::webhook::CACHE_MISS;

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

/// Whether a publish is a probe. Its data is then the number of the probe.
pub fn is_probe(publish: &Publish) -> bool {
    &*publish.event == CACHE_MISS && publish.key == *key()
}

/// Whether all these requests are probes. Metrics count such a message as a beat.
pub fn are_probes(requests: &[Request]) -> bool {
    let is_one = |request: &Request| matches!(request, Request::Publish(sent) if is_probe(sent));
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
    entry.publication.offset == Offset::ZERO && entry.key == *key()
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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rank {
    /// The number of gateways with a lower id.
    pub index: usize,
    /// The number of all gateways; more than `index`.
    pub of: usize,
}

/// What an owner delivers for a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Echo {
    /// The number of the probe.
    pub number: u64,
    /// The rank of its gateway.
    pub rank: Rank,
}

impl Echo {
    /// The entry for the link. Its data are the three numbers, separated by spaces.
    pub fn entry(self, shard: ShardId, fence: Fence) -> Entry {
        let Rank { index, of } = self.rank;
        Entry {
            shard,
            fence,
            key: key().clone(),
            epoch: POSITION.epoch,
            publication: Arc::new(Publication {
                offset: POSITION.offset,
                event: Arc::default(),
                data: format!("{} {index} {of}", self.number).into(),
                exclude: None,
                accepted_at: UnixTime(0),
                mark: None,
            }),
        }
    }

    /// Reads the data of an entry. `None`: they are not valid.
    pub fn read(data: &str) -> Option<Self> {
        let mut words = data.split(' ');
        let number = words.next()?.parse().ok()?;
        let index = words.next()?.parse().ok()?;
        let of = words.next()?.parse().ok()?;
        let rank = Rank { index, of };
        (index < of).then_some(Self { number, rank })
    }
}

/// What the probes of one gateway show. Part of its vitals.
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
        assert_eq!(Echo::read(&entry.publication.data), Some(echo));
        assert!(are_echoes(&[codec::encode_entry(&entry)]));

        Arc::make_mut(&mut entry.publication).offset = Offset(1);
        assert!(!are_echoes(&[codec::encode_entry(&entry)]));
    }

    #[test]
    fn an_echo_without_a_valid_rank_is_rejected() {
        for data in ["", "1 0", "1 0 0", "1 2 2", "x 0 1"] {
            assert_eq!(Echo::read(data), None, "{data}");
        }
    }

    #[test]
    fn no_client_can_cause_a_miss_in_the_channel_of_probes() {
        assert!(!key().channel.is_cache());
    }
}
