//! Pages of the history of a channel. Since format 2.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::position::{Epoch, GapReason, Position};
use crate::publication::Publication;
use crate::shard::Fence;

/// Most messages in one page.
pub const PAGE_MESSAGES_MAX: u16 = 1_000;

/// A question for one page. The owner creates an unknown channel, so that its epoch lasts.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Read {
    /// The channel.
    pub key: ChannelKey,
    /// Where the page begins, and in which direction it grows.
    pub from: ReadFrom,
    /// Most messages. Zero asks only for the position.
    pub limit: u16,
}

/// Which messages a page has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadFrom {
    /// The newest.
    Newest,
    /// The newest that are younger than this number of milliseconds, by the owner's clock.
    Younger(u64),
    /// The newest with lower offsets.
    Before(Position),
    /// The oldest that are kept.
    Oldest,
    /// The oldest with higher offsets.
    After(Position),
    /// The oldest that a subscriber has received since this position, also those that only the repair
    /// log has. Since format 3.
    Delivered(Position),
}

/// The answer to a [`Read`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    /// The owner's fence.
    pub fence: Fence,
    /// The position of the channel.
    pub position: Position,
    /// The messages with their epochs, the oldest first. Other entries are left out.
    pub messages: Vec<(Epoch, Arc<Publication>)>,
    /// Where the next page in the same direction begins. `None`: this is the last one.
    pub next: Option<Position>,
    /// Why the page lacks something that was asked for.
    pub gap: Option<GapReason>,
}

impl HistoryPage {
    /// The messages with their positions.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Position, &Arc<Publication>)> {
        self.messages.iter().map(|(epoch, publication)| {
            let (epoch, offset) = (*epoch, publication.offset);
            (Position { epoch, offset }, publication)
        })
    }
}
