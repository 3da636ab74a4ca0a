//! One entry in the sequence of a channel.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::compat::PublicationWire;
use crate::content::Content;
use crate::position::{Epoch, Offset};
use crate::presence::Change;
use crate::probe::Echo;
use crate::time::UnixTime;

/// An entry with its offset. History, links and replies share it, and nothing changes it
/// after the owner has assigned the offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PublicationWire", into = "PublicationWire")]
pub struct Publication {
    /// Its offset in the epoch of the channel.
    pub offset: Offset,
    /// When a gateway accepted it, for latency metrics. Zero if the owner has made it.
    pub accepted_at: UnixTime,
    /// What it says.
    pub body: Body,
}

/// The kinds of entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// A message for the subscribers.
    Message(Content),
    /// A change of the roster.
    Member(Change),
    /// In the channel of a user: closes the connections that receive it.
    Disconnect,
    /// The channel has a new epoch from this entry on, which continues the named one. The named
    /// epoch is valid only below this offset. Since format 2.
    Branch(Epoch),
    /// The answer to a probe. It is in no channel, and goes only to the gateway that asked.
    Echo(Echo),
    /// Clients can no longer get anything before this entry, nor the cached event. Since format 2.
    Clear,
    /// It only occupies an offset.
    Blank,
}

impl Publication {
    /// An entry that an owner makes itself.
    pub fn of_owner(offset: Offset, body: Body) -> Self {
        Self {
            offset,
            accepted_at: UnixTime(0),
            body,
        }
    }

    /// The message, if this is one.
    pub fn content(&self) -> Option<&Content> {
        match &self.body {
            Body::Message(content) => Some(content),
            _ => None,
        }
    }

    /// The change of the roster, if this is one.
    pub fn change(&self) -> Option<&Change> {
        match &self.body {
            Body::Member(change) => Some(change),
            _ => None,
        }
    }

    /// The previous epoch, if a new one continues it from this entry on.
    pub fn branch(&self) -> Option<Epoch> {
        match self.body {
            Body::Branch(previous) => Some(previous),
            _ => None,
        }
    }

    /// The payload of a message; empty for other entries.
    pub fn data(&self) -> &[u8] {
        self.content()
            .map_or(&[], |content| content.data.as_bytes())
    }

    /// Whether it has no effect on clients, so that it only occupies an offset.
    pub fn is_blank(&self) -> bool {
        matches!(
            self.body,
            Body::Branch(_) | Body::Echo(_) | Body::Clear | Body::Blank
        )
    }

    /// Whether it clears the history.
    pub fn is_clear(&self) -> bool {
        matches!(self.body, Body::Clear)
    }

    /// Whether a cache channel keeps it for new subscribers: it is a message of a backend.
    pub fn is_cached(&self) -> bool {
        self.kept_content()
            .is_some_and(|content| content.publisher().is_none())
    }

    /// The message, if this is one that clients can get later.
    pub fn kept_content(&self) -> Option<&Content> {
        self.content()
            .filter(|content| !content.keeping().is_transient)
    }

    /// The publication for a client that was not connected: a transient message becomes a blank.
    pub fn for_later(self: &Arc<Self>) -> Arc<Self> {
        match (self.content(), self.kept_content()) {
            (Some(_), None) => Arc::new(self.blank()),
            _ => Arc::clone(self),
        }
    }

    /// The publication, with a change of connections that is one of users, or is none.
    #[must_use]
    pub fn of_users(&self, is_of_users: bool) -> Self {
        let mut all = self.clone();
        match &mut all.body {
            Body::Member(Change::Came { is_first, .. }) => *is_first = is_of_users,
            Body::Member(Change::Went { is_last, .. }) => *is_last = is_of_users,
            _ => {}
        }
        all
    }

    /// The same offset without content.
    #[must_use]
    pub fn blank(&self) -> Self {
        Self {
            body: Body::Blank,
            ..*self
        }
    }

    /// Size, for the byte limits of histories and logs.
    pub fn bytes(&self) -> usize {
        /// The struct, the headers of its two shared texts, and its slot in a ring.
        const OVERHEAD: usize = 128;
        const { assert!(size_of::<Self>() <= 80) };
        OVERHEAD
            + match &self.body {
                Body::Message(content) => content.bytes(),
                Body::Member(change) => change.bytes(),
                Body::Branch(_) => size_of::<Epoch>(),
                Body::Disconnect | Body::Echo(_) | Body::Clear | Body::Blank => 0,
            }
    }
}
