//! The demo page of `dunlin dev`, and the routes `/dev/…` that stand in for its backend. No
//! other command serves them.
//!
//! The page has no secret, so its requests are not signed. Instead, they are accepted only from
//! the page itself. Pages of other origins are recognised by the `Origin` header of the browser.
//! Pages whose host name was made to point here (DNS rebinding) are recognised by the `Host`
//! header, which has to be an address or `localhost`.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::{HeaderMap, Method};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::any;
use proto::app::App;
use proto::error::ErrorCode;
use proto::time::UnixTime;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api::events;
use super::{health, refuse_path};
use crate::body::read_body;
use crate::context::Context;
use crate::core::access::{Caller, Principal};
use crate::core::token;
use crate::core::work::Party;
use crate::metrics::{PublishCount, Source};
use crate::problem::Problem;
use crate::protocol::pusher::{auth, event};
use crate::publishing::publish_unlimited;
use crate::rebinding::is_rebindable;
use crate::request::wants_websocket;

const PAGE: &str = concat!(
    include_str!("playground/index.html"),
    "<script>\n",
    include_str!("playground/page.js"),
    "</script>\n"
);
/// The page has the style of the dashboard, and adds only its own layout.
const STYLE: &str = include_str!("../../../../dunlin/admin/src/dashboard/style.css");
const FONT: &[u8] = include_bytes!("../../../../dunlin/admin/src/dashboard/sans.woff2");
/// The pages of the manual that the page links to. They belong to this version, and need no
/// network.
const MANUAL: [(&str, &str); 8] = [
    (
        "pusher",
        include_str!("../../../../docs/protocol/pusher.md"),
    ),
    (
        "centrifuge",
        include_str!("../../../../docs/protocol/centrifuge.md"),
    ),
    ("sse", include_str!("../../../../docs/protocol/sse.md")),
    ("http", include_str!("../../../../docs/protocol/http.md")),
    (
        "history",
        include_str!("../../../../docs/protocol/history.md"),
    ),
    (
        "tokens",
        include_str!("../../../../docs/protocol/tokens.md"),
    ),
    (
        "laravel",
        include_str!("../../../../docs/protocol/laravel.md"),
    ),
    (
        "one-server",
        include_str!("../../../../docs/operating/one-server.md"),
    ),
];
/// How long a token of the page is valid, in seconds.
const TOKEN_S: u64 = 3_600;
/// The page loads nothing from other servers, and cannot be framed.
const POLICY: &str = "default-src 'none'; style-src 'self' 'unsafe-inline'; font-src 'self'; \
    script-src 'unsafe-inline'; \
    connect-src 'self' ws: wss:; frame-ancestors 'none'; base-uri 'none'; form-action 'self'";
/// Maximum size of a request's body.
const BODY_BYTES_MAX: usize = 256 * 1_024;

pub(super) fn routes() -> Router<Context> {
    Router::new()
        .route("/", any(page).options(health::options))
        .route(
            "/dev/style.css",
            any(async || ([(CONTENT_TYPE, "text/css; charset=utf-8")], STYLE)),
        )
        .route(
            "/dev/sans.woff2",
            any(async || ([(CONTENT_TYPE, "font/woff2")], FONT)),
        )
        .route("/dev/app", any(app))
        .route("/dev/publish", any(publish))
        .route("/dev/sign", any(sign))
        .route("/dev/docs/{*page}", any(manual))
}

async fn page(context: State<Context>, request: Request) -> Response {
    if wants_websocket(&request) {
        return refuse_path(&context, request).await;
    }
    if request.method() != Method::GET && request.method() != Method::HEAD {
        return Problem::method_not_allowed("GET").into_response();
    }
    let headers = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-store"),
    ];
    (headers, PAGE).into_response()
}

/// The public key of the app that the page uses.
async fn app(State(context): State<Context>, request: Request) -> Response {
    #[derive(Serialize)]
    struct App<'a> {
        key: &'a str,
        id: &'a str,
        dashboard: Option<String>,
        centrifuge: bool,
        app_tokens: bool,
    }
    if request.method() != Method::GET {
        return Problem::method_not_allowed("GET").into_response();
    }
    match context.apps().iter().next() {
        Some(app) => Json(App {
            key: &app.key,
            id: app.id.as_str(),
            centrifuge: app.centrifuge.is_some(),
            app_tokens: app
                .centrifuge
                .as_ref()
                .is_some_and(|own| own.accepts_app_credentials()),
            dashboard: context.config.playground.map(|at| format!("http://{at}/")),
        })
        .into_response(),
        None => Problem::new(ErrorCode::UnknownApp, "there is no app").into_response(),
    }
}

