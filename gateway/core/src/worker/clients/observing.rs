//! Who each client is, and the events about it that operators read.
//!
//! Identities are in a table of their own, which a delivery without a trace never reads. An event is
//! made only if the record keeps its kind, or while something is traced or logged.

use core::net::IpAddr;
use proto::outcome::{CallerId, Outcome, Refused, Verdict};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use proto::channel::{ChannelKey, ChannelName, is_session_channel};
use proto::console::{Event, Kind, NO_EFFECT, Operation, Subject};
use proto::id::AppId;

use super::{Caller, Clients};
use crate::protocol::{Action, Note, Notice, RefusedRequest};
use crate::worker::{Count, Effect};
use crate::workers::ConnectionIndex;

/// Why the server ends a subscription.
type LabelAndMessage = (&'static str, &'static str);

/// Most users of one connection. It can be another user in each presence channel.
const USERS_MAX: usize = 1_024;
/// Most of these that operators are shown.
const SHOWN_USERS_MAX: usize = 16;
/// The most memory of the id of a user.
const USER_BYTES: usize = 160;
/// Most names of libraries that clients share, and the most bytes of each.
const LIBRARIES_MAX: (usize, usize) = (1_024, 120);

/// Status counts this many refusals in a row of one client, if its worker has at least `CROWD` clients. So a
/// stranger beside served users raises no alarm.
const REFUSALS_COUNTED: u8 = 3;
const CROWD: usize = 4;

/// What the request of a client shows about it.
#[derive(Debug, Clone, Default)]
pub struct Remote {
    /// Behind the trusted proxies.
    pub address: Option<IpAddr>,
    /// Empty if it is not known.
    pub library: String,
}

#[derive(Debug, Default)]
pub(in crate::worker) struct Identity {
    pub(in crate::worker) address: Option<IpAddr>,
    pub(in crate::worker) library: Option<Arc<str>>,
    /// Its user, and the ids that it has had as a member.
    pub(super) users: Box<[Arc<str>]>,
    pub(in crate::worker) is_traced: bool,
    /// Whether a token, a signature or the backend has allowed one of its subscriptions.
    pub(super) is_signed: bool,
    /// Whether its attempt to connect has an outcome.
    is_concluded: bool,
    /// Whether that attempt has succeeded.
    is_accepted: bool,
    /// Its refused requests since one was accepted.
    refusals: u8,
    /// The token that it has shown last.
    token: Option<CallerId>,
}

// Each idle connection pays for this.
const _: () = assert!(size_of::<Identity>() <= 56);

impl Identity {
    pub(in crate::worker) fn shown_users(&self) -> Vec<Arc<str>> {
        self.users.iter().take(SHOWN_USERS_MAX).cloned().collect()
    }
}

#[derive(Debug, Default)]
pub(in crate::worker) struct Observer {
    /// By [`ConnectionIndex`], for at least each open client.
    identities: Vec<Identity>,
    libraries: BTreeSet<Arc<str>>,
    /// What was said about requests without an effect. Each page of an app would repeat it.
    noted: BTreeSet<(AppId, &'static str)>,
    pub(in crate::worker) subjects: Vec<Subject>,
    /// Whether the log shows connections and subscriptions. Unlike a trace, that concerns no delivery.
    pub(in crate::worker) is_logged: bool,
    /// Traced deliveries since the last flush, which decides whether they are written.
    pub(in crate::worker) deliveries: Vec<(ConnectionIndex, Event)>,
    /// While input of a client is handled: the frames that had waited before. The answer to a close
    /// or an unsubscribe is no message.
    pub(in crate::worker) before_input: Option<(ConnectionIndex, u64)>,
    /// While a slow client is cut off: at least so many of its publications are dropped.
    pub(super) dropping: u64,
    /// The reasons of unsubscribes that wait among the tasks.
    pub(in crate::worker) revocations: Vec<(ConnectionIndex, ChannelName, LabelAndMessage)>,
}

/// The close of a client, before its subscriptions are added.
#[derive(Debug)]
pub(in crate::worker) struct Ending {
    pub(in crate::worker) event: Event,
    /// At most so many of its messages were not written. `None`: any number.
    pub(in crate::worker) frames: Option<u64>,
    /// At least so many of its messages are dropped.
    pub(in crate::worker) dropped: u64,
}

impl Observer {
    pub(in crate::worker) fn is_tracing(&self) -> bool {
        !self.subjects.is_empty()
    }

