//! Finds the handler of a request, and counts the request.

use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use hyper::body::{Body as _, Incoming};
use proto::error::ErrorCode;
use tower_service::Service;

use crate::api::publishing;
use crate::context::{Context, Slot};
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::request::wants_websocket;
use crate::{api, connect, playground, probes};

/// All routes of the client address.
pub(crate) struct Routes {
    router: Router,
    context: Context,
}

impl Routes {
    pub(crate) fn new(context: Context) -> Self {
        Self {
            router: router(context.clone()),
            context,
        }
    }

    /// Most requests publish. They bypass the router, which allocates and clones for each layer.
    pub(super) async fn answer(&self, request: Request<Incoming>, slot: Slot) -> Response {
        let (mut head, body) = request.into_parts();
        if self.context.config.mastodon.is_none()
            && let Some((kind, id)) = publishing::Kind::of(head.uri.path())
        {
            let began = Instant::now();
            // Boxed, so that the futures of all other requests stay small.
            let response = Box::pin(publishing::take(
                &self.context,
                id,
                &head,
                Body::new(body),
                kind,
            ))
            .await;
            record(
                &self.context.metrics,
                kind.route(),
                known_method(&head.method),
                began,
                &response,
            );
            return response;
        }
        head.extensions.insert(slot);
        let mut router = self.router.clone();
        router
            .call(Request::from_parts(head, body))
            .await
            .into_response()
    }
}

fn router(context: Context) -> Router {
    if let Some(instance) = context.config.mastodon.clone() {
        return Router::new()
            .fallback(move |request| connect::mastodon::answer(context, instance, request));
    }
    let playground = context.config.playground.is_some();
    let mut router = Router::new()
        .merge(connect::routes())
        .merge(api::routes())
        .merge(probes::routes());
    router = router.merge(if playground {
        playground::routes()
    } else {
        probes::front()
    });
    router
        .fallback(unknown_path)
        .layer(from_fn_with_state(context.clone(), count))
        .with_state(context)
}

/// The response for a path without a route. A WebSocket client gets a close code, because an
/// HTTP status would make it try again forever.
async fn unknown_path(State(context): State<Context>, request: Request) -> Response {
    if wants_websocket(&request) {
        return connect::refuse_path(&context, request).await;
    }
    if request.method() == Method::OPTIONS && request.uri().path() == "*" {
        return probes::options(State(context)).await;
    }
    let problem = Problem::unknown_route(request.uri().path());
    let unread = !request.body().is_end_stream();
    if unread {
        problem.closing().into_response()
    } else {
        problem.into_response()
    }
}

/// Counts requests by route template, never by the raw path.
async fn count(State(context): State<Context>, request: Request, next: Next) -> Response {
    let route = request
        .extensions()
        .get::<MatchedPath>()
        .map_or_else(|| "unknown".to_owned(), |path| path.as_str().to_owned());
    let method = known_method(request.method());
    let began = Instant::now();
    let response = if is_text(request.uri().path()) {
        next.run(request).await
    } else {
        let message = "the path is not valid UTF-8";
        Problem::new(ErrorCode::BadRequest, message)
            .closing()
            .into_response()
    };
    record(&context.metrics, &route, method, began, &response);
    response
}

fn record(metrics: &Metrics, route: &str, method: &str, began: Instant, response: &Response) {
    metrics
        .http_requests
        .with_label_values(&[route, method, response.status().as_str()])
        .inc();
    metrics
        .http_duration
        .with_label_values(&[route])
        .observe(began.elapsed().as_secs_f64());
}

/// Whether a path is valid UTF-8 after percent-decoding.
fn is_text(path: &str) -> bool {
    if !path.contains('%') {
        return true;
    }
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let bytes = path.as_bytes();
    let mut text = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let escaped = (*byte == b'%')
            .then(|| Some((digit(bytes.get(at + 1)?)?, digit(bytes.get(at + 2)?)?)))
            .flatten();
        text.push(escaped.map_or(*byte, |(high, low)| (high * 16 + low) as u8));
        at += if escaped.is_some() { 3 } else { 1 };
    }
    std::str::from_utf8(&text).is_ok()
}

/// Clients can invent methods, but the number of labels must stay bounded.
fn known_method(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "GET",
        "POST" => "POST",
        "OPTIONS" => "OPTIONS",
        "HEAD" => "HEAD",
        "PUT" => "PUT",
        "DELETE" => "DELETE",
        "CONNECT" => "CONNECT",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::is_text;

    #[test]
    fn paths_are_text() {
        for path in [
            "/",
            "/apps/a/users/Zo%C3%AB",
            "/up/100%",
            "/up/%zz",
            "/up/%",
        ] {
            assert!(is_text(path), "{path}");
        }
        for path in ["/up/%ff", "/up/%C3", "/up/%C3x%AB"] {
            assert!(!is_text(path), "{path}");
        }
    }
}
