//! Finds the other servers that a process can reach, and listens at each of them.
//!
//! A configured URL may be one server, a name with several addresses, or a load balancer. Servers
//! are therefore told apart by the id in their greeting, and the bus switches to the very
//! connection that has listened.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use async_nats::ServerAddr;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::NatsBus;
use super::connection::{CONNECT_TIMEOUT, Connection, Connector};
use crate::OtherServer;
use proto::split::LISTEN;

/// Fewest connections of a search, because a load balancer may send some to the same server.
const CONNECTIONS_MIN: usize = 3;
/// Most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 8;
/// Most messages that are kept from one server.
const MESSAGES_MAX: usize = 4_096;

/// The servers other than the one with the id `current`, and their messages on a subject.
pub(super) async fn search(
    bus: Weak<NatsBus>,
    connector: Arc<Connector>,
    current: String,
    subject: String,
) -> Vec<OtherServer> {
    let mut ids = BTreeSet::from([current]);
    let mut others = connect_to_all(&connector).await;
    others.retain(|(_, connection)| ids.insert(connection.server_id()));
    // All at the same time, so that the results can be compared.
    let payloads = join_all(
        others
            .iter()
            .map(|(_, client)| listen(client, subject.clone())),
    )
    .await;
    let server = |((address, connection), payloads)| {
        let bus = Weak::clone(&bus);
        OtherServer {
            address,
            payloads,
            switch: Box::new(move || {
                if let Some(bus) = bus.upgrade() {
                    bus.switch(connection);
                }
            }),
        }
    };
    others.into_iter().zip(payloads).map(server).collect()
}

async fn connect_to_all(connector: &Connector) -> Vec<(String, Connection)> {
    let targets = join_all(connector.addresses.iter().map(targets)).await;
    let targets = targets.concat();
    let repeated = targets.iter().cycle();
    let repeated = repeated.take(targets.len().max(CONNECTIONS_MIN));
    let attempts: Vec<_> = repeated
        .map(|(server, skip)| connect(connector, server, *skip))
        .collect();
    join_all(attempts).await.into_iter().flatten().collect()
}

/// One entry for each address of a server's name: the number of addresses before it.
async fn targets(server: &ServerAddr) -> Vec<(ServerAddr, usize)> {
    let count = match timeout(CONNECT_TIMEOUT, server.socket_addrs()).await {
        Ok(Ok(addresses)) => addresses.count().min(ADDRESSES_MAX),
        Ok(Err(_)) | Err(_) => 0,
    };
    (0..count).map(|skip| (server.clone(), skip)).collect()
}

async fn connect(
    connector: &Connector,
    server: &ServerAddr,
    skip: usize,
) -> Option<(String, Connection)> {
    let address = format!("{}:{}", server.host(), server.port());
    // Enough for the next address of a name, if the first one does not answer.
    let connected = timeout(CONNECT_TIMEOUT * 5 / 4, connector.other(server, skip)).await;
    match connected.unwrap_or_else(|_| Err("timed out".into())) {
        Ok(connection) => Some((address, connection)),
        Err(error) => {
            tracing::debug!(server = address, error, "the search skips a NATS server");
            None
        }
    }
}

async fn listen(connection: &Connection, subject: String) -> Vec<Bytes> {
    let Ok(subscriber) = connection.client.subscribe(subject).await else {
        return Vec::new();
    };
    let messages = subscriber.take_until(sleep(LISTEN)).take(MESSAGES_MAX);
    messages.map(|message| message.payload).collect().await
}
