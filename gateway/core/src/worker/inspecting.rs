//! What a worker shows to operators: its open connections, and the beginning and the end of each
//! subscription.

use std::io;
use std::ops::Range;

use proto::channel::{ChannelKey, ChannelKind, is_session_channel};
use proto::console::{Connection, Event, Kind, Operation, Subject, Subscription};
use proto::error::ErrorCode;
use proto::id::AppId;
use proto::outcome::Outcome;
use proto::position::{Offset, Position};
use proto::time::Timestamp;

use super::channels::Channels;
use super::client::OpenClient;
use super::clients::Caller;
use super::clients::{Clients, Ending};
use super::{Count, Transport, Worker};
use crate::hub::Start;
use crate::workers::ConnectionIndex;

/// Most subscriptions that are listed in a close, and in a list of connections.
const CHANNELS_MAX: usize = 64;
/// Most subscriptions that are listed if a single connection is asked for.
const CHANNELS_OF_ONE_MAX: usize = 10_000;

/// From this many subscriptions on, a connection is among the largest.
const MANY_CHANNELS: usize = 10;
/// The subscriptions that are listed of such a connection, as examples.
const CHANNELS_OF_LARGE: usize = 3;

/// The connections that an operator asks for.
#[derive(Debug, Clone)]
pub enum Selection {
    /// Those of a subject, with all their subscriptions or only with this one.
    Of(Subject, Option<ChannelKey>),
    /// Those that lag, in one app or in all.
    Lagging(Option<AppId>),
    /// Those with many subscriptions, in one app or in all.
    Largest(Option<AppId>),
    /// All, in one app or in all.
    Any(Option<AppId>),
}

/// Some subscribers of a channel.
#[derive(Debug, Clone)]
pub struct Subscribers {
    /// The channel.
    pub key: ChannelKey,
    /// Whether only those without a known user count.
    pub are_unidentified: bool,
    /// Most connections that are described.
    pub most: usize,
}

impl<S: io::Write> Worker<S> {
    /// Sets what is traced.
    pub fn set_traces(&mut self, subjects: Vec<Subject>) {
        self.clients.set_traces(subjects);
    }

    /// The time of its last input. The ages of connections count until then.
    pub fn now(&self) -> Timestamp {
        self.clients.now
    }

    /// No connection has this place in the table, or a higher one.
    pub fn places(&self) -> u32 {
        self.clients.observer.places() as u32
    }

    /// The selected connections at some places of the table, not [dated](Connection::date). `None`: the table
    /// ends before them.
    pub fn inspect(&self, selection: &Selection, places: Range<u32>) -> Option<Vec<Connection>> {
        let exists = places.start < self.places();
        let selected = places.filter_map(|at| self.describe(ConnectionIndex(at), selection));
        exists.then(|| selected.collect())
    }

    /// Some subscribers, each with its subscription to the channel, and the number of further ones.
    pub fn subscribers(&self, wanted: &Subscribers) -> (Vec<Connection>, usize) {
        let hub = &self.channels.hub;
        let Some(channel) = hub.index(&wanted.key) else {
            return (Vec::new(), 0);
        };
        let mut all = hub.connections_in(channel).filter(|index| {
            !wanted.are_unidentified || self.clients.users_of(*index, Caller::Operator).is_empty()
        });
        let selection = Selection::Of(Subject::All, Some(wanted.key.clone()));
        let first = all.by_ref().take(wanted.most);
        let listed = Vec::from_iter(first.filter_map(|index| self.describe(index, &selection)));
        let further = match wanted.are_unidentified {
            true => all.count(),
            false => hub.subscribers(channel) as usize - listed.len(),
        };
        (listed, further)
    }

    fn describe(&self, index: ConnectionIndex, selection: &Selection) -> Option<Connection> {
        let Self {
            clients, channels, ..
        } = self;
        let client = clients.get(index)?;
        let open = client.open()?;
        let app = &open.connection.app().id;
        let is_lagging = client.output.is_blocked() || client.is_behind;
        let (only, most) = match selection {
            Selection::Of(subject, _) if !clients.belongs_to(index, subject) => return None,
            Selection::Of(Subject::Connection(_), only) => (only.as_ref(), CHANNELS_OF_ONE_MAX),
            Selection::Of(_, only) => (only.as_ref(), CHANNELS_MAX),
            Selection::Lagging(of) if is_lagging && of.iter().all(|of| of == app) => {
                (None, CHANNELS_MAX)
            }
            Selection::Largest(of)
                if channels.hub.subscriptions_of(index) >= MANY_CHANNELS
                    && of.iter().all(|of| of == app) =>
            {
                (None, CHANNELS_OF_LARGE)
            }
            Selection::Any(of) if of.iter().all(|of| of == app) => (None, CHANNELS_OF_LARGE),
            Selection::Lagging(_) | Selection::Largest(_) | Selection::Any(_) => return None,
        };
        let mut selected = channels.progress(index, clients.waiting_frames(index), only);
        // No client resumes the channel of its user.
        let mut others = (channels.progress(index, None, None))
            .filter(|other| ChannelKind::of(&other.name) != ChannelKind::User)
            .peekable();
        let identity = clients.observer.identity(index);
        Some(Connection {
            id: open.connection.id().to_string(),
            gateway: clients.config.gateway.id.to_string(),
            app: app.to_string(),
            protocol: open.session.protocol().into(),
            transport: match client.transport() {
                Transport::WebSocket => "websocket".into(),
                Transport::Stream => "stream".into(),
            },
            library: identity.library.clone(),
            address: identity.address,
            users: identity.shown_users(),
            opened_at: 0,
            age_ms: clients.now.since(open.connection.opened_at()).as_millis() as u64,
            queued_bytes: client.output.outbox.bytes() as u64,
            queue_bytes_max: clients.config.outbox_bytes_max as u64,
            is_lagging,
            can_resume: open.session.resumes()
                && others.peek().is_some()
                && others.all(|other| other.can_resume),
            channels: selected.by_ref().take(most).collect(),
            channels_left_out: selected.count() as u64,
        })
    }
}

