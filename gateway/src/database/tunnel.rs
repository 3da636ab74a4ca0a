//! The Unix socket between sqlx and a server. It may have no permissions: the kernel names the
//! process of each peer, and any other than this one is closed before a byte is read or sent.
//!
//! sqlx receives a failure as an error message in the server's protocol.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use runtime::system::SocketFolder;
use tokio::io::{AsyncWriteExt, copy, sink, split};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::route::Route;
use super::{mysql, postgres};

/// Longest time to connect and negotiate. The table of apps waits longer, so it learns the cause.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// The pause after `accept` has failed, as it does without free file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) enum Protocol {
    Postgres,
    /// With the password.
    MySql(Vec<u8>),
}

/// Accepts connections until it is dropped.
#[derive(Debug)]
pub(super) struct Tunnel {
    folder: SocketFolder,
    task: JoinHandle<()>,
}

impl Tunnel {
    /// `name` is that of the socket in its folder.
    pub(super) fn start(route: Route, protocol: Protocol, name: &str) -> io::Result<Self> {
        let failed = |error| {
            io::Error::other(format!(
                "TLS to a database needs a Unix socket within the process, which cannot be opened: {error}"
            ))
        };
        let folder = SocketFolder::new().map_err(failed)?;
        let listener = UnixListener::bind(folder.path().join(name)).map_err(failed)?;
        let task = tokio::spawn(accept(listener, Arc::new((route, protocol))));
        Ok(Self { folder, task })
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(listener: UnixListener, way: Arc<(Route, Protocol)>) {
    loop {
        match listener.accept().await {
            Ok((driver, _)) if is_this_process(&driver) => {
                let way = Arc::clone(&way);
                tokio::spawn(async move { serve(driver, &way.0, &way.1).await });
            }
            Ok(_) => {}
            Err(_) => sleep(PAUSE).await,
        }
    }
}

fn is_this_process(peer: &UnixStream) -> bool {
    let own = rustix::process::getpid().as_raw_nonzero().get();
    peer.peer_cred().is_ok_and(|peer| peer.pid() == Some(own))
}

async fn serve(mut driver: UnixStream, route: &Route, protocol: &Protocol) {
    let begun = timeout(CONNECT_TIMEOUT, async {
        match protocol {
            Protocol::Postgres => postgres::begin(&mut driver, route).await,
            Protocol::MySql(password) => mysql::begin(&mut driver, route, password).await,
        }
    });
    let why = match begun.await {
        Ok(Ok(server)) => {
            let (mut from_server, mut to_server) = split(server);
            let (mut from_driver, mut to_driver) = driver.split();
            // The first end closes both, so a frozen server cannot keep the task.
            tokio::select! {
                _ = copy(&mut from_driver, &mut to_server) => {}
                _ = copy(&mut from_server, &mut to_driver) => {}
            }
            return;
        }
        Ok(Err(error)) => explain(&error),
        Err(_) => format!(
            "{} does not answer; check the address, the firewall and the kind of server",
            route.place
        ),
    };
    let message = match protocol {
        Protocol::Postgres => postgres::error(&why),
        Protocol::MySql(_) => mysql::error(&why),
    };
    if driver.write_all(&message).await.is_ok() {
        // If the socket closed now, sqlx could fail to write, and never read the message.
        let _ = timeout(CONNECT_TIMEOUT, copy(&mut driver, &mut sink())).await;
    }
}

fn explain(error: &io::Error) -> String {
    runtime::outgoing::explain(error).unwrap_or_else(|| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            "the server has closed the connection before the login".into()
        }
        _ => error.to_string(),
    })
}
