//! The encoding of messages on the bus: a version byte, then MessagePack with structs as
//! arrays. The version of a message is the [`Format`] of its cluster. All formats are read.

use std::cell::RefCell;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::compat::commands;
use crate::format::Format;
use crate::message::{Entry, Message};

/// Largest payload on the bus. NATS servers accept 1 MB by default. Half of that keeps one
/// message from delaying all others for long.
pub const PAYLOAD_BYTES_MAX: usize = 512 * 1_024;

/// The buffer of each thread keeps at most this capacity.
const BUFFER_BYTES_MAX: usize = 128 * 1_024;

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There are no bytes.
    #[error("an empty payload is not a message")]
    Empty,
    /// The sender uses another version.
    #[error("wire version {0}, but this process reads only 1 to {latest}", latest = Format::LATEST)]
    Version(u8),
    /// The version is right, but the rest is not a message.
    #[error("not a message of its wire version: {0}")]
    Malformed(#[from] rmp_serde::decode::Error),
    /// Extra bytes follow the message.
    #[error("extra bytes after the message")]
    Trailing,
}

/// Encodes a message in the format of its cluster.
pub fn encode(format: Format, message: &Message) -> Bytes {
    match message {
        Message::GatewayDeliveries(report) if format.is_one() => {
            versioned(format, &Message::GatewayCounts(report.into()))
        }
        Message::Requests(requests) if format.is_one() => {
            let compatible = commands::write(requests).map(Message::Requests);
            versioned(format, compatible.as_ref().unwrap_or(message))
        }
        _ => versioned(format, message),
    }
}

/// Decodes a message. The bytes may be anything.
pub fn decode(bytes: &[u8]) -> Result<Message, Error> {
    let (format, mut message) = unversioned(bytes)?;
    match &mut message {
        Message::NodeBeat(beat) => beat.format = format,
        Message::Requests(requests) => commands::read(requests),
        _ => {}
    }
    Ok(message)
}

/// Encodes an entry of a link. The batches and rings of many links share the result, so its
/// allocation is only as large as needed. Entries are the same in both formats, and have version 1.
pub fn encode_entry(entry: &Entry) -> Bytes {
    versioned(Format::One, entry)
}

/// Decodes an entry of a link.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, Error> {
    unversioned(bytes).map(|(_, entry)| entry)
}

/// Encodes into a buffer first, so that the result needs one allocation of its exact size.
fn versioned(format: Format, value: &impl Serialize) -> Bytes {
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    }
    BUFFER.with_borrow_mut(|buffer| {
        buffer.push(format.into());
        rmp_serde::encode::write(buffer, value).expect("our types always encode into memory");
        let bytes = Bytes::copy_from_slice(buffer);
        buffer.clear();
        buffer.shrink_to(BUFFER_BYTES_MAX);
        bytes
    })
}

fn unversioned<T: DeserializeOwned>(bytes: &[u8]) -> Result<(Format, T), Error> {
    let (&version, body) = bytes.split_first().ok_or(Error::Empty)?;
    let format = Format::try_from(version).map_err(|_| Error::Version(version))?;
    let mut reader = rmp_serde::Deserializer::from_read_ref(body);
    let value = T::deserialize(&mut reader)?;
    // The reader does not show its position, but only at the end does it lack a marker.
    match u8::deserialize(&mut reader) {
        Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok((format, value)),
        _ => Err(Error::Trailing),
    }
}

#[cfg(test)]
mod tests;
