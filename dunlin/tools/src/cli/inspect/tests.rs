use admin_core::wire::api::inspect::{
    BusiestChannels, BusyChannel, BusyNode, Channel, ChannelState, Event, Events, Follower,
    Gateway, Gateways, Node, Nodes, ProcessRef, Shard, ShardDetails, Shards, StandbyDetails,
};

use super::*;

fn life(id: &str, incarnation: u64) -> ProcessRef {
    ProcessRef {
        id: id.to_owned(),
        incarnation,
    }
}

#[test]
fn shards_are_summed_up_by_owner() {
    let shard = |shard: u16, owner: Option<ProcessRef>, fence: u64| Shard {
        shard,
        owner,
        fence,
        standbys: match shard {
            3 => None,
            1 => Some(Vec::new()),
            _ => Some(vec!["c".into(), "a".into()]),
        },
        moves_to: (shard == 2).then(|| "a".into()),
    };
    let shards = Shards {
        cluster: "00ff".into(),
        version: 12,
        shards: vec![
            shard(0, Some(life("b", 3)), 7),
            shard(1, Some(life("a", 9)), 12),
            shard(2, Some(life("b", 3)), 5),
            shard(3, None, 0),
        ],
    };
    assert_eq!(
        print_shards(&shards, false),
        "cluster 00ff, 4 shards\n\n\
         node  shards  without standby  to another owner\n\
         -          1                0                 0\n\
         a          1                1                 0\n\
         b          2                0                 1\n"
    );
    assert_eq!(
        print_shards(&shards, true),
        "cluster 00ff, 4 shards\n\n\
         shard  node  standbys  moves to\n\
         \u{20}   0  b     c a       -\n\
         \u{20}   1  a     -         -\n\
         \u{20}   2  b     c a       a\n\
         \u{20}   3  -     ?         -\n"
    );
}

#[test]
fn a_shard_is_shown_with_its_leases_and_how_far_its_standbys_are() {
    let standby = |id: &str, state: &str, lag_records, lag_ms, lease_ms| StandbyDetails {
        node: life(id, 7),
        state: state.into(),
        lag_records,
        lag_ms,
        lease_ms,
    };
    let mut shard = ShardDetails {
        shard: 9,
        owner: life("n", 4),
        fence: 11,
        state: "waits".into(),
        waits_for: Some("confirmation by its standby m".into()),
        waits_ms: 120,
        held: 2,
        channels: 5,
        interest: 6,
        node_lease_ms: Some(2_500),
        fanout: None,
        busiest: Vec::new(),
        standbys: vec![
            standby("m", "in_sync", 3, Some(120), 180),
            standby("o", "filling", 40, None, 0),
        ],
        moves_to: Some("o".into()),
    };
    assert_eq!(
        print_shard(&shard),
        "shard    9\nowner    n (incarnation 4)\nfence    11\nstate    waits\n\
         waits    for confirmation by its standby m, since 120 ms, with 2 effects held back\n\
         lease    valid for another 2500 ms\nmoves to o\n\
         channels 5, followed by gateways 6 times\n\n\
         standby  incarnation  state    lag records  lag ms  lease ms\n\
         m                  7  in sync            3  120          180\n\
         o                  7  filling           40  ?              0\n"
    );
    shard.standbys.clear();
    (shard.waits_for, shard.moves_to) = (None, None);
    shard.node_lease_ms = None;
    shard.state = "serves".into();
    assert_eq!(
        print_shard(&shard),
        "shard    9\nowner    n (incarnation 4)\nfence    11\nstate    serves\n\
         lease    not needed: this is the only node\n\
         channels 5, followed by gateways 6 times\nstandbys none\n"
    );
}

#[test]
fn events_are_rows() {
    let event = |kind: &str, from, to, shards| Event {
        at: "2026-11-26T20:31:03.612Z".into(),
        version: 112,
        kind: kind.into(),
        from,
        to,
        shards,
    };
    let (a, b) = (Some(life("a", 3)), Some(life("b", 9)));
    let events = vec![
        event("failed_over", a.clone(), b.clone(), 341),
        event("started", None, b.clone(), 0),
        event("moved", a.clone(), b.clone(), 16),
        event("moved", b.clone(), a.clone(), 1),
        event("moved", a.clone(), b.clone(), 4),
        event("drains", a.clone(), None, 0),
        event("moved", a.clone(), b, 7),
        event("struck", a, None, 0),
    ];
    assert_eq!(
        print_events(&Events { events }),
        "at                        what         from   to     shards\n\
         2026-11-26T20:31:03.612Z  failed over  a (3)  b (9)     341\n\
         2026-11-26T20:31:03.612Z  started      -      b (9)       -\n\
         2026-11-26T20:31:03.612Z  moved        a (3)  b (9)      20\n\
         2026-11-26T20:31:03.612Z  moved        b (9)  a (3)       1\n\
         2026-11-26T20:31:03.612Z  drains       a (3)  -           -\n\
         2026-11-26T20:31:03.612Z  moved        a (3)  b (9)       7\n\
         2026-11-26T20:31:03.612Z  removed      a (3)  -           -\n"
    );
}

