//! Input of a client: bytes become messages, and each message becomes commands for its session.

use std::io;

use bytes::Bytes;
use proto::error::ErrorCode;
use proto::outcome::Operation;

use super::Count;
use super::account::{Account, HeldInput};
use super::clients::{CLIENT_CLOSED, Clients, Task};
use crate::connection::Excess;
use crate::hub::Hub;
use crate::limits::Limiter;
use crate::protocol::{Close, CloseReason, Frame, Messages, Notice, RefusedRequest};
use crate::websocket::{Compressed, Event, Inflated, Message};
use crate::workers::ConnectionIndex;

/// No ping or pong of a protocol is longer, with or without compression.
const KEEPALIVE_BYTES_MAX: usize = 128;

/// Reads from one client.
pub(super) struct Reader<'a, S> {
    pub(super) clients: &'a mut Clients<S>,
    pub(super) hub: &'a Hub,
    pub(super) index: ConnectionIndex,
}

impl<S: io::Write> Reader<'_, S> {
    /// Returns the messages that these bytes complete, and the violation after them, if any.
    pub(super) fn decode(&mut self, bytes: &[u8]) -> (Vec<Event>, Option<Close>) {
        let now = self.clients.now;
        if let Some(open) = self.clients.open_mut(self.index) {
            open.connection.heard(now);
        }
        // The client of a stream sends nothing after its request.
        let client = self.clients.get_mut(self.index);
        let parts = client.and_then(|it| Some((it.websocket.as_mut()?, &mut it.output)));
        let Some((websocket, output)) = parts else {
            return (Vec::new(), None);
        };
        let (mut messages, mut answers) = (Vec::new(), Vec::new());
        let result = websocket.feed(bytes, &mut answers, |message| messages.push(message));
        if !answers.is_empty() {
            output.push_keepalive(answers.into(), now);
            self.clients.mark_dirty(self.index);
        }
        if result.is_err() && self.clients.connection(self.index).is_none() {
            // It goes on sending after its end, and receives no further answer.
            self.clients.remove(self.index, CLIENT_CLOSED);
        }
        (messages, result.err())
    }

    /// The message in an event, if it is for the session now.
    pub(super) fn accept(&mut self, event: Event) -> Option<Message> {
        match event {
            Event::Compressed(message)
                if (self.has_held() || self.must_wait())
                    && !(self.is_suspended() && message.bytes() <= KEEPALIVE_BYTES_MAX) =>
            {
                self.clients
                    .hold(self.index, HeldInput::Compressed(message));
                None
            }
            event => self.unpack(event),
        }
    }

    fn unpack(&mut self, event: Event) -> Option<Message> {
        let message = match event {
            Event::Message(message) => message,
            Event::Compressed(message) => self.inflate(message)?,
            Event::Closed => {
                self.clients.finish_handshake(self.index);
                return None;
            }
        };
        let session = &self.clients.open_mut(self.index)?.session;
        if matches!(message, Message::Binary(_)) && session.profile().messages == Messages::Text {
            let cause = "binary frames are not part of the protocol; send text";
            self.reject(Close::new(CloseReason::Unsupported, cause));
            return None;
        }
        Some(message)
    }

    /// A message that would be ignored is not inflated: a few bytes can cause much work.
    fn inflate(&mut self, compressed: Compressed) -> Option<Message> {
        let (now, rate) = (self.clients.now, self.clients.config.limits.messages);
        let open = self.clients.open_mut(self.index)?;
        if let Err(excess) = open.connection.check_rate(rate, now) {
            self.ignore(excess);
            return None;
        }
        let sent = compressed.bytes();
        let inflated = self.clients.inflater.inflate(compressed);
        let Inflated { message, cost } = inflated.map_err(|close| self.reject(close)).ok()?;
        let saved = message.bytes().saturating_sub(sent);
        let open = self.clients.open_mut(self.index)?;
        open.connection.surcharge(cost);
        self.clients.count(Count::Inflated {
            saved: saved as u64,
        });
        Some(message)
    }

    /// Passes the first command of a frame to the session, and returns the rest. A frame that has to wait
    /// is held.
    pub(super) fn command<'f>(&mut self, frame: Frame<'f>) -> Option<Frame<'f>> {
        if !self.has_held() && !self.must_wait() || self.passes_suspension(frame) {
            return self.pass(frame);
        }
        let message = match frame {
            Frame::Text(text) => Message::Text(text.into()),
            Frame::Binary(bytes) => Message::Binary(Bytes::copy_from_slice(bytes)),
        };
        self.clients.hold(self.index, HeldInput::Plain(message, 0));
        None
    }

    /// Passes the next held command to the session.
    pub(super) fn held_command(&mut self) -> Option<()> {
        if self.must_wait() {
            self.clients.account(self.index)?.has_task = false;
            return None;
        }
        let account = self.clients.account(self.index)?;
        let is_delayed = account.delayed_until.is_some();
        let (since, first) = account.pop().unzip();
        let rest = match first {
            Some(HeldInput::Compressed(message)) => self
                .unpack(Event::Compressed(message))
                .map(|message| (message, 0)),
            Some(HeldInput::Plain(message, handled)) => {
                if is_delayed {
                    self.clients.count(Count::Limited(Limiter::Messages));
                }
                let rest = self
                    .pass(message.frame().after(handled))
                    .map(|rest| rest.bytes().len());
                rest.map(|rest| message.bytes() - rest)
                    .map(|handled| (message, handled))
            }
            None => None,
        };
        let account = self.clients.account(self.index)?;
        account.has_task = false;
        match rest.zip(since) {
            Some(((message, handled), since)) => {
                account.push_front(since, HeldInput::Plain(message, handled))
            }
            None if !account.has_held() => account.delayed_until = None,
            None => {}
        }
        self.clients.review_account(self.index);
        Some(())
    }

    fn is_suspended(&self) -> bool {
        let client = self.clients.get(self.index);
        client.is_some_and(|client| client.output.is_suspended())
    }

    /// Whether a frame is a keep-alive of a suspended client. It overtakes the commands that wait.
    fn passes_suspension(&mut self, frame: Frame<'_>) -> bool {
        self.is_suspended()
            && frame.bytes().len() <= KEEPALIVE_BYTES_MAX
            && (self.clients.open_mut(self.index)).is_some_and(|it| it.session.is_keepalive(frame))
    }

    fn has_held(&mut self) -> bool {
        let account = self
            .clients
            .open_mut(self.index)
            .and_then(|open| open.account.as_deref());
        account.is_some_and(Account::has_held)
    }

    /// Whether the next command waits: for the session, for earlier work, for a revocation state, or for the message rate.
    fn must_wait(&mut self) -> bool {
        self.clients.check_lease(self.index);
        if self.clients.must_wait(self.index) {
            return true;
        }
        let (now, rate) = (self.clients.now, self.clients.config.limits.messages);
        let open = self
            .clients
            .open_mut(self.index)
            .filter(|open| open.session.profile().delays_commands);
        let delay = open.and_then(|open| open.connection.delay(rate, now));
        if let Some(delay) = delay
            && let Some(account) = self.clients.account(self.index)
        {
            account.delayed_until = Some(now + delay);
            self.clients.queue(self.index, Task::Schedule);
        }
        delay.is_some()
    }

    /// Above the message rate, the whole frame is ignored.
    fn pass<'f>(&mut self, frame: Frame<'f>) -> Option<Frame<'f>> {
        let (now, rate) = (self.clients.now, self.clients.config.limits.messages);
        let open = self.clients.open_mut(self.index)?;
        if let Err(excess) = open.connection.admit_command(rate, now) {
            self.ignore(excess);
            return None;
        }
        self.clients
            .call(self.hub, self.index, |session, context| {
                session.receive(frame, context)
            })?
    }

    /// A message exceeds the rate.
    fn ignore(&mut self, excess: Excess) {
        let rate = self.clients.config.limits.messages;
        self.clients.count(Count::Limited(Limiter::Messages));
        let message = || format!("too many messages: {} per second are allowed", rate.per_s);
        match excess {
            Excess::First => {
                let refused = RefusedRequest::new(
                    Operation::Request,
                    ErrorCode::RateLimited.into(),
                    message(),
                );
                self.clients.refuse(self.index, refused);
                self.clients
                    .notify(self.hub, self.index, Notice::RateLimited(message()))
            }
            Excess::Repeated => {}
            Excess::Persistent => self.clients.close(
                self.index,
                &Close::new(CloseReason::TooManyMessages, message()),
            ),
        }
    }

    /// Disconnects a client for input that its transport or protocol does not allow.
    pub(super) fn reject(&mut self, close: Close) {
        if self.clients.connection(self.index).is_none() {
            return;
        }
        self.clients.count(Count::Invalid(close.reason.label()));
        self.clients.close(self.index, &close);
    }
}
