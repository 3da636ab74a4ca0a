//! The socket at which clients connect.

use std::fs::{self, Permissions};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener};

use crate::error::Error;

/// Connections that can wait in the kernel to be accepted.
const BACKLOG: u32 = 4_096;
/// File descriptors that stay free for the log on disk and the admin address.
const SPARE_FILES: u64 = 8;

/// A bound address. Until [`listen`](Self::listen), the kernel refuses TCP connections, so that
/// clients can try another gateway at once.
pub(crate) enum BoundSocket {
    Tcp(TcpSocket, SocketAddr),
    Unix(UnixListener),
}

pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl BoundSocket {
    pub(crate) fn tcp(address: SocketAddr) -> Result<Self, Error> {
        let bind = || -> io::Result<Self> {
            let socket = match address {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            // Otherwise a restarted server could not bind its address for a minute.
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            let address = socket.local_addr()?;
            Ok(Self::Tcp(socket, address))
        };
        bind().map_err(|error| Error::Listen { address, error })
    }

    /// Replaces the socket of a process that has ended.
    pub(crate) fn unix(path: &Path) -> Result<Self, Error> {
        let bind = || -> io::Result<Self> {
            let is_dead = std::os::unix::net::UnixStream::connect(path)
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
            if is_dead && fs::metadata(path)?.file_type().is_socket() {
                fs::remove_file(path)?;
            }
            let listener = UnixListener::bind(path)?;
            // The proxy runs as another user.
            fs::set_permissions(path, Permissions::from_mode(0o666))?;
            Ok(Self::Unix(listener))
        };
        bind()
            .map_err(|error| Error::Socket(path.into(), runtime::permissions::explain(path, error)))
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(_, address) => Some(*address),
            Self::Unix(_) => None,
        }
    }

    /// Makes connections wait in the kernel until [`listen`](Self::listen).
    pub(crate) fn queue_connections(&self) -> Result<(), Error> {
        let Self::Tcp(socket, address) = self else {
            return Ok(());
        };
        rustix::net::listen(socket, BACKLOG as i32).map_err(|error| Error::Listen {
            address: *address,
            error: error.into(),
        })
    }

    pub(crate) fn listen(self) -> Result<Listener, Error> {
        match self {
            Self::Tcp(socket, address) => socket
                .listen(BACKLOG)
                .map(Listener::Tcp)
                .map_err(|error| Error::Listen { address, error }),
            Self::Unix(listener) => Ok(Listener::Unix(listener)),
        }
    }
}

impl Listener {
    /// Closes a connection that has taken one of the last file descriptors.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, IpAddr)> {
        let (stream, peer) = self.accept_any().await?;
        // The kernel gives out the lowest free number, so all below it are in use.
        let used = stream.as_raw_fd() as u64;
        match getrlimit(Resource::Nofile).current {
            Some(limit) if used + SPARE_FILES >= limit => Err(io::Error::other(format!(
                "the process has reached its limit of {limit} open files"
            ))),
            _ => Ok((stream, peer)),
        }
    }

    async fn accept_any(&self) -> io::Result<(TcpStream, IpAddr)> {
        match self {
            Self::Tcp(listener) => listener
                .accept()
                .await
                .map(|(stream, peer)| (stream, peer.ip())),
            Self::Unix(listener) => {
                // The standard library does not check the type of a socket.
                let socket = OwnedFd::from(listener.accept().await?.0.into_std()?);
                Ok((
                    TcpStream::from_std(socket.into())?,
                    Ipv4Addr::LOCALHOST.into(),
                ))
            }
        }
    }
}
