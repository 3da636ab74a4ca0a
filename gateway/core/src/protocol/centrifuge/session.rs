//! One connection: its state, and which part handles each input.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::app::centrifuge::{Policy, Settings};
use proto::channel::ChannelName;
use proto::console::Operation;
use proto::namespace::Presence;
use proto::position::Position;
use proto::time::{Timestamp, UnixTime};

use super::codes::{self, disconnect};
use super::command::Request;
use super::connecting::Connecting;
use super::expiry::Expiry;
use super::library::Library;
use super::messages::{Disconnect, Push, Reply};
use super::questions::{Answer, Ask, Continuation, Question};
use super::refusal::{self, Rejection};
use super::subscription::{Origin, Subscription, Subscriptions};
use super::{Form, Refusal};
use crate::access::{Caller, Principal, Proof};
use crate::broadcast::Broadcast;
use crate::protocol::{
    Acknowledgement, Action, Activity, Close, CloseReason, Context, Farewell, Frame, GetsCached,
    Messages, Metric, Notice, Opaque, Profile, RequestId, Session, Transport,
};
use crate::token::Grant;
use crate::websocket::{MESSAGE_BYTES_MAX, PING};

/// What the session needs of the HTTP request that opens the connection.
#[derive(Debug, Clone, Default)]
pub struct Opening {
    /// Its connect command, unless that follows on a WebSocket.
    pub connect: Option<Bytes>,
    /// Its secret name for emulation and for the server API. A bidirectional WebSocket has none.
    pub session: String,
    /// The name of the gateway.
    pub node: String,
    /// The headers that proxies get, in lower case.
    pub headers: Vec<(String, String)>,
    /// Whether it asks for the pings of WebSocket in place of those of this protocol.
    pub has_ping_frames: bool,
    /// Whether its app is [ordinary](proto::app::App::is_ordinary).
    pub is_ordinary: bool,
    /// When it has arrived.
    pub at: UnixTime,
}

#[derive(Debug)]
pub(super) struct Centrifuge {
    pub(super) form: Form,
    pub(super) stage: Stage,
    /// The rules by which it has got its rights. `None` until it is open.
    policy: Option<Policy>,
    /// Empty: the client is anonymous.
    pub(super) user: Box<str>,
    pub(super) info: Bytes,
    pub(super) expiry: Option<Expiry>,
    pub(super) subscriptions: Subscriptions,
    /// The parts that few connections have.
    pub(super) extras: Option<Box<Extras>>,
    pub(super) wait: Wait,
    pub(super) library: Library,
    is_ordinary: bool,
    pub(super) opened_at: UnixTime,
    /// When the next ping is sent. Until the client is connected, when it is stale.
    pub(super) ping_at: Timestamp,
    /// When the answer to the last ping must have come.
    pong_until: Option<Timestamp>,
    /// The end that the session has decided.
    end: Option<Box<Disconnect>>,
}

#[derive(Debug, Default)]
pub(super) struct Extras {
    pub(super) opening: Opening,
    /// The headers of the connect command that proxies get.
    pub(super) emulated: Vec<(String, String)>,
    pub(super) meta: Bytes,
    /// The token of the app or an issuer, whose patterns open channels.
    pub(super) grant: Option<Arc<Grant>>,
    /// The last channels in which the client lacks publications from before its own position.
    pub(super) unrecoverable: VecDeque<ChannelName>,
    /// How far the last subscriptions had come that the server API has ended, the latest first.
    pub(super) ended: VecDeque<(ChannelName, Position)>,
}

#[derive(Debug)]
pub(super) enum Stage {
    New,
    Connecting(Box<Connecting>),
    Connected,
    /// The connect has got an error. Later commands are ignored.
    Refused,
}

/// What the next command waits for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wait {
    Nothing,
    /// An answer that must take effect first.
    Answer,
    /// The beginning of a subscription.
    Subscription(ChannelName),
}

/// The session of a new client.
pub fn session(form: Form, opening: Opening) -> Box<dyn Session> {
    let is_needed = opening.connect.is_some()
        || !opening.session.is_empty()
        || !opening.headers.is_empty()
        || opening.has_ping_frames;
    Box::new(Centrifuge {
        form,
        opened_at: opening.at,
        is_ordinary: opening.is_ordinary,
        stage: Stage::New,
        policy: None,
        user: Box::default(),
        info: Bytes::new(),
        expiry: None,
        subscriptions: Subscriptions::default(),
        extras: is_needed.then(|| {
            Box::new(Extras {
                opening,
                ..Extras::default()
            })
        }),
        wait: Wait::Nothing,
        library: Library::default(),
        ping_at: Timestamp(0),
        pong_until: None,
        end: None,
    })
}

