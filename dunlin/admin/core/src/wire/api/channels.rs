//! The list of channels, their members and histories, and test events.

use std::fmt;
use std::str::FromStr;

use proto::channel::{Alphabet, ChannelKey, ChannelKind, ChannelName};
use proto::content::{Payload, Tags};
use proto::message::HistoryPage;
use proto::position::{GapReason, Position};
use proto::shard::ShardId;
use proto::surrogates;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::wire::api::plan::Plan;

/// Rows of a page without the parameter `limit`.
pub const LIMIT_DEFAULT: usize = 100;
/// Most rows of a page.
pub const LIMIT_MAX: usize = 1_000;
/// A page of a history ends after this many bytes of content.
const PAGE_BYTES: usize = 1_024 * 1_024;

/// `GET /admin/channels`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelList {
    pub channels: Vec<ListedChannel>,
    /// The value of `after` for the next page.
    pub next: Option<String>,
    /// False while an owner that has just changed may lack channels.
    pub complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedChannel {
    pub name: ChannelName,
    pub users: u32,
    /// `null` if a gateway has not answered, and the app has no `subscription_count`.
    pub subscribers: Option<u32>,
}

/// The last channel of a page. Pages follow the order of shards, so that one page does not need
/// all channels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListCursor(pub ShardId, pub ChannelName);

impl fmt::Display for ListCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.0, self.1)
    }
}

impl FromStr for ListCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let cursor = text.split_once(':').and_then(|(shard, name)| {
            let name = ChannelName::new(name, Alphabet::Wide).ok()?;
            Some(Self(ShardId(shard.parse().ok()?), name))
        });
        cursor.ok_or("expected `next` of the previous page")
    }
}

/// `GET /admin/channel/members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberList {
    pub members: Vec<ListedMember>,
    /// The members of all pages.
    pub count: u32,
    /// The value of `after` for the next page.
    pub next: Option<String>,
    /// False while an owner that has just changed may lack members.
    pub complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedMember {
    pub user: String,
    /// `null` in a channel whose members are users.
    pub connection: Option<String>,
    pub info: Option<String>,
}

impl MemberList {
    /// The first `limit` members of an owner's page. `has_more`: the owner has further pages.
    #[must_use]
    pub fn cut(mut self, limit: usize, has_more: bool) -> Self {
        let has_more = has_more || self.members.len() > limit;
        self.members.truncate(limit);
        let last = self.members.last().filter(|_| has_more);
        self.next = last.map(|last| last.connection.as_ref().unwrap_or(&last.user).clone());
        self
    }
}

/// `GET /admin/channel/history`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// The newest first.
    pub messages: Vec<Message>,
    /// `null`: the channel has no state.
    pub position: Option<String>,
    /// The messages that were compared for this page.
    pub searched: u64,
    /// The value of `before` for the next page.
    pub next: Option<String>,
    /// Why older messages are not available.
    pub gap: Option<GapReason>,
}

/// `data`, `user` and `tags` are `null` without the scope `content:read`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Message {
    pub position: String,
    pub offset: u64,
    /// Milliseconds since 1970.
    pub at: u64,
    pub event: String,
    pub bytes: usize,
    pub data: Option<String>,
    pub is_base64: bool,
    /// The user whose client has published it.
    pub user: Option<String>,
    pub tags: Option<Tags>,
}

/// A request for one page of a history, and how far its search has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySearch {
    pub key: ChannelKey,
    /// A part of the event, the data, the user or a tag, in any case.
    pub text: Option<String>,
    pub event: Option<String>,
    pub before: Option<Position>,
    pub limit: usize,
    pub shows_content: bool,
    /// Bytes of content that have been found.
    #[serde(skip)]
    pub bytes: usize,
}

impl HistorySearch {
    /// Adds the matches of the owner's page, and moves `before`. Returns whether to read on.
    pub fn add(&mut self, page: &HistoryPage, found: &mut History) -> bool {
        let wanted = self.text.as_deref().map(str::to_lowercase);
        (found.position, found.gap) = (Some(page.position.to_string()), page.gap);
        for (position, publication) in page.iter().rev() {
            if found.messages.len() >= self.limit || self.bytes >= PAGE_BYTES {
                (found.next, found.gap) = (self.before.map(|at| at.to_string()), None);
                return false;
            }
            self.before = Some(position);
            let Some(content) = publication.content() else {
                continue;
            };
            found.searched += 1;
            let data = String::from_utf8_lossy(content.data.as_bytes());
            let user = content.user().map(|user| &**user);
            let tags = content.tags().iter();
            let tags = tags.flat_map(|(name, value)| [&**name, &**value]);
            let mut parts = [&*content.event, &*data]
                .into_iter()
                .chain(user)
                .chain(tags);
            let contains = |text: &String| parts.any(|part| part.to_lowercase().contains(text));
            let is_event = |event: &str| event == &*content.event;
            if !self.event.as_deref().is_none_or(is_event) || !wanted.as_ref().is_none_or(contains)
            {
                continue;
            }
            let shown = self.shows_content.then_some(content);
            self.bytes += shown.map_or(0, |content| content.bytes());
            found.messages.push(Message {
                position: position.to_string(),
                offset: position.offset.0,
                at: publication.accepted_at.0 / 1_000,
                event: content.event.to_string(),
                bytes: content.data.as_bytes().len(),
                data: shown
                    .map(|content| surrogates::replaced(&content.data.to_text()).into_owned()),
                is_base64: matches!(content.data, Payload::Binary(_)),
                user: shown.and(user).map(str::to_owned),
                tags: shown.map(|content| content.tags().clone()),
            });
        }
        (self.before, found.next) = (page.next, page.next.map(|at| at.to_string()));
        page.next.is_some()
    }
}

/// Where a test event is in its channel.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Receipt {
    pub offset: u64,
    pub position: String,
}

/// A message that an operator publishes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TestEvent {
    pub key: ChannelKey,
    pub event: String,
    pub data: String,
}

impl TestEvent {
    /// Most bytes of data. With all escapes, the event still fits into a message of the bus.
    pub const DATA_BYTES_MAX: usize = 64 * 1_024;

    /// The plan. It does not expire, because it depends on no state.
    pub fn plan(&self) -> Plan {
        let Self { key, event, .. } = self;
        let mut says = vec![
            format!(
                "All subscribers of {} in app {} get the event {event}.",
                key.channel, key.app
            ),
            "They cannot tell it from an event of your backend, and it enters the history.".into(),
        ];
        if key.channel.kind() == ChannelKind::Encrypted {
            says.push(
                "The channel is encrypted: clients drop data that you have not encrypted.".into(),
            );
        }
        Plan::of(Ok(says), self)
    }
}
