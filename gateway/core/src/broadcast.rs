//! A step of a channel that concerns all its subscribers. It is encoded at most once per
//! wire format, by the first worker that needs it, and the workers share the bytes.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use proto::channel::{CACHE_AGE, ChannelKey, ChannelKind};
use proto::position::{Epoch, Gap, Position};
use proto::presence::{Change, User};
use proto::publication::Body;
use proto::publication::Publication;
use proto::shard::{Fence, ShardId};
use proto::surrogates;
use proto::time::Timestamp;

use crate::protocol::mastodon::message::Message;
use crate::protocol::{Frame, Protocol, pusher, sse};
use crate::retained::Kept;
use crate::watchlist::News;
use crate::websocket;

/// A step of a channel, and its encodings.
#[derive(Debug)]
pub struct Broadcast {
    /// The channel.
    pub key: ChannelKey,
    /// The step.
    pub content: Content,
    /// The shard whose owner receives the number of deliveries, and the fence of the
    /// publication.
    pub origin: Option<(ShardId, Fence)>,
    position: Position,
    keeps: Keeps,
    /// Whether it ends the connections that receive it.
    pub is_end: bool,
    /// By protocol: the frame without and with the position.
    frames: [[OnceLock<Bytes>; 2]; Protocol::COUNT],
    event_stream: OnceLock<Bytes>,
    body: OnceLock<Bytes>,
    envelope: OnceLock<Bytes>,
    mastodon: OnceLock<Box<Message>>,
}

/// How a step changes the retained publication of a cache channel.
#[derive(Debug, Clone, Default)]
pub enum Keeps {
    /// It does not change it.
    #[default]
    AsBefore,
    /// This publication is retained, since this time.
    Itself(Timestamp),
    /// Another publication is retained, or none.
    Other(Option<Arc<Broadcast>>),
}

/// The kinds of steps.
#[derive(Debug)]
pub enum Content {
    /// A publication.
    Publication(Arc<Publication>),
    /// Publications before the next one are no longer available.
    Gap(Gap),
    /// Users have joined and left, and there is no publication about it.
    Members {
        /// The users that have joined.
        came: Vec<User>,
        /// The ids of the users that have left.
        went: Vec<Arc<str>>,
    },
    /// The number of subscribers at all gateways.
    Count(u32),
}

impl Broadcast {
    /// A publication of this epoch.
    pub fn publication(key: ChannelKey, epoch: Epoch, publication: Arc<Publication>) -> Self {
        let position = Position {
            epoch,
            offset: publication.offset,
        };
        let is_end =
            key.channel.kind() == ChannelKind::User && matches!(publication.body, Body::Disconnect);
        Self {
            is_end,
            ..Self::new(key, position, Content::Publication(publication))
        }
    }

    /// The places that it takes in a queue: one, and one more for each 2 KiB. A queue of 4,096
    /// places then holds 8 MiB at most.
    pub fn places(&self) -> usize {
        match &self.content {
            Content::Publication(publication) => 1 + publication.bytes() / 2_048,
            _ => 1,
        }
    }

    /// Sets the shard whose owner receives the number of deliveries.
    #[must_use]
    pub fn from(self, shard: ShardId, fence: Fence) -> Self {
        Self {
            origin: Some((shard, fence)),
            ..self
        }
    }

    /// A gap.
    pub fn gap(key: ChannelKey, gap: Gap) -> Self {
        Self::new(key, gap.latest, Content::Gap(gap))
    }

    /// The retained publication of a cache channel.
    pub fn kept(key: ChannelKey, kept: Kept) -> Arc<Self> {
        let broadcast = Self::publication(key, kept.epoch, kept.publication);
        Arc::new(broadcast.keeping(Keeps::Itself(kept.since)))
    }

    /// Sets how it changes the retained publication.
    #[must_use]
    pub fn keeping(self, keeps: Keeps) -> Self {
        Self { keeps, ..self }
    }

    /// How it changes the retained publication.
    pub fn keeps(&self) -> &Keeps {
        &self.keeps
    }

