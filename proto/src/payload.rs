//! The size of messages that the bus takes, and what follows from it for batches and pages.

use crate::codec::PAYLOAD_BYTES_MAX;

/// Why a publication is refused that its app allows.
pub const TOO_LARGE: &str = "it does not fit max_payload of NATS";
/// The fields of a message around its entries, requests or replies.
const ENVELOPE_BYTES: usize = 4_096;
/// Smaller limits are treated like this one.
const BYTES_MIN: usize = 4 * ENVELOPE_BYTES;

/// Most bytes of a message: [`PAYLOAD_BYTES_MAX`], or `max_payload` of NATS if that is less.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PayloadLimit(usize);

impl Default for PayloadLimit {
    fn default() -> Self {
        Self(PAYLOAD_BYTES_MAX)
    }
}

impl PayloadLimit {
    /// For a bus that takes messages of this size.
    pub fn new(bytes: usize) -> Self {
        Self(bytes.clamp(BYTES_MIN, PAYLOAD_BYTES_MAX))
    }

    /// Most bytes of a message.
    pub fn message(self) -> usize {
        self.0
    }

    /// Most bytes of the entries in a batch, or of a single publication with its channel.
    pub fn batch(self) -> usize {
        self.0 - ENVELOPE_BYTES
    }

    /// Most bytes of the content of a publication.
    pub fn content(self) -> usize {
        self.batch() - ENVELOPE_BYTES / 2
    }

    /// Scales a size that suits the largest messages.
    pub fn share(self, bytes: usize) -> usize {
        bytes * self.0 / PAYLOAD_BYTES_MAX
    }
}
