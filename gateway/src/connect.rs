//! The way of a client from its request to a worker, for all protocols and transports.
//!
//! ```text
//!   check_rate ─▶ the protocol authenticates ─▶ admit ─▶ hand_over
//!        └────────────────┴───────────────────────┴────▶ refuse, and the protocol's answer
//! ```
//!
//! A WebSocket protocol whose refusals are close codes calls only [`websocket`].

mod compression;
pub(crate) mod event_source;
mod recording;
pub(crate) mod websocket;

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::{ORIGIN, SEC_WEBSOCKET_PROTOCOL, TRANSFER_ENCODING};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Version};
use axum::response::{IntoResponse, Response};
use hyper::upgrade::OnUpgrade;
use proto::app::App;
use proto::error::ErrorCode;
use proto::outcome::{CallerId, KnownBy, Operation, Outcome, Refused};
use runtime::conditions::{self, of_clients::CLIENTS_STUCK};

use crate::admission::{ConnectionPermit, Denial};
use crate::context::{Context, Handover, Slot};
use crate::core::admission::{LimitOwner, Refusal};
use crate::core::limits::Limiter;
use crate::core::rebalance::{Retry, SendOn};
use crate::core::worker::{GuardedSession, Transport};
use crate::problem::Problem;
use crate::protocol::{Close, Farewell, Session};
use crate::request::{is_websocket_stream, origin};
use crate::server::{GoAway, PAIR_FILES};
use crate::worker::Client;
use event_source::EventSource;

/// A client that is stuck at a full gateway returns within this time.
const STUCK: Duration = Duration::from_secs(5);

/// Characters of a refused origin that the response repeats.
const ORIGIN_CHARS_SHOWN: usize = 200;

/// The request of a client to connect.
pub(crate) struct Attempt {
    pub(crate) context: Context,
    pub(crate) request: Parts,
    /// The subprotocol of a WebSocket that the response accepts.
    pub(crate) subprotocol: Option<&'static str>,
    /// Whether an event stream [begins with `retry`](event_source::first_bytes) for all clients, and
    /// not only for an `EventSource`. The libraries of Centrifuge and Mastodon do not expect it.
    pub(crate) always_sends_retry: bool,
    pub(crate) retry: Retry,
    pub(crate) applicant: recording::Applicant,
    transport: Transport,
    /// The outcome of the limit that it has exceeded.
    exceeded: OnceLock<Outcome>,
}

/// Why a client was refused, as metrics and status distinguish it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RefusalCause {
    /// The client exceeds a limit of its address, its app or the gateway.
    Limit,
    /// The request is invalid or not allowed.
    Request(Outcome),
    /// No client library sends this, but scanners and uptime checks do. Status ignores it.
    NoClient,
}

impl RefusalCause {
    pub(crate) fn of(code: ErrorCode) -> Self {
        match code {
            ErrorCode::RateLimited | ErrorCode::OverQuota | ErrorCode::OverCapacity => Self::Limit,
            ErrorCode::BadRequest => Self::NoClient,
            _ => Self::Request(code.into()),
        }
    }
}

impl Attempt {
    pub(crate) fn new(context: Context, request: Request, transport: Transport) -> Self {
        Self {
            context,
            request: request.into_parts().0,
            subprotocol: None,
            always_sends_retry: false,
            retry: Retry::Promptly,
            applicant: Default::default(),
            transport,
            exceeded: OnceLock::new(),
        }
    }

    /// The query of the URL; empty if there is none.
    pub(crate) fn query(&self) -> &str {
        self.request.uri.query().unwrap_or_default()
    }

    /// Whether the request is a WebSocket over HTTP/2, which has no key and no status 101.
    pub(crate) fn is_websocket_stream(&self) -> bool {
        is_websocket_stream(&self.request.extensions)
    }

    /// Checks the connection rate of the client's address. Call it before any expensive work.
    pub(crate) fn check_rate(&self) -> Result<(), Refusal> {
        let checked = self.context.admission.check_rate(self.address());
        checked.inspect_err(|refusal| self.count_limit(None, *refusal))
    }

