//! Facts about histories: pages, rewinds and clearing.

use proto::position::Position;

use super::{Channel, Connection, RequestNumber};

/// A fact about the history of one channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryFact {
    /// The subscription that follows asks for earlier messages.
    Rewinds(Connection),
    /// A message of the page that follows.
    Message(Position, RequestNumber),
    /// A gateway has received a page.
    Page(Page),
    /// An owner has cleared the messages up to this position.
    Cleared(Position),
    /// The backend has received the answer to its request to clear.
    ClearAnswered(Position),
    /// The gateway with this number has passed the clearing entry to its workers.
    ClearDelivered(u8, Position),
}

/// A page without its messages. A border lies behind the entry with its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    /// The length of the trace when the page was requested.
    pub requested_at: usize,
    pub is_forward: bool,
    /// The border at which the page should begin. `None`: at an end of the history.
    pub start: Option<Position>,
    /// The border at which the next page begins.
    pub next: Option<Position>,
    /// The position of the channel.
    pub head: Position,
    /// It announces a gap, or was limited by an age.
    pub is_partial: bool,
}

impl HistoryFact {
    /// The fact for the trace.
    pub fn of(self, channel: Channel) -> super::Fact {
        super::Fact::History(channel, self)
    }

    pub(super) fn map_positions(&mut self, map: impl Fn(Position) -> Position) {
        match self {
            Self::Message(position, _)
            | Self::Cleared(position)
            | Self::ClearAnswered(position)
            | Self::ClearDelivered(_, position) => *position = map(*position),
            Self::Page(page) => {
                page.start = page.start.map(&map);
                page.next = page.next.map(&map);
                page.head = map(page.head);
            }
            Self::Rewinds(_) => {}
        }
    }
}
