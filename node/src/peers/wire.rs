//! The messages between nodes over QUIC: a hello at the start of each connection, then
//! calls with one reply each, every one on its own stream, and beats.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::format::Format;
use proto::id::{ClusterUuid, NodeId, NodeRef};
use proto::inspection::{Answer, Question};
use proto::subject::ClusterName;
use serde::{Deserialize, Serialize};

use crate::core::cluster::detection::pairs::PairReport;
use crate::core::cluster::detection::stalls::DiskReport;
use crate::core::cluster::formation::{Pledge, Status};
use crate::core::cluster::gateways::Silence;
use crate::core::cluster::lease::Grant;
use crate::core::cluster::placement::exchange::Work;
use crate::core::cluster::{Command, Outcome, RaftId, Registration};
use crate::core::wire::decode_first;
pub(crate) use crate::core::wire::{decode, encode, encode_in};

/// Most bytes of a call or reply. A Raft snapshot is much smaller.
pub(crate) const BYTES_MAX: usize = 16 * 1_024 * 1_024;

/// The first bytes of a datagram with a beat. No gossip datagram begins like this, because
/// it would be a number of more than 64 bits.
pub(crate) const BEAT: [u8; 10] = [0xff; 10];

/// A beat to the voters, sent as a datagram every 100 ms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Beat {
    /// The sender.
    pub(crate) from: NodeRef,
    /// Whether this is the last beat, because the node stops.
    pub(crate) leaves: bool,
    /// Whether the node has a lease from the leader.
    pub(crate) has_lease: bool,
    /// If the node votes: the nodes from which it receives no beats. It follows the other
    /// fields as a value of its own.
    #[serde(skip)]
    pub(crate) misses: Option<BTreeSet<RaftId>>,
    /// From format 2 on: the state of its disk, as a third value. The second one is then nil if
    /// the node does not vote.
    #[serde(skip)]
    pub(crate) disk: Option<DiskReport>,
    /// Its results with its standbys, as a value after the disk. 0.2.0 neither sends nor reads it.
    #[serde(skip)]
    pub(crate) pairs: PairReport,
}

impl Beat {
    /// The datagram.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = BEAT.to_vec();
        bytes.extend(encode(self));
        if self.misses.is_some() || self.disk.is_some() {
            bytes.extend(encode(&self.misses));
        }
        if let Some(disk) = &self.disk {
            bytes.extend(encode(disk));
            if self.pairs != PairReport::default() {
                bytes.extend(encode(&self.pairs));
            }
        }
        bytes
    }

    /// Decodes a datagram without its [`BEAT`] prefix.
    ///
    /// # Errors
    /// What is wrong with the bytes, for the log.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let (beat, rest) = decode_first(bytes)?;
        let (misses, rest) = decode_first(rest).unwrap_or_default();
        let (disk, rest) = decode_first(rest).unwrap_or_default();
        let pairs = decode(rest).unwrap_or_default();
        Ok(Self {
            misses,
            disk,
            pairs,
            ..beat
        })
    }
}

/// The first message of both ends of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The cluster's name.
    pub(crate) cluster: ClusterName,
    /// The uuid of the cluster, if the node is a member.
    pub(crate) member_of: Option<ClusterUuid>,
    /// The node's name. Its certificate must be valid for it.
    pub(crate) name: NodeId,
    /// Identifies its data directory.
    pub(crate) raft_id: RaftId,
    /// The address for other nodes.
    pub(crate) address: String,
}

/// The answer to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Greeting {
    /// The hello of the answering node.
    Welcome(Hello),
    /// The two nodes cannot be in the same cluster.
    Refused(Refusal),
}

/// Why two nodes cannot be in the same cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Refusal {
    /// For the log.
    pub(crate) reason: String,
    /// Whether both use copies of the same data directory. Together they could vote twice,
    /// so the calling node has to stop.
    pub(crate) copy: bool,
}

