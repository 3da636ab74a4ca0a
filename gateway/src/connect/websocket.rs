//! Admits WebSocket clients.

use axum::extract::{Path, Request, State};
use axum::http::header::{CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Version};
use axum::response::{IntoResponse, Response};
use hyper::upgrade::OnUpgrade;
use proto::error::ErrorCode;
use proto::outcome::Outcome;
use tokio_tungstenite::tungstenite::handshake::server::create_response;

use super::{count_outcome, count_refused, delay, enter, foreign_origin, knock};
use crate::admission::{ConnectionPermit, Denial};
use crate::context::{Context, Handover, Slot};
use crate::core::admission::Whose;
use crate::core::limits::Limiter;
use crate::core::rebalance::SendOn;
use crate::metrics::TYPES;
use crate::problem::{Problem, shown_path};
use crate::protocol::{Close, CloseCode, Protocol};
use crate::request::{is_websocket_stream, origin, wants_websocket};
use crate::worker::Client;

/// The only version of WebSocket (RFC 6455, 4.1).
const VERSION: HeaderValue = HeaderValue::from_static("13");

/// The usual reason for an incomplete handshake. No client leaves out these headers.
const PROXY_HINT: &str = "A proxy in front of the server has removed it: it has to speak HTTP/1.1 and pass on Upgrade and Connection. In nginx: proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection \"upgrade\";";

pub(super) async fn connect(
    protocol: Protocol,
    State(context): State<Context>,
    Path(key): Path<String>,
    request: Request,
) -> Response {
    if !wants_websocket(&request) {
        let message = if request.headers().contains_key(SEC_WEBSOCKET_KEY) {
            format!(
                "the request has a Sec-WebSocket-Key and no \"Upgrade: websocket\" header. {PROXY_HINT}"
            )
        } else {
            "this path is for WebSocket; event streams are at /app/{key}/sse".to_owned()
        };
        return Problem::new(ErrorCode::UpgradeRequired, message).into_response();
    }
    let (parts, _) = request.into_parts();
    match admit(&context, protocol, &key, &parts) {
        Ok(permit) => upgrade(parts, Client::WebSocket(permit, protocol)).await,
        Err(refused) => {
            if let Refused::ByClose(Close { code, .. }) = &refused
                && !matches!(code, CloseCode::Full | CloseCode::OverQuota)
            {
                count_outcome(
                    &context,
                    context.apps().by_key(&key),
                    Outcome::of_status(400, code.reason()),
                );
            }
            refuse(&context, protocol, parts, refused).await
        }
    }
}

/// Refuses a WebSocket at a path that has none.
pub(crate) async fn refuse_path(context: &Context, request: Request) -> Response {
    let message = format!(
        "there is no WebSocket at {}; use /app/{{key}}",
        shown_path(request.uri().path())
    );
    let code = CloseCode::UnknownPath;
    let (parts, _) = request.into_parts();
    let refused = match knock(context, &parts) {
        Ok(()) => Refused::ByClose(Close { code, message }),
        Err(refusal) => Refused::ByStatus(refusal.into()),
    };
    refuse(context, Protocol::PUSHER, parts, refused).await
}

/// How a WebSocket client is refused.
enum Refused {
    /// By an error frame and a close code. A browser learns only from these that it should not
    /// try again.
    ByClose(Close),
    /// By an HTTP status. This costs least, so it is for clients that connect too often.
    ByStatus(Problem),
    /// Not for good: the client should connect again, to reach another gateway.
    SentOn(SendOn),
}

impl From<Close> for Refused {
    fn from(close: Close) -> Self {
        Self::ByClose(close)
    }
}

