//! What is on its way to one socket. Frames are written at once if possible, and otherwise wait in
//! the [`Outbox`].
//!
//! A socket with TLS can accept bytes that it cannot send yet. Its `flush` then fails with
//! `WouldBlock`, and an empty frame stands for these bytes in the outbox. So the client counts as
//! blocked, and the limit of age applies.
//!
//! A suspension holds back content, for as long as an outage lasts. Keep-alives pass it, or clients
//! and proxies would end the connection.

use std::io::{self, IoSlice};

use bytes::Bytes;
use proto::time::Timestamp;

use crate::chunk;
use crate::outbox::{GATHER, Outbox};
use crate::protocol::{Coding, SharedFrame};
use crate::websocket::Deflater;

/// Bytes that may wait while the head of a stream is held back.
const HELD_BYTES_MAX: usize = 64 * 1_024;

/// The sending side of a connection.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) outbox: Outbox,
    fullness: Fullness,
    /// Whether content is held back, because the revocation state of the user is not known.
    is_suspended: bool,
    /// So many frames at the front of the outbox are written during a suspension.
    passing: u32,
    /// Whether this is a stream of HTTP/1.1.
    has_chunks: bool,
    /// The head of a response that has not begun. Nothing is written before it.
    head: Option<Box<Bytes>>,
    /// Whether the first frame of the outbox is that head.
    begins_with_head: bool,
    written_at: Timestamp,
}

