//! The bytes that many clients receive for one publication.
//!
//! A protocol provides them plain. They are compressed when the first WebSocket with compression
//! needs them, or put into a chunk for the first stream of HTTP/1.1. All workers share the result.

use std::sync::OnceLock;

use bytes::Bytes;

use crate::chunk;
use crate::websocket::Deflater;

/// What happens to shared bytes on their way to one client.
#[derive(Debug)]
pub(crate) enum Coding<'a> {
    Plain,
    /// A WebSocket with compression.
    Deflate(&'a mut Deflater),
    /// A stream of HTTP/1.1.
    Chunks,
}

/// Bytes for the socket, with their framing.
#[derive(Debug, Clone)]
pub struct SharedFrame {
    plain: Bytes,
    /// `None`: all clients receive the plain bytes. Boxed, because a broadcast has room for the
    /// frames of all encodings.
    compressed: OnceLock<Option<Box<Bytes>>>,
    chunk: OnceLock<Box<Bytes>>,
}

impl<T: Into<Bytes>> From<T> for SharedFrame {
    fn from(plain: T) -> Self {
        Self {
            plain: plain.into(),
            compressed: OnceLock::new(),
            chunk: OnceLock::new(),
        }
    }
}

impl SharedFrame {
    /// The bytes without compression or chunk.
    pub fn plain(&self) -> &Bytes {
        &self.plain
    }

    /// The bytes for one client, and how many bytes compression has saved.
    #[inline]
    pub(crate) fn for_client(&self, coding: Coding<'_>) -> (&Bytes, u64) {
        match coding {
            Coding::Plain => (&self.plain, 0),
            Coding::Deflate(deflater) => {
                let compress = || deflater.compress(&self.plain).map(Box::new);
                let compressed = self.compressed.get_or_init(compress).as_deref();
                let bytes = compressed.unwrap_or(&self.plain);
                (bytes, (self.plain.len() - bytes.len()) as u64)
            }
            Coding::Chunks => {
                let encode = || Box::new(chunk::encode(&self.plain));
                (self.chunk.get_or_init(encode), 0)
            }
        }
    }

    /// Turns compression off for these bytes.
    pub(crate) fn keep_plain(&mut self) {
        self.compressed = OnceLock::from(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::websocket::text_frame;

    #[test]
    fn second_worker_uses_the_result_of_the_first() {
        let frame = SharedFrame::from(text_frame(&"x".repeat(2_000)));
        assert_eq!(frame.for_client(Coding::Plain), (frame.plain(), 0));
        assert!(frame.compressed.get().is_none(), "no client has needed it");
        let (first, saved) = frame.for_client(Coding::Deflate(&mut Deflater::default()));
        let (second, _) = frame.for_client(Coding::Deflate(&mut Deflater::default()));
        assert!(saved > 1_900, "{saved}");
        assert_eq!(first.as_ptr(), second.as_ptr());
    }

    #[test]
    fn all_streams_share_one_chunk() {
        let mut frame = SharedFrame::from("data: x\n\n");
        frame.keep_plain();
        let [(first, _), (second, _)] = [(); 2].map(|()| frame.for_client(Coding::Chunks));
        assert_eq!(first, "9\r\ndata: x\n\n\r\n");
        assert_eq!(first.as_ptr(), second.as_ptr());
    }
}
