//! The rules of a session, as tables. A connect proxy names the user, because its answer is plain JSON.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::app::App;
use proto::app::centrifuge::{Anonymous, Options, Proxy, Settings};
use proto::channel::ChannelName;
use proto::time::UnixTime;
use serde_json::{Value, json};

use super::questions::{Answer, Ask, Failure, Found, Question, parse_proxy_answer};
use super::{Form, Opening, session};
use crate::broadcast::Broadcast;
use crate::protocol::harness::{Harness, Response};
use crate::protocol::{Acknowledgement, Action, Farewell, Notice, Opaque, Subscription};

mod access;
mod expiry;
mod recovery;

/// The wall clock at the start of a session, in seconds.
const START_S: u64 = 1_000_000;

fn proxy() -> Option<Arc<Proxy>> {
    Some(Arc::new(Proxy {
        name: "backend".into(),
        url: proto::app::Secret::new("http://127.0.0.1/"),
        timeout: Duration::from_secs(1),
        http_headers: Vec::new(),
        emulated_headers: Vec::new(),
        static_headers: Vec::new(),
        binary_encoding: false,
        is_direct: false,
        include_connection_meta: false,
        requests_max: 1,
        statuses: BTreeMap::new(),
    }))
}

/// Names without a namespace have these options. No ping is due during a test.
fn settings(options: Options) -> Settings {
    Settings {
        api: proto::app::centrifuge::Api::Off,
        api_errors_as_status: false,
        policy: proto::app::centrifuge::Policy::Centrifugo { app_tokens: false },
        paths: Vec::new(),
        backend_checks_origin: false,
        anonymous: Anonymous::Always,
        ping_interval: Duration::from_secs(3_600),
        pong_timeout: Duration::from_secs(8),
        connect_timeout: Duration::from_secs(10),
        expiry_grace: Duration::from_secs(25),
        channels_max: None,
        client_concurrency: None,
        refresh_outage: Duration::from_secs(3_600),
        history_limit: 300,
        namespace_boundary: ':',
        personal_prefix: None,
        tokens: Default::default(),
        subscription_tokens: Default::default(),
        connect_proxy: proxy(),
        refresh_proxy: None,
        rpc_proxies: BTreeMap::new(),
        kept_headers: Vec::new(),
        emulated_headers: Vec::new(),
        namespaces: [(String::new(), options)].into(),
    }
}

/// Any user may subscribe.
fn for_users() -> Options {
    Options {
        allow_subscribe_for_client: true,
        ..Options::default()
    }
}

/// The channel that the worker acknowledges after an action.
fn subscribed_to(action: &Action) -> Option<&ChannelName> {
    match action {
        Action::Subscribe(subscription) => Some(subscription.authorization.channel()),
        Action::Identify(channel) => Some(channel),
        _ => None,
    }
}

/// A session over a WebSocket with JSON. The test takes the parts of the worker and the shell.
struct Client {
    harness: Harness,
    /// What the session has done since the last [`Self::outcome`].
    done: Response,
    /// The code of its end.
    closed_with: Option<u16>,
}

impl Client {
    /// Connects with this `result` of the proxy. Returns the reply, or the code of a refusal.
    fn try_connect(settings: Settings, result: &Value) -> (Self, Value) {
        let mut app = App::new("a".parse().unwrap(), "key", "secret");
        app.centrifuge = Some(settings.into());
        let (harness, done) = Harness::open(session(Form::WebSocket, Opening::default()), app);
        let mut client = Self {
            harness,
            done,
            closed_with: None,
        };
        client.send("connect", &json!({}));
        client.answer_as_proxy(&json!({ "result": result }));
        while client
            .done
            .actions
            .iter()
            .any(|action| subscribed_to(action).is_some())
        {
            client.acknowledge(None, None, &[]);
        }
        let outcome = client.outcome();
        (client, outcome)
    }

    /// `user`: empty for an anonymous client.
    fn connect(settings: Settings, user: &str) -> Self {
        let (client, reply) = Self::try_connect(settings, &json!({ "user": user }));
        assert!(reply["connect"].is_object(), "{reply}");
        client
    }

