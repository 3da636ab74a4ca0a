//! Server-sent events: the encoding of blocks, and the cursor in their `id`.
//! <https://html.spec.whatwg.org/multipage/server-sent-events.html>
//!
//! Each publication is a block with `event`, `data` and `id`. In a stream of one channel, the `id`
//! is the position of the channel, so all clients receive the same block. In a stream of several
//! channels, the `id` contains all their positions in the order of their names, so it differs
//! between connections.
//!
//! Readers differ, so blocks follow three rules:
//!
//! - A publication's block has only its own fields. Hand-written readers judge a block by its first
//!   line, and would skip a publication after a comment or `retry`.
//! - A block with an `id` has data, because some libraries ignore the `id` otherwise.
//! - A block without data has an event name, because other libraries pass it on as an empty message.
//!
//! Channel names have the [basic alphabet](proto::channel::Alphabet::Basic), unless a backend signs
//! the request. Clients receive a binary payload as base64, and no tags.

use std::borrow::Cow;
use std::fmt::Write;
use std::time::Duration;

use proto::app::App;
use proto::position::{Gap, Position};

use crate::access::{DenyReason, Principal, check_subscriptions};
use crate::connection::Limits;
use crate::protocol::has_control;

mod broadcasts;
mod session;

pub(super) use broadcasts::ENCODERS;
pub use session::{Request, session};

/// A block that tells nothing. It keeps proxies from closing a quiet stream, and ends the first line
/// of a stream before a publication.
pub const PING: &str = ":\nevent: dunlin:ping\n\n";

/// How long a client waits before it connects to another gateway.
pub const RETRY_SOON: Duration = Duration::from_millis(250);

/// The shortest pause of a client that has lost its stream, or was refused.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The time over which such clients are spread. They then wait 3 s on average, as browsers do by
/// default.
const PAUSE_SPREAD_MS: u64 = 4_000;

/// The event that only gives a client its position.
pub const POSITION: &str = "dunlin:position";

/// Maximum number of channels of one stream. Each block contains the positions of all of them.
pub const CHANNELS_MAX: usize = 64;

/// Represents an unknown position in a cursor.
const UNKNOWN: &str = "-";

/// Checks the number of channels that a stream names.
///
/// # Errors
/// A message for the client, with the limit that binds.
pub fn check_count(app: &App, channels: usize, limits: &Limits) -> Result<(), String> {
    let (most, remedy) = match check_subscriptions(app, Principal::Client, limits, channels) {
        Err(DenyReason::TooManySubscriptions(most)) if (most as usize) < CHANNELS_MAX => {
            (most as usize, " (subscriptions_max); name fewer")
        }
        _ if channels > CHANNELS_MAX => (CHANNELS_MAX, "; open another stream for the others"),
        _ => return Ok(()),
    };
    Err(format!("a stream may have {most} channels{remedy}"))
}

/// The first part of a block: event and data. Data with several lines becomes several fields.
pub fn body(event: &str, data: &str) -> String {
    let mut block = String::with_capacity(event.len() + data.len() + 32);
    // `message` is the default.
    if event != "message" {
        push_field(&mut block, "event", &one_line(event));
    }
    for line in split_lines(data) {
        push_field(&mut block, "data", line);
    }
    block
}

/// The last part of a block: the `id`, and the blank line that ends the block.
pub fn tail<'a>(cursor: impl IntoIterator<Item = &'a Option<Position>>) -> String {
    let mut id = String::with_capacity(40);
    id.push_str("id: ");
    for (i, position) in cursor.into_iter().enumerate() {
        if i > 0 {
            id.push(',');
        }
        match position {
            Some(position) => write!(id, "{position}").expect("a String takes everything"),
            None => id.push_str(UNKNOWN),
        }
    }
    id.push_str("\n\n");
    id
}

/// The field that sets how long the client waits after the end of a stream, from now on.
pub fn retry(pause: Duration) -> String {
    format!("retry: {}\n", pause.as_millis())
}

