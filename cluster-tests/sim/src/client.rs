//! A client of the simulation: speaks the Pusher protocol over a socket in memory, and turns
//! what it reads into facts.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use gateway_core::hub::ConnectionIndex;
use gateway_core::protocol::pusher::auth::channel_signature;
use proto::app::{App, Secret};
use proto::channel::{ChannelKey, ChannelName};
use proto::id::ConnectionId;
use proto::position::{Gap, GapReason, Offset, Position};
use serde_json::{Value, json};

use super::trace::{Channel, Connection, Fact, Trace, User, Users};

const KEY: &str = "key";
const SECRET: &str = "secret";
/// Bytes that the kernels keep for a client that does not read.
const SOCKET_BYTES: usize = 512;

/// The app of all clients. `counts`: whether they receive the numbers of subscribers.
pub fn app(counts: bool) -> App {
    let mut app = App::new("app".parse().expect("a valid id"), KEY, SECRET);
    app.subscription_count = counts;
    app
}

/// The bytes on their way to a client.
#[derive(Debug, Default)]
struct Wire {
    bytes: Vec<u8>,
    /// The client does not read.
    stalls: bool,
    /// The gateway has closed the socket.
    is_closed: bool,
}

/// The gateway's end of a connection.
#[derive(Debug)]
pub struct Socket(Rc<RefCell<Wire>>);

impl io::Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut wire = self.0.borrow_mut();
        let room = if wire.stalls {
            SOCKET_BYTES.saturating_sub(wire.bytes.len())
        } else {
            usize::MAX
        };
        if room == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let written = bytes.len().min(room);
        wire.bytes.extend_from_slice(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.0.borrow_mut().is_closed = true;
    }
}

/// The client's end.
#[derive(Debug)]
pub struct Client {
    /// Its name in the trace.
    pub connection: Connection,
    /// Its place in the worker.
    pub index: ConnectionIndex,
    wire: Rc<RefCell<Wire>>,
    /// Its name at the gateway, which it needs for signatures.
    id: Option<ConnectionId>,
    /// Channels that were acknowledged with a gap. The gap itself follows.
    with_gap: Vec<ChannelName>,
    is_refused: bool,
}

/// A new connection: the gateway's end and what both ends share.
#[derive(Debug)]
pub struct Line(Rc<RefCell<Wire>>);

impl Line {
    /// A connection on which nothing has been sent.
    pub fn new() -> (Socket, Self) {
        let wire = Rc::new(RefCell::new(Wire::default()));
        (Socket(Rc::clone(&wire)), Self(wire))
    }
}

impl Client {
    /// The client of a connection that the worker has opened.
    pub fn new(connection: Connection, index: ConnectionIndex, line: Line) -> Self {
        Self {
            connection,
            index,
            wire: line.0,
            id: None,
            with_gap: Vec::new(),
            is_refused: false,
        }
    }

    /// Stops reading, or continues.
    pub fn set_stalls(&self, stalls: bool) {
        self.wire.borrow_mut().stalls = stalls;
    }

    /// Whether it does not read.
    pub fn stalls(&self) -> bool {
        self.wire.borrow().stalls
    }

    /// Whether the gateway has ended the connection, as far as the client knows.
    pub fn is_ended(&self) -> bool {
        self.is_refused || self.wire.borrow().is_closed
    }

    /// The bytes that subscribe to a channel.
    pub fn subscribe(&self, channel: &ChannelKey, cursor: Option<Position>) -> Vec<u8> {
        let recover = match cursor {
            None => json!(true),
            Some(cursor) => json!({
                "epoch": cursor.epoch.to_string(),
                "offset": cursor.offset.0,
            }),
        };
        let channel = channel.channel.as_str();
        command(
            "pusher:subscribe",
            &json!({ "channel": channel, "recover": recover }),
        )
    }

    /// The bytes that enter a presence channel.
    pub fn enter(&self, channel: &ChannelKey, user: User) -> Vec<u8> {
        let id = self.id.expect("a gateway greets its clients first");
        let data = json!({ "user_id": user.to_string() }).to_string();
        let secret = Secret::new(SECRET);
        let signature = channel_signature(&secret, id, &channel.channel, Some(&data));
        let data = json!({
            "channel": channel.channel.as_str(),
            "auth": format!("{KEY}:{signature}"),
            "channel_data": data,
        });
        command("pusher:subscribe", &data)
    }

    /// The bytes that unsubscribe from a channel.
    pub fn unsubscribe(&self, channel: &ChannelKey) -> Vec<u8> {
        let data = json!({ "channel": channel.channel.as_str() });
        command("pusher:unsubscribe", &data)
    }

    /// Reads all whole frames. Returns the bytes that the client answers.
    pub fn read(&mut self, trace: &mut Trace) -> Vec<u8> {
        let mut answer = Vec::new();
        if self.stalls() {
            return answer;
        }
        let bytes = std::mem::take(&mut self.wire.borrow_mut().bytes);
        let mut rest = &bytes[..];
        while let Some((opcode, payload, after)) = frame(rest) {
            rest = after;
            match opcode {
                TEXT => {
                    let frame: Value = serde_json::from_slice(payload).expect("frames are JSON");
                    if frame["event"] == "pusher:ping" {
                        answer.extend(command("pusher:pong", &json!({})));
                    }
                    self.understand(&frame, trace);
                }
                CLOSE => self.is_refused = true,
                _ => {}
            }
        }
        let rest = rest.to_vec();
        self.wire.borrow_mut().bytes = rest;
        answer
    }

