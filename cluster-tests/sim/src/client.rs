//! The clients of the simulation. Each speaks its protocol over a socket in memory, and turns what
//! it reads into facts.

mod apps;
mod centrifuge;
pub mod crowd;
mod event_stream;
mod mastodon;
mod pusher;
mod socket;
mod tokens;
pub mod visitor;

use gateway_core::history::Rewind;
use gateway_core::hub::ConnectionIndex;
use proto::channel::ChannelKey;
use proto::position::{Gap, GapReason, Offset, Position};
use proto::time::Timestamp;
use serde_json::Value;

use crate::instance::{Account, Timeline};
use crate::payloads;
use crate::trace::{
    Channel, Connection, Fact, HistoryFact, MastodonFact, Protocol, RequestNumber, SessionFact,
    Trace, User,
};
use crate::workload::{CHANNELS, channel_of};
pub use apps::{app, protected_app};
use centrifuge::Centrifuge;
use event_stream::EventStream;
pub use event_stream::HEAD;
use pusher::Pusher;
use socket::{CLOSE, PING, PONG, TEXT, decode_frame, encode_frame};
pub use socket::{Peer, Socket};
pub use tokens::Bearer;
pub(crate) use tokens::Tokens;

const KEY: &str = "key";
const SECRET: &str = "secret";

/// The request with which a client connects.
#[derive(Debug, Clone)]
pub enum Handshake {
    Pusher(Option<Bearer>),
    Centrifuge(Bearer),
    /// The channels in the order of their names, with the positions from which the client resumes.
    EventStream(
        Vec<(ChannelKey, Option<Position>)>,
        Option<Rewind>,
        Option<Bearer>,
    ),
    Mastodon(Account),
}

impl Handshake {
    /// The bearer of its tokens, if it has any.
    pub fn bearer(&self) -> Option<Bearer> {
        match *self {
            Self::Pusher(bearer) | Self::EventStream(.., bearer) => bearer,
            Self::Centrifuge(bearer) => Some(bearer),
            Self::Mastodon(_) => None,
        }
    }

    /// Its protocol.
    pub fn protocol(&self) -> Protocol {
        match self {
            Self::Centrifuge(_) => Protocol::Centrifuge,
            Self::Pusher(_) => Protocol::Pusher,
            Self::EventStream(..) => Protocol::EventStream,
            Self::Mastodon(_) => Protocol::Mastodon,
        }
    }
}

/// What a client sends on its WebSocket.
#[derive(Debug, Clone)]
pub enum Command {
    /// Subscribes to a channel, and resumes from this position.
    Subscribe(ChannelKey, Option<Position>),
    /// Pusher: subscribes to a channel, and asks for earlier messages.
    Rewind(ChannelKey, Rewind),
    /// Enters a presence channel.
    Enter(ChannelKey, User),
    /// Unsubscribes from a channel of any kind.
    Unsubscribe(ChannelKey),
    /// Mastodon: asks for a stream.
    Request(Timeline),
    /// Mastodon: ends a stream.
    Cancel(Timeline),
}

/// A connected client.
#[derive(Debug)]
pub struct Client {
    /// Its name in the trace.
    pub connection: Connection,
    /// Its place in the worker.
    pub index: ConnectionIndex,
    /// Its end of the connection.
    pub peer: Peer,
    /// Whether it belongs to the app for clients with tokens.
    pub has_token: bool,
    state: State,
    /// Commands that wait until the gateway has accepted the first token.
    backlog: Vec<Command>,
    has_expiring_tokens: bool,
    has_close_frame: bool,
}

#[derive(Debug)]
enum State {
    Pusher(Pusher),
    Centrifuge(Centrifuge),
    EventStream(EventStream),
    Mastodon(Account),
}

