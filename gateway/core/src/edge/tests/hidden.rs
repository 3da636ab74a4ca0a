//! History that the owner has cleared or hidden while the gateway did not hear it.

use super::*;

/// The gateway follows `c`, and has the publications 5 and 6 in its window.
fn with_window() -> Bench {
    let mut bench = Bench::new();
    bench.beat(0, node("a"), 1);
    bench.attach("c", 4);
    let entries = [5, 6].map(|offset| bench.entry("c", FENCE, offset));
    bench.batch("a", 1, &entries);
    bench
}

fn resume(bench: &mut Bench, ms: u64, offset: u64) -> &[Effect] {
    let (worker, key, cursor) = (W, key("c"), at(offset));
    bench.tell(
        ms,
        Input::Resume {
            worker,
            key,
            cursor,
        },
    )
}

fn is_resumed(effects: &[Effect]) -> bool {
    let is_step = |it: &Effect| {
        matches!(
            it,
            Effect::Step {
                step: Step::Resumed { .. },
                ..
            }
        )
    };
    effects.iter().any(is_step)
}

#[test]
fn the_window_answers_only_while_the_owner_is_heard() {
    assert!(is_resumed(resume(&mut with_window(), 1_999, 4)));
    assert!(
        is_resumed(resume(&mut with_window(), 9_000, 6)),
        "it gets nothing"
    );
    let since = join(resume(&mut with_window(), 2_000, 4)).since;
    assert_eq!(since, Since::Cursor(at(4)));
    for (ms, is_repaired) in [(11_500, false), (12_000, true)] {
        let mut bench = with_window();
        bench.beat(10_000, node("a"), 1);
        bench.beat(11_000, node("a"), 1);
        assert_eq!(is_resumed(resume(&mut bench, ms, 4)), is_repaired);
    }
}

#[test]
fn the_answer_of_a_restarted_node_waits_for_its_namespaces() {
    let mut bench = with_window();
    let version = join(resume(&mut bench, 5_000, 5)).version;
    let restarted = NodeRef {
        incarnation: Incarnation(2),
        ..node("a")
    };
    let effects = bench.reply_of(5_000, restarted.clone(), 1, joined(version, FENCE, 6));
    assert!(matches!(
        requests(effects)[..],
        [("a", Request::Map { .. })]
    ));
    assert!(!is_resumed(effects));
    bench.reply_of(5_000, restarted.clone(), 1, whole(&map(1, "a", FENCE.0)));
    assert!(is_resumed(bench.reply_of(
        5_000,
        restarted,
        1,
        joined(version, FENCE, 6)
    )));
}