    fn understand(&mut self, frame: &Value, trace: &mut Trace) {
        let connection = self.connection;
        let event = frame["event"].as_str().expect("frames have an event");
        let name = frame["channel"].as_str();
        let data = frame["data"].as_str().unwrap_or("null");
        if event == "e" {
            let channel = number(name.expect("publications name their channel"));
            let order = data.parse().expect("our payloads are numbers");
            // Only retained publications have no position.
            return trace.add(match position(&frame["position"]) {
                Some(position) => Fact::Delivered {
                    connection,
                    channel,
                    position,
                    order,
                },
                None => Fact::Retained {
                    connection,
                    channel,
                    order: Some(order),
                },
            });
        }
        let data: Value = serde_json::from_str(data).expect("the data of our frames is JSON");
        match event {
            "pusher:connection_established" => {
                let id = data["socket_id"].as_str().expect("it has an id");
                self.id = Some(id.parse().expect("a valid id"));
            }
            "pusher_internal:subscription_succeeded" => {
                let name = name.expect("it names its channel");
                let channel = number(name);
                if let Some(ids) = data["presence"]["ids"].as_array() {
                    let users = ids.iter().map(|id| 1 << user(id));
                    let users = users.fold(0, |all, user: Users| all | user);
                    return trace.add(Fact::Entered {
                        connection,
                        channel,
                        users,
                    });
                }
                if data["recovered"] == false {
                    return self.with_gap.push(name.parse().expect("a valid name"));
                }
                trace.add(Fact::Attached {
                    connection,
                    channel,
                    position: position(&data["position"]).expect("the client asked for it"),
                });
            }
            "pusher_internal:member_added" => trace.add(Fact::Came {
                connection,
                channel: number(name.expect("it names its channel")),
                user: user(&data["user_id"]),
            }),
            "pusher_internal:member_removed" => trace.add(Fact::Went {
                connection,
                channel: number(name.expect("it names its channel")),
                user: user(&data["user_id"]),
            }),
            "dunlin:gap" => self.gap(&data, trace),
            "pusher:cache_miss" => trace.add(Fact::Retained {
                connection,
                channel: number(name.expect("it names its channel")),
                order: None,
            }),
            "pusher_internal:subscription_count" => trace.add(Fact::Count {
                connection,
                channel: number(name.expect("it names its channel")),
                count: data["subscription_count"].as_u64().expect("a number") as u32,
            }),
            // A node has no memory for another member. The client tries again on a new connection.
            "pusher:subscription_error"
                if frame["data"]["error"]
                    .as_str()
                    .is_some_and(|error| error.ends_with("overloaded")) =>
            {
                self.is_refused = true
            }
            // It moves no subscription: a client may resume from an older position.
            "dunlin:position" | "pusher:ping" | "pusher:error" => {}
            _ => panic!("connection {connection} does not expect {frame}"),
        }
    }

    fn gap(&mut self, data: &Value, trace: &mut Trace) {
        let connection = self.connection;
        let name = data["channel"].as_str().expect("it names its channel");
        // A gap in a room only moves the position: members have received the difference.
        if name.starts_with("presence-") {
            return;
        }
        let channel = number(name);
        let reason = GapReason::ALL.into_iter();
        let mut reason = reason.filter(|reason| data["reason"] == reason.as_str());
        let latest = data["latest"].as_str().expect("it has a position");
        let latest: Position = latest.parse().expect("a valid position");
        let gap = Gap {
            reason: reason.next().expect("a known reason"),
            earliest: Offset(data["earliest"].as_u64().expect("an offset")),
            latest,
        };
        trace.add(Fact::Gap {
            connection,
            channel,
            gap,
        });
        let acknowledged = self.with_gap.iter().position(|it| it.as_str() == name);
        if let Some(at) = acknowledged {
            self.with_gap.swap_remove(at);
            trace.add(Fact::Attached {
                connection,
                channel,
                position: latest,
            });
        }
    }
}

const TEXT: u8 = 1;
const CLOSE: u8 = 8;

/// The first frame of a server: its opcode, its payload, and what follows.
fn frame(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (length, header) = match *bytes.get(1)? {
        126 => {
            let length = bytes.get(2..4)?.try_into().expect("two bytes");
            (usize::from(u16::from_be_bytes(length)), 4)
        }
        127 => {
            let length = bytes.get(2..10)?.try_into().expect("eight bytes");
            (u64::from_be_bytes(length) as usize, 10)
        }
        length => (usize::from(length), 2),
    };
    let payload = bytes.get(header..header + length)?;
    Some((bytes[0] & 0xf, payload, &bytes[header + length..]))
}

/// A text frame of a client, masked with zeros.
fn command(event: &str, data: &Value) -> Vec<u8> {
    let text = json!({ "event": event, "data": data }).to_string();
    let mut bytes = vec![0x80 | TEXT];
    match text.len() {
        length @ 0..126 => bytes.push(0x80 | length as u8),
        length => {
            bytes.push(0x80 | 126);
            bytes.extend((length as u16).to_be_bytes());
        }
    }
    bytes.extend([0; 4]);
    bytes.extend(text.as_bytes());
    bytes
}

fn position(value: &Value) -> Option<Position> {
    Some(Position {
        epoch: value["epoch"].as_str()?.parse().ok()?,
        offset: Offset(value["offset"].as_u64()?),
    })
}

fn number(channel: &str) -> Channel {
    let number = channel.rsplit('-').next().unwrap_or_default();
    number.parse().expect("our channels end in a number")
}

fn user(id: &Value) -> User {
    let id = id.as_str().and_then(|id| id.parse().ok());
    id.expect("our users are numbers")
}
