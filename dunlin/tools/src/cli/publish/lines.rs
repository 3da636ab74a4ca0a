//! Reads lines of text as editors and shells write them: with Windows line ends,
//! byte-order marks, or a last line without a line end. Text that is not UTF-8 is
//! refused instead of guessing its encoding, so that published messages are never
//! garbled.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt};

/// The largest line that any app can accept.
const LINE_BYTES_MAX: usize = proto::app::PAYLOAD_BYTES_LIMIT;
const MARK: &str = "\u{feff}";
/// Bytes around a line's text: a mark and `\r\n`.
const AROUND: usize = MARK.len() + 2;

/// One line, or why it cannot be published.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line<'a> {
    Text(&'a str),
    Refused(String),
}

/// An error that concerns the whole input.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("could not read stdin: {0}")]
    Io(#[from] io::Error),
    #[error(
        "stdin is encoded as {0} instead of UTF-8, and nothing was published. Convert it with \
         `iconv -f {0} -t UTF-8 FILE | dunlin pub CHANNEL`"
    )]
    Encoding(&'static str),
}

/// Reads lines, each as soon as it is complete.
pub(super) struct Lines<R> {
    input: R,
    line: Vec<u8>,
    /// Number of lines read.
    count: u64,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    pub(super) fn new(input: R) -> Self {
        Self {
            input,
            line: Vec::new(),
            count: 0,
        }
    }

    /// The next line without its line end, or `None` at the end of the input.
    pub(super) async fn next(&mut self) -> Result<Option<Line<'_>>, Error> {
        if self.count == 0
            && let Some(encoding) = other_encoding(self.input.fill_buf().await?)
        {
            return Err(Error::Encoding(encoding));
        }
        let length = self.read().await?;
        self.count += 1;
        let line = text_of(&self.line);
        // A file that contains only a byte-order mark has no lines.
        if length == 0 || (line.is_empty() && !self.line.ends_with(b"\n")) {
            return Ok(None);
        }
        if length > self.line.len() || line.len() > LINE_BYTES_MAX {
            return Ok(Some(Line::Refused(format!(
                "it has {length} bytes, and the maximum is {LINE_BYTES_MAX}"
            ))));
        }
        if self.count == 1 && !self.line.ends_with(b"\n") && line.contains(&b'\r') {
            return Ok(Some(Line::Refused(
                "the line ends are carriage returns, as written by old Macs and Excel; \
                 convert the input with `tr '\\r' '\\n'`"
                    .into(),
            )));
        }
        Ok(Some(match std::str::from_utf8(line) {
            Ok(text) if !text.contains('\0') => Line::Text(text),
            Ok(_) => {
                Line::Refused("it contains a NUL byte; a part of the input may be UTF-16".into())
            }
            Err(error) => {
                let at = error.valid_up_to();
                Line::Refused(format!(
                    "byte {} ({:#04x}) is not valid UTF-8; if the input comes from an old Windows program, \
                     convert it with `iconv -f WINDOWS-1252 -t UTF-8`",
                    at + 1,
                    line[at]
                ))
            }
        }))
    }

    /// Reads a line with its line end, and returns its length, or zero at the end of the
    /// input. Keeps only the beginning of a line that is too long.
    async fn read(&mut self) -> io::Result<usize> {
        self.line.clear();
        let mut length = 0;
        loop {
            let bytes = self.input.fill_buf().await?;
            let end = bytes.iter().position(|byte| *byte == b'\n');
            let taken = end.map_or(bytes.len(), |at| at + 1);
            let room = (LINE_BYTES_MAX + AROUND).saturating_sub(self.line.len());
            self.line.extend_from_slice(&bytes[..taken.min(room)]);
            length += taken;
            self.input.consume(taken);
            if end.is_some() || taken == 0 {
                return Ok(length);
            }
        }
    }
}

/// A line without its line end and without a byte-order mark. Joined files can have a
/// mark in the middle.
fn text_of(line: &[u8]) -> &[u8] {
    let line = line.strip_prefix(MARK.as_bytes()).unwrap_or(line);
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// The encoding of an input with these first bytes, if it is certainly not UTF-8.
fn other_encoding(start: &[u8]) -> Option<&'static str> {
    match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Some("UTF-32"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => return Some("UTF-16"),
        _ => {}
    }
    let units = |unit: fn([u8; 2]) -> u16| {
        let pairs = start.chunks_exact(2);
        pairs.map(move |pair| unit([pair[0], pair[1]]))
    };
    if is_text(units(u16::from_le_bytes)) {
        Some("UTF-16LE")
    } else if is_text(units(u16::from_be_bytes)) {
        Some("UTF-16BE")
    } else {
        None
    }
}