    /// Whether the beginnings of connections and subscriptions are reported, as their ends always are.
    pub(in crate::worker) fn reports_beginnings(&self) -> bool {
        self.is_logged || self.is_tracing()
    }

    pub(in crate::worker) fn identity(&self, index: ConnectionIndex) -> &Identity {
        &self.identities[index.0 as usize]
    }

    /// The memory of a client's users. The first is part of every connection's.
    pub(super) fn bytes(&self, index: ConnectionIndex) -> usize {
        let identity = self.identities.get(index.0 as usize);
        identity.map_or(0, |it| it.users.len().saturating_sub(1) * USER_BYTES)
    }

    pub(super) fn set_signed(&mut self, index: ConnectionIndex) {
        self.identities[index.0 as usize].is_signed = true;
    }

    pub(super) fn is_accepted(&self, index: ConnectionIndex) -> bool {
        let identity = self.identities.get(index.0 as usize);
        identity.is_some_and(|identity| identity.is_accepted)
    }

    /// No open client has this index or a higher one.
    pub(in crate::worker) fn places(&self) -> usize {
        self.identities.len()
    }

    pub(super) fn shrink_to(&mut self, places: usize) {
        self.identities.truncate(places);
        self.identities.shrink_to_fit();
    }

    fn set_library(&mut self, index: ConnectionIndex, name: &str) {
        let name = name[..name.floor_char_boundary(LIBRARIES_MAX.1)].trim();
        if name.is_empty() {
            return;
        }
        if !self.libraries.contains(name) {
            if self.libraries.len() == LIBRARIES_MAX.0 {
                self.libraries.clear();
            }
            self.libraries.insert(name.into());
        }
        self.identities[index.0 as usize].library = self.libraries.get(name).cloned();
    }
}

impl<S: io::Write> Clients<S> {
    pub(in crate::worker) fn set_traces(&mut self, subjects: Vec<Subject>) {
        if self.observer.subjects != subjects {
            self.observer.subjects = subjects;
            (0..self.observer.places())
                .for_each(|at| self.check_traced(ConnectionIndex(at as u32)));
        }
    }

    /// Adds to an event who the client is. `None`: its session has ended.
    pub(in crate::worker) fn attribute(
        &self,
        index: ConnectionIndex,
        event: Event,
    ) -> Option<Event> {
        let (connection, identity) = (self.connection(index)?, self.observer.identity(index));
        Some(Event {
            app: Some(connection.app().id.clone()),
            connection: Some(connection.id()),
            opened_at: Some(connection.opened_at().0),
            users: identity.shown_users(),
            address: identity.address,
            ..event
        })
    }

    /// Reports an event of a client.
    pub(in crate::worker) fn observe(&mut self, index: ConnectionIndex, event: Event) {
        if let Some(event) = self.attribute(index, event) {
            self.emit(event);
        }
    }

    pub(in crate::worker) fn emit(&mut self, event: Event) {
        if !event.channel.as_deref().is_some_and(is_session_channel) {
            self.effects.push(Effect::Observed(Box::new(event)));
        }
    }

    /// At most so many messages wait for a client. `None`: a frame, or the session, may hold several.
    pub(in crate::worker) fn waiting_frames(&self, index: ConnectionIndex) -> Option<u64> {
        if let Some((_, frames)) = self.observer.before_input.filter(|(of, _)| *of == index) {
            return Some(frames);
        }
        let client = self.get(index)?;
        let outbox = &client.output.outbox;
        (!outbox.owes() && !client.open()?.session.is_waiting()).then(|| outbox.frames() as u64)
    }

