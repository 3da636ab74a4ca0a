//! Failures of a whole gateway.

use std::net::SocketAddr;

use proto::subject::Subject;

use crate::tls;

/// Why a gateway did not start, or stopped before its shutdown.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address is in use, or does not belong to this machine.
    #[error(
        "could not listen on {address}: {error}; {}choose another address with --listen",
        privilege(address, error)
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        error: std::io::Error,
    },
    /// The Unix socket cannot be created.
    #[error("could not listen on {0:?}: {1}; choose another path with SOCKET")]
    Socket(std::path::PathBuf, std::io::Error),
    /// The certificate is not usable.
    #[error("the certificate for clients cannot be used; see --tls-cert and --tls-key")]
    Tls(#[from] tls::Error),
    /// No certificate can be ordered.
    #[error(transparent)]
    Acme(#[from] tls::acme::Error),
    /// The gateway could not subscribe on the bus.
    #[error("could not subscribe to {subject} on the bus: {error}")]
    Subscribe {
        /// The subject.
        subject: Subject,
        /// The error of the bus.
        error: runtime::Error,
    },
    /// The thread of a worker could not be started.
    #[error("could not start a worker thread: {0}")]
    Thread(std::io::Error),
    /// Another process with the same id started later.
    #[error("another process has become gateway {0}, after this one; give each its own --name")]
    Superseded(proto::id::GatewayId),
    /// The nodes are not the cluster that this gateway knows.
    #[error("{0}, so this gateway has to start again")]
    ClusterReplaced(gateway_core::edge::ClusterChange),
    /// The thread of a worker panicked: a bug. Its connections are lost, so the gateway
    /// ends.
    #[error("a worker thread panicked; please report it")]
    WorkerPanicked,
    /// A task panicked: a bug.
    #[error("a task of the gateway panicked: {0}")]
    Panicked(tokio::task::JoinError),
}

/// How to get a port that only root may use.
fn privilege(address: &SocketAddr, error: &std::io::Error) -> &'static str {
    if address.port() < 1_024 && error.kind() == std::io::ErrorKind::PermissionDenied {
        "allow ports below 1024 with `sudo setcap cap_net_bind_service=+ep PROGRAM` or systemd's AmbientCapabilities=CAP_NET_BIND_SERVICE, or "
    } else {
        ""
    }
}
