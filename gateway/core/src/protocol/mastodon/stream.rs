//! Streams: their scopes, their parameters and their channels.

use proto::channel::ChannelName;
use proto::mastodon::channel;
use serde_json::{Value, json};

use super::request::Parameters;
use super::{AccountId, Refusal, Viewer, tag};

/// All streams of Mastodon.
pub const NAMES: [&str; 12] = [
    "user",
    "user:notification",
    "list",
    "direct",
    "public",
    "public:media",
    "public:local",
    "public:local:media",
    "public:remote",
    "public:remote:media",
    "hashtag",
    "hashtag:local",
];
/// The streams that the fork glitch-soc adds: `public` and `public:media`, with the statuses that
/// do not leave the instance.
const FORK_NAMES: [&str; 2] = ["public:allow_local_only", "public:allow_local_only:media"];

/// Longest label. Each event repeats it.
const LABEL_BYTES_MAX: usize = 512;

/// A stream of one client.
#[derive(Debug)]
pub struct Stream {
    pub name: &'static str,
    /// The `stream` of its events, as JSON, in the spelling of the client.
    pub(super) label: Box<str>,
    /// They identify the stream.
    pub(super) channels: (ChannelName, Option<ChannelName>),
    /// The stream begins when the database has answered this.
    pub question: Option<Question>,
    pub(super) hidden: Hidden,
    /// Whether it has the statuses that glitch-soc marks with `local_only`.
    pub(super) allows_local_only: bool,
}

/// What the database decides about a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Question {
    /// Which of the feeds of this kind are disabled: `live` or `topic`.
    Feeds(&'static str),
    /// Whether an account owns a list.
    List(AccountId, i64),
}

impl Question {
    /// The memory of a query while it waits for the database.
    pub const QUERY_BYTES: usize = 10 * 1_024;

    /// The memory that the question takes for its client. All clients share a query about feeds.
    pub(super) fn bytes(self) -> usize {
        match self {
            Self::Feeds(_) => 0,
            Self::List(..) => Self::QUERY_BYTES,
        }
    }
}

/// The statuses that the instance keeps out of a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hidden {
    pub local: bool,
    pub remote: bool,
}

/// The answer to a [`Question`].
pub type Answer = Result<Hidden, Refusal>;

/// Checks the scopes of a token, even for a stream that does not exist.
///
/// # Errors
/// They do not suffice.
pub fn check_scope(viewer: &Viewer, name: &str) -> Result<(), Refusal> {
    let scope = if name == "user:notification" {
        "read:notifications"
    } else {
        "read:statuses"
    };
    viewer.may(scope).then_some(()).ok_or(Refusal::new(
        401,
        "Access token does not have the required scopes",
    ))
}

impl Stream {
    /// # Errors
    /// The name or a parameter is not valid.
    pub fn new(viewer: &Viewer, name: &str, parameters: &Parameters) -> Result<Self, Refusal> {
        let name = NAMES
            .into_iter()
            .chain(FORK_NAMES)
            .find(|known| *known == name)
            .ok_or(Refusal::new(400, "Unknown stream type"))?;
        let (account, mut label) = (viewer.account, json!([name]));
        let notifications = format!("{account}:notifications");
        let feeds = |kind| (!viewer.views_feeds).then_some(Question::Feeds(kind));
        let (first, second, question) = match name {
            "user" => (
                account.to_string(),
                viewer.may("read:notifications").then_some(notifications),
                None,
            ),
            "user:notification" => (notifications, None, None),
            "direct" => (format!("direct:{account}"), None, None),
            "list" => {
                let given = parameters
                    .get("list")
                    .ok_or(Refusal::new(400, "Missing list name parameter"))?;
                let text = given
                    .as_str()
                    .map_or_else(|| given.to_string(), String::from);
                let id = text.trim().parse().map_err(|_| Refusal::FOREIGN_LIST)?;
                label = json!([name, given]);
                (
                    format!("list:{text}"),
                    None,
                    Some(Question::List(account, id)),
                )
            }
            "hashtag" | "hashtag:local" => {
                let given: &Value = parameters
                    .get("tag")
                    .ok_or(Refusal::new(400, "Missing tag name parameter"))?;
                let forms = tag::forms(given.as_str().ok_or(Refusal::UNEXPECTED)?);
                let [first, second] =
                    forms.map(|tag| name.replace("hashtag", &format!("hashtag:{tag}")));
                let second = (second != first).then_some(second);
                label = json!([name, given]);
                (first, second, feeds("topic"))
            }
            public => (public.replace(":allow_local_only", ""), None, feeds("live")),
        };
        let label: Box<str> = label.to_string().into();
        let first = channel(&first)
            .filter(|_| label.len() <= LABEL_BYTES_MAX)
            .ok_or(Refusal::new(400, "Parameter is too long"))?;
        let channels = (first, second.and_then(|name| channel(&name)));
        Ok(Self {
            name,
            label,
            channels,
            question,
            hidden: Hidden::default(),
            allows_local_only: match name {
                "public" | "public:media" => parameters.is_on("allow_local_only"),
                "public:remote" | "public:remote:media" => false,
                _ => true,
            },
        })
    }

    /// The database has allowed the stream.
    pub fn allow(&mut self, hidden: Hidden) {
        (self.question, self.hidden) = (None, hidden);
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &ChannelName> {
        std::iter::once(&self.channels.0).chain(&self.channels.1)
    }

    pub(super) fn receives(&self, channel: &ChannelName) -> bool {
        self.question.is_none() && self.channels().any(|own| own == channel)
    }
}
