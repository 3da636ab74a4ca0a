//! A client of the Centrifuge protocol, in JSON, that behaves as the SDKs do. It answers pings,
//! refreshes its token, and recovers by epoch and offset. It subscribes again at once after the code
//! 2500, and after a pause if an error is temporary.

mod subscription;

use std::collections::BTreeMap;
use std::time::Duration;

use proto::time::Timestamp;
use serde_json::{Value, json};

use super::Command;
use super::socket::{TEXT, encode_frame};
use super::tokens::Tokens;
use crate::coverage::Case;
use crate::trace::{Channel, Connection, SessionFact, Trace};
use crate::workload::{channel_number, channel_of};
use subscription::{Request, Subscription};

const CONNECT_ID: u64 = 1;

#[derive(Debug)]
pub(super) struct Centrifuge {
    connection: Connection,
    tokens: Tokens,
    pub(super) is_connected: bool,
    last_id: u64,
    refresh_at: Option<Timestamp>,
    subscriptions: BTreeMap<Channel, Subscription>,
    /// Commands for the next frame.
    lines: Vec<String>,
}

impl Centrifuge {
    pub(super) fn new(
        connection: Connection,
        tokens: Tokens,
        now: Timestamp,
        trace: &mut Trace,
    ) -> Self {
        let token = tokens.of_connection(now, trace);
        trace.add(SessionFact::Authenticates.of(connection));
        Self {
            connection,
            tokens,
            is_connected: false,
            last_id: CONNECT_ID,
            refresh_at: None,
            subscriptions: BTreeMap::new(),
            lines: vec![json!({ "id": CONNECT_ID, "connect": { "token": token } }).to_string()],
        }
    }

    /// Takes a command of the application.
    pub(super) fn perform(&mut self, command: Command, trace: &mut Trace) {
        let (key, cursor) = match command {
            Command::Subscribe(key, cursor) => (key, cursor),
            Command::Enter(key, _) => (key, None),
            Command::Unsubscribe(key) => {
                if let Some(subscription) = self.subscriptions.remove(&channel_of(&key)) {
                    subscription.end(trace);
                    self.send("unsubscribe", &json!({ "channel": key.channel.as_str() }));
                }
                return;
            }
            command => unreachable!("a Centrifuge client cannot send {command:?}"),
        };
        let user = self.tokens.bearer.user;
        let subscription = Subscription::new(self.connection, &key, cursor, user, trace);
        self.subscriptions.insert(channel_of(&key), subscription);
    }

    /// One frame with all commands that are due. Empty if there are none.
    pub(super) fn take_output(&mut self, now: Timestamp, trace: &mut Trace) -> Vec<u8> {
        if self.refresh_at.take_if(|at| *at <= now).is_some() {
            let token = self.tokens.of_connection(now, trace);
            self.send("refresh", &json!({ "token": token }));
        }
        let mut subscriptions = std::mem::take(&mut self.subscriptions);
        for subscription in subscriptions.values_mut() {
            if matches!(subscription.request, Request::Due(at) if at <= now) {
                let (method, request) = subscription.command(&self.tokens);
                self.send(method, &request);
                subscription.request = Request::Sent(self.last_id);
            }
        }
        self.subscriptions = subscriptions;
        if self.lines.is_empty() {
            return Vec::new();
        }
        encode_frame(TEXT, std::mem::take(&mut self.lines).join("\n").as_bytes())
    }

    /// Records a ping, a push or a reply.
    pub(super) fn receive(&mut self, now: Timestamp, reply: &Value, trace: &mut Trace) {
        if let Some(push) = reply.get("push") {
            let channel = channel_number(push["channel"].as_str().expect("it names its channel"));
            let subscription = self.subscriptions.get_mut(&channel);
            let is_taken = subscription.is_some_and(|it| it.receive_push(push, trace));
            // An unsubscribe waits for the answers to earlier commands.
            if let Some(publication) = push.get("pub").filter(|_| !is_taken) {
                let order = subscription::order_of(channel, publication, trace);
                trace.add(SessionFact::Discarded(order).of(self.connection));
            }
            return;
        }
        let Some(id) = reply["id"].as_u64() else {
            trace.add(SessionFact::Pong.of(self.connection));
            return self.lines.push("{}".into());
        };
        assert!(
            reply["error"].is_null() || reply["error"]["temporary"] == true && id != CONNECT_ID,
            "connection {} does not expect {reply}",
            self.connection
        );
        if id == CONNECT_ID {
            self.is_connected = true;
            trace.add(SessionFact::Authenticated.of(self.connection));
        }
        if let Some(lifetime) = reply.get("connect").or(reply.get("refresh")) {
            let ttl = lifetime["ttl"].as_u64().filter(|_| self.tokens.refreshes());
            self.refresh_at = ttl.map(|ttl| now + Duration::from_secs(ttl));
        }
        let mut subscriptions = self.subscriptions.values_mut();
        match subscriptions.find(|it| it.request == Request::Sent(id)) {
            Some(subscription) => subscription.receive_reply(now, reply, trace),
            None if reply["error"].is_null() => {}
            None => _ = trace.count(Case::CentrifugeErrorAfterUnsubscribe),
        }
    }

    fn send(&mut self, method: &str, request: &Value) {
        self.last_id += 1;
        self.lines
            .push(json!({ "id": self.last_id, method: request }).to_string());
    }
}
