//! Which clients a worker moves when its gateway [has too many](crate::rebalance), and how.
//!
//! A client misses nothing by a move if it has a position in each of its channels, and if their
//! histories hold what is published until it is back. Workers count publications for that, but only
//! while their gateway moves clients.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use proto::app::App;
use proto::id::AppId;
use proto::namespace::{HistoryLimits, Namespaces};
use proto::time::Timestamp;

use super::channels::index;
use super::client::{Client, Wire};
use super::{Count, Worker};
use crate::broadcast::{Broadcast, Content};
use crate::hub::ChannelIndex;
use crate::protocol::mastodon::message::Format;
use crate::protocol::mastodon::session::close_frame;
use crate::protocol::{Close, Protocol, sse};
use crate::rebalance::{Scope, Settings};

/// How long a client may take to reconnect. The history must hold the publications of that time.
const AWAY: Duration = Duration::from_secs(3);
/// A token or a history that lasts no longer than this is too short for a move.
const MARGIN: Duration = Duration::from_secs(15);
/// Clients stay if their app has this part of its connections. The old connection counts for a
/// moment longer, and a client that is refused with 4004 does not come back.
const APP_NEARLY_FULL: f64 = 0.8;

/// What a worker needs to choose clients for a move.
#[derive(Debug)]
pub struct MoveOrder {
    /// The settings of the gateway.
    pub settings: Settings,
    /// Clients that have connected since then stay.
    pub connected_before: Timestamp,
    /// The namespaces of the nodes, which keep the histories.
    pub namespaces: Namespaces,
    /// The connections of each app that count against its limit.
    pub connections_of_apps: BTreeMap<AppId, u32>,
}

/// What was published lately, by channel, in periods of at least [`AWAY`].
#[derive(Debug)]
pub(super) struct Traffic {
    ordered_at: Timestamp,
    period_began: Timestamp,
    current: HashMap<ChannelIndex, Published>,
    /// `None`: no period is complete yet.
    previous: Option<HashMap<ChannelIndex, Published>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Published {
    publications: u64,
    bytes: u64,
}

impl MoveOrder {
    /// Whether the limits of an app let its clients in again. An `EventSource` gives up after a
    /// refusal.
    fn readmits(&self, app: &App) -> bool {
        let connections = self.connections_of_apps.get(&app.id).copied();
        let connections = f64::from(connections.unwrap_or_default());
        let has_room = |most| connections < APP_NEARLY_FULL * f64::from(most);
        let needed_per_s = self.settings.per_s.saturating_mul(2);
        app.limits.connections_max.is_none_or(has_room)
            && (app.limits.connects).is_none_or(|rate| rate.per_s >= needed_per_s)
    }
}

impl Traffic {
    fn is_needed(&self, now: Timestamp) -> bool {
        now.since(self.ordered_at) < AWAY
    }

    /// Whether the history of a channel holds what is published while a client is away.
    fn fits(&self, channel: ChannelIndex, history: &HistoryLimits) -> bool {
        let fits = |period: &HashMap<ChannelIndex, Published>| {
            let published = period.get(&channel).copied().unwrap_or_default();
            published.publications < history.publications.into()
                && published.bytes < history.bytes.into()
        };
        history.age > MARGIN && fits(&self.current) && self.previous.as_ref().is_some_and(fits)
    }
}

impl<S: io::Write> Worker<S> {
    /// Counts a publication, while clients are moved.
    pub(super) fn measure(&mut self, channel: ChannelIndex, broadcast: &Broadcast) {
        let now = self.now;
        self.traffic.take_if(|traffic| !traffic.is_needed(now));
        if let Some(traffic) = &mut self.traffic
            && let Content::Publication(publication) = &broadcast.content
        {
            let published = traffic.current.entry(channel).or_default();
            published.publications += 1;
            published.bytes += publication.bytes() as u64;
        }
    }

    /// Moves up to this many clients, first those that miss nothing.
    pub(super) fn move_clients(&mut self, most: usize, order: &MoveOrder) {
        let now = self.now;
        let measured = self.traffic.take().filter(|traffic| traffic.is_needed(now));
        let mut traffic = measured.unwrap_or_else(|| Traffic {
            ordered_at: now,
            period_began: now,
            current: HashMap::new(),
            previous: None,
        });
        traffic.ordered_at = now;
        if now.since(traffic.period_began) >= AWAY {
            traffic.previous = Some(std::mem::take(&mut traffic.current));
            traffic.period_began = now;
        }

        let candidates = |resumes: bool| {
            let (worker, traffic) = (&*self, &traffic);
            let all = worker.clients.iter();
            all.filter(move |(client, state)| {
                worker.can_resume(*client, order, traffic) == resumes
                    && worker.can_reconnect(state, order)
            })
            .map(move |(client, _)| (client, resumes))
        };
        let others = (order.settings.scope == Scope::All).then(|| candidates(false));
        let chosen = candidates(true).chain(others.into_iter().flatten());
        for (client, resumes) in chosen.take(most).collect::<Vec<_>>() {
            self.count(Count::Moved { resumes });
            self.move_client(client);
        }
        self.traffic = Some(traffic);
    }

    /// Whether a client may be moved, and would be admitted again.
    fn can_reconnect(&self, client: &Client<S>, order: &MoveOrder) -> bool {
        let expires_soon = matches!(&client.wire, Wire::EventStream(stream)
            if stream.expires_at.is_some_and(|at| at.since(self.now) <= MARGIN));
        let app = client.session.as_ref().map(|open| open.connection.app());
        client.opened_at < order.connected_before
            && !client.is_blocked
            && !client.is_held()
            && !expires_soon
            && app.is_some_and(|app| order.readmits(app))
    }

    /// Whether a client misses nothing if it reconnects now. One without channels has not shown
    /// that it resumes.
    fn can_resume(&self, client: usize, order: &MoveOrder, traffic: &Traffic) -> bool {
        let mut channels = self.hub.positioned_channels_of(index(client));
        self.hub.subscriptions_of(index(client)) > 0
            && channels.all(|channel| {
                channel.is_some_and(|(at, key)| traffic.fits(at, order.namespaces.history(key)))
            })
    }

    fn move_client(&mut self, client: usize) {
        let state = &self.clients[client];
        if let Wire::EventStream(stream) = &state.wire
            && state.reader.is_none()
        {
            let mut last = sse::retry(sse::RETRY_SOON);
            if stream.knows_cursor {
                last.push('\n');
            } else {
                last += &sse::body(sse::POSITION, "{}");
                last += &sse::tail(&stream.cursor);
            }
            self.put(client, last.into());
        }
        self.refuse(client, Close::rebalanced());
    }

    /// Takes a new client of Mastodon, and ends its connection as a gateway does that stops.
    pub(super) fn send_reader_on(
        &mut self,
        socket: S,
        head: Bytes,
        format: Format,
        delay: Option<Duration>,
    ) -> usize {
        let mut output = head.to_vec();
        let mut wire = match format {
            Format::WebSocket => Wire::WebSocket(Box::default()),
            Format::Chunks | Format::Lines => Wire::EventStream(Box::default()),
        };
        match &mut wire {
            Wire::WebSocket(websocket) => {
                websocket.close_with(close_frame(&Close::rebalanced()), &mut output);
            }
            Wire::EventStream(_) => output.extend(format.encode(&sse::send_on(delay, &[]))),
        }
        let mut state = Client::new(socket, wire, Protocol::PUSHER, self.now);
        state.closing_since = Some(self.now);
        let client = self.clients.insert(state);
        self.put(client, output.into());
        self.schedule(client);
        client
    }
}
