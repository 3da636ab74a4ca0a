//! The bytes that many clients receive for one publication.
//!
//! A protocol provides them uncompressed. They are compressed when the first WebSocket with
//! compression needs them, and all workers share the result.

use std::sync::OnceLock;

use bytes::Bytes;

use crate::websocket::Deflater;

/// Bytes for the socket, with their framing.
#[derive(Debug, Clone)]
pub struct SharedFrame {
    plain: Bytes,
    /// `None`: all clients receive the plain bytes. Boxed, because a broadcast has room for the
    /// frames of all encodings.
    compressed: OnceLock<Option<Box<Bytes>>>,
}

impl<T: Into<Bytes>> From<T> for SharedFrame {
    fn from(plain: T) -> Self {
        Self {
            plain: plain.into(),
            compressed: OnceLock::new(),
        }
    }
}

impl SharedFrame {
    /// The uncompressed bytes.
    pub fn plain(&self) -> &Bytes {
        &self.plain
    }

    /// The bytes for one client, and how many fewer they are than the plain ones. `deflater`: set
    /// if the client has compression.
    #[inline]
    pub(crate) fn for_client(&self, deflater: Option<&mut Deflater>) -> (&Bytes, u64) {
        let compressed = deflater.and_then(|deflater| {
            let compress = || deflater.compress(&self.plain).map(Box::new);
            self.compressed.get_or_init(compress).as_deref()
        });
        let bytes = compressed.unwrap_or(&self.plain);
        (bytes, (self.plain.len() - bytes.len()) as u64)
    }

    /// Makes all clients receive the plain bytes.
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
        assert_eq!(frame.for_client(None), (frame.plain(), 0));
        assert!(frame.compressed.get().is_none(), "no client has needed it");
        let (first, saved) = frame.for_client(Some(&mut Deflater::default()));
        let (second, _) = frame.for_client(Some(&mut Deflater::default()));
        assert!(saved > 1_900, "{saved}");
        assert_eq!(first.as_ptr(), second.as_ptr());
    }
}
