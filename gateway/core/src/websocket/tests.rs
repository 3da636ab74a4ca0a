use flate2::Compression;
use flate2::write::DeflateEncoder;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

pub(super) fn seeded() -> ProptestConfig {
    ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Bytes up to `highest`, without a pattern.
pub(super) fn noise(length: usize, highest: u8) -> Vec<u8> {
    let mut state = length as u64;
    let mut next = || {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        ((state >> 33) % (u64::from(highest) + 1)) as u8
    };
    (0..length).map(|_| next()).collect()
}

/// The payload of a compressed message of a client.
pub(crate) fn deflated(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.flush().unwrap();
    let flushed = encoder.get_ref();
    flushed[..flushed.len() - 4].to_vec()
}

/// A final frame of a client. The mask is zero, so the payload is plain.
fn client_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    masked_frame(0x80 | opcode, [0; 4], payload)
}

/// A frame of a client. `first`: the byte with the flags and the opcode.
pub(crate) fn masked_frame(first: u8, mask: [u8; 4], payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![first];
    match payload.len() {
        len @ 0..=125 => frame.push(0x80 | len as u8),
        len @ 126..=65_535 => {
            frame.push(0x80 | 126);
            frame.extend_from_slice(&(len as u16).to_be_bytes());
        }
        len => {
            frame.push(0x80 | 127);
            frame.extend_from_slice(&(len as u64).to_be_bytes());
        }
    }
    frame.extend_from_slice(&mask);
    frame.extend(
        payload
            .iter()
            .zip(mask.iter().cycle())
            .map(|(byte, key)| byte ^ key),
    );
    frame
}

pub(super) fn feed(
    socket: &mut WebSocket,
    bytes: &[u8],
) -> (Result<(), Close>, Vec<Event>, Vec<u8>) {
    let (mut events, mut output) = (Vec::new(), Vec::new());
    let result = socket.feed(bytes, &mut output, |event| events.push(event));
    (result, events, output)
}

#[test]
fn a_text_frame_matches_the_rfc() {
    assert_eq!(text_frame("Hello")[..], *b"\x81\x05Hello");
}

#[test]
fn a_client_reads_the_ping_frame() {
    let mut client = WebSocketContext::new(Role::Client, None);
    let mut output = Vec::new();
    let input = PING;
    let read = client.read(&mut Pipe {
        input,
        output: &mut output,
    });
    assert_eq!(read.unwrap(), tungstenite::Message::Ping(Bytes::new()));
}

#[test]
fn pings_are_answered_and_text_comes_through() {
    let mut socket = WebSocket::new(false);
    let mut bytes = client_frame(9, b"hi");
    bytes.extend(client_frame(1, b"text"));
    let (result, events, output) = feed(&mut socket, &bytes);
    assert_eq!(
        (result, events),
        (Ok(()), vec![Event::Message(Message::Text("text".into()))])
    );
    assert_eq!(output, b"\x8a\x02hi");
}

#[test]
fn a_client_that_closes_is_answered() {
    let mut socket = WebSocket::new(false);
    let (_, events, output) = feed(&mut socket, &client_frame(8, &1000_u16.to_be_bytes()));
    assert_eq!(events, [Event::Closed]);
    assert_eq!(output, b"\x88\x02\x03\xe8");
}

#[test]
fn a_close_frame_has_its_code_and_a_reason_that_fits() {
    let mut socket = WebSocket::new(false);
    let mut output = Vec::new();
    socket.close(Some((4001, &"ü".repeat(100))), &mut output);
    assert_eq!(output[..4], [0x88, 2 + 122, 0x0f, 0xa1]);
    let (_, events, again) = feed(&mut socket, &client_frame(8, &4001_u16.to_be_bytes()));
    assert_eq!(
        (events, again),
        (vec![Event::Closed], vec![]),
        "one close frame is enough"
    );
}

#[test]
fn a_large_frame_is_refused_by_its_header() {
    let mut socket = WebSocket::new(false);
    let head = &client_frame(1, &vec![b'x'; MESSAGE_BYTES_MAX + 1])[..14];
    assert_eq!(
        feed(&mut socket, head).0.unwrap_err().reason,
        CloseReason::TooLarge
    );
}

/// The rest of a refused frame still arrives.
#[test]
fn after_a_refusal_the_rest_is_dropped() {
    let mut socket = WebSocket::new(false);
    let frame = client_frame(1, &vec![b'x'; 4 * MESSAGE_BYTES_MAX]);
    let (first, rest) = frame.split_at(16 * 1_024);
    let close = feed(&mut socket, first).0.unwrap_err();
    let mut output = Vec::new();
    socket.close(Some((1009, &close.message)), &mut output);
    assert_eq!(output[..4], [0x88, output[1], 0x03, 0xf1], "1009");
    for piece in rest.chunks(16 * 1_024) {
        assert_eq!(feed(&mut socket, piece), (Ok(()), vec![], vec![]));
    }
}

#[test]
fn invalid_frames_are_protocol_errors() {
    for bytes in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        b"\x81\x05Hello",
        b"\x83\x80\0\0\0\0",
    ] {
        let mut socket = WebSocket::new(false);
        assert_eq!(
            feed(&mut socket, bytes).0.unwrap_err().reason,
            CloseReason::ProtocolError,
            "{bytes:?}"
        );
    }
}

#[test]
fn text_that_is_not_utf8_has_a_reason_of_its_own() {
    let (result, ..) = feed(&mut WebSocket::new(false), b"\x81\x81\0\0\0\0\xff");
    assert_eq!(result.unwrap_err().reason, CloseReason::InvalidText);
}

proptest! {
    /// Messages arrive complete, however the network divides them.
    #[test]
    fn torn_frames_are_put_together(text in "[a-z]{0,400}", cuts in prop::collection::vec(1_usize..50, 1..60)) {
        let mut socket = WebSocket::new(false);
        let bytes = client_frame(1, text.as_bytes());
        let mut rest = &bytes[..];
        let mut all = Vec::new();
        for cut in cuts.into_iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (now, later) = rest.split_at(cut.min(rest.len()));
            let (result, events, _) = feed(&mut socket, now);
            prop_assert_eq!(result, Ok(()));
            all.extend(events);
            rest = later;
        }
        prop_assert_eq!(all, vec![Event::Message(Message::Text(text))]);
    }

    #[test]
    fn arbitrary_bytes_never_panic(chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..10)) {
        let mut socket = WebSocket::new(false);
        for chunk in chunks {
            let _ = feed(&mut socket, &chunk);
        }
    }
}