impl Client {
    /// The client of a connection that the worker has opened.
    pub fn new(
        now: Timestamp,
        connection: Connection,
        index: ConnectionIndex,
        peer: Peer,
        handshake: &Handshake,
        trace: &mut Trace,
    ) -> Self {
        let tokens = |bearer| Tokens::new(connection, bearer);
        let state = match handshake {
            Handshake::Pusher(bearer) => State::Pusher(Pusher::new(bearer.map(tokens))),
            Handshake::Centrifuge(bearer) => {
                State::Centrifuge(Centrifuge::new(connection, tokens(*bearer), now, trace))
            }
            Handshake::Mastodon(account) => State::Mastodon(*account),
            Handshake::EventStream(channels, rewind, _) => {
                for (key, cursor) in channels {
                    if rewind.is_some() && cursor.is_none() {
                        trace.add(HistoryFact::Rewinds(connection).of(channel_of(key)));
                    }
                    trace.add(Fact::Subscribed {
                        connection,
                        channel: channel_of(key),
                        cursor: *cursor,
                    });
                }
                State::EventStream(EventStream::new(connection, channels, rewind.is_some()))
            }
        };
        Self {
            connection,
            index,
            peer,
            has_token: handshake.bearer().is_some(),
            state,
            backlog: Vec::new(),
            has_expiring_tokens: handshake.bearer().is_some_and(|bearer| bearer.expires),
            has_close_frame: false,
        }
    }

    /// Whether the gateway has ended the connection, as far as the client knows.
    pub fn is_ended(&self) -> bool {
        let is_refused = matches!(&self.state, State::Pusher(pusher) if pusher.is_refused);
        is_refused || self.has_close_frame || self.peer.is_closed()
    }

    /// Records a command, and returns its bytes. They are empty if the command has to wait.
    pub fn send(&mut self, now: Timestamp, command: Command, trace: &mut Trace) -> Vec<u8> {
        let connection = self.connection;
        let (fact, bytes) = match (&mut self.state, command) {
            // Like pusher-js, the client cancels a subscription that it has not sent yet.
            (State::Pusher(pusher), Command::Unsubscribe(ended)) if pusher.is_authenticating => {
                use Command::{Enter, Rewind, Subscribe};
                self.backlog.retain(|waiting| match waiting {
                    Subscribe(key, _) | Rewind(key, _) | Enter(key, _) => *key != ended,
                    _ => true,
                });
                return Vec::new();
            }
            (
                State::Pusher(Pusher {
                    is_authenticating: true,
                    ..
                })
                | State::Centrifuge(Centrifuge {
                    is_connected: false,
                    ..
                }),
                command,
            ) => {
                self.backlog.push(command);
                return Vec::new();
            }
            (State::Centrifuge(centrifuge), command) => {
                centrifuge.perform(command, trace);
                return centrifuge.take_output(now, trace);
            }
            (State::Pusher(pusher), Command::Subscribe(key, cursor)) => {
                let (channel, token) = (channel_of(&key), pusher.token(now, trace));
                let fact = Fact::Subscribed {
                    connection,
                    channel,
                    cursor,
                };
                (fact, pusher.subscribe(&key, cursor, token.as_deref()))
            }
            (State::Pusher(pusher), Command::Rewind(key, rewind)) => {
                let (channel, token) = (channel_of(&key), pusher.token(now, trace));
                trace.add(HistoryFact::Rewinds(connection).of(channel));
                let fact = Fact::Subscribed {
                    connection,
                    channel,
                    cursor: None,
                };
                (fact, pusher.rewind(&key, rewind, token.as_deref()))
            }
            (State::Pusher(pusher), Command::Enter(key, user)) => {
                let (channel, token) = (channel_of(&key), pusher.token(now, trace));
                let fact = Fact::Enters {
                    connection,
                    channel,
                    user,
                };
                (fact, pusher.enter(&key, user, token))
            }
            (State::Pusher(pusher), Command::Unsubscribe(key)) => (
                unsubscribed(connection, channel_of(&key)),
                pusher.unsubscribe(&key),
            ),
            (&mut State::Mastodon(account), Command::Request(timeline)) => (
                Fact::Mastodon(MastodonFact::Requested {
                    connection,
                    timeline,
                    account,
                }),
                mastodon::command("subscribe", timeline),
            ),
            (State::Mastodon(_), Command::Cancel(timeline)) => (
                Fact::Mastodon(MastodonFact::Cancelled {
                    connection,
                    timeline,
                }),
                mastodon::command("unsubscribe", timeline),
            ),
            (state, command) => unreachable!("{state:?} cannot send {command:?}"),
        };
        trace.add(fact);
        bytes
    }

