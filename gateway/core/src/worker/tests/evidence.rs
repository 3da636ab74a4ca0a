//! What a worker reports to operators is what its sockets have taken.

use proto::console::{Event, Kind, Subject, Subscription};
use proto::position::{Gap, GapReason};

use super::*;

fn subscriptions(bench: &Bench) -> Vec<Subscription> {
    let all = bench
        .worker
        .inspect(&Selection::Of(Subject::All, None), 0..99);
    all.unwrap()
        .into_iter()
        .flat_map(|connection| connection.channels)
        .collect()
}

fn events(bench: &mut Bench) -> Vec<Event> {
    let observed = bench.effects.drain(..).filter_map(|effect| match effect {
        Effect::Observed(event) => Some(*event),
        _ => None,
    });
    observed.collect()
}

fn queue(bench: &mut Bench, offset: u64, body: Body) {
    let publication = Arc::new(Publication::of_owner(Offset(offset), body));
    bench.worker.broadcast(Arc::new(Broadcast::publication(
        key(),
        Epoch(1),
        publication,
    )));
}

#[test]
fn the_close_of_a_slow_client_has_its_last_written_position() {
    for room in (0..2_000).step_by(97) {
        let mut bench = Bench::new(Slow::Disconnect);
        let (_, socket) = bench.subscriber();
        socket.take(room);
        (1..=20).for_each(|offset| bench.publish(offset, &"x".repeat(300)));
        let sent = socket.take(0);
        let complete = sent.matches('}').count() as u64;
        let [close] = &events(&mut bench)[..] else {
            panic!("without a trace, only the close is reported");
        };
        assert_eq!(close.reason.as_deref(), Some("slow_consumer"));
        assert_eq!(close.channels[0].written, Some(at(complete)));
        // A frame that has begun is completed.
        let begun = u64::from(room > 0 && !sent.ends_with('}'));
        assert_eq!(close.position, Some(at(complete + begun + 1)), "{room}");
    }
}

#[test]
fn the_answer_to_a_close_frame_is_no_waiting_message() {
    for (room, written) in [(usize::MAX, 1), (0, 0)] {
        let mut bench = Bench::new(Slow::Disconnect);
        let (client, socket) = bench.subscriber();
        socket.take(room);
        bench.publish(1, "x");
        let (close, effects) = ([0x88, 0x80, 0, 0, 0, 0], &mut bench.effects);
        bench.worker.receive(NOW, client, &close, effects);
        assert_eq!(events(&mut bench)[0].channels[0].written, Some(at(written)));
    }
}

#[test]
fn an_offset_without_a_frame_does_not_make_a_queued_message_written() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (client, socket) = bench.subscriber();
    socket.take(0);
    bench.publish(1, "waits");
    queue(&mut bench, 2, Body::Blank);
    bench.run();
    assert_eq!(subscriptions(&bench)[0].written, None);
    socket.take(usize::MAX);
    bench.worker.writable(client, &mut bench.effects);
    assert_eq!(subscriptions(&bench)[0].written, Some(at(2)));
}

#[test]
fn a_message_is_not_written_before_its_sweep_ends() {
    let mut bench = Bench::new(Slow::Disconnect);
    bench.subscriber();
    queue(&mut bench, 1, Body::Message(Content::new("e", "x")));
    bench.worker.next_slice().unwrap();
    let Subscription {
        written, queued, ..
    } = subscriptions(&bench)[0];
    assert_eq!((written, queued), (Some(at(0)), Some(at(1))));
}

#[test]
fn a_gap_is_recorded_and_is_not_counted_as_written() {
    let mut bench = Bench::new(Slow::Disconnect);
    bench.subscriber();
    bench.publish(1, "x");
    let gap = Gap {
        reason: GapReason::Expired,
        earliest: Offset(8),
        latest: at(7),
    };
    bench.worker.broadcast(Arc::new(Broadcast::gap(key(), gap)));
    bench.publish(8, "x");
    let Subscription {
        from,
        written,
        has_past,
        ..
    } = subscriptions(&bench)[0];
    assert_eq!((from, written, has_past), (Some(at(7)), Some(at(8)), true));
    let Event {
        kind,
        previous,
        position,
        ..
    } = events(&mut bench)[0];
    assert_eq!(
        (kind, previous, position),
        (Kind::Gap, Some(at(1)), Some(at(7)))
    );
}

#[test]
fn a_trace_shows_what_becomes_of_each_delivery_to_its_connection() {
    let mut bench = Bench::new(Slow::Gap);
    let (client, socket) = bench.subscriber();
    bench.subscriber();
    let id = bench.worker.clients.connection(client).unwrap().id();
    bench.worker.set_traces(vec![Subject::Connection(id)]);
    bench.publish(1, "x");
    socket.take(0);
    (2..=3).for_each(|offset| bench.publish(offset, &"x".repeat(1_100)));
    let reasons: Vec<_> = events(&mut bench)
        .into_iter()
        .filter_map(|event| event.reason)
        .collect();
    assert_eq!(reasons, ["written", "queued", "left_out"]);
}

#[test]
fn the_secret_of_an_emulated_session_is_no_user_and_no_channel() {
    use crate::protocol::{Action, Subscription};

    let mut bench = Bench::new(Slow::Disconnect);
    bench.worker.set_traces(vec![Subject::All]);
    let (client, _) = bench.connect();
    let secret = Subscription::new(
        Authorization::by_server(
            app().channel(proto::channel::ChannelName::of_session("hidden").unwrap()),
        ),
        Default::default(),
    );
    let Worker {
        clients, channels, ..
    } = &mut bench.worker;
    clients.call(&channels.hub, client, |_, context| {
        context.act(Action::Subscribe(secret))
    });
    bench.run();
    bench.attach_all(NOW);
    assert_eq!(
        (bench.worker.subscriptions(), subscriptions(&bench).len()),
        (1, 0)
    );
    bench.worker.lost(client, &mut bench.effects);
    assert!(!format!("{:?}", events(&mut bench)).contains("hidden"));
}
