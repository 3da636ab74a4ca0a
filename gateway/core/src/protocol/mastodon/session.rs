//! The streams of one connection.
//!
//! The protocol cannot announce a gap, but clients reload their timelines when they reconnect. So a
//! client that has lost events is disconnected, in turn with others, because each reload costs Rails
//! several queries.

use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelName;
use proto::console::Operation;
use proto::mastodon::{BEGINS_WITHIN, channel, is_shared, is_system};
use proto::outcome::Outcome;
use proto::time::Timestamp;
use serde_json::Value;

use super::message::{Format, MESSAGE, Message};
use super::request::Parameters;
use super::stream::{Answer, Question, Stream, check_scope};
use super::{AccountId, Refusal, Report, Revoked, Viewer, close, recheck};
use crate::access::{Authorization, Principal};
use crate::broadcast::Broadcast;
use crate::protocol::keepalive::Keepalive;
use crate::protocol::{
    Action, Activity, Close, CloseReason, Context, Farewell, Frame, Metric, Notice, Opaque,
    Profile, RefusedRequest, Session, Subscription,
};
use crate::work::Work;

/// How metrics name the two channels on which each connection can be ended.
pub const SYSTEM: &str = "system";

/// The time between two comments in an event stream.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// Silence after which a WebSocket must answer a ping.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(30);

/// A new connection, with the stream that its URL names.
#[derive(Debug)]
pub struct Opening {
    pub viewer: Arc<Viewer>,
    pub format: Format,
    pub stream: Option<Result<Stream, Refusal>>,
}

/// A stream has begun or ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub name: &'static str,
    pub begins: bool,
    pub account: AccountId,
    /// Its channels whose statuses have to be filtered.
    pub shared: Vec<ChannelName>,
}

#[derive(Debug)]
struct MastodonSession {
    viewer: Arc<Viewer>,
    format: Format,
    /// The stream of the URL, until the session is open.
    first: Option<Box<Result<Stream, Refusal>>>,
    streams: Vec<Stream>,
    /// For a WebSocket.
    keepalive: Keepalive,
    /// For an event stream: when its next comment is due.
    heartbeat_at: Timestamp,
    /// For an event stream: the channels for which its response waits.
    pending: usize,
    /// Since when subscriptions have been waiting, if there are any that wait.
    waits_since: Timestamp,
    /// Whether the client has lost events, and waits for its turn to be disconnected.
    must_reload: bool,
}

impl Opening {
    pub fn websocket(viewer: Arc<Viewer>, query: &Parameters) -> Self {
        let stream = query.get("stream").map(|_| requested(&viewer, query));
        Self {
            viewer,
            format: Format::WebSocket,
            stream,
        }
    }
}

/// The session of a new client.
pub fn session(
    Opening {
        viewer,
        format,
        stream,
    }: Opening,
) -> Box<dyn Session> {
    Box::new(MastodonSession {
        viewer,
        format,
        first: stream.map(Box::new),
        streams: Vec::with_capacity(1),
        keepalive: Keepalive::default(),
        heartbeat_at: Timestamp(0),
        pending: 0,
        waits_since: Timestamp(0),
        must_reload: false,
    })
}

impl Session for MastodonSession {
    fn bytes(&self) -> usize {
        let labels: usize = self.streams.iter().map(|stream| stream.label.len()).sum();
        self.streams.capacity() * size_of::<Stream>() + 2 * labels
    }

