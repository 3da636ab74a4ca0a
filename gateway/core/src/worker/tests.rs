use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use proto::content::Content;
use proto::id::{GatewayRef, Incarnation};
use proto::namespace::{Namespace, Presence, Slow};
use proto::position::{Epoch, Offset, Position};
use proto::publication::Body;
use proto::publication::Publication;

use super::*;
use crate::attachment::Resumption;
use crate::protocol::Protocol;
use crate::workers::Workers;
use proto::app::{App, Apps};

mod crowd;
mod moving;
mod readers;

const NOW: Timestamp = Timestamp(5_000_000);

/// A socket that keeps what was written, up to a limit.
#[derive(Clone, Default)]
struct Socket(Rc<RefCell<(Vec<u8>, usize)>>);

impl io::Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (written, room) = &mut *self.0.borrow_mut();
        if *room == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = bytes.len().min(*room);
        written.extend_from_slice(&bytes[..count]);
        *room -= count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Socket {
    /// What was written since the last call, with room for this much more.
    fn take(&self, room: usize) -> String {
        let (written, left) = &mut *self.0.borrow_mut();
        *left = room;
        String::from_utf8_lossy(&std::mem::take(written)).into_owned()
    }
}

struct Bench {
    worker: Worker<Socket>,
    effects: Vec<Effect>,
    /// Whether the app counts subscribers.
    counts: bool,
}

impl Bench {
    fn new(slow: Slow) -> Self {
        Self::with_presence(slow, Presence::List)
    }

    fn with_presence(slow: Slow, presence: Presence) -> Self {
        let namespace = Namespace {
            pattern: "*".into(),
            app: None,
            history: Default::default(),
            standby: Default::default(),
            slow,
            presence,
            is_durable: false,
        };
        let config = Config {
            gateway: GatewayRef {
                id: "g".parse().unwrap(),
                incarnation: Incarnation(1),
            },
            activity_timeout: Duration::from_secs(120),
            limits: connection::Limits::default(),
            outbox_bytes_max: 2_000,
            outbox_age_max: Duration::from_secs(20),
            budget_bytes: 100_000,
            namespaces: Namespaces::new(vec![namespace]),
        };
        Self {
            worker: Worker::new(WorkerId(0), config, NOW),
            effects: Vec::new(),
            counts: false,
        }
    }

    fn connect(&mut self) -> (ConnectionIndex, Socket) {
        let socket = Socket::default();
        socket.take(usize::MAX);
        let mut app = App::new("a".parse().unwrap(), "key", "secret");
        app.subscription_count = self.counts;
        let opening = Opening {
            socket: socket.clone(),
            head: Bytes::new(),
            client: NewClient::WebSocket(Protocol::PUSHER, Arc::new(app)),
        };
        let client = self.worker.open(NOW, opening, &mut self.effects);
        (client, socket)
    }

    /// A client sends a command for a channel.
    fn command(&mut self, client: ConnectionIndex, event: &str) {
        let text = format!(r#"{{"event":"{event}","data":{{"channel":"room"}}}}"#);
        let mut frame = vec![0x81, 0x80 | text.len() as u8, 0, 0, 0, 0];
        frame.extend(text.as_bytes());
        let effects = &mut self.effects;
        assert!(self.worker.receive(NOW, client, &frame, effects));
    }

    fn step(&mut self, step: Step) {
        self.step_of(key(), step);
    }

    fn step_of(&mut self, key: ChannelKey, step: Step) {
        let origin = |_: &ChannelKey| (ShardId(0), Fence(1));
        let input = Input::from_step(NOW, key, step, origin);
        self.worker.handle(NOW, input, &mut self.effects);
    }

    /// Connects a client that receives the channel.
    fn subscriber(&mut self) -> (ConnectionIndex, Socket) {
        let (client, socket) = self.connect();
        self.command(client, "pusher:subscribe");
        if let Some(edge::Input::Follow { worker, follow, .. }) = self.worker.next_for_edge() {
            self.step(Step::Attached {
                worker,
                follow,
                position: at(0),
                kept: None,
            });
        }
        self.run();
        (client, socket)
    }

    fn publish(&mut self, offset: u64, data: &str) {
        self.publish_to(key(), offset, data);
    }

    fn publish_to(&mut self, key: ChannelKey, offset: u64, data: &str) {
        let publication = Publication {
            offset: Offset(offset),
            body: Body::Message(Content::new("e", data)),
            accepted_at: UnixTime(0),
        };
        let deliver = Step::Deliver {
            workers: Workers::only(WorkerId(0)),
            epoch: Epoch(1),
            publication: Arc::new(publication),
        };
        self.step_of(key, deliver);
        self.run();
    }

    fn run(&mut self) {
        let effects = &mut self.effects;
        while let Some(slice) = self.worker.next_slice() {
            let deliveries = self.worker.deliver(&slice, effects);
            self.worker
                .finish(&slice, deliveries, (Duration::ZERO, UnixTime(0)), effects);
        }
        self.worker.flush(effects);
    }
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "a".parse().unwrap(),
        channel: "room".parse().unwrap(),
    }
}

