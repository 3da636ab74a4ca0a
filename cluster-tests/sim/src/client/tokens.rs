//! The tokens of one connection. They last a few seconds, by the clock of its gateway.

use std::time::Duration;

use gateway_core::token::{self, Claims};
use proto::app::Secret;
use proto::time::Timestamp;
use serde_json::{Value, json};

use super::{KEY, SECRET};
use crate::clock::Moment;
use crate::trace::{Connection, SessionFact, Trace, User};
use crate::workload;

/// How long a Centrifuge client may take to refresh its token.
pub(super) const GRACE: Duration = Duration::from_secs(3);
/// Later tokens outlast the run, so that no client reconnects while the probes are sent.
const SHORT_UNTIL: Moment = Moment::ms(36_000);

/// For whom a backend signs tokens.
#[derive(Debug, Clone, Copy)]
pub struct Bearer {
    pub user: User,
    /// Whether the tokens expire during the run.
    pub expires: bool,
}

/// Signs tokens, and records them.
#[derive(Debug)]
pub(crate) struct Tokens {
    connection: Connection,
    pub(super) bearer: Bearer,
    /// The latest token for all channels, and its `exp`.
    stored: Option<(String, u64)>,
}

impl Tokens {
    pub(crate) fn new(connection: Connection, bearer: Bearer) -> Self {
        Self {
            connection,
            bearer,
            stored: None,
        }
    }

    /// Whether the client refreshes its token. Otherwise it waits for the end of its connection.
    pub(super) fn refreshes(&self) -> bool {
        !self.connection.is_multiple_of(3)
    }

    /// A token of the app for all channels. It is a new one in the last second of the stored one.
    pub(super) fn current(&mut self, now: Timestamp, trace: &mut Trace) -> String {
        let stored = self.stored.take();
        let stored = stored.filter(|(_, exp)| now.0 / 1_000 + 1 < *exp);
        let stored = stored.unwrap_or_else(|| self.of_app("", now, trace));
        self.stored.insert(stored).0.clone()
    }

    /// A new token of the app. Some users have lost their right to some channels.
    pub(super) fn refreshed(&mut self, now: Timestamp, trace: &mut Trace) -> String {
        if self.connection % 3 == 1 {
            return self.of_app("room-", now, trace).0;
        }
        self.stored = None;
        self.current(now, trace)
    }

    /// How long the token of an event stream is valid.
    pub(crate) fn of_stream(&self, now: Timestamp, trace: &mut Trace) -> Duration {
        Timestamp(self.grant("", Duration::ZERO, now, trace) * 1_000).since(now)
    }

    /// A connection token for Centrifuge. Its info is the connection's name in the trace.
    pub(super) fn of_connection(&self, now: Timestamp, trace: &mut Trace) -> String {
        let exp = self.grant("", GRACE, now, trace);
        self.sign(json!({ "exp": exp, "info": { "connection": self.connection } }))
    }

    /// A subscription token for Centrifuge.
    pub(super) fn of_subscription(&self, channel: &str) -> String {
        self.sign(json!({ "channel": channel }))
    }

    fn sign(&self, mut claims: Value) -> String {
        claims["sub"] = self.bearer.user.to_string().into();
        token::sign(&Secret::new(SECRET), &json!({ "alg": "HS256" }), &claims)
    }

    fn of_app(&self, prefix: &str, now: Timestamp, trace: &mut Trace) -> (String, u64) {
        let claims = Claims {
            exp: self.grant(prefix, Duration::ZERO, now, trace),
            sub: Some(self.bearer.user.to_string()),
            subscribe: vec![format!("{prefix}*")],
            ..Claims::default()
        };
        (token::issue(KEY, &Secret::new(SECRET), &claims), claims.exp)
    }

    /// Records a token for the channels whose names have this prefix. Returns its `exp`.
    fn grant(&self, prefix: &str, grace: Duration, now: Timestamp, trace: &mut Trace) -> u64 {
        let seconds = match self.bearer.expires && trace.now() < SHORT_UNTIL {
            true => 3 + u64::from(self.connection % 4),
            false => 3_600,
        };
        let exp = now.0 / 1_000 + seconds;
        let channels = workload::channels()
            .iter()
            .filter(|key| key.channel.as_str().starts_with(prefix))
            .fold(0, |all, key| all | 1 << workload::channel_of(key));
        let until = Timestamp(exp * 1_000) + grace;
        trace.add(SessionFact::Token { channels, until }.of(self.connection));
        exp
    }
}