    fn protocol(&self) -> &'static str {
        "mastodon"
    }

    fn withholds(&self, channel: &ChannelName) -> bool {
        is_shared(channel) || is_system(channel)
    }

    fn profile(&self) -> Profile {
        Profile {
            transport: self.format.transport(),
            has_builtin_app: true,
            ..Profile::STREAM
        }
    }

    fn open(&mut self, context: &mut Context<'_>) {
        context.act(Action::Authenticate {
            user: self.viewer.user_channel(),
            issued_at: None,
        });
        self.heartbeat_at = context.now + HEARTBEAT;
        report(
            Report::Recheck(recheck::Input::Opened(self.viewer.id)),
            context,
        );
        if self.format != Format::WebSocket {
            context.send(self.format.encode(":)\n"));
        }
        let system = [
            format!("access_token:{}", self.viewer.id),
            format!("system:{}", self.viewer.account),
        ];
        for channel in system.iter().filter_map(|name| channel(name)) {
            report(self.change(None, true), context);
            self.subscribe(channel, context);
        }
        if let Some(stream) = self.first.take() {
            self.begin(*stream, true, context);
        }
    }

    fn receive<'f>(&mut self, frame: Frame<'f>, context: &mut Context<'_>) -> Option<Frame<'f>> {
        if let Frame::Text(text) = frame {
            let command = self.handle(text, context);
            context.count(command.map_or(Metric::Malformed, Metric::Received));
        }
        None
    }

    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>) {
        match notice {
            Notice::Subscribed(acknowledgement) => self.attached(acknowledgement.channel, context),
            Notice::RateLimited(_) => {
                context.send(self.format.encode(&Refusal::TOO_MANY.message()))
            }
            Notice::Answer {
                question, answer, ..
            } => {
                if let (Some(question), Some(answer)) = (question.get(), answer.get()) {
                    self.answer(*question, *answer, context);
                }
            }
            Notice::Announcement(announcement) => {
                if let Some(Revoked(tokens)) = announcement.get()
                    && tokens.binary_search(&self.viewer.id).is_ok()
                {
                    revoke(context);
                }
            }
            _ => {}
        }
    }

    /// The client receives one frame for each of its streams with that channel.
    fn filter(&mut self, broadcast: &Broadcast, context: &mut Context<'_>) {
        match Message::of_broadcast(broadcast) {
            Message::Kill => revoke(context),
            Message::Lost => self.reload(context),
            message => {
                let channel = &broadcast.key.channel;
                for stream in self
                    .streams
                    .iter()
                    .filter(|stream| stream.receives(channel))
                {
                    if let Some(event) = message.event(&self.viewer, stream) {
                        context.deliver(&event.frame(self.format, &stream.label));
                    }
                }
            }
        }
    }

    fn due(&self, activity: &Activity) -> Duration {
        match self.format {
            Format::WebSocket => self.keepalive.due(ACTIVITY_TIMEOUT, activity),
            Format::EventStream => activity
                .until_head()
                .unwrap_or_else(|| self.heartbeat_at.since(activity.now)),
        }
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        if self.format == Format::WebSocket {
            self.keepalive.tick(ACTIVITY_TIMEOUT, context);
            return;
        }
        context.release_head();
        if context.now >= self.heartbeat_at {
            self.heartbeat_at = (self.heartbeat_at + HEARTBEAT).max(context.now);
            context.send_keepalive(self.format.encode(":thump\n\n"));
            if context.subscriptions.is_pending() {
                self.reload_if_late(context);
            }
        }
    }

    fn farewell(&self, close: &Close) -> Farewell {
        close::farewell(self.format, close)
    }

    fn end(self: Box<Self>) -> Vec<Opaque> {
        let begun = self
            .streams
            .iter()
            .filter(|stream| stream.question.is_none());
        let ended = begun
            .map(Some)
            .chain([None, None])
            .map(|stream| self.change(stream, false));
        let closed = Report::Recheck(recheck::Input::Closed(self.viewer.id));
        [closed].into_iter().chain(ended).map(Opaque::new).collect()
    }
}

