//! Connections of clients: `GET /app/{key}` for WebSockets, `GET /app/{key}/sse` for event
//! streams. The handlers decide whether to admit a client; then a worker owns the connection.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Version};
use axum::routing::any;
use proto::app::App;
use proto::outcome::{Operation, Outcome};
use proto_bus::conditions::{self, of_clients::CLIENTS_STUCK};

use crate::admission::{ConnectionPermit, Denial};
use crate::context::{Context, Slot};
use crate::core::address::client_address;
use crate::core::admission::Refusal;
use crate::core::rebalance::SendOn;
use crate::problem::Problem;
use crate::protocol::Protocol;
use crate::server::{GoAway, PAIR_FILES};

mod event_stream;
pub(crate) mod mastodon;
mod websocket;

pub(crate) use websocket::refuse_path;

pub(crate) fn routes() -> Router<Context> {
    let event_streams = Router::new().route("/app/{key}/sse", any(event_stream::connect));
    Protocol::all().fold(event_streams, |router, protocol| {
        let connect = async move |context: State<Context>, key: Path<String>, request: Request| {
            websocket::connect(protocol, context, key, request).await
        };
        router.route(protocol.route(), any(connect))
    })
}

/// A client that is stuck at a full gateway returns within this time.
const STUCK: Duration = Duration::from_secs(5);
/// Characters of a refused origin that the response repeats.
const ORIGIN_CHARS_SHOWN: usize = 200;

/// The address of a client. `None`: addresses are not counted, or it is unknown.
fn origin_address(context: &Context, request: &Parts) -> Option<IpAddr> {
    context.config.limits.admission.of_address?;
    let peer = request.extensions.get::<Slot>()?.peer;
    let forwarded = request.headers.get_all("x-forwarded-for");
    // An invalid value ends the search.
    let forwarded = forwarded.iter().map(|value| value.to_str().unwrap_or("?"));
    let forwarded: Vec<&str> = forwarded.collect();
    let trusted = &context.config.limits.trusted_proxies;
    Some(client_address(peer, forwarded.into_iter(), trusted))
}

/// Checks the connection rate of an address, before any other work is done for the client.
fn knock(context: &Context, request: &Parts) -> Result<(), Refusal> {
    let knocked = context
        .admission
        .check_rate(origin_address(context, request));
    knocked.inspect_err(|refusal| count_not_admitted(context, None, *refusal))
}

/// Admits a client of an app, or sends it on to another gateway.
fn enter(context: &Context, app: &Arc<App>, request: &Parts) -> Result<ConnectionPermit, Denial> {
    let further_files = match request.version {
        Version::HTTP_2 if context.config.tls.is_none() => PAIR_FILES,
        _ => 0,
    };
    let from = origin_address(context, request);
    let entered = context.admission.admit(app, from, further_files);
    entered.inspect_err(|why| match why {
        Denial::SentOn(why) => {
            let sent_on = &context.metrics.clients_sent_on;
            sent_on.with_label_values(&[why.as_str()]).inc();
            if let Some(go_away) = request.extensions.get::<GoAway>() {
                go_away.send();
            }
            if why.delay().is_some() {
                let cause =
                    "it sends new clients on, and the load balancer keeps bringing them back";
                conditions::raise_for(STUCK, CLIENTS_STUCK, "", cause);
            }
        }
        Denial::Refused(refusal) => count_not_admitted(context, Some(app), *refusal),
    })
}

/// Delays a WebSocket that is sent on, if it should be delayed, because libraries reconnect at once
/// after its close code. `false`: too many clients wait already.
async fn delay(context: &Context, why: SendOn) -> bool {
    let Some(delay) = why.delay() else {
        return true;
    };
    let may_wait = context.admission.may_delay_refused();
    if may_wait {
        tokio::time::sleep(delay).await;
    }
    may_wait
}

fn count_refused(context: &Context, kind: &str, result: &str) {
    let connects = &context.metrics.connects;
    connects.with_label_values(&[kind, result]).inc();
}

fn count_not_admitted(context: &Context, app: Option<&Arc<App>>, refusal: Refusal) {
    context.metrics.count_limited(refusal.limiter, 1);
    count_outcome(context, app, Problem::from(refusal).code.into());
}

/// Counts a refused client for status. [`knock`] and [`enter`] count those that they refuse.
fn count_outcome(context: &Context, app: Option<&Arc<App>>, outcome: Outcome) {
    let app = app.map(|app| &app.id);
    context
        .metrics
        .outcomes
        .count(app, Operation::Connect, outcome);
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
