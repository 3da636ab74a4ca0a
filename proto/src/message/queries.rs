//! Questions to the owner of a shard, and their answers.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{HistoryPage, Read, ReadFrom};
use crate::channel::{ChannelKey, ChannelName};
use crate::format::Format;
use crate::id::{AppId, ConnectionId};
use crate::presence::{MembersPage, RosterPage, User};
use crate::publication::Publication;
use crate::revocation::RevocationState;
use crate::shard::{Fence, ShardId};

/// A question to the owner of a shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Query {
    /// Returned with the answer.
    pub id: u64,
    /// The shard, as computed by the gateway.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// The question.
    pub what: QueryKind,
    /// Format 4: the most [content](QueryAnswer::content_bytes) that the answer may have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u32>,
}

/// The questions that the owner of a shard answers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryKind {
    /// The users that are present in a channel.
    Roster {
        /// The channel.
        key: ChannelKey,
        /// Only users after this one, in order of their ids.
        after: Option<Arc<str>>,
    },
    /// The connections that are present in a channel. Since format 2.
    Members {
        /// The channel.
        key: ChannelKey,
        /// Only connections after this one.
        after: Option<ConnectionId>,
    },
    /// The numbers of users and subscribers of a channel.
    Channel {
        /// The channel.
        key: ChannelKey,
    },
    /// The last event of a cache channel.
    Cached {
        /// The channel.
        key: ChannelKey,
    },
    /// The occupied channels of the shard.
    Channels {
        /// The app of the channels.
        app: AppId,
        /// Only names with this prefix.
        prefix: Arc<str>,
        /// Only names after this one.
        after: Option<ChannelName>,
    },
    /// A page of the history of a channel. Since format 2.
    Read(Read),
    /// The revocation state of a user. The answer waits until no gateway can act on an earlier one. Since
    /// format 3.
    #[serde(rename = "standing")]
    RevocationState {
        /// The channel of the user.
        key: ChannelKey,
    },
}

impl QueryKind {
    /// The lowest format that can carry the question.
    pub fn format(&self) -> Format {
        match self {
            Self::Read(read) if matches!(read.from, ReadFrom::Delivered(_)) => Format::Three,
            Self::RevocationState { .. } => Format::Three,
            Self::Members { .. } | Self::Read(_) => Format::Two,
            Self::Roster { key, .. } | Self::Channel { key } | Self::Cached { key } => {
                key.channel.format()
            }
            Self::Channels { after, .. } => after.as_ref().map_or(Format::One, ChannelName::format),
        }
    }

    /// The channel of the question, if it is about a single one.
    pub fn key(&self) -> Option<&ChannelKey> {
        match self {
            Self::Roster { key, .. }
            | Self::Members { key, .. }
            | Self::Channel { key }
            | Self::Cached { key }
            | Self::RevocationState { key }
            | Self::Read(Read { key, .. }) => Some(key),
            Self::Channels { .. } => None,
        }
    }
}

/// The answer to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryAnswer {
    /// To [`QueryKind::Roster`].
    Roster(RosterPage),
    /// To [`QueryKind::Members`].
    Members(MembersPage),
    /// To [`QueryKind::Channel`].
    Channel(ChannelCounts),
    /// To [`QueryKind::Cached`].
    Cached {
        /// The owner's fence.
        fence: Fence,
        /// The last event; `None` if there is none.
        cached: Option<CachedEvent>,
    },
    /// To [`QueryKind::Channels`].
    Channels(ChannelsPage),
    /// To [`QueryKind::Read`].
    History(HistoryPage),
    /// To [`QueryKind::RevocationState`].
    #[serde(rename = "standing")]
    RevocationState {
        /// The owner's fence.
        fence: Fence,
        /// What all gateways act on.
        #[serde(rename = "standing")]
        revocation_state: RevocationState,
    },
}

/// Occupied channels of a shard, in order of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelsPage {
    /// The owner's fence.
    pub fence: Fence,
    /// Names, each with the number of present users.
    pub channels: Vec<(ChannelName, u32)>,
    /// Whether more channels follow the last one.
    pub more: bool,
    /// Whether the numbers of users include the members of all gateways.
    pub complete: bool,
    /// The number of connections of each channel, where they are counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribers: Vec<u32>,
}

/// The event that new subscribers of a cache channel receive: the last publication of a
/// backend, for [`CACHE_AGE`](crate::channel::CACHE_AGE).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedEvent {
    /// Age in milliseconds. Not a time, because the clocks of machines differ.
    pub age_ms: u64,
    /// The publication.
    pub publication: Arc<Publication>,
}

/// The numbers of users and subscribers of a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelCounts {
    /// The owner's fence.
    pub fence: Fence,
    /// Whether any gateway follows the channel, or did a moment ago.
    pub is_followed: bool,
    /// Number of present users.
    pub users: u32,
    /// Whether `users` includes the members of all gateways.
    pub complete: bool,
    /// Number of connections, where they are counted.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub subscribers: u32,
    /// Format 4: the members beyond the list. At most `subscribers`, which is therefore encoded too.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub counted: u32,
}

impl ChannelCounts {
    /// The number of users. Members that are only counted count by their connections.
    pub fn user_count(&self, presence: Option<crate::namespace::Presence>) -> u32 {
        match presence {
            Some(crate::namespace::Presence::Count) => self.subscribers,
            _ => self.users.saturating_add(self.counted),
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
pub(crate) fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl QueryAnswer {
    /// The approximate size of its publications, members and names of channels.
    pub fn content_bytes(&self) -> usize {
        /// The numbers and the framing beside a name.
        const ENTRY_BYTES: usize = 24;
        let of_user = |user: &User| {
            ENTRY_BYTES + user.id.len() + user.info.as_ref().map_or(0, |info| info.len())
        };
        match self {
            Self::Roster(page) => page.users.iter().map(of_user).sum(),
            Self::Members(page) => page.members.iter().map(|it| of_user(&it.user)).sum(),
            Self::Cached { cached, .. } => cached.iter().map(|it| it.publication.bytes()).sum(),
            Self::Channels(page) => {
                let names = page.channels.iter();
                names
                    .map(|(name, _)| ENTRY_BYTES + name.as_str().len())
                    .sum()
            }
            Self::History(page) => page.messages.iter().map(|(_, it)| it.bytes()).sum(),
            Self::Channel(_) | Self::RevocationState { .. } => 0,
        }
    }

    /// The fence of the owner that answered.
    pub fn fence(&self) -> Fence {
        match self {
            Self::Roster(page) => page.fence,
            Self::Members(page) => page.fence,
            Self::Channel(attendance) => attendance.fence,
            Self::Cached { fence, .. } | Self::RevocationState { fence, .. } => *fence,
            Self::Channels(page) => page.fence,
            Self::History(page) => page.fence,
        }
    }
}
