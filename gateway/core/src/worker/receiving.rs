//! Input of clients: new connections, bytes, commands.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use proto::channel::{ChannelKey, ChannelName};
use proto::content::Content;
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::CommandKind;
use proto::outcome::Outcome;
use proto::time::{Timestamp, UnixTime};

use super::channels::index;
use super::client::{Client, EventStream, NewClient, Opening, Session, Wire};
use super::closing::CLIENT_CLOSED;
use super::{Count, Effect, Publisher, Worker};
use crate::connection::Connection;
use crate::hub::ConnectionIndex;
use crate::limits::Limiter;
use crate::protocol::mastodon::message::Format;
use crate::protocol::session::{Effect as Decided, Held, Publish};
use crate::protocol::{Close, CloseCode, Command, Frame, Protocol, Recover};
use crate::uplink::Action;
use crate::uplink::Order;
use crate::websocket::{Event, PING};
use crate::workers::WORKERS_MAX;
use proto::app::App;

impl<S: io::Write> Worker<S> {
    /// Takes a new connection.
    pub fn open(
        &mut self,
        now: Timestamp,
        opening: Opening<S>,
        effects: &mut Vec<Effect>,
    ) -> ConnectionIndex {
        self.now = now;
        let Opening {
            socket,
            head,
            client,
        } = opening;
        let websocket = || Wire::WebSocket(Box::default());
        let (mut spoken, mut reader) = (Protocol::PUSHER, None);
        let (wire, app, refusal, head) = match client {
            NewClient::WebSocket(protocol, app) => {
                spoken = protocol;
                (websocket(), Some(app), None, head)
            }
            NewClient::Mastodon(app, opening) => match reader.insert(opening).format {
                Format::WebSocket => (websocket(), Some(app), None, head),
                Format::Chunks | Format::Lines => {
                    let stream = EventStream {
                        head: Some(head),
                        ..EventStream::default()
                    };
                    (
                        Wire::EventStream(Box::new(stream)),
                        Some(app),
                        None,
                        Bytes::new(),
                    )
                }
            },
            NewClient::MastodonSentOn(format, delay) => {
                let client = self.send_reader_on(socket, head, format, delay);
                effects.append(&mut self.effects);
                return index(client);
            }
            NewClient::Refused(protocol, close) => {
                spoken = protocol;
                (websocket(), None, Some(close), head)
            }
            NewClient::EventStream {
                app,
                channels,
                cursor,
                envelope,
                valid_for,
            } => {
                let stream = EventStream {
                    head: Some(head),
                    unattached: channels.len(),
                    knows_cursor: cursor.iter().all(Option::is_some),
                    channels: channels.into(),
                    cursor: cursor.into(),
                    envelope,
                    expires_at: valid_for.map(|valid| now + valid),
                };
                let wire = Wire::EventStream(Box::new(stream));
                (wire, Some(app), None, Bytes::new())
            }
        };
        let client = self.clients.insert(Client::new(socket, wire, spoken, now));
        if !head.is_empty() {
            self.put(client, head);
        }
        if let Some(close) = refusal {
            self.refuse(client, close);
        } else if let Some(app) = app {
            let id = self.admit(client, app);
            match reader {
                Some(opening) => self.open_reader(client, *opening),
                None => self.greet(client, id),
            }
        }
        self.schedule(client);
        effects.append(&mut self.effects);
        index(client)
    }

    fn admit(&mut self, client: usize, app: Arc<App>) -> ConnectionId {
        self.admitted += 1;
        // Unique among the workers of the gateway.
        let number = self.admitted * WORKERS_MAX as u64 + u64::from(self.id.0);
        let id = ConnectionId {
            gateway: self.gateway_half,
            number,
        };
        let it = &mut self.clients[client];
        let transport = it.transport();
        let limits = &self.config.limits;
        let connection = Connection::new(it.protocol, id, Arc::clone(&app), limits, self.now);
        it.session = Some(Session {
            connection,
            watching: None,
        });
        self.count(Count::Connected(app.id.clone(), transport));
        id
    }

