//! Shell of event streams: `GET /app/{key}/sse`, with its tokens and its CORS headers.

mod parameters;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{self, Path, State};
use axum::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE};
use axum::http::{HeaderName, HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
pub use gateway_core::protocol::sse::*;
use proto::app::App;
use proto::channel::ChannelKind;
use proto::error::ErrorCode;
use proto::time::UnixTime;

use super::Frontend;
use crate::admission::Denial;
use crate::connect::{Attempt, RefusalCause};
use crate::context::Context;
use crate::core::worker::Transport;
use crate::cors::{allow_origin, preflight};
use crate::problem::Problem;
use crate::request::{bearer, origin};
use crate::server::counted;
use crate::worker::Client;
use parameters::{Stream, stream_parameters};

/// The headers of each stream.
const STREAM_HEAD: [(HeaderName, HeaderValue); 3] = [
    (CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
    (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    (
        HeaderName::from_static("x-accel-buffering"),
        HeaderValue::from_static("no"),
    ),
];

#[derive(Debug)]
pub(super) struct SseFrontend;

impl Frontend for SseFrontend {
    fn routes(self: Arc<Self>, context: &Context) -> Router<Context> {
        counted(Router::new().route("/app/{key}/sse", any(connect)), context)
    }
}

async fn connect(
    State(context): State<Context>,
    Path(key): Path<String>,
    request: extract::Request,
) -> Response {
    let app = context.apps().by_key(&key).cloned();
    if request.method() == Method::OPTIONS {
        let usual = "authorization, last-event-id, cache-control";
        return preflight(app.as_deref(), request.headers(), "GET", usual);
    }
    if request.method() != Method::GET {
        return Problem::method_not_allowed("GET, OPTIONS").into_response();
    }
    let attempt = Attempt::new(context, request, Transport::Stream);
    let opened = open(&attempt, app.as_ref()).await;
    opened.unwrap_or_else(|problem| refuse(&attempt, app.as_deref(), problem))
}

async fn open(attempt: &Attempt, app: Option<&Arc<App>>) -> Result<Response, Problem> {
    attempt.check_rate()?;
    let app = app.ok_or_else(|| Problem::new(ErrorCode::UnknownApp, "no app has this key"))?;
    attempt.check_app(app)?;
    let request = &attempt.request;
    let stream = stream_parameters(&request.uri, &request.headers, &app.bounds)
        .map_err(|(code, message)| Problem::new(code, message))?;
    let valid_for = authorize(attempt, app, &stream)?;

    let mut head = axum::http::Response::new(());
    head.headers_mut().extend(STREAM_HEAD);
    allow_origin(head.headers_mut(), app, origin(&request.headers));
    match attempt.admit(app) {
        Ok(permit) => {
            let session = session(Request {
                channels: stream.channels,
                cursor: stream.cursor,
                envelope: stream.envelope,
                valid_for,
                restores_retry: permit.may_have_been_shed(),
            });
            let client = Client::admitted(permit, app, session);
            Ok(attempt.hand_over(head, client).await)
        }
        // An `EventSource` reconnects only after status 200.
        Err(Denial::SentOn(reason)) => {
            // On the same connection, the next attempt would reach this gateway again.
            let close = [(CONNECTION, "close")];
            Ok((head, close, send_on(reason.delay(), &stream.cursor)).into_response())
        }
        Err(Denial::Refused(refusal)) => Err(refusal.into()),
    }
}

fn refuse(attempt: &Attempt, app: Option<&App>, problem: Problem) -> Response {
    let code = problem.code;
    let cause = match code {
        ErrorCode::RateLimited => RefusalCause::Rate,
        ErrorCode::OverQuota | ErrorCode::OverCapacity => RefusalCause::Capacity,
        _ => RefusalCause::Request(code.into()),
    };
    attempt.count_refusal(app, cause);
    let mut response = problem.into_response();
    // Without this header the page cannot read the reason.
    if let Some(app) = app.filter(|_| code != ErrorCode::ForbiddenOrigin) {
        allow_origin(
            response.headers_mut(),
            app,
            origin(&attempt.request.headers),
        );
    }
    response
}

/// Checks that the client may subscribe to the channels. Returns how long its token is valid.
fn authorize(attempt: &Attempt, app: &App, stream: &Stream) -> Result<Option<Duration>, Problem> {
    let now = UnixTime::now();
    let token = bearer(&attempt.request.headers).or(stream.token.as_deref());
    let claims = token.map(|token| attempt.context.verify_token(app, token, now));
    let claims = claims.transpose()?;
    for channel in &stream.channels {
        let may = match &claims {
            _ if channel.kind() == ChannelKind::Public => true,
            Some(claims) => claims.may_subscribe(channel),
            None => false,
        };
        if !may {
            let message = match (channel.kind(), claims) {
                (ChannelKind::Presence | ChannelKind::User, _) => {
                    format!(
                        "{channel}: presence channels and user channels need a WebSocket connection"
                    )
                }
                (_, Some(_)) => format!("{channel}: this token may not subscribe to this channel"),
                (_, None) => format!("{channel}: an event stream of this channel needs a token"),
            };
            return Err(Problem::new(ErrorCode::ForbiddenChannel, message));
        }
    }
    Ok(claims.map(|claims| claims.valid_for(now)))
}
