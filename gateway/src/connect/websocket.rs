//! Accepts or refuses a WebSocket, over HTTP/1.1 (RFC 6455) or HTTP/2 (RFC 8441).
//!
//! A refused client is upgraded and then closed with a code, because a browser learns only from
//! that code that it should not try again. A client that connects too often gets an HTTP status,
//! which costs least. So does one at a full gateway if its library backs off by itself: centrifuge-dart
//! can stop for good when a WebSocket closes before its first command.

use std::sync::Arc;

use axum::http::header::{CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Version};
use axum::response::{IntoResponse, Response};
use proto::app::App;
use proto::error::ErrorCode;
use proto::outcome::Outcome;
use tokio_tungstenite::tungstenite::handshake::server::create_response;

use super::{Attempt, RefusalCause};
use crate::admission::Denial;
use crate::core::admission::{LimitOwner, Refusal};
use crate::core::limits::Limiter;
use crate::core::rebalance::{Retry, SendOn};
use crate::problem::Problem;
use crate::protocol::{Close, CloseReason, Session};
use crate::worker::Client;

/// The only version of WebSocket (RFC 6455, 4.1).
const VERSION: HeaderValue = HeaderValue::from_static("13");

/// The usual reason for an incomplete handshake. No client leaves out these headers.
const PROXY_HINT: &str = "A proxy in front of the server has removed it: it has to speak HTTP/1.1 and pass on Upgrade and Connection. In nginx: proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection \"upgrade\";";

/// Admits a client of this app within all limits, and gives it to a worker.
pub(crate) async fn accept(
    attempt: Attempt,
    session: Box<dyn Session>,
    app: &Arc<App>,
) -> Response {
    if let Err(refusal) = attempt.check_rate() {
        return too_often(&attempt, Some(app), refusal);
    }
    let (reason, message) = match attempt.check_app(app).map(|()| attempt.admit(app)) {
        Ok(Ok(permit)) => return upgrade(&attempt, Client::admitted(permit, app, session)).await,
        Ok(Err(Denial::SentOn(reason))) => return send_on(&attempt, session, reason).await,
        Ok(Err(Denial::Refused(refusal))) => match (refusal.of, refusal.limiter) {
            (LimitOwner::App, Limiter::Connections) => {
                (CloseReason::OverQuota, Problem::from(refusal).message)
            }
            (_, Limiter::Connections) if attempt.retry == Retry::Promptly => {
                (CloseReason::Full, Problem::from(refusal).message)
            }
            _ => return too_often(&attempt, Some(app), refusal),
        },
        Err(problem) if problem.code == ErrorCode::AppDisabled => {
            (CloseReason::AppDisabled, problem.message)
        }
        Err(problem) => (CloseReason::Unauthorized, problem.message),
    };
    close_with(&attempt, session, Some(app), Close::new(reason, message)).await
}

/// Refuses a client for a reason of its protocol; the session only encodes that reason. The
/// attempt counts against the client's rate.
pub(crate) async fn refuse(
    attempt: Attempt,
    session: Box<dyn Session>,
    app: Option<&App>,
    close: Close,
) -> Response {
    match attempt.check_rate() {
        Ok(()) => close_with(&attempt, session, app, close).await,
        Err(refusal) => too_often(&attempt, app, refusal),
    }
}

/// The error for a request that asks for no WebSocket. `advice` is the message, unless a proxy
/// has removed the header.
pub(crate) fn upgrade_required(headers: &HeaderMap, advice: &str) -> Problem {
    let message = if headers.contains_key(SEC_WEBSOCKET_KEY) {
        format!(
            "the request has a Sec-WebSocket-Key and no \"Upgrade: websocket\" header. {PROXY_HINT}"
        )
    } else {
        advice.to_owned()
    };
    Problem::new(ErrorCode::UpgradeRequired, message)
}

fn too_often(attempt: &Attempt, app: Option<&App>, refusal: Refusal) -> Response {
    let problem = Problem::from(refusal);
    attempt.refuse(
        app,
        RefusalCause::Limit,
        problem.code.as_str(),
        &problem.message,
    );
    problem.into_response()
}

async fn close_with(
    attempt: &Attempt,
    session: Box<dyn Session>,
    app: Option<&App>,
    close: Close,
) -> Response {
    let cause = match close.reason {
        CloseReason::Full | CloseReason::OverQuota => RefusalCause::Limit,
        CloseReason::UnknownPath | CloseReason::InvalidVersion => RefusalCause::NoClient,
        reason => RefusalCause::Request(Outcome::of_status(400, reason.label())),
    };
    attempt.refuse(app, cause, close.reason.label(), &close.message);
    match attempt.context.admission.permit_refused() {
        Some(permit) => {
            upgrade(
                attempt,
                Client::refused(permit, attempt.farewell(session, &close)),
            )
            .await
        }
        None => Problem::new(ErrorCode::OverCapacity, close.message).into_response(),
    }
}

async fn send_on(attempt: &Attempt, session: Box<dyn Session>, reason: SendOn) -> Response {
    let mut close = Close::rebalanced();
    let is_upgraded = attempt.retry == Retry::Promptly;
    let Some(permit) = is_upgraded
        .then(|| attempt.context.admission.permit_refused())
        .flatten()
    else {
        // On the same connection, the next attempt would reach this gateway again.
        return Problem::new(ErrorCode::OverCapacity, close.message)
            .closing()
            .into_response();
    };
    if !attempt.delay(reason).await {
        // After this code, the library waits.
        close.reason = CloseReason::Full;
    }
    upgrade(
        attempt,
        Client::refused(permit, attempt.farewell(session, &close)),
    )
    .await
}

async fn upgrade(attempt: &Attempt, client: Client) -> Response {
    match response_head(attempt) {
        Ok(head) => attempt.hand_over(head, client).await,
        Err(cause) => {
            let message = format!("the WebSocket handshake is not valid: {cause}");
            match client.app() {
                Some(app) => attempt.refuse(
                    Some(app),
                    RefusalCause::Request(Outcome::of_status(400, "bad_handshake")),
                    "bad_handshake",
                    &message,
                ),
                // Its refusal is counted already.
                None => attempt.record_refusal(None, "bad_handshake", &message),
            }
            Problem::new(ErrorCode::BadRequest, message).into_response()
        }
    }
}

/// The server's half of the handshake, or what is wrong with the client's half.
fn response_head(attempt: &Attempt) -> Result<axum::http::Response<()>, String> {
    let request = &attempt.request;
    if attempt.is_websocket_stream() {
        let has_version = request.headers.get(SEC_WEBSOCKET_VERSION) == Some(&VERSION);
        return has_version
            .then(axum::http::Response::default)
            .ok_or_else(|| "sec-websocket-version must be 13".into());
    }
    create_response(&axum::http::Request::from_parts(request.clone(), ())).map_err(|error| {
        if asks_for_upgrade(request) {
            error.to_string()
        } else {
            format!("{error}. {PROXY_HINT}")
        }
    })
}

fn asks_for_upgrade(request: &Parts) -> bool {
    let connection = request.headers.get(CONNECTION).map(HeaderValue::as_bytes);
    let mut words = connection.unwrap_or_default().windows("upgrade".len());
    request.version == Version::HTTP_11 && words.any(|word| word.eq_ignore_ascii_case(b"upgrade"))
}
