//! Shell: the socket of an HTTP connection. It counts reads and blocked output for the connection's
//! [`Load`], and reads only the heads of clients' requests while the [budget](crate::budget) is exceeded.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::load::{Charge, Load};

/// What the libraries for HTTP and TLS have copied when the socket is full.
const BLOCKED_BYTES: usize = 80 * 1_024;

pub(super) struct CountingStream<S> {
    pub(super) stream: S,
    load: Arc<Load>,
    blocked: Option<Charge>,
    room: Option<BoxFuture<'static, ()>>,
}

impl<S> CountingStream<S> {
    pub(super) fn new(stream: S, load: &Arc<Load>) -> Self {
        Self {
            stream,
            load: Arc::clone(load),
            blocked: None,
            room: None,
        }
    }

    fn note_blocked<T>(&mut self, result: &Poll<T>) {
        if result.is_pending() && self.blocked.is_none() {
            self.blocked = Some(self.load.charge(BLOCKED_BYTES));
        }
    }

    fn count_write(&mut self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.note_blocked(&result);
        result.map_ok(|bytes| {
            self.load.written(bytes);
            bytes
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The idle size of a connection includes a head.
        let more = if self.load.is_idle() { 0 } else { usize::MAX };
        if !self.load.budget().pressure().admits_input(more) && !self.load.serves_backend() {
            let load = Arc::clone(&self.load);
            let room = || {
                async move {
                    let _not_idle = load.work();
                    load.budget().room().await;
                }
                .boxed()
            };
            ready!(self.room.get_or_insert_with(room).poll_unpin(cx));
        }
        self.room = None;
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        if buf.filled().len() > before {
            self.load.read();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountingStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.count_write(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.count_write(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        self.blocked.take_if(|_| result.is_ready());
        self.note_blocked(&result);
        result
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::budget::Budget;

    #[tokio::test]
    async fn a_connection_that_waits_for_memory_is_not_idle() {
        let budget = Budget::of(1_000);
        let load = Load::new(Arc::default(), budget.clone());
        let mut stream = CountingStream::new(&b"request"[..], &load);
        let others = budget.part(2_000);
        assert!(stream.read_u8().now_or_never().is_none());
        assert_eq!(load.waits_for_client_since(), None);
        drop(others);
        assert_eq!(stream.read_u8().await.unwrap(), b'r');
        assert!(load.waits_for_client_since().is_some());
    }
}
