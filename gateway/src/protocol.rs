//! The shells of the client protocols. Each folder has the routes of one protocol, its
//! authentication and its lookups, and re-exports its sessions and encodings from the core.
//!
//! ```text
//!   request ─▶ Frontend::routes ─┬─▶ connect: limits, upgrade ─▶ a worker owns the connection
//!                                └─▶ publishing: limits ───────▶ mesh
//!   mesh ────▶ Frontend::intercept ─▶ workers
//!   session ─▶ worker ─▶ Frontend::look_up, Frontend::report
//! ```
//!
//! A new protocol is a folder here that implements `Frontend`, and a line in `Frontends::of`.

pub mod centrifuge;
#[cfg(test)]
mod lines;
pub mod mastodon;
pub mod pusher;
pub mod sse;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::Uri;
use axum::http::request::Parts;
use axum::response::Response;
use futures_util::future::BoxFuture;
pub use gateway_core::protocol::{Close, CloseReason, Farewell, Opaque, Session};

use crate::config::Config;
use crate::context::{Context, Slot};
use crate::core::broadcast::Broadcast;
use crate::core::worker::Count;
use crate::core::workers::Workers;
use crate::problem::Problem;
use crate::worker::Mailbox;
pub(crate) use pusher::prime_metrics;

/// What a protocol adds to a gateway. No method is called per recipient.
pub(crate) trait Frontend: fmt::Debug + Send + Sync {
    /// Its routes at the client address. At most one protocol of a gateway has a fallback.
    fn routes(self: Arc<Self>, context: &Context) -> Router<Context>;

    /// Gives a request the usual path of its route. Returns whether that is only for backends.
    fn resolve_path(&self, _context: &Context, _uri: &mut Uri) -> Result<bool, Problem> {
        Ok(false)
    }

    /// Answers a frequent request without the router, which allocates and clones for each layer.
    /// `None` leaves the request, with its body, to the router.
    fn answer_directly<'a>(
        &self,
        _context: &'a Context,
        _head: &'a Parts,
        _slot: &'a Slot,
        _body: &mut Body,
    ) -> Option<DirectAnswer<'a>> {
        None
    }

    /// The Unix socket at which the gateway listens instead of its address.
    fn socket(&self) -> Option<&Path> {
        None
    }

    /// Whether its clients belong to configured apps, which the gateway awaits before it serves.
    fn needs_apps(&self) -> bool {
        true
    }

    /// Connects its background tasks to the workers, before the first client is accepted.
    fn start(&self, _workers: &[Mailbox]) {}

    /// Sees each broadcast before the workers. `true`: the protocol sends it to them later.
    fn intercept(&self, _broadcast: &Arc<Broadcast>, _recipients: Recipients<'_>) -> bool {
        false
    }

    /// An owner is new or was unreachable, so it may have missed messages of its source.
    fn suspect_loss(&self) {}

    /// Answers the question of a session, which waits meanwhile. `None`: the question belongs to
    /// another protocol.
    fn look_up(&self, _question: &Opaque) -> Option<BoxFuture<'static, Opaque>> {
        None
    }

    /// Takes the report of a session, and ignores those of other protocols. Must not block.
    fn report(&self, _report: &Opaque) {}

    /// Updates its own metrics with what a worker counts for all protocols.
    fn count(&self, _count: &Count) {}
}

/// The response to a request that bypasses the router.
pub(crate) struct DirectAnswer<'a> {
    /// The template of the route, as a label.
    pub(crate) route: &'static str,
    pub(crate) response: BoxFuture<'a, Response>,
}

/// The workers that have subscribers of a channel.
#[derive(Clone, Copy)]
pub(crate) struct Recipients<'a> {
    pub(crate) workers: Workers,
    /// The mailboxes of all workers, by id.
    pub(crate) mailboxes: &'a [Mailbox],
}

impl<'a> Recipients<'a> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &'a Mailbox> {
        let ids = self.workers.iter();
        ids.filter_map(|id| self.mailboxes.get(usize::from(id.0)))
    }
}

/// The protocols that a gateway serves.
#[derive(Debug, Clone, Default)]
pub(crate) struct Frontends(Arc<[Arc<dyn Frontend>]>);

impl Frontends {
    /// The registration: the only place in the shell that lists the protocols.
    pub(crate) fn of(config: &Config) -> Self {
        let all: Vec<Arc<dyn Frontend>> = match &config.mastodon {
            Some(instance) => vec![instance.clone()],
            None => vec![
                Arc::new(pusher::PusherFrontend),
                Arc::new(sse::SseFrontend),
                Arc::new(centrifuge::CentrifugeFrontend::default()),
                #[cfg(test)]
                Arc::new(lines::LinesFrontend),
            ],
        };
        Self(all.into())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<dyn Frontend>> {
        self.0.iter()
    }
}