    fn keep(&mut self, response: Response) {
        for action in &response.actions {
            if let Action::Close(close) = action
                && let Farewell::WebSocket { close, .. } = self.harness.session.farewell(close)
            {
                self.closed_with = close.map(|(code, _)| code);
            }
        }
        self.done.actions.extend(response.actions);
        self.done.written.extend(response.written);
    }

    fn send(&mut self, method: &str, request: &Value) {
        let command = json!({ "id": 1, method: request });
        let response = self.harness.receive(&command.to_string());
        self.keep(response);
    }

    fn tick(&mut self, secs: u64) {
        let response = self.harness.tick(secs * 1_000);
        self.keep(response);
    }

    /// The first subscription that waits for the worker.
    fn subscription(&self) -> Option<&Subscription> {
        self.done.actions.iter().find_map(|action| match action {
            Action::Subscribe(subscription) => Some(subscription),
            _ => None,
        })
    }

    fn take_action(&mut self, fits: fn(&Action) -> bool) -> Action {
        let at = self.done.actions.iter().position(fits);
        self.done.actions.remove(at.expect("the session has asked"))
    }

    /// Acknowledges that subscription. Returns how many of the missed steps the reply includes.
    fn acknowledge(
        &mut self,
        position: Option<proto::position::Position>,
        recovered: Option<bool>,
        missed: &[Arc<Broadcast>],
    ) -> usize {
        let action = self.take_action(|action| subscribed_to(action).is_some());
        let channel = subscribed_to(&action).expect("it is a subscription");
        let acknowledgement = Acknowledgement {
            channel,
            position,
            recovered,
            is_truncated: false,
            request: None,
        };
        let mut included = 0;
        let response = self.harness.call(|session, context| {
            included = session.acknowledge(acknowledgement, missed, context);
        });
        self.keep(response);
        included
    }

    /// Answers the first question to the shell.
    fn answer(&mut self, result: Result<Found, Failure>) {
        let action = self.take_action(|action| matches!(action, Action::Lookup { .. }));
        let Action::Lookup {
            question, request, ..
        } = &action
        else {
            unreachable!("it is a lookup");
        };
        let now = UnixTime(START_S * 1_000_000 + self.harness.now.0 * 1_000);
        let notice = Notice::Answer {
            question,
            answer: &Opaque::new(Answer { now, result }),
            request: *request,
        };
        let response = (self.harness).call(|session, context| session.notify(notice, context));
        self.keep(response);
    }

    fn answer_as_proxy(&mut self, body: &Value) {
        self.answer(parse_proxy_answer(body.to_string().as_bytes()).unwrap());
    }

    /// What has happened since the last call: the code of a disconnect, an error or an `unsubscribe`
    /// push; another message; a word for what the session waits for; or `null`.
    fn outcome(&mut self) -> Value {
        let written = std::mem::take(&mut self.done.written);
        if let Some(code) = self.closed_with {
            return code.into();
        }
        if let Some((&length, rest)) = written.get(1..).and_then(<[u8]>::split_first) {
            let message: Value = serde_json::from_slice(&rest[if length == 126 { 2 } else { 0 }..])
                .expect("the session has written one frame");
            let codes = [&message["error"], &message["push"]["unsubscribe"]].map(|it| &it["code"]);
            let code = codes.into_iter().find(|code| code.is_number());
            return code.unwrap_or(&message).clone();
        }
        let waits_for = self.done.actions.iter().find_map(|action| match action {
            Action::Subscribe(_) => Some("worker"),
            Action::Lookup { question, .. } => Some(match question.get::<Question>()?.ask {
                Ask::Proxy(..) => "proxy",
                Ask::Token(..) => "token",
                _ => "owner",
            }),
            _ => None,
        });
        json!(waits_for)
    }

    /// Subscribes to a channel that the client may have without a token.
    fn subscribe(&mut self, channel: &str) {
        self.send("subscribe", &json!({ "channel": channel }));
        let channel = channel.parse().unwrap();
        let entered = Notice::Entered(&channel, proto::presence::MemberKind::Listed);
        let response = (self.harness).call(|session, context| session.notify(entered, context));
        self.keep(response);
        self.acknowledge(None, None, &[]);
        assert!(self.outcome()["subscribe"].is_object());
    }
}