impl MastodonSession {
    /// Takes any text. Returns the name of the command, if it is one.
    fn handle(&mut self, text: &str, context: &mut Context<'_>) -> Option<&'static str> {
        let parameters = Parameters(serde_json::from_str(text).ok()?);
        match parameters.get("type").and_then(Value::as_str)? {
            "subscribe" => {
                let room = context.check_subscriptions(Principal::Client, self.streams.len() + 1);
                self.begin(requested(&self.viewer, &parameters), room.is_ok(), context);
                Some("subscribe")
            }
            "unsubscribe" => {
                match Stream::new(&self.viewer, parameters.stream(), &parameters) {
                    Ok(stream) => self.stop(&stream, context),
                    Err(_) => {
                        let refusal = Refusal::new(400, "Error unsubscribing from channel");
                        context.send(self.format.encode(&refusal.body()));
                    }
                }
                Some("unsubscribe")
            }
            _ => None,
        }
    }

    /// The database has answered, for all streams that wait for it.
    fn answer(&mut self, question: Question, answer: Answer, context: &mut Context<'_>) {
        let waits = |stream: &mut Stream| stream.question == Some(question);
        let waiting: Vec<Stream> = self.streams.extract_if(.., waits).collect();
        for mut stream in waiting {
            let allowed = answer.map(|hidden| stream.allow(hidden));
            self.begin(allowed.map(|()| stream), true, context);
        }
    }

    fn begin(
        &mut self,
        stream: Result<Stream, Refusal>,
        has_room: bool,
        context: &mut Context<'_>,
    ) {
        match stream {
            Err(refusal) => self.refuse(refusal, context),
            Ok(stream)
                if self
                    .streams
                    .iter()
                    .any(|known| known.channels == stream.channels) => {}
            Ok(_) if !has_room => self.refuse(Refusal::TOO_MANY, context),
            Ok(stream) => {
                if let Some(question) = stream.question {
                    self.ask(question, context);
                } else {
                    report(self.change(Some(&stream), true), context);
                    for channel in self.not_received(&stream) {
                        self.subscribe(channel, context);
                    }
                }
                self.streams.push(stream);
            }
        }
    }

    /// Asks the database, unless another stream waits for the same answer.
    fn ask(&self, question: Question, context: &mut Context<'_>) {
        if (self.streams.iter()).all(|known| known.question != Some(question)) {
            context.act(Action::Lookup {
                question: Opaque::new(question),
                request: None,
                work: Work {
                    bytes: question.bytes(),
                    ..Work::default()
                },
            });
        }
    }

    fn stop(&mut self, meant: &Stream, context: &mut Context<'_>) {
        let stream = self
            .streams
            .extract_if(.., |known| known.channels == meant.channels)
            .next();
        if let Some(stream) = stream.filter(|stream| stream.question.is_none()) {
            report(self.change(Some(&stream), false), context);
            for channel in self.not_received(&stream) {
                context.act(Action::Unsubscribe(channel));
            }
        }
    }

    fn refuse(&self, refusal: Refusal, context: &mut Context<'_>) {
        let refused = RefusedRequest::new(
            Operation::Subscribe,
            Outcome::of_status(refusal.status, refusal.text),
            "",
        );
        context.refuse(refused, self.format.encode(&refusal.message()));
    }

    fn subscribe(&mut self, channel: ChannelName, context: &mut Context<'_>) {
        if !context.subscriptions.is_pending() {
            self.waits_since = context.now;
        }
        self.pending += usize::from(self.format != Format::WebSocket);
        let authorization = Authorization::by_server(context.connection.key(channel));
        context.act(Action::Subscribe(Subscription {
            is_filtered: true,
            ..Subscription::new(authorization, MESSAGE)
        }));
    }

    /// The client receives a channel from now on.
    fn attached(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        if is_system(channel) {
            report(
                Report::Recheck(recheck::Input::Attached(self.viewer.id)),
                context,
            );
        }
        self.reload_if_late(context);
        self.waits_since = context.now;
        if self.pending == 1 {
            context.release_head();
        }
        self.pending = self.pending.saturating_sub(1);
    }

    /// No subscription is acknowledged, so a client does not know that it waits, unless its response
    /// has not begun.
    fn reload_if_late(&mut self, context: &mut Context<'_>) {
        if !context.activity().is_held && context.now.since(self.waits_since) >= BEGINS_WITHIN {
            self.reload(context);
        }
    }

    /// The client has lost events.
    fn reload(&mut self, context: &mut Context<'_>) {
        if !std::mem::replace(&mut self.must_reload, true) {
            report(Report::Reload, context);
            let close = Close::new(CloseReason::GoingAway, "events were lost; connect again");
            context.act(Action::CloseInTurn(close));
        }
    }

    /// The channels of a stream that no stream of the session has.
    fn not_received(&self, stream: &Stream) -> Vec<ChannelName> {
        let is_new =
            |channel: &&ChannelName| !self.streams.iter().any(|known| known.receives(channel));
        stream.channels().filter(is_new).cloned().collect()
    }

    /// `stream`: `None` for a system channel.
    fn change(&self, stream: Option<&Stream>, begins: bool) -> Report {
        let channels = stream.into_iter().flat_map(Stream::channels);
        let change = Change {
            name: stream.map_or(SYSTEM, |stream| stream.name),
            begins,
            account: self.viewer.account,
            shared: channels
                .filter(|channel| is_shared(channel))
                .cloned()
                .collect(),
        };
        Report::Stream(self.format.transport(), change)
    }
}

fn requested(viewer: &Viewer, parameters: &Parameters) -> Result<Stream, Refusal> {
    check_scope(viewer, parameters.stream())?;
    Stream::new(viewer, parameters.stream(), parameters)
}

fn report(report: Report, context: &mut Context<'_>) {
    context.act(Action::Report(Opaque::new(report)));
}

fn revoke(context: &mut Context<'_>) {
    context.act(Action::Close(Close::new(
        CloseReason::Terminated,
        "the token is no longer valid",
    )));
}