impl Session for Centrifuge {
    fn protocol(&self) -> &'static str {
        "centrifuge"
    }

    fn withholds(&self, channel: &ChannelName) -> bool {
        let subscription = self.subscriptions.get(channel.as_str());
        subscription.is_some_and(|known| known.filter.is_some())
    }

    fn awaits_token(&self, now: Timestamp) -> bool {
        matches!(self.expiry, Some(Expiry::ByClient(due, _)) if due <= now)
    }

    fn profile(&self) -> Profile {
        Profile {
            transport: self.form.transport(),
            messages: match self.form.is_unidirectional() {
                true => Messages::Any,
                false => Messages::Batches,
            },
            retries_after_refusal: self.form != Form::UniEvents,
            accepts_itself: true,
            delays_commands: true,
            gets_cached: match self.is_ordinary {
                true => GetsCached::AlsoAfterGap,
                false => GetsCached::Never,
            },
            ..Profile::WEBSOCKET
        }
    }

    fn open(&mut self, context: &mut Context<'_>) {
        context.release_head();
        self.policy = context
            .connection
            .app()
            .centrifuge
            .as_ref()
            .map(|it| it.policy);
        self.attempt(context, |session, settings, context| {
            session.ping_at = context.now + settings.connect_timeout;
            let connect = session
                .extras
                .as_mut()
                .and_then(|extras| extras.opening.connect.take());
            connect
                .into_iter()
                .for_each(|connect| context.act(Action::Receive(connect)));
            Ok(())
        });
    }

    fn receive<'f>(&mut self, frame: Frame<'f>, context: &mut Context<'_>) -> Option<Frame<'f>> {
        let is_done = self.form.is_unidirectional() && !matches!(self.stage, Stage::New);
        if is_done || matches!(self.stage, Stage::Refused) {
            return None;
        }
        let bytes = frame.bytes();
        let decoded = (self.form.decode(bytes))
            .and_then(|(command, rest)| Some((RequestId(command.id), Request::of(command)?, rest)));
        let size = bytes.len() - decoded.as_ref().map_or(0, |(.., rest)| *rest);
        if size > MESSAGE_BYTES_MAX {
            let why = format!("a command has {size} bytes, and may have {MESSAGE_BYTES_MAX}");
            context.count(Metric::Malformed);
            context.act(Action::Close(Close::new(CloseReason::TooLarge, why)));
            return None;
        }
        let Some((id, request, rest)) = decoded else {
            context.count(Metric::Malformed);
            self.disconnect(disconnect::BAD_REQUEST.into(), context);
            return None;
        };
        if !matches!(request, Request::Pong) {
            self.wait = Wait::Nothing;
        }
        if let Some(channel) = request
            .channel()
            .and_then(|name| self.subscriptions.pending(name))
        {
            self.wait = Wait::Subscription(channel.clone());
            return Some(frame);
        }
        let (operation, channel) = (request.operation(), request.channel().map(str::to_owned));
        if let Err(refusal) = self
            .settings(context)
            .and_then(|settings| self.handle(id, request, &settings, context))
        {
            self.refuse(
                Some(id),
                Some((operation, channel.as_deref())),
                refusal,
                context,
            );
        }
        (rest > 0).then(|| frame.after(size))
    }

    fn is_keepalive(&self, frame: Frame<'_>) -> bool {
        let decoded = self.form.decode(frame.bytes());
        let alone = decoded.filter(|(_, rest)| *rest == 0);
        self.pong_until.is_some()
            && alone.is_some_and(|(command, _)| matches!(Request::of(command), Some(Request::Pong)))
    }

    fn bytes(&self) -> usize {
        let of_extras = self.extras.as_ref().map_or(0, |extras| {
            let headers = extras.opening.headers.iter();
            headers
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>()
                + extras.meta.len()
                + extras.grant.as_deref().map_or(0, Grant::bytes)
        });
        let of_reply = match &self.stage {
            Stage::Connecting(connecting) => connecting.reply_bytes(),
            _ => 0,
        };
        let of_subscriptions: usize = self.subscriptions.iter().map(Subscription::bytes).sum();
        self.info.len() + of_extras + of_reply + of_subscriptions
    }

    fn held_bytes(&self) -> usize {
        match &self.stage {
            Stage::Connecting(connecting) => connecting.held_bytes,
            _ => 0,
        }
    }

    fn is_waiting(&self) -> bool {
        match &self.wait {
            Wait::Nothing => matches!(self.stage, Stage::Connecting(_)),
            Wait::Answer => true,
            Wait::Subscription(channel) => self.subscriptions.pending(channel.as_str()).is_some(),
        }
    }

    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>) {
        match notice {
            Notice::Answer {
                question,
                answer,
                request,
            } => {
                if let (Some(question), Some(answer)) = (question.get::<Question>(), answer.get())
                    && let Err(refusal) = self.settings(context).and_then(|settings| {
                        self.answered(question, answer, request, &settings, context)
                    })
                {
                    self.refuse(
                        request,
                        request.map(|_| question.then.topic()),
                        refusal,
                        context,
                    );
                }
            }
            Notice::Advanced { channel, position } => self.advanced(channel, position, context),
            Notice::Cached {
                broadcast: Some(cached),
                ..
            } => self.send_cached(cached, context),
            Notice::Entered(channel, kind) => self.entered(channel, kind, context),
            Notice::NotJoined { channel, code, .. } => self.fail(channel, code.into(), context),
            _ => {}
        }
    }

    fn acknowledge(
        &mut self,
        acknowledgement: Acknowledgement<'_>,
        missed: &[Arc<Broadcast>],
        context: &mut Context<'_>,
    ) -> usize {
        let included = self.begin(acknowledgement, missed, context);
        self.finish_connecting(acknowledgement.channel, context);
        context.act(Action::Schedule);
        included
    }

    fn filter(&mut self, broadcast: &Broadcast, context: &mut Context<'_>) {
        match broadcast.key.channel.user() {
            Some(_) if broadcast.is_silent() || broadcast.body().is_none() => {
                self.obey(broadcast, context)
            }
            _ => self.step(broadcast, context),
        }
    }

    fn due(&self, activity: &Activity) -> Duration {
        let times = [
            self.pong_until,
            self.expiry.and_then(Expiry::asks_at),
            self.subscriptions.due(),
        ];
        times
            .into_iter()
            .flatten()
            .fold(self.ping_at, Ord::min)
            .since(activity.now)
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        self.attempt(context, |session, settings, context| {
            session.check_subscriptions(settings, context);
            session.check_expiry(settings, context)?;
            session.ping(settings, context)
        });
    }

    fn expires_at(&self, _: Timestamp) -> Option<Timestamp> {
        match self.expiry? {
            Expiry::ByClient(_, at) => Some(at),
            Expiry::ByProxy(..) | Expiry::Asked(_) => None,
        }
    }

    /// A unidirectional client has no SDK that keeps its positions.
    fn resumes(&self) -> bool {
        let mut subscriptions = self.subscriptions.iter();
        !self.form.is_unidirectional()
            && subscriptions.all(|known| known.is_recoverable && known.origin != Origin::Api)
    }

    fn farewell(&self, close: &Close) -> Farewell {
        let mut end = self
            .end
            .as_deref()
            .cloned()
            .unwrap_or_else(|| codes::of_close(close.reason).into());
        // JS ignores a final code without a reason.
        if end.reason.is_empty() {
            end.reason = "disconnected".into();
        }
        let close = Some((end.code as u16, end.reason.clone()));
        let last = match self.form {
            Form::WebSocket | Form::WebSocketProtobuf => Bytes::new(),
            form => form.push(Push {
                disconnect: Some(end),
                ..Push::default()
            }),
        };
        match self.form.transport() {
            Transport::WebSocket => Farewell::WebSocket { last, close },
            Transport::Stream => Farewell::Stream(last),
        }
    }
}

