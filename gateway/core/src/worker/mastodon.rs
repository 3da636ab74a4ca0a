//! Clients of Mastodon's streaming API.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::id::ConnectionId;
use proto::time::Timestamp;

use super::channels::index;
use super::client::{Offered, Wire};
use super::closing::CLIENT_GONE;
use super::{Count, Counts, Effect, Worker};
use crate::broadcast::Broadcast;
use crate::hub::ConnectionIndex;
use crate::protocol::mastodon::message::{Format, Message};
use crate::protocol::mastodon::session::{self, Opening, Session};
use crate::protocol::mastodon::stream::{Answer, Question};
use crate::protocol::mastodon::{TokenId, recheck};
use crate::protocol::session::Effect as Decided;
use crate::protocol::{Close, CloseCode, Recover};

/// The time between two comments in an event stream.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Silence after which a WebSocket must answer a ping.
pub(super) const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(30);

/// What such a client has in addition.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) session: Session,
    pub(super) heartbeat_at: Timestamp,
    /// Since when its subscriptions have been waiting, if there are any that wait.
    pub(super) waits_since: Timestamp,
    /// It has lost events, and waits for its turn to be disconnected.
    pub(super) must_reload: bool,
}

/// A question for the database, and the client that waits for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lookup {
    pub question: Question,
    index: ConnectionIndex,
    connection: Option<ConnectionId>,
}

impl<S: io::Write> Worker<S> {
    pub(super) fn open_reader(&mut self, client: usize, opening: Opening) {
        let (format, mut effects) = (opening.format, Vec::new());
        let (it, session) = (
            &mut self.clients[client],
            Session::open(opening, &mut effects),
        );
        self.effects
            .push(Effect::Recheck(recheck::Input::Opened(session.token())));
        it.reader = Some(Box::new(Reader {
            session,
            heartbeat_at: self.now + HEARTBEAT,
            waits_since: self.now,
            must_reload: false,
        }));
        if let Wire::EventStream(stream) = &mut it.wire {
            stream.unattached = effects
                .iter()
                .filter(|it| matches!(it, session::Effect::Subscribe(_)))
                .count();
            self.put(client, format.encode(":)\n"));
        }
        self.perform_for_reader(client, effects);
    }

    pub(super) fn text_of_reader(&mut self, client: usize, text: &str) {
        let Some(reader) = &mut self.clients[client].reader else {
            return;
        };
        let (most, mut effects) = (self.config.limits.subscriptions_max as usize, Vec::new());
        let command = reader.session.receive(text, most, &mut effects);
        self.count(command.map_or(Count::Invalid("malformed"), Count::Received));
        self.perform_for_reader(client, effects);
    }

    pub(super) fn looked_up(&mut self, lookup: Lookup, answer: Answer) {
        let (client, mut effects) = (lookup.index.0 as usize, Vec::new());
        if self.connection_id(client) == lookup.connection
            && let Some(reader) = self
                .clients
                .get_mut(client)
                .and_then(|it| it.reader.as_mut())
        {
            reader.session.answer(lookup.question, answer, &mut effects);
            self.perform_for_reader(client, effects);
        }
    }

    pub(super) fn close_reader(&mut self, client: usize) {
        if let Some(reader) = self.clients.get_mut(client).and_then(|it| it.reader.take()) {
            self.effects.push(Effect::Recheck(recheck::Input::Closed(
                reader.session.token(),
            )));
            let mut effects = Vec::new();
            reader.session.close(&mut effects);
            self.perform_for_reader(client, effects);
        }
    }

    /// Ends the connections of these tokens, which are sorted.
    pub(super) fn revoke(&mut self, tokens: &[TokenId]) {
        let is_revoked = |reader: &Reader| tokens.binary_search(&reader.session.token()).is_ok();
        let revoked = self
            .clients
            .iter()
            .filter(|(_, found)| found.reader.as_deref().is_some_and(is_revoked));
        for client in revoked.map(|(client, _)| client).collect::<Vec<_>>() {
            self.refuse(client, revocation());
        }
    }

    /// Sends the comment of an event stream, if it is due.
    pub(super) fn heartbeat(&mut self, client: usize) {
        if let Some(reader) = self.clients[client]
            .reader
            .as_mut()
            .filter(|it| self.now >= it.heartbeat_at)
        {
            reader.heartbeat_at = (reader.heartbeat_at + HEARTBEAT).max(self.now);
            let comment = reader.session.format.encode(":thump\n\n");
            self.put(client, comment);
            if self.hub.is_pending(index(client)) {
                self.reload_if_late(client);
            }
        }
    }

    pub(super) fn deliver_to_reader(
        &mut self,
        client: usize,
        broadcasts: &[Arc<Broadcast>],
        direct: bool,
        counts: &mut Counts,
    ) {
        let it = &mut self.clients[client];
        let Some(reader) = it.reader.take() else {
            return;
        };
        let (mut is_killed, mut after_loss, mut is_gone) = (false, None, false);
        let sent = &mut counts.sent[usize::from(reader.session.format != Format::WebSocket)];
        for (at, broadcast) in broadcasts.iter().enumerate() {
            let message = broadcast.mastodon();
            match message {
                Message::Kill => {
                    is_killed = true;
                    break;
                }
                Message::Lost if !reader.must_reload => {
                    after_loss = Some(&broadcasts[at + 1..]);
                    break;
                }
                _ => {}
            }
            for frame in reader.session.frames(&broadcast.key.channel, message) {
                is_gone |= matches!(it.offer(&frame, direct), Offered::Gone);
                it.written_at = self.now;
                counts.delivered += u64::from(!is_gone);
                sent.messages += 1;
                sent.bytes += frame.len() as u64;
            }
        }
        it.reader = Some(reader);
        it.begin_if_much_waits();
        if is_gone {
            counts.gone += 1;
            self.forget(client, CLIENT_GONE);
        } else if is_killed {
            self.refuse(client, revocation());
        } else if let Some(rest) = after_loss {
            self.reload(client);
            self.send_to_reload();
            self.deliver_to_reader(client, rest, direct, counts);
        } else if !it.outbox.is_empty() {
            self.mark_dirty(client);
        }
    }

    fn perform_for_reader(&mut self, client: usize, effects: Vec<session::Effect>) {
        let (transport, connection) =
            (self.clients[client].transport(), self.connection_id(client));
        for effect in effects {
            match effect {
                session::Effect::Send(text) => self.put(client, Format::WebSocket.encode(&text)),
                session::Effect::Subscribe(channel) => {
                    self.await_channel(client);
                    self.perform(client, Decided::Subscribe(channel, Recover::No))
                }
                session::Effect::Unsubscribe(channel) => {
                    self.perform(client, Decided::Unsubscribe(channel))
                }
                session::Effect::Ask(question) => self.effects.push(Effect::LookUp(Lookup {
                    question,
                    index: index(client),
                    connection,
                })),
                session::Effect::Change(change) => {
                    self.effects.push(Effect::Stream(transport, change))
                }
            }
        }
    }
}

fn revocation() -> Close {
    Close {
        code: CloseCode::Terminated,
        message: "the token is no longer valid".into(),
    }
}
