//! The account of work of one connection, with a session that asks its shell for each command.

use super::*;
use crate::limits::Limiter;
use crate::protocol::{Action, Activity, Close, Context, Farewell, Notice, Opaque, Profile};
use crate::step::Delay;
use crate::work::{KEPT_BYTES_MAX, Kind, REQUESTS_MAX, Work};

/// Each command costs this. With `None`, it keeps its bytes instead.
#[derive(Debug)]
struct Asking(Option<Work>);

impl Session for Asking {
    fn profile(&self) -> Profile {
        Profile {
            delays_commands: true,
            ..Profile::WEBSOCKET
        }
    }

    fn protocol(&self) -> &'static str {
        "asking"
    }

    fn open(&mut self, _: &mut Context<'_>) {}

    fn receive<'f>(&mut self, frame: Frame<'f>, context: &mut Context<'_>) -> Option<Frame<'f>> {
        match self.0 {
            Some(_) if !context.may_call_proxy => context.send(Bytes::from_static(b"refused")),
            Some(work) => context.act(Action::Lookup {
                question: Opaque::new(()),
                request: None,
                work,
            }),
            None => {
                let has_room = context.reserve(frame.bytes().len());
                context.send(Bytes::from_static(if has_room { b"y" } else { b"n" }));
            }
        }
        None
    }

    fn notify(&mut self, _: Notice<'_>, context: &mut Context<'_>) {
        context.send_answer(Bytes::from_static(b"answer"));
    }

    fn due(&self, _: &Activity) -> Duration {
        Duration::from_secs(60)
    }

    fn tick(&mut self, _: &mut Context<'_>) {}

    fn farewell(&self, _: &Close) -> Farewell {
        Farewell::WebSocket {
            last: Bytes::new(),
            close: None,
        }
    }
}

impl Bench {
    /// A client that has sent this many commands.
    fn asking(kind: Kind, bytes: usize, commands: usize) -> (Self, ConnectionIndex, Socket) {
        let mut bench = Self::with_budget(Slow::Disconnect, Presence::List, 64 << 20);
        let (client, socket) = bench.admit(app(), Box::new(Asking(Some(Work { kind, bytes }))));
        (0..commands).for_each(|_| bench.send(client, Frame::Text("x")));
        bench.run();
        (bench, client, socket)
    }

    /// The questions since the last call.
    fn questions(&mut self) -> Vec<Lookup> {
        let lookups = self
            .effects
            .extract_if(.., |effect| matches!(effect, Effect::Lookup(_)));
        lookups
            .filter_map(|effect| match effect {
                Effect::Lookup(lookup) => Some(lookup),
                _ => None,
            })
            .collect()
    }

    fn answer(&mut self, now: Timestamp, questions: impl IntoIterator<Item = Lookup>) {
        for question in questions {
            self.worker.handle(
                now,
                Input::Answer(question, Opaque::new(())),
                &mut self.effects,
            );
        }
        self.run();
    }

    fn count(&self, effect: &Effect) -> usize {
        self.effects.iter().filter(|other| *other == effect).count()
    }
}

#[test]
fn a_command_waits_for_earlier_work_and_none_is_lost() {
    for (kind, bytes, at_once) in [
        (Kind::Request, 0, REQUESTS_MAX.into()),
        (Kind::ProxyCall(4), 0, 4),
        (Kind::Read, 0, 1),
        (Kind::Request, KEPT_BYTES_MAX / 4, 4),
    ] {
        let (mut bench, ..) = Bench::asking(kind, bytes, 600);
        let mut answered = 0;
        while answered < 600 {
            let questions = bench.questions();
            assert_eq!(
                questions.len(),
                usize::min(at_once, 600 - answered),
                "{kind:?}"
            );
            assert!(bench.worker.has_open_work());
            answered += questions.len();
            bench.answer(NOW, questions);
        }
        assert!(!bench.worker.has_open_work());
    }
}

#[test]
fn a_command_waits_four_seconds_for_its_turn_at_a_proxy() {
    let (mut bench, _, socket) = Bench::asking(Kind::ProxyCall(1), 0, 3);
    for (secs, refused) in [(3, 0), (5, 2)] {
        bench.tick(NOW + Duration::from_secs(secs));
        bench.run();
        assert_eq!(socket.take(usize::MAX).matches("refused").count(), refused);
    }
    assert_eq!(bench.questions().len(), 1);
}

#[test]
fn the_next_read_begins_when_the_last_answer_is_written() {
    let (mut bench, client, socket) = Bench::asking(Kind::Read, 0, 2);
    socket.take(0);
    let first = bench.questions();
    bench.answer(NOW, first);
    assert_eq!(bench.questions(), []);
    socket.take(usize::MAX);
    bench.worker.writable(client, &mut bench.effects);
    bench.run();
    assert_eq!(bench.questions().len(), 1);
}

#[test]
fn the_socket_is_not_read_while_much_input_waits() {
    for is_lost in [false, true] {
        let (mut bench, client, _) = Bench::asking(Kind::ProxyCall(1), 0, 1);
        let mut sent = 0;
        while !bench.worker.is_paused(client) {
            bench.send(client, Frame::Text(&"x".repeat(1_000)));
            sent += 1;
            assert!(sent < 300);
        }
        if is_lost {
            bench.worker.lost(client, &mut bench.effects);
        }
        for _ in 0..=sent {
            let questions = bench.questions();
            bench.answer(NOW, questions);
        }
        let is_recorded = |effect: &Effect| matches!(effect, Effect::Observed(event) if event.reason.as_deref() == Some("ended_while_waiting"));
        assert_eq!(bench.effects.iter().any(is_recorded), is_lost);
        let changes = [Effect::Pause(client), Effect::Resume(client)];
        assert_eq!(changes.map(|change| bench.count(&change)), [1, 1]);
        assert!(!bench.worker.has_open_work());
    }
}

#[test]
fn commands_above_the_rate_are_delayed_and_counted() {
    let rate = connection::Limits::default().messages;
    let (mut bench, client, _) = Bench::asking(Kind::Request, 0, 0);
    let (more, mut performed) = (2 * rate.per_s as usize, 0);
    for _ in 0..rate.burst as usize + more {
        bench.send(client, Frame::Text("x"));
        let questions = bench.questions();
        performed += questions.len();
        bench.answer(NOW, questions);
    }
    assert_eq!(performed, rate.burst as usize);
    for secs in 1..=4 {
        let now = NOW + Duration::from_secs(secs);
        bench.tick(now);
        bench.run();
        let questions = bench.questions();
        performed += questions.len();
        assert!(performed <= (rate.burst + secs as u32 * rate.per_s) as usize);
        bench.answer(now, questions);
    }
    assert_eq!(performed, rate.burst as usize + more);
    assert_eq!(
        bench.count(&Effect::Count(Count::Limited(Limiter::Messages))),
        more
    );
    assert!(!bench.worker.has_open_work());
}

#[test]
fn what_a_session_keeps_has_a_limit_and_counts_until_its_end() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (client, socket) = bench.admit(app(), Box::new(Asking(None)));
    let idle = bench.worker.memory();
    (0..20).for_each(|_| bench.send(client, Frame::Text(&"x".repeat(60_000))));
    bench.run();
    let kept = socket.take(usize::MAX).matches('y').count();
    assert_eq!(kept, KEPT_BYTES_MAX / 60_000);
    assert!(bench.worker.memory() >= idle + kept * 60_000);
    bench.worker.lost(client, &mut bench.effects);
    assert_eq!(bench.worker.memory(), 0);
}