    fn greet(&mut self, client: usize, id: ConnectionId) {
        let wanted: Option<Vec<_>> = match &self.clients[client].wire {
            Wire::WebSocket(_) => None,
            Wire::EventStream(stream) => {
                let channels = stream.channels.iter().cloned();
                Some(channels.zip(stream.cursor.iter().copied()).collect())
            }
        };
        let Some(wanted) = wanted else {
            let activity_timeout_secs = self.config.activity_timeout.as_secs();
            let frame = Frame::Established {
                connection: id,
                activity_timeout_secs,
            };
            return self.send(client, &frame);
        };
        for (channel, cursor) in wanted {
            let recover = cursor.map_or(Recover::OptIn, Recover::From);
            self.perform(client, Decided::Subscribe(channel, recover));
        }
    }

    /// Takes bytes from a client. Returns whether it is still connected.
    pub fn receive(
        &mut self,
        now: Timestamp,
        client: ConnectionIndex,
        bytes: &[u8],
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.now = now;
        let client = client.0 as usize;
        self.read(client, bytes);
        effects.append(&mut self.effects);
        self.clients.contains(client)
    }

    fn read(&mut self, client: usize, bytes: &[u8]) {
        let now = self.now;
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        if let Some(session) = &mut it.session {
            session.connection.heard(now);
        }
        // Clients of event streams send nothing after the request.
        let Wire::WebSocket(websocket) = &mut it.wire else {
            return;
        };
        let (mut events, mut output) = (Vec::new(), Vec::new());
        let result = websocket.feed(bytes, &mut output, |event| events.push(event));
        let closing = it.closing_since.is_some();
        if !output.is_empty() {
            self.put(client, output.into());
        }
        for event in events {
            match event {
                Event::Closed => return self.answered_close(client),
                _ if closing => {}
                Event::Text(text) => self.text(client, &text),
                Event::Binary => {
                    self.count(Count::Invalid("unsupported_frame"));
                    let message = "binary frames are not part of the protocol; send text";
                    let (code, message) = (CloseCode::Unsupported, message.to_owned());
                    return self.refuse(client, Close { code, message });
                }
            }
        }
        let Err(close) = result else {
            return;
        };
        if closing {
            // It goes on sending after its end, and receives no further answer.
            return self.forget(client, CLIENT_CLOSED);
        }
        self.count(Count::Invalid(close.code.reason()));
        if close.code == CloseCode::TooLarge {
            self.count(Count::Limited(Limiter::MessageSize));
        }
        self.refuse(client, close);
    }

    fn text(&mut self, client: usize, text: &str) {
        let limits = self.config.limits;
        let it = self.clients.get_mut(client);
        let is_reader = it.as_ref().is_some_and(|it| it.reader.is_some());
        let Some(session) = it.and_then(|it| it.session.as_mut()) else {
            return;
        };
        let mut commands = std::mem::take(&mut self.commands);
        let is_admitted = session.connection.admit(self.now, &limits, &mut commands);
        if is_admitted && is_reader {
            self.text_of_reader(client, text);
        } else if is_admitted {
            let command = session.connection.protocol().decode(text);
            self.effects.push(Effect::Count(match &command {
                Ok(command) => Count::Received(label(command)),
                Err(_) => Count::Invalid("malformed"),
            }));
            let (hub, app) = (&self.hub, &session.connection.app().id.clone());
            let has = |channel: &ChannelName| {
                let key = ChannelKey {
                    app: app.clone(),
                    channel: channel.clone(),
                };
                hub.has(index(client), &key)
            };
            let held = Held {
                count: hub.subscriptions_of(index(client)),
                has: &has,
            };
            session
                .connection
                .handle(command, self.now, &limits, &held, &mut commands);
        }
        for command in commands.drain(..) {
            self.perform(client, command);
        }
        self.commands = commands;
    }

