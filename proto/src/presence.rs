//! Members of presence channels, and how they join and leave.
//!
//! A member is a user on one connection. Joins and leaves are entries in the sequence of
//! the channel, with offsets like publications. The roster is the sum of these entries, and
//! each process that needs it computes its own copy.

use std::sync::Arc;

use serde::ser::SerializeStructVariant;
use serde::{Deserialize, Serialize, Serializer};

use crate::id::ConnectionId;
use crate::position::Position;
use crate::shard::Fence;
pub use users::Users;

mod users;

/// Longest user id, in bytes.
pub const USER_BYTES_MAX: usize = 128;
/// Most users in the list of one channel.
pub const USERS_MAX: usize = 10_000;
/// Most bytes of information about a user.
pub const INFO_BYTES_MAX: usize = 2_048;

/// How many members the list of a channel has, and what happens to further ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Places {
    /// Users, or connections where [each is listed](crate::channel::ChannelKind::lists_connections).
    /// `None`: [`USERS_MAX`].
    pub most: Option<u32>,
    /// Whether further members are counted. Otherwise they are refused.
    pub counts_rest: bool,
}

impl Places {
    /// For members that are never listed.
    pub const NONE: Self = Self {
        most: Some(0),
        counts_rest: true,
    };
}

/// How a member belongs to its channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberKind {
    /// It is in the roster.
    Listed,
    /// Only its gateway knows it. It neither causes nor receives joins and leaves.
    Counted,
}

/// Whether a counted member takes a place in the list when one is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promotion {
    /// It does.
    Possible,
    /// It stays counted, because its client could not learn the changes that it has missed.
    Never,
}

/// A user on one connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The connection.
    pub connection: ConnectionId,
    /// The user.
    pub user: User,
}

/// A user, as the other members of a channel see it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The id that the application gave to the user.
    pub id: Arc<str>,
    /// What other members learn about the user: JSON, byte for byte as the application
    /// signed it.
    pub info: Option<Arc<str>>,
}

/// A change of a roster, as an entry in the channel's sequence.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "EncodedChange")]
pub enum Change {
    /// A member has joined.
    Came {
        /// The member.
        member: Member,
        /// Whether this is the user's first connection in the channel.
        is_first: bool,
    },
    /// A member has left.
    Went {
        /// The connection of the member.
        connection: ConnectionId,
        /// The id of the user.
        user: Arc<str>,
        /// Whether this was the user's last connection in the channel.
        is_last: bool,
        /// In a box, so that all publications stay small.
        infos: Option<Box<Infos>>,
    },
}

/// The infos in a leave.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Infos {
    /// Format 2: what the member has joined with.
    pub own: Option<Arc<str>>,
    /// Format 4: the user as the list has it from now on, if it had that info and stays.
    pub remaining: Option<User>,
}

impl Infos {
    /// `None`: it has nothing.
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum EncodedChange {
    Came {
        member: Member,
        is_first: bool,
    },
    Went {
        connection: ConnectionId,
        user: Arc<str>,
        is_last: bool,
        #[serde(default)]
        info: Option<Arc<str>>,
        #[serde(default)]
        remaining: Option<User>,
    },
}

impl From<EncodedChange> for Change {
    fn from(change: EncodedChange) -> Self {
        match change {
            EncodedChange::Came { member, is_first } => Self::Came { member, is_first },
            EncodedChange::Went {
                connection,
                user,
                is_last,
                info: own,
                remaining,
            } => Self::Went {
                connection,
                user,
                is_last,
                infos: Infos { own, remaining }.boxed(),
            },
        }
    }
}

/// Fields are encoded by position, so only trailing ones can be omitted.
impl Serialize for Change {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Came { member, is_first } => {
                let mut fields = to.serialize_struct_variant("Change", 0, "came", 2)?;
                fields.serialize_field("member", member)?;
                fields.serialize_field("is_first", is_first)?;
                fields.end()
            }
            Self::Went {
                connection,
                user,
                is_last,
                ..
            } => {
                let (info, remaining) = (self.info(), self.remaining());
                let further = remaining.map_or(info.is_some().into(), |_| 2);
                let mut fields = to.serialize_struct_variant("Change", 1, "went", 3 + further)?;
                fields.serialize_field("connection", connection)?;
                fields.serialize_field("user", user)?;
                fields.serialize_field("is_last", is_last)?;
                if further > 0 {
                    fields.serialize_field("info", &info)?;
                }
                if further > 1 {
                    fields.serialize_field("remaining", &remaining)?;
                }
                fields.end()
            }
        }
    }
}