/// A block that only gives a client its position.
pub fn position_block<'a>(cursor: impl IntoIterator<Item = &'a Option<Position>>) -> String {
    body(POSITION, "{}") + &tail(cursor)
}

/// Like [`position_block`], before a rewind that lacks earlier publications of a channel.
pub fn truncated_block(channel: &str, cursor: &[Option<Position>]) -> String {
    let data = serde_json::json!({ "channel": channel, "truncated": true });
    body(POSITION, &data.to_string()) + &tail(cursor)
}

/// A pause of at least `wait`, which differs between clients.
pub fn varied_pause(wait: Duration, random: u64) -> Duration {
    wait.max(PAUSE_MIN) + Duration::from_millis(random % PAUSE_SPREAD_MS)
}

/// A whole stream that only makes its client connect again. It repeats the client's last `id`.
pub fn return_later(pause: Duration, reason: &str, last_id: Option<&str>) -> String {
    let mut stream = retry(pause);
    push_field(&mut stream, "", &one_line(reason));
    if let Some(id) = last_id.filter(|id| !id.is_empty()) {
        stream += &body(POSITION, "{}");
        push_field(&mut stream, "id", &one_line(id));
        stream.push('\n');
    }
    stream
}

/// A whole stream that makes its client connect to another gateway, after `delay` if there is one.
pub fn send_on(delay: Option<Duration>, cursor: &[Option<Position>]) -> String {
    let mut stream = retry(delay.unwrap_or(RETRY_SOON));
    if cursor.iter().any(Option::is_some) {
        stream += &position_block(cursor);
    }
    stream
}

/// Parses the last `id` of a stream with this number of channels.
///
/// # Errors
/// The message for the client.
pub fn cursor(text: &str, channels: usize) -> Result<Vec<Option<Position>>, String> {
    let position = |part: &str| match part {
        UNKNOWN => Ok(None),
        part => part.parse().map(Some),
    };
    let parts = text.trim().split(',');
    let positions: Vec<_> = parts
        .take(CHANNELS_MAX + 1)
        .map(position)
        .collect::<Result<_, _>>()
        .map_err(|invalid| format!("the last event id is not from this server: {invalid}"))?;
    if positions.len() != channels {
        return Err(format!(
            "the last event id is from a stream of {} channels, but this one has {channels}; request the same channels again",
            positions.len()
        ));
    }
    Ok(positions)
}

/// The first part of a block that announces a gap.
pub fn gap(channel: &str, gap: &Gap) -> String {
    let data = serde_json::json!({
        "channel": channel,
        "reason": gap.reason.as_str(),
        "earliest": gap.earliest.0,
        "latest": gap.latest.to_string(),
    });
    body("gap", &data.to_string())
}

/// Replaces control characters in a name. A line break would begin another field or event. The
/// gateway refuses such names, but nodes can have older publications.
fn one_line(name: &str) -> Cow<'_, str> {
    if !has_control(name) {
        return name.into();
    }
    name.replace(char::is_control, " ").into()
}

fn push_field(block: &mut String, name: &str, value: &str) {
    block.push_str(name);
    block.push_str(": ");
    block.push_str(value);
    block.push('\n');
}

