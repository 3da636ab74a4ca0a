use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use proto::app::App;
use proto::content::{Content, Payload};
use proto::id::{GatewayRef, Incarnation};
use proto::namespace::{Namespace, Namespaces, Presence, Slow};
use proto::position::{Epoch, Offset, Position};
use proto::publication::{Body, Publication};
use proto::shard::{Fence, ShardId};

use super::*;
use crate::access::{Authorization, Caller, Principal, Proof, Subscribe};
use crate::connection;
use crate::protocol::{Frame, Session, pusher, sse};
use crate::step::Resumption;
use crate::workers::Workers;

mod accounts;
mod compression;
mod crowd;
mod deadlines;
mod event_streams;
mod evidence;
mod memory;
mod moving;
mod orders;
mod panics;
mod readers;
mod revocations;
mod rules;
mod users;

pub(crate) const NOW: Timestamp = Timestamp(5_000_000);

/// A socket that keeps what was written, up to a limit.
#[derive(Clone, Default)]
pub(crate) struct Socket(Rc<RefCell<(Vec<u8>, usize)>>);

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
    pub(crate) fn take_bytes(&self, room: usize) -> Vec<u8> {
        let (written, left) = &mut *self.0.borrow_mut();
        *left = room;
        std::mem::take(written)
    }

    fn take(&self, room: usize) -> String {
        String::from_utf8_lossy(&self.take_bytes(room)).into_owned()
    }
}

pub(crate) struct Bench {
    pub(crate) worker: Worker<Socket>,
    pub(crate) effects: Vec<Effect>,
    /// Whether the app counts subscribers.
    counts: bool,
    /// Whether new clients have compression.
    compresses: bool,
    /// Whether new clients are streams of HTTP/1.1.
    has_chunks: bool,
}

impl Bench {
    pub(crate) fn new(slow: Slow) -> Self {
        Self::with_presence(slow, Presence::List)
    }

    fn with_presence(slow: Slow, presence: Presence) -> Self {
        Self::with_budget(slow, presence, 100_000)
    }

    fn with_budget(slow: Slow, presence: Presence, budget_bytes: usize) -> Self {
        let namespace = Namespace {
            pattern: "*".into(),
            app: None,
            history: Default::default(),
            standby: Default::default(),
            slow,
            presence,
            client_history: Default::default(),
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
            budget_bytes,
            namespace_rules: Arc::new(Namespaces::new(vec![namespace]).into()),
        };
        Self {
            worker: Worker::new(WorkerId(0), config, NOW),
            effects: Vec::new(),
            counts: false,
            compresses: false,
            has_chunks: false,
        }
    }

    fn open(&mut self, client: NewClient) -> (ConnectionIndex, Socket) {
        let socket = Socket::default();
        socket.take(usize::MAX);
        let opening = Opening {
            socket: socket.clone(),
            head: Bytes::new(),
            client,
            compresses: self.compresses,
            has_chunks: self.has_chunks,
        };
        (self.worker.open(NOW, opening, &mut self.effects), socket)
    }

    pub(crate) fn admit(
        &mut self,
        app: App,
        session: Box<dyn Session>,
    ) -> (ConnectionIndex, Socket) {
        self.open(NewClient::Admitted(Arc::new(app), session.into()))
    }

    fn connect(&mut self) -> (ConnectionIndex, Socket) {
        let app = App {
            subscription_count: self.counts,
            ..app()
        };
        self.admit(app, pusher::session())
    }

    /// Opens an event stream of the channel.
    fn open_stream(&mut self, app: App, valid_for: Option<Duration>) -> (ConnectionIndex, Socket) {
        let request = sse::Request {
            channels: vec![allowed("room")],
            cursor: vec![None],
            rewind: None,
            user: None,
            envelope: false,
            counts: false,
            valid_for,
        };
        self.admit(app, sse::session(request))
    }

    /// A client sends a frame. Its mask is zero.
    pub(crate) fn send(&mut self, client: ConnectionIndex, frame: Frame<'_>) {
        let (first, payload) = match frame {
            Frame::Text(text) => (0x81, text.as_bytes()),
            Frame::Binary(bytes) => (0x82, bytes),
        };
        let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
        let bytes = [&[first, 0x80 | 126], &length[..], &[0; 4], payload].concat();
        assert!(self.worker.receive(NOW, client, &bytes, &mut self.effects));
    }

