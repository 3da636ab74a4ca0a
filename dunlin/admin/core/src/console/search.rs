//! Finds the message that an operator means in the history of its channel, page by page.

use std::ops::ControlFlow::{self, Break, Continue};
use std::str::FromStr;

use proto::app::App;
use proto::channel::{ChannelKey, ChannelKind};
use proto::id::ConnectionId;
use proto::inspection::{Excerpt, OwnerEvent};
use proto::message::{HistoryPage, PAGE_MESSAGES_MAX, Read, ReadFrom};
use proto::position::{Offset, Position};
use serde::{Deserialize, Serialize};

use super::{PUBLISHING_MS, SKEW_MS};
use crate::wire::admin_request::Wanted;

/// Gateways set the times of messages, so a later message can have an earlier time, by this much.
const DISORDER_MS: u64 = SKEW_MS + PUBLISHING_MS;
/// Most pages of one search.
const PAGES_MAX: u32 = 32;

/// What is known of a message. If the history does not have it, that is what the operator has given.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub position: Option<Position>,
    pub at: Option<u64>,
    /// `None`: it is not in the history.
    pub event: Option<String>,
    pub excluded: Option<ConnectionId>,
    /// Without a position: it was not published after this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_after: Option<Position>,
    /// Whether its position may be that of a join or a leave.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_change: bool,
    /// Whether the history has never had it, which an earlier message there proves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped: bool,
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
    /// The oldest message that is certainly after those that may be meant.
    newer: Option<Position>,
    /// The messages before it that were read, until `older`.
    read: u64,
    /// The newest message that is certainly before them.
    older: Option<Offset>,
    nearest: Option<Target>,
    /// Whether one of them has the wanted time, or an earlier one.
    has_reached: bool,
    may_have_members: bool,
    /// The latest entries at the owner, the latest first.
    latest: Vec<Excerpt>,
}

impl Search {
    /// `app` is `None` for Mastodon. `latest`: the excerpts of the owner, read before the first page.
    /// Unlike pages, they show what is no message, and messages that are not kept.
    pub fn new(app: Option<&App>, key: ChannelKey, wanted: Wanted, latest: Vec<Excerpt>) -> Self {
        Self {
            // A token or a proxy can turn presence on for any channel of Centrifuge.
            may_have_members: is_for_members(&key)
                || app.is_some_and(|app| app.centrifugo().is_some()),
            latest,
            key,
            wanted,
            from: ReadFrom::Newest,
            pages: 0,
            newer: None,
            read: 0,
            older: None,
            nearest: None,
            has_reached: false,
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
        Break(match (self.wanted, newest_first(page).next()) {
            (Wanted::Nearest { at, within }, _) => return self.nearest(page, at, within),
            (Wanted::Latest, kept) => {
                let mut unkept = self.latest.iter().filter(|entry| is_message(entry));
                let kept_offset = kept.as_ref().and_then(Target::offset);
                let later = unkept
                    .next()
                    .filter(|entry| Some(entry.offset) > kept_offset);
                match (
                    later.and_then(|entry| self.position_of(entry.offset, head)),
                    kept,
                ) {
                    (Some(position), kept) => Located::Possible(Target {
                        is_skipped: kept.is_some(),
                        ..self.not_kept(position, head)
                    }),
                    (None, Some(message)) => Located::Possible(message),
                    _ if head.offset == Offset::ZERO || self.lacks_no_message(page) => absent(true),
                    _ => Located::Possible(self.not_kept(head, head)),
                }
            }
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
                let is_skipped = message.is_some();
                let message = message.filter(|message| message.offset() == Some(offset));
                match self.entry(offset).filter(|_| position.epoch == head.epoch) {
                    Some(entry) if entry.made.is_some() => absent(false),
                    _ => Located::Possible(message.unwrap_or_else(|| Target {
                        is_skipped,
                        ..self.not_kept(position, head)
                    })),
                }
            }
        })
    }

