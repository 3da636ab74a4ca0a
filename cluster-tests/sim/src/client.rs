//! The clients of the simulation. Each speaks its protocol over a socket in memory, and turns what
//! it reads into facts.

mod event_stream;
mod mastodon;
mod pusher;
mod socket;

use gateway_core::hub::ConnectionIndex;
use proto::app::App;
use proto::channel::ChannelKey;
use proto::position::{Gap, GapReason, Offset, Position};
use serde_json::Value;

use crate::instance::{Account, Timeline};
use crate::payloads;
use crate::trace::{Channel, Connection, Fact, MastodonFact, Order, Protocol, Trace, User};
use crate::workload::{CHANNELS, channel_of};
use event_stream::EventStream;
use pusher::Pusher;
use socket::{CLOSE, PING, PONG, TEXT, decode_frame, encode_frame};
pub use socket::{Peer, Socket};

const KEY: &str = "key";
const SECRET: &str = "secret";

/// The app of Pusher clients and event streams. `counts`: whether it counts subscribers.
pub fn app(counts: bool) -> App {
    let mut app = App::new("app".parse().expect("a valid id"), KEY, SECRET);
    app.subscription_count = counts;
    app
}

/// The request with which a client connects.
#[derive(Debug, Clone)]
pub enum Handshake {
    Pusher,
    /// The channels in the order of their names, with the positions from which the client resumes.
    EventStream(Vec<(ChannelKey, Option<Position>)>),
    Mastodon(Account),
}

impl Handshake {
    /// Its protocol.
    pub fn protocol(&self) -> Protocol {
        match self {
            Self::Pusher => Protocol::Pusher,
            Self::EventStream(_) => Protocol::EventStream,
            Self::Mastodon(_) => Protocol::Mastodon,
        }
    }
}

/// What a client sends on its WebSocket.
#[derive(Debug, Clone)]
pub enum Command {
    /// Pusher: subscribes to a channel, and resumes from this position.
    Subscribe(ChannelKey, Option<Position>),
    /// Pusher: enters a presence channel.
    Enter(ChannelKey, User),
    /// Pusher: unsubscribes from a channel of any kind.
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
    state: State,
    has_close_frame: bool,
}

#[derive(Debug)]
enum State {
    Pusher(Pusher),
    EventStream(EventStream),
    Mastodon(Account),
}

impl Client {
    /// The client of a connection that the worker has opened.
    pub fn new(
        connection: Connection,
        index: ConnectionIndex,
        peer: Peer,
        handshake: &Handshake,
        trace: &mut Trace,
    ) -> Self {
        let state = match handshake {
            Handshake::Pusher => State::Pusher(Pusher::default()),
            Handshake::Mastodon(account) => State::Mastodon(*account),
            Handshake::EventStream(channels) => {
                for (key, cursor) in channels {
                    trace.add(Fact::Subscribed {
                        connection,
                        channel: channel_of(key),
                        cursor: *cursor,
                    });
                }
                State::EventStream(EventStream::new(connection, channels))
            }
        };
        Self {
            connection,
            index,
            peer,
            state,
            has_close_frame: false,
        }
    }

    /// Whether the gateway has ended the connection, as far as the client knows.
    pub fn is_ended(&self) -> bool {
        let is_refused = matches!(&self.state, State::Pusher(pusher) if pusher.is_refused);
        is_refused || self.has_close_frame || self.peer.is_closed()
    }

    /// Records a command, and returns its bytes.
    pub fn send(&self, command: Command, trace: &mut Trace) -> Vec<u8> {
        let connection = self.connection;
        let (fact, bytes) = match (&self.state, command) {
            (State::Pusher(pusher), Command::Subscribe(key, cursor)) => (
                Fact::Subscribed {
                    connection,
                    channel: channel_of(&key),
                    cursor,
                },
                pusher.subscribe(&key, cursor),
            ),
            (State::Pusher(pusher), Command::Enter(key, user)) => (
                Fact::Enters {
                    connection,
                    channel: channel_of(&key),
                    user,
                },
                pusher.enter(&key, user),
            ),
            (State::Pusher(pusher), Command::Unsubscribe(key)) => {
                let fact = match channel_of(&key) {
                    channel @ ..CHANNELS => Fact::Unsubscribed {
                        connection,
                        channel,
                    },
                    channel => Fact::Exits {
                        connection,
                        channel,
                    },
                };
                (fact, pusher.unsubscribe(&key))
            }
            (&State::Mastodon(account), Command::Request(timeline)) => (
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
    pub fn read(&mut self, trace: &mut Trace) -> Vec<u8> {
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
                    answer.extend(pusher.receive(self.connection, &json(), trace))
                }
                (TEXT, State::Mastodon(account)) => {
                    mastodon::receive(self.connection, *account, &json(), trace)
                }
                (PING, State::Mastodon(_)) => answer.extend(encode_frame(PONG, payload)),
                (CLOSE, _) => self.has_close_frame = true,
                _ => {}
            }
            Some(length)
        });
        answer
    }
}

/// The publish request of an event; `None`: no publisher has sent it. Records damaged data.
fn received_order(channel: Channel, event: &str, data: &str, trace: &mut Trace) -> Option<Order> {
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
