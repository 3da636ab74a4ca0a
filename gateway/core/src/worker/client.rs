//! One client: its socket, its protocol state, and what waits to be written.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::position::Position;
use proto::time::Timestamp;

use super::mastodon::Reader;
use crate::connection::Connection;
use crate::outbox::{GATHER, Outbox};
use crate::protocol::{Close, Protocol, mastodon};
use crate::watchlist::Watching;
use crate::websocket::WebSocket;
use crate::wheel::Second;
use proto::app::App;

/// Bytes that may wait while the head of an event stream is held back.
const HELD_BYTES_MAX: usize = 64 * 1_024;

/// A connection that begins.
#[derive(Debug)]
pub struct Opening<S> {
    /// Its socket.
    pub socket: S,
    /// The head of the HTTP response, written before everything else. Empty if the HTTP
    /// server has written it.
    pub head: Bytes,
    /// The kind of client.
    pub client: NewClient,
}

/// A new client.
#[derive(Debug)]
pub enum NewClient {
    /// A WebSocket of an app.
    WebSocket(Protocol, Arc<App>),
    /// A WebSocket that only receives the reason for its end.
    Refused(Protocol, Close),
    /// A client of Mastodon.
    Mastodon(Arc<App>, Box<mastodon::session::Opening>),
    /// A client of Mastodon that should connect again, after this delay.
    MastodonSentOn(mastodon::message::Format, Option<Duration>),
    /// An event stream.
    EventStream {
        /// The app.
        app: Arc<App>,
        /// The channels, ordered by name.
        channels: Vec<ChannelName>,
        /// For each channel the position from which the client resumes.
        cursor: Vec<Option<Position>>,
        /// Whether the data is the whole message, and not only its payload.
        envelope: bool,
        /// How long its token is valid.
        valid_for: Option<Duration>,
    },
}

/// How a client is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// By WebSocket.
    WebSocket,
    /// By an event stream.
    EventStream,
}

#[derive(Debug)]
pub(super) struct Client<S> {
    pub(super) socket: S,
    pub(super) outbox: Outbox,
    pub(super) wire: Wire,
    /// Encodes the frames of a WebSocket. Event streams do not use it.
    pub(super) protocol: Protocol,
    /// `None`: it was refused, or has left, and only reads the reason.
    pub(super) session: Option<Session>,
    /// For a client of Mastodon, this replaces `protocol`.
    pub(super) reader: Option<Box<Reader>>,
    /// Whether it is in the list of clients to be flushed.
    pub(super) dirty: bool,
    /// The socket is full, and the driver waits for room.
    pub(super) is_blocked: bool,
    /// When the server ended the connection. The client has some time to read the rest.
    pub(super) closing_since: Option<Timestamp>,
    pub(super) opened_at: Timestamp,
    pub(super) written_at: Timestamp,
    /// When the worker looks after it next.
    pub(super) looked_at: Second,
    /// Bytes of its outbox that are counted in the budget.
    pub(super) counted: usize,
    /// It has fallen behind in some channel.
    pub(super) is_behind: bool,
    /// It has had a subscription that it cannot resume, so it misses what is published while it
    /// reconnects.
    pub(super) is_plain: bool,
    /// Since when a subscription may have waited for its acknowledgement.
    pub(super) pending_since: Option<Timestamp>,
}

/// The session of a client that was admitted.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) connection: Connection,
    /// The users on its watchlist whose state it does not know yet.
    pub(super) watching: Option<Box<Watching>>,
}

/// The wire format.
#[derive(Debug)]
pub(super) enum Wire {
    WebSocket(Box<WebSocket>),
    EventStream(Box<EventStream>),
}

