//! Shell of event streams: `GET /app/{key}/sse`, with its tokens and its CORS headers.

mod parameters;

use std::sync::Arc;

use axum::Router;
use axum::extract::{self, Path, State};
use axum::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE};
use axum::http::{HeaderName, HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
pub use gateway_core::protocol::sse::*;
use proto::app::App;
use proto::channel::{ChannelKind, ChannelName};
use proto::error::ErrorCode;

use super::Frontend;
use crate::admission::Denial;
use crate::connect::{Attempt, RefusalCause, event_source};
use crate::context::Context;
use crate::core::history;
use crate::core::token::Grant;
use crate::core::worker::Transport;
use crate::cors::{allow_origin, preflight};
use crate::problem::Problem;
use crate::request::{bearer, origin};
use crate::server::counted;
use crate::worker::Client;
use parameters::{Stream, stream_parameters};

/// The headers of each stream.
const STREAM_HEAD: [(HeaderName, HeaderValue); 3] = [
    (CONTENT_TYPE, HeaderValue::from_static(event_source::TYPE)),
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
    let mut attempt = Attempt::new(context, request, Transport::Stream);
    attempt.always_sends_retry = true;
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
    let grant = authorize(attempt, app, &stream).await?;
    let is_named = |channel| {
        grant
            .as_ref()
            .is_some_and(|grant| grant.may_subscribe(channel))
    };
    let forbidden =
        (stream.channels.iter()).filter(|channel| !app.is_past_open(channel) && !is_named(channel));
    let forbidden: Vec<_> = forbidden.cloned().collect();
    check_rewind(&attempt.context, app, &stream, &forbidden)?;

    let mut head = axum::http::Response::new(());
    head.headers_mut().extend(STREAM_HEAD);
    allow_origin(head.headers_mut(), app, origin(&request.headers));
    match attempt.admit(app) {
        Ok(permit) => {
            let session = session(Request {
                channels: stream.channels,
                cursor: stream.cursor,
                envelope: stream.envelope,
                rewind: stream.rewind,
                forbidden,
                user: grant.as_ref().and_then(Grant::user_channel),
                valid_for: grant.map(|grant| grant.valid_for),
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
    attempt.count_refusal(app, RefusalCause::of(code));
    attempt.record_refusal(app, code.as_str(), &problem.message);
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

/// Checks that the client may subscribe to the channels. Returns what its token allows.
async fn authorize(
    attempt: &Attempt,
    app: &App,
    stream: &Stream,
) -> Result<Option<Grant>, Problem> {
    let grant = match bearer(&attempt.request.headers).or(stream.token.as_deref()) {
        Some(token) => Some(attempt.context.verify_token(app, token).await?),
        None => None,
    };
    if let Some(user) = grant.as_ref().and_then(|grant| grant.user.as_ref()) {
        attempt.applicant.user.get_or_init(|| Arc::clone(&user.id));
    }
    for channel in &stream.channels {
        let why = match (channel.kind(), &grant) {
            _ if app.is_open(channel) => continue,
            (ChannelKind::Presence | ChannelKind::User, _) => {
                "presence channels and user channels need a WebSocket connection"
            }
            (_, Some(grant)) if grant.may_subscribe(channel) => continue,
            (_, Some(_)) => "this token may not subscribe to this channel",
            (_, None) => "an event stream of this channel needs a token",
        };
        let message = format!("{channel}: {why}");
        attempt
            .applicant
            .channel
            .get_or_init(|| channel.clone().into());
        return Err(Problem::new(ErrorCode::ForbiddenChannel, message));
    }
    Ok(grant)
}

/// Checks the rewind of each channel without a cursor.
fn check_rewind(
    context: &Context,
    app: &App,
    stream: &Stream,
    forbidden: &[ChannelName],
) -> Result<(), Problem> {
    let channels = stream.channels.iter().zip(&stream.cursor);
    for (channel, _) in channels.filter(|(_, cursor)| stream.rewind.is_some() && cursor.is_none()) {
        let rules = context
            .config
            .namespaces
            .rules(&app.channel(channel.clone()));
        history::check_rewind(&rules)
            .map_err(|(code, why)| Problem::new(code, format!("{channel}: {why}")))?;
        if forbidden.contains(channel) {
            let message = format!("{channel}: {}", history::NEEDS_TOKEN);
            return Err(Problem::new(ErrorCode::ForbiddenHistory, message));
        }
        if context.format.borrow().is_one() {
            return Err(Problem::of_owner(ErrorCode::UpgradePending));
        }
    }
    Ok(())
}