impl Refusal {
    pub(crate) fn because(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            copy: false,
        }
    }

    pub(crate) fn for_a_copy(reason: String) -> Self {
        Self { reason, copy: true }
    }
}

/// Checks the hellos of two nodes. `Err`: they cannot be in the same cluster.
pub(crate) fn check_hellos(me: &Hello, other: &Hello) -> Result<(), Refusal> {
    if other.cluster != me.cluster {
        return Err(Refusal::because(format!(
            "{} was started with --cluster {}, and {} with --cluster {}",
            other.name, other.cluster, me.name, me.cluster
        )));
    }
    if let (Some(theirs), Some(ours)) = (other.member_of, me.member_of)
        && theirs != ours
    {
        return Err(Refusal::because(format!(
            "{} is a member of cluster {theirs}, and {} of cluster {ours}: these are two clusters with the same name; check --join",
            other.name, me.name
        )));
    }
    match (other.raft_id == me.raft_id, other.name == me.name) {
        (false, false) => Ok(()),
        (true, false) => Err(Refusal::for_a_copy(format!(
            "{} uses a copy of the data directory of {}; give each node its own --data",
            other.name, me.name
        ))),
        (false, true) => Err(Refusal::because(format!(
            "two nodes are named {}, at {} and at {}: give each its own --name",
            other.name, other.address, me.address
        ))),
        // The node has connected to itself.
        (true, true) if other.address == me.address => Ok(()),
        (true, true) => Err(Refusal::for_a_copy(format!(
            "the nodes at {} and {} use copies of one data directory; give each its own --data",
            other.address, me.address
        ))),
    }
}

/// A request to another node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    /// Ask for the identity of the node and its cluster.
    Status,
    /// Ask for the address of the leader. Any node can be asked.
    Leader,
    /// Pledge yourself to a cluster that is being founded.
    Pledge(Pledge),
    /// Return the pledge, because the founder has given up the attempt.
    Release(Pledge),
    /// Add this node to the cluster. For the leader.
    Join(Registration),
    /// Decide this command. For the leader.
    Propose(Command),
    /// A Raft message, as encoded by the adapter.
    Raft {
        /// The cluster.
        cluster: ClusterUuid,
        /// The Raft id of the receiver. Another node may have taken the address since.
        to: RaftId,
        /// The message.
        rpc: Bytes,
    },
    /// Answer a question of an operator.
    Inspect(Question),
    /// Renew the lease of this node; the number identifies the renewal. For the leader.
    Renew(NodeRef, u64),
    /// This node receives nothing from these gateways. For the leader.
    Report(NodeRef, Silence),
    /// The work of this node's shards. For the leader.
    Work(NodeRef, Work),
    /// Ask for the format with which the node would found a cluster. A node that has only
    /// format 1 refuses this call.
    Format,
}

