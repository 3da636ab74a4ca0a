//! The state that all request handlers share, and the [`Slot`] by which a handler gives its
//! connection to a worker.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use proto::app::{App, Apps};
use proto::error::ErrorCode;
use proto::format::Format;
use proto::rules::NamespaceRules;
use tokio::sync::watch;

use crate::admission::SharedAdmission;
use crate::backends::Backends;
use crate::config::{Config, Mode};
use crate::core::address::client_address;
use crate::core::admission::Refusal;
use crate::core::admission::users::UserCounts;
use crate::core::token::{self, Grant, Purpose};
use crate::core::work::Party;
use crate::history::Histories;
use crate::load;
use crate::members::Members;
use crate::work::SharedLedger;

use crate::mesh;
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::tokens::Tokens;
use crate::worker::Client;

/// The state that all request handlers share.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) config: Arc<Config>,
    pub(crate) mesh: mesh::Handle,
    pub(crate) histories: Histories,
    pub(crate) members: Members,
    pub(crate) tokens: Tokens,
    /// The format of the cluster.
    pub(crate) format: watch::Receiver<Format>,
    pub(crate) namespace_rules: watch::Receiver<Arc<NamespaceRules>>,
    pub(crate) admission: SharedAdmission,
    pub(crate) users: UserCounts,
    /// Limits the bodies of all requests together.
    pub(crate) bodies: SharedLedger,
    /// Limits the answers that are being built or written.
    pub(crate) answers: SharedLedger,
    pub(crate) backends: Arc<Backends>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) started: Instant,
    /// Whether load balancers should send clients to other gateways.
    pub(crate) draining: watch::Receiver<bool>,
}

impl Context {
    /// The current apps. A handler takes them once, so that it sees one state of them.
    pub(crate) fn apps(&self) -> Arc<Apps> {
        Arc::clone(&self.config.apps.borrow())
    }

    /// Returns what a token of this app allows. Counts an invalid token.
    pub(crate) async fn verify_token(&self, app: &App, token: &str) -> Result<Grant, Problem> {
        let verified = self.tokens.verify(Purpose::App, app, token).await;
        verified.map_err(|error| self.refuse_token(&error))
    }

    /// Checks that a token was not revoked while its request has waited for a body or for an owner.
    pub(crate) async fn confirm_token(&self, app: &App, grant: &Grant) -> Result<(), Problem> {
        let admitted = self.tokens.admit(app, grant).await;
        admitted.map_err(|error| self.refuse_token(&error))
    }

    fn refuse_token(&self, error: &token::Error) -> Problem {
        self.metrics.count_auth_failure(error.reason());
        Problem::of_token(error)
    }

    /// The address of a client, behind the trusted proxies.
    pub(crate) fn address(&self, request: &Parts) -> Option<IpAddr> {
        let peer = request.extensions.get::<Slot>()?.peer;
        let forwarded = request.headers.get_all("x-forwarded-for");
        // An invalid value ends the search.
        let forwarded = forwarded.iter().map(|value| value.to_str().unwrap_or("?"));
        Some(client_address(
            peer,
            forwarded,
            &self.config.limits.trusted_proxies,
        ))
    }

    /// The same, if the limits count addresses.
    pub(crate) fn counted_address(&self, request: &Parts) -> Option<IpAddr> {
        self.config.limits.admission.of_address?;
        self.address(request)
    }

    /// Counts a request of a backend that exceeds a rate, and returns its error.
    pub(crate) fn too_often(&self, refusal: Refusal, message: &str) -> Problem {
        self.metrics.count_limited(refusal.limiter, 1);
        Problem::new(ErrorCode::RateLimited, message).after(refusal.wait)
    }

    /// The current rules of channels.
    pub(crate) fn namespace_rules(&self) -> Arc<NamespaceRules> {
        Arc::clone(&self.namespace_rules.borrow())
    }

    /// Admits a request to an API: the app is enabled and within its rate, and the server runs.
    pub(crate) fn admit_request(&self, app: &App, party: Party) -> Result<(), Problem> {
        if party == Party::Backend {
            load::serve_backend();
        }
        if !app.enabled {
            return Err(Problem::new(ErrorCode::AppDisabled, "the app is disabled"));
        }
        if self.config.mode == Mode::Server && *self.draining.borrow() {
            return Err(Problem::new(
                ErrorCode::Unavailable,
                "the server is restarting",
            ));
        }
        let checked = self.admission.check_request(app, party);
        checked.map_err(|refusal| {
            self.too_often(
                refusal,
                "API rate limit of this app exceeded (api_requests_per_s)",
            )
        })
    }
}

/// A client that a handler gives to a worker.
pub(crate) struct Handover {
    /// The head of the response, without `connection`.
    pub(crate) head: axum::http::Response<()>,
    /// What the body of a stream begins with, before all that its session sends.
    pub(crate) first_bytes: Bytes,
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