    /// Whether it may still be sent to new subscribers.
    pub fn is_kept(&self, now: Timestamp) -> bool {
        matches!(self.keeps, Keeps::Itself(since) if now.since(since) < CACHE_AGE)
    }

    /// Users that have joined and left, and the position of the channel.
    pub fn members(
        key: ChannelKey,
        position: Position,
        came: Vec<User>,
        went: Vec<Arc<str>>,
    ) -> Self {
        Self::new(key, position, Content::Members { came, went })
    }

    /// The number of subscribers, and the position of the channel.
    pub fn count(key: ChannelKey, position: Position, count: u32) -> Self {
        Self::new(key, position, Content::Count(count))
    }

    /// Whether ordinary subscribers receive only the new position. This is so for steps for
    /// watchers, for publications that only fill an offset, and if a user has joined or
    /// left with one of several connections.
    pub fn is_silent(&self) -> bool {
        self.is_of_watchers() || self.is_quiet()
    }

    /// Whether it begins an epoch that continues the previous one.
    pub fn is_branch(&self) -> bool {
        matches!(&self.content, Content::Publication(it) if it.branch().is_some())
    }

    fn is_quiet(&self) -> bool {
        match &self.content {
            Content::Publication(publication) => {
                let change = publication.change();
                publication.is_blank()
                    || matches!(publication.body, Body::Disconnect)
                        && self.key.channel.kind() != ChannelKind::User
                    || change.is_some_and(|change| !change.is_of_users())
            }
            Content::Gap(_) | Content::Members { .. } | Content::Count(_) => false,
        }
    }

    /// Whether it is for clients that watch a user. They only receive whether the user is
    /// online.
    fn is_of_watchers(&self) -> bool {
        // This runs for each recipient, so the rare condition comes first.
        self.is_of_members() && self.key.channel.kind() == ChannelKind::User
    }

    /// Whether the user of this channel is online now, if that has changed.
    pub fn is_online(&self) -> Option<bool> {
        match &self.content {
            Content::Publication(publication) => match publication.change()? {
                Change::Came { is_first, .. } => is_first.then_some(true),
                Change::Went { is_last, .. } => is_last.then_some(false),
            },
            Content::Members { came, .. } => Some(!came.is_empty()),
            Content::Gap(_) | Content::Count(_) => None,
        }
    }

    /// Whether event streams do not receive it. They only carry publications.
    pub fn is_for_websockets(&self) -> bool {
        self.is_of_members() || matches!(self.content, Content::Count(_))
    }

    fn is_of_members(&self) -> bool {
        match &self.content {
            Content::Publication(publication) => publication.change().is_some(),
            Content::Members { .. } => true,
            Content::Gap(_) | Content::Count(_) => false,
        }
    }

    fn new(key: ChannelKey, position: Position, content: Content) -> Self {
        Self {
            key,
            content,
            origin: None,
            position,
            keeps: Keeps::AsBefore,
            is_end: false,
            frames: Default::default(),
            event_stream: OnceLock::new(),
            body: OnceLock::new(),
            envelope: OnceLock::new(),
            mastodon: OnceLock::new(),
        }
    }

    /// The position of the channel after this step.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The WebSocket frame of a protocol. `positions`: with the position of a publication, for
    /// clients that can resume.
    pub fn frame(&self, protocol: Protocol, positions: bool) -> &Bytes {
        let positions = positions && matches!(self.content, Content::Publication(_));
        let frame = &self.frames[protocol.index()][usize::from(positions)];
        frame.get_or_init(|| self.encode(protocol, positions))
    }

    fn encode(&self, protocol: Protocol, positions: bool) -> Bytes {
        let channel = &self.key.channel;
        let text = match &self.content {
            Content::Publication(publication) if positions => {
                protocol.publication(channel, publication, Some(self.position))
            }
            _ if self.is_of_watchers() => {
                let user = channel.user().unwrap_or_default();
                let is_online = self.is_online().unwrap_or_default();
                protocol.encode(&Frame::Watched(News::of(user.into(), is_online)))
            }
            Content::Publication(publication) => protocol.publication(channel, publication, None),
            Content::Members { came, went } => {
                let texts = protocol.members(channel, came, went).into_iter();
                return texts
                    .flat_map(|text| websocket::text_frame(&text))
                    .collect();
            }
            Content::Gap(gap) => protocol.encode(&Frame::Gap {
                channel: channel.clone(),
                gap: *gap,
            }),
            Content::Count(count) => protocol.encode(&Frame::Count {
                channel: channel.clone(),
                count: *count,
            }),
        };
        websocket::text_frame(&text)
    }

