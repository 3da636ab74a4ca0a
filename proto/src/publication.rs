//! One message in a channel.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::ConnectionId;
use crate::position::{Epoch, Offset};
use crate::presence::{Change, Mark};
use crate::time::UnixTime;

/// Longest event name, in bytes.
pub const EVENT_BYTES_MAX: usize = 200;

/// The event that closes all connections of a user, published in the channel of the user.
/// Applications cannot publish it: names that begin with `dunlin:` are reserved.
pub const TERMINATE: &str = "dunlin:terminate";

/// One message with its offset. History, links and replies share it, and nothing changes it
/// after the owner has assigned the offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    /// Its offset in the epoch of the channel.
    pub offset: Offset,
    /// The name of the event.
    pub event: Arc<str>,
    /// The payload as the publisher sent it, except for lone [surrogates](crate::surrogates).
    pub data: Arc<str>,
    /// The connection that does not receive it: the publisher's own.
    pub exclude: Option<ConnectionId>,
    /// When a gateway accepted it, for latency metrics.
    pub accepted_at: UnixTime,
    /// Its relation to presence or to the epoch, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Box<Mark>>,
}

impl Publication {
    /// The change of the roster, if this is one.
    pub fn change(&self) -> Option<&Change> {
        match self.mark.as_deref() {
            Some(Mark::Change(change)) => Some(change),
            Some(Mark::By(_) | Mark::Branch(_)) | None => None,
        }
    }

    /// The id of the publishing user, if known.
    pub fn by(&self) -> Option<&Arc<str>> {
        match self.mark.as_deref() {
            Some(Mark::By(user)) => Some(user),
            Some(Mark::Change(_) | Mark::Branch(_)) | None => None,
        }
    }

    /// The previous epoch, if a new one continues it from this entry on.
    pub fn branch(&self) -> Option<Epoch> {
        match self.mark.as_deref() {
            Some(Mark::Branch(previous)) => Some(*previous),
            Some(Mark::Change(_) | Mark::By(_)) | None => None,
        }
    }

    /// Whether clients receive nothing for it, so that it only occupies an offset. Every
    /// message has an event name.
    pub fn is_blank(&self) -> bool {
        self.event.is_empty() && self.change().is_none()
    }

    /// Whether it closes the connections that receive it: see [`TERMINATE`].
    pub fn is_end(&self) -> bool {
        &*self.event == TERMINATE
    }

    /// Whether a cache channel keeps it for new subscribers. Only publications of backends
    /// are kept, not those of clients.
    pub fn is_cached(&self) -> bool {
        !self.event.is_empty() && !self.event.starts_with("client-")
    }

    /// The publication for a watcher of users: a change of connections only becomes blank.
    #[must_use]
    pub fn of_users(&self) -> Self {
        let mut all = self.clone();
        if let Some(Mark::Change(change)) = all.mark.as_deref_mut() {
            match change {
                Change::Came { is_first, .. } => *is_first = true,
                Change::Went { is_last, .. } => *is_last = true,
            }
        }
        all
    }

    /// The same offset without content.
    #[must_use]
    pub fn blank(&self) -> Self {
        Self {
            offset: self.offset,
            event: Arc::default(),
            data: Arc::default(),
            exclude: None,
            accepted_at: self.accepted_at,
            mark: None,
        }
    }

    /// Size, for the byte limits of histories and logs.
    pub fn bytes(&self) -> usize {
        /// The struct, the headers of its two shared texts, and its slot in a ring.
        const OVERHEAD: usize = 128;
        let mark = self.mark.as_ref().map_or(0, |mark| mark.bytes());
        self.event.len() + self.data.len() + mark + OVERHEAD
    }
}
