//! The [work](crate::work) of one connection: its unanswered questions, the bytes that its session
//! keeps, and the input that waits meanwhile. An idle connection has no account.

use std::collections::VecDeque;

use proto::time::Timestamp;

use crate::websocket::{Compressed, Message};
use crate::work::{KEPT_BYTES_MAX, Kind, REQUESTS_MAX, WAIT_MAX, Work};

/// With this many bytes of held input, the socket is not read: the subscriptions of a page, each with a
/// large token.
pub(super) const HELD_BYTES_MAX: usize = 256 * 1_024;
/// The memory of a held message without its bytes.
const MESSAGE_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Account {
    /// With the time at which each arrived.
    held: VecDeque<(Timestamp, HeldInput)>,
    held_bytes: usize,
    /// Whether a task will pass on the next input.
    pub(super) has_task: bool,
    /// Whether the driver has stopped reading the socket.
    pub(super) is_paused: bool,
    /// When the message rate allows the next command. Set until no input is held.
    pub(super) delayed_until: Option<Timestamp>,
    requests: u16,
    request_bytes: usize,
    proxy_calls: u16,
    proxy_calls_max: u16,
    reads: u16,
    /// Whether the answer to a read may still be in the outbox.
    pub(super) is_writing: bool,
    /// What the session keeps for the client.
    pub(super) kept_bytes: usize,
}

/// A message that waits.
#[derive(Debug)]
pub(super) enum HeldInput {
    /// With the number of its bytes that are handled. So the rest is not copied for each command.
    Plain(Message, usize),
    /// It is inflated in its turn, because a few bytes can become many.
    Compressed(Compressed),
}

impl HeldInput {
    fn bytes(&self) -> usize {
        MESSAGE_BYTES
            + match self {
                Self::Plain(message, _) => message.bytes(),
                Self::Compressed(message) => message.bytes(),
            }
    }
}

impl Account {
    pub(super) fn new() -> Self {
        Self {
            held: VecDeque::new(),
            held_bytes: 0,
            has_task: false,
            is_paused: false,
            delayed_until: None,
            requests: 0,
            request_bytes: 0,
            proxy_calls: 0,
            proxy_calls_max: u16::MAX,
            reads: 0,
            is_writing: false,
            kept_bytes: 0,
        }
    }

    pub(super) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub(super) fn push_back(&mut self, since: Timestamp, input: HeldInput) {
        self.held_bytes += input.bytes();
        self.held.push_back((since, input));
    }

    pub(super) fn push_front(&mut self, since: Timestamp, input: HeldInput) {
        self.held_bytes += input.bytes();
        self.held.push_front((since, input));
    }

    pub(super) fn pop(&mut self) -> Option<(Timestamp, HeldInput)> {
        let first = self.held.pop_front()?;
        self.held_bytes -= first.1.bytes();
        Some(first)
    }

    /// The session has asked its shell.
    pub(super) fn begin(&mut self, work: Work) {
        self.requests += 1;
        self.request_bytes += work.memory();
        match work.kind {
            Kind::Request => {}
            Kind::Read => self.reads += 1,
            Kind::ProxyCall(most) => {
                (self.proxy_calls, self.proxy_calls_max) = (self.proxy_calls + 1, most)
            }
        }
    }

    /// The shell has answered.
    pub(super) fn end(&mut self, work: Work) {
        self.requests -= 1;
        self.request_bytes -= work.memory();
        match work.kind {
            Kind::Request => {}
            Kind::Read => (self.reads, self.is_writing) = (self.reads - 1, true),
            Kind::ProxyCall(_) => self.proxy_calls -= 1,
        }
    }

    /// Whether the connection has room for another call of a proxy.
    pub(super) fn may_call_proxy(&self) -> bool {
        self.proxy_calls < self.proxy_calls_max
    }

    /// Until when the next command waits for that room. Then it goes on, and is refused if it needs a proxy.
    fn patient_until(&self) -> Option<Timestamp> {
        let (since, _) = self.held.front().filter(|_| !self.may_call_proxy())?;
        Some(*since + WAIT_MAX)
    }

    /// When waiting input goes on by itself.
    pub(super) fn due(&self, now: Timestamp) -> Option<Timestamp> {
        let times = [self.delayed_until, self.patient_until()];
        times
            .into_iter()
            .flatten()
            .filter(|until| *until > now)
            .min()
    }

    /// Whether the next command has to wait. `owes`: answers are in the outbox.
    pub(super) fn is_full(&self, now: Timestamp, owes: bool) -> bool {
        self.requests >= REQUESTS_MAX
            || self.request_bytes >= KEPT_BYTES_MAX
            || !self.may_call_proxy() && self.patient_until().is_none_or(|until| now < until)
            || self.reads > 0
            || self.is_writing && owes
            || self.delayed_until.is_some_and(|until| now < until)
    }

    /// Whether no more input should be read.
    pub(super) fn should_pause(&self) -> bool {
        let most = HELD_BYTES_MAX / (1 + usize::from(self.is_paused));
        self.held_bytes >= most
    }

    /// Whether a command has had no effect yet, and would be lost with the connection.
    pub(super) fn has_unperformed(&self) -> bool {
        self.has_held() || self.proxy_calls > 0
    }

    /// Whether any question is unanswered.
    pub(super) fn has_requests(&self) -> bool {
        self.requests > 0
    }

    /// Whether any question or input waits.
    pub(super) fn is_busy(&self) -> bool {
        self.has_requests() || self.has_held()
    }

    /// Whether the connection needs no account.
    pub(super) fn is_empty(&self) -> bool {
        !self.is_busy()
            && !self.has_task
            && !self.is_writing
            && !self.is_paused
            && self.kept_bytes == 0
    }

    /// The memory of its input, its questions, and what its session has reserved.
    pub(super) fn bytes(&self) -> usize {
        self.held_bytes + self.request_bytes + self.kept_bytes
    }
}
