//! Finds the handler of a request, and counts the request.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use proto::error::ErrorCode;
use tower_service::Service;

use crate::connect::event_source::EventSource;
use crate::context::{Context, Slot};
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::protocol::Frontends;
use crate::request::is_keyed_post;

/// The status in the metrics if a caller has left before the response, as in nginx.
const CALLER_LEFT: u16 = 499;

/// All routes of one address.
#[derive(Clone)]
pub(crate) struct Routes {
    /// Whether this is the address of the server API, and not that of clients.
    is_for_backends: bool,
    router: Router,
    frontends: Frontends,
    context: Context,
}

impl Routes {
    pub(crate) fn new(frontends: Frontends, context: Context) -> Self {
        let routers = frontends
            .iter()
            .map(|frontend| Arc::clone(frontend).routes(&context));
        let router = routers.fold(Router::new(), Router::merge);
        Self {
            is_for_backends: false,
            router: router.with_state(context.clone()),
            frontends,
            context,
        }
    }

    /// The routes of `api_listen`.
    pub(crate) fn for_backends(&self) -> Self {
        Self {
            is_for_backends: true,
            ..self.clone()
        }
    }

    /// Gives a request the usual path of its route, and refuses one that belongs to the other address.
    fn resolve_path(&self, head: &mut Parts) -> Result<(), Problem> {
        let mut is_of_api = false;
        for frontend in self.frontends.iter() {
            is_of_api |= frontend.resolve_path(&self.context, &mut head.uri)?;
        }
        let path = head.uri.path();
        let is_at_both = || path.starts_with("/apps/") || ["/health", "/ready"].contains(&path);
        let message = match (self.context.config.api_listen, self.is_for_backends) {
            (Some(_), true) if !is_of_api && !is_at_both() => {
                "this address is for backends; clients use the address `listen`"
            }
            (Some(_), false) if is_of_api => "the server API is at the address `api_listen`",
            _ => return Ok(()),
        };
        Err(match is_keyed_post(head) {
            true => Problem::not_served(None, message),
            false => Problem::new(ErrorCode::UnknownRoute, message),
        })
    }

    pub(super) async fn answer(&self, request: Request<Incoming>, slot: Slot) -> Response {
        let (mut head, body) = request.into_parts();
        let mut body = Body::new(body);
        if let Err(problem) = self.resolve_path(&mut head) {
            TimedRequest::new(&self.context.metrics, "unknown", &head.method).status =
                Some(StatusCode::NOT_FOUND);
            return problem.closing().into_response();
        }
        for frontend in self.frontends.iter() {
            if let Some(answer) = frontend.answer_directly(&self.context, &head, &slot, &mut body) {
                let mut timed =
                    TimedRequest::new(&self.context.metrics, answer.route, &head.method);
                timed.status = StatusCode::from_u16(CALLER_LEFT).ok();
                let response = answer.response.await;
                timed.status = Some(response.status());
                return response;
            }
        }
        head.extensions.insert(slot);
        let event_source = EventSource::of(&head);
        let mut router = self.router.clone();
        let response = router.call(Request::from_parts(head, body)).await;
        // Metrics have counted the status that other clients receive.
        match event_source {
            Some(event_source) => event_source.adapt(response.into_response()).await,
            None => response.into_response(),
        }
    }
}

/// Counts the requests of these routes, and refuses paths that are not UTF-8.
pub(crate) fn counted(routes: Router<Context>, context: &Context) -> Router<Context> {
    routes.layer(from_fn_with_state(context.clone(), count))
}

/// Counts requests by route template, never by the raw path.
async fn count(State(context): State<Context>, request: Request, next: Next) -> Response {
    let route = request
        .extensions()
        .get::<MatchedPath>()
        .map_or_else(|| "unknown".to_owned(), |path| path.as_str().to_owned());
    let mut timed = TimedRequest::new(&context.metrics, &route, request.method());
    let response = if is_text(request.uri().path()) {
        next.run(request).await
    } else {
        let message = "the path is not valid UTF-8";
        Problem::new(ErrorCode::BadRequest, message)
            .closing()
            .into_response()
    };
    timed.status = Some(response.status());
    response
}

/// Counts a request when it is dropped.
struct TimedRequest<'a> {
    metrics: &'a Metrics,
    route: &'a str,
    method: &'static str,
    began: Instant,
    /// `None`: it does not count, because a worker may have taken its connection.
    status: Option<StatusCode>,
}

impl<'a> TimedRequest<'a> {
    fn new(metrics: &'a Metrics, route: &'a str, method: &Method) -> Self {
        Self {
            metrics,
            route,
            method: known_method(method),
            began: Instant::now(),
            status: None,
        }
    }
}

impl Drop for TimedRequest<'_> {
    fn drop(&mut self) {
        if let Some(status) = self.status {
            let requests = &self.metrics.requests;
            let labels = [self.route, self.method, status.as_str()];
            requests.total.with_label_values(&labels).inc();
            let duration = requests.duration.with_label_values(&[self.route]);
            duration.observe(self.began.elapsed().as_secs_f64());
        }
    }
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
