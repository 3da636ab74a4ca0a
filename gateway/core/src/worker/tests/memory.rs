//! What counts for a client while its subscription waits.

use super::*;

fn sizes(bench: &Bench) -> Vec<usize> {
    let holders = bench.worker.largest(usize::MAX);
    holders.iter().map(|holder| holder.bytes).collect()
}

#[test]
fn a_rewind_counts_for_its_client_and_ends_with_it() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (client, _) = bench.connect();
    bench.command(client, "pusher:subscribe");
    let (rewinder, _) = bench.connect();
    let text = r#"{"event":"pusher:subscribe","data":{"channel":"room","rewind":5}}"#;
    bench.send(rewinder, Frame::Text(text));
    bench.run();
    let [one, other] = sizes(&bench)[..] else {
        panic!("there are two clients");
    };
    assert!(one.abs_diff(other) > 4_096, "{one} and {other}");
    for index in [client, rewinder] {
        bench.worker.lost(index, &mut bench.effects);
    }
    let abandoned = bench.effects.iter().filter_map(|effect| match effect {
        Effect::Abandon(index) => Some(*index),
        _ => None,
    });
    assert_eq!(Vec::from_iter(abandoned), [rewinder]);
    assert_eq!(bench.worker.channels.beginnings.bytes(), 0);
}

#[test]
fn a_closed_client_counts_until_it_is_dropped() {
    let mut bench = Bench::new(Slow::Disconnect);
    let (client, socket) = bench.connect();
    socket.take(0);
    let (holder, open) = (bench.worker.largest(1)[0], bench.worker.memory());
    (bench.worker).close_for_memory(NOW, holder, &mut bench.effects);
    bench.worker.drop_closed(NOW, &mut bench.effects);
    assert!(bench.worker.memory() > open / 2);
    let later = NOW + Duration::from_millis(100);
    bench.worker.drop_closed(later, &mut bench.effects);
    assert!(bench.worker.socket(client).is_none());
    assert!(bench.worker.memory() < open / 2);
}
