//! A step of a channel that concerns all its subscribers. It is encoded at most once per
//! [`Encoding`], by the first worker that needs it, and the workers share the bytes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use proto::channel::{CACHE_AGE, ChannelKey, ChannelKind};
use proto::id::ConnectionId;
use proto::namespace::Slow;
use proto::position::{Epoch, Gap, Position};
use proto::presence::{Change, User};
use proto::publication::{Body, Publication};
use proto::rules::ChannelRules;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use crate::protocol;
use crate::protocol::{CloseReason, Encoded, Encoding};
use crate::retained::Retained;

/// The bytes of one [place](Broadcast::places) in a queue.
pub(crate) const PLACE_BYTES: usize = 2_048;

pub use proto::content::ORDER;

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
    keeps: RetainedChange,
    /// Whether the subscribers are the connections of one user, and clients that watch the user.
    is_of_user: bool,
    ends_user: Option<CloseReason>,
    has_history: bool,
    slow: Slow,
    encodings: [OnceLock<Encoded>; Encoding::COUNT],
}

/// How one subscription receives broadcasts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct View {
    /// Their form.
    pub encoding: Encoding,
    /// Whether the session of the client chooses the bytes.
    pub is_filtered: bool,
}

/// How a step changes the retained publication of a cache channel.
#[derive(Debug, Clone, Default)]
pub enum RetainedChange {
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
    /// A step that leads to this position.
    pub fn new(key: ChannelKey, position: Position, content: Content) -> Self {
        Self {
            key,
            content,
            origin: None,
            position,
            keeps: RetainedChange::AsBefore,
            is_of_user: false,
            ends_user: None,
            has_history: true,
            slow: Slow::default(),
            encodings: Default::default(),
        }
    }

    /// A publication of this epoch.
    pub fn publication(key: ChannelKey, epoch: Epoch, publication: Arc<Publication>) -> Self {
        let position = Position {
            epoch,
            offset: publication.offset,
        };
        Self::new(key, position, Content::Publication(publication))
    }

    /// A gap.
    pub fn gap(key: ChannelKey, gap: Gap) -> Self {
        Self::new(key, gap.latest, Content::Gap(gap))
    }

    /// The retained publication of a cache channel.
    pub fn kept(key: ChannelKey, kept: Retained) -> Arc<Self> {
        let broadcast = Self::publication(key, kept.epoch, kept.publication);
        Arc::new(broadcast.keeping(RetainedChange::Itself(kept.since)))
    }

