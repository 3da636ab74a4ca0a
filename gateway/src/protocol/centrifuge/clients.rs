//! The transports of clients, and emulation.

use std::sync::{Arc, PoisonError};

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, SEC_WEBSOCKET_PROTOCOL};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use gateway_core::protocol::centrifuge::ControlMessage;
use gateway_core::protocol::centrifuge::api::Message;
use hmac::Mac;
use hyper::body::Body as _;
use proto::app::App;
use proto::app::centrifuge::{ORIGINS_NOT_LISTED, Settings, is_credential};
use proto::error::ErrorCode;
use proto::format::Format;
use proto::outcome::Operation;
use proto::time::{Timestamp, UnixTime};

use super::messages::EmulationRequest;
use super::{Form, Opening, Route, Shell, app_of, check_format, named_app, owners, session};
use crate::admission::Denial;
use crate::body::read_body;
use crate::connect::{Attempt, RefusalCause, event_source, websocket};
use crate::context::Context;
use crate::core::access::{Authorization, HASHED_SESSION};
use crate::core::address::Origin;
use crate::core::limits::Limiter;
use crate::core::rebalance::Retry;
use crate::core::token::keyed;
use crate::core::websocket::MESSAGE_BYTES_MAX;
use crate::core::work::Party;
use crate::core::worker::Transport;
use crate::cors::{allow_origin, preflight};
use crate::problem::{Problem, refused};
use crate::protocol::{Close, Farewell, pusher};
use crate::request::{origin, parameter, wants_websocket};
use crate::worker::Client;

const PROTOBUF: &str = "centrifuge-protobuf";
const OCTETS: &str = "application/octet-stream";
/// The random bytes of a session, and as many that show that a gateway has made it.
const SESSION_HALF: usize = 16;

pub(super) async fn connect(
    State(context): State<Context>,
    Path(route): Path<Route>,
    request: Request,
) -> Response {
    let is_websocket = wants_websocket(&request);
    let (head, body) = request.into_parts();
    let offered = head
        .headers
        .get_all(SEC_WEBSOCKET_PROTOCOL)
        .iter()
        .flat_map(|list| list.to_str().unwrap_or_default().split(','));
    let subprotocol = offered
        .filter_map(|name| {
            [PROTOBUF, "centrifuge-json"]
                .into_iter()
                .find(|known| *known == name.trim())
        })
        .next();
    let is_named = |name| parameter(&head.uri, name).is_some_and(|format| format == "protobuf");
    let is_protobuf = subprotocol == Some(PROTOBUF)
        || is_named("format")
        || is_named("cf_protocol")
        || has_octets(&head);
    let form = Form::of(route.transport.as_deref().unwrap_or_default(), is_protobuf);
    let (form, app, settings) = match (form, app_of(&context, route.app_path(), &head)) {
        (Some(form), Ok((app, settings))) => (form, app, settings),
        // The reason of a close is all that a page learns.
        (Some(_), Err(_)) if route.key.is_none() && is_websocket => {
            let why = "there is no WebSocket here; Centrifuge is at /app/KEY/connection/websocket, or set bare_paths";
            return pusher::refuse_websocket(context, Request::from_parts(head, body), why).await;
        }
        (_, Err(problem)) if route.key.is_some() || form.is_some() => {
            context.refuse(
                Operation::Connect,
                named_app(&context, route.app_path()).as_deref(),
                Some(&head),
                &problem,
            );
            if let Some(form) = form.filter(|_| head.method != Method::OPTIONS) {
                let connections = &context.metrics.connections;
                connections.count_connect(form.transport(), problem.outcome());
            }
            return refused(problem, !body.is_end_stream());
        }
        _ => return pusher::unknown_path(State(context), Request::from_parts(head, body)).await,
    };
    if head.method == Method::OPTIONS {
        return preflight(Some(&app), &head.headers, "GET, POST", "content-type");
    }
    let mut attempt = Attempt::new(
        context,
        Request::from_parts(head, Body::empty()),
        form.transport(),
    );
    // Only SDKs have the transports with commands.
    if !form.is_unidirectional() {
        attempt.retry = Retry::WithBackoff;
    }
    let opened = match form.transport() {
        Transport::Stream => open_stream(&attempt, &app, &settings, form, body).await,
        Transport::WebSocket if !is_websocket => Err(websocket::upgrade_required(
            &attempt.request.headers,
            "this path is for WebSocket",
        )),
        Transport::WebSocket => match opening(&attempt, &app, &settings, form, None) {
            Ok(opening) => {
                attempt.subprotocol = subprotocol;
                return websocket::accept(attempt, session(form, opening), &app).await;
            }
            Err(problem) => Err(problem),
        },
    };
    opened.unwrap_or_else(|problem| {
        // With the key, a proxy has removed the upgrade from a client's request.
        let has_key = attempt
            .request
            .headers
            .contains_key(axum::http::header::SEC_WEBSOCKET_KEY);
        let cause = match problem.code {
            ErrorCode::UpgradeRequired if !has_key => RefusalCause::NoClient,
            code => RefusalCause::of(code),
        };
        attempt.refuse(Some(&app), cause, problem.code.as_str(), &problem.message);
        let mut response = problem.closing().into_response();
        allow_origin(
            response.headers_mut(),
            &app,
            origin(&attempt.request.headers),
        );
        response
    })
}

