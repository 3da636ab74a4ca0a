//! One event stream: its channels, its cursor and its timers.

use std::time::Duration;

use bytes::Bytes;
use proto::channel::{ChannelKind, ChannelName};
use proto::position::Position;
use proto::time::Timestamp;

use super::broadcasts::{BLOCK, BODY, ENVELOPE, is_branch};
use super::{PING, RETRY_SOON, position_block, retry, tail, truncated_block};
use crate::access::{Authorization, Subscribe};
use crate::broadcast::Broadcast;
use crate::history::Rewind;
use crate::protocol::{
    Action, Activity, Close, CloseReason, Context, Encoded, Encoding, Farewell, Notice, Profile,
    Progress, Recover, Session, SharedFrame, Subscription,
};

/// After how long without a write a stream receives a ping.
const QUIET_MAX: Duration = Duration::from_secs(25);

/// What a client has asked for, and may receive.
#[derive(Debug)]
pub struct Request {
    /// The channels, ordered by name.
    pub channels: Vec<Authorization<Subscribe>>,
    /// For each channel the position from which the client resumes.
    pub cursor: Vec<Option<Position>>,
    /// What it first receives of the channels without a position.
    pub rewind: Option<Rewind>,
    /// The channel of its token's user, and the token's `iat`. The stream receives from that channel
    /// only if it is among the channels.
    pub user: Option<(ChannelName, u64)>,
    /// Whether the data is the whole message, and not only its payload.
    pub envelope: bool,
    /// Whether it wants the numbers of subscribers. A member gets that of its room anyway.
    pub counts: bool,
    /// How long its token is valid.
    pub valid_for: Option<Duration>,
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
    /// Whether a channel has got its first position since the last [`position_block`].
    has_new_position: bool,
    /// Whether no block has ended the line with `retry`, by which the response begins.
    is_at_start: bool,
    /// Whether it is a counted member of its presence channels, which needs a user.
    is_member: bool,
    wants_counts: bool,
    valid_for: Option<Duration>,
    rewind: Option<Rewind>,
    /// Until the stream is open.
    authorizations: Vec<Authorization<Subscribe>>,
    user: Option<(ChannelName, u64)>,
}

/// The session of a new client.
pub fn session(request: Request) -> Box<dyn Session> {
    let Request {
        channels: authorizations,
        cursor,
        rewind,
        user,
        envelope,
        counts,
        valid_for,
    } = request;
    let channels = Vec::from_iter(authorizations.iter().map(|it| it.channel().clone()));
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
        pending: channels.len()
            + usize::from(
                user.as_ref()
                    .is_some_and(|(user, _)| !channels.contains(user)),
            ),
        rewind,
        authorizations,
        is_member: user.is_some(),
        wants_counts: counts,
        user,
        has_new_position: false,
        is_at_start: true,
        channels: channels.into(),
        cursor: cursor.into(),
        body: if envelope { ENVELOPE } else { BODY },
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
        // One channel can replay before the last is attached. Some libraries add the rest of an event
        // from their last connection to the first block, so that block must not be a publication.
        if self.channels.len() > 1 && self.cursor.iter().any(Option::is_some) {
            self.send_position(context);
        }
        let is_filtered = self.is_filtered();
        let encoding = if is_filtered { self.body } else { BLOCK };
        if let Some((user, issued_at)) = self.user.take() {
            context.act(Action::Authenticate {
                user: user.clone(),
                issued_at: Some(issued_at),
            });
            context.act(Action::Identify(user));
        }
        let without_cursor = self.rewind.map_or(Recover::OptIn, Recover::Rewind);
        for (authorization, cursor) in std::mem::take(&mut self.authorizations)
            .into_iter()
            .zip(&self.cursor)
        {
            if authorization.channel().user().is_some() {
                continue;
            }
            if self.is_member && authorization.channel().kind() == ChannelKind::Presence {
                context.act(Action::Attend(authorization.clone()));
            }
            context.act(Action::Subscribe(Subscription {
                is_filtered,
                recover: cursor.map_or(without_cursor, Recover::From),
                ..Subscription::new(authorization, encoding)
            }));
        }
    }

    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>) {
        match notice {
            Notice::Subscribed(acknowledgement) => {
                self.set(acknowledgement.channel, acknowledgement.position);
                if acknowledgement.is_truncated {
                    let block = truncated_block(acknowledgement.channel.as_str(), &self.cursor);
                    self.is_at_start = false;
                    context.send(block.into());
                }
                // A client that resumes does not receive the retained publication. So it must not
                // have a position before it has that publication.
                let rules = context.rules(acknowledgement.channel);
                let is_cached_next = rules.is_cache
                    && acknowledgement.recovered.is_none_or(|recovered| {
                        !recovered && self.profile().gets_cached.follows_gap(&rules)
                    });
                if !is_cached_next {
                    self.attached(acknowledgement.channel, context);
                }
            }
            Notice::Cached { channel, broadcast } => {
                if let Some(broadcast) = broadcast.filter(|kept| kept.frame(self.body).is_some()) {
                    self.end_start(context);
                    context.send_broadcast(broadcast, self.body);
                    context.send(tail(&self.cursor).into());
                }
                self.attached(channel, context);
            }
            Notice::CachedLater(channel) => self.attached(channel, context),
            Notice::NotJoined { code, .. } => {
                let close = Close::new(CloseReason::GoingAway, code.as_str());
                context.release_head();
                context.act(Action::Close(close));
            }
            Notice::Advanced { channel, position } => self.set(channel, Some(position)),
            Notice::Count { channel, count } if self.gets_count(channel) => {
                self.send_count(&super::broadcasts::count_block(channel, count), context);
            }
            Notice::Moving(progress) => context.send(self.last_block(progress).into()),
            _ => {}
        }
    }

    fn filter(&mut self, broadcast: &Broadcast, context: &mut Context<'_>) {
        let channel = &broadcast.key.channel;
        if channel.user().is_some()
            && (broadcast.is_silent()
                || broadcast.body().is_none()
                || !self.channels.contains(channel))
        {
            return;
        }
        if let Encoded::Parsed(count) = broadcast.encoded(self.body) {
            return (count.get().filter(|_| self.gets_count(channel)))
                .into_iter()
                .for_each(|it| self.send_count(it, context));
        }
        self.set(&broadcast.key.channel, Some(broadcast.position()));
        if let Encoded::Frame(body) = broadcast.encoded(self.body) {
            self.end_start(context);
            context.deliver_with(body, tail(&self.cursor));
        } else if is_branch(broadcast) {
            self.send_position(context);
        }
    }

    fn due(&self, activity: &Activity) -> Duration {
        until_ping(activity)
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        if until_ping(&context.activity()).is_zero() {
            context.release_head();
            // Some libraries take the last `id` of the present connection from every block, even none.
            let lacks_id = self.is_at_start && self.cursor.iter().any(Option::is_some);
            if context.is_suspended() {
                // No position may pass. Where a block would need one, a comment alone ends no block.
                let ping = if lacks_id { ":\n" } else { PING };
                context.send_keepalive(Bytes::from_static(ping.as_bytes()));
            } else if self.has_new_position || lacks_id {
                self.send_position(context);
            } else {
                self.send_ping(context);
            }
        }
    }

    fn expires_at(&self, opened_at: Timestamp) -> Option<Timestamp> {
        self.valid_for.map(|valid_for| opened_at + valid_for)
    }

    fn farewell(&self, close: &Close) -> Farewell {
        // What waited for a slow client is dropped, possibly between the data of a block and its
        // `id`. At a complete end, some libraries would pass that part on as an event.
        if close.reason == CloseReason::OverCapacity && self.is_filtered() {
            return Farewell::BrokenStream(Bytes::new());
        }
        Farewell::Stream(Bytes::new())
    }
}

