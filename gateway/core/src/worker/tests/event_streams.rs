//! The bytes of event streams, with and without chunks.

use proptest::prelude::*;
use proto::position::{Gap, GapReason};

use super::*;
use crate::retained::Retained;

impl Bench {
    /// Opens a stream without a cursor. The channels are ordered by name.
    fn stream_of(&mut self, channels: &[&str]) -> (ConnectionIndex, Socket) {
        let request = sse::Request {
            channels: channels.iter().map(|name| allowed(name)).collect(),
            cursor: vec![None; channels.len()],
            rewind: None,

            user: None,
            envelope: false,
            counts: false,
            valid_for: None,
        };
        self.admit(app(), sse::session(request))
    }

    /// The edge follows the next channel that the worker asks for.
    fn attach_next(&mut self, now: Timestamp, kept: Option<Retained>) {
        let request = self.worker.next_for_edge();
        self.attach(now, request, kept);
    }

    /// A cursor before the channel's position gets a gap.
    fn attach(&mut self, now: Timestamp, request: Option<edge::Input>, kept: Option<Retained>) {
        let Some(edge::Input::Follow {
            worker,
            follow,
            key,
            cursor,
        }) = request
        else {
            panic!("a channel waits");
        };
        let step = Step::Attached {
            worker,
            follow,
            position: at(7),
            kept,
        };
        let resumed = cursor.map(|cursor| Step::Resumed {
            worker,
            cursor,
            resumption: match cursor == at(7) {
                true => Resumption::Whole(Vec::new()),
                false => Resumption::Gap(Gap {
                    reason: GapReason::Expired,
                    earliest: Offset(8),
                    latest: at(7),
                }),
            },
            changes_after: Offset::ZERO,
        });
        for step in [step].into_iter().chain(resumed) {
            let input = Input::Step(key.clone(), step);
            self.worker.handle(now, input, &mut self.effects);
        }
        self.run();
    }
}

fn retained(offset: u64) -> Retained {
    let body = Body::Message(Content::new("e", "last"));
    Retained {
        since: NOW,
        epoch: Epoch(1),
        publication: Arc::new(Publication::of_owner(Offset(offset), body)),
    }
}

fn position(id: &str) -> String {
    format!("event: dunlin:position\ndata: {{}}\nid: {id}\n\n")
}

/// The body in whole chunks, and whether the last chunk follows them.
fn decoded(mut chunks: &str) -> (String, bool) {
    let mut body = String::new();
    while let Some((length, rest)) = chunks.split_once("\r\n") {
        let (data, rest) = rest.split_at(usize::from_str_radix(length, 16).unwrap());
        chunks = rest.strip_prefix("\r\n").expect("a chunk ends with CRLF");
        if data.is_empty() {
            assert_eq!(chunks, "", "nothing follows the last chunk");
            return (body, true);
        }
        body += data;
    }
    assert_eq!(chunks, "");
    (body, false)
}

#[test]
fn a_quiet_stream_has_its_position_and_then_only_pings() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (_, socket) = bench.stream_of(&["room"]);
    bench.attach_next(NOW, None);
    assert_eq!(socket.take(usize::MAX), position(&at(7).to_string()));
    bench.tick(NOW + Duration::from_secs(30));
    bench.run();
    assert_eq!(socket.take(usize::MAX), ":\nevent: dunlin:ping\n\n");
}

#[test]
fn a_resumed_stream_that_is_not_attached_has_its_position_before_a_ping() {
    let mut bench = Bench::new(Slow::Disconnect);
    let request = sse::Request {
        channels: vec![allowed("room")],
        cursor: vec![Some(at(3))],
        rewind: None,
        user: None,
        envelope: false,
        counts: false,
        valid_for: None,
    };
    let (_, socket) = bench.admit(app(), sse::session(request));
    for (seconds, expected) in [(7, &*position(&at(3).to_string())), (40, sse::PING)] {
        bench.tick(NOW + Duration::from_secs(seconds));
        bench.run();
        assert_eq!(socket.take(usize::MAX), expected);
    }
}

#[test]
fn a_stream_that_opens_without_all_channels_gets_each_position() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (_, socket) = bench.stream_of(&["a", "b", "c"]);
    bench.attach_next(NOW, None);
    assert_eq!(socket.take(usize::MAX), "");
    let (later, known) = (NOW + Duration::from_secs(7), at(7));
    bench.tick(later);
    bench.run();
    assert_eq!(socket.take(usize::MAX), position(&format!("{known},-,-")));
    bench.attach_next(later, None);
    let expected = position(&format!("{known},{known},-"));
    assert_eq!(socket.take(usize::MAX), expected);
}

#[test]
fn the_retained_publication_comes_before_the_first_position() {
    let block = format!("{}event: e\ndata: last\nid: {}\n\n", sse::PING, at(7));
    for (kept, first) in [(Some(retained(7)), &*block), (None, "")] {
        let mut bench = Bench::new(Slow::Disconnect);
        let (_, socket) = bench.stream_of(&["cache-room"]);
        bench.attach_next(NOW, kept);
        let expected = first.to_owned() + &position(&at(7).to_string());
        assert_eq!(socket.take(usize::MAX), expected);
    }
}

