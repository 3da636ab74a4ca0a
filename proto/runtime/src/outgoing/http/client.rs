//! An HTTP client whose requests are limited in time and size. It keeps connections open, and
//! follows no redirects.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::header::{HeaderValue, LOCATION, PROXY_AUTHORIZATION, USER_AGENT};
use hyper::http::response::Parts;
use hyper::{Request, StatusCode, Uri};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::{Instant, timeout_at};
use url::Url;

use super::{Connector, Proxies, cause, refusal_of_proxy};
use crate::outgoing::Tls;

/// Shorter than the 5 s after which Node.js and Apache close an idle connection.
const IDLE: Duration = Duration::from_secs(4);

/// A client with the authorities of the process. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Client {
    http: legacy::Client<Connector, Full<Bytes>>,
    proxies: Arc<Proxies>,
}

/// The answer of a server, with any status.
#[derive(Debug)]
pub struct Answer {
    /// Status and headers.
    pub head: Parts,
    /// The body, or its beginning.
    pub body: Vec<u8>,
    /// Why the body is not whole.
    pub cut: Option<String>,
}

impl Answer {
    /// Where the same request should go instead, if that is in the origin of the URL that was `asked`.
    pub fn redirect_within_origin(&self, asked: &Uri) -> Option<Uri> {
        let keeps_body = [
            StatusCode::TEMPORARY_REDIRECT,
            StatusCode::PERMANENT_REDIRECT,
        ]
        .contains(&self.head.status);
        let location = self.head.headers.get(LOCATION).filter(|_| keeps_body)?;
        let asked = Url::parse(&asked.to_string()).ok()?;
        let next = asked.join(location.to_str().ok()?).ok()?;
        (next.origin() == asked.origin()).then(|| next.as_str().parse().ok())?
    }
}

impl Client {
    /// A client that uses these proxies.
    pub fn new(proxies: Proxies) -> Self {
        let proxies = Arc::new(proxies);
        let http = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE)
            // Pusher's SDK for PHP finds `X-Pusher-Key` only in this spelling.
            .http1_title_case_headers(true)
            .build(Connector::new(Arc::clone(&proxies), Tls::default()));
        Self { http, proxies }
    }

    /// Sends a request, and reads at most `bytes_max` of the answer.
    ///
    /// # Errors
    /// Why there is no answer.
    pub async fn send(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
        bytes_max: usize,
    ) -> Result<Answer, String> {
        let deadline = Instant::now() + timeout;
        let proxy = self.proxies.to(request.uri())?;
        // In a tunnel, the server would get the credentials.
        let forwarder = proxy.filter(|_| request.uri().scheme_str() == Some("http"));
        let headers = request.headers_mut();
        if let Some(credentials) = forwarder.and_then(|proxy| proxy.credentials.clone()) {
            headers.insert(PROXY_AUTHORIZATION, credentials);
        }
        let agent = HeaderValue::from_static(concat!("Dunlin/", env!("CARGO_PKG_VERSION")));
        headers.entry(USER_AGENT).or_insert(agent);
        let failed = |why: String| match proxy {
            Some(proxy) => format!("through {proxy}: {why}"),
            None => why,
        };
        let late = || format!("no answer within {} s", timeout.as_secs_f64());
        let answer = timeout_at(deadline, self.http.request(request.map(Full::new))).await;
        let answer = answer.map_err(|_| failed(late()))?;
        let (head, mut rest) = answer.map_err(|error| failed(cause(&error)))?.into_parts();
        if forwarder.is_some() && head.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            return Err(failed(refusal_of_proxy(head.status)));
        }
        let mut body = Vec::new();
        let cut = loop {
            match timeout_at(deadline, rest.frame()).await {
                Ok(Some(Ok(frame))) => {
                    body.extend_from_slice(&frame.into_data().unwrap_or_default())
                }
                Ok(Some(Err(error))) => break Some(cause(&error)),
                Ok(None) => break None,
                Err(_) => break Some(late()),
            }
            if body.len() > bytes_max {
                body.truncate(bytes_max);
                break Some(format!("the answer has more than {bytes_max} bytes"));
            }
        };
        Ok(Answer { head, body, cut })
    }
}
