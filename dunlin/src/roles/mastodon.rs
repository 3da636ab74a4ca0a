//! What the roles of a process add if it serves a Mastodon instance.

use std::path::Path;
use std::sync::Arc;

use dunlin_config::Server;
use dunlin_config::exit::{Exit, Failure};
use gateway::core::memory::Shares;
use gateway::protocol::mastodon::{Mastodon, Metrics};
use node::feed;

use super::{Host, bug};

/// Starts the protocol for a gateway.
pub(super) fn frontend(host: &Host<'_>, shares: &Shares) -> Result<Option<Arc<Mastodon>>, Failure> {
    let Some(instance) = &host.server.instance else {
        return Ok(None);
    };
    let metrics = Metrics::register(&host.registries.shared).map_err(bug)?;
    let started = Mastodon::start(instance.gateway.clone(), shares, metrics);
    started.map(Some).map_err(|error| Exit::Io.with(error))
}

/// The Redis to which a node listens.
pub(super) fn feed(host: &Host<'_>) -> Result<Option<feed::Config>, Failure> {
    let Some(instance) = &host.server.instance else {
        return Ok(None);
    };
    Ok(Some(feed::Config {
        address: instance.redis.clone(),
        metrics: feed::Metrics::register(&host.registries.shared).map_err(bug)?,
    }))
}

/// The Unix socket at which clients connect.
pub(super) fn socket(server: &Server) -> Option<&Path> {
    server.instance.as_ref()?.gateway.socket.as_deref()
}
