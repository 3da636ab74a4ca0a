//! All requests to a gateway that serves a Mastodon instance, with the statuses and headers of
//! Mastodon's streaming server.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use proto::error::ErrorCode;
use proto::outcome::Outcome;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::Mastodon;
use crate::admission::Denial;
use crate::connect::{Attempt, RefusalCause, event_source};
use crate::context::Context;
use crate::core::worker::Transport;
use crate::metrics::MASTODON_TOKEN;
use crate::protocol::mastodon::message::Format;
use crate::protocol::mastodon::request::Parameters;
use crate::protocol::mastodon::session::Opening;
use crate::protocol::mastodon::stream::{Stream, check_scope};
use crate::protocol::mastodon::{Refusal, Viewer};
use crate::request::is_websocket_stream;
use crate::worker::Client;

const TYPE: &str = "content-type";
const SUBPROTOCOL: &str = "sec-websocket-protocol";
const NOT_STORED: (&str, &str) = ("cache-control", "private, no-store");
const COMMON: [(&str, &str); 2] = [
    ("x-powered-by", "Express"),
    ("access-control-allow-origin", "*"),
];

struct Call {
    attempt: Attempt,
    instance: Arc<Mastodon>,
    query: Parameters,
}

pub(super) async fn answer(
    context: Context,
    instance: Arc<Mastodon>,
    request: Request,
) -> Response {
    let connection = header(request.headers(), "connection").to_ascii_lowercase();
    let upgrades =
        !header(request.headers(), "upgrade").is_empty() && connection.contains("upgrade");
    let transport = if upgrades || is_websocket_stream(request.extensions()) {
        Transport::WebSocket
    } else {
        Transport::Stream
    };
    let attempt = Attempt::new(context, request, transport);
    let call = Call {
        query: Parameters::of_query(attempt.query()),
        attempt,
        instance,
    };
    if transport == Transport::WebSocket {
        return call.websocket().await.unwrap_or_else(|refusal| {
            call.count(refusal);
            respond(
                refusal.status,
                &[
                    ("connection", "close"),
                    (TYPE, "text/plain"),
                    ("x-error-message", refusal.text),
                ],
                "",
            )
        });
    }
    let mut response = match call.fixed().await {
        Some(response) => response,
        None => call.event_stream().await.unwrap_or_else(|refusal| {
            call.count(refusal);
            respond(
                refusal.status,
                &[(TYPE, "application/json")],
                refusal.body(),
            )
        }),
    };
    add(response.headers_mut(), &COMMON);
    response
}

impl Call {
    fn header(&self, name: &str) -> &str {
        header(&self.attempt.request.headers, name)
    }

    fn reads(&self) -> bool {
        matches!(self.attempt.request.method, Method::GET | Method::HEAD)
    }

    /// The responses that need no token.
    async fn fixed(&self) -> Option<Response> {
        if self.attempt.request.method == Method::OPTIONS {
            let headers = [
                (
                    "access-control-allow-methods",
                    "GET,HEAD,PUT,PATCH,POST,DELETE",
                ),
                ("vary", "Access-Control-Request-Headers"),
                (
                    "access-control-allow-headers",
                    self.header("access-control-request-headers"),
                ),
            ];
            return Some(respond(204, &headers, ""));
        }
        let path = self.attempt.request.uri.path().to_ascii_lowercase();
        match path.strip_suffix('/').unwrap_or(&path) {
            _ if !self.reads() => None,
            "/ready" if *self.attempt.context.draining.borrow() => {
                Some(respond(503, &[NOT_STORED], ""))
            }
            "/api/v1/streaming/health" | "/ready" => {
                Some(respond(200, &[(TYPE, "text/plain"), NOT_STORED], "OK"))
            }
            "/metrics" => Some(respond(
                200,
                &[
                    (TYPE, "text/plain; version=0.0.4; charset=utf-8"),
                    NOT_STORED,
                ],
                self.instance.exporter.get()?().await?,
            )),
            "/favicon.ico" => Some(respond(404, &[], "")),
            _ => None,
        }
    }

    async fn viewer(&self) -> Result<Arc<Viewer>, Refusal> {
        self.attempt.check_rate().map_err(|_| Refusal::TOO_MANY)?;
        let token = self
            .query
            .token(self.header("authorization"), self.header(SUBPROTOCOL))?;
        let viewer = self.instance.tokens.viewer(token).await?;
        self.attempt
            .applicant
            .user
            .get_or_init(|| viewer.account.to_string().into());
        let users = &self.attempt.context.users;
        match users.has_room(&self.instance.app, &viewer.user_channel()) {
            true => Ok(viewer),
            false => Err(Refusal::USER_LIMIT),
        }
    }

    async fn event_stream(&self) -> Result<Response, Refusal> {
        let Parts { method, uri, .. } = &self.attempt.request;
        let name = self
            .query
            .stream_at(uri.path())
            .ok_or(Refusal::UNKNOWN_CHANNEL)?;
        let viewer = self.viewer().await?;
        let subscriptions = &self.attempt.context.metrics.subscriptions;
        let count = |_: &Refusal| subscriptions.refused.inc();
        check_scope(&viewer, name).inspect_err(count)?;
        if !self.reads() {
            return Ok(not_found(method, uri.path()));
        }
        let mut stream = Stream::new(&viewer, name, &self.query).inspect_err(count)?;
        if let Some(question) = stream.question {
            stream.allow(self.instance.ask(question).await.inspect_err(count)?);
        }
        let head = respond(
            200,
            &[(TYPE, event_source::TYPE), NOT_STORED, COMMON[0], COMMON[1]],
            "",
        );
        if method == Method::HEAD {
            return Ok(head);
        }
        self.hand_over(
            head,
            Opening {
                viewer,
                format: Format::EventStream,
                stream: Some(Ok(stream)),
            },
        )
        .await
    }

