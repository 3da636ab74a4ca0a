//! The runtime of `quinn`: Tokio, but at the tick of a quiet process the tasks of QUIC run last.
//!
//! Several tasks send a beat to the same node at the common tick. Tokio runs a task that was just
//! woken next, so each beat would leave in a packet of its own, and wake the other node again.
//! A pause of a millisecond lets them share a packet. A process with traffic or trouble never pauses.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use futures_util::future::BoxFuture;
use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};
use runtime::ticks;

#[derive(Debug)]
pub(super) struct Runtime;

impl quinn::Runtime for Runtime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(run_last(task));
    }

    fn wrap_udp_socket(
        &self,
        socket: std::net::UdpSocket,
    ) -> std::io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

async fn run_last(mut task: BoxFuture<'static, ()>) {
    while !step(&mut task).await {
        ticks::after_tick().await;
    }
}

/// Polls a task once. Returns `true` if it has ended, and otherwise `false` when it is woken.
async fn step(task: &mut BoxFuture<'static, ()>) -> bool {
    let mut is_polled = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_polled, true) {
            return Poll::Ready(false);
        }
        task.as_mut().poll(context).map(|()| true)
    })
    .await
}
