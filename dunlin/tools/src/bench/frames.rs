//! The messages of the benchmark. Their data starts with the time of publishing, so that
//! subscribers can calculate the latency. Pure.

use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;

/// Digits of the time of publishing, in nanoseconds of the monotonic clock.
const STAMP_DIGITS: usize = 19;
/// The name of the data in a frame. Its quotes are escaped in some protocols.
const DATA: &[u8] = b"\"data";

/// The name of a channel of a run.
pub(super) fn channel(run: &str, number: u32) -> String {
    format!("bench-{run}-{number}")
}

/// Event data of `size` bytes, or only the time if that is longer.
pub(super) fn data(now_ns: u64, size: usize) -> String {
    let mut data = format!("{now_ns:0STAMP_DIGITS$}");
    data.extend(std::iter::repeat_n('x', size.saturating_sub(STAMP_DIGITS)));
    data
}

/// The size of a publication as a WebSocket frame.
pub(super) fn frame_bytes(channel: &str, size: u32) -> usize {
    let data = data(0, size as usize);
    let event = serde_json::json!({ "event": "b", "channel": channel, "data": data });
    gateway::websocket::text_frame(&event.to_string()).len()
}

/// Assembles WebSocket frames from chunks of bytes.
#[derive(Debug, Default)]
pub(super) struct Frames {
    rest: Vec<u8>,
}

impl Frames {
    /// Adds bytes, and calls `payload` for each frame that they complete.
    pub(super) fn feed(
        &mut self,
        bytes: &[u8],
        mut payload: impl FnMut(&[u8]),
    ) -> Result<(), &'static str> {
        if self.rest.is_empty() {
            let used = split(bytes, &mut payload)?;
            self.rest.extend_from_slice(&bytes[used..]);
        } else {
            self.rest.extend_from_slice(bytes);
            let used = split(&self.rest, &mut payload)?;
            self.rest.drain(..used);
        }
        Ok(())
    }
}

/// Calls `payload` for each complete frame. Returns the number of bytes used.
fn split(bytes: &[u8], payload: &mut impl FnMut(&[u8])) -> Result<usize, &'static str> {
    let mut used = 0;
    loop {
        let mut cursor = std::io::Cursor::new(&bytes[used..]);
        let header = FrameHeader::parse(&mut cursor)
            .map_err(|_| "the server sent an invalid WebSocket frame")?;
        let Some((_, length)) = header else {
            return Ok(used);
        };
        let start = used + cursor.position() as usize;
        let end = start + length as usize;
        let Some(whole) = bytes.get(start..end) else {
            return Ok(used);
        };
        payload(whole);
        used = end;
    }
}

/// The time of publishing in a frame, or `None` if the frame is not a publication of the
/// benchmark.
pub(super) fn published_ns(payload: &[u8]) -> Option<u64> {
    let at = payload
        .windows(DATA.len())
        .position(|window| window == DATA)?
        + DATA.len();
    let at = at
        + payload[at..]
            .iter()
            .position(|byte| !b"\\\":".contains(byte))?;
    let digits = payload.get(at..at + STAMP_DIGITS)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_survive_the_wire_in_pieces() {
        let mut wire = Vec::new();
        for now in [7, 8, 9] {
            let json = format!(
                r#"{{"event":"b","channel":"c","data":"{}"}}"#,
                data(now, 200)
            );
            wire.extend_from_slice(&gateway::websocket::text_frame(&json));
        }
        for size in [1, 3, 100, 10_000] {
            let mut frames = Frames::default();
            let mut stamps = Vec::new();
            for piece in wire.chunks(size) {
                frames
                    .feed(piece, |payload| stamps.extend(published_ns(payload)))
                    .unwrap();
            }
            assert_eq!(stamps, [7, 8, 9]);
        }
        assert_eq!(data(1, 5).len(), STAMP_DIGITS);
        assert_eq!(published_ns(br#"{"event":"pusher:pong","data":{}}"#), None);
    }
}
