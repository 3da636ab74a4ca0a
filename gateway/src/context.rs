//! The state that all request handlers share, and the [`Slot`] by which a handler gives its
//! connection to a worker.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use proto::app::Apps;
use tokio::sync::watch;

use crate::admission::SharedAdmission;
use crate::config::Config;
use crate::in_flight::SharedInFlight;
use crate::mesh;
use crate::metrics::Metrics;
use crate::worker::Client;

/// The state that all request handlers share.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) config: Arc<Config>,
    pub(crate) mesh: mesh::Handle,
    pub(crate) admission: SharedAdmission,
    /// Limits the bodies of all requests together.
    pub(crate) bodies: SharedInFlight,
    pub(crate) metrics: Arc<Metrics>,
    /// Whether load balancers should send clients to other gateways.
    pub(crate) draining: watch::Receiver<bool>,
}

impl Context {
    /// The current apps. A handler takes them once, so that it sees one state of them.
    pub(crate) fn apps(&self) -> Arc<Apps> {
        Arc::clone(&self.config.apps.borrow())
    }
}

/// A client that a handler gives to a worker.
pub(crate) struct Handover {
    /// The head of the response, without `connection`.
    pub(crate) head: axum::http::Response<()>,
    pub(crate) client: Client,
    /// The stream of a WebSocket over HTTP/2.
    pub(crate) upgrade: Option<OnUpgrade>,
}

/// Gives a client to a worker. The time is when the client connected or sent its request.
pub(crate) type HandOver =
    Arc<dyn Fn(Handover, Instant) -> BoxFuture<'static, Response> + Send + Sync>;

/// An extension of each request. With it the handler gives the request's connection, or its
/// stream over HTTP/2, to a worker.
#[derive(Clone)]
pub(crate) struct Slot {
    pub(crate) hand_over: HandOver,
    /// When the client connected, or sent a further request.
    pub(crate) since: Instant,
    /// The address of the client, or of a proxy in front of it.
    pub(crate) peer: IpAddr,
}

impl Slot {
    /// Gives the client to a worker. Only a stream over HTTP/2 gets a response. Otherwise
    /// this never returns, because the connection's task drops the request.
    pub(crate) async fn hand_over(&self, handover: Handover) -> Response {
        (self.hand_over)(handover, self.since).await
    }
}