/// A stream of some channels, ordered by name.
#[derive(Debug, Default)]
pub(super) struct EventStream {
    /// The head of the response. It is sent when the stream is attached to all its
    /// channels: a client whose stream has opened misses nothing from then on.
    pub(super) head: Option<Bytes>,
    pub(super) channels: Box<[ChannelName]>,
    /// The position in each channel.
    pub(super) cursor: Box<[Option<Position>]>,
    /// Channels that are not attached yet.
    pub(super) unattached: usize,
    /// Whether the client has its position for certain. Some libraries ignore an `id` without data.
    pub(super) knows_cursor: bool,
    pub(super) envelope: bool,
    /// When its token expires.
    pub(super) expires_at: Option<Timestamp>,
}

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    /// Everything is written.
    Done,
    /// The socket is full.
    Blocked,
    /// The connection is lost.
    Gone,
}

/// The result of sending one frame, with its bytes.
pub(super) enum Offered {
    Written(usize),
    Queued(usize),
    Gone,
}

impl EventStream {
    pub(super) fn set(&mut self, channel: &ChannelName, position: Position) {
        if let Ok(at) = self.channels.binary_search(channel) {
            self.cursor[at] = Some(position);
        }
    }
}

impl<S: io::Write> Client<S> {
    pub(super) fn new(socket: S, wire: Wire, protocol: Protocol, now: Timestamp) -> Self {
        Self {
            socket,
            outbox: Outbox::default(),
            wire,
            protocol,
            session: None,
            reader: None,
            dirty: false,
            is_blocked: false,
            closing_since: None,
            opened_at: now,
            written_at: now,
            looked_at: Second::NEVER,
            counted: 0,
            is_behind: false,
            is_plain: false,
            pending_since: None,
        }
    }

    pub(super) fn transport(&self) -> Transport {
        match self.wire {
            Wire::WebSocket(_) => Transport::WebSocket,
            Wire::EventStream(_) => Transport::EventStream,
        }
    }

    /// Sends a frame. `direct`: writes it at once if nothing waits before it.
    pub(super) fn offer(&mut self, frame: &Bytes, direct: bool) -> Offered {
        if direct && !self.is_blocked && !self.is_held() {
            return match self.write_now(frame) {
                Write::Done => Offered::Written(frame.len()),
                Write::Blocked => Offered::Queued(frame.len()),
                Write::Gone => Offered::Gone,
            };
        }
        self.outbox.push(frame.clone());
        Offered::Queued(frame.len())
    }

    fn write_now(&mut self, frame: &Bytes) -> Write {
        if !self.outbox.is_empty() {
            self.outbox.push(frame.clone());
            return Write::Blocked;
        }
        match self.socket.write(frame) {
            Ok(written) if written == frame.len() => Write::Done,
            Ok(written) => {
                self.outbox.push_rest(frame, written);
                Write::Blocked
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.outbox.push(frame.clone());
                Write::Blocked
            }
            Err(_) => Write::Gone,
        }
    }

    /// Writes the outbox, many frames per write.
    pub(super) fn flush(&mut self) -> Write {
        if self.is_held() {
            return Write::Done;
        }
        while !self.outbox.is_empty() {
            let mut slices = [IoSlice::new(&[]); GATHER];
            let count = self.outbox.gather(&mut slices);
            match self.socket.write_vectored(&slices[..count]) {
                Ok(written) => self.outbox.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Write::Blocked,
                Err(_) => return Write::Gone,
            }
        }
        Write::Done
    }

    /// Whether the head of an event stream is held back.
    pub(super) fn is_held(&self) -> bool {
        matches!(&self.wire, Wire::EventStream(stream) if stream.head.is_some())
    }

    /// Puts the head of an event stream before everything that waits.
    pub(super) fn begin(&mut self) {
        if let Wire::EventStream(stream) = &mut self.wire
            && let Some(head) = stream.head.take()
        {
            self.outbox.push_front(head);
        }
    }

    /// Bounds what the attached channels add while others are still pending.
    pub(super) fn begin_if_much_waits(&mut self) {
        if self.outbox.bytes() > HELD_BYTES_MAX {
            self.begin();
        }
    }
}