#[test]
fn answers_use_up_their_room_until_the_next_flush() {
    let (mut bench, ..) = Bench::asking(Kind::Request, 0, 2);
    let room = |bench: &Bench| bench.worker.clients.budget.answer_room();
    let whole = room(&bench);
    for question in bench.questions() {
        bench.worker.handle(
            NOW,
            Input::Answer(question, Opaque::new(())),
            &mut bench.effects,
        );
    }
    assert_eq!(room(&bench), whole - 2 * "answer".len());
    bench.run();
    assert_eq!(room(&bench), whole);
}

#[test]
fn a_client_stays_while_its_join_waits_for_an_allowance() {
    for (cause, stays) in [(Delay::Allowance, true), (Delay::Memory, false)] {
        let mut bench = Bench::new(Slow::Disconnect);
        let (client, _socket) = bench.connect();
        bench.command(client, "pusher:subscribe");
        for secs in [5, 10, 15, 20] {
            let (now, workers) = (NOW + Duration::from_secs(secs), Workers::only(WorkerId(0)));
            let input = Input::Step(key(), Step::Delayed { workers, cause });
            bench.worker.handle(now, input, &mut bench.effects);
            bench.tick(now);
        }
        assert_eq!(bench.worker.subscriptions() == 1, stays);
    }
}