    async fn websocket(&self) -> Result<Response, Refusal> {
        let opening = Opening::websocket(self.viewer().await?, &self.query);
        let key = self.header("sec-websocket-key");
        let is_key = key.strip_suffix("==").is_some_and(|key| {
            key.len() == 22
                && key
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "+/".contains(c))
        });
        let invalid = |status, message: &str, versions| {
            Ok(respond_without_id(
                status,
                &[
                    ("connection", "close"),
                    (TYPE, "text/html"),
                    ("sec-websocket-version", versions),
                ],
                message,
            ))
        };
        if !self.attempt.is_websocket_stream() {
            if self.attempt.request.method != Method::GET {
                return invalid(405, "Invalid HTTP method", "");
            } else if !self.header("upgrade").eq_ignore_ascii_case("websocket") {
                return invalid(400, "Invalid Upgrade header", "");
            } else if !is_key {
                return invalid(400, "Missing or invalid Sec-WebSocket-Key header", "");
            }
        }
        if !["13", "8"].contains(&self.header("sec-websocket-version")) {
            return invalid(
                400,
                "Missing or invalid Sec-WebSocket-Version header",
                "13, 8",
            );
        }
        let chosen = (
            SUBPROTOCOL,
            self.header(SUBPROTOCOL)
                .split(',')
                .next()
                .unwrap_or_default()
                .trim(),
        );
        let head = respond(
            101,
            &[
                ("upgrade", "websocket"),
                ("connection", "Upgrade"),
                ("sec-websocket-accept", &derive_accept_key(key.as_bytes())),
                chosen,
            ],
            "",
        );
        // Only a stream of HTTP/2 returns from this.
        let mut response = self.hand_over(head, opening).await?;
        add(response.headers_mut(), &[chosen]);
        Ok(response)
    }

    async fn hand_over(&self, head: Response, opening: Opening) -> Result<Response, Refusal> {
        let client = match self.attempt.admit(&self.instance.app) {
            Ok(permit) => Client::admitted(permit, &self.instance.app, super::session(opening)),
            Err(Denial::Refused(_)) => return Err(Refusal::FULL),
            Err(Denial::SentOn(why)) => {
                let permit = self
                    .attempt
                    .context
                    .admission
                    .permit_refused()
                    .ok_or(Refusal::FULL)?;
                if !self.attempt.delay(why).await {
                    return Err(Refusal::FULL);
                }
                Client::refused(permit, super::send_on(opening.format, why.delay()))
            }
        };
        Ok(self.attempt.hand_over(head.map(drop), client).await)
    }

    fn count(&self, refusal: Refusal) {
        if matches!(refusal, Refusal::MISSING_TOKEN | Refusal::INVALID_TOKEN) {
            self.attempt
                .context
                .metrics
                .count_auth_failure(MASTODON_TOKEN);
        }
        let cause = match refusal {
            Refusal::TOO_MANY | Refusal::FULL => RefusalCause::Limit,
            Refusal::USER_LIMIT => RefusalCause::of(ErrorCode::UserLimit),
            _ => RefusalCause::Request(Outcome::of_status(refusal.status, refusal.text)),
        };
        self.attempt
            .refuse(Some(&self.instance.app), cause, refusal.text, "");
    }
}

/// Empty if the header is missing.
fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let value = headers.get(name);
    value.map_or("", |value| value.to_str().unwrap_or("invalid"))
}

/// The page of Express. The path is that of a stream, and no method has angle brackets.
fn not_found(method: &Method, path: &str) -> Response {
    let headers = [
        (TYPE, "text/html; charset=utf-8"),
        ("content-security-policy", "default-src 'none'"),
        ("x-content-type-options", "nosniff"),
    ];
    let page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<title>Error</title>\n</head>\n\
         <body>\n<pre>Cannot {method} {path}</pre>\n</body>\n</html>\n"
    );
    respond(404, &headers, page)
}

fn respond(status: u16, headers: &[(&'static str, &str)], body: impl Into<String>) -> Response {
    let mut response = respond_without_id(status, headers, body);
    add(
        response.headers_mut(),
        &[("x-request-id", &uuid::Uuid::new_v4().to_string())],
    );
    response
}

fn respond_without_id(
    status: u16,
    headers: &[(&'static str, &str)],
    body: impl Into<String>,
) -> Response {
    let mut response = (
        StatusCode::from_u16(status).unwrap_or_default(),
        axum::body::Body::from(body.into()),
    )
        .into_response();
    add(response.headers_mut(), headers);
    response
}

/// Leaves out empty values.
fn add(all: &mut HeaderMap, headers: &[(&'static str, &str)]) {
    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        if let Ok(value) = HeaderValue::from_str(value) {
            all.insert(*name, value);
        }
    }
}
