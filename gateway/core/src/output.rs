//! What is on its way to one socket. Frames are written at once if possible, and otherwise wait in
//! the [`Outbox`].

use std::io::{self, IoSlice};

use bytes::Bytes;
use proto::time::Timestamp;

use crate::outbox::{GATHER, Outbox};

/// Bytes that may wait while the head of a stream is held back.
const HELD_BYTES_MAX: usize = 64 * 1_024;

/// The sending side of a connection.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) outbox: Outbox,
    /// Whether the socket is full, and the driver waits for room.
    pub(crate) is_blocked: bool,
    /// The head of a response that has not begun. Nothing is written before it.
    head: Option<Box<Bytes>>,
    written_at: Timestamp,
}

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Write {
    /// Everything is written.
    Done,
    /// Something waits in the outbox.
    Blocked,
    /// The connection is lost.
    Gone,
}

/// Publications that were written or queued.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// Their number.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}

impl Sent {
    pub(crate) fn add(&mut self, frame: &Bytes) {
        self.messages += 1;
        self.bytes += frame.len() as u64;
    }
}

impl Output {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            outbox: Outbox::default(),
            is_blocked: false,
            head: None,
            written_at: now,
        }
    }

    /// When something was last written or queued.
    pub(crate) fn written_at(&self) -> Timestamp {
        self.written_at
    }

    /// Queues bytes.
    pub(crate) fn push(&mut self, bytes: Bytes, now: Timestamp) {
        self.outbox.push(bytes);
        self.written_at = now;
    }

    /// Sends a frame. `is_direct`: writes it at once if nothing waits before it.
    pub(crate) fn offer(
        &mut self,
        socket: &mut (impl io::Write + ?Sized),
        frame: &Bytes,
        is_direct: bool,
        now: Timestamp,
    ) -> Write {
        self.written_at = now;
        if !is_direct || self.is_blocked || self.is_held() || !self.outbox.is_empty() {
            self.outbox.push(frame.clone());
            return Write::Blocked;
        }
        match socket.write(frame) {
            Ok(written) if written == frame.len() => return Write::Done,
            Ok(written) => self.outbox.push_rest(frame, written),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.outbox.push(frame.clone())
            }
            Err(_) => return Write::Gone,
        }
        Write::Blocked
    }

    /// Writes the outbox, many frames per write. There is nothing to do while the head is held.
    pub(crate) fn flush(&mut self, socket: &mut impl io::Write) -> Write {
        while !self.is_held() && !self.outbox.is_empty() {
            let mut slices = [IoSlice::new(&[]); GATHER];
            let count = self.outbox.gather(&mut slices);
            match socket.write_vectored(&slices[..count]) {
                Ok(written) => self.outbox.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Write::Blocked,
                Err(_) => return Write::Gone,
            }
        }
        Write::Done
    }

    /// Holds all output back until [`Self::release_head`].
    pub(crate) fn hold(&mut self, head: Bytes) {
        assert!(
            self.outbox.is_empty(),
            "the head comes before all other output"
        );
        self.head = Some(Box::new(head));
    }

    pub(crate) fn is_held(&self) -> bool {
        self.head.is_some()
    }

    /// Puts the head before everything that waits.
    pub(crate) fn release_head(&mut self) {
        if let Some(head) = self.head.take() {
            self.outbox.push_front(*head);
        }
    }

    /// Bounds what the acknowledged channels of a stream add while others are still pending.
    pub(crate) fn release_head_if_full(&mut self) {
        if self.outbox.bytes() > HELD_BYTES_MAX {
            self.release_head();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_head_delays_all_frames_until_too_many_wait() {
        let (mut output, mut socket) = (Output::new(Timestamp(0)), Vec::new());
        output.hold("head".into());
        for (bytes, written) in [(HELD_BYTES_MAX, 0), (1, HELD_BYTES_MAX + 5)] {
            output.offer(&mut socket, &vec![0; bytes].into(), true, Timestamp(0));
            output.release_head_if_full();
            output.flush(&mut socket);
            assert_eq!(socket.len(), written);
        }
        assert!(socket.starts_with(b"head"));
    }
}
