//! Clients with permessage-deflate.

use super::*;
use crate::protocol::{Coding, Encoded};
use crate::websocket::MESSAGE_BYTES_MAX;
use crate::websocket::tests::{deflated, masked_frame};

/// The first byte of a compressed text frame, and of a plain one.
const COMPRESSED: u8 = 0xc1;
const PLAIN: u8 = 0x81;

fn bench() -> Bench {
    Bench {
        compresses: true,
        ..Bench::new(Slow::Disconnect)
    }
}

/// A compressed ping that inflates to this size.
fn ping(bytes: usize) -> Vec<u8> {
    let mut text = br#"{"event":"pusher:ping","data":{}}"#.to_vec();
    text.resize(bytes, b' ');
    masked_frame(COMPRESSED, [9; 4], &deflated(&text))
}

fn inflated(bench: &Bench) -> usize {
    let effects = bench.effects.iter();
    effects
        .filter(|effect| matches!(effect, Effect::Count(Count::Inflated { .. })))
        .count()
}

#[test]
fn subscribers_of_one_channel_receive_the_form_that_they_negotiated() {
    let mut bench = bench();
    let (_, with) = bench.subscriber();
    bench.compresses = false;
    let (_, without) = bench.subscriber();
    let take = || [&with, &without].map(|socket| socket.take_bytes(usize::MAX));
    take();
    bench.publish(1, "small");
    let [first, second] = take();
    assert_eq!((first[0], &first), (PLAIN, &second));

    bench.effects.clear();
    bench.publish(2, &"large ".repeat(200));
    let [compressed, plain] = take();
    assert_eq!((compressed[0], plain[0]), (COMPRESSED, PLAIN));
    let counts = bench.effects.iter().find_map(|effect| match effect {
        Effect::Count(Count::Delivered(_, counts)) => Some((counts.sent[0].bytes, counts.saved)),
        _ => None,
    });
    let (compressed, plain) = (compressed.len() as u64, plain.len() as u64);
    assert_eq!(counts, Some((plain + compressed, plain - compressed)));
}

#[test]
fn encrypted_channels_are_not_compressed() {
    for (name, first) in [("private-a", COMPRESSED), ("private-encrypted-a", PLAIN)] {
        let key = ChannelKey {
            channel: name.parse().unwrap(),
            ..key()
        };
        let publication = Publication {
            offset: Offset(1),
            body: Body::Message(Content::new("e", "x".repeat(1_000).as_str())),
            accepted_at: UnixTime(0),
        };
        let broadcast = Broadcast::publication(key, Epoch(1), Arc::new(publication));
        let Encoded::Frame(frame) = broadcast.encoded(pusher::PLAIN) else {
            panic!("a message has a frame");
        };
        assert_eq!(
            frame.for_client(Coding::Deflate(&mut Default::default())).0[0],
            first
        );
    }
}

#[test]
fn message_that_inflates_too_far_ends_the_connection_before_the_next_is_inflated() {
    let mut bench = bench();
    let (client, socket) = bench.connect();
    let bytes = [ping(100), ping(MESSAGE_BYTES_MAX + 1), ping(100)].concat();
    bench
        .worker
        .receive(NOW, client, &bytes, &mut bench.effects);
    bench.run();
    let written = socket.take(0);
    assert_eq!(written.matches("pusher:pong").count(), 1, "{written}");
    assert!(written.contains("inflates to more than"), "{written}");
    assert_eq!(inflated(&bench), 1);
}

#[test]
fn inflated_bytes_count_against_the_message_rate() {
    let burst = connection::Limits::default().messages.burst as usize;
    for (size, admitted) in [(100, burst), (MESSAGE_BYTES_MAX, burst / 16)] {
        let mut bench = bench();
        let (client, socket) = bench.connect();
        let bytes = ping(size).repeat(admitted + 10);
        bench
            .worker
            .receive(NOW, client, &bytes, &mut bench.effects);
        bench.run();
        let written = socket.take(0);
        assert_eq!(written.matches("pusher:pong").count(), admitted);
        assert_eq!(written.matches("too many messages").count(), 1);
        assert_eq!(inflated(&bench), admitted, "ignored messages cost nothing");
    }
}
