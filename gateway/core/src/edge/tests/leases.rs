//! The renewal of the leases on revocations.

use proto::message::{RenewedLeases, RevocationChanges};

use super::*;

/// The requests for leases in a tick.
fn tick(bench: &mut Bench, ms: u64) -> Vec<Request> {
    bench.edge.want_revocations(Timestamp(ms), true);
    let all = requests(bench.tell(ms, Input::Tick)).into_iter();
    let all = all.filter(|(_, it)| matches!(it, Request::Revocations(_) | Request::Renew(_)));
    all.map(|(_, request)| request.clone()).collect()
}

/// A gateway that has got a lease on each shard at the time 0.
fn leased(format: Format) -> (Bench, usize) {
    let mut bench = Bench::new();
    bench.edge.cluster.format = format;
    let asked = tick(&mut bench, 0);
    for shard in (0..asked.len() as u16).map(ShardId) {
        let changes = RevocationChanges {
            shard,
            fence: FENCE,
            since: None,
            revision: 0,
            users: Vec::new(),
            has_more: false,
            asked_at: Some(0),
        };
        bench.reply(0, "a", Reply::Revocations(changes));
    }
    assert_eq!(bench.edge.revocations().lapsed(), 0);
    (bench, asked.len())
}

#[test]
fn format_3_renews_each_lease_by_itself() {
    let (mut bench, shards) = leased(Format::Three);
    assert_eq!(tick(&mut bench, 1_000).len(), shards);
}

#[test]
fn one_request_renews_all_leases_and_only_those_of_the_known_owner_count() {
    for (fence, left_out) in [(FENCE, 0), (FENCE, 3), (Fence(2), 0)] {
        let (mut bench, shards) = leased(Format::Four);
        assert_eq!(tick(&mut bench, 500), []);
        let [Request::Renew(renew)] = &tick(&mut bench, 1_000)[..] else {
            panic!("one request expected");
        };
        assert_eq!(renew.shards.iter().count(), shards);
        let granted = renew.shards.iter().skip(left_out);
        let renewed = RenewedLeases::of(renew.asked_at, granted.map(|shard| (shard, fence)));
        bench.reply(1_000, "a", Reply::Renewed(renewed));
        let missing = if fence == FENCE { left_out } else { shards };
        assert_eq!(tick(&mut bench, 1_500).len(), missing);
        tick(&mut bench, 3_000);
        assert_eq!(bench.edge.revocations().lapsed(), missing);
    }
}