impl Channels {
    /// A subscription begins after this position, or after that of its channel.
    pub(super) fn observe_start<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
        position: Option<Position>,
    ) {
        let is_counted = |open: &mut OpenClient| !open.session.profile().accepts_itself;
        if key.channel.user().is_none() && clients.open_mut(index).is_some_and(is_counted) {
            clients.conclude(index, Operation::Subscribe, Outcome::ACCEPTED);
        }
        if self.hub.count(index, key) {
            clients.count(Count::Subscribed);
        }
        // An acknowledgement can bring messages.
        clients.observer.before_input = None;
        let withholds = clients.withholds(index, key);
        let position = self.hub.start(
            clients.now,
            index,
            key,
            Start {
                position,
                withholds,
            },
        );
        if position.is_some() && clients.observer.reports_beginnings() {
            clients.observe(
                index,
                Event {
                    position,
                    ..Event::in_channel(Kind::Subscribe, key)
                },
            );
        }
    }

    /// A subscription is about to end, and its connection stays. `refusal`: the error of the owner.
    /// Returns whether the server ends it.
    pub(super) fn observe_stop<S: io::Write>(
        &self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
        refusal: Option<ErrorCode>,
    ) -> bool {
        let mut event = Event::in_channel(Kind::Unsubscribe, key);
        let revoked = (clients.observer.revocations).extract_if(.., |(of, channel, _)| {
            *of == index && *channel == key.channel
        });
        let reason = revoked.last().map(|(.., reason)| reason);
        let reason = reason.or(refusal.map(|code| ("revoked", code.as_str())));
        if let Some((label, message)) = reason {
            event = event.because(label, message);
        }
        let ended = self
            .progress(index, clients.waiting_frames(index), Some(key))
            .next();
        if let Some(client) = clients.get_mut(index) {
            client.output.outbox.disown();
        }
        if let Some(ended) = ended.filter(|ended| ended.from.is_some()) {
            event.channels = vec![ended];
            clients.observe(index, event);
        } else if let Some(code) = refusal {
            let refusal = Event::refusal(Operation::Subscribe, code.as_str(), &code.to_string());
            clients.observe(
                index,
                Event {
                    channel: event.channel,
                    ..refusal
                },
            );
        }
        reason.is_some()
    }

    /// All subscriptions of a client are about to end.
    pub(super) fn observe_close<S: io::Write>(
        &self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        ending: Ending,
    ) {
        let Ending {
            mut event,
            frames,
            dropped,
        } = ending;
        let mut ended = self.progress(index, frames, None);
        event
            .channels
            .reserve_exact(self.hub.subscriptions_of(index).min(CHANNELS_MAX));
        event.channels.extend(ended.by_ref().take(CHANNELS_MAX));
        event.channels_left_out = ended.count() as u64;
        if event.channels_left_out == 0 {
            event.position = first_dropped(&event.channels, dropped);
        }
        clients.emit(event);
    }

    pub(super) fn progress(
        &self,
        index: ConnectionIndex,
        frames: Option<u64>,
        only: Option<&ChannelKey>,
    ) -> impl Iterator<Item = Subscription> {
        self.hub.progress(index, &self.fanout, frames, move |key| {
            only.is_none_or(|only| only == key) && !is_session_channel(key.channel.as_str())
        })
    }
}

/// A position from which no message was written, if the last `dropped` of these subscriptions were
/// not. A queue does not know the channels of its frames, so the other channels may have filled it.
fn first_dropped(all: &[Subscription], dropped: u64) -> Option<Position> {
    let length = |one: &Subscription| match one.from.zip(one.queued) {
        None => Some(0),
        Some((from, to)) if from.epoch == to.epoch && !one.has_past => {
            to.offset.0.checked_sub(from.offset.0)
        }
        Some(_) => None,
    };
    let longest = all
        .iter()
        .max_by_key(|one| length(one).unwrap_or(u64::MAX))?;
    let others = all.iter().filter(|one| one.name != longest.name);
    let own = dropped.checked_sub(others.map(length).sum::<Option<u64>>()?)?;
    let last = longest.queued?;
    let offset = Offset(last.offset.0.checked_sub(own.checked_sub(1)?)?);
    Some(Position { offset, ..last })
}
