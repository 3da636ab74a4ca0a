//! Sends the request of a webhook.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use proto::time::UnixTime;
use proto::webhook::Response;
use runtime::outgoing::http::{Answer, Client, Proxies, cause, retry_after};

use super::answer;
use crate::core::webhooks::dispatcher::Request;
use crate::core::webhooks::payload;

/// How much of an answer is kept for operators.
const ANSWER_BYTES: usize = 1_024;

/// Any answer but 2xx, or why there was none; and how long the endpoint asks to wait.
type Failure = (Response, Option<Duration>);

pub(super) struct Sender(Client);

impl Sender {
    pub(super) fn new(proxies: Proxies) -> Self {
        Self(Client::new(proxies))
    }

    pub(super) async fn send(&self, request: &Request) -> Result<(), Failure> {
        let endpoint = &request.target.endpoint;
        let timeout = Duration::from_secs(endpoint.timeout_s.into());
        let signed = signed(request).map_err(|error| unanswered(cause(&error)))?;
        let answer = self.0.send(signed, timeout, ANSWER_BYTES).await;
        let Answer { head, body, .. } = answer.map_err(unanswered)?;
        if head.status.is_success() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&body);
        let response = answer::of_endpoint(endpoint.url.0.expose(), &head, &text);
        Err((response, retry_after(&head.headers, UnixTime::now())))
    }
}

fn signed(
    Request {
        target,
        secret,
        events,
        ..
    }: &Request,
) -> hyper::http::Result<hyper::Request<Bytes>> {
    let body = payload::body(UnixTime::now(), events);
    let mut request = hyper::Request::post(target.endpoint.url.0.expose())
        .header(CONTENT_TYPE, "application/json")
        .header("x-pusher-key", target.key.as_bytes())
        .header(
            "x-pusher-signature",
            payload::signature(&target.secrets[*secret].0, &body),
        );
    for (name, value) in &target.endpoint.headers {
        request = request.header(name, value.0.expose());
    }
    request.body(body.into())
}

fn unanswered(text: String) -> Failure {
    (Response { status: None, text }, None)
}
