//! Shell: builds long answers within the [account of work](crate::core::work), without stalling the
//! thread that serves other requests.

use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use proto::id::AppId;
use tokio::sync::mpsc;

use crate::budget;
use crate::core::work::Party;
use crate::work::{NoRoom, Reservation, SharedLedger};

/// Most bytes of a page that an owner sends.
const PAGE_BYTES_MAX: usize = 512 * 1_024;
/// An answer is in memory as values, and as text that grows by doubling.
const COPIES: usize = 3;
/// From this size on, encoding and parsing leave the thread, and a response is sent in parts.
const LARGE_BYTES: usize = 128 * 1_024;
/// How long a part of a response may wait for its reader.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// The room for one answer, which grows page by page.
#[derive(Debug)]
pub(crate) struct AnswerRoom {
    reservation: Reservation,
    /// The bytes of the pages so far.
    bytes: usize,
}

impl AnswerRoom {
    pub(crate) fn new(answers: &SharedLedger, app: &AppId, party: Party) -> Self {
        Self {
            reservation: answers.reservation(app, party),
            bytes: 0,
        }
    }

    /// Waits for the room to ask an owner for a page. [`Self::add`] follows with its size.
    pub(crate) async fn reserve_page(&mut self) -> Result<(), NoRoom> {
        reserve_page(&mut self.reservation).await
    }

    /// Counts what has arrived.
    pub(crate) async fn add(&mut self, bytes: usize) -> Result<(), NoRoom> {
        self.reservation.shrink_to(COPIES * self.bytes);
        self.bytes += bytes;
        self.reservation.grow(COPIES * bytes).await
    }

    /// Encodes the answer. That of a backend keeps its room until it is written. That of a client counts
    /// for its connection instead, so a client that does not read cannot keep this room from others.
    pub(crate) async fn encode<T: AsRef<[u8]> + Send + 'static>(
        mut self,
        encode: impl FnOnce() -> T + Send + 'static,
    ) -> Bytes {
        let encoded = compute(self.bytes, encode).await;
        if self.reservation.party() == Party::Clients {
            return Bytes::from_owner(encoded);
        }
        self.reservation.finish(encoded.as_ref().len());
        budget::counted_by(encoded, self.reservation)
    }
}

/// Waits for the room for one page.
pub(crate) async fn reserve_page(reservation: &mut Reservation) -> Result<(), NoRoom> {
    reservation.grow(PAGE_BYTES_MAX).await
}

/// Whether work on this many bytes would delay other requests.
pub(crate) fn is_large(bytes: usize) -> bool {
    bytes >= LARGE_BYTES
}

/// Runs work on this many bytes: on another thread, if it takes long.
pub(crate) async fn compute<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if !is_large(bytes) {
        return work();
    }
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// A response with JSON.
pub(crate) fn json(body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Takes a response piece by piece, as fast as its reader does.
#[derive(Debug)]
pub(crate) struct AnswerSink {
    buffer: Vec<u8>,
    removes_line_breaks: bool,
    /// With whether it is the last. `None`: the reader has left.
    parts: Option<mpsc::Sender<(Bytes, bool)>>,
}

impl AnswerSink {
    /// The response that a task writes. A short one is sent as a whole. The task goes on if the reader
    /// leaves, so that a backend which ignores a long response loses no publish.
    pub(crate) async fn respond<F: Future<Output = Self> + Send + 'static>(
        write: impl FnOnce(Self) -> F,
    ) -> Response {
        let (parts, mut received) = mpsc::channel(1);
        let written = write(Self {
            buffer: Vec::new(),
            removes_line_breaks: false,
            parts: Some(parts),
        });
        tokio::spawn(async move {
            let mut sink = written.await;
            let last = std::mem::take(&mut sink.buffer);
            sink.send(last.into(), true).await;
        });
        let first = match received.recv().await {
            Some((whole, true)) => return json(whole),
            first => first,
        };
        // Without its last part, the response breaks off instead of looking complete.
        let rest = stream::unfold(Some(received), async |received| {
            let mut received = received?;
            let part = received.recv().await;
            let goes_on = matches!(part, Some((_, false)));
            Some((part, goes_on.then_some(received)))
        });
        let parts = stream::iter([first])
            .chain(rest)
            .map(|part| Ok::<_, std::io::Error>(part.ok_or(std::io::ErrorKind::TimedOut)?.0));
        json(Body::from_stream(parts))
    }

    /// Whether anything that is written can still be read.
    pub(crate) fn has_reader(&self) -> bool {
        self.parts.as_ref().is_some_and(|parts| !parts.is_closed())
    }

    /// For a response in which each JSON that is [written](Self::write) must stay in one line.
    pub(crate) fn remove_line_breaks(&mut self) {
        self.removes_line_breaks = true;
    }

    /// Adds a short text.
    pub(crate) fn push(&mut self, text: &str) {
        self.buffer.extend_from_slice(text.as_bytes());
    }

    /// Sends the short texts so far, if they have become many.
    pub(crate) async fn send_if_large(&mut self) {
        if is_large(self.buffer.len()) {
            let part = std::mem::take(&mut self.buffer);
            self.send(part.into(), false).await;
            tokio::task::yield_now().await;
        }
    }

    /// Adds bytes of any length, and lets other tasks run.
    pub(crate) async fn write(&mut self, mut bytes: Bytes) {
        if self.removes_line_breaks && (bytes.contains(&b'\n') || bytes.contains(&b'\r')) {
            let without_breaks = move || {
                bytes
                    .iter()
                    .copied()
                    .filter(|byte| !b"\n\r".contains(byte))
                    .collect()
            };
            bytes = compute(usize::MAX, without_breaks).await;
        }
        if self.buffer.len() + bytes.len() < LARGE_BYTES {
            self.buffer.extend_from_slice(&bytes);
            return tokio::task::coop::consume_budget().await;
        }
        for part in [std::mem::take(&mut self.buffer).into(), bytes] {
            self.send(part, false).await;
        }
        tokio::task::yield_now().await;
    }

    async fn send(&mut self, part: Bytes, is_last: bool) {
        if let Some(parts) = &self.parts
            && parts
                .send_timeout((part, is_last), WRITE_TIMEOUT)
                .await
                .is_err()
        {
            self.parts = None;
        }
    }
}
