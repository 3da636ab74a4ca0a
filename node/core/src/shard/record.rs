//! What an owner sends to its standbys: every change of a shard's state, in order. A
//! standby that applies all records has the same state.
//!
//! A new standby receives the existing state in pieces, mixed with the records of
//! current changes: [`Record::Begin`], pieces, [`Record::Whole`]. A record about a
//! channel whose piece has not arrived yet is ignored, because the piece will include
//! the change. Times are sent as ages, because each machine has its own clock.
//!
//! Interest is not replicated. Gateways state it again to a new owner.
//!
//! For channels that are not replicated, a standby receives only the results of
//! publishes ([`Record::Close`]). When the shard moves, the next owner receives the
//! state of these channels after all changes.

use std::ops::Range;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::id::{ConnectionId, GatewayRef, NodeRef};
use proto::message::{CachedEvent, Digest, Idempotency, PublishResult, Published};
use proto::position::{Epoch, Offset, Position};
use proto::presence::User;
use proto::publication::Publication;
use proto::revocation::UserRevocation;
use proto::shard::{Fence, ShardId};
use serde::{Deserialize, Serialize, Serializer};

use super::hooks::outbox::HookRecord;

/// Most bytes of a revocation state on the wire.
pub(super) const REVOCATION_BYTES: usize = 384;

/// What has changed in one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Changes {
    /// The shard.
    pub shard: ShardId,
    /// The fence under which the sender owns it.
    pub fence: Fence,
    /// The recruitment of the standby to which the numbers belong.
    pub fill: u64,
    /// The number of the first record.
    pub first: u64,
    /// The records.
    #[serde(deserialize_with = "proto::shared::values")]
    pub records: Vec<Arc<Record>>,
}

impl Changes {
    /// The approximate size of its records.
    pub fn bytes(&self) -> usize {
        self.records.iter().map(|record| record.bytes()).sum()
    }

    /// Whether it has only records of probes, which change no channel.
    pub fn are_probes(&self) -> bool {
        let is_probe = |record: &Record| match record {
            Record::Keys(keys) => keys.is_empty(),
            Record::Close {
                result: Ok(Published::Accepted { position, .. }),
                ..
            } => *position == proto::probe::POSITION,
            _ => false,
        };
        self.records.iter().map(Arc::as_ref).all(is_probe)
    }
}

/// One change of a shard's state, or a piece of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// The state of the shard begins. The standby drops what it had.
    Begin(Begin),
    /// Idempotency keys.
    Keys(Vec<KeyPiece>),
    /// The last positions of channels without state.
    Tombstones(Vec<TombstonePiece>),
    /// A channel.
    Channel(Box<ChannelPiece>),
    /// A channel with members.
    Presence(Box<PresencePiece>),
    /// The last event of a cache channel. Follows the channel itself.
    Cached {
        /// The channel.
        key: ChannelKey,
        /// The event.
        cached: CachedEvent,
    },
    /// The state that existed at the beginning is complete. A second one ends the state that a
    /// stopped owner [hands over](crate::serving::handoff).
    Whole,
    /// A channel is created.
    Create {
        /// The channel.
        key: ChannelKey,
        /// Its first or last position.
        position: Position,
        /// Whether the channel may have had another epoch that was forgotten.
        forgetful: bool,
    },
    /// A publish was performed.
    Publish(Box<PublishRecord>),
    /// A sequence number of a gateway got a result without a replicated publication.
    Close {
        /// The gateway.
        from: GatewayRef,
        /// The sequence number.
        sequence: u64,
        /// Results below this number are forgotten.
        low_mark: u64,
        /// The result.
        result: PublishResult,
        /// The idempotency key of a publication in a channel that is not replicated.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idempotency: Option<Idempotency>,
    },
    /// The state of a channel is dropped.
    Evict {
        /// The channel.
        key: ChannelKey,
        /// Its last position.
        position: Position,
        /// See [`TombstonePiece::skipped`].
        #[serde(default, skip_serializing_if = "is_zero")]
        skipped: u32,
    },
    /// A channel is no longer replicated. The standby drops its state or last position.
    Forget {
        /// The channel.
        key: ChannelKey,
    },
    /// The owner itself has added a publication to a channel: a message of a feed, or the
    /// removal of a member whose gateway is dead.
    Append {
        /// The channel.
        key: ChannelKey,
        /// Its epoch.
        epoch: Epoch,
        /// The publication.
        publication: Arc<Publication>,
    },
    /// Another gateway, or another incarnation, has stated a member.
    Confirm {
        /// The channel.
        key: ChannelKey,
        /// The member.
        connection: ConnectionId,
        /// The gateway.
        gateway: GatewayRef,
    },
    /// The owner has stopped because this standby is the new owner. The standby has
    /// everything, and so have the listed ones.
    Release(Vec<StandbyProgress>),
    /// The sender is the new owner. If the standby has exactly this, it keeps its copy and
    /// need not receive the state again.
    Attach(StandbyProgress),
    /// A change of the webhook jobs.
    Hook(HookRecord),
    /// Format 2: epochs that were read from disk, and get no more publications.
    Closed(Vec<Epoch>),
    /// Format 2: this recruitment has ended, so the node drops its replica. It has no number.
    Dismiss,
    /// Format 2: a part of the large channel that follows.
    Fragment(Fragment),
    /// Format 2: the last entries that left a history were joins, leaves or transient messages, which
    /// a resuming client does not need. Follows the channel itself.
    Skipped {
        /// The channel.
        key: ChannelKey,
        /// Their offsets.
        offsets: Range<u64>,
    },
    /// Format 3: the present revocations of some users.
    #[serde(rename = "standings")]
    Revocations(Vec<UserRevocation>),
    /// Format 4: the branch points of the channels and tombstones that have these epochs.
    Branches(Vec<(Epoch, Vec<Position>)>),
    /// Format 4: the standby reports this number when its log has all earlier revocations.
    Sync(u64),
    /// Format 4, only in a log: its node has evicted the publications before these offsets.
    Shortened(Vec<(ChannelKey, Offset)>),
}

