//! The forms in which subscribers receive a [`Broadcast`]. Each is computed once, and an
//! [`Encoding`] is its index in the cache of the broadcast.

use super::{Opaque, PROTOCOLS, SharedFrame};
use crate::broadcast::Broadcast;

/// How a protocol computes one form.
#[derive(Debug)]
pub struct Encoder {
    /// Unique among all protocols.
    pub name: &'static str,
    /// Computes the form. It is called by the first worker that needs it.
    pub encode: fn(&Broadcast) -> Encoded,
    /// Whether it can be computed from a publication in the history. If not, a slow subscriber is
    /// never left out to receive the publication later.
    pub is_replayable: bool,
}

/// A broadcast in one form.
#[derive(Debug)]
pub enum Encoded {
    /// Bytes for the socket, with their framing. They count as a delivery.
    Frame(SharedFrame),
    /// Bytes that only carry the new position, in place of a step that subscribers do not receive.
    Position(SharedFrame),
    /// Subscribers receive nothing.
    Nothing,
    /// A value from which the [filter](super::Session::filter) of each session chooses the bytes.
    /// Subscriptions without a filter get this call too.
    Parsed(Opaque),
}

/// The index of an [`Encoder`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Encoding(u8);

impl Encoding {
    /// The number of encodings of all protocols.
    pub const COUNT: usize = {
        let (mut count, mut protocol) = (0, 0);
        while protocol < PROTOCOLS.len() {
            count += PROTOCOLS[protocol].len();
            protocol += 1;
        }
        count
    };

    /// The encoding with this name.
    ///
    /// # Panics
    /// When no protocol has it. In a constant, this is an error of compilation.
    pub const fn named(name: &str) -> Self {
        let mut encoding = Self(0);
        while !encoding.encoder().name.eq_ignore_ascii_case(name) {
            encoding.0 += 1;
        }
        encoding
    }

    /// A number below [`Self::COUNT`].
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// How it is computed.
    pub const fn encoder(self) -> &'static Encoder {
        let (mut index, mut protocol) = (self.index(), 0);
        while index >= PROTOCOLS[protocol].len() {
            index -= PROTOCOLS[protocol].len();
            protocol += 1;
        }
        &PROTOCOLS[protocol][index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoder_has_an_index_of_its_own() {
        let encoders = PROTOCOLS.iter().copied().flatten();
        let indices = encoders.map(|encoder| Encoding::named(encoder.name).index());
        assert!(indices.eq(0..Encoding::COUNT));
    }
}
