//! Clients of Mastodon that lose events or their token.

use proto::mastodon::{self, BEGINS_WITHIN};
use proto::position::{Gap, GapReason};

use super::*;
use crate::protocol::Opaque;
use crate::protocol::mastodon::request::Parameters;
use crate::protocol::mastodon::session::Opening as Reading;
use crate::protocol::mastodon::{Report, Revoked, TokenId, Viewer, recheck, session};

/// Readers of one home timeline, with the tokens 0, 1, 2 …, whose channels attach after a time.
fn readers(count: TokenId, after: Duration) -> (Bench, Vec<Socket>) {
    let mut bench = Bench::new(Slow::Disconnect);
    bench.worker = bench.worker.among(100);
    let mut sockets = Vec::new();
    for id in 0..count {
        let viewer = Viewer {
            id,
            account: 1,
            scopes: "read".into(),
            languages: None,
            views_feeds: false,
        };
        let reading = Reading::websocket(Arc::new(viewer), &Parameters::of_query("stream=user"));
        sockets.push(
            bench
                .admit(App::new(mastodon::app(), "", ""), session(reading))
                .1,
        );
    }
    bench.attach_all(NOW + after);
    (bench, sockets)
}

/// How often the sessions have reported this.
fn reported(bench: &Bench, expected: &Report) -> usize {
    let is_expected = |effect: &&Effect| matches!(effect, Effect::Report(report) if report.get() == Some(expected));
    bench.effects.iter().filter(is_expected).count()
}

fn home() -> ChannelKey {
    ChannelKey {
        app: mastodon::app(),
        channel: mastodon::channel("1").unwrap(),
    }
}

/// How many of the sockets have received a text since the last call.
fn received(sockets: &[Socket], text: &str) -> usize {
    sockets
        .iter()
        .filter(|socket| socket.take(usize::MAX).contains(text))
        .count()
}

#[test]
fn readers_with_a_gap_are_disconnected_in_turn_and_receive_until_then() {
    let (mut bench, sockets) = readers(5, Duration::ZERO);
    let gap = Gap {
        reason: GapReason::NewEpoch,
        earliest: Offset(1),
        latest: at(0),
    };
    for _ in 0..2 {
        bench.step_of(
            home(),
            Step::Gap {
                workers: Workers::only(WorkerId(0)),
                gap,
                kept: None,
            },
        );
    }
    bench.run();
    assert_eq!(received(&sockets, "events were lost"), 2);
    assert_eq!(reported(&bench, &Report::Reload), 5);
    bench.publish_to(home(), 1, "4711");
    assert_eq!(received(&sockets, "4711"), 3);
    for (second, expected) in [(1, 2), (2, 1), (3, 0)] {
        bench.worker.advance(NOW + Duration::from_secs(second));
        bench.run();
        assert_eq!(received(&sockets, "events were lost"), expected);
    }
}

#[test]
fn a_stream_that_begins_late_has_lost_events() {
    for (after, expected) in [(BEGINS_WITHIN / 2, 0), (BEGINS_WITHIN, 1)] {
        let (bench, sockets) = readers(1, after);
        assert_eq!(received(&sockets, "events were lost"), expected);
        assert!(reported(&bench, &Report::Recheck(recheck::Input::Attached(0))) > 0);
    }
}

#[test]
fn only_revoked_tokens_lose_their_connections() {
    let (mut bench, sockets) = readers(3, Duration::ZERO);
    bench.worker.handle(
        NOW,
        Input::Announcement(Opaque::new(Revoked([0, 2].into()))),
        &mut bench.effects,
    );
    bench.publish_to(home(), 1, "4711");
    assert_eq!(
        [0, 1, 2].map(|token| received(&sockets[token..=token], "4711")),
        [0, 1, 0]
    );
    assert!(reported(&bench, &Report::Recheck(recheck::Input::Closed(2))) > 0);
}

#[test]
fn a_client_that_is_still_reading_gets_more_time_for_its_pong() {
    // One refused write is what a new socket does too.
    for (rooms, is_reading) in [(&[usize::MAX][..], false), (&[1, usize::MAX], true)] {
        let mut bench = Bench::new(Slow::Gap);
        let (client, socket) = bench.connect();
        bench.tick(NOW + Duration::from_secs(121));
        socket.take(0);
        bench.worker.clients.send(client, "more".into());
        bench.run();
        for room in rooms {
            socket.take(*room);
            bench.worker.writable(client, &mut bench.effects);
        }
        for (seconds, is_open) in [(155, is_reading), (190, false)] {
            bench.tick(NOW + Duration::from_secs(seconds));
            assert_eq!(bench.worker.clients.connection(client).is_some(), is_open);
        }
    }
}
