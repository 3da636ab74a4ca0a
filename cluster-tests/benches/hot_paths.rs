//! Time and allocations of the pure code that handles a publication: `cargo bench -p
//! cluster-tests`. One more subscriber must cause no more allocations. `dunlin bench`
//! also measures the part of the kernel.

use std::hint::black_box;
use std::sync::Arc;

use divan::counter::ItemsCount;
use divan::{AllocProfiler, Bencher};
use gateway::core::broadcast::Broadcast;
use gateway::core::fanout::Fanout;
use gateway::core::hub::{ConnectionIndex, Hub, SubscribeOptions, Subscribed};
use gateway::core::workers::WorkerId;
use gateway::core::{edge, step};
use gateway::protocol::pusher;
use node::Metrics;
use node::core::busiest::Counter;
use node::core::serving::outbound::Outbound;
use node::core::shard::effect::ToEgress;
use node::core::shard::interest::Interest;
use node::core::shard::replication::Leases;
use node::core::shard::{Input, Shard, Tenure};
use prometheus::Registry;
use proto::channel::ChannelKey;
use proto::codec;
use proto::content::Content;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::message::{
    Batch, Entry, Join, Joined, Message, MissedPublications, Publish, Replies, Reply, Request,
    SequenceNumber, Since,
};
use proto::namespace::Namespaces;
use proto::position::{Epoch, Offset, Position};
use proto::publication::Body;
use proto::publication::Publication;
use proto::shard::{Fence, ShardId, ShardMap};
use proto::time::{Timestamp, UnixTime};

#[global_allocator]
static ALLOCATOR: AllocProfiler = AllocProfiler::system();

fn main() {
    divan::main();
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "app-id".parse().expect("valid"),
        channel: "room".parse().expect("valid"),
    }
}

fn publication(offset: u64) -> Arc<Publication> {
    Arc::new(Publication {
        offset: Offset(offset),
        body: Body::Message(Content::new("message", "x".repeat(128))),
        accepted_at: UnixTime(0),
    })
}

/// Fans out one publication to all subscribers of a channel, in slices, up to the bytes
/// that would be written.
#[divan::bench(args = [100, 10_000])]
fn sweep(bencher: Bencher<'_, '_>, subscribers: u32) {
    let mut hub = Hub::default();
    for connection in 0..subscribers {
        if let Subscribed::First(follow) = hub.subscribe(
            ConnectionIndex(connection),
            &key(),
            SubscribeOptions::default(),
        ) {
            hub.attached(
                &key(),
                follow,
                Position {
                    epoch: Epoch(1),
                    offset: Offset(0),
                },
            );
        }
    }
    let mut fanout = Fanout::default();
    bencher
        .counter(ItemsCount::new(subscribers))
        .bench_local(|| {
            let channel = hub.live(&key()).expect("it has subscribers");
            let broadcast = Arc::new(Broadcast::publication(key(), Epoch(1), publication(1)));
            fanout.push(channel, broadcast, hub.audience(channel));
            let mut bytes = 0;
            while let Some(slice) = fanout.next(&mut hub) {
                for slot in slice.slots.clone() {
                    if hub.subscriber(slice.channel, slot).is_some() {
                        bytes += slice
                            .broadcasts
                            .iter()
                            .map(|broadcast| {
                                broadcast
                                    .frame(pusher::PLAIN)
                                    .map_or(0, |frame| frame.len())
                            })
                            .sum::<usize>();
                    }
                }
                fanout.done(&slice, &mut hub);
            }
            black_box(bytes)
        });
}

/// The owner's work for one publish: offset, history, publish table, effects.
#[divan::bench]
fn publish_at_owner(bencher: Bencher<'_, '_>) {
    let tenure = Tenure {
        shard: ShardId(0),
        fence: Fence(1),
        owner: NodeRef {
            id: "n".parse().expect("valid"),
            incarnation: Incarnation(1),
        },
        cluster: ClusterUuid(1),
    };
    let gateway = GatewayRef {
        id: "g".parse().expect("valid"),
        incarnation: Incarnation(1),
    };
    let mut shard = Shard::new(tenure, Arc::new(Namespaces::default()));
    let leases = Leases::unlimited();
    let (mut decisions, mut effects) = (Vec::new(), Vec::new());
    let join = Join {
        shard: ShardId(0),
        fence: Fence(1),
        key: key(),
        count: 1,
        since: Since::Now,
        version: 1,
        is_counted: false,
        bytes_max: None,
        is_signed: false,
        counted: 0,
    };
    let input = Input::Request {
        from: gateway.clone(),
        request: Request::Join(join),
    };
    shard.handle(Timestamp(0), input, &mut decisions);
    shard.gate(Timestamp(0), &leases, &mut decisions, &mut effects);
    let mut sequence = 0;
    bencher.counter(ItemsCount::new(1_u32)).bench_local(|| {
        sequence += 1;
        let place = SequenceNumber {
            shard: ShardId(0),
            fence: Fence(1),
            sequence,
            low_mark: sequence,
        };
        let publish = Publish {
            place,
            key: key(),
            content: Content::new("message", "x".repeat(128)),
            accepted_at: UnixTime(0),
            idempotency: None,
        };
        effects.clear();
        let input = Input::Request {
            from: gateway.clone(),
            request: Request::Publish(publish),
        };
        shard.handle(Timestamp(0), input, &mut decisions);
        shard.gate(Timestamp(0), &leases, &mut decisions, &mut effects);
        effects.len()
    });
}

