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
use proto::channel::{Alphabet, ChannelName};
use proto::error::ErrorCode;
use proto::position::Position;

use super::pusher::auth::ALL_NAMES;
use super::{Frontend, pusher};
use crate::admission::Denial;
use crate::connect::{Attempt, RefusalCause, event_source};
use crate::context::Context;
use crate::core::access::{Authorization, Caller, Principal, Proof, Subscribe, check_stream};
use crate::core::admission::users::TOO_MANY;
use crate::core::limits::Limiter;
use crate::core::token::Grant;
use crate::core::worker::Transport;
use crate::cors::{allow_origin, preflight};
use crate::problem::Problem;
use crate::request::{bearer, origin, parameter};
use crate::server::counted;
use crate::worker::Client;
use parameters::{Stream, stream_parameters};

/// How long the client of a user with too many connections should wait.
const USER_LIMIT_WAIT: Duration = Duration::from_secs(5);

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
    // Only by a signed request, the tools of a backend read the names that Centrifuge has.
    let is_signed = parameter(&request.uri, ALL_NAMES.0).is_some_and(|it| it == ALL_NAMES.1)
        && parameter(&request.uri, "auth_signature").is_some();
    let alphabet = match is_signed {
        true => pusher::signed(&attempt.context, app, request, None)?.alphabet,
        false => Alphabet::Basic,
    };
    let stream = stream_parameters(&request.uri, &request.headers, &app.bounds, alphabet)
        .map_err(|(code, message)| Problem::new(code, message))?;
    let limits = &attempt.context.config.limits.connection;
    if let Err(message) = check_count(app, stream.channels.len(), limits) {
        (attempt.context.metrics).count_limited(Limiter::Subscriptions, 1);
        return Err(Problem::new(ErrorCode::BadRequest, message));
    }
    if stream.counts && !app.subscription_count {
        let why = "subscription_count is disabled for this app; see its setting subscription_count";
        return Err(Problem::new(ErrorCode::BadRequest, why));
    }
    let grant = match bearer(&request.headers).or(stream.token.as_deref()) {
        Some(token) => Some(attempt.context.verify_token(app, token).await?),
        None => None,
    };
    let channels = authorize(attempt, app, grant.as_ref(), is_signed, &stream)?;
    let user = (grant.as_ref()).and_then(|grant| Some((grant.user_channel()?, grant.issued_at)));
    if let Some((user, _)) = &user
        && !attempt.context.users.has_room(app, user)
    {
        return Err(Problem::new(ErrorCode::UserLimit, TOO_MANY).after(USER_LIMIT_WAIT));
    }
    let mut head = axum::http::Response::new(());
    head.headers_mut().extend(STREAM_HEAD);
    allow_origin(head.headers_mut(), app, origin(&request.headers));
    match attempt.admit(app) {
        Ok(permit) => {
            let session = session(Request {
                channels,
                cursor: stream.cursor,
                envelope: stream.envelope,
                counts: stream.counts,
                rewind: stream.rewind,
                user,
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
    if let Some(user) = problem.user() {
        attempt.applicant.user.get_or_init(|| user);
    }
    attempt.refuse(app, RefusalCause::of(code), code.as_str(), &problem.message);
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

/// The right to each channel, and to its past if the client rewinds it.
fn authorize(
    attempt: &Attempt,
    app: &App,
    grant: Option<&Grant>,
    is_signed: bool,
    stream: &Stream,
) -> Result<Vec<Authorization<Subscribe>>, Problem> {
    if let Some(user) = grant.and_then(|grant| grant.user.as_ref()) {
        attempt.applicant.user.get_or_init(|| Arc::clone(&user.id));
    }
    let namespace_rules = attempt.context.namespace_rules();
    let caller = Caller {
        grant,
        // Unlike an approval, an order opens no channel of a user. A stream gets that only with a token.
        proof: if is_signed { Proof::Order } else { Proof::None },
        ..Caller::new(app, &namespace_rules, Principal::Client)
    };
    let authorize = |(channel, cursor): (&ChannelName, &Option<Position>)| {
        let refuse = |code, why: &dyn std::fmt::Display| {
            attempt
                .applicant
                .channel
                .get_or_init(|| channel.clone().into());
            Problem::new(code, format!("{channel}: {why}"))
        };
        if !is_signed {
            let rules = namespace_rules.rules(&app.channel(channel.clone()));
            check_stream(app, &rules, grant).map_err(|rule| refuse(rule.code(), &rule))?;
        }
        let authorization = caller
            .require::<Subscribe>(channel)
            .map_err(|rule| refuse(rule.code(), &rule))?;
        if stream.rewind.is_some() && cursor.is_none() {
            authorization
                .rights()
                .past
                .map_err(|rule| refuse(rule.code(), &rule))?;
            if attempt.context.format.borrow().is_one() {
                return Err(Problem::of_owner(ErrorCode::UpgradePending));
            }
        }
        Ok(authorization)
    };
    stream
        .channels
        .iter()
        .zip(&stream.cursor)
        .map(authorize)
        .collect()
}