    /// Performs what the session of a client has decided.
    pub(super) fn perform(&mut self, client: usize, effect: Decided) {
        match effect {
            Decided::Send(frame) => {
                let session = self
                    .clients
                    .get(client)
                    .and_then(|found| found.session.as_ref());
                if let (Frame::SubscriptionRefused { kind, status, .. }, Some(session)) =
                    (&frame, session)
                {
                    let status = if *kind == "LimitReached" {
                        429
                    } else {
                        *status
                    };
                    let app = session.connection.app().id.clone();
                    self.count(Count::SubscriptionRefused(
                        app,
                        Outcome::of_status(status, kind),
                    ));
                }
                self.send(client, &frame);
            }
            Decided::Probe => self.put(client, Bytes::from_static(PING)),
            Decided::Subscribe(channel, recover) => {
                if let Some(key) = self.key_of(client, channel) {
                    self.subscribe(client, key, recover);
                }
            }
            Decided::Enter(channel, recover, user) => {
                if let Some(key) = self.key_of(client, channel) {
                    self.enter(client, key, recover, user);
                }
            }
            Decided::Unsubscribe(channel) => {
                if let Some(key) = self.key_of(client, channel) {
                    self.unsubscribe(client, &key);
                }
            }
            Decided::Publish(publish) => {
                if let Some(key) = self.key_of(client, publish.channel.clone()) {
                    self.publish(client, key, publish);
                }
            }
            Decided::AuthFailed(reason) => self.count(Count::AuthFailed(reason)),
            Decided::Limited(limiter) => self.count(Count::Limited(limiter)),
            Decided::Close(close) => self.refuse(client, close),
        }
    }

    /// Publishes an event of a client to the other subscribers.
    fn publish(&mut self, client: usize, key: ChannelKey, publish: Publish) {
        let Publish {
            event, data, by, ..
        } = publish;
        let Some(connection) = self.connection_id(client) else {
            return;
        };
        let publisher = Publisher {
            worker: self.id,
            index: index(client),
            connection,
            event: Arc::clone(&event),
        };
        let identity = proto::content::Publisher {
            connection: Some(connection),
            user: by,
            info: None,
        };
        let content = Content::new(event, data)
            .excluding(Some(connection))
            .with_publisher(identity);
        let order = Order {
            key,
            action: Action::Publish(content),
            // The driver sets it.
            accepted_at: UnixTime(0),
            idempotency: None,
        };
        self.effects.push(Effect::Publish(publisher, order));
    }

    /// Reports an empty cache channel to its owner, for a webhook. One report stands for all
    /// clients that subscribe within a second.
    pub(super) fn report_miss(&mut self, client: usize, key: &ChannelKey) {
        let session = self.clients.get(client).and_then(|it| it.session.as_ref());
        let is_wanted = session.is_some_and(|it| it.connection.app().reports_cache_misses);
        let Some(connection) = self.connection_id(client).filter(|_| is_wanted) else {
            return;
        };
        let (second, reported) = &mut self.misses;
        if std::mem::replace(second, self.now.0 / 1_000) != *second {
            reported.clear();
        }
        if reported.insert(key.clone()) {
            let publisher = Publisher {
                worker: self.id,
                index: index(client),
                connection,
                event: Arc::default(),
            };
            let order = Order::command(key.clone(), CommandKind::CacheMiss);
            self.effects.push(Effect::Publish(publisher, order));
        }
    }

    /// Informs a client that its event was not published, or that the outcome is unknown.
    pub(super) fn not_published(&mut self, publisher: &Publisher, code: ErrorCode) {
        let client = publisher.index.0 as usize;
        if self.connection_id(client) == Some(publisher.connection) && !publisher.event.is_empty() {
            let event = Arc::clone(&publisher.event);
            self.send(client, &Frame::NotPublished { event, code });
        }
    }
}

/// How metrics name a command.
fn label(command: &Command) -> &'static str {
    match command {
        Command::Subscribe { .. } => "subscribe",
        Command::Unsubscribe { .. } => "unsubscribe",
        Command::SignIn { .. } => "signin",
        Command::Ping => "ping",
        Command::Pong => "pong",
        Command::Publish(_) => "client_event",
        Command::Unsupported { .. } => "unsupported",
    }
}