impl Change {
    /// The id of the user.
    pub fn user(&self) -> &Arc<str> {
        match self {
            Self::Came { member, .. } => &member.user.id,
            Self::Went { user, .. } => user,
        }
    }

    /// The connection of the member.
    pub fn connection(&self) -> ConnectionId {
        match self {
            Self::Came { member, .. } => member.connection,
            Self::Went { connection, .. } => *connection,
        }
    }

    /// Size, for the byte limits of histories and logs.
    pub fn bytes(&self) -> usize {
        let remaining = self.remaining().map_or(0, User::bytes);
        size_of::<Self>() + self.user().len() + self.info().map_or(0, str::len) + remaining
    }

    /// Whether the set of users changes, and not only their connections.
    pub fn is_of_users(&self) -> bool {
        match self {
            Self::Came { is_first, .. } => *is_first,
            Self::Went { is_last, .. } => *is_last,
        }
    }

    /// What the others learn about the member.
    pub fn info(&self) -> Option<&str> {
        match self {
            Self::Came { member, .. } => member.user.info.as_deref(),
            Self::Went { infos, .. } => infos.as_ref()?.own.as_deref(),
        }
    }

    /// See [`Infos::remaining`].
    pub fn remaining(&self) -> Option<&User> {
        match self {
            Self::Came { .. } => None,
            Self::Went { infos, .. } => infos.as_ref()?.remaining.as_ref(),
        }
    }
}

/// Some of the members of a channel, from its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersPage {
    /// The owner's fence.
    pub fence: Fence,
    /// The position of the channel at that time; `None`: the channel has no state, and
    /// therefore no members.
    pub position: Option<Position>,
    /// The first members after the connection that the query named, in order of their
    /// connections.
    pub members: Vec<Member>,
    /// Number of members in the channel.
    pub count: u32,
    /// Whether more members follow.
    pub has_more: bool,
    /// Whether each gateway has stated its members to this owner.
    pub is_complete: bool,
}

/// Some of the users of a channel, from its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterPage {
    /// The owner's fence.
    pub fence: Fence,
    /// The position of the channel at that time; `None`: the channel has no state, and
    /// therefore no users.
    pub position: Option<Position>,
    /// The first users after the one that the query named, in order of their ids.
    pub users: Vec<User>,
    /// Number of users in the channel.
    pub count: u32,
    /// Whether more users follow.
    pub more: bool,
    /// Whether the list includes the members of all gateways: each gateway has stated its
    /// members to this owner.
    pub complete: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn came(connection: u64, user: &str, info: &str) -> Change {
        let member = Member {
            connection: ConnectionId {
                gateway: 1,
                number: connection,
            },
            user: User {
                id: user.into(),
                info: Some(info.into()),
            },
        };
        let is_first = connection == 1;
        Change::Came { member, is_first }
    }

    fn went(connection: u64, user: &str, is_last: bool) -> Change {
        Change::Went {
            connection: ConnectionId {
                gateway: 1,
                number: connection,
            },
            user: user.into(),
            is_last,
            infos: None,
        }
    }

    #[test]
    fn user_is_present_from_first_to_last_connection() {
        let mut users = Users::default();
        assert!(users.apply(&came(1, "a", "1")));
        assert!(!users.apply(&came(2, "a", "2")));
        assert!(!users.apply(&went(1, "a", false)));
        let info = users.iter().next().and_then(|user| user.info.clone());
        assert_eq!(info.as_deref(), Some("2"));
        assert!(users.apply(&went(2, "a", true)));
        assert!(!users.apply(&went(2, "a", true)), "once");
        assert!(users.is_empty());
    }
}