    /// Reports the traced deliveries that wait, of one client or of all.
    pub(in crate::worker) fn emit_deliveries(&mut self, only: Option<ConnectionIndex>) {
        let deliveries = &mut self.observer.deliveries;
        let due = deliveries.extract_if(.., |(index, _)| only.is_none_or(|only| only == *index));
        for (index, event) in due.collect::<Vec<_>>() {
            let is_written = self.waiting_frames(index) == Some(0);
            self.emit(event.because(if is_written { "written" } else { "queued" }, ""));
        }
    }

    pub(super) fn observe_open(&mut self, index: ConnectionIndex, remote: &Remote) {
        let (identities, at) = (&mut self.observer.identities, index.0 as usize);
        identities.resize_with(identities.len().max(at + 1), Identity::default);
        identities[at].address = remote.address;
        self.observer.set_library(index, &remote.library);
        self.introduce(index, Kind::Connect);
    }

    /// Call it while the session is open.
    pub(super) fn observe_end(
        &mut self,
        index: ConnectionIndex,
        label: &'static str,
        message: &str,
    ) -> Option<Box<Ending>> {
        let close = Event {
            kind: Kind::Close,
            ..Event::default()
        };
        let event = self.attribute(index, close.because(label, message))?;
        if std::mem::take(&mut self.observer.identities[index.0 as usize]).is_traced {
            self.emit_deliveries(Some(index));
        }
        self.observer.revocations.retain(|(of, ..)| *of != index);
        let frames = self.waiting_frames(index);
        let dropped = self.observer.dropping;
        Some(Box::new(Ending {
            event,
            frames,
            dropped,
        }))
    }

    /// A session asks for a membership, or for the channel of a user, only with a proof.
    pub(super) fn observe_action(&mut self, index: ConnectionIndex, action: &Action) {
        match action {
            Action::Join(_, user) | Action::Enter(_, user, _) => {
                self.identify(index, Arc::clone(&user.id))
            }
            Action::Identify(channel) | Action::Authenticate { user: channel, .. } => {
                self.identify(index, channel.user().unwrap_or_default().into())
            }
            _ => {}
        }
    }

    pub(super) fn observe_note(&mut self, index: ConnectionIndex, note: Note) {
        match note {
            Note::Library(name) => self.observer.set_library(index, &name),
            Note::Token(token) => self.observer.identities[index.0 as usize].token = Some(token),
            Note::Malformed(message) => self.observe(
                index,
                Event::refusal(Operation::Request, "malformed", &message),
            ),
            Note::NoEffect(message) => {
                let app = self.connection(index).map(|it| it.app().id.clone());
                if app.is_some_and(|app| self.observer.noted.insert((app, message))) {
                    self.observe(
                        index,
                        Event::refusal(Operation::Request, NO_EFFECT, message),
                    );
                }
            }
            Note::Revocation(channel, reason) => {
                self.observer
                    .revocations
                    .push((index, channel, ("revoked", reason)))
            }
            Note::Gap(channel, reason) => {
                self.observer
                    .revocations
                    .push((index, channel, ("gap", reason)))
            }
        }
    }

    /// The mesh has counted the outcome of such a publish.
    pub(super) fn observe_notice(&mut self, index: ConnectionIndex, notice: &Notice<'_>) {
        if let Notice::NotPublished { code, .. } = notice {
            self.observe(
                index,
                Event::refusal(Operation::Publish, code.as_str(), &code.to_string()),
            );
        }
    }

    /// Records a refusal for the console, metrics and status.
    pub(in crate::worker) fn refuse(&mut self, index: ConnectionIndex, refused: RefusedRequest) {
        let RefusedRequest {
            operation,
            outcome,
            message,
            channel,
            user,
            bad_credential,
            limiter,
            is_counted,
        } = refused;
        let is_new_publish = operation == Operation::Publish && !is_counted;
        let counts = bad_credential
            .map(Count::AuthFailed)
            .into_iter()
            .chain(limiter.map(Count::Limited))
            .chain(is_new_publish.then_some(Count::RefusedPublish(outcome)));
        self.effects.extend(counts.map(Effect::Count));
        let refusal = Event {
            channel: channel.map(Into::into),
            ..Event::refusal(operation, outcome.reason, &message)
        };
        if let Some(mut event) = self.attribute(index, refusal) {
            if event.users.is_empty() {
                event.users.extend(user.clone());
            }
            self.emit(event);
        }
        self.conclude_for(user.as_deref(), index, operation, outcome);
    }