/// The answer to a [`Call`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    /// To `Status`.
    Status(Status),
    /// To `Pledge` and `Release`: whether the node has done it.
    Pledged(bool),
    /// To `Join`.
    Joined(ClusterUuid),
    /// To `Propose`.
    Outcome(Outcome),
    /// To `Join`: a node with that name is alive. The text explains it.
    NameTaken(String),
    /// Ask the leader, at this address if it is known.
    Elsewhere(Option<String>),
    /// To `Raft`, as encoded by the adapter.
    Raft(Bytes),
    /// To `Inspect`.
    Inspected(Answer),
    /// The request was not performed, for this reason.
    Refused(String),
    /// To `Renew`.
    Granted(Grant),
    /// To `Report` and `Work`.
    Reported,
    /// To `Format`.
    Format(Format),
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn calls_round_trip_and_another_version_is_named() {
        let call = Call::Raft {
            cluster: ClusterUuid(7),
            to: 3,
            rpc: Bytes::from_static(b"x"),
        };
        let mut bytes = encode(&call);
        assert_eq!(decode::<Call>(&bytes), Ok(call));
        bytes[0] = 9;
        assert!(decode::<Call>(&bytes).unwrap_err().contains("version 9"));
    }

    #[test]
    fn beats_are_decoded_with_and_without_missed_nodes() {
        let says_nothing = Beat {
            from: NodeRef {
                id: "a".parse().unwrap(),
                incarnation: proto::id::Incarnation(7),
            },
            leaves: false,
            has_lease: true,
            misses: None,
            disk: None,
            pairs: PairReport::default(),
        };
        let beat = Beat {
            misses: Some([3, u64::MAX].into()),
            ..says_nothing.clone()
        };
        let bytes = beat.encode();
        let bytes = bytes.strip_prefix(&BEAT).unwrap();
        assert_eq!(Beat::decode(bytes), Ok(beat));
        // Nodes that do not vote send no list.
        assert_eq!(decode::<Beat>(bytes), Ok(says_nothing.clone()));
        assert_eq!(Beat::decode(&encode(&says_nothing)), Ok(says_nothing));
    }

    #[test]
    fn the_state_of_the_disk_follows_the_other_values_of_a_beat() {
        for (misses, second) in [(None, &[1, 0xc0][..]), (Some([3].into()), &[1, 0x91, 3])] {
            let beat = Beat {
                from: NodeRef {
                    id: "a".parse().unwrap(),
                    incarnation: proto::id::Incarnation(7),
                },
                leaves: false,
                has_lease: true,
                misses,
                disk: Some(DiskReport {
                    sync_ms: 5,
                    is_full: true,
                }),
                pairs: PairReport::default(),
            };
            let bytes = [&encode(&beat)[..], second, &[1, 0x92, 5, 0xc3]].concat();
            assert_eq!(beat.encode(), [&BEAT[..], &bytes].concat());
            assert_eq!(Beat::decode(&bytes), Ok(beat.clone()));

            let (kept, lapsed) = (vec![proto::id::Incarnation(4)], Vec::new());
            let beat = Beat {
                pairs: PairReport { kept, lapsed },
                ..beat
            };
            let bytes = [&bytes[..], &[1, 0x92, 0x91, 4, 0x90]].concat();
            assert_eq!(beat.encode(), [&BEAT[..], &bytes].concat());
            assert_eq!(Beat::decode(&bytes), Ok(beat));
        }
    }

    #[test]
    fn incompatible_hellos_are_refused() {
        let me = Hello {
            cluster: "c".parse().unwrap(),
            member_of: Some(ClusterUuid(1)),
            name: "a".parse().unwrap(),
            raft_id: 1,
            address: "a:1".into(),
        };
        let other = Hello {
            name: "b".parse().unwrap(),
            raft_id: 2,
            address: "b:1".into(),
            ..me.clone()
        };
        let why = |other: &Hello| check_hellos(&me, other).unwrap_err();
        assert_eq!(check_hellos(&me, &other), Ok(()));
        assert_eq!(check_hellos(&me, &me), Ok(()), "it calls itself");
        let fresh = Hello {
            member_of: None,
            ..other.clone()
        };
        assert_eq!(check_hellos(&me, &fresh), Ok(()));
        let stranger = Hello {
            cluster: "d".parse().unwrap(),
            ..other.clone()
        };
        assert!(why(&stranger).reason.contains("--cluster d"));
        let stranger = Hello {
            member_of: Some(ClusterUuid(2)),
            ..other.clone()
        };
        assert!(why(&stranger).reason.contains("--join") && !why(&stranger).copy);
        let namesake = Hello {
            name: me.name.clone(),
            ..other.clone()
        };
        assert!(why(&namesake).reason.contains("--name") && !why(&namesake).copy);
        let copy = Hello {
            raft_id: 1,
            ..other
        };
        assert!(why(&copy).copy);
        let copy = Hello {
            address: "c:1".into(),
            ..me.clone()
        };
        assert!(why(&copy).copy);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode::<Call>(&bytes);
            let _ = decode::<Hello>(&bytes);
            let _ = Beat::decode(&bytes);
        }
    }
}
