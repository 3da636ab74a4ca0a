use proto::probe::{self, Echo, Rank};

use super::*;
use crate::prober::Outcome;

/// An edge whose first probe has this answer.
fn answered(published: Published) -> Bench {
    let mut bench = Bench::new();
    let is_probe = |effect: &Effect| matches!(effect, Effect::Request { request, .. } if probe::are_probes(std::slice::from_ref(request)));
    assert!(bench.tell(0, Input::Probe(true)).iter().any(is_probe));
    let reply = Reply::Published {
        shard: ShardId(0),
        sequence: 1,
        result: Ok(published),
    };
    assert!(bench.reply(1, "a", reply).is_empty(), "no publisher waits");
    bench
}

fn outcome(effects: &[Effect]) -> Option<Outcome> {
    effects.iter().find_map(|effect| match effect {
        Effect::Probed(outcome) => Some(*outcome),
        _ => None,
    })
}

#[test]
fn an_accepted_probe_ends_only_with_its_echo_which_no_worker_receives() {
    let mut bench = answered(Published::Accepted {
        fence: FENCE,
        position: probe::POSITION,
        copies: 2,
    });
    assert_eq!(outcome(bench.tell(25, Input::Tick)), None);
    let rank = Rank { index: 0, of: 1 };
    let entry = Echo { number: 1, rank }.entry(ShardId(0), FENCE);
    let batch = Batch {
        from: node("a"),
        to: me().incarnation,
        first: 1,
        entries: vec![codec::encode_entry(&entry)],
    };
    let effects = bench.tell(30, Input::Message(Message::Batch(batch)));
    assert!(
        matches!(
            effects,
            [Effect::Probed(Outcome::Delivered), Effect::Probes(_)]
        ),
        "{effects:?}"
    );
}

#[test]
fn an_owner_of_an_earlier_release_ends_a_probe_by_skipping_it() {
    let mut bench = answered(Published::Skipped);
    assert_eq!(
        outcome(bench.tell(25, Input::Tick)),
        Some(Outcome::Acknowledged)
    );
}
