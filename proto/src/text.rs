//! Decodes text files as editors save them: with a byte-order mark, and on Windows also in
//! UTF-16.

use std::borrow::Cow;

/// Why a file is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the file is not UTF-8 text; save it as UTF-8")]
pub struct EncodingError;

/// The text of a file, without its byte-order mark.
///
/// # Errors
/// When it is neither UTF-8, nor UTF-16 with a byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| -> Option<Cow<'static, str>> {
        let (units, left) = rest.as_chunks::<2>();
        let text = String::from_utf16(&units.iter().copied().map(unit).collect::<Vec<_>>());
        let whole = left.is_empty().then_some(Cow::<str>::Owned(text.ok()?));
        whole.filter(|text| !text.contains('\0'))
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).ok_or(EncodingError),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).ok_or(EncodingError),
        _ => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            let text = std::str::from_utf8(bytes).map_err(|_| EncodingError)?;
            // UTF-16 without a byte-order mark can be valid UTF-8 with zeros.
            if text.contains('\0') {
                return Err(EncodingError);
            }
            Ok(Cow::Borrowed(text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_left_out_and_utf16_is_read() {
        let utf16 = |unit: fn(u16) -> [u8; 2], mark: &str| -> Vec<u8> {
            let text = format!("{mark}añ\r\n");
            text.encode_utf16().flat_map(unit).collect()
        };
        for bytes in [
            "añ\r\n".as_bytes().to_vec(),
            "\u{feff}añ\r\n".as_bytes().to_vec(),
            utf16(u16::to_le_bytes, "\u{feff}"),
            utf16(u16::to_be_bytes, "\u{feff}"),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("añ\r\n"));
        }
        for bytes in [&b"a\0b\0"[..], b"\xe9", b"\xff\xfea", b"\xff\xfe\x00\xd8"] {
            assert_eq!(decode(bytes), Err(EncodingError), "{bytes:?}");
        }
    }
}