impl Centrifuge {
    /// Performs a step that answers no command, with the present settings. A refusal ends the connection.
    pub(super) fn attempt(
        &mut self,
        context: &mut Context<'_>,
        step: impl FnOnce(&mut Self, &Settings, &mut Context<'_>) -> Result<(), Refusal>,
    ) {
        if let Err(refusal) = self
            .settings(context)
            .and_then(|settings| step(self, &settings, context))
        {
            self.refuse(None, None, refusal, context);
        }
    }

    /// Sends an error, or ends the connection if there is no command to answer. `topic`: what the client has
    /// asked for, and in which channel. Until it is connected, every refusal is that of its connect.
    pub(super) fn refuse(
        &mut self,
        id: Option<RequestId>,
        topic: Option<(Operation, Option<&str>)>,
        refusal: Refusal,
        context: &mut Context<'_>,
    ) {
        let is_connected = matches!(self.stage, Stage::Connected);
        let topic = match self.stage {
            Stage::Connected => topic,
            Stage::New | Stage::Connecting(_) => Some((Operation::Connect, None)),
            Stage::Refused => None,
        };
        let refused = topic.map(|(operation, channel)| refusal.describe(operation, channel));
        // Applications from Centrifugo may compare the words of an error.
        let refusal = match self.policy {
            Some(Policy::Centrifugo { app_tokens: false }) => refusal,
            _ => refusal.explained(),
        };
        let (reply, end) = match (refusal, id.filter(|_| !self.form.is_unidirectional())) {
            (
                Refusal {
                    rejection: Rejection::Error(error),
                    ..
                },
                Some(RequestId(id)),
            ) => (
                self.form.encode(&Reply {
                    id,
                    error: Some(error),
                    ..Reply::default()
                }),
                None,
            ),
            (refusal, _) => (Bytes::new(), Some(refusal.into_disconnect())),
        };
        if let Some(refused) = refused {
            context.refuse(refused, reply);
        }
        match end {
            Some(end) => self.disconnect(end, context),
            None if is_connected => {}
            None => (self.stage, self.wait) = (Stage::Refused, Wait::Nothing),
        }
    }

    /// The client for a decision about a channel.
    pub(super) fn caller<'c>(
        &'c self,
        channel: &ChannelName,
        proof: Proof,
        context: &'c Context<'_>,
    ) -> Caller<'c> {
        let known = self.subscriptions.get(channel.as_str());
        let subscription = known
            .filter(|known| known.pending.is_none())
            .and_then(|known| known.basis);
        Caller {
            grant: known
                .and_then(|known| known.grant.as_deref())
                .or(self.grant()),
            proof,
            subscription,
            ..context.caller(Principal::Connected(&self.user))
        }
    }

    fn is_counted(&self, channel: &ChannelName, context: &Context<'_>) -> bool {
        let own = self.subscriptions.get(channel.as_str());
        own.is_some_and(|it| {
            it.is_counted || context.rules(channel).presence == Some(Presence::Count)
        })
    }

    /// Asks the shell.
    pub(super) fn ask(
        &self,
        ask: Ask,
        then: Continuation,
        request: Option<RequestId>,
        context: &mut Context<'_>,
    ) {
        if let Ask::Token(_, token) = &ask {
            context.note_token(token);
        }
        let app = Arc::clone(context.connection.app());
        let mut work = ask.work(app.centrifuge.as_deref());
        if let (Stage::Connecting(connecting), Continuation::Connect) = (&self.stage, &then) {
            work.bytes += connecting.bytes();
        }
        if let Continuation::Authorize(channel, _) = &then {
            work.bytes += self.subscriptions.requested_bytes(channel);
        }
        let is_of_crowd =
            matches!(&then, Continuation::Reply(_, channel) if self.is_counted(channel, context));
        let question = Opaque::new(Question {
            app,
            ask,
            is_of_crowd,
            then,
            reply_to: (self.form, request),
        });
        context.act(Action::Lookup {
            question,
            request,
            work,
        });
    }

    pub(super) fn reply(&self, RequestId(id): RequestId, reply: Reply, context: &mut Context<'_>) {
        context.send_answer(self.form.encode(&Reply { id, ..reply }));
    }

    pub(super) fn disconnect(&mut self, end: Disconnect, context: &mut Context<'_>) {
        let close = Close::new(
            codes::reason_of(end.code),
            format!("{} ({})", end.reason, end.code),
        );
        self.end.get_or_insert_with(|| Box::new(end));
        context.act(Action::Close(close));
    }

    fn handle(
        &mut self,
        id: RequestId,
        request: Request,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let is_connected = matches!(self.stage, Stage::Connected);
        context.count(Metric::Received(request.label()));
        match request {
            Request::Connect(connect) if !is_connected => {
                self.connect(id, connect, settings, context)
            }
            _ if !is_connected => Err(disconnect::BAD_REQUEST.into()),
            Request::Pong if self.pong_until.take().is_some() => Ok(()),
            Request::Pong | Request::Connect(_) => Err(disconnect::BAD_REQUEST.into()),
            Request::Send => Err(disconnect::NOT_AVAILABLE.into()),
            Request::Subscribe(request) => self.subscribe(id, request, settings, context),
            Request::Unsubscribe(channel) => {
                let ended = self.unsubscribe(&channel, context);
                self.reply(
                    id,
                    Reply {
                        unsubscribe: Some(Default::default()),
                        ..Reply::default()
                    },
                    context,
                );
                match (ended, refusal::channel(&channel)) {
                    (Some(ended), _) => self.left(ended, context),
                    // An interrupted subscription may have left a member that waits for its return.
                    (None, Ok(channel)) if !context.rules(&channel).is_of_user() => {
                        context.act(Action::Unsubscribe(channel))
                    }
                    (None, _) => {}
                }
                Ok(())
            }
            Request::Refresh(token) => self.refresh(id, token, context),
            Request::RefreshSubscription(request) => {
                self.refresh_subscription(id, request, context)
            }
            Request::Shell(request) => self.request(id, request, settings, context),
        }
    }

    fn answered(
        &mut self,
        question: &Question,
        answer: &Answer,
        request: Option<RequestId>,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        match &question.then {
            Continuation::Connect => self.authenticated(answer, settings, context),
            Continuation::Refresh => self.refreshed(request, answer, settings, context),
            Continuation::RefreshSubscription(channel, number) => {
                self.subscription_refreshed(request, channel, *number, answer, settings, context)
            }
            Continuation::Authorize(channel, number) | Continuation::Locate(channel, number) => {
                self.continue_subscribing(channel, *number, answer, settings, context);
                Ok(())
            }
            Continuation::CatchUp(channel, number) => {
                self.caught_up(channel, *number, answer, context);
                Ok(())
            }
            Continuation::End(channel, number) => {
                self.end_located(channel, *number, answer, context);
                Ok(())
            }
            then => request.map_or(Ok(()), |id| {
                self.request_answered(id, then, answer, context)
            }),
        }
    }

    /// The present settings of the app. A client whose app has got other rules must connect again.
    fn settings(&self, context: &Context<'_>) -> Result<Arc<Settings>, Refusal> {
        let settings = context.connection.app().centrifuge.clone();
        let settings = settings.ok_or(disconnect::NOT_AVAILABLE)?;
        match self.policy.is_none_or(|policy| policy == settings.policy) {
            true => Ok(settings),
            false => Err(disconnect::FORCE_RECONNECT.into()),
        }
    }

    /// Pings also a busy client: most SDKs reset their timer for nothing else.
    fn ping(&mut self, settings: &Settings, context: &mut Context<'_>) -> Result<(), Refusal> {
        let now = context.now;
        if self.has_ping_frames() {
            // Any input answers a ping frame.
            let heard_at = context.activity().heard_at;
            self.pong_until
                .take_if(|until| *until <= heard_at + settings.pong_timeout);
        }
        if self.pong_until.is_some_and(|until| until <= now) {
            let timeout = if self.is_waiting() || context.has_held_input {
                // The pong may be among the commands that wait.
                Duration::from_secs(1)
            } else if context.may_be_reading() {
                crate::protocol::keepalive::PONG_TIMEOUT
            } else {
                return Err(disconnect::NO_PONG.into());
            };
            self.pong_until = Some(now + timeout);
        }
        if now < self.ping_at {
            return Ok(());
        }
        self.ping_at = now + settings.ping_interval;
        match self.stage {
            Stage::New | Stage::Refused => return Err(disconnect::STALE.into()),
            Stage::Connected if self.pong_until.is_none() => {
                context.send_keepalive(match self.has_ping_frames() {
                    true => Bytes::from_static(PING),
                    false => self.form.encode(&Reply::default()),
                });
                self.pong_until = self
                    .expects_pongs(settings)
                    .then(|| now + settings.pong_timeout);
            }
            Stage::Connected | Stage::Connecting(_) => {}
        }
        Ok(())
    }

    pub(super) fn has_ping_frames(&self) -> bool {
        self.extras
            .as_ref()
            .is_some_and(|extras| extras.opening.has_ping_frames)
    }

    pub(super) fn expects_pongs(&self, settings: &Settings) -> bool {
        !self.form.is_unidirectional() && !settings.pong_timeout.is_zero()
    }
}
