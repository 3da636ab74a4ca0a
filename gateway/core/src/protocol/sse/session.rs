//! One event stream: its channels, its cursor and its timers.

use std::time::Duration;

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::position::Position;
use proto::time::Timestamp;

use super::broadcasts::{BLOCK, BODY, ENVELOPE, is_branch};
use super::{KEEP_ALIVE, POSITION, RETRY_SOON, RETRY_USUAL, body, retry, tail};
use crate::broadcast::Broadcast;
use crate::history::Rewind;
use crate::protocol::{
    Action, Activity, Close, CloseReason, Context, Encoding, Farewell, Notice, Profile, Progress,
    Recover, Session, Subscription,
};

/// After how long without a write a stream receives a comment.
const QUIET_MAX: Duration = Duration::from_secs(25);

/// What a client has asked for, and may receive.
#[derive(Debug)]
pub struct Request {
    /// The channels, ordered by name.
    pub channels: Vec<ChannelName>,
    /// For each channel the position from which the client resumes.
    pub cursor: Vec<Option<Position>>,
    /// What it first receives of the channels without a position.
    pub rewind: Option<Rewind>,
    /// The channels in which it may not resume.
    pub forbidden: Vec<ChannelName>,
    /// The channel of its token's user. The stream receives nothing from there, but the backend can
    /// end it.
    pub user: Option<ChannelName>,
    /// Whether the data is the whole message, and not only its payload.
    pub envelope: bool,
    /// How long its token is valid.
    pub valid_for: Option<Duration>,
    /// Whether the client may have been sent here with a short pause. It would keep that pause,
    /// also during an outage.
    pub restores_retry: bool,
}

#[derive(Debug)]
struct EventStream {
    channels: Box<[ChannelName]>,
    /// The position in each channel. Without a filter, deliveries do not advance it.
    cursor: Box<[Option<Position>]>,
    /// The form of a block before its `id`.
    body: Encoding,
    /// Channels that are not acknowledged yet. The response begins after the last, so a client
    /// whose stream has opened misses nothing.
    pending: usize,
    /// Whether the client has its position for certain. Some libraries ignore an `id` without data.
    knows_cursor: bool,
    restores_retry: bool,
    valid_for: Option<Duration>,
    rewind: Option<Rewind>,
    forbidden: Box<[ChannelName]>,
    user: Option<ChannelName>,
}

/// The session of a new client.
pub fn session(request: Request) -> Box<dyn Session> {
    let Request {
        channels,
        cursor,
        rewind,
        forbidden,
        user,
        envelope,
        valid_for,
        restores_retry,
    } = request;
    assert_eq!(
        channels.len(),
        cursor.len(),
        "a cursor has one position per channel"
    );
    debug_assert!(
        channels.is_sorted(),
        "a cursor is in the order of the names"
    );
    Box::new(EventStream {
        pending: channels.len() + usize::from(user.is_some()),
        rewind,
        forbidden: forbidden.into(),
        user,
        knows_cursor: cursor.iter().all(Option::is_some),
        channels: channels.into(),
        cursor: cursor.into(),
        body: if envelope { ENVELOPE } else { BODY },
        restores_retry,
        valid_for,
    })
}

impl Session for EventStream {
    fn protocol(&self) -> &'static str {
        "sse"
    }

    fn profile(&self) -> Profile {
        Profile::STREAM
    }

    fn open(&mut self, context: &mut Context<'_>) {
        if self.restores_retry {
            context.send(retry(RETRY_USUAL).into());
        }
        let is_filtered = self.channels.len() > 1 || self.body == ENVELOPE;
        let encoding = if is_filtered { self.body } else { BLOCK };
        if let Some(user) = self.user.take() {
            context.act(Action::Subscribe(Subscription {
                is_filtered: true,
                recover: Recover::OptIn,
                ..Subscription::new(user, encoding)
            }));
        }
        let without_cursor = self.rewind.map_or(Recover::OptIn, Recover::Rewind);
        for (channel, cursor) in self.channels.iter().zip(&self.cursor) {
            context.act(Action::Subscribe(Subscription {
                is_filtered,
                recover: match cursor {
                    Some(_) if self.forbidden.contains(channel) => Recover::Forbidden,
                    Some(cursor) => Recover::From(*cursor),
                    None => without_cursor,
                },
                ..Subscription::new(channel.clone(), encoding)
            }));
        }
    }

    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>) {
        match notice {
            Notice::Subscribed(acknowledgement) => {
                self.set(acknowledgement.channel, acknowledgement.position);
                self.pending = self.pending.saturating_sub(1);
                // An `id` without data: a client that loses the connection before the first
                // publication can still resume.
                if self.pending == 0 {
                    context.release_head();
                    context.send(self.id());
                }
            }
            Notice::Cached {
                broadcast: Some(broadcast),
                ..
            } => {
                if let Some(body) = broadcast.frame(self.body) {
                    context.send(body.clone());
                    context.send(self.id());
                }
            }
            Notice::NotJoined { code, .. } => {
                let close = Close::new(CloseReason::GoingAway, code.as_str());
                context.release_head();
                context.act(Action::Close(close));
            }
            Notice::Advanced { channel, position } => self.set(channel, Some(position)),
            Notice::Moving(progress) => context.send(self.last_block(progress).into()),
            _ => {}
        }
    }

    fn filter(&mut self, broadcast: &Broadcast, context: &mut Context<'_>) {
        if broadcast.key.channel.user().is_some() {
            return;
        }
        self.set(&broadcast.key.channel, Some(broadcast.position()));
        if let Some(body) = broadcast.frame(self.body) {
            self.knows_cursor = true;
            context.deliver_with(body, self.id());
        } else if is_branch(broadcast) {
            context.send(self.id());
        }
    }

    fn due(&self, activity: &Activity) -> Duration {
        let comment = until_comment(activity);
        let expires_at = self.expires_at(activity.opened_at);
        expires_at.map_or(comment, |at| comment.min(at.since(activity.now)))
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        let activity = context.activity();
        if self
            .expires_at(activity.opened_at)
            .is_some_and(|at| activity.now >= at)
        {
            context.act(Action::Close(Close::new(
                CloseReason::TokenExpired,
                "the token has expired",
            )));
        } else if until_comment(&activity).is_zero() {
            context.release_head();
            context.send(Bytes::from_static(KEEP_ALIVE.as_bytes()));
        }
    }

    fn expires_at(&self, opened_at: Timestamp) -> Option<Timestamp> {
        self.valid_for.map(|valid_for| opened_at + valid_for)
    }

    fn farewell(&self, _close: &Close) -> Farewell {
        Farewell::Stream(Bytes::new())
    }
}

impl EventStream {
    fn set(&mut self, channel: &ChannelName, position: Option<Position>) {
        if let Ok(at) = self.channels.binary_search(channel) {
            self.cursor[at] = position;
        }
    }

    fn id(&self) -> Bytes {
        tail(&self.cursor).into()
    }

    /// Makes the client return soon, and with its position.
    fn last_block(&mut self, progress: Progress) -> String {
        if let (Progress::Skipped(position), [only]) = (progress, &mut *self.cursor) {
            *only = Some(position);
        }
        if self.knows_cursor || progress == Progress::Delivered {
            retry(RETRY_SOON) + "\n"
        } else {
            retry(RETRY_SOON) + &body(POSITION, "{}") + &tail(&self.cursor)
        }
    }
}

fn until_comment(activity: &Activity) -> Duration {
    activity
        .until_head()
        .unwrap_or_else(|| activity.until(activity.written_at, QUIET_MAX))
}
