//! Finds the message that an operator means in the history of its channel, page by page.

use std::ops::ControlFlow::{self, Break, Continue};
use std::str::FromStr;

use proto::channel::{ChannelKey, ChannelKind};
use proto::id::ConnectionId;
use proto::message::{HistoryPage, PAGE_MESSAGES_MAX, Read, ReadFrom};
use proto::position::{Epoch, Offset, Position};
use serde::{Deserialize, Serialize};

/// Most pages of one search.
const PAGES_MAX: u32 = 32;

/// Which message an operator means. Times are milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    Latest,
    /// Without an epoch, it is in the present one.
    Position(Option<Epoch>, Offset),
    Nearest {
        at: u64,
        within: u64,
    },
}

/// What is known of a message. If the history does not have it, that is what the operator has given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub position: Option<Position>,
    pub at: Option<u64>,
    /// `None`: it is not in the history.
    pub event: Option<String>,
    pub excluded: Option<ConnectionId>,
}

/// The result of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Located {
    Possible(Target),
    /// The present state of the channel has no such message.
    Absent {
        head: Position,
        /// Whether it could be in an earlier state of the channel, if there was one.
        may_be_earlier: bool,
    },
    /// Why the history could not be read.
    Unreadable(String),
}

/// A search that goes from newer messages to older ones.
#[derive(Debug)]
pub struct Search {
    key: ChannelKey,
    wanted: Wanted,
    from: ReadFrom,
    pages: u32,
    /// The oldest message after the wanted time.
    newer: Option<Target>,
}

impl Search {
    pub fn new(key: ChannelKey, wanted: Wanted) -> Self {
        Self {
            key,
            wanted,
            from: ReadFrom::Newest,
            pages: 0,
            newer: None,
        }
    }

    /// The next question for the owner.
    pub fn read(&self) -> Read {
        let limit = match self.wanted {
            Wanted::Nearest { .. } => PAGE_MESSAGES_MAX,
            Wanted::Latest | Wanted::Position(..) => 1,
        };
        Read {
            key: self.key.clone(),
            from: self.from,
            limit,
        }
    }

    /// Takes the answer to [`Self::read`].
    pub fn receive(&mut self, page: &HistoryPage) -> ControlFlow<Located> {
        self.pages += 1;
        let head = page.position;
        let absent = |may_be_earlier| Located::Absent {
            head,
            may_be_earlier,
        };
        let bare = |position| Target {
            position: Some(position),
            ..Target::default()
        };
        Break(match (self.wanted, newest_first(page).next()) {
            (Wanted::Nearest { at, within }, _) => return self.nearest(page, at, within),
            (Wanted::Latest, Some(message)) => Located::Possible(message),
            (Wanted::Latest, None)
                if head.offset == Offset::ZERO || self.lacks_no_message(page) =>
            {
                absent(true)
            }
            (Wanted::Latest, None) => Located::Possible(bare(head)),
            (Wanted::Position(epoch, offset), message) => {
                let position = Position {
                    epoch: epoch.unwrap_or(head.epoch),
                    offset,
                };
                if position.epoch == head.epoch && offset > head.offset {
                    return Break(absent(epoch.is_none()));
                }
                if self.pages == 1 {
                    let offset = Offset(offset.0.saturating_add(1));
                    self.from = ReadFrom::Before(Position { offset, ..position });
                    return Continue(());
                }
                let message = message.filter(|message| message.offset() == Some(offset));
                Located::Possible(message.unwrap_or_else(|| bare(position)))
            }
        })
    }

    fn nearest(&mut self, page: &HistoryPage, at: u64, within: u64) -> ControlFlow<Located> {
        let mut older = None;
        for message in newest_first(page) {
            if message.at <= Some(at) {
                older = Some(message);
                break;
            }
            self.newer = Some(message);
        }
        if let (None, Some(next), true) = (&older, page.next, self.pages < PAGES_MAX) {
            self.from = ReadFrom::Before(next);
            return Continue(());
        }
        let head = page.position;
        let low = older.as_ref().and_then(Target::offset).unwrap_or_default();
        let high = self
            .newer
            .as_ref()
            .and_then(Target::offset)
            .unwrap_or(head.offset.next());
        let is_complete = low.next() == high
            || self.lacks_no_message(page)
            || older.is_some() && self.has_members();
        let distance = |message: &Target| message.at.map_or(u64::MAX, |its| its.abs_diff(at));
        let nearest = older
            .iter()
            .chain(&self.newer)
            .min_by_key(|message| distance(message));
        Break(
            match nearest.filter(|message| distance(message) <= within) {
                // Otherwise a nearer message may have left the history.
                Some(message) if is_complete || older.is_some() => {
                    Located::Possible(message.clone())
                }
                None if is_complete => Located::Absent {
                    head,
                    may_be_earlier: older.is_none(),
                },
                _ => Located::Possible(Target {
                    at: Some(at),
                    ..Target::default()
                }),
            },
        )
    }

    /// Whether the page reaches the first offset, and changes of members explain its unused offsets.
    /// In other channels, these may be messages that were not kept.
    fn lacks_no_message(&self, page: &HistoryPage) -> bool {
        self.has_members() && page.next.is_none() && page.gap.is_none()
    }

    fn has_members(&self) -> bool {
        matches!(
            self.key.channel.kind(),
            ChannelKind::Presence | ChannelKind::User
        )
    }
}

impl Target {
    fn offset(&self) -> Option<Offset> {
        self.position.map(|position| position.offset)
    }
}

impl FromStr for Wanted {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text.parse::<Position>(), text.parse()) {
            (Ok(Position { epoch, offset }), _) if offset > Offset::ZERO => {
                Ok(Self::Position(Some(epoch), offset))
            }
            (_, Ok(offset @ 1..)) => Ok(Self::Position(None, Offset(offset))),
            _ => Err("expected an offset from 1, or a position such as 0123456789abcdef-7"),
        }
    }
}

fn newest_first(page: &HistoryPage) -> impl Iterator<Item = Target> {
    page.iter().rev().filter_map(|(position, publication)| {
        let content = publication.content()?;
        Some(Target {
            position: Some(position),
            at: Some(publication.accepted_at.millis()).filter(|at| *at > 0),
            event: Some(content.event.to_string()),
            excluded: content.exclude,
        })
    })
}