async fn publish(State(context): State<Context>, request: Request) -> Response {
    if request.method() != Method::POST {
        return Problem::method_not_allowed("POST").into_response();
    }
    let count = PublishCount::new(&context.metrics, Source::Playground);
    let published = try_publish(&context, request, &count).await;
    count.note(Problem::outcome_of(&published));
    match published {
        Ok(()) => Json(json!({})).into_response(),
        Err(problem) => problem.into_response(),
    }
}

async fn try_publish(
    context: &Context,
    request: Request,
    count: &Arc<PublishCount>,
) -> Result<(), Problem> {
    let app = &app_of_page(context, &request)?;
    let (head, body) = request.into_parts();
    let permit = context.bodies.reservation(&app.id, Party::Backend);
    let body = read_body(&head.headers, body, BODY_BYTES_MAX, permit).await?;
    let event = event::parse(body.text(), app)
        .map_err(|invalid| Problem::new(invalid.code, invalid.message))?;
    // The page of `dunlin dev` stands for the backend.
    let namespace_rules = context.namespace_rules();
    let caller = Caller::new(app, &namespace_rules, Principal::Backend);
    let orders = events::orders(context, caller, &event).await?;
    let receipt = publish_unlimited(context, Party::Backend, orders, count).await;
    events::copies(&receipt, false).map(drop)
}

/// Signs a subscription, as a backend does. An event stream has no socket id, and gets a token.
async fn sign(State(context): State<Context>, request: Request) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    struct Subscription {
        channel: String,
        socket_id: Option<String>,
        channel_data: Option<String>,
    }
    if request.method() != Method::POST {
        return Err(Problem::method_not_allowed("POST"));
    }
    let app = app_of_page(&context, &request)?;
    let (head, body) = request.into_parts();
    let permit = context.bodies.reservation(&app.id, Party::Backend);
    let body = read_body(&head.headers, body, BODY_BYTES_MAX, permit).await?;
    let invalid = |why: String| Problem::new(ErrorCode::BadRequest, why);
    let asked: Subscription =
        serde_json::from_slice(body.text()).map_err(|error| invalid(error.to_string()))?;
    let channel = app.bounds.channel(&asked.channel).map_err(invalid)?;
    let Some(socket_id) = asked.socket_id else {
        let claims = token::Claims {
            exp: UnixTime::now().secs() + TOKEN_S,
            subscribe: vec![asked.channel],
            ..Default::default()
        };
        let token = token::issue(&app.key, &app.secret, &claims);
        return Ok(Json(json!({ "token": token })).into_response());
    };
    let connection = socket_id
        .parse()
        .map_err(|_| invalid("socket_id is not valid".into()))?;
    let signature = auth::channel_signature(
        &app.secret,
        connection,
        &channel,
        asked.channel_data.as_deref(),
    );
    Ok(Json(json!({ "auth": format!("{}:{signature}", app.key) })).into_response())
}

async fn manual(Path(name): Path<String>, request: Request) -> Result<&'static str, Problem> {
    let page = MANUAL.iter().find(|(known, _)| *known == name);
    page.map(|(_, text)| *text)
        .ok_or_else(|| Problem::unknown_route(request.uri().path()))
}

/// The app for which the page acts, if the request comes from the page.
fn app_of_page(context: &Context, request: &Request) -> Result<Arc<App>, Problem> {
    if !is_own_page(request.headers()) {
        let message = "only the page that this server serves may use this path; use the API";
        return Err(Problem::new(ErrorCode::ForbiddenOrigin, message).closing());
    }
    let app = context.apps().iter().next().cloned();
    app.ok_or_else(|| Problem::new(ErrorCode::UnknownApp, "there is no app"))
}

/// Whether a request comes from the page itself.
fn is_own_page(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let (Some(host), Some(origin)) = (text(HOST), text(ORIGIN)) else {
        return false;
    };
    let from = ["http://", "https://"].map(|scheme| origin.strip_prefix(scheme));
    !is_rebindable(headers)
        && from
            .into_iter()
            .flatten()
            .any(|from| from.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(host: &str, origin: Option<&str>) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(ORIGIN, origin.parse().unwrap());
        }
        is_own_page(&headers)
    }

    #[test]
    fn only_the_page_itself_may_publish() {
        assert!(own("127.0.0.1:6001", Some("http://127.0.0.1:6001")));
        assert!(own("localhost:6001", Some("http://localhost:6001")));
        assert!(own("localhost:6001", Some("https://localhost:6001")));
        assert!(own("[::1]:6001", Some("http://[::1]:6001")));
        assert!(!own("127.0.0.1:6001", None));
        assert!(!own("127.0.0.1:6001", Some("http://127.0.0.1:6002")));
        assert!(!own("127.0.0.1:6001", Some("https://evil.example")));
        assert!(!own("127.0.0.1:6001", Some("ftp://127.0.0.1:6001")));
        assert!(!own("127.0.0.1:6001", Some("null")));
        // DNS rebinding.
        assert!(!own("evil.example:6001", Some("http://evil.example:6001")));
    }
}
