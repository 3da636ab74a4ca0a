//! Health checks of load balancers at the client address, compatible with other servers:
//! `/health` (Centrifugo),
//! `/up` (Reverb, Sockudo), `/up/{app}` and `/live` (Sockudo), `/ready` and `/accept-traffic`
//! (Sockudo, Soketi), and `/`, the default of most load balancers. A gateway that does not
//! serve yet refuses connections. During a shutdown, while it still accepts clients, it answers
//! 503 to all of them except `/live`. Health checks for operators are at the admin address.

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::header::ALLOW;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, any};

use super::refuse_path;
use crate::context::Context;
use crate::problem::Problem;
use crate::request::wants_websocket;

/// The response to a health check.
type Answer = (StatusCode, &'static str);

const OK: Answer = (StatusCode::OK, "OK");
/// For users who open the address in a browser.
const FRONT: Answer = (
    StatusCode::OK,
    "OK\n\nThis is a Dunlin gateway. WebSocket clients connect to /app/KEY, backends publish to /apps/ID/events.\n",
);

pub(super) fn routes() -> Router<Context> {
    Router::new()
        .route("/up", probe(|context, _| unless_draining(context, OK)))
        .route("/live", probe(|_, _| OK))
        .route("/health", probe(|_, _| OK))
        .route("/ready", probe(|context, _| unless_draining(context, OK)))
        .route("/up/{app}", probe(app))
        .route("/accept-traffic", probe(accepts))
}

/// `/`, if the playground does not serve it.
pub(super) fn front() -> Router<Context> {
    let health = probe(|context, _| unless_draining(context, FRONT));
    Router::new().route("/", health.options(options))
}

/// The default check of HAProxy: `OPTIONS / HTTP/1.0`.
pub(super) async fn options(State(context): State<Context>) -> Response {
    let (status, text) = unless_draining(&context, (StatusCode::NO_CONTENT, ""));
    (status, [(ALLOW, "GET, HEAD, OPTIONS")], text).into_response()
}

fn probe(answer: fn(&Context, &str) -> Answer) -> MethodRouter<Context> {
    any(
        async move |context: State<Context>, app: Option<Path<String>>, request: Request| {
            if wants_websocket(&request) {
                return refuse_path(&context, request).await;
            }
            if ![Method::GET, Method::HEAD].contains(request.method()) {
                return Problem::method_not_allowed("GET, HEAD").into_response();
            }
            let app = app.map_or_else(String::new, |Path(app)| app);
            answer(&context, &app).into_response()
        },
    )
}

fn unless_draining(context: &Context, answer: Answer) -> Answer {
    if *context.draining.borrow() {
        let draining = "this gateway is shutting down; use another one";
        return (StatusCode::SERVICE_UNAVAILABLE, draining);
    }
    answer
}

/// Whether the gateway admits clients of this app.
fn app(context: &Context, id: &str) -> Answer {
    match context.apps().by_id(id) {
        Some(app) if app.enabled => unless_draining(context, OK),
        Some(_) => (StatusCode::FORBIDDEN, "the app is disabled"),
        None => (StatusCode::NOT_FOUND, "no app has this id"),
    }
}

/// Whether the gateway has room for new clients.
fn accepts(context: &Context, _: &str) -> Answer {
    if context.admission.has_room() {
        return unless_draining(context, OK);
    }
    let full = "this gateway has reached its maximum number of connections; use another one";
    (StatusCode::SERVICE_UNAVAILABLE, full)
}
