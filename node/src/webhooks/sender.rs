//! The HTTP client for webhooks. It keeps connections open, trusts the certificate authorities of
//! the machine, and follows no redirects.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use proto::time::UnixTime;
use proto::webhook::Response;
use tokio::time::{Instant, timeout_at};

use crate::core::webhooks::dispatcher::Request;
use crate::core::webhooks::payload;

/// How much of an answer is kept for operators.
const ANSWER_BYTES: usize = 1_024;
/// Shorter than the 5 s after which Node.js and Apache close an idle connection.
const IDLE: Duration = Duration::from_secs(4);

type Http = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// Creates its client for the first request.
#[derive(Default)]
pub(super) struct Sender(OnceLock<Http>);

impl Sender {
    /// The error is any answer but 2xx, or why there was none.
    pub(super) async fn send(&self, request: &Request) -> Result<(), Response> {
        let seconds = request.target.endpoint.timeout_s;
        let deadline = Instant::now() + Duration::from_secs(seconds.into());
        let sending = self
            .0
            .get_or_init(client)
            .request(signed(request).map_err(|error| unanswered(&error))?);
        let late = |_| Response {
            status: None,
            text: format!("no answer within {seconds} s"),
        };
        let answer = timeout_at(deadline, sending).await.map_err(late)?;
        let (head, mut body) = answer.map_err(|error| unanswered(&error))?.into_parts();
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
        Err(Response {
            status: Some(head.status.as_u16()),
            text: String::from_utf8_lossy(&text).into(),
        })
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

/// The innermost error names the cause.
fn unanswered(mut error: &dyn Error) -> Response {
    while let Some(cause) = error.source() {
        error = cause;
    }
    Response {
        status: None,
        text: error.to_string(),
    }
}

fn client() -> Http {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::ring::default_provider(),
    ))
    .with_safe_default_protocol_versions()
    .expect("ring supports them")
    .with_root_certificates(roots)
    .with_no_client_auth();
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http()
        .enable_http1()
        .wrap_connector(tcp);
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE)
        // Pusher's SDK for PHP finds `X-Pusher-Key` only in this spelling.
        .http1_title_case_headers(true)
        .build(connector)
}