    /// Checks that the app is enabled, and allows the origin of the page.
    pub(crate) fn check_app(&self, app: &App) -> Result<(), Problem> {
        let headers = &self.request.headers;
        if !app.enabled {
            return Err(Problem::new(ErrorCode::AppDisabled, "the app is disabled"));
        }
        if !app.allows_origin(origin(headers)) {
            return Err(Problem::new(
                ErrorCode::ForbiddenOrigin,
                foreign_origin(headers),
            ));
        }
        Ok(())
    }

    /// Admits the client, unless it exceeds a limit or another gateway should have it.
    pub(crate) fn admit(&self, app: &Arc<App>) -> Result<ConnectionPermit, Denial> {
        let further_files = match self.request.version {
            Version::HTTP_2 => PAIR_FILES,
            _ => 0,
        };
        let admitted = self
            .context
            .admission
            .admit(app, self.address(), further_files, self.retry);
        admitted.inspect_err(|denial| match *denial {
            Denial::SentOn(reason) => self.send_on(reason),
            Denial::Refused(refusal) => self.count_limit(Some(app), refusal),
        })
    }

    /// Delays a WebSocket that is sent on, if it should be delayed, because libraries reconnect at
    /// once after its close code. `false`: too many clients wait already.
    pub(crate) async fn delay(&self, reason: SendOn) -> bool {
        let Some(delay) = reason
            .delay()
            .filter(|_| self.transport == Transport::WebSocket)
        else {
            return true;
        };
        let may_wait = self.context.admission.may_delay_refused();
        if may_wait {
            tokio::time::sleep(delay).await;
        }
        may_wait
    }

