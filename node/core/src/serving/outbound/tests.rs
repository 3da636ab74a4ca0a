use super::*;
use crate::cluster::lease::PairLease;
use crate::shard::effect::Leased;
use crate::shard::interest::Interest;
use proto::channel::ChannelKey;
use proto::codec::PAYLOAD_BYTES_MAX;
use proto::content::Content;
use proto::id::ClusterUuid;
use proto::message::{Batch, Entry, Joined, LinkKind, MissedPublications, Span};
use proto::position::{Epoch, Offset, Position};
use proto::publication::Body;
use proto::publication::Publication;
use proto::shard::{Fence, ShardId};
use proto::time::UnixTime;

fn gateway(incarnation: u64) -> GatewayRef {
    GatewayRef {
        id: "g".parse().unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

const DIGESTS: Digests = Digests {
    partial: 77,
    whole: 78,
};

fn node() -> NodeRef {
    NodeRef {
        id: "n".parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

fn map() -> ShardMap {
    ShardMap::standalone(ClusterUuid(4), 0, node())
}

fn outbound() -> Outbound {
    Outbound::new(node(), DIGESTS, Arc::new(map()))
}

fn publication(len: usize) -> Arc<Publication> {
    Arc::new(Publication {
        offset: Offset(1),
        body: Body::Message(Content::new("e", "x".repeat(len))),
        accepted_at: UnixTime(0),
    })
}

fn deliver(incarnation: u64) -> ToEgress {
    let key = ChannelKey {
        app: "a".parse().unwrap(),
        channel: "c".parse().unwrap(),
    };
    let mut interest = Interest::default();
    interest.set(Timestamp(0), &gateway(incarnation), 1, 1);
    ToEgress::Deliver {
        to: interest.recipients(),
        is_wide: false,
        entry: Entry {
            shard: ShardId(0),
            fence: Fence(1),
            key,
            epoch: Epoch(1),
            publication: publication(1),
        },
    }
}

fn joined(incarnation: u64, len: usize) -> ToEgress {
    let position = Position {
        epoch: Epoch(1),
        offset: Offset(1),
    };
    let missed = MissedPublications::Publications(vec![publication(len)]);
    let reply = Reply::Joined {
        version: 1,
        result: Ok(Joined {
            fence: Fence(1),
            position,
            missed,
            cached: None,
        }),
    };
    ToEgress::Reply {
        to: gateway(incarnation),
        reply,
    }
}

fn sent(outbound: &mut Outbound, effects: Vec<ToEgress>) -> Vec<Parcel> {
    let mut parcels = Vec::new();
    outbound.send(Timestamp(0), effects.into_iter(), &mut parcels);
    parcels
}

fn first_of(parcel: &Parcel) -> (u64, usize) {
    match codec::decode(&parcel.bytes).unwrap() {
        Message::Batch(Batch { to, entries, .. }) => (to.0, entries.len()),
        Message::Replies(Replies { to, replies, .. }) => (to.0, replies.len()),
        other => panic!("neither batch nor replies: {other:?}"),
    }
}

#[test]
fn the_leader_sends_map_changes_to_all_gateways() {
    let mut outbound = outbound();
    let mut next = map();
    next.version = 5;
    next.rows[3].fence = Fence(5);
    let parcel = outbound.follow(Arc::new(next.clone()), true).unwrap();
    assert_eq!((parcel.to, parcel.kind), (Address::Map, Kind::Map));
    let told = codec::decode(&parcel.bytes).unwrap();
    assert_eq!(told, Message::Map(next.since(1)));
    assert_eq!(next.since(1).rows.len(), 1);
    assert_eq!(outbound.follow(Arc::new(next.clone()), true), None);
    next.version = 6;
    assert_eq!(outbound.follow(Arc::new(next.clone()), false), None);
    // The next update starts from the last one.
    next.version = 7;
    next.rows[4].fence = Fence(7);
    let parcel = outbound.follow(Arc::new(next.clone()), true).unwrap();
    let told = codec::decode(&parcel.bytes).unwrap();
    assert_eq!(told, Message::Map(next.since(6)));
}

#[test]
fn beats_and_replies_contain_the_map_version_and_without_a_map_there_is_no_beat() {
    let nothing = ShardMap::unassigned(ClusterUuid(0), map().sharding);
    let mut outbound = Outbound::new(node(), DIGESTS, Arc::new(nothing));
    assert_eq!(outbound.beat(), None);
    let next = ShardMap {
        version: 9,
        ..map()
    };
    outbound.follow(Arc::new(next), false);
    let beat = NodeBeat {
        from: node(),
        cluster: ClusterUuid(4),
        map_version: 9,
        namespaces: 77,
        format: Format::One,
    };
    let sent_beat = codec::decode(&outbound.beat().unwrap().bytes).unwrap();
    assert_eq!(sent_beat, Message::NodeBeat(beat));
    let parcels = sent(&mut outbound, vec![joined(1, 1)]);
    let Message::Replies(replies) = codec::decode(&parcels[0].bytes).unwrap() else {
        panic!("replies")
    };
    assert_eq!(replies.map_version, 9);
}

#[test]
fn a_process_with_a_later_map_gets_the_whole_map() {
    assert_eq!(update(&map(), 9), Some(map().since(0)));
    assert_eq!(update(&map(), 1).unwrap().rows, []);
    let nothing = ShardMap::unassigned(ClusterUuid(0), map().sharding);
    assert_eq!(update(&nothing, 0), None);
}

#[test]
fn a_forgotten_gateway_has_no_link() {
    let mut outbound = outbound();
    let beats = |outbound: &mut Outbound| {
        let mut parcels = Vec::new();
        outbound.tail_beats(Timestamp(10_000), &mut parcels);
        let direct = parcels.iter().filter(|parcel| parcel.to != Address::Shared);
        direct.count()
    };
    sent(&mut outbound, vec![deliver(2)]);
    sent(&mut outbound, vec![ToEgress::Forget(gateway(1))]);
    assert_eq!(
        beats(&mut outbound),
        1,
        "the other incarnation keeps its link"
    );
    sent(&mut outbound, vec![ToEgress::Forget(gateway(2))]);
    assert_eq!(beats(&mut outbound), 0);
}

#[test]
fn a_dead_gateway_gets_no_link_but_is_answered() {
    let mut outbound = outbound();
    sent(&mut outbound, vec![deliver(1)]);
    let mut gone = Gone::default();
    gone.declare(1, gateway(1));
    outbound.lose(Arc::new(gone));
    assert_eq!(outbound.kept_bytes(), 0);
    assert_eq!(sent(&mut outbound, vec![deliver(1)]), []);
    let through = Incarnation(1);
    let reply = Reply::DeclaredGone { through };
    let effect = ToEgress::Reply {
        to: gateway(1),
        reply: reply.clone(),
    };
    let parcels = sent(&mut outbound, vec![effect]);
    let [Message::Replies(replies)] = &messages(&parcels)[..] else {
        panic!("one answer: {parcels:?}");
    };
    assert_eq!((replies.to, &replies.replies), (through, &vec![reply]));
    assert_ne!(sent(&mut outbound, vec![deliver(2)]), []);
}

/// The gateway was only disconnected, and continues to count entries.
#[test]
fn a_gateway_that_returns_with_the_same_incarnation_accepts_new_entries() {
    let mut outbound = outbound();
    let mut receiver = link::Receiver::default();
    // Returns how many entries are new to the gateway.
    let mut receive = |parcels: Vec<Parcel>| -> usize {
        let [Message::Batch(batch)] = &messages(&parcels)[..] else {
            panic!("not one batch: {parcels:?}");
        };
        let mut fresh = Vec::new();
        let receipt = receiver.receive(Timestamp(0), batch, &mut fresh);
        assert_eq!(receipt, link::Receipt::default());
        fresh.into_iter().flatten().count()
    };
    assert_eq!(
        receive(sent(&mut outbound, vec![deliver(1), deliver(1)])),
        2
    );
    // Queued entries are still sent when the gateway is forgotten.
    let effects = vec![deliver(1), ToEgress::Forget(gateway(1))];
    assert_eq!(receive(sent(&mut outbound, effects)), 1);
    assert_eq!(receive(sent(&mut outbound, vec![deliver(1)])), 1);
    // Another incarnation has a new link.
    sent(&mut outbound, vec![ToEgress::Forget(gateway(1))]);
    let parcels = sent(&mut outbound, vec![deliver(2)]);
    let Message::Batch(batch) = codec::decode(&parcels[0].bytes).unwrap() else {
        panic!("a batch")
    };
    assert_eq!(batch.first, 1);
}

/// A publication of this size for these gateways.
fn deliver_to<'a>(gateways: impl IntoIterator<Item = &'a GatewayRef>, len: usize) -> ToEgress {
    let mut interest = Interest::default();
    for gateway in gateways {
        interest.set(Timestamp(0), gateway, 1, 1);
    }
    match deliver(1) {
        ToEgress::Deliver { entry, .. } => ToEgress::Deliver {
            to: interest.recipients(),
            is_wide: false,
            entry: Entry {
                publication: publication(len),
                ..entry
            },
        },
        other => other,
    }
}

fn named(id: &str) -> GatewayRef {
    GatewayRef {
        id: id.parse().unwrap(),
        incarnation: Incarnation(1),
    }
}

fn repair(to: &GatewayRef, first: u64, count: u64) -> ToEgress {
    ToEgress::Repair {
        to: to.clone(),
        repair: Repair {
            link: LinkKind::Direct,
            node: Incarnation(1),
            spans: vec![Span { first, count }],
        },
    }
}

fn messages(parcels: &[Parcel]) -> Vec<Message> {
    let message = |parcel: &Parcel| codec::decode(&parcel.bytes).unwrap();
    parcels.iter().map(message).collect()
}

/// The repeated entries: gateway, first number, count.
fn repairs(parcels: &[Parcel]) -> Vec<(String, u64, usize)> {
    let repairs = parcels.iter().filter(|parcel| parcel.kind == Kind::Repair);
    repairs
        .map(
            |parcel| match (&parcel.to, codec::decode(&parcel.bytes).unwrap()) {
                (Address::Gateway(id), Message::Repair(batch)) => {
                    (id.to_string(), batch.first, batch.entries.len())
                }
                other => panic!("not a repair: {other:?}"),
            },
        )
        .collect()
}

fn tick(outbound: &mut Outbound, at: u64) -> Vec<Parcel> {
    let mut parcels = Vec::new();
    outbound.tick(Timestamp(at), &mut parcels);
    parcels
}

fn unrepairable(parcels: &[Parcel]) -> Vec<Reply> {
    let of = |message: Message| match message {
        Message::Replies(replies) => replies.replies,
        _ => Vec::new(),
    };
    messages(parcels).into_iter().flat_map(of).collect()
}

#[test]
fn missed_entries_are_repeated_at_once_with_their_numbers() {
    let mut outbound = outbound();
    let before = sent(&mut outbound, (0..4).map(|_| deliver(1)).collect());
    let parcels = sent(&mut outbound, vec![repair(&gateway(1), 2, 2), deliver(1)]);
    assert_eq!(parcels[0].kind, Kind::Batch, "new entries go first");
    assert_eq!(repairs(&parcels), [("g".into(), 2, 2)]);
    assert_eq!(parcels.len(), 2, "no further message");
    let (before, again) = (messages(&before), messages(&parcels[1..]));
    let ([Message::Batch(before)], [Message::Repair(again)]) = (&before[..], &again[..]) else {
        panic!("{before:?} {again:?}");
    };
    assert_eq!(before.entries[1..3], again.entries);
    assert_eq!(repairs(&tick(&mut outbound, 25)), [], "once");
}

#[test]
fn a_repair_of_dropped_entries_is_refused() {
    let mut outbound = outbound();
    sent(&mut outbound, vec![deliver(1), deliver(1)]);
    tick(&mut outbound, 10_000);
    sent(&mut outbound, vec![deliver(1)]);
    let parcels = sent(&mut outbound, vec![repair(&gateway(1), 1, 3)]);
    assert_eq!(
        unrepairable(&parcels),
        [Reply::Unrepairable {
            below: 3,
            link: LinkKind::Direct,
        }]
    );
    assert_eq!(repairs(&parcels), [("g".into(), 3, 1)]);
}

#[test]
fn invalid_repair_requests_are_harmless() {
    let mut outbound = outbound();
    sent(&mut outbound, vec![deliver(2)]);
    // For another incarnation of this node.
    let mut other = repair(&gateway(2), 1, 1);
    if let ToEgress::Repair { repair, .. } = &mut other {
        repair.node = Incarnation(7);
    }
    assert_eq!(sent(&mut outbound, vec![other]), []);
    // From other incarnations of the gateway, and from an unknown gateway.
    for (id, incarnation) in [("g", 1), ("g", 3), ("unknown", 2)] {
        let to = GatewayRef {
            incarnation: Incarnation(incarnation),
            ..named(id)
        };
        let parcels = sent(&mut outbound, vec![repair(&to, 1, 1)]);
        let nothing = Reply::Unrepairable {
            below: u64::MAX,
            link: LinkKind::Direct,
        };
        assert_eq!(unrepairable(&parcels), [nothing]);
        assert_eq!((parcels.len(), outbound.peers.len()), (1, 1));
    }
    // Absurd spans.
    for (first, count) in [(u64::MAX, u64::MAX), (2, u64::MAX), (1, 0)] {
        let parcels = sent(&mut outbound, vec![repair(&gateway(2), first, count)]);
        assert_eq!(parcels, [], "{first} {count}");
    }
    assert_eq!(outbound.turns.len(), 0);
}

#[test]
fn repairs_are_paced_by_link_and_by_node_and_gateways_take_turns() {
    let mut outbound = outbound();
    let gateways: Vec<GatewayRef> = (0..20).map(|n| named(&format!("g{n:02}"))).collect();
    let entry = 64 * 1_024;
    let all = (0..8).map(|_| deliver_to(&gateways, entry)).collect();
    sent(&mut outbound, all);
    let effects = gateways.iter().map(|g| repair(g, 1, 8)).collect();
    let mut rounds = vec![sent(&mut outbound, effects)];
    let all = 8 * gateways.len();
    let mut count = repairs(&rounds[0]).iter().map(|r| r.2).sum::<usize>();
    while count < all {
        let parcels = tick(&mut outbound, 25);
        count += repairs(&parcels).iter().map(|r| r.2).sum::<usize>();
        rounds.push(parcels);
        assert!(rounds.len() < 50);
    }
    assert_eq!(count, all);
    for parcels in &rounds {
        let bytes: usize = parcels.iter().map(|p| p.bytes.len()).sum();
        // With one entry over the bound.
        assert!(bytes <= REPAIR_BYTES + 3 * entry, "{bytes}");
        for gateway in &gateways {
            let to = |p: &&Parcel| p.to == Address::Gateway(gateway.id.clone());
            let bytes: usize = parcels.iter().filter(to).map(|p| p.bytes.len()).sum();
            assert!(bytes <= LINK_REPAIR_BYTES + 2 * entry, "{bytes}");
        }
    }
    // No gateway gets its second part before all others have their first.
    let order: Vec<String> = rounds
        .iter()
        .flat_map(|p| repairs(p))
        .map(|r| r.0)
        .collect();
    let firsts: BTreeMap<&String, usize> = order
        .iter()
        .enumerate()
        .rev()
        .map(|(at, id)| (id, at))
        .collect();
    assert!(
        firsts.values().all(|at| *at < 2 * gateways.len()),
        "{order:?}"
    );
}

#[test]
fn direct_rings_take_an_eighth_of_the_memory_budget() {
    let mut outbound = outbound();
    outbound.limit_to_budget(16_000_000);
    for _ in 0..30 {
        sent(&mut outbound, vec![deliver_to([&named("g")], 100_000)]);
    }
    assert!((1_800_000..=2_000_000).contains(&outbound.kept_bytes()));
}

/// A gateway that receives much shortens only its own repair log.
#[test]
fn all_rings_together_are_bounded_and_the_largest_shrinks_first() {
    let mut outbound = outbound();
    let quiet = named("quiet");
    sent(&mut outbound, vec![deliver_to([&quiet], 1_000)]);
    let busy: Vec<GatewayRef> = (0..12).map(|n| named(&format!("busy{n}"))).collect();
    for _ in 0..40 {
        sent(&mut outbound, vec![deliver_to(&busy, 400_000)]);
        assert!(outbound.kept_bytes() <= KEPT_BYTES_MAX);
    }
    assert!(outbound.kept_bytes() > KEPT_BYTES_MAX - 12 * 400_000);
    let parcels = sent(&mut outbound, vec![repair(&quiet, 1, 1)]);
    assert_eq!(repairs(&parcels), [("quiet".into(), 1, 1)]);
    let parcels = sent(&mut outbound, vec![repair(&busy[0], 1, 1)]);
    assert_eq!(repairs(&parcels), []);
    assert_eq!(unrepairable(&parcels).len(), 1);
}

#[test]
fn an_ended_link_keeps_nothing() {
    let mut outbound = outbound();
    sent(
        &mut outbound,
        vec![deliver(1), ToEgress::Forget(gateway(1))],
    );
    assert_eq!(outbound.kept_bytes(), 0);
    sent(&mut outbound, vec![deliver(1), deliver(1), deliver(2)]);
    let parcels = sent(&mut outbound, vec![repair(&gateway(2), 1, 9)]);
    assert_eq!(
        repairs(&parcels),
        [("g".into(), 1, 1)],
        "of this incarnation"
    );
}

#[test]
fn links_go_before_replies_and_together() {
    let parcels = sent(&mut outbound(), vec![joined(1, 1), deliver(1), deliver(1)]);
    let kinds: Vec<_> = parcels
        .iter()
        .map(|parcel| (parcel.kind, first_of(parcel)))
        .collect();
    assert_eq!(kinds, [(Kind::Batch, (1, 2)), (Kind::Replies, (1, 1))]);
}

#[test]
fn a_new_incarnation_gets_a_new_link_and_the_old_one_nothing_more() {
    let mut outbound = outbound();
    sent(&mut outbound, vec![deliver(1), deliver(1)]);
    let parcels = sent(&mut outbound, vec![deliver(2), deliver(1)]);
    assert_eq!(parcels.len(), 1);
    assert_eq!(first_of(&parcels[0]), (2, 1));
    let Message::Batch(batch) = codec::decode(&parcels[0].bytes).unwrap() else {
        panic!("a batch")
    };
    assert_eq!(batch.first, 1, "counted from the beginning");
    // The old incarnation is still answered.
    let parcels = sent(&mut outbound, vec![joined(1, 1)]);
    assert_eq!(first_of(&parcels[0]), (1, 1));
}

#[test]
fn many_replies_are_split_into_several_messages() {
    let parcels = sent(
        &mut outbound(),
        (0..5).map(|_| joined(1, 200_000)).collect(),
    );
    assert!(parcels.len() >= 3);
    assert!(
        parcels
            .iter()
            .all(|parcel| parcel.bytes.len() <= PAYLOAD_BYTES_MAX)
    );
    assert_eq!(
        parcels
            .iter()
            .map(|parcel| first_of(parcel).1)
            .sum::<usize>(),
        5
    );
}

fn standby() -> NodeRef {
    NodeRef {
        id: "standby".parse().unwrap(),
        incarnation: Incarnation(2),
    }
}

/// The leases of this node and its standby, from a batch that was sent at this time.
fn leases(sent_at: u64) -> Arc<Leases> {
    let mut pair = PairLease::new(Timestamp(sent_at));
    pair.ack(Timestamp(sent_at), Timestamp(sent_at));
    Arc::new(Leases {
        node: Timestamp(u64::MAX),
        pairs: [(standby(), pair)].into(),
    })
}

fn leased(effects: Vec<ToEgress>) -> ToEgress {
    ToEgress::Leased(Leased {
        shard: ShardId(0),
        fence: Fence(1),
        standbys: [standby()].into(),
        effects,
    })
}

fn send_at(outbound: &mut Outbound, now: u64, effects: Vec<ToEgress>) -> Vec<Kind> {
    let mut parcels = Vec::new();
    outbound.send(Timestamp(now), effects.into_iter(), &mut parcels);
    parcels.into_iter().map(|parcel| parcel.kind).collect()
}

#[test]
fn effects_without_a_lease_wait_and_block_no_others() {
    let mut outbound = outbound();
    outbound.lease(leases(0));
    let in_time = send_at(&mut outbound, 299, vec![leased(vec![deliver(1)])]);
    assert_eq!(in_time, [Kind::Batch]);
    // The process was paused between the decision and this.
    let effects = vec![leased(vec![deliver(1)]), joined(1, 1)];
    assert_eq!(send_at(&mut outbound, 300, effects), [Kind::Replies]);
    outbound.lease(leases(400));
    let mut parcels = Vec::new();
    outbound.tick(Timestamp(425), &mut parcels);
    assert_eq!(parcels[0].kind, Kind::Batch, "the lease holds again");
    parcels.clear();
    outbound.tick(Timestamp(450), &mut parcels);
    assert!(parcels.iter().all(|parcel| parcel.kind != Kind::Batch));
}

#[test]
fn waiting_effects_are_performed_before_later_ones() {
    let mut outbound = outbound();
    outbound.lease(leases(0));
    assert_eq!(
        send_at(&mut outbound, 300, vec![leased(vec![joined(1, 1)])]),
        []
    );
    outbound.lease(leases(400));
    let mut parcels = Vec::new();
    let next = [leased(vec![joined(1, 2)])];
    outbound.send(Timestamp(400), next.into_iter(), &mut parcels);
    let Ok(Message::Replies(replies)) = codec::decode(&parcels[0].bytes) else {
        panic!("{parcels:?}");
    };
    let lengths = replies.replies.iter().map(|reply| match reply {
        Reply::Joined {
            result:
                Ok(Joined {
                    missed: MissedPublications::Publications(missed),
                    ..
                }),
            ..
        } => missed[0].data().len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(lengths.collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn waiting_effects_are_dropped_when_the_shard_has_another_owner() {
    for stops in [false, true] {
        let mut outbound = outbound();
        outbound.lease(leases(0));
        assert_eq!(
            send_at(&mut outbound, 300, vec![leased(vec![deliver(1)])]),
            []
        );
        if stops {
            send_at(&mut outbound, 300, vec![ToEgress::Stopped(ShardId(0))]);
        } else {
            let mut next = map();
            next.version = 2;
            next.rows[0].fence = Fence(2);
            outbound.follow(Arc::new(next), false);
        }
        // A later lease does not cover the old effects.
        outbound.lease(leases(400));
        let mut parcels = Vec::new();
        outbound.tick(Timestamp(400), &mut parcels);
        parcels.retain(|parcel| parcel.kind != Kind::Beat);
        assert_eq!(parcels, []);
        if !stops {
            let late = vec![leased(vec![deliver(1)])];
            assert_eq!(send_at(&mut outbound, 400, late), []);
        }
    }
}

mod shared;
