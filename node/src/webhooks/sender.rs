//! The HTTP client for webhooks. It keeps connections open, and follows no redirects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};

use hyper_util::client::legacy::Client;

use hyper_util::rt::{TokioExecutor, TokioTimer};
use proto::time::UnixTime;
use proto::webhook::Response;
use proto_bus::outgoing::Tls;
use proto_bus::outgoing::http::{Connector, Proxies, cause, refusal_of_proxy, retry_after};
use tokio::time::{Instant, timeout_at};

use super::answer;
use crate::core::webhooks::dispatcher::Request;
use crate::core::webhooks::payload;

/// How much of an answer is kept for operators.
const ANSWER_BYTES: usize = 1_024;
/// Shorter than the 5 s after which Node.js and Apache close an idle connection.
const IDLE: Duration = Duration::from_secs(4);

/// Any answer but 2xx, or why there was none; and how long the endpoint asks to wait.
type Failure = (Response, Option<Duration>);

pub(super) struct Sender {
    client: Client<Connector, Full<Bytes>>,
    proxies: Arc<Proxies>,
}

impl Sender {
    pub(super) fn new(proxies: Proxies) -> Self {
        let proxies = Arc::new(proxies);
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE)
            // Pusher's SDK for PHP finds `X-Pusher-Key` only in this spelling.
            .http1_title_case_headers(true)
            .build(Connector::new(Arc::clone(&proxies), Tls::default()));
        Self { client, proxies }
    }

    pub(super) async fn send(&self, request: &Request) -> Result<(), Failure> {
        let endpoint = &request.target.endpoint;
        let seconds = endpoint.timeout_s;
        let deadline = Instant::now() + Duration::from_secs(seconds.into());
        let mut signed = signed(request).map_err(|error| unanswered(cause(&error)))?;
        let proxy = self.proxies.to(signed.uri()).map_err(unanswered)?;
        // In a tunnel, the endpoint would get the credentials.
        let forwarder = proxy.filter(|_| signed.uri().scheme_str() == Some("http"));
        if let Some(credentials) = forwarder.and_then(|proxy| proxy.credentials.clone()) {
            signed
                .headers_mut()
                .insert(PROXY_AUTHORIZATION, credentials);
        }
        let failed = |why: String| match proxy {
            Some(proxy) => unanswered(format!("through {proxy}: {why}")),
            None => unanswered(why),
        };
        let answer = timeout_at(deadline, self.client.request(signed)).await;
        let answer = answer.map_err(|_| failed(format!("no answer within {seconds} s")))?;
        let (head, mut body) = answer.map_err(|error| failed(cause(&error)))?.into_parts();
        if forwarder.is_some() && head.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            return Err(failed(refusal_of_proxy(head.status)));
        }
        let mut text = Vec::new();
        while text.len() < ANSWER_BYTES
            && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
        {
            text.extend(
                frame
                    .data_ref()
                    .into_iter()
                    .flatten()
                    .take(ANSWER_BYTES - text.len()),
            );
        }
        if head.status.is_success() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&text);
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
) -> hyper::http::Result<hyper::Request<Full<Bytes>>> {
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
    let mut request = request.body(body.into())?;
    let agent = HeaderValue::from_static(concat!("Dunlin/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().entry(USER_AGENT).or_insert(agent);
    Ok(request)
}

fn unanswered(text: String) -> Failure {
    (Response { status: None, text }, None)
}
