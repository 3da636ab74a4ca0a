//! Shell: the threads that do TLS handshakes.
//!
//! A handshake costs as much as 10 to 50 deliveries, and after an outage all clients need one at
//! once. All publications pass the server's thread, and a worker would put a signature between any
//! two slices of a fan-out. So handshakes have threads of their own.
//!
//! New connections wait for a turn, in the order of their arrival. The turn ends when the
//! handshake first waits for the client. So a silent client blocks no other, and a handshake that
//! has begun does not wait behind thousands of new ones.
//!
//! Gateways share no session tickets, because a resumed handshake of TLS 1.3 still exchanges keys.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::bridge::LINGER;
use crate::load::Load;
use crate::tls::{self, Tls};

/// Turns for each thread: enough to keep it busy while the server's thread does other work.
const TURNS: usize = 8;
/// Most bytes of a client's unfinished message that the library keeps.
const HELD_BYTES_MAX: usize = 64 * 1_024;

/// Does the handshakes of one server. The threads end when it is dropped.
pub(super) struct Handshakes {
    tls: Tls,
    turns: Arc<Semaphore>,
    /// `None`: only while it is dropped.
    runtime: Option<Runtime>,
}

impl Handshakes {
    /// Starts one thread for every two workers, so that deliveries keep half of the cores.
    pub(super) fn start(tls: Tls, workers: usize) -> io::Result<Self> {
        let threads = (workers / 2).max(1);
        // Sockets stay registered with the server's runtime, which reads their requests.
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("handshakes")
            .enable_time()
            .build()?;
        Ok(Self {
            tls,
            turns: Arc::new(Semaphore::new(threads * TURNS)),
            runtime: Some(runtime),
        })
    }

    /// `None`: the handshake has failed, or no request follows it.
    pub(super) async fn accept(&self, stream: TcpStream, load: &Arc<Load>) -> Option<tls::Stream> {
        // A full server closes idle connections, but this one waits for the server.
        let waiting = load.work();
        let mut turn = Arc::clone(&self.turns).acquire_owned().await.ok();
        drop(waiting);
        let (tls, load) = (self.tls.clone(), Arc::clone(load));
        // An ordinary handshake must stay small, or it would be closed with the largest connections.
        let (mut received, mut held) = (0, None);
        let count = move |socket: &TcpStream| {
            received += rustix::io::ioctl_fionread(socket).unwrap_or_default() as usize;
            held.replace(load.charge(received.next_power_of_two().min(HELD_BYTES_MAX)));
        };
        let handshake = async move {
            let mut accepting = pin!(tls.accept(stream, count));
            let accepted = poll_fn(|cx| {
                let _turn = turn.take();
                accepting.as_mut().poll(cx)
            });
            let mut stream = accepted.await?;
            if stream.get_ref().1.alpn_protocol() == Some(tls::ACME) {
                let _ = timeout(LINGER, stream.shutdown()).await;
                return None;
            }
            Some(stream)
        };
        // Ends the handshake if the server closes this connection.
        let mut task = JoinSet::new();
        task.spawn_on(handshake, self.runtime.as_ref()?.handle());
        task.join_next().await?.ok()?
    }
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        // A task must not wait for the threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
