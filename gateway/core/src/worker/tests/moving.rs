//! Which clients are moved to other gateways.

use proto::app::Rate;
use proto::namespace::HistoryLimits;

use super::*;
use crate::protocol::mastodon::message::Format;
use crate::protocol::mastodon::send_on;
use crate::rebalance::{Scope, Settings};

const LATER: Timestamp = Timestamp(NOW.0 + 4_000);

fn order(scope: Scope) -> MoveOrder {
    MoveOrder {
        settings: Settings {
            scope,
            ..Settings::default()
        },
        connected_before: LATER,
        connections_of_apps: [(app().id, 8)].into(),
    }
}

impl Bench {
    /// A worker that follows the channel for a client that does not resume.
    fn with_plain_client() -> (Self, Socket) {
        let mut bench = Self::new(Slow::Disconnect);
        let (_, plain) = bench.subscriber();
        (bench, plain)
    }

    fn stream(&mut self, app: App, valid_for: Option<Duration>) -> Socket {
        let (_, socket) = self.open_stream(app, valid_for);
        self.run();
        socket.take(usize::MAX);
        socket
    }

    /// Lets the worker measure, and then move clients. Returns whether each of them resumes.
    fn moves(&mut self, most: usize, order: MoveOrder) -> Vec<bool> {
        let order = Arc::new(order);
        for (after_ms, clients) in [(0, 0), (2_000, 0), (4_000, most)] {
            let input = Input::Move(clients, Arc::clone(&order));
            let now = Timestamp(NOW.0 + after_ms);
            self.worker.handle(now, input, &mut self.effects);
        }
        self.run();
        let moved = self.effects.drain(..).filter_map(|effect| match effect {
            Effect::Count(Count::Moved { resumes }) => Some(resumes),
            _ => None,
        });
        moved.collect()
    }
}

#[test]
fn clients_that_resume_are_moved_first_and_others_only_if_chosen() {
    for (scope, most, expected) in [
        (Scope::Resuming, 9, &[true][..]),
        (Scope::All, 1, &[true]),
        (Scope::All, 9, &[true, false]),
    ] {
        let (mut bench, plain) = Bench::with_plain_client();
        let (client, socket) = bench.connect();
        let text = r#"{"event":"pusher:subscribe","data":{"channel":"room","recover":true}}"#;
        bench.send(client, Frame::Text(text));
        assert_eq!(bench.moves(most, order(scope)), expected);
        let is_moved = |socket: &Socket| socket.take(usize::MAX).contains(r#""code":4200"#);
        assert!(is_moved(&socket));
        assert_eq!(is_moved(&plain), expected.len() == 2);
    }
}

#[test]
fn a_stream_without_an_event_gets_its_position_as_one() {
    let (mut bench, _plain) = Bench::with_plain_client();
    let early = bench.stream(app(), None);
    bench.publish(1, "one");
    early.take(usize::MAX);
    let late = bench.stream(app(), None);
    assert_eq!(bench.moves(9, order(Scope::Resuming)), [true, true]);
    assert_eq!(early.take(0), "retry: 250\n");
    let position = format!("event: dunlin:position\ndata: {{}}\nid: {}\n\n", at(1));
    assert_eq!(late.take(0), format!("retry: 250\n{position}"));
}

#[test]
fn a_client_stays_if_the_history_would_not_hold_what_it_misses() {
    let usual = HistoryLimits::default();
    let seconds = Duration::from_secs;
    for (publications, bytes, age, expected) in [
        (4, usual.bytes, usual.age, 1),
        (3, usual.bytes, usual.age, 0),
        (0, usual.bytes, usual.age, 0),
        (4, 300, usual.age, 0),
        (4, usual.bytes, seconds(2), 0),
    ] {
        let (mut bench, _plain) = Bench::with_plain_client();
        let _stream = bench.stream(app(), None);
        let measure = Input::Move(0, Arc::new(order(Scope::Resuming)));
        bench.worker.handle(NOW, measure, &mut bench.effects);
        (1..=3).for_each(|offset| bench.publish(offset, "x"));
        let history = HistoryLimits {
            publications,
            age,
            bytes,
            ages_from_latest: false,
        };
        let namespace = Namespace {
            pattern: "*".into(),
            app: None,
            history,
            standby: Default::default(),
            slow: Slow::Disconnect,
            presence: Presence::List,
            client_history: Default::default(),
            is_durable: false,
        };
        let rules = Input::Rules(Arc::new(Namespaces::new(vec![namespace]).into()));
        bench.worker.handle(NOW, rules, &mut bench.effects);
        let moved = bench.moves(9, order(Scope::Resuming)).len();
        assert_eq!(moved, expected, "{publications}, {bytes}, {age:?}");
    }
}

#[test]
fn a_client_stays_if_it_might_not_be_admitted_again() {
    let rate = |per_s| Some(Rate { burst: 1, per_s });
    for (connections_max, connects, valid_s, expected) in [
        (Some(11), rate(200), 20, 1),
        (Some(10), rate(200), 20, 0),
        (Some(11), rate(199), 20, 0),
        (Some(11), rate(200), 19, 0),
    ] {
        let (mut bench, _plain) = Bench::with_plain_client();
        let mut app = app();
        (app.limits.connections_max, app.limits.connects) = (connections_max, connects);
        let _stream = bench.stream(app, Some(Duration::from_secs(valid_s)));
        let moved = bench.moves(9, order(Scope::Resuming)).len();
        assert_eq!(
            moved, expected,
            "{connections_max:?}, {connects:?}, {valid_s}"
        );
    }
}

#[test]
fn a_client_that_has_come_back_stays() {
    let (mut bench, _plain) = Bench::with_plain_client();
    let order = MoveOrder {
        connected_before: NOW,
        ..order(Scope::All)
    };
    assert!(bench.moves(9, order).is_empty());
}

#[test]
fn clients_of_mastodon_are_sent_on_in_their_own_protocol() {
    let mut bench = Bench::new(Slow::Disconnect);
    let delay = Some(Duration::from_secs(1));
    bench.has_chunks = true;
    let (_, stream) = bench.open(NewClient::Refused(send_on(Format::EventStream, delay)));
    bench.has_chunks = false;
    bench.run();
    assert_eq!(stream.take(0), "c\r\nretry: 1000\n\r\n");
    assert_eq!(bench.worker.connections(), 0);
    let (_, socket) = bench.open(NewClient::Refused(send_on(Format::WebSocket, None)));
    bench.run();
    let (written, _) = &*socket.0.borrow();
    assert_eq!(
        (written[0], &written[2..4]),
        (0x88, &1001_u16.to_be_bytes()[..])
    );
}