/// Splits text into lines as clients do: at CR, LF or both.
fn split_lines(data: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(data);
    std::iter::from_fn(move || {
        let text = rest?;
        let Some(at) = text.find(['\r', '\n']) else {
            rest = None;
            return Some(text);
        };
        let ending = if text[at..].starts_with("\r\n") { 2 } else { 1 };
        rest = Some(&text[at + ending..]);
        Some(&text[..at])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::position::{Epoch, GapReason, Offset};

    fn position(offset: u64) -> Position {
        Position {
            epoch: Epoch(0xa),
            offset: Offset(offset),
        }
    }

    #[test]
    fn a_stream_of_too_many_channels_is_told_the_lower_limit() {
        let app = crate::worker::tests::app();
        let check = |channels, most| check_count(&app, channels, &Limits::new(most, 1, 1));
        assert_eq!((check(2, 2), check(64, 1_000)), (Ok(()), Ok(())));
        for (channels, most, told) in [(3, 2, "2"), (65, 2, "2"), (65, 1_000, "64")] {
            let message = check(channels, most).unwrap_err();
            assert!(message.contains(&format!(" {told} channels")), "{message}");
            assert_eq!(message.contains("subscriptions_max"), most == 2);
        }
    }

    #[test]
    fn blocks() {
        assert_eq!(body("message", "hello"), "data: hello\n");
        assert_eq!(
            body("news", "a\nb\r\nc\rd\n"),
            "event: news\ndata: a\ndata: b\ndata: c\ndata: d\ndata: \n"
        );
        assert_eq!(body("e", ""), "event: e\ndata: \n");
        assert_eq!(tail(&[Some(position(3))]), "id: 000000000000000a-3\n\n");
        assert_eq!(
            tail(&[Some(position(3)), None]),
            "id: 000000000000000a-3,-\n\n"
        );
        assert_eq!(
            gap(
                "room",
                &Gap {
                    reason: GapReason::NewEpoch,
                    earliest: Offset(1),
                    latest: position(2)
                }
            ),
            "event: gap\ndata: {\"channel\":\"room\",\"earliest\":1,\"latest\":\"000000000000000a-2\",\"reason\":\"epoch\"}\n"
        );
    }

    #[test]
    fn a_stream_that_sends_its_client_away_has_no_block_without_data() {
        let block = "event: dunlin:position\ndata: {}\nid: 000000000000000a-3\n\n";
        let (second, cursor) = (Duration::from_secs(1), [Some(position(3))]);
        assert_eq!(send_on(None, &[None]), "retry: 250\n");
        assert_eq!(send_on(None, &cursor), format!("retry: 250\n{block}"));
        let refused = |id| return_later(second, "full\n\ndata: x", id);
        let first = "retry: 1000\n: full  data: x\n";
        assert_eq!([refused(None), refused(Some(""))], [first; 2]);
        assert_eq!(refused(Some("000000000000000a-3")), [first, block].concat());
    }

    #[test]
    fn pauses_vary_over_four_seconds_after_the_wait() {
        let pause = |secs, random| varied_pause(Duration::from_secs(secs), random).as_millis();
        assert_eq!(
            [pause(0, 0), pause(0, 3_999), pause(0, 4_000)],
            [1_000, 4_999, 1_000]
        );
        assert_eq!(pause(30, 7), 30_007);
    }

    #[test]
    fn a_cursor_that_comes_back_is_read_as_it_was_written() {
        let positions = [Some(position(3)), None, Some(position(0))];
        let id = tail(&positions);
        let id = id.trim().strip_prefix("id: ").unwrap();
        assert_eq!(cursor(id, 3), Ok(positions.to_vec()));
        assert!(cursor(id, 2).unwrap_err().contains("of 3 channels"));
        for wrong in ["", "x", "000000000000000a", "000000000000000a-1,", "-,-,x"] {
            assert!(
                cursor(wrong, 1)
                    .unwrap_err()
                    .contains("not from this server"),
                "{wrong:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_cursors_never_panic(text in ".{0,80}", channels in 0_usize..70) {
            let _ = cursor(&text, channels);
        }

        /// Neither a name nor data can end a block early or begin another field.
        #[test]
        fn data_stays_data(name in "e[a-z:\r\n\0 ]{0,20}", data in "[a-z:\r\n ]{0,60}") {
            let block = body(&name, &data);
            let mut lines = block.lines();
            let shown = format!("event: {}", name.replace(['\r', '\n', '\0'], " "));
            prop_assert_eq!(lines.next(), Some(&*shown));
            let mut got = Vec::new();
            for line in lines {
                let value = line.strip_prefix("data: ");
                prop_assert!(value.is_some(), "{line:?}");
                got.extend(value);
            }
            let normal = data.replace("\r\n", "\n").replace('\r', "\n");
            prop_assert_eq!(got.join("\n"), normal);
            prop_assert!(!block.contains('\r'));
        }
    }
}