fn admit(
    context: &Context,
    protocol: Protocol,
    key: &str,
    request: &Parts,
) -> Result<ConnectionPermit, Refused> {
    let refuse = |code, message: &str| Close {
        code,
        message: message.to_owned(),
    };
    knock(context, request).map_err(|refusal| Refused::ByStatus(refusal.into()))?;
    let apps = context.apps();
    let app = apps
        .by_key(key)
        .ok_or_else(|| refuse(CloseCode::UnknownApp, "no app has this key"))?;
    protocol.check(request.uri.query().unwrap_or_default())?;
    if !app.enabled {
        return Err(refuse(CloseCode::AppDisabled, "the app is disabled").into());
    }
    if !app.allows_origin(origin(&request.headers)) {
        let message = foreign_origin(&request.headers);
        return Err(refuse(CloseCode::Unauthorized, &message).into());
    }
    enter(context, app, request).map_err(|why| {
        let refusal = match why {
            Denial::SentOn(why) => return Refused::SentOn(why),
            Denial::Refused(refusal) => refusal,
        };
        let problem = Problem::from(refusal);
        let code = match (refusal.of, refusal.limiter) {
            (Whose::App, Limiter::Connections) => CloseCode::OverQuota,
            (_, Limiter::Connections) => CloseCode::Full,
            _ => return Refused::ByStatus(problem),
        };
        refuse(code, &problem.message).into()
    })
}

async fn refuse(
    context: &Context,
    protocol: Protocol,
    request: Parts,
    refused: Refused,
) -> Response {
    let close = match refused {
        Refused::ByClose(close) => close,
        Refused::SentOn(why) => return send_on(context, protocol, request, why).await,
        Refused::ByStatus(problem) => {
            count_refused(context, TYPES[0], "rate_limited");
            return problem.into_response();
        }
    };
    let full = matches!(close.code, CloseCode::Full | CloseCode::OverQuota);
    let result = if full { "overload" } else { "refused" };
    count_refused(context, TYPES[0], result);
    match context.admission.permit_refused() {
        // The connection is upgraded in order to close it with a code.
        Some(permit) => upgrade(request, Client::Refused(permit, protocol, close)).await,
        None => Problem::new(ErrorCode::OverCapacity, close.message).into_response(),
    }
}

async fn send_on(context: &Context, protocol: Protocol, request: Parts, why: SendOn) -> Response {
    let mut close = Close::rebalanced();
    let Some(permit) = context.admission.permit_refused() else {
        return Problem::new(ErrorCode::OverCapacity, close.message).into_response();
    };
    if !delay(context, why).await {
        // After this code, the library waits.
        close.code = CloseCode::Full;
    }
    upgrade(request, Client::Refused(permit, protocol, close)).await
}

async fn upgrade(mut request: Parts, client: Client) -> Response {
    let Some(slot) = request.extensions.get::<Slot>().cloned() else {
        return Problem::unknown_route(request.uri.path()).into_response();
    };
    let upgrade = request.extensions.remove::<OnUpgrade>();
    let upgrade = upgrade.filter(|_| is_websocket_stream(&request.extensions));
    if upgrade.is_some() && request.headers.get(SEC_WEBSOCKET_VERSION) != Some(&VERSION) {
        let message = "the WebSocket handshake is not valid: sec-websocket-version must be 13";
        return Problem::new(ErrorCode::BadRequest, message).into_response();
    }
    let passes_upgrade = request.version == Version::HTTP_11
        && request.headers.get(CONNECTION).is_some_and(|connection| {
            connection
                .as_bytes()
                .to_ascii_lowercase()
                .windows(7)
                .any(|word| word == b"upgrade")
        });
    let head = match &upgrade {
        Some(_) => Ok(axum::http::Response::new(())),
        None => create_response(&axum::http::Request::from_parts(request, ())),
    };
    match head {
        Ok(head) => {
            let handover = Handover {
                head,
                client,
                upgrade,
            };
            slot.hand_over(handover).await
        }
        Err(error) => {
            let mut message = format!("the WebSocket handshake is not valid: {error}");
            if !passes_upgrade {
                message = format!("{message}. {PROXY_HINT}");
            }
            Problem::new(ErrorCode::BadRequest, message).into_response()
        }
    }
}