/// Whether these units are UTF-16 text without a byte-order mark: it has a line end of
/// two bytes, or at least half of its units are below U+0900, which covers most
/// alphabets. UTF-8 text would need control characters for either.
fn is_text(units: impl Iterator<Item = u16>) -> bool {
    let (mut all, mut low, mut has_end) = (0_usize, 0, false);
    for unit in units {
        if unit == 0 {
            return false;
        }
        all += 1;
        low += usize::from(unit < 0x900);
        has_end |= unit == u16::from(b'\n');
    }
    has_end || (all > 0 && low * 2 >= all)
}

#[cfg(test)]
mod tests {
    use tokio::io::BufReader;

    use super::*;

    /// The lines of an input that arrives in pieces of this size.
    async fn lines(input: &[u8], piece: usize) -> Result<Vec<Result<String, String>>, Error> {
        let mut lines = Lines::new(BufReader::with_capacity(piece, input));
        let mut read = Vec::new();
        while let Some(line) = lines.next().await? {
            read.push(match line {
                Line::Text(text) => Ok(text.to_owned()),
                Line::Refused(why) => Err(why),
            });
        }
        Ok(read)
    }

    #[tokio::test]
    async fn lines_are_read_as_people_see_them() {
        for (input, expected) in [
            ("", &[][..]),
            ("a\nb\n", &["a", "b"]),
            ("a\n\nb", &["a", "", "b"]),
            ("a\r\nb\r\n", &["a", "b"]),
            ("a\r\nb\r", &["a", "b"]),
            ("\u{feff}a\nb", &["a", "b"]),
            ("\u{feff}a\r\n\u{feff}b\r\n", &["a", "b"]),
            ("\u{feff}", &[]),
            ("\u{feff}\n", &[""]),
            (" é \t\n", &[" é \t"]),
            ("a\rb\n", &["a\rb"]),
        ] {
            for piece in [4, 1_000] {
                let read = lines(input.as_bytes(), piece).await.unwrap();
                let read: Vec<String> = read.into_iter().map(Result::unwrap).collect();
                assert_eq!(read, expected, "{input:?}");
            }
        }
    }

    #[tokio::test]
    async fn utf_16_is_refused_whole() {
        for text in ["{\"a\":1}\r\n", "привет\nмир\n", "一二三\n", "привет", "x"]
        {
            for mark in ["", MARK] {
                let text = format!("{mark}{text}");
                let units = || text.encode_utf16();
                for input in [
                    units().flat_map(u16::to_le_bytes).collect::<Vec<u8>>(),
                    units().flat_map(u16::to_be_bytes).collect(),
                ] {
                    let error = lines(&input, 1_000).await.unwrap_err().to_string();
                    assert!(error.contains("iconv -f UTF-16"), "{text:?}: {error}");
                }
            }
        }
    }

    #[tokio::test]
    async fn invalid_bytes_are_refused_with_their_position() {
        let read = lines(b"one\ncaf\xe9\ntwo\na\0b\n", 1_000).await.unwrap();
        assert_eq!(read[0].as_deref(), Ok("one"));
        let problem = read[1].as_ref().unwrap_err();
        assert!(problem.contains("byte 4 (0xe9)"), "{problem}");
        assert_eq!(read[2].as_deref(), Ok("two"));
        assert!(read[3].as_ref().unwrap_err().contains("NUL"));
        let read = lines(b"one\rtwo\r", 1_000).await.unwrap();
        assert!(
            read[0].as_ref().unwrap_err().contains("tr '\\r'"),
            "{read:?}"
        );
    }

    #[tokio::test]
    async fn the_longest_line_may_have_any_end() {
        let longest = "x".repeat(LINE_BYTES_MAX);
        let input = format!("{MARK}{longest}\r\n{longest}x\nlast");
        let read = lines(input.as_bytes(), 1_000).await.unwrap();
        assert_eq!(read[0].as_deref(), Ok(longest.as_str()));
        assert!(read[1].as_ref().unwrap_err().contains("the maximum is"));
        assert_eq!(read[2].as_deref(), Ok("last"));
    }
}
