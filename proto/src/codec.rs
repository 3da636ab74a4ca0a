//! The encoding of messages on the bus: a version byte, then MessagePack with structs as
//! arrays. The version of a message is the [`Format`] of its cluster. All formats are read.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::compat::commands;
use crate::content::Content;
use crate::format::Format;
use crate::message::{Entry, Message};

/// Largest payload on the bus. NATS servers accept 1 MB by default. Half of that keeps one
/// message from delaying all others for long.
pub const PAYLOAD_BYTES_MAX: usize = 512 * 1_024;

/// Upper bound for an encoded entry without its texts and names.
const ENTRY_REST_BYTES: usize = 96;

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
    #[error("{0} extra bytes after the message")]
    Trailing(usize),
}

/// Encodes a message in the format of its cluster.
pub fn encode(format: Format, message: &Message) -> Bytes {
    match message {
        Message::GatewayDeliveries(report) if format.is_one() => {
            versioned(format, &Message::GatewayCounts(report.into()), 256)
        }
        Message::Requests(requests) if format.is_one() => {
            let compatible = commands::write(requests).map(Message::Requests);
            versioned(format, compatible.as_ref().unwrap_or(message), 256)
        }
        _ => versioned(format, message, 256),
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
    let texts = entry.publication.content().map_or(0, Content::bytes);
    let names = entry.key.app.as_str().len() + entry.key.channel.as_str().len();
    versioned(Format::One, entry, texts + names + ENTRY_REST_BYTES)
}

/// Decodes an entry of a link.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, Error> {
    unversioned(bytes).map(|(_, entry)| entry)
}

/// `bytes` is the expected length, for the first allocation.
fn versioned(format: Format, value: &impl Serialize, bytes: usize) -> Bytes {
    let mut bytes = Vec::with_capacity(bytes);
    bytes.push(format.into());
    rmp_serde::encode::write(&mut bytes, value).expect("our types always encode into memory");
    bytes.into()
}

fn unversioned<T: DeserializeOwned>(bytes: &[u8]) -> Result<(Format, T), Error> {
    let (&version, mut body) = bytes.split_first().ok_or(Error::Empty)?;
    let format = Format::try_from(version).map_err(|_| Error::Version(version))?;
    let value = rmp_serde::from_read(&mut body)?;
    if body.is_empty() {
        Ok((format, value))
    } else {
        Err(Error::Trailing(body.len()))
    }
}

#[cfg(test)]
mod tests;