#[test]
fn a_retained_publication_that_is_ahead_is_no_miss_and_comes_in_its_turn() {
    for (kept, is_miss) in [(Some(retained(8)), false), (None, true)] {
        let mut bench = Bench::new(Slow::Disconnect);
        let (client, socket) = bench.connect();
        bench.send(
            client,
            Frame::Text(r#"{"event":"pusher:subscribe","data":{"channel":"cache-room"}}"#),
        );
        bench.attach_next(NOW, kept);
        let first = socket.take(usize::MAX);
        assert!(
            first.contains("subscription_succeeded") && !first.contains("last"),
            "{first}"
        );
        assert_eq!(first.contains("cache_miss"), is_miss, "{first}");
        let channel = "cache-room".parse().unwrap();
        bench.publish_to(ChannelKey { channel, ..key() }, 8, "last");
        assert!(socket.take(usize::MAX).contains("last"));
    }
}

proptest! {
    /// The channels of a stream and of its user attach in any order, between publications and timeouts.
    #[test]
    fn the_id_of_a_stream_never_goes_back(first in prop::sample::select(vec!["cache-room", "room"]), kept in prop::option::of(7_u64..9), has_second: bool, has_user: bool, envelope: bool, cursor in prop::option::of(6_u64..8), turns in prop::collection::vec((0_usize..3, any::<bool>()), 3)) {
        let channels = &[first, "second"][..=usize::from(has_second)];
        let mut bench = Bench::new(Slow::Disconnect);
        let (_, socket) = bench.admit(app(), sse::session(sse::Request {
            channels: channels.iter().map(|name| allowed(name)).collect(),
            cursor: vec![cursor.map(at); channels.len()],
            rewind: None,
            user: has_user.then(|| (proto::channel::ChannelName::of_user("ann").unwrap(), 0)),
            envelope,
            counts: false,
            valid_for: None,
        }));
        let key = app().channel(first.parse().unwrap());
        let mut requests = Vec::from_iter(std::iter::from_fn(|| bench.worker.next_for_edge()));
        requests.retain(|request| matches!(request, edge::Input::Follow { .. }));
        let (mut now, mut head, mut body) = (NOW, None, String::new());
        for (choice, is_late) in turns.into_iter().take(requests.len()) {
            let request = requests.remove(choice % requests.len());
            let is_first = matches!(&request, edge::Input::Follow { key: its, .. } if *its == key);
            bench.attach(now, Some(request), kept.filter(|_| is_first).map(retained));
            if let Some(offset) = head.or(is_first.then_some(7)) {
                head = Some(offset + 1);
                bench.publish_to(key.clone(), offset + 1, "news");
            }
            body += &socket.take(usize::MAX);
            prop_assert!(!requests.is_empty() || body.contains("news"), "it opens at once");
            if is_late {
                now = now + Duration::from_secs(30);
                bench.tick(now);
                bench.run();
            }
        }
        body += &socket.take(usize::MAX);

        let ids = body.lines().filter_map(|line| line.strip_prefix("id: "));
        let offsets = ids.map(|id| sse::cursor(id, channels.len()).unwrap()[0].map(|at| at.offset.0));
        let offsets = Vec::from_iter(offsets);
        prop_assert!(offsets.is_sorted() && offsets.last() == Some(&head), "{body}");
        prop_assert!(cursor != Some(7) || body.starts_with("event: dunlin:position"), "{body}");
    }

    /// A client reads at any speed, and may be disconnected for that.
    #[test]
    fn a_complete_stream_ends_with_a_whole_block(
        has_two_channels: bool,
        rounds in prop::collection::vec((0_usize..700, 0_usize..900), 1..12),
    ) {
        let channels = &["room", "second"][..=usize::from(has_two_channels)];
        let mut bench = Bench::new(Slow::Disconnect);
        let (_, plain) = bench.stream_of(channels);
        bench.has_chunks = true;
        let (client, socket) = bench.stream_of(channels);
        bench.attach_all(NOW);
        let mut chunks = String::new();
        for (offset, (bytes, room)) in (1..).zip(rounds) {
            chunks += &socket.take(room);
            bench.worker.writable(client, &mut bench.effects);
            bench.publish(offset, &"x".repeat(bytes));
        }
        let is_cut_off = bench.worker.clients.connection(client).is_none();
        bench.worker.leave_now(NOW, CloseReason::GoingAway, &mut bench.effects);
        chunks += &socket.take(usize::MAX);
        bench.worker.writable(client, &mut bench.effects);
        bench.run();

        let (body, is_complete) = decoded(&(chunks + &socket.take(0)));
        let whole = plain.take(0);
        prop_assert_eq!(is_complete, !(is_cut_off && has_two_channels));
        prop_assert!(whole.starts_with(&body));
        prop_assert!(is_cut_off || whole == body);
        prop_assert!(!is_complete || body.ends_with("\n\n"));
    }
}