    /// Gives the connection to a worker, which writes `head` first. Returns only for a stream of
    /// HTTP/2: otherwise the connection's task drops the request.
    pub(crate) async fn hand_over(
        &self,
        mut head: axum::http::Response<()>,
        mut client: Client,
    ) -> Response {
        let extensions = &self.request.extensions;
        let Some(slot) = extensions.get::<Slot>() else {
            return Problem::unknown_route(self.request.uri.path()).into_response();
        };
        let is_upgrade = self.transport == Transport::WebSocket && self.is_websocket_stream();
        let upgrade = extensions
            .get::<OnUpgrade>()
            .filter(|_| is_upgrade)
            .cloned();
        let mut agreed = compression::negotiate(self);
        client.compresses = !agreed.is_empty();
        client.remote = self.remote();
        if let Some(name) = self.subprotocol {
            agreed.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(name));
        }
        head.headers_mut().extend(agreed.clone());
        client.has_chunks =
            self.transport == Transport::Stream && self.request.version == Version::HTTP_11;
        if client.has_chunks {
            let chunked = HeaderValue::from_static("chunked");
            head.headers_mut().insert(TRANSFER_ENCODING, chunked);
        }
        let sends_retry = event_source::is_stream(head.headers())
            && (self.always_sends_retry || EventSource::of(&self.request).is_some());
        let handover = Handover {
            head,
            first_bytes: sends_retry
                .then(event_source::first_bytes)
                .unwrap_or_default(),
            client,
            upgrade,
        };
        let mut response = slot.hand_over(handover).await;
        if response.status().is_success() {
            response.headers_mut().extend(agreed);
        }
        response
    }

    /// The last bytes for a client that is not admitted, in the protocol of its session.
    pub(crate) fn farewell(&self, session: Box<dyn Session>, close: &Close) -> Farewell {
        let session = GuardedSession::from(session);
        let farewell = session.farewell(close);
        if session.has_panicked() {
            self.context.metrics.count_panic();
        }
        farewell
    }

    /// Records the refusal that the client receives, for the console, metrics and status.
    pub(crate) fn refuse(
        &self,
        app: Option<&App>,
        cause: RefusalCause,
        reason: &'static str,
        message: &str,
    ) {
        self.record_refusal(app, reason, message);
        // For limits, `check_rate` and `admit` have counted the outcome.
        let outcome = match cause {
            // Without one, the gateway itself had no room for the client.
            RefusalCause::Limit => *self.exceeded.get_or_init(|| ErrorCode::OverCapacity.into()),
            RefusalCause::NoClient => ErrorCode::UnknownRoute.into(),
            RefusalCause::Request(outcome) => {
                self.count_outcome(app, outcome);
                outcome
            }
        };
        let metrics = &self.context.metrics;
        metrics.connections.count_connect(self.transport, outcome);
        if self.applicant.channel.get().is_some() {
            metrics.subscriptions.refused.inc();
        }
    }

    /// The address of the client. `None`: addresses are not counted, or it is unknown.
    fn address(&self) -> Option<IpAddr> {
        self.context.counted_address(&self.request)
    }

    fn send_on(&self, reason: SendOn) {
        let sent_on = &self.context.metrics.connections.sent_on;
        sent_on.with_label_values(&[reason.as_str()]).inc();
        if let Some(go_away) = self.request.extensions.get::<GoAway>() {
            go_away.send();
        }
        if reason.delay().is_some() {
            let cause = "it sends new clients on, and the load balancer keeps bringing them back";
            conditions::raise_for(STUCK, CLIENTS_STUCK, "", cause);
        }
    }

    fn count_limit(&self, app: Option<&App>, refusal: Refusal) {
        self.context.metrics.count_limited(refusal.limiter, 1);
        if refusal.limiter == Limiter::Connections && refusal.of != LimitOwner::Address {
            self.context.metrics.outcomes.count_refused_full();
        }
        let outcome = Problem::from(refusal).outcome();
        self.exceeded.get_or_init(|| outcome);
        self.count_outcome(app, outcome);
    }

    fn count_outcome(&self, app: Option<&App>, outcome: Outcome) {
        let outcomes = &self.context.metrics.outcomes;
        let is_expired = outcome == ErrorCode::ExpiredToken.into();
        let user = self.applicant.user.get().map(|user| &**user);
        let user = Refused::of(user.filter(|_| is_expired), user.map(CallerId::of));
        // An uptime check asks for a stream, and has no token.
        let address = || {
            self.applicant.channel.get()?;
            Some(Refused {
                id: CallerId::of(&self.context.address(&self.request)?.to_string()),
                known_by: KnownBy::Address,
            })
        };
        let caller = user.or_else(|| crate::request::caller(Some(&self.request), None));
        let caller = caller.or_else(address);
        outcomes.count_of(caller, app.map(|app| &app.id), Operation::Connect, outcome);
    }
}

/// The message for a page whose origin is not allowed, with the origin as the browser sent it.
fn foreign_origin(headers: &HeaderMap) -> String {
    let sent = headers.get(ORIGIN).map_or(&b""[..], HeaderValue::as_bytes);
    let sent = String::from_utf8_lossy(sent);
    let mut shown: String = sent.chars().take(ORIGIN_CHARS_SHOWN).collect();
    if shown.len() < sent.len() {
        shown.push('…');
    }
    format!("the origin {shown:?} may not connect; it is not in the app's allowed_origins")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_origin_is_named_and_stays_text() {
        let said = |origin: &[u8]| {
            let value = HeaderValue::from_bytes(origin).unwrap();
            foreign_origin(&HeaderMap::from_iter([(ORIGIN, value)]))
        };
        assert!(said(b"http://10.0.2.2:6001").contains("\"http://10.0.2.2:6001\""));
        let odd = said("https://x\t\u{9b}31m\u{202e}".as_bytes());
        assert!(!odd.contains(['\t', '\u{9b}', '\u{202e}']), "{odd}");
        assert!(said(&[0xff]).contains('\u{fffd}'));
        assert!(said(&[b'x'; 5_000]).len() < 300);
    }
}