fn at(offset: u64) -> Position {
    Position {
        epoch: Epoch(1),
        offset: Offset(offset),
    }
}

#[test]
fn the_edge_follows_a_channel_from_its_first_subscriber_to_its_last() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (first, _) = bench.connect();
    let (second, _) = bench.connect();
    bench.command(first, "pusher:subscribe");
    let follow = bench.worker.next_for_edge();
    assert!(matches!(follow, Some(edge::Input::Follow { .. })));
    bench.command(second, "pusher:subscribe");
    bench.command(first, "pusher:unsubscribe");
    assert!(!bench.worker.has_news());
    bench.worker.lost(second, &mut bench.effects);
    let unfollow = bench.worker.next_for_edge();
    assert!(matches!(unfollow, Some(edge::Input::Unfollow { .. })));
}

#[test]
fn each_subscriber_receives_a_publication_once() {
    let mut bench = Bench::new(Slow::Disconnect);
    let sockets = [(); 2].map(|()| bench.subscriber().1);
    for socket in &sockets {
        let greeting = socket.take(usize::MAX);
        assert!(greeting.contains("subscription_succeeded"), "{greeting}");
    }
    bench.publish(1, "one");
    for socket in &sockets {
        assert_eq!(socket.take(usize::MAX).matches("one").count(), 1);
    }
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (_, socket) = bench.subscriber();
    socket.take(0);
    for offset in 1..=5 {
        bench.publish(offset, &"x".repeat(500));
    }
    let is_cut_off = |effect: &Effect| *effect == Effect::Count(Count::CutOff);
    assert!(bench.effects.iter().any(is_cut_off));
}

#[test]
fn a_client_that_fell_behind_resumes_when_it_has_read() {
    let mut bench = Bench::new(Slow::Gap);
    let (client, socket) = bench.subscriber();
    socket.take(0);
    for offset in 1..=5 {
        bench.publish(offset, &"x".repeat(500));
    }
    assert!(!bench.worker.has_news(), "it has no room yet");
    socket.take(usize::MAX);
    assert!(!bench.worker.writable(client, &mut bench.effects));
    let Some(edge::Input::Resume { cursor, .. }) = bench.worker.next_for_edge() else {
        panic!("the edge is asked for what it missed");
    };
    let received = socket.take(usize::MAX).matches("room").count() as u64;
    assert_eq!(cursor, at(received));
}

#[test]
fn a_client_that_fell_behind_gets_the_number_that_it_has_missed() {
    let mut bench = Bench::new(Slow::Gap);
    bench.counts = true;
    let (client, socket) = bench.subscriber();
    socket.take(0);
    for offset in 1..=5 {
        bench.publish(offset, &"x".repeat(500));
    }
    bench.step(Step::Count {
        workers: Workers::only(WorkerId(0)),
        position: at(5),
        count: 7,
    });
    bench.run();
    socket.take(usize::MAX);
    assert!(!bench.worker.writable(client, &mut bench.effects));
    let Some(edge::Input::Resume { cursor, .. }) = bench.worker.next_for_edge() else {
        panic!("the edge is asked for what it missed");
    };
    assert!(!socket.take(usize::MAX).contains("subscription_count"));
    bench.step(Step::Resumed {
        worker: WorkerId(0),
        cursor,
        resumption: Resumption::Whole(Vec::new()),
    });
    bench.run();
    let written = socket.take(usize::MAX);
    assert!(
        written.contains(r#"{\"subscription_count\":7}"#),
        "{written}"
    );
}

#[test]
fn an_app_that_begins_to_count_also_counts_connected_clients() {
    let mut bench = Bench::new(Slow::Disconnect);
    bench.subscriber();
    let mut app = App::new("a".parse().unwrap(), "key", "secret");
    app.subscription_count = true;
    let (worker, effects) = (&mut bench.worker, &mut bench.effects);
    worker.replace_apps(NOW, &Apps::new([app]), effects);
    while worker.tick(NOW, 8, effects) {}
    match worker.next_for_edge() {
        Some(edge::Input::Counts { counts, .. }) => assert_eq!(counts, [(key(), 1)]),
        other => panic!("the number of subscribers, not {other:?}"),
    }
}
