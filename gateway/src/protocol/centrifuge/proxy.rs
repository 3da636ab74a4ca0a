//! Requests to the backends of apps. Each proxy has its own bound, so a slow one delays only the
//! clients that need it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use gateway_core::protocol::centrifuge::questions::{Failure, Found, parse_proxy_answer};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Request, StatusCode};
use proto::app::App;
use proto::app::centrifuge::Proxy;
use proto::id::AppId;
use proto_bus::conditions::{self, of_gateways::BACKEND_FAILS};
use proto_bus::outgoing::http::{Client, Proxies};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

/// Most bytes of an answer.
const ANSWER_BYTES_MAX: usize = 1_024 * 1_024;
/// For how long a failure is shown.
const FAILURE_SHOWN: Duration = Duration::from_secs(30);

pub(super) struct Backends {
    client: Client,
    /// Only requests keep a bound alive.
    bounds: Mutex<HashMap<(AppId, String), Weak<Semaphore>>>,
}

impl Backends {
    pub(super) fn new(proxies: Proxies) -> Self {
        Self {
            client: Client::new(proxies),
            bounds: Mutex::default(),
        }
    }

    pub(super) async fn ask(
        &self,
        app: &App,
        proxy: &Proxy,
        body: &Bytes,
        headers: &[(String, String)],
    ) -> Result<Found, Failure> {
        self.send(app, proxy, body, headers)
            .await
            .unwrap_or_else(|why| {
                conditions::raise_for(
                    FAILURE_SHOWN,
                    BACKEND_FAILS,
                    &format!("{}/{}", app.id, proxy.name),
                    why,
                );
                Err(Failure::Backend)
            })
    }

    async fn send(
        &self,
        app: &App,
        proxy: &Proxy,
        body: &Bytes,
        headers: &[(String, String)],
    ) -> Result<Result<Found, Failure>, String> {
        let bound = self.bound(app, proxy);
        let is_full = || {
            format!(
                "{} requests are under way (requests_max)",
                proxy.requests_max
            )
        };
        if Arc::strong_count(&bound) > 2 * proxy.requests_max {
            return Err(is_full());
        }
        let turn = timeout_at(Instant::now() + proxy.timeout, bound.acquire()).await;
        let _turn = turn.map_err(|_| is_full())?;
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
        let answer = self
            .client
            .send(request, proxy.timeout, ANSWER_BYTES_MAX)
            .await?;
        match (
            answer.head.status,
            proxy.statuses.get(&answer.head.status.as_u16()),
        ) {
            (StatusCode::OK, _) => answer
                .cut
                .map_or_else(|| parse_proxy_answer(&answer.body), Err),
            (_, Some(meant)) => parse_proxy_answer(meant.to_string().as_bytes()),
            (status, None) => Err(format!("status {status}")),
        }
    }

    fn bound(&self, app: &App, proxy: &Proxy) -> Arc<Semaphore> {
        let mut bounds = self.bounds.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (app.id.clone(), proxy.name.clone());
        bounds.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let bound = Arc::new(Semaphore::new(proxy.requests_max));
            bounds.retain(|_, bound| bound.strong_count() > 0);
            bounds.insert(key, Arc::downgrade(&bound));
            bound
        })
    }
}
