//! Starts the parts of a process that serve a Mastodon instance.

use std::net::SocketAddr;
use std::sync::Arc;

use dunlin_config::{Clients, Server};
use gateway::mastodon::{Mastodon, Metrics};
use node::feed;
use prometheus::Registry;

pub(crate) fn of_gateway(
    config: &Server,
    registry: &Registry,
) -> prometheus::Result<Option<Arc<Mastodon>>> {
    let instance = config.instance.as_ref();
    instance
        .map(|it| {
            Ok(Mastodon::start(
                it.gateway.clone(),
                Metrics::register(registry)?,
            ))
        })
        .transpose()
}

pub(crate) fn of_node(
    config: &Server,
    registry: &Registry,
) -> prometheus::Result<Option<feed::Config>> {
    let instance = config.instance.as_ref();
    instance
        .map(|it| {
            Ok(feed::Config {
                address: it.redis.clone(),
                metrics: feed::Metrics::register(registry)?,
            })
        })
        .transpose()
}

/// Where clients connect, for the greeting.
pub(crate) fn place(server: &Server, clients: &Clients, address: SocketAddr) -> String {
    match server
        .instance
        .as_ref()
        .and_then(|it| it.gateway.socket.as_ref())
    {
        Some(path) => format!("unix://{}", path.display()),
        None => format!("{}://{address}", clients.scheme()),
    }
}