/// Checks the request, and takes what the session needs of it. `body`: its connect command.
fn opening(
    attempt: &Attempt,
    app: &App,
    settings: &Settings,
    form: Form,
    body: Option<Bytes>,
) -> Result<Opening, Problem> {
    check_format(&attempt.context, settings)?;
    let request = &attempt.request;
    // Cookies can authorise a connection here, so a foreign page must not even open one.
    if let Err(problem) = attempt.check_app(app)
        && problem.code == ErrorCode::ForbiddenOrigin
    {
        return Err(problem);
    }
    let kept = request.headers.iter().filter(|(name, _)| {
        settings
            .kept_headers
            .iter()
            .any(|kept| kept == name.as_str())
    });
    let mut opening = Opening {
        headers: kept
            .map(|(name, value)| {
                (
                    name.to_string(),
                    String::from_utf8_lossy(value.as_bytes()).into_owned(),
                )
            })
            .collect(),
        has_ping_frames: matches!(form, Form::WebSocket | Form::WebSocketProtobuf)
            && parameter(&request.uri, "cf_ws_frame_ping_pong")
                .is_some_and(|value| value == "true"),
        is_ordinary: app.is_ordinary(),
        at: UnixTime::now(),
        ..Opening::default()
    };
    if opening.headers.iter().any(|(name, _)| is_credential(name))
        && settings.needs_listed_origins()
        && app.allows_any_origin()
        && origin(&request.headers).is_some()
    {
        return Err(Problem::new(ErrorCode::ForbiddenOrigin, ORIGINS_NOT_LISTED));
    }
    if form.is_emulated() || form.is_unidirectional() {
        opening.connect = body.or_else(|| parameter(&request.uri, "cf_connect").map(Into::into));
        opening.session = new_session(app, *attempt.context.format.borrow())?;
        opening.node = attempt.context.config.gateway.id.to_string();
    }
    if opening.connect.is_none() && form.transport() == Transport::Stream {
        let nothing = || {
            Problem::new(
                ErrorCode::BadRequest,
                "send the connect command as the body, or in cf_connect",
            )
        };
        opening.connect = Some(
            form.is_unidirectional()
                .then(|| "{}".into())
                .ok_or_else(nothing)?,
        );
    }
    Ok(opening)
}

async fn open_stream(
    attempt: &Attempt,
    app: &Arc<App>,
    settings: &Settings,
    form: Form,
    body: Body,
) -> Result<Response, Problem> {
    let (request, context) = (&attempt.request, &attempt.context);
    let is_events = matches!(form, Form::Events | Form::UniEvents);
    if request.method != Method::POST && !(is_events && request.method == Method::GET) {
        return Err(Problem::method_not_allowed(if is_events {
            "GET, POST, OPTIONS"
        } else {
            "POST, OPTIONS"
        }));
    }
    attempt.check_rate()?;
    let body = read_body(
        &request.headers,
        body,
        MESSAGE_BYTES_MAX,
        context.bodies.reservation(&app.id, Party::Clients),
    )
    .await?;
    let connect = Some(Bytes::copy_from_slice(body.text())).filter(|body| !body.is_empty());
    drop(body);
    let session = session(form, opening(attempt, app, settings, form, connect)?);
    attempt.check_app(app)?;
    let mut head = axum::http::Response::new(());
    let headers = head.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static(match form {
            _ if is_events => event_source::TYPE,
            Form::StreamProtobuf => OCTETS,
            _ => "application/x-ndjson",
        }),
    );
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    allow_origin(headers, app, origin(&request.headers));
    match attempt.admit(app) {
        Ok(permit) => Ok(attempt
            .hand_over(head, Client::admitted(permit, app, session))
            .await),
        // On the same connection, the next attempt would reach this gateway again.
        Err(Denial::SentOn(_)) => {
            let (Farewell::Stream(last)
            | Farewell::BrokenStream(last)
            | Farewell::WebSocket { last, .. }) = attempt.farewell(session, &Close::rebalanced());
            Ok((head, [(CONNECTION, "close")], last).into_response())
        }
        Err(Denial::Refused(refusal)) => Err(refusal.into()),
    }
}