#[test]
fn nodes_and_gateways_are_rows() {
    let node = Node {
        name: "n1".into(),
        incarnation: None,
        address: "10.0.0.1:7601".into(),
        zone: String::new(),
        witness: true,
        role: "voter".into(),
        gossip: "alive".into(),
        shards: 0,
        version: "0.1.0\u{1b}".into(),
    };
    assert_eq!(
        print_nodes(&Nodes { nodes: vec![node] }),
        "node  incarnation  address        zone  role   witness  gossip  shards  version\n\
         n1    -            10.0.0.1:7601  -     voter  yes      alive        0  0.1.0\\u{1b}\n"
    );
    let gateway = Gateway {
        name: "g".into(),
        incarnation: 5,
        heard_ms: 40,
        map_version: 12,
        connections: 1_000,
    };
    assert_eq!(
        print_gateways(&Gateways {
            gateways: vec![gateway]
        }),
        "gateway  heard ms ago  connections\n\
         g                  40         1000\n"
    );
}

#[test]
fn channel_is_printed_with_its_followers() {
    let mut channel = Channel {
        app: "a".into(),
        channel: "news".into(),
        shard: 9,
        owner: life("n", 4),
        fence: 11,
        state: None,
        members: None,
    };
    assert!(print_channel(&channel).contains("no subscribers"));
    channel.state = Some(ChannelState {
        epoch: "00000000000000ab".into(),
        offset: 20,
        earliest: 11,
        kept: 10,
        ack: "standby".into(),
        followers: vec![Follower {
            gateway: life("g", 1),
            subscribers: 3,
        }],
    });
    assert_eq!(
        print_channel(&channel),
        "channel  news\napp      a\nshard    9\nowner    n\n\
         epoch    00000000000000ab\noffset   20\nkept     10 entries (messages, joins, leaves, new epochs), from offset 11\n"
    );
}

#[test]
fn busy_channels_are_rows_and_missing_nodes_are_named() {
    let channel = |channel: &str, subscribers, reason: Option<&str>| BusyChannel {
        app: "a".into(),
        channel: channel.into(),
        shard: 9,
        node: "n1".into(),
        publications_per_s: 500.0,
        gateways: 4,
        subscribers,
        mean_bytes: 200,
        link: "shared".into(),
        load_per_s: 2_500.0,
        load_ratio: 0.625,
        reason: reason.map(Into::into),
        deliveries_per_s: subscribers.map(|_| 6_000.0),
        reach: subscribers.map(|_| 0.25),
        is_hidden: false,
        is_lower_bound: true,
    };
    let node = |name: &str, period_ms, problem: Option<&str>| BusyNode {
        name: name.into(),
        period_ms,
        problem: problem.map(Into::into),
    };
    let mut busiest = BusiestChannels {
        channels: vec![
            channel("#server-to-user-\u{202e}x", Some(12), Some("publications")),
            channel("b", None, None),
        ],
        nodes: vec![
            node("n1", 10_000, None),
            node("n2", 0, None),
            node("n3", 0, Some("silent")),
        ],
        largest: Vec::new(),
        notes: Vec::new(),
    };
    assert_eq!(
        busiest::print(&busiest, false),
        "channel                    app  node  per s  gateways  subscribers  deliveries/s  % of clients  mean bytes  link    % of node  reason\n\
         #server-to-user-\\u{202e}x  a    n1    500.0         4  12+          6000.0+       25.0                 200  shared       62.5  many publications\n\
         b                          a    n1    500.0         4  ?            ?             ?                    200  shared       62.5  -\n\n\
         without the channels of node n2: it has just started; try again in 10 s\n\n\
         without the channels of node n3: silent\n"
    );
    busiest.channels.clear();
    assert!(busiest::print(&busiest, false).starts_with("no publications are known\n"));
    busiest.nodes.truncate(1);
    assert_eq!(
        busiest::print(&busiest, false),
        "no publications in the last 10 s\n"
    );
}