/// When a socket was full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fullness {
    /// Not since a session has last asked.
    Never,
    /// The driver waits for room. If the next write ends this, it does not count, because a new socket
    /// refuses writes until the driver has polled it.
    Once,
    Earlier,
    /// The driver waits for room again.
    Now,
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
    pub(crate) fn new(has_chunks: bool, now: Timestamp) -> Self {
        Self {
            outbox: Outbox::default(),
            fullness: Fullness::Never,
            is_suspended: false,
            passing: 0,
            has_chunks,
            head: None,
            begins_with_head: false,
            written_at: now,
        }
    }

    /// Whether the socket is full, and the driver waits for room.
    pub(crate) fn is_blocked(&self) -> bool {
        matches!(self.fullness, Fullness::Once | Fullness::Now)
    }

    /// The socket has become full, or has room.
    pub(crate) fn set_blocked(&mut self, is_blocked: bool) {
        self.fullness = match (self.fullness, is_blocked) {
            (Fullness::Never, true) => Fullness::Once,
            (_, true) => Fullness::Now,
            (Fullness::Never | Fullness::Once, false) => Fullness::Never,
            (_, false) => Fullness::Earlier,
        };
    }

    /// Whether the socket has been full since the last call.
    pub(crate) fn take_was_blocked(&mut self) -> bool {
        let was_blocked = self.fullness != Fullness::Never;
        if !self.is_blocked() {
            self.fullness = Fullness::Never;
        }
        was_blocked
    }

    /// When something was last written, or queued without being held back by a suspension.
    pub(crate) fn written_at(&self) -> Timestamp {
        self.written_at
    }

    /// How this client receives shared bytes. `deflater`: set if the client has compression.
    #[inline]
    pub(crate) fn coding<'a>(&self, deflater: Option<&'a mut Deflater>) -> Coding<'a> {
        match deflater {
            Some(deflater) => Coding::Deflate(deflater),
            None if self.has_chunks => Coding::Chunks,
            None => Coding::Plain,
        }
    }

    /// Queues bytes that only this client receives.
    pub(crate) fn push(&mut self, bytes: impl AsRef<[u8]> + Into<Bytes>, now: Timestamp) {
        self.outbox.push(self.frame(bytes));
        self.note_write(now);
    }

    /// Queues a ping or a pong, which says nothing about any channel.
    pub(crate) fn push_keepalive(&mut self, bytes: Bytes, now: Timestamp) {
        if !self.is_suspended || self.is_held() {
            return self.push(bytes, now);
        }
        self.outbox.insert(self.passing as usize, self.frame(bytes));
        (self.passing, self.written_at) = (self.passing + 1, now);
    }

    fn frame(&self, bytes: impl AsRef<[u8]> + Into<Bytes>) -> Bytes {
        match self.has_chunks {
            true => chunk::encode(bytes.as_ref()),
            false => bytes.into(),
        }
    }

    #[inline]
    fn note_write(&mut self, now: Timestamp) {
        if !self.is_suspended {
            self.written_at = now;
        }
    }

    /// Queues bytes that many clients receive. `deflater`: set if they should be compressed.
    pub(crate) fn push_shared(
        &mut self,
        frame: &SharedFrame,
        deflater: Option<&mut Deflater>,
        now: Timestamp,
    ) {
        let (bytes, _) = frame.for_client(self.coding(deflater));
        self.outbox.push(bytes.clone());
        self.note_write(now);
    }

    /// Shows the client of a stream that it has received everything.
    pub(crate) fn complete(&mut self) {
        if self.has_chunks {
            self.outbox.push(chunk::LAST);
        }
    }

    /// Sends a publication in the client's [coding](Self::coding). `is_direct`: writes it at once if nothing
    /// waits before it.
    pub(crate) fn offer(
        &mut self,
        socket: &mut (impl io::Write + ?Sized),
        frame: &Bytes,
        is_direct: bool,
        now: Timestamp,
    ) -> Write {
        self.note_write(now);
        if !is_direct || self.is_blocked() || self.is_withheld() || !self.outbox.is_empty() {
            self.outbox.push_publication(frame.clone());
            return Write::Blocked;
        }
        match socket.write(frame) {
            Ok(written) if written == frame.len() => return self.flush_socket(socket),
            Ok(written) => self.outbox.push_rest(frame, written),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.outbox.push_publication(frame.clone())
            }
            Err(_) => return Write::Gone,
        }
        Write::Blocked
    }

    /// Writes the outbox, many frames per write, as far as it is not withheld.
    pub(crate) fn flush(&mut self, socket: &mut impl io::Write) -> Write {
        if self.is_withheld() && self.passing == 0 && !self.is_blocked() {
            return Write::Done;
        }
        while self.writable() > 0 {
            let mut slices = [IoSlice::new(&[]); GATHER];
            let count = self.outbox.gather(&mut slices).min(self.writable());
            let before = self.outbox.frames();
            match socket.write_vectored(&slices[..count]) {
                Ok(written) => self.outbox.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Write::Blocked,
                Err(_) => return Write::Gone,
            }
            let done = before - self.outbox.frames();
            self.begins_with_head &= done == 0;
            self.passing = self.passing.saturating_sub(done as u32);
        }
        self.flush_socket(socket)
    }

    /// The number of frames that may be written.
    fn writable(&self) -> usize {
        match self.is_withheld() {
            true => self.passing as usize,
            false => self.outbox.frames(),
        }
    }

    /// The socket has accepted everything. Checks that it has sent it too.
    fn flush_socket(&mut self, socket: &mut (impl io::Write + ?Sized)) -> Write {
        match socket.flush() {
            Ok(()) => Write::Done,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.outbox.push(Bytes::new());
                Write::Blocked
            }
            Err(_) => Write::Gone,
        }
    }

    /// Puts the head of the response before everything that waits.
    pub(crate) fn push_head(&mut self, head: Bytes) {
        self.outbox.insert(0, head);
        self.begins_with_head = true;
    }

    /// Drops what waits, except what the client needs to understand the next frame.
    pub(crate) fn drop_unsent(&mut self) {
        self.outbox.drop_unsent(self.begins_with_head);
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

    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Begins or ends a suspension. Returns whether one has ended.
    pub(crate) fn set_suspended(&mut self, is_suspended: bool) -> bool {
        if std::mem::replace(&mut self.is_suspended, is_suspended) == is_suspended {
            return false;
        }
        // A full socket may have stopped within a block of several frames, which no keep-alive may
        // divide. These frames are from before the suspension, so they are written.
        let has_begun = is_suspended && (self.is_blocked() || self.outbox.is_torn());
        self.passing = if has_begun {
            self.outbox.frames() as u32
        } else {
            0
        };
        !is_suspended
    }

    /// Whether the server keeps output back, so that its waiting says nothing about the client.
    pub(crate) fn is_withheld(&self) -> bool {
        self.is_suspended || self.is_held()
    }

    /// Puts the head before everything that waits.
    pub(crate) fn release_head(&mut self) {
        if let Some(head) = self.head.take() {
            self.push_head(*head);
            self.passing += u32::from(self.is_suspended);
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

    /// Accepts one write while it is full, as a socket with TLS does.
    #[derive(Default)]
    struct Buffered {
        is_full: bool,
        accepted: Vec<u8>,
        sent: Vec<u8>,
    }

    impl io::Write for Buffered {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.flush()?;
            self.accepted.extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            if self.is_full && !self.accepted.is_empty() {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            self.sent.append(&mut self.accepted);
            Ok(())
        }
    }

    /// A full socket that has accepted the only frame.
    fn accepted(is_direct: bool) -> (Output, Buffered) {
        let mut output = Output::new(false, Timestamp(0));
        let mut socket = Buffered {
            is_full: true,
            ..Buffered::default()
        };
        let written = output.offer(&mut socket, &"last".into(), is_direct, Timestamp(0));
        assert_eq!(written, Write::Blocked);
        assert_eq!(output.flush(&mut socket), Write::Blocked);
        assert_eq!(socket.accepted, b"last");
        (output, socket)
    }

    #[test]
    fn accepted_bytes_age_until_the_socket_has_sent_them() {
        for is_direct in [true, false] {
            let (mut output, mut socket) = accepted(is_direct);
            output.outbox.mark(Timestamp(0));
            assert_eq!(output.flush(&mut socket), Write::Blocked);
            assert_eq!(output.outbox.mark(Timestamp(7_000)).as_secs(), 7);
            socket.is_full = false;
            assert_eq!(output.flush(&mut socket), Write::Done);
            assert_eq!(socket.sent, b"last");
            assert!(output.outbox.is_empty());
            assert!(output.outbox.mark(Timestamp(8_000)).is_zero());
        }
    }

    #[test]
    fn accepted_bytes_still_wait_after_the_outbox_was_dropped() {
        let (mut output, mut socket) = accepted(true);
        output.drop_unsent();
        assert_eq!(output.flush(&mut socket), Write::Blocked);
        output.push("close", Timestamp(0));
        socket.is_full = false;
        assert_eq!(output.flush(&mut socket), Write::Done);
        assert_eq!(socket.sent, b"lastclose");
    }

    #[test]
    fn a_close_before_the_first_write_keeps_the_head() {
        let (mut output, mut socket) = (Output::new(false, Timestamp(0)), Vec::new());
        output.push_head("head ".into());
        for _ in 0..2 {
            output.push("dropped ", Timestamp(0));
            output.drop_unsent();
            output.push("close ", Timestamp(0));
            output.flush(&mut socket);
        }
        assert_eq!(socket, b"head close close ");
    }

    #[test]
    fn only_the_head_and_keepalives_pass_a_suspension() {
        let (mut output, mut socket) = (Output::new(false, Timestamp(0)), Vec::new());
        output.hold("head ".into());
        output.set_suspended(true);
        output.offer(&mut socket, &"secret ".into(), true, Timestamp(1));
        output.release_head();
        output.push_keepalive("ping ".into(), Timestamp(2));
        output.push("reply", Timestamp(3));
        output.push_keepalive("pong ".into(), Timestamp(4));
        output.push("", Timestamp(5));
        assert_eq!(output.flush(&mut socket), Write::Done);
        assert_eq!(socket, b"head ping pong ");
        assert_eq!(output.written_at(), Timestamp(4));
        assert!(output.set_suspended(false));
        output.flush(&mut socket);
        assert_eq!(socket, b"head ping pong secret reply");
    }

    #[test]
    fn a_keepalive_divides_no_block_that_has_begun() {
        let (mut output, mut socket) = accepted(true);
        output.push(" id", Timestamp(0));
        output.set_blocked(true);
        output.set_suspended(true);
        output.push(" secret", Timestamp(0));
        output.push_keepalive(" ping".into(), Timestamp(0));
        socket.is_full = false;
        assert_eq!(output.flush(&mut socket), Write::Done);
        assert_eq!(socket.sent, b"last id ping");
    }

    #[test]
    fn a_held_head_delays_all_frames_until_too_many_wait() {
        let (mut output, mut socket) = (Output::new(false, Timestamp(0)), Vec::new());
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