    fn nearest(&mut self, page: &HistoryPage, at: u64, within: u64) -> ControlFlow<Located> {
        let distance = |message: &Target| message.at.map_or(u64::MAX, |its| its.abs_diff(at));
        for message in newest_first(page) {
            let reach = self.nearest.as_ref().map_or(within, distance);
            self.has_reached |= message.at <= Some(at);
            let is_older = message.at < Some(at.saturating_sub(reach + DISORDER_MS));
            if is_older {
                if let Some(nearest) = self.nearest.take() {
                    return Break(Located::Possible(nearest));
                }
                // Its gateway may have had a wrong clock, so the search goes on.
                self.older = self.older.or(message.offset());
                continue;
            }
            // The messages that seemed older are not counted, so they leave a hole.
            self.older = None;
            self.read += 1;
            if message.at > Some(at.saturating_add(within + DISORDER_MS)) {
                (self.newer, self.read) = (message.position, 0);
            } else if distance(&message) <= reach {
                self.nearest = Some(message);
            }
        }
        if let Some(next) = page.next.filter(|_| self.pages < PAGES_MAX) {
            self.from = ReadFrom::Before(next);
            return Continue(());
        }
        let older = self.older;
        let head = page.position;
        let high = self.newer.map_or(head.offset.next(), |newer| newer.offset);
        let is_complete = older.unwrap_or_default().0 + self.read + 1 == high.0
            || self.lacks_no_message(page)
            || older.is_some() && is_for_members(&self.key);
        Break(match self.nearest.take() {
            // Otherwise a nearer message may have left the history.
            Some(message) if is_complete || self.has_reached => Located::Possible(message),
            None if is_complete => Located::Absent {
                head,
                may_be_earlier: older.is_none(),
            },
            _ => Located::Possible(Target {
                at: Some(at),
                not_after: Some(self.newer.unwrap_or(head)),
                ..Target::default()
            }),
        })
    }

    /// Whether the page reaches the first offset, and changes of members explain its unused offsets.
    /// They may also be messages that were not kept, unless the name or the excerpts rule that out.
    fn lacks_no_message(&self, page: &HistoryPage) -> bool {
        let changes = self.latest.iter().filter(|entry| entry.made.is_some());
        changes.count() as u64 == page.position.offset.0
            || is_for_members(&self.key) && page.next.is_none() && page.gap.is_none()
    }

    fn entry(&self, offset: Offset) -> Option<&Excerpt> {
        self.latest.iter().find(|entry| entry.offset == offset)
    }

    /// The position of an excerpt, if it is certainly in the present epoch.
    fn position_of(&self, offset: Offset, head: Position) -> Option<Position> {
        let mut later = self.latest.iter().filter(|entry| entry.offset > offset);
        let is_branch = |entry: &Excerpt| matches!(entry.made, Some((_, OwnerEvent::Branched)));
        (offset <= head.offset && !later.any(is_branch)).then_some(Position { offset, ..head })
    }

    /// What is known of an entry that no page has.
    fn not_kept(&self, position: Position, head: Position) -> Target {
        let message = self.entry(position.offset).filter(|entry| {
            is_message(entry) && self.position_of(entry.offset, head) == Some(position)
        });
        Target {
            position: Some(position),
            at: message.map(|entry| entry.accepted_at.millis()),
            may_be_change: self.may_have_members && message.is_none(),
            ..Target::default()
        }
    }
}

pub(super) fn is_for_members(key: &ChannelKey) -> bool {
    matches!(
        key.channel.kind(),
        ChannelKind::Presence | ChannelKind::User
    )
}

/// A message whose content is gone looks like a clearing, so it does not count.
fn is_message(entry: &Excerpt) -> bool {
    entry.made.is_none() && entry.accepted_at.0 > 0 && (entry.bytes > 0 || !entry.event.is_empty())
}

impl Located {
    /// Adds the time that the operator knows for a message, if the history does not have it.
    pub fn published_at(self, at: u64) -> Self {
        match self {
            Self::Possible(target) if target.at.is_none() => Self::Possible(Target {
                at: Some(at),
                may_be_change: false,
                ..target
            }),
            other => other,
        }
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
            ..Target::default()
        })
    })
}
