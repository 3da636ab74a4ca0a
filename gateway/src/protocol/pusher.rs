//! Shell of the Pusher protocol: WebSockets at `/app/{key}`, the HTTP API of backends, the health
//! checks of other Pusher servers, and the playground of `dunlin dev`.

mod api;
mod health;
mod playground;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
pub use gateway_core::protocol::pusher::*;
use hyper::body::Body as _;

pub(super) use self::api::access::signed;
use super::{Close, CloseReason, DirectAnswer, Frontend};
use crate::connect::{Attempt, websocket};
use crate::context::{Context, Slot};
use crate::core::worker::Transport;
use crate::metrics::{Metrics, TYPES};
use crate::problem::{Problem, refused, shown_path};
use crate::request::wants_websocket;
use crate::server::counted;

#[derive(Debug)]
pub(super) struct PusherFrontend;

impl Frontend for PusherFrontend {
    fn routes(self: Arc<Self>, context: &Context) -> Router<Context> {
        let front_page = match context.config.playground {
            Some(_) => playground::routes(),
            None => health::front(),
        };
        let routes = Router::new()
            .route(ROUTE, any(connect))
            .merge(api::routes())
            .merge(health::routes())
            .merge(front_page)
            .fallback(unknown_path);
        counted(routes, context)
    }

    fn answer_directly<'a>(
        &self,
        context: &'a Context,
        head: &'a Parts,
        _: &'a Slot,
        body: &mut Body,
    ) -> Option<DirectAnswer<'a>> {
        let (kind, id) = api::publishing::Kind::of(head.uri.path())?;
        let response = api::publishing::handle(context, id, head, std::mem::take(body), kind);
        Some(DirectAnswer {
            route: kind.route(),
            response: Box::pin(response),
        })
    }
}

/// Exposes the labels of this protocol from 0 on, so that all gateways have the same metrics.
pub(crate) fn prime_metrics(metrics: &Metrics) {
    for op in [
        "subscribe",
        "unsubscribe",
        "signin",
        "refresh",
        "connect",
        "presence",
        "history",
        "rpc",
        "ping",
        "pong",
        "unsupported",
    ] {
        for kind in TYPES {
            metrics
                .connections
                .messages_received
                .with_label_values(&[kind, op]);
        }
    }
    let route = api::publishing::Kind::Event.route();
    metrics
        .requests
        .total
        .with_label_values(&[route, "POST", "200"]);
    metrics.requests.duration.with_label_values(&[route]);
}

async fn connect(
    State(context): State<Context>,
    Path(key): Path<String>,
    request: Request,
) -> Response {
    if !wants_websocket(&request) {
        let advice = "this path is for WebSocket; event streams are at /app/{key}/sse";
        return websocket::upgrade_required(request.headers(), advice).into_response();
    }
    let attempt = Attempt::new(context, request, Transport::WebSocket);
    let Some(app) = attempt.context.apps().by_key(&key).cloned() else {
        let close = Close::new(CloseReason::UnknownApp, "no app has this key");
        return websocket::refuse(attempt, session(), None, close).await;
    };
    match check_query(attempt.query()) {
        Ok(()) => websocket::accept(attempt, session(), &app).await,
        Err(close) => websocket::refuse(attempt, session(), Some(&app), close).await,
    }
}

/// The response for a path without a route.
pub(super) async fn unknown_path(State(context): State<Context>, request: Request) -> Response {
    if wants_websocket(&request) {
        return refuse_path(&context, request).await;
    }
    if request.method() == Method::OPTIONS && request.uri().path() == "*" {
        return health::options(State(context)).await;
    }
    let problem = Problem::unknown_route(request.uri().path());
    refused(problem, !request.body().is_end_stream())
}

/// Refuses a WebSocket at a path that has none.
async fn refuse_path(context: &Context, request: Request) -> Response {
    let path = shown_path(request.uri().path());
    let why = format!("there is no WebSocket at {path}; use /app/{{key}}");
    refuse_websocket(context.clone(), request, &why).await
}

/// Refuses a WebSocket for its path. The client gets a close code, because after an
/// HTTP status it would try again forever.
pub(super) async fn refuse_websocket(context: Context, request: Request, why: &str) -> Response {
    let close = Close::new(CloseReason::UnknownPath, why);
    let attempt = Attempt::new(context, request, Transport::WebSocket);
    websocket::refuse(attempt, session(), None, close).await
}
