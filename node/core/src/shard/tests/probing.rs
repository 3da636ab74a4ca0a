use proto::message::{Command, CommandKind};
use proto::probe::{self, Echo, Rank};

use super::*;
use crate::shard::effect::ToEgress;

fn probe(sequence: u64) -> Request {
    Request::Command(Command {
        place: place(sequence),
        key: probe::key().clone(),
        kind: CommandKind::Probe(sequence),
        accepted_at: UnixTime(0),
    })
}

fn durable() -> Shard {
    let namespaces = Namespaces::default().durable_by_default(true);
    let mut shard = Shard::new(shard().tenure, Arc::new(namespaces));
    shard.use_disk(Timestamp(0), true);
    shard
}

fn gated(shard: &mut Shard, input: Input) -> Vec<Effect> {
    let (mut decisions, mut effects) = (Vec::new(), Vec::new());
    shard.handle(Timestamp(0), input, &mut decisions);
    shard.gate(
        Timestamp(0),
        &Leases::unlimited(),
        &mut decisions,
        &mut effects,
    );
    effects
}

#[test]
fn a_probe_returns_to_its_gateway_with_a_rank_and_leaves_no_channel() {
    let mut shard = shard();
    let named = |id: &str| GatewayRef {
        id: id.parse().unwrap(),
        ..gateway(1)
    };
    let live = LiveGateways {
        gateways: ["a", "g", "x", "y"].map(named).into(),
        hears_since: None,
    };
    gated(&mut shard, Input::LiveGateways(Arc::new(live)));

    let decisions = ask(&mut shard, 0, gateway(1), probe(1));
    let [
        Decision::Deliver { to, entry, .. },
        Decision::Acknowledge { .. },
    ] = &decisions[..]
    else {
        panic!("an echo and an acknowledgement: {decisions:?}");
    };
    assert!(to.iter().eq([&gateway(1)]));
    let rank = Rank { index: 1, of: 4 };
    assert_eq!(*entry, Echo { number: 1, rank }.entry(SHARD, FENCE));
    assert_eq!(
        (shard.channels(), shard.memory()),
        (0, self::shard().memory())
    );
    assert_eq!(shard.work().units(), 0);
}

#[test]
fn each_probe_waits_for_the_disk_if_any_channel_is_durable() {
    let mut shard = durable();
    for sequence in 1..=2 {
        let (from, request) = (gateway(1), probe(sequence));
        let effects = gated(&mut shard, Input::Request { from, request });
        let receipt = effects.iter().find_map(|effect| match effect {
            Effect::Worker(ToWorker::Write(_, receipt)) => Some(*receipt),
            _ => None,
        });
        assert_eq!(shard.replication().held(), 2);
        let effects = gated(&mut shard, Input::Synced(receipt.expect("a write")));
        assert!(matches!(
            &effects[..],
            [Effect::Egress(ToEgress::Leased(leased))] if leased.effects.len() == 2
        ));
    }
}

#[test]
fn a_full_disk_refuses_probes() {
    let mut shard = durable();
    gated(&mut shard, Input::DiskFull(true));
    assert_eq!(
        only_reply(ask(&mut shard, 0, gateway(1), probe(1))),
        Reply::Published {
            shard: SHARD,
            sequence: 1,
            result: Err(Refusal::DiskFull)
        }
    );
}

#[test]
fn a_probe_drops_the_stored_tables_of_earlier_incarnations() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), probe(1));
    shard.end_recovery();
    assert_eq!(shard.gateways.sizes().1, 1);
    ask(&mut shard, 0, gateway(2), probe(1));
    assert_eq!(shard.gateways.sizes().1, 0);
}
