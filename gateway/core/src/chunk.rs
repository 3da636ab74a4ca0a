//! The chunks of an HTTP/1.1 response (RFC 9112, 7.1). With them, a client can tell a lost
//! connection from the end of a stream, and libraries pass on each event at once.

use std::io::Write;

use bytes::Bytes;

/// Ends a complete response.
pub(crate) const LAST: Bytes = Bytes::from_static(b"0\r\n\r\n");

/// The chunk with these bytes. Empty if they are, because a chunk without bytes ends the response.
pub fn encode(bytes: &[u8]) -> Bytes {
    let Some(digits) = bytes.len().checked_ilog(16).map(|log| log as usize + 1) else {
        return Bytes::new();
    };
    // With the exact capacity, `Bytes` allocates nothing further.
    let mut chunk = Vec::with_capacity(digits + bytes.len() + 4);
    write!(chunk, "{:x}\r\n", bytes.len()).expect("a Vec takes everything");
    chunk.extend_from_slice(bytes);
    chunk.extend_from_slice(b"\r\n");
    chunk.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_begins_with_its_length() {
        assert_eq!(encode(b"hello"), "5\r\nhello\r\n");
        let long = "x".repeat(256);
        assert_eq!(encode(long.as_bytes()), format!("100\r\n{long}\r\n"));
    }

    #[test]
    fn no_bytes_do_not_end_the_response() {
        assert_eq!(encode(b""), "");
    }
}