    /// As a complete block of an event stream with one channel.
    pub fn event_stream(&self) -> &Bytes {
        self.event_stream.get_or_init(|| {
            let mut block = self.block();
            block.push_str(&sse::tail([&Some(self.position)]));
            block.into()
        })
    }

    /// As a block without its end, for streams of several channels: each stream has its own
    /// `id`.
    pub fn body(&self) -> &Bytes {
        self.body.get_or_init(|| self.block().into())
    }

    /// The same with the whole message as data, for streams that have asked for it. The
    /// event alone does not name the channel.
    pub fn envelope(&self) -> &Bytes {
        self.envelope.get_or_init(|| match &self.content {
            Content::Publication(publication) => {
                let message = pusher::publication(&self.key.channel, publication);
                sse::body("message", &message).into()
            }
            Content::Gap(_) | Content::Members { .. } | Content::Count(_) => self.block().into(),
        })
    }

    /// What it means to clients of Mastodon.
    pub fn mastodon(&self) -> &Message {
        self.mastodon.get_or_init(|| {
            Box::new(match &self.content {
                Content::Publication(it) => Message::of(&self.key.channel, it),
                Content::Gap(_) => Message::Lost,
                _ => Message::Nothing,
            })
        })
    }

    /// Sets that, before any worker has the broadcast.
    pub fn set_mastodon(&self, message: Message) {
        self.mastodon.get_or_init(|| Box::new(message));
    }

    fn block(&self) -> String {
        match &self.content {
            Content::Publication(publication) => {
                publication.content().map_or_else(String::new, |content| {
                    sse::body(
                        &content.event,
                        &surrogates::replaced(&content.data.to_text()),
                    )
                })
            }
            Content::Gap(gap) => sse::gap(self.key.channel.as_str(), gap),
            Content::Members { .. } | Content::Count(_) => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::position::Offset;
    use proto::time::UnixTime;

    fn broadcast(event: &str, data: &str) -> Broadcast {
        let publication = Publication {
            offset: Offset(3),
            body: Body::Message(proto::content::Content::new(event, data)),
            accepted_at: UnixTime(0),
        };
        let key = ChannelKey {
            app: "a".parse().unwrap(),
            channel: "room".parse().unwrap(),
        };
        Broadcast::publication(key, Epoch(1), Arc::new(publication))
    }

    #[test]
    fn noncharacters_are_not_mistaken_for_half_a_character() {
        let text = "\u{fdd0}".repeat(4);
        let data = format!(r#""{text}\ud83d""#);
        let broadcast = broadcast(&text, &pusher::surrogates::read(&data).unwrap());
        let json = format!(r#"{{"event":"{text}","channel":"room","data":{data}}}"#);
        let frame = broadcast.frame(Protocol::PUSHER, false);
        assert_eq!(frame[2..], *json.as_bytes());
        assert_eq!(broadcast.envelope(), &format!("data: {json}\n"));
        let block = format!("event: {text}\ndata: {text}\u{fffd}\n");
        assert_eq!(broadcast.body(), &block);
    }

    #[test]
    fn one_publication_in_every_format() {
        let broadcast = broadcast("news", "a\nb");
        let json = r#"{"event":"news","channel":"room","data":"a\nb"}"#;
        let frame = broadcast.frame(Protocol::PUSHER, false);
        assert_eq!(frame[2..], *json.as_bytes());
        assert_eq!(
            broadcast.event_stream(),
            "event: news\ndata: a\ndata: b\nid: 0000000000000001-3\n\n"
        );
        assert_eq!(broadcast.body(), "event: news\ndata: a\ndata: b\n");
        assert_eq!(broadcast.envelope(), &format!("data: {json}\n"));
    }
}
