//! The input of a client whose session [waits](crate::protocol::Session::is_waiting).

use std::collections::VecDeque;

use bytes::Bytes;

use crate::protocol::Frame;

/// Most bytes that are held for one client: its subscriptions, each with a large token.
const BYTES_MAX: usize = 256 * 1_024;
/// The memory of a frame without its bytes.
const FRAME_BYTES: usize = 64;

/// Frames in their order.
#[derive(Debug, Default)]
pub(super) struct Held {
    frames: VecDeque<HeldFrame>,
    bytes: usize,
    /// Whether a task will pass on the next frame.
    pub(super) has_task: bool,
}

/// A frame whose first `handled` bytes are done. So the rest is not copied for each command.
#[derive(Debug)]
pub(super) struct HeldFrame {
    content: Content,
    handled: usize,
}

#[derive(Debug)]
enum Content {
    Text(String),
    Binary(Bytes),
}

impl Held {
    /// Adds a frame at the end. `false`: there is no room.
    pub(super) fn push(&mut self, frame: Frame<'_>) -> bool {
        let content = match frame {
            Frame::Text(text) => Content::Text(text.into()),
            Frame::Binary(bytes) => Content::Binary(Bytes::copy_from_slice(bytes)),
        };
        let has_room = self.bytes < BYTES_MAX;
        self.bytes += frame.bytes().len() + FRAME_BYTES;
        self.frames.push_back(HeldFrame {
            content,
            handled: 0,
        });
        has_room
    }

    pub(super) fn pop(&mut self) -> Option<HeldFrame> {
        let first = self.frames.pop_front()?;
        self.bytes -= first.frame().bytes().len() + FRAME_BYTES;
        Some(first)
    }

    /// Puts the last `rest` bytes of a frame back.
    pub(super) fn put_back(&mut self, mut frame: HeldFrame, rest: usize) {
        frame.handled += frame.frame().bytes().len() - rest;
        self.bytes += rest + FRAME_BYTES;
        self.frames.push_front(frame);
    }
}

impl HeldFrame {
    pub(super) fn frame(&self) -> Frame<'_> {
        let whole = match &self.content {
            Content::Text(text) => Frame::Text(text),
            Content::Binary(bytes) => Frame::Binary(bytes),
        };
        whole.after(self.handled)
    }
}
