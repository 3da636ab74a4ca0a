//! Calls a session without a worker.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::app::App;
use proto::channel::ChannelKey;
use proto::rules::NamespaceRules;
use proto::time::Timestamp;

use super::{Action, Context, Frame, Session, Subscriptions};
use crate::connection::{Connection, Limits};
use crate::output::Output;

pub(super) struct Harness {
    pub(super) session: Box<dyn Session>,
    pub(super) connection: Connection,
    pub(super) output: Output,
    pub(super) subscriptions: Channels,
    pub(super) now: Timestamp,
    pub(super) namespace_rules: NamespaceRules,
    kept: usize,
}

/// This number of channels. If there are any, `x` is among them.
pub(super) struct Channels(pub(super) usize);

/// What a session has done in one call.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Response {
    pub(super) actions: Vec<Action>,
    pub(super) written: Vec<u8>,
}

impl Subscriptions for Channels {
    fn count(&self) -> usize {
        self.0
    }

    fn contains(&self, key: &ChannelKey) -> bool {
        self.0 > 0 && key.channel.as_str() == "x"
    }

    fn is_pending(&self) -> bool {
        false
    }

    fn span(&self, _: &ChannelKey) -> Option<crate::hub::Span> {
        None
    }
}

impl Harness {
    /// Opens a session at time 0, as connection `1.2`.
    pub(super) fn open(session: Box<dyn Session>, app: App) -> (Self, Response) {
        let (id, now) = ("1.2".parse().unwrap(), Timestamp(0));
        let mut harness = Self {
            session,
            connection: Connection::new(id, Arc::new(app), &Limits::default(), now),
            output: Output::new(false, now),
            subscriptions: Channels(0),
            namespace_rules: NamespaceRules::default(),
            kept: 0,
            now,
        };
        let response = harness.call(|session, context| session.open(context));
        (harness, response)
    }

    pub(super) fn call(
        &mut self,
        act: impl FnOnce(&mut dyn Session, &mut Context<'_>),
    ) -> Response {
        let mut response = Response::default();
        let mut context = Context {
            now: self.now,
            connection: &mut self.connection,
            limits: &Limits::default(),
            subscriptions: &self.subscriptions,
            activity_timeout: Duration::from_secs(120),
            namespace_rules: &self.namespace_rules,
            has_held_input: false,
            may_call_proxy: true,
            answer_room: usize::MAX,
            kept: self.kept,
            output: &mut self.output,
            socket: &mut io::sink(),
            deflater: None,
            actions: &mut response.actions,
            writes: Default::default(),
        };
        act(&mut *self.session, &mut context);
        self.kept = context.kept;
        response
            .actions
            .retain(|action| !matches!(action, Action::Note(_)));
        self.output.flush(&mut response.written);
        response
    }

    pub(super) fn receive(&mut self, text: &str) -> Response {
        self.call(|session, context| assert_eq!(session.receive(Frame::Text(text), context), None))
    }

    /// Sends the client something, as a publication would.
    pub(super) fn write_at(&mut self, now_ms: u64) {
        self.output.push(Bytes::new(), Timestamp(now_ms));
    }

    pub(super) fn tick(&mut self, now_ms: u64) -> Response {
        self.now = Timestamp(now_ms);
        self.call(|session, context| session.tick(context))
    }

    pub(super) fn due(&mut self, now_ms: u64) -> Duration {
        self.now = Timestamp(now_ms);
        let mut due = Duration::MAX;
        self.call(|session, context| due = session.due(&context.activity()));
        due
    }
}

impl Response {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.written).into_owned()
    }
}