/// The next items of a list that is too long for one record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fragment {
    /// Of [`ChannelPiece::past`].
    Past(Vec<(u64, Arc<Publication>)>),
    /// Of [`RosterPiece::users`].
    Users(Vec<UserPiece>),
}

/// How many records a standby has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyProgress {
    /// The standby.
    pub node: NodeRef,
    /// The fence of the owner that has sent them.
    pub fence: Fence,
    /// The recruitment of the standby.
    pub fill: u64,
    /// The number of the last record.
    pub number: u64,
}

/// The beginning of a shard's state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Begin {
    /// Whether the last positions of some channels were forgotten.
    pub forgetful: bool,
    /// The publish table of each gateway: the next sequence number, and the results just
    /// below it.
    pub tables: Vec<(GatewayRef, u64, Vec<PublishResult>)>,
}

/// A publication with its sequence number and its idempotency key. They are one record,
/// so that a standby never has one without the others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PublishRecord {
    /// The gateway.
    pub from: GatewayRef,
    /// The sequence number.
    pub sequence: u64,
    /// Results below this number are forgotten.
    pub low_mark: u64,
    /// The channel.
    pub key: ChannelKey,
    /// Its epoch.
    pub epoch: Epoch,
    /// The publication.
    #[serde(deserialize_with = "proto::shared::value")]
    pub publication: Arc<Publication>,
    /// The idempotency key.
    pub idempotency: Option<Idempotency>,
    /// Format 2: no gateway follows the channel, so none can need a repair.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unfollowed: bool,
}

/// An idempotency key with its result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyPiece {
    /// The age of the key in milliseconds.
    pub age_ms: u64,
    /// The key.
    pub key: Digest,
    /// The digest of the request.
    pub body: Digest,
    /// The position of the publication.
    pub position: Position,
    /// How many processes hold the publication: 1 if its channel is not replicated.
    pub copies: u8,
}

/// The last position of a channel without state.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct TombstonePiece {
    /// How long ago the state was dropped, in milliseconds.
    pub age_ms: u64,
    /// The channel's fingerprint.
    pub name: u64,
    /// The position.
    pub position: Position,
    /// Whether the channel was not replicated.
    #[serde(default)]
    pub is_unreplicated: bool,
    /// Format 2: how many of its last entries were [skipped](Record::Skipped).
    #[serde(default)]
    pub skipped: u32,
}

/// Fields are encoded by position, so only trailing ones can be omitted.
impl Serialize for TombstonePiece {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (age_ms, name, position) = (self.age_ms, self.name, self.position);
        match (self.is_unreplicated, self.skipped) {
            (false, 0) => (age_ms, name, position).serialize(to),
            (true, 0) => (age_ms, name, position, true).serialize(to),
            (is_unreplicated, skipped) => {
                (age_ms, name, position, is_unreplicated, skipped).serialize(to)
            }
        }
    }
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// A channel's state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ChannelPiece {
    /// The channel.
    pub key: ChannelKey,
    /// The position of the last publication.
    pub position: Position,
    /// Whether the channel may have had another epoch that was forgotten.
    pub forgetful: bool,
    /// The publications with their ages in milliseconds, the oldest first. Format 4: joins, leaves and
    /// transient messages may be missing before the repair log.
    pub past: Vec<(u64, Arc<Publication>)>,
    /// How many publications, at the front, are only in the repair log.
    pub retired: u32,
    /// How many publications, at the back, are in the repair log.
    pub held: u32,
    /// Whether the channel is not replicated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_alone")]
    pub is_unreplicated: bool,
}

/// The state of a channel with members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PresencePiece {
    /// The channel.
    pub channel: ChannelPiece,
    /// The members.
    pub roster: RosterPiece,
}