    /// Reads all whole frames or blocks. Returns the bytes that the client answers.
    pub fn read(&mut self, now: Timestamp, trace: &mut Trace) -> Vec<u8> {
        let first = trace.entries.len();
        let mut answer = self.receive(now, trace);
        if self.has_expiring_tokens {
            self.record_receipts(now, first, trace);
        }
        if self.has_close_frame || self.peer.is_closed() {
            return Vec::new();
        }
        for command in std::mem::take(&mut self.backlog) {
            answer.extend(self.send(now, command, trace));
        }
        if let State::Centrifuge(centrifuge) = &mut self.state {
            answer.extend(centrifuge.take_output(now, trace));
        }
        answer
    }

    /// Records the gateway's time for what the client has received since the entry `first`.
    fn record_receipts(&self, at: Timestamp, first: usize, trace: &mut Trace) {
        for entry in first..trace.entries.len() {
            if let Fact::Delivered { channel, .. }
            | Fact::Retained { channel, .. }
            | Fact::Entered { channel, .. }
            | Fact::MemberAdded { channel, .. }
            | Fact::MemberRemoved { channel, .. }
            | Fact::Session(
                _,
                SessionFact::Joined(channel, _) | SessionFact::Left(channel, _),
            ) = trace.entries[entry].fact
            {
                trace.add(SessionFact::Received { channel, at }.of(self.connection));
            }
        }
    }

    fn receive(&mut self, now: Timestamp, trace: &mut Trace) -> Vec<u8> {
        let mut answer = Vec::new();
        self.peer.read(|bytes| {
            if let State::EventStream(stream) = &mut self.state {
                let length = event_stream::block_length(bytes)?;
                stream.receive(
                    str::from_utf8(&bytes[..length]).expect("blocks are text"),
                    trace,
                );
                return Some(length);
            }
            let (opcode, payload, length) = decode_frame(bytes)?;
            let json = || serde_json::from_slice(payload).expect("frames are JSON");
            match (opcode, &mut self.state) {
                (TEXT, State::Pusher(pusher)) => {
                    answer.extend(pusher.receive(now, self.connection, &json(), trace))
                }
                (TEXT, State::Mastodon(account)) => {
                    mastodon::receive(self.connection, *account, &json(), trace)
                }
                (PING, State::Mastodon(_)) => answer.extend(encode_frame(PONG, payload)),
                (TEXT, State::Centrifuge(centrifuge)) => centrifuge.receive(now, &json(), trace),
                (CLOSE, State::Centrifuge(_)) => {
                    let code = u16::from_be_bytes([payload[0], payload[1]]);
                    assert!(code < 3_500, "an SDK does not reconnect after {code}");
                    self.has_close_frame = true;
                }
                (CLOSE, _) => self.has_close_frame = true,
                _ => {}
            }
            Some(length)
        });
        answer
    }
}

/// The end of a subscription to a channel of any kind.
fn unsubscribed(connection: Connection, channel: Channel) -> Fact {
    match channel {
        ..CHANNELS => Fact::Unsubscribed {
            connection,
            channel,
        },
        _ => Fact::Exits {
            connection,
            channel,
        },
    }
}

/// The publish request of an event; `None`: no publisher has sent it. Records damaged data.
fn received_order(
    channel: Channel,
    event: &str,
    data: &str,
    trace: &mut Trace,
) -> Option<RequestNumber> {
    let order = payloads::order_in(event, data)?;
    if payloads::order_in_event(event).is_some() && payloads::mixed(order).data.to_text() != data {
        trace.add(Fact::Arrived {
            channel,
            order,
            is_intact: false,
        });
    }
    Some(order)
}

fn parse_gap(data: &Value) -> Gap {
    let mut reasons = GapReason::ALL.into_iter();
    let reason = reasons.find(|reason| data["reason"] == reason.as_str());
    let latest = data["latest"].as_str().expect("a gap has a position");
    Gap {
        reason: reason.expect("a known reason"),
        earliest: Offset(data["earliest"].as_u64().expect("an offset")),
        latest: latest.parse().expect("a valid position"),
    }
}
