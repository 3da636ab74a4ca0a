//! Shell: requests to the backends of apps. Each proxy has its own bound, so a slow one delays only the
//! clients that need it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use gateway_core::protocol::centrifuge::questions::{Failure, Found, parse_proxy_answer};
use gateway_core::protocol::centrifuge::{Refusal, codes::error, publish_answer, publish_request};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Request, StatusCode};
use proto::app::centrifuge::Proxy;
use proto::id::AppId;
use proto::time::Timestamp;
use runtime::conditions::{self, of_gateways::BACKEND_FAILS};
use runtime::outgoing::http::{Answer, Client, Proxies, is_loopback};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::core::access::{PublishAnswer, PublishQuestion};
use crate::core::limits::Limiter;
use crate::core::work::WAIT_MAX;

/// Most bytes of an answer.
const ANSWER_BYTES_MAX: usize = 1_024 * 1_024;
const REDIRECTS_MAX: usize = 5;
/// For how long a failure is shown.
const FAILURE_SHOWN: Duration = Duration::from_secs(30);

pub(crate) struct Backends {
    client: Client,
    /// Ignores `HTTP_PROXY` and its relatives.
    direct: Client,
    /// Only requests keep a bound alive.
    bounds: Mutex<HashMap<(AppId, String), Weak<Semaphore>>>,
}

impl Backends {
    pub(crate) fn new(proxies: Proxies) -> Self {
        Self {
            client: Client::new(proxies),
            direct: Client::new(Proxies::default()),
            bounds: Mutex::default(),
        }
    }

    /// `is_refresh`: the status 401 or 403 ends the access that the request would extend.
    pub(crate) async fn ask(
        &self,
        app: &AppId,
        proxy: &Proxy,
        body: &Bytes,
        headers: &[(String, String)],
        is_refresh: bool,
    ) -> Result<Found, Failure> {
        let fails = |why| {
            conditions::raise_for(
                FAILURE_SHOWN,
                BACKEND_FAILS,
                &format!("{app}/{}", proxy.name),
                why,
            )
        };
        let bound = self.bound(app, proxy);
        let Ok(_turn) = timeout(WAIT_MAX, bound.acquire()).await else {
            let why = format!(
                "{} requests are under way (requests_max)",
                proxy.requests_max
            );
            let refusal = Refusal::limited(error::TOO_MANY_REQUESTS, Limiter::Work, &why);
            fails(why);
            return Err(if is_refresh {
                Failure::Backend
            } else {
                refusal.into()
            });
        };
        self.send(proxy, body, headers, is_refresh)
            .await
            .unwrap_or_else(|why| {
                fails(why);
                Err(Failure::Backend)
            })
    }

    /// Asks a publish proxy about a message that comes by another protocol than Centrifuge.
    pub(crate) async fn approve(&self, question: &PublishQuestion) -> PublishAnswer {
        let answer = self
            .ask(
                &question.key.app,
                &question.proxy,
                &publish_request(question),
                &[],
                false,
            )
            .await;
        publish_answer(question, answer)
    }

    async fn send(
        &self,
        proxy: &Proxy,
        body: &Bytes,
        headers: &[(String, String)],
        is_refresh: bool,
    ) -> Result<Result<Found, Failure>, String> {
        let mut request = Request::post(proxy.url.expose())
            .header(CONTENT_TYPE, "application/json")
            .body(body.clone())
            .map_err(|error| error.to_string())?;
        // Clients choose some values, and one that is no header is left out.
        let header = |name: &str, value: &str| {
            Some((
                name.parse::<HeaderName>().ok()?,
                HeaderValue::from_str(value).ok()?,
            ))
        };
        for (name, value) in headers
            .iter()
            .filter_map(|(name, value)| header(name, value))
        {
            request.headers_mut().append(name, value);
        }
        for (name, value) in proxy
            .static_headers
            .iter()
            .filter_map(|(name, value)| header(name, value.expose()))
        {
            request.headers_mut().insert(name, value);
        }
        let answer = self.follow(proxy, request).await?;
        match (
            answer.head.status,
            proxy.statuses.get(&answer.head.status.as_u16()),
        ) {
            (StatusCode::OK, _) => answer
                .cut
                .map_or_else(|| parse_proxy_answer(&answer.body), Err),
            (_, Some(meant)) => parse_proxy_answer(meant.to_string().as_bytes()),
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, None) if is_refresh => {
                Ok(Ok(Found::Terms(None)))
            }
            (status, None) if status.is_redirection() => Err(format!(
                "status {status}: only 307 and 308 are followed, within one origin and {REDIRECTS_MAX} times; correct the url"
            )),
            (status, None) => Err(format!("status {status}")),
        }
    }

    /// Sends a request, and follows the redirects that keep its body. Another origin must not get the
    /// cookies of clients.
    async fn follow(&self, proxy: &Proxy, mut request: Request<Bytes>) -> Result<Answer, String> {
        let is_direct = proxy.is_direct || is_loopback(request.uri());
        let client = if is_direct {
            &self.direct
        } else {
            &self.client
        };
        let (began, mut time_limit, mut redirects) = (Timestamp::now(), proxy.timeout, 0);
        loop {
            let answer = client
                .send(request.clone(), time_limit, ANSWER_BYTES_MAX)
                .await?;
            let is_followed = redirects < REDIRECTS_MAX
                && !proxy.statuses.contains_key(&answer.head.status.as_u16());
            match answer
                .redirect_within_origin(request.uri())
                .filter(|_| is_followed)
            {
                Some(next) => *request.uri_mut() = next,
                None => return Ok(answer),
            }
            time_limit = proxy.timeout.saturating_sub(Timestamp::now().since(began));
            redirects += 1;
        }
    }

    fn bound(&self, app: &AppId, proxy: &Proxy) -> Arc<Semaphore> {
        let mut bounds = self.bounds.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (app.clone(), proxy.name.clone());
        bounds.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let bound = Arc::new(Semaphore::new(proxy.requests_max));
            bounds.retain(|_, bound| bound.strong_count() > 0);
            bounds.insert(key, Arc::downgrade(&bound));
            bound
        })
    }
}