    /// Counts the outcome of a request. An attempt to connect has only one.
    pub(in crate::worker) fn conclude(
        &mut self,
        index: ConnectionIndex,
        operation: Operation,
        outcome: Outcome,
    ) {
        self.conclude_for(None, index, operation, outcome);
    }

    /// `expired`: the user of its token, if that has only expired.
    fn conclude_for(
        &mut self,
        expired: Option<&str>,
        index: ConnectionIndex,
        operation: Operation,
        outcome: Outcome,
    ) {
        if let Some(open) = self
            .table
            .get(index.0 as usize)
            .and_then(|client| client.open())
            && (operation != Operation::Connect
                || !std::mem::replace(
                    &mut self.observer.identities[index.0 as usize].is_concluded,
                    true,
                ))
        {
            let (app, transport) = (
                open.connection.app().id.clone(),
                open.session.profile().transport,
            );
            let identity = &mut self.observer.identities[index.0 as usize];
            identity.is_accepted |= (operation, outcome) == (Operation::Connect, Outcome::ACCEPTED);
            let user = identity
                .users
                .first()
                .filter(|_| outcome.verdict == Verdict::Refused);
            let caller = Refused::of(
                expired,
                user.map(|user| CallerId::of(user)).or(identity.token),
            );
            let refusals = &mut identity.refusals;
            *refusals = match outcome.verdict {
                Verdict::Refused => refusals.saturating_add(1),
                Verdict::Accepted => 0,
                Verdict::Limited | Verdict::Failed => *refusals,
            };
            let is_repeated = outcome.verdict == Verdict::Refused
                && *refusals > REFUSALS_COUNTED
                && self.table.len() >= CROWD;
            self.count(Count::Concluded {
                app,
                transport,
                operation,
                outcome,
                caller,
                is_repeated,
            });
        }
    }

    /// Whether the session of a client may withhold messages of a channel.
    pub(in crate::worker) fn withholds(&self, index: ConnectionIndex, key: &ChannelKey) -> bool {
        let open = self.get(index).and_then(|client| client.open());
        open.is_some_and(|open| open.session.withholds(&key.channel))
    }

    fn identify(&mut self, index: ConnectionIndex, user: Arc<str>) {
        if user.is_empty() || self.connection(index).is_none() {
            return;
        }
        let users = &mut self.observer.identities[index.0 as usize].users;
        if !users.contains(&user) {
            let mut all = std::mem::take(users).into_vec();
            // The newest ids must always be known, or a client could hide behind earlier ones.
            if all.len() == USERS_MAX {
                all.remove(SHOWN_USERS_MAX);
            }
            all.reserve_exact(1);
            all.push(user);
            *users = all.into();
            self.introduce(index, Kind::Identify);
        }
    }

    fn introduce(&mut self, index: ConnectionIndex, kind: Kind) {
        if self.observer.reports_beginnings() {
            self.check_traced(index);
            let message = self.observer.identity(index).library.clone();
            self.observe(
                index,
                Event {
                    kind,
                    message,
                    ..Event::default()
                },
            );
        }
    }

    fn check_traced(&mut self, index: ConnectionIndex) {
        let subjects = &self.observer.subjects;
        let is_traced = subjects
            .iter()
            .any(|subject| self.belongs_to(index, subject));
        self.observer.identities[index.0 as usize].is_traced = is_traced;
    }

    pub(in crate::worker) fn belongs_to(&self, index: ConnectionIndex, subject: &Subject) -> bool {
        self.connection(index).is_some_and(|connection| {
            let users = self.users_of(index, Caller::Operator);
            subject.has_client(&connection.app().id, Some(connection.id()), users)
        })
    }
}
