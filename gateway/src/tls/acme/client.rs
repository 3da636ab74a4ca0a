//! Shell: the requests to an authority, each limited in time and size.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hyper::header::{HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use proto::time::UnixTime;
use runtime::outgoing::http::{Connector, Proxies, cause, retry_after};
use runtime::outgoing::{self, Authorities, Tls, Verification};

use super::Config;
use crate::core::acme::{Cause, Failure};

/// Timeout of one request, with its answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A chain of certificates has a few kilobytes.
const ANSWER_BYTES_MAX: usize = 1_024 * 1_024;

/// An HTTP client for one authority. Cheap to clone.
#[derive(Clone)]
pub(super) struct Client {
    http: legacy::Client<Connector, BodyWrapper<Bytes>>,
    proxies: Arc<Proxies>,
    /// `Retry-After` of the last answer. The errors of instant-acme do not have it.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

impl Client {
    pub(super) fn new(config: &Config) -> Result<Self, outgoing::Error> {
        let authorities = config.ca.clone();
        let authorities = authorities.map_or(Authorities::Process, Authorities::Only);
        let tls = Tls::new(Verification::Full(authorities), None)?;
        let proxies = Arc::new(config.proxies.clone());
        // Without a pool, no connection stays open for the weeks between two orders.
        let http = legacy::Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build(Connector::new(Arc::clone(&proxies), tls));
        Ok(Self {
            http,
            proxies,
            retry_after: Arc::default(),
        })
    }

    /// How long the last answer asks to wait.
    pub(super) fn take_retry_after(&self) -> Option<Duration> {
        self.replace_retry_after(None)
    }

    fn replace_retry_after(&self, pause: Option<Duration>) -> Option<Duration> {
        let mut last = self
            .retry_after
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut last, pause)
    }

    /// Requests a document that needs no account.
    pub(super) async fn get(&self, url: &str) -> Result<hyper::Response<Bytes>, Failure> {
        let request = Request::get(url).body(BodyWrapper::default());
        let invalid = |error| Failure::new(Cause::NoAnswer, format!("{url}: {error}"));
        self.send(request.map_err(invalid)?).await
    }

    /// Returns a success, or a problem document.
    async fn send(
        &self,
        mut request: Request<BodyWrapper<Bytes>>,
    ) -> Result<hyper::Response<Bytes>, Failure> {
        let url = request.uri().clone();
        let proxy = self.proxies.to(&url);
        let proxy = proxy.map_err(|why| Failure::new(Cause::NoAnswer, why))?;
        let way = proxy.map_or_else(|| url.to_string(), |proxy| format!("{url} through {proxy}"));
        let unusable = |why: String| Failure::new(Cause::NoAnswer, format!("{way}: {why}"));
        if url.scheme_str() != Some("https") {
            return Err(unusable("ACME needs https://".into()));
        }
        let agent = HeaderValue::from_static(concat!("Dunlin/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        let exchange = async {
            let answer = self.http.request(request).await;
            let (head, body) = answer.map_err(|error| cause(&error))?.into_parts();
            let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
            let body = body.map_err(|error| cause(&*error))?.to_bytes();
            Ok(hyper::Response::from_parts(head, body))
        };
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        let silence = |_| Err(format!("no answer within {} s", REQUEST_TIMEOUT.as_secs()));
        let answer = answer.unwrap_or_else(silence).map_err(unusable)?;
        self.replace_retry_after(retry_after(answer.headers(), UnixTime::now()));
        let problem = || serde_json::from_slice::<Problem>(answer.body()).ok();
        match answer.status() {
            status if status.is_success() => Ok(answer),
            _ if problem().is_some_and(|problem| problem.r#type.is_some()) => Ok(answer),
            status @ StatusCode::TOO_MANY_REQUESTS => {
                Err(Failure::new(Cause::RateLimit, format!("status {status}")))
            }
            status => Err(unusable(format!("status {status}"))),
        }
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let client = self.clone();
        Box::pin(async move {
            let answer = client.send(request).await;
            let answer = answer.map_err(|failure| instant_acme::Error::Other(failure.into()));
            let (parts, body) = answer?.into_parts();
            let body = Box::new(body);
            Ok(BytesResponse { parts, body })
        })
    }
}
