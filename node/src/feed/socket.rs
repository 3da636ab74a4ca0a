//! The socket to a Redis or a sentinel.
//!
//! The kernel of a stalled Redis still acknowledges packets, and a dead machine does not. So
//! TCP finds the dead, and a command may wait much longer for its reply.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use super::address::{Place, Server};

/// Time without an acknowledgement after which the machine of Redis counts as gone.
const UNREACHABLE: Duration = Duration::from_secs(15);
/// Time between two keepalive probes.
const PROBE: Duration = Duration::from_secs(5);
/// Shorter than the limit for opening a link, so that the message can speak of TLS.
const HANDSHAKE: Duration = Duration::from_secs(4);

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

pub(super) async fn connect(server: &Server) -> io::Result<Box<dyn Socket>> {
    let (host, socket): (&str, Box<dyn Socket>) = match &server.place {
        Place::Tcp(host, port) => (host, Box::new(tcp(host, *port).await?)),
        Place::Unix(path) => ("localhost", Box::new(UnixStream::connect(path).await?)),
    };
    Ok(match &server.tls {
        Some(tls) => Box::new(tls.connect_within(HANDSHAKE, host, socket).await?),
        None => socket,
    })
}

async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let socket = TcpStream::connect((host, port)).await?;
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, PROBE)?;
    sockopt::set_tcp_keepintvl(&socket, PROBE)?;
    sockopt::set_tcp_keepcnt(&socket, (UNREACHABLE.as_secs() / PROBE.as_secs()) as u32)?;
    runtime::system::set_user_timeout(&socket, UNREACHABLE)?;
    Ok(socket)
}
