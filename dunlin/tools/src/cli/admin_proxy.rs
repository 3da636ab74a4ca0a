//! `dunlin admin-proxy`: passes each connection to the admin address of a node that answers.
//!
//! A Service of Kubernetes leads either to the pods that are ready, or to all, also to those on a
//! lost machine. During a failure no node may be ready, and that is when the dashboard is needed.
//! The proxy passes bytes on unchanged, so the nodes check the tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use admin_core::routes;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use futures_util::future::join_all;
use tokio::io::{AsyncWriteExt, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::client::Server;
use crate::terminal::note;

/// Time between two checks of the nodes, and between two lookups of their names.
const PERIOD: Duration = Duration::from_secs(1);
/// Maximum time for a check, and for a node to accept a connection.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Failed checks in a row after which the connections of a node are closed, so that pages connect again.
const FAILURES_MAX: u8 = 3;
/// Maximum number of connections; further ones wait until one ends.
const CONNECTIONS_MAX: usize = 1_024;
/// For how long a stopping proxy serves, until its Service has noticed the stop.
const STOP_DELAY: Duration = Duration::from_secs(5);

const NO_NODE: &str = "HTTP/1.1 503 Service Unavailable\r\ncontent-type: text/plain; charset=utf-8\r\nconnection: close\r\n\r\n\
    No node of Dunlin answers. Check their pods and their logs.\n";

#[derive(Debug, Args)]
pub struct Options {
    /// Address for browsers and tools.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// Admin addresses of the nodes. One name can have the addresses of several.
    #[arg(value_name = "HOST:PORT", required = true)]
    nodes: Vec<dunlin_config::HostPort>,
}

/// The result of the last check of a node. The best is the smallest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Ready,
    /// It answers, but it starts, stops, or lacks the bus or a leader.
    Unready,
    /// The number of checks in a row without an answer.
    Silent(u8),
}

type Nodes = BTreeMap<SocketAddr, Health>;

pub fn run(options: &Options) -> Result<(), Failure> {
    super::runtime()?.block_on(async {
        let failed =
            |error| Exit::Io.because(format!("could not listen on {}: {error}", options.listen));
        let mut terminate = crate::signals::handle(SignalKind::terminate())?;
        let (addresses, nodes) = (watch::Sender::default(), watch::Sender::default());
        let serve = async {
            // An open port counts as ready.
            let _ = timeout(
                STOP_DELAY,
                nodes
                    .subscribe()
                    .wait_for(|nodes: &Nodes| !nodes.is_empty()),
            )
            .await;
            let listener = TcpListener::bind(options.listen).await.map_err(failed)?;
            accept(listener, nodes.subscribe()).await
        };
        let stop = async {
            terminate.recv().await;
            sleep(STOP_DELAY).await;
        };
        tokio::select! {
            failure = serve => failure,
            () = look_up(&options.nodes, &addresses) => Ok(()),
            () = check(addresses.subscribe(), &nodes) => Ok(()),
            () = stop => Ok(()),
        }
    })
}

/// Never returns. A name keeps its addresses while lookups fail, because DNS can be on the lost machine.
async fn look_up(
    names: &[dunlin_config::HostPort],
    addresses: &watch::Sender<BTreeSet<SocketAddr>>,
) {
    let mut known = vec![Vec::new(); names.len()];
    let mut is_failing = vec![false; names.len()];
    loop {
        for (place, name) in names.iter().enumerate() {
            let found = lookup_host(name.to_string()).await;
            let has_failed = std::mem::replace(&mut is_failing[place], found.is_err());
            match found {
                Ok(found) => known[place] = found.collect(),
                Err(_) if has_failed => {}
                Err(error) => note(format_args!("could not look up {name}: {error}")),
            }
        }
        addresses.send_replace(known.iter().flatten().copied().collect());
        sleep(PERIOD).await;
    }
}

/// Never returns.
async fn check(addresses: watch::Receiver<BTreeSet<SocketAddr>>, nodes: &watch::Sender<Nodes>) {
    loop {
        let addresses = addresses.borrow().clone();
        let checks = addresses.into_iter().map(async |address| {
            let is_ready = timeout(NODE_TIMEOUT, is_ready(address)).await;
            let health = match (is_ready.ok().flatten(), nodes.borrow().get(&address)) {
                (Some(true), _) => Health::Ready,
                (Some(false), _) => Health::Unready,
                (None, Some(Health::Silent(failures))) => {
                    Health::Silent(FAILURES_MAX.min(failures + 1))
                }
                (None, _) => Health::Silent(1),
            };
            (address, health)
        });
        let checked = join_all(checks).await;
        nodes.send_replace(checked.into_iter().collect());
        sleep(PERIOD).await;
    }
}

/// `None`: the node does not answer.
async fn is_ready(address: SocketAddr) -> Option<bool> {
    let server: Server = address.to_string().parse().ok()?;
    let answer = server
        .connect()
        .await
        .ok()?
        .get(routes::READY.path())
        .await
        .ok()?;
    Some(answer.status().is_success())
}

/// Never returns.
async fn accept(listener: TcpListener, nodes: watch::Receiver<Nodes>) -> Result<(), Failure> {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => drop(connections.spawn(pass_on(client, nodes.clone()))),
                Err(error) => {
                    note(format_args!("could not accept a connection: {error}"));
                    sleep(PERIOD).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Tries the best node first. Among equals, the order is always the same, so a page stays with one node.
async fn pass_on(mut client: TcpStream, mut nodes: watch::Receiver<Nodes>) {
    let mut candidates = Vec::from_iter(nodes.borrow().clone());
    candidates.retain(|(_, health)| *health < Health::Silent(FAILURES_MAX));
    candidates.sort_by_key(|(_, health)| *health);
    for (address, _) in candidates {
        let Ok(Ok(mut node)) = timeout(NODE_TIMEOUT, TcpStream::connect(address)).await else {
            continue;
        };
        // Without this option, answers only arrive later.
        let _ = client.set_nodelay(true).and(node.set_nodelay(true));
        let is_gone = |nodes: &Nodes| {
            nodes
                .get(&address)
                .is_none_or(|health| *health >= Health::Silent(FAILURES_MAX))
        };
        tokio::select! {
            _ = copy_bidirectional(&mut client, &mut node) => {}
            _ = nodes.wait_for(is_gone) => {}
        }
        return;
    }
    // Clients ignore an answer that precedes their request. Closing with unread bytes would reset the
    // connection, and hide the answer too.
    let refuse = async {
        client.readable().await?;
        client.write_all(NO_NODE.as_bytes()).await?;
        client.shutdown().await?;
        copy(&mut client, &mut sink()).await
    };
    let _ = timeout(NODE_TIMEOUT, refuse).await;
}