/// Passes commands to the session that a request names, at whichever gateway it is.
pub(super) async fn emulate(
    State(shell): State<Arc<Shell>>,
    Path(route): Path<Route>,
    request: Request,
) -> Response {
    let context = &shell.context;
    let (head, body) = request.into_parts();
    let app = match app_of(context, route.app_path(), &head) {
        Ok((app, _)) => app,
        Err(problem) => return refused(problem, !body.is_end_stream()),
    };
    if head.method == Method::OPTIONS {
        return preflight(Some(&app), &head.headers, "POST", "content-type");
    }
    let mut response = match forward(&shell, &app, &head, body).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(problem) => {
            context.refuse(Operation::Request, Some(&app), Some(&head), &problem);
            problem.closing().into_response()
        }
    };
    allow_origin(response.headers_mut(), &app, origin(&head.headers));
    response
}

async fn forward(shell: &Shell, app: &App, head: &Parts, body: Body) -> Result<(), Problem> {
    let context = &shell.context;
    if !app.enabled {
        return Err(Problem::new(ErrorCode::AppDisabled, "the app is disabled"));
    }
    if head.method != Method::POST {
        return Err(Problem::method_not_allowed("POST, OPTIONS"));
    }
    let body = read_body(
        &head.headers,
        body,
        MESSAGE_BYTES_MAX,
        context.bodies.reservation(&app.id, Party::Clients),
    )
    .await?;
    let request = EmulationRequest::parse(body.text(), has_octets(head));
    let request = request
        .ok_or_else(|| Problem::new(ErrorCode::BadRequest, "expected session, node and data"))?;
    // An invented session must not make an owner create a channel.
    let Some(authorization) = Authorization::of_session(app, &request.session)
        .filter(|_| is_session(app, &request.session))
    else {
        return Ok(());
    };
    let from = context.counted_address(head).map(Origin::of);
    let admitted = shell
        .emulation
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .admit(
            &app.id,
            &request.session,
            from,
            request.data.len(),
            Timestamp::now(),
        );
    admitted.map_err(|(limit, wait)| {
        context.metrics.count_limited(Limiter::Messages, 1);
        Problem::new(
            ErrorCode::RateLimited,
            format!("the commands exceed {limit}"),
        )
        .after(wait)
    })?;
    let message = Message {
        authorization,
        content: ControlMessage::Commands(request.data).content(),
        idempotency_key: String::new(),
    };
    let published = owners::publish(context, Party::Clients, vec![message], None)
        .await
        .remove(0);
    published
        .map(drop)
        .map_err(|refusal| Problem::new(ErrorCode::Unavailable, refusal.into_error().message))
}

fn has_octets(request: &Parts) -> bool {
    request
        .headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind == OCTETS)
}

fn new_session(app: &App, format: Format) -> Result<String, Problem> {
    let mut random = [0; SESSION_HALF];
    proto::random::fill(&mut random)
        .map_err(|_| Problem::new(ErrorCode::Unavailable, "the system has no random numbers"))?;
    let proof = keyed(&app.secret)
        .chain_update("session\0")
        .chain_update(random)
        .finalize()
        .into_bytes();
    let mark = if format >= Format::Three {
        HASHED_SESSION
    } else {
        ""
    };
    Ok(mark.to_owned() + &hex::encode([&random, &proof[..SESSION_HALF]].concat()))
}

fn is_session(app: &App, session: &str) -> bool {
    let bytes =
        hex::decode(session.strip_prefix(HASHED_SESSION).unwrap_or(session)).unwrap_or_default();
    let parts = bytes
        .split_at_checked(SESSION_HALF)
        .filter(|(_, proof)| proof.len() == SESSION_HALF);
    parts.is_some_and(|(random, proof)| {
        app.secrets().any(|secret| {
            keyed(secret)
                .chain_update("session\0")
                .chain_update(random)
                .verify_truncated_left(proof)
                .is_ok()
        })
    })
}