fn entry() -> Entry {
    Entry {
        shard: ShardId(9),
        fence: Fence(4),
        key: key(),
        epoch: Epoch(1),
        publication: publication(1),
    }
}

/// Counts a publication for the list of the busiest channels: in a channel that is in the
/// sketch, and in a new one when the sketch is full.
#[divan::bench(args = [1_000, proto::sketch::KEYS_MAX, 100_000])]
fn count_for_busiest(bencher: Bencher<'_, '_>, channels: usize) {
    let entries: Vec<Entry> = (0..channels)
        .map(|number| {
            let mut entry = entry();
            entry.key.channel = format!("room-{number}").parse().expect("valid");
            entry
        })
        .collect();
    let mut counter = Counter::new(Timestamp(0));
    let mut entries = entries.iter().cycle();
    bencher.counter(ItemsCount::new(1_u32)).bench_local(|| {
        let entry = entries.next().expect("it is endless");
        counter.count(black_box(entry), 4, false);
    });
}

/// Counts a publication in the metrics of its shard.
#[divan::bench]
fn count_in_metrics(bencher: Bencher<'_, '_>) {
    let metrics = Metrics::register(&Registry::new(), "memory").expect("nothing is registered");
    let shard = metrics.shards.add(ShardId(9));
    bencher.bench(|| shard.publish(black_box(4), false, black_box(128)));
}

/// Done once per publication, whatever the number of gateways.
#[divan::bench]
fn encode_entry(bencher: Bencher<'_, '_>) {
    let entry = entry();
    bencher.bench(|| codec::encode_entry(black_box(&entry)));
}

/// Done once per publication and gateway.
#[divan::bench]
fn decode_entry(bencher: Bencher<'_, '_>) {
    let bytes = codec::encode_entry(&entry());
    bencher.bench(|| codec::decode_entry(black_box(&bytes)));
}

/// Adds one publication to the links of this many gateways, up to the messages for the
/// bus, one for each link.
#[divan::bench(args = [1, 16])]
fn hand_to_links(bencher: Bencher<'_, '_>, gateways: u64) {
    let me = NodeRef {
        id: "n".parse().expect("valid"),
        incarnation: Incarnation(1),
    };
    let map = ShardMap::standalone(ClusterUuid(1), 0, me.clone());
    let mut outbound = Outbound::new(me, Namespaces::default().digests(), Arc::new(map));
    let mut interest = Interest::default();
    for number in 0..gateways {
        let gateway = GatewayRef {
            id: format!("g{number}").parse().expect("valid"),
            incarnation: Incarnation(1),
        };
        interest.set(Timestamp(0), &gateway, 1, 1);
    }
    let deliver = ToEgress::Deliver {
        to: interest.recipients(),
        is_wide: false,
        entry: entry(),
    };
    let mut now = 0;
    let mut parcels = Vec::new();
    bencher.counter(ItemsCount::new(gateways)).bench_local(|| {
        now += 1;
        parcels.clear();
        outbound.send(Timestamp(now), [deliver.clone()].into_iter(), &mut parcels);
        parcels.len()
    });
}

/// The gateway takes a batch of ten entries from a link and passes them to its workers.
#[divan::bench]
fn take_from_link(bencher: Bencher<'_, '_>) {
    let node = NodeRef {
        id: "n".parse().expect("valid"),
        incarnation: Incarnation(1),
    };
    let me = GatewayRef {
        id: "g".parse().expect("valid"),
        incarnation: Incarnation(1),
    };
    let map = ShardMap::standalone(ClusterUuid(1), 0, node.clone());
    let mut edge = edge::Edge::new(me.clone(), &map.since(0), Namespaces::default());
    let mut effects = Vec::new();
    let follow = edge::Input::Follow {
        worker: WorkerId(0),
        follow: step::FollowId(1),
        key: key(),
        cursor: None,
    };
    edge.handle(Timestamp(0), follow, &mut effects);
    let attached = Joined {
        fence: Fence(1),
        position: Position {
            epoch: Epoch(1),
            offset: Offset(0),
        },
        missed: MissedPublications::Publications(Vec::new()),
        cached: None,
    };
    let replies = Replies {
        from: node.clone(),
        to: me.incarnation,
        map_version: map.version,
        replies: vec![Reply::Joined {
            version: 1,
            result: Ok(attached),
        }],
    };
    let replies = edge::Input::Message(Message::Replies(replies));
    edge.handle(Timestamp(0), replies, &mut effects);
    let mut next = 1;
    bencher
        .counter(ItemsCount::new(10_u32))
        .with_inputs(|| {
            let entry = |offset| {
                codec::encode_entry(&Entry {
                    shard: map.sharding.shard_of(&key()),
                    fence: Fence(1),
                    key: key(),
                    epoch: Epoch(1),
                    publication: publication(offset),
                })
            };
            let batch = Batch {
                from: node.clone(),
                to: me.incarnation,
                first: next,
                entries: (next..next + 10).map(entry).collect(),
            };
            next += 10;
            edge::Input::Message(Message::Batch(batch))
        })
        .bench_local_values(|input| {
            effects.clear();
            edge.handle(Timestamp(0), input, &mut effects);
            assert_eq!(effects.len(), 10, "all are delivered");
        });
}