/// The members of a channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterPiece {
    /// The gateways of the members, in order.
    pub gateways: Vec<GatewayRef>,
    /// The users.
    pub users: Vec<UserPiece>,
}

/// A user with its connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserPiece {
    /// The user.
    pub user: User,
    /// The connections, each with the index of its gateway in [`RosterPiece::gateways`].
    pub connections: Vec<(ConnectionId, u32)>,
}

impl ChannelPiece {
    /// Whether the publications lead to the position of the channel, without holes in the repair log.
    pub(super) fn is_in_order(&self) -> bool {
        let offsets = self.past.iter().map(|(_, publication)| publication.offset);
        let least = (self.held.max(self.retired).max(1) as usize).min(self.past.len());
        offsets.is_sorted_by(|one, next| one < next) && self.dense() >= least
    }

    /// The number of publications after the last hole.
    pub(super) fn dense(&self) -> usize {
        let latest_first = (0..).zip(self.past.iter().rev());
        let dense = latest_first.take_while(|(back, (_, publication))| {
            self.position.offset.0.checked_sub(*back) == Some(publication.offset.0)
        });
        dense.count()
    }

    /// Drops all but this many publications.
    pub(super) fn keep_last(&mut self, count: usize) {
        let older = self.past.len().saturating_sub(count);
        self.past.drain(..older);
        self.retired = self.retired.saturating_sub(older as u32);
    }

    /// The approximate size on the wire, in bytes.
    fn bytes(&self) -> usize {
        self.past.iter().map(entry_bytes).sum()
    }
}

/// The approximate size of a publication with its age on the wire, in bytes.
pub(super) fn entry_bytes((_, publication): &(u64, Arc<Publication>)) -> usize {
    publication.bytes() + 16
}

impl UserPiece {
    /// The approximate size on the wire, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let info = self.user.info.as_ref().map_or(0, |info| info.len());
        16 + self.user.id.len() + info + 24 * self.connections.len()
    }
}

impl Fragment {
    /// The approximate size on the wire, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Past(past) => past.iter().map(entry_bytes).sum(),
            Self::Users(users) => users.iter().map(UserPiece::bytes).sum(),
        }
    }
}

impl RosterPiece {
    /// The approximate size on the wire, in bytes.
    fn bytes(&self) -> usize {
        let users = self.users.iter().map(UserPiece::bytes);
        users.sum::<usize>() + 64 * self.gateways.len()
    }
}

impl Record {
    /// The approximate size on the wire, in bytes.
    pub fn bytes(&self) -> usize {
        const FIXED: usize = 64;
        FIXED
            + match self {
                Self::Begin(begin) => {
                    let results = begin.tables.iter().map(|(_, _, results)| results.len());
                    results.map(|results| FIXED + 32 * results).sum()
                }
                Self::Hook(record) => record.bytes(),
                Self::Keys(keys) => keys.len() * 64,
                Self::Revocations(users) => users.len() * REVOCATION_BYTES,
                Self::Shortened(firsts) => firsts.len() * FIXED,
                Self::Closed(epochs) => epochs.len() * 9,
                Self::Branches(all) => all.iter().map(|(_, points)| 10 + 18 * points.len()).sum(),
                Self::Tombstones(stones) => stones.len() * 32,
                Self::Channel(piece) => piece.bytes(),
                Self::Presence(piece) => piece.channel.bytes() + piece.roster.bytes(),
                Self::Fragment(fragment) => fragment.bytes(),
                Self::Cached { cached, .. } => cached.publication.bytes(),
                Self::Append { publication, .. } => publication.bytes(),
                Self::Publish(performed) => performed.publication.bytes(),
                Self::Whole
                | Self::Create { .. }
                | Self::Close { .. }
                | Self::Evict { .. }
                | Self::Forget { .. }
                | Self::Confirm { .. }
                | Self::Skipped { .. }
                | Self::Release(_)
                | Self::Dismiss
                | Self::Sync(_)
                | Self::Attach(_) => 0,
            }
    }

    /// The part of [`Self::bytes`] that no history shares with the record.
    pub fn own_bytes(&self) -> usize {
        let shared = |publication: &Arc<Publication>| match Arc::strong_count(publication) {
            1 => 0,
            _ => publication.bytes(),
        };
        let of_past = |past: &[(u64, Arc<Publication>)]| {
            past.iter()
                .map(|(_, publication)| shared(publication))
                .sum()
        };
        self.bytes().saturating_sub(match self {
            Self::Channel(piece) => of_past(&piece.past),
            Self::Presence(piece) => of_past(&piece.channel.past),
            Self::Fragment(Fragment::Past(past)) => of_past(past),
            Self::Cached { cached, .. } => shared(&cached.publication),
            Self::Append { publication, .. } => shared(publication),
            Self::Publish(performed) => shared(&performed.publication),
            _ => 0,
        })
    }
}
