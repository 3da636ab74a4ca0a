//! What clients receive for a publication. Each frame is encoded once.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::content::Content;
use proto::content::Payload;
use proto::mastodon::{is_shared, is_system};
use proto::publication::Publication;
use serde_json::json;

use super::stream::Stream;
use super::{AccountId, Viewer};
use crate::broadcast::{self, Broadcast};
use crate::protocol::{Encoded, Encoder, Encoding, Opaque, SharedFrame, Transport};
use crate::websocket::text_frame;

/// A [`Message`]. It cannot be replayed, because statuses are filtered when they arrive.
pub(super) const MESSAGE: Encoding = Encoding::named("mastodon");

pub(in crate::protocol) const ENCODERS: &[Encoder] = &[Encoder {
    name: "mastodon",
    encode: parse,
    is_replayable: false,
}];

/// Frames that an event keeps. Further spellings of a hashtag are encoded for each client.
const FRAMES_MAX: usize = 8;

/// How a client receives events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    WebSocket,
    EventStream,
}

impl Format {
    pub(super) fn transport(self) -> Transport {
        match self {
            Self::WebSocket => Transport::WebSocket,
            Self::EventStream => Transport::Stream,
        }
    }

    /// Text as it is written.
    pub fn encode(self, text: &str) -> Bytes {
        match self {
            Self::WebSocket => text_frame(text),
            Self::EventStream => text.to_owned().into(),
        }
    }
}

/// What a publication means.
#[derive(Debug)]
pub enum Message {
    Nothing,
    /// The token or the account is no longer valid.
    Kill,
    /// Events were lost, so the subscribers must reload.
    Lost,
    /// The custom filters of an account have changed.
    FiltersChanged(AccountId),
    /// An event for all subscribers.
    Event(Arc<Event>),
    /// A status that no client receives before an [`Audience`](super::audience::Audience) has
    /// filtered it.
    Unfiltered,
    /// A status, as each account receives it.
    Status {
        is_local: bool,
        is_local_only: bool,
        language: Option<String>,
        events: HashMap<AccountId, Arc<Event>>,
    },
}

/// An event with its frames.
#[derive(Debug)]
pub struct Event {
    name: Arc<str>,
    /// JSON.
    payload: Arc<str>,
    frames: [OnceLock<(Format, Box<str>, SharedFrame)>; FRAMES_MAX],
}

fn parse(broadcast: &Broadcast) -> Encoded {
    Encoded::Parsed(Opaque::new(match &broadcast.content {
        broadcast::Content::Publication(publication) => {
            Message::of(&broadcast.key.channel, publication)
        }
        broadcast::Content::Gap(_) => Message::Lost,
        broadcast::Content::Members { .. } | broadcast::Content::Count(_) => Message::Nothing,
    }))
}

impl Message {
    /// What a broadcast means to clients.
    pub fn of_broadcast(broadcast: &Broadcast) -> &Self {
        match broadcast.encoded(MESSAGE) {
            Encoded::Parsed(parsed) => parsed.get(),
            _ => None,
        }
        .expect("only messages are stored in this encoding")
    }

    /// Stores the filtered message. Call it before a worker receives the broadcast.
    pub fn store_in(self, broadcast: &Broadcast) {
        broadcast.store(MESSAGE, Encoded::Parsed(Opaque::new(self)));
    }

    pub fn of(channel: &ChannelName, publication: &Publication) -> Self {
        let Some(Content {
            event,
            data: Payload::Text(data),
            ..
        }) = publication.content()
        else {
            return Self::Nothing;
        };
        let account = || channel.as_str().rsplit_once("-system.")?.1.parse().ok();
        match (&**event, is_system(channel)) {
            ("kill", true) => Self::Kill,
            ("filters_changed", true) => account().map_or(Self::Nothing, Self::FiltersChanged),
            (_, true) => Self::Nothing,
            _ if ["", "null", "false", "0", "\"\""].contains(&&**data) => Self::Nothing,
            ("update" | "status.update", _) if is_shared(channel) => Self::Unfiltered,
            _ => Self::Event(Event::new(event, Arc::clone(data))),
        }
    }

    pub(super) fn event(&self, viewer: &Viewer, stream: &Stream) -> Option<&Event> {
        match self {
            Self::Event(event) => Some(event),
            Self::Status {
                is_local,
                is_local_only,
                language,
                events,
            } => {
                let is_disabled = if *is_local {
                    stream.hidden.local
                } else {
                    stream.hidden.remote
                };
                let is_hidden = is_disabled || *is_local_only && !stream.allows_local_only;
                let is_read = viewer
                    .languages
                    .as_ref()
                    .is_none_or(|languages| languages.contains(language));
                Some(
                    events
                        .get(&viewer.account)
                        .filter(|_| is_read && !is_hidden)?,
                )
            }
            _ => None,
        }
    }
}

impl Event {
    pub(super) fn new(name: &Arc<str>, payload: Arc<str>) -> Arc<Self> {
        Arc::new(Self {
            name: Arc::clone(name),
            payload,
            frames: Default::default(),
        })
    }

    pub(super) fn frame(&self, format: Format, label: &str) -> Cow<'_, SharedFrame> {
        let label = if format == Format::WebSocket {
            label
        } else {
            ""
        };
        let encode = || SharedFrame::from(self.encode(format, label));
        let mut known = self
            .frames
            .iter()
            .map(|slot| slot.get_or_init(|| (format, label.into(), encode())));
        match known.find(|cached| (cached.0, &*cached.1) == (format, label)) {
            Some((.., frame)) => Cow::Borrowed(frame),
            None => Cow::Owned(encode()),
        }
    }

    fn encode(&self, format: Format, label: &str) -> Bytes {
        let Self { name, payload, .. } = self;
        if format == Format::WebSocket {
            let quoted = payload
                .starts_with(['{', '['])
                .then(|| json!(payload).to_string());
            let (name, payload) = (json!(name), quoted.as_deref().unwrap_or(payload));
            return format.encode(&format!(
                r#"{{"stream":{label},"event":{name},"payload":{payload}}}"#
            ));
        }
        let text = serde_json::from_str::<String>(payload);
        let lines = [
            format!("event: {name}\n"),
            format!("data: {}\n\n", text.as_deref().unwrap_or(payload)),
        ];
        lines.map(|line| format.encode(&line)).concat().into()
    }
}