    /// Copies the rules that deliveries need, so that they are not derived for each recipient.
    #[must_use]
    pub fn under(self, rules: &ChannelRules<'_>) -> Self {
        let ends_user = match (&self.content, self.body()) {
            _ if !rules.is_of_user() => None,
            (Content::Gap(_), _) => Some(CloseReason::OrdersMissed),
            (_, Some(Body::Disconnect)) => Some(CloseReason::Terminated),
            (_, Some(Body::Message(content))) if &*content.event == ORDER => {
                protocol::ends_user(content)
            }
            _ => None,
        };
        Self {
            ends_user,
            is_of_user: rules.is_of_user(),
            has_history: rules.history.publications > 0,
            slow: rules.slow,
            ..self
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

    /// Sets how it changes the retained publication.
    #[must_use]
    pub fn keeping(self, keeps: RetainedChange) -> Self {
        Self { keeps, ..self }
    }

    /// The step in one form.
    pub fn encoded(&self, encoding: Encoding) -> &Encoded {
        self.encodings[encoding.index()].get_or_init(|| {
            let mut encoded = (encoding.encoder().encode)(self);
            if let Encoded::Frame(frame) = &mut encoded
                && self.key.channel.kind() == ChannelKind::Encrypted
            {
                // Ciphertext has no repetitions.
                frame.keep_plain();
            }
            encoded
        })
    }

    /// The step in one form, for callers outside a session. `None`: the encoder has panicked. Only
    /// the first recipient calls the encoder, and with it the guard.
    #[inline]
    pub(crate) fn try_encoded(&self, encoding: Encoding) -> Option<&Encoded> {
        let encode = || catch_unwind(AssertUnwindSafe(|| self.encoded(encoding))).ok();
        self.encodings[encoding.index()].get().or_else(encode)
    }

    /// The uncompressed bytes of a form, if its subscribers receive the step.
    pub fn frame(&self, encoding: Encoding) -> Option<&Bytes> {
        match self.encoded(encoding) {
            Encoded::Frame(frame) => Some(frame.plain()),
            Encoded::Position(_) | Encoded::Nothing | Encoded::Parsed(_) => None,
        }
    }

    /// Stores a form that a shell has computed in place of the encoder. Call it before a worker
    /// receives the broadcast: the first value stays.
    pub fn store(&self, encoding: Encoding, encoded: Encoded) {
        self.encodings[encoding.index()].get_or_init(|| encoded);
    }

    /// The position of the channel after this step.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The places that it takes in a queue: one, and one more for each 2 KiB. A queue of 4,096
    /// places then holds 8 MiB at most.
    pub fn places(&self) -> usize {
        match &self.content {
            Content::Publication(publication) => 1 + publication.bytes() / PLACE_BYTES,
            _ => 1,
        }
    }

    /// How it changes the retained publication.
    pub fn keeps(&self) -> &RetainedChange {
        &self.keeps
    }

    /// Whether it may still be sent to new subscribers.
    pub fn is_kept(&self, now: Timestamp) -> bool {
        matches!(self.keeps, RetainedChange::Itself(since) if now.since(since) < CACHE_AGE)
    }

    /// Whether its channel keeps publications.
    pub fn has_history(&self) -> bool {
        self.has_history
    }

    /// What happens to subscribers that have no room for it.
    pub fn slow(&self) -> Slow {
        self.slow
    }

    /// The body, if the step is a publication.
    pub fn body(&self) -> Option<&Body> {
        match &self.content {
            Content::Publication(publication) => Some(&publication.body),
            Content::Gap(_) | Content::Members { .. } | Content::Count(_) => None,
        }
    }

    /// Why it ends the connections of the user whose channel this is. A gap does only if the whole
    /// gateway has it.
    pub fn ends_user(&self) -> Option<CloseReason> {
        self.ends_user
    }

    /// Whether it is a message for clients. Only those count as deliveries, because each protocol has
    /// other frames for members, counts and gaps.
    pub fn is_message(&self) -> bool {
        matches!(self.body(), Some(Body::Message(_))) && !self.is_silent()
    }

    /// Whether this connection does not receive it.
    pub fn excludes(&self, connection: ConnectionId) -> bool {
        matches!(self.body(), Some(Body::Message(content)) if content.exclude == Some(connection))
    }

    /// Whether subscribers that follow users, not connections, learn only the new position: the
    /// step only fills an offset, is for watchers, or a user has joined or left with one of
    /// several connections.
    pub fn is_silent(&self) -> bool {
        match self.body() {
            Some(Body::Message(content)) => self.is_of_user && &*content.event == ORDER,
            Some(Body::Member(change)) => {
                self.is_of_user
                    || !change.is_of_users()
                    || self.key.channel.kind().lists_connections()
            }
            Some(
                Body::Disconnect | Body::Branch(_) | Body::Echo(_) | Body::Clear | Body::Blank,
            ) => true,
            None => self.is_of_user && matches!(self.content, Content::Members { .. }),
        }
    }

    /// In the channel of a user: whether the user is online now, if that has changed.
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

    /// Whether it has only joins or leaves of a room, which [some roles](crate::hub::Role::gets_changes) receive.
    pub fn is_about_members(&self) -> bool {
        !self.is_of_user && (self.changes_members() || matches!(self.body(), Some(Body::Member(_))))
    }

    /// Whether it changes the member list without being a publication.
    pub fn changes_members(&self) -> bool {
        matches!(self.content, Content::Members { .. })
    }
}
