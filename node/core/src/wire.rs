//! The encoding of messages between nodes: a version byte, then MessagePack.
//!
//! The version of a hello is the [`Format`] of the cluster, so a node that does not know the
//! format gets no connection. Everything else has version 1.

use proto::format::Format;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first allocation for a value.
const USUAL_BYTES: usize = 128;

/// Encodes a value, after the version byte 1.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    encode_in(Format::One, value)
}

/// Encodes a value, after the version byte of a format.
pub fn encode_in(format: Format, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    append_in(format, &mut bytes, value);
    bytes
}

/// Like [`encode`], at the end of a buffer.
pub fn append(bytes: &mut Vec<u8>, value: &impl Serialize) {
    append_in(Format::One, bytes, value);
}

fn append_in(format: Format, bytes: &mut Vec<u8>, value: &impl Serialize) {
    bytes.push(format.into());
    rmp_serde::encode::write(bytes, value).expect("our types always encode into memory");
}

/// Decodes a value. The bytes may be anything.
///
/// # Errors
/// What is wrong with the bytes, for the log.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    decode_first(bytes).map(|(value, _)| value)
}

/// Decodes a value that has no version byte. It uses the same reader as [`decode`], because
/// the decoders of all types are compiled again for each kind of reader.
///
/// # Errors
/// What is wrong with the bytes.
pub fn unpack<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, rmp_serde::decode::Error> {
    rmp_serde::from_read(&mut bytes)
}

/// Decodes a value, and returns the bytes after it. A sender may add a second value there
/// that older receivers ignore.
///
/// # Errors
/// What is wrong with the value, for the log.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), String> {
    let mut body = body(bytes)?;
    let value = rmp_serde::from_read(&mut body).map_err(invalid)?;
    Ok((value, body))
}

pub(crate) fn invalid(error: rmp_serde::decode::Error) -> String {
    format!("not valid: {error}")
}

/// Checks the version byte, and returns the bytes after it.
pub(crate) fn body(bytes: &[u8]) -> Result<&[u8], String> {
    match bytes.split_first() {
        Some((&version, body)) if Format::try_from(version).is_ok() => Ok(body),
        Some((version, _)) => Err(format!(
            "it uses version {version} of the protocol between nodes, this node 1 to {}",
            Format::LATEST
        )),
        None => Err("it said nothing".into()),
    }
}
