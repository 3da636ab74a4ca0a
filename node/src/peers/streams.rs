//! A stream between an owner and a standby that stays open. It carries frames in both
//! directions, each after its length in four bytes, big-endian.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use quinn::{ReadExactError, RecvStream, SendStream};
use serde::Serialize;
use tokio::time::Instant;

use crate::core::wire;

/// The first byte of such a stream. A call begins with the version of the protocol instead.
pub(crate) const TAG: u8 = b'w';
/// Most bytes of a frame. The publish tables of a shard are sent as one piece.
const FRAME_BYTES_MAX: usize = 64 * 1_024 * 1_024;

/// One end of the stream.
pub(crate) struct Stream {
    pub(crate) send: SendStream,
    pub(crate) receive: RecvStream,
}

/// If the other end accepts no data for this long, the stream counts as broken, like one
/// that is silent for as long.
const STUCK: Duration = Duration::from_secs(3);

/// A buffer that has grown beyond this is freed after its use.
const KEPT_BYTES_MAX: usize = 64 * 1_024;

/// Writes frames in order, and never waits.
pub(crate) struct Writer {
    send: SendStream,
    frames: Vec<u8>,
    /// How many of these bytes the stream has taken.
    written: usize,
    /// Since when it has taken none.
    full_since: Option<Instant>,
    is_broken: bool,
}

impl Writer {
    pub(crate) fn new(send: SendStream) -> Self {
        Self {
            send,
            frames: Vec::new(),
            written: 0,
            full_since: None,
            is_broken: false,
        }
    }

    /// Adds a frame for the next [`Self::write`]. `false`: the stream has broken, or does not keep up.
    pub(crate) fn push(&mut self, value: &impl Serialize) -> bool {
        let is_stuck = self
            .full_since
            .is_some_and(|since| since.elapsed() >= STUCK);
        if self.is_broken || is_stuck || self.frames.len() - self.written > FRAME_BYTES_MAX {
            return false;
        }
        let start = self.frames.len();
        self.frames.extend([0; 4]);
        wire::append(&mut self.frames, value);
        let length = (self.frames.len() - start - 4) as u32;
        self.frames[start..start + 4].copy_from_slice(&length.to_be_bytes());
        true
    }

    /// Writes as much as the stream takes.
    pub(crate) fn write(&mut self, task: &mut Context<'_>) {
        while !self.is_broken && !self.frames.is_empty() {
            match Pin::new(&mut self.send).poll_write(task, &self.frames[self.written..]) {
                Poll::Ready(Ok(bytes)) => {
                    (self.written, self.full_since) = (self.written + bytes, None)
                }
                Poll::Ready(Err(_)) => self.is_broken = true,
                Poll::Pending => {
                    self.full_since.get_or_insert_with(Instant::now);
                    return;
                }
            }
            // From the half on, so that each byte is moved once on average.
            if self.written >= self.frames.len() / 2 {
                self.frames.drain(..std::mem::take(&mut self.written));
                self.frames
                    .shrink_to(KEPT_BYTES_MAX.max(2 * self.frames.len()));
            }
        }
    }
}

/// Reads frames into one buffer.
pub(crate) struct Reader {
    receive: RecvStream,
    frame: Vec<u8>,
}

impl Reader {
    pub(crate) fn new(receive: RecvStream) -> Self {
        Self {
            receive,
            frame: Vec::new(),
        }
    }

    /// Reads the next frame.
    ///
    /// # Errors
    /// Why there is none, for the log.
    pub(crate) async fn next(&mut self) -> Result<&[u8], String> {
        let broken = |error: ReadExactError| error.to_string();
        self.frame.clear();
        self.frame.shrink_to(KEPT_BYTES_MAX);
        let mut length = [0; 4];
        self.receive.read_exact(&mut length).await.map_err(broken)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(format!("a frame of {length} bytes is too long"));
        }
        self.frame.resize(length, 0);
        self.receive
            .read_exact(&mut self.frame)
            .await
            .map_err(broken)?;
        Ok(&self.frame)
    }
}