    /// A client sends a command for a channel.
    fn command(&mut self, client: ConnectionIndex, event: &str) {
        let text = format!(r#"{{"event":"{event}","data":{{"channel":"room"}}}}"#);
        self.send(client, Frame::Text(&text));
    }

    /// The edge follows all channels that the worker asks for, and admits all members.
    pub(crate) fn attach_all(&mut self, now: Timestamp) {
        while let Some(input) = self.worker.next_for_edge() {
            let (key, step) = match input {
                edge::Input::Follow {
                    worker,
                    follow,
                    key,
                    ..
                } => (
                    key,
                    Step::Attached {
                        worker,
                        follow,
                        position: at(0),
                        kept: None,
                    },
                ),
                edge::Input::Enter {
                    place, key, member, ..
                } => {
                    let (connection, users) = (
                        member.connection,
                        Arc::new([member.user].into_iter().collect()),
                    );
                    (
                        key,
                        Step::Welcome {
                            place,
                            connection,
                            position: at(0),
                            users,
                            count: None,
                            kept: None,
                            missed: None,
                        },
                    )
                }
                _ => continue,
            };
            self.worker
                .handle(now, Input::Step(key, step), &mut self.effects);
        }
        self.run();
    }

    pub(crate) fn tick(&mut self, now: Timestamp) {
        while self.worker.tick(now, 8, &mut self.effects) {}
    }

    fn step(&mut self, step: Step) {
        self.step_of(key(), step);
    }

    fn step_of(&mut self, key: ChannelKey, step: Step) {
        let origin = |_: &ChannelKey| (ShardId(0), Fence(1));
        let input = Input::from_step(
            NOW,
            &self.worker.clients.config.namespace_rules,
            key,
            step,
            origin,
        );
        self.worker.handle(NOW, input, &mut self.effects);
    }

    /// Connects a client that receives the channel.
    fn subscriber(&mut self) -> (ConnectionIndex, Socket) {
        let (client, socket) = self.connect();
        self.command(client, "pusher:subscribe");
        self.attach_all(NOW);
        (client, socket)
    }

    fn publish(&mut self, offset: u64, data: &str) {
        self.publish_to(key(), offset, data);
    }

    pub(crate) fn publish_to(&mut self, key: ChannelKey, offset: u64, data: impl Into<Payload>) {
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

    pub(crate) fn run(&mut self) {
        let effects = &mut self.effects;
        while let Some(slice) = self.worker.next_slice() {
            let deliveries = self.worker.deliver(&slice, effects);
            self.worker
                .finish(&slice, deliveries, Duration::ZERO, UnixTime(0), effects);
        }
        self.worker.flush(effects);
    }
}

pub(crate) fn app() -> App {
    App::new("a".parse().unwrap(), "key", "secret")
}

/// The right of a client whose backend has agreed.
pub(crate) fn allowed(channel: &str) -> Authorization<Subscribe> {
    let (app, namespace_rules) = (app(), Default::default());
    let caller = Caller {
        proof: Proof::Approval,
        ..Caller::new(&app, &namespace_rules, Principal::Client)
    };
    caller.require(&channel.parse().unwrap()).unwrap()
}

pub(crate) fn key() -> ChannelKey {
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
        changes_after: Offset::ZERO,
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
        Some(edge::Input::Counts { counts, .. }) => assert_eq!(
            counts,
            [(
                key(),
                edge::WorkerCount {
                    count: 1,
                    needs_sum: true
                }
            )]
        ),
        other => panic!("the number of subscribers, not {other:?}"),
    }
}

#[test]
fn an_app_that_counts_again_sends_the_number_that_has_not_changed() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (_, socket) = bench.subscriber();
    bench.step(Step::Count {
        workers: Workers::only(WorkerId(0)),
        position: at(0),
        count: 7,
    });
    bench.run();
    socket.take(usize::MAX);
    let mut app = App::new("a".parse().unwrap(), "key", "secret");
    app.subscription_count = true;
    (bench.worker).replace_apps(NOW, &Apps::new([app]), &mut bench.effects);
    bench.tick(NOW);
    bench.run();
    let written = socket.take(usize::MAX);
    assert!(
        written.contains(r#"{\"subscription_count\":7}"#),
        "{written}"
    );
}

#[test]
fn a_stream_that_catches_up_receives_no_count() {
    let mut bench = Bench::new(Slow::Gap);
    let (client, socket) = bench.open_stream(
        App {
            subscription_count: true,
            ..app()
        },
        None,
    );
    bench.attach_all(NOW);
    socket.take(0);
    (1..=5).for_each(|offset| bench.publish(offset, &"x".repeat(500)));
    bench.step(Step::Count {
        workers: Workers::only(WorkerId(0)),
        position: at(5),
        count: 7,
    });
    bench.run();
    socket.take(usize::MAX);
    bench.worker.writable(client, &mut bench.effects);
    let Some(edge::Input::Resume { cursor, .. }) = bench.worker.next_for_edge() else {
        panic!("the edge is asked for what it missed");
    };
    socket.take(usize::MAX);
    bench.step(Step::Resumed {
        worker: WorkerId(0),
        cursor,
        resumption: Resumption::Whole(Vec::new()),
        changes_after: Offset::ZERO,
    });
    bench.run();
    assert_eq!(socket.take(usize::MAX), "");
}

#[test]
fn a_binary_frame_ends_a_protocol_that_has_none() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (client, socket) = bench.subscriber();
    bench.send(client, Frame::Binary(b"x"));
    bench.run();
    assert!(socket.take(usize::MAX).contains(r#""code":1003"#));
    assert_eq!(bench.worker.subscriptions(), 0);
}

#[test]
fn a_client_over_the_message_rate_receives_one_error_and_then_the_end() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (client, socket) = bench.connect();
    for _ in 0..connection::Limits::default().messages.burst + 1_000 {
        bench.command(client, "pusher:pong");
    }
    bench.run();
    let written = socket.take(usize::MAX);
    assert_eq!(
        [r#""code":4301"#, r#""code":4100"#].map(|code| written.matches(code).count()),
        [1, 1]
    );
}

/// Each idle connection pays for this, and for its session.
#[test]
fn a_client_is_small() {
    let bytes = size_of::<client::Client<()>>();
    assert!(bytes <= 320, "{bytes}");
}
