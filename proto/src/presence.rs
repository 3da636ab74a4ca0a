//! Members of presence channels, and how they join and leave.
//!
//! A member is a user on one connection. Joins and leaves are entries in the sequence of
//! the channel, with offsets like publications. The roster is the sum of these entries, and
//! each process that needs it computes its own copy.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::ConnectionId;
use crate::position::Position;
use crate::shard::Fence;
pub use users::Users;

mod users;

/// Longest user id, in bytes.
pub const USER_BYTES_MAX: usize = 128;
/// Most users in one channel.
pub const USERS_MAX: usize = 10_000;
/// Most bytes of information about a user.
pub const INFO_BYTES_MAX: usize = 2_048;

/// A user on one connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The connection.
    pub connection: ConnectionId,
    /// The user.
    pub user: User,
}

/// A user, as the other members of a channel see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The id that the application gave to the user.
    pub id: Arc<str>,
    /// What other members learn about the user: JSON, byte for byte as the application
    /// signed it.
    pub info: Option<Arc<str>>,
}

/// A change of a roster, as an entry in the channel's sequence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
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
        /// What the member has joined with, where [each has its own](crate::channel::ChannelKind::lists_connections).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        info: Option<Arc<str>>,
    },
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
        size_of::<Self>() + self.user().len() + self.info().map_or(0, str::len)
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
            Self::Went { info, .. } => info.as_deref(),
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
    /// connections. Each has the information that the first connection of its user gave.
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
            info: None,
        }
    }

    #[test]
    fn user_is_present_from_first_to_last_connection() {
        let mut users = Users::default();
        assert!(users.apply(&came(1, "a", "1")));
        assert!(!users.apply(&came(2, "a", "2")));
        assert!(!users.apply(&went(1, "a", false)));
        let info = users.iter().next().and_then(|user| user.info.clone());
        assert_eq!(
            info.as_deref(),
            Some("1"),
            "the information of its first connection"
        );
        assert!(users.apply(&went(2, "a", true)));
        assert!(!users.apply(&went(2, "a", true)), "once");
        assert!(users.is_empty());
    }
}