impl EventStream {
    /// Whether its blocks differ from those of other streams.
    fn is_filtered(&self) -> bool {
        self.channels.len() > 1
            || self.body == ENVELOPE
            || self.channels.iter().any(|channel| channel.user().is_some())
    }

    /// The channel of the user gets no position, because no client resumes it.
    fn set(&mut self, channel: &ChannelName, position: Option<Position>) {
        if let (Ok(at), None) = (self.channels.binary_search(channel), channel.user()) {
            self.has_new_position |= self.cursor[at].is_none();
            self.cursor[at] = position;
        }
    }

    /// A channel is acknowledged. With its position, a client that loses the connection before the
    /// first publication can resume.
    fn attached(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        self.pending = self.pending.saturating_sub(1);
        if self.pending == 0 {
            context.release_head();
        }
        let is_due = match &*self.channels {
            // This cannot wait for the channel of the user: shared blocks would outdate the cursor.
            [only] => only == channel,
            _ => self.pending == 0 || self.has_new_position && !context.activity().is_held,
        };
        if is_due {
            self.send_position(context);
        }
    }

    fn send_position(&mut self, context: &mut Context<'_>) {
        (self.has_new_position, self.is_at_start) = (false, false);
        context.send(position_block(&self.cursor).into());
    }

    fn send_ping(&mut self, context: &mut Context<'_>) {
        self.is_at_start = false;
        context.send(Bytes::from_static(PING.as_bytes()));
    }

    /// To be called before a publication.
    fn end_start(&mut self, context: &mut Context<'_>) {
        if self.is_at_start {
            self.send_ping(context);
        }
    }

    fn gets_count(&self, channel: &ChannelName) -> bool {
        match channel.kind() {
            ChannelKind::Presence => self.is_member,
            _ => self.wants_counts,
        }
    }

    fn send_count(&mut self, block: &SharedFrame, context: &mut Context<'_>) {
        self.end_start(context);
        context.send_shared(block);
    }

    /// Makes the client return soon, and with its latest position.
    fn last_block(&self, progress: Progress) -> String {
        let soon = retry(RETRY_SOON);
        match progress {
            Progress::Skipped(position) if !self.is_filtered() => {
                soon + &position_block(&[Some(position)])
            }
            // The session has not seen the positions of the shared blocks.
            Progress::Delivered if !self.is_filtered() => soon,
            _ => soon + &position_block(&self.cursor),
        }
    }
}

fn until_ping(activity: &Activity) -> Duration {
    activity
        .until_head()
        .unwrap_or_else(|| activity.until(activity.written_at, QUIET_MAX))
}
