//! Crowds of valid clients at one gateway, beside a few ordinary ones.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, KEY, Pusher, metric, post_event, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::memory::without_caches;
use cluster_tests::process::Dev;
use cluster_tests::proxy::{Direction, TcpProxy};
use cluster_tests::verify::is_soak;
use cluster_tests::{eventually_within, pace};
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;

use crate::observation::node_conditions::status_says;

const MIB: usize = 1 << 20;
const COUNTED: &str = "dunlin_client_memory_bytes";
/// Each history has this many messages of this size.
const HISTORY: (usize, usize) = (11, 20_000);

/// One node and one gateway.
async fn start(arguments: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateway("g1", arguments).await?;
    cluster.ready().await;
    Ok(cluster)
}

/// Fills the histories of some channels. Returns each with the position before its first message.
async fn fill(gateway: &Dev, count: usize) -> Result<Vec<(String, String)>> {
    let channels = Vec::from_iter((0..count).map(|number| format!("news.{number}")));
    let event = json!({ "name": "e", "channels": channels, "data": "x".repeat(HISTORY.1) });
    for _ in 0..HISTORY.0 {
        assert_eq!(post_event(gateway, &event).await?.status, 200);
    }
    let begun = channels.into_iter().map(async |channel| {
        let mut stream = EventStream::open(gateway, &format!("channel={channel}"), "").await?;
        let head = stream.block().await?.replace("id: ", "");
        let (epoch, _) = head.rsplit_once('-').context("a position")?;
        anyhow::Ok((channel, epoch.to_owned()))
    });
    try_join_all(begun).await
}

/// What an anonymous client does within all limits.
#[derive(Debug, Clone, Copy)]
enum Behaviour {
    IdleAfterLargeMessage,
    UnfinishedMessage,
    ManyChannels,
    ManyCentrifugeChannels,
    StreamOfManyChannels,
    RecoveryInConnect,
    UnreadHistory,
}

impl Behaviour {
    const ALL: [Self; 7] = [
        Self::IdleAfterLargeMessage,
        Self::UnfinishedMessage,
        Self::ManyChannels,
        Self::ManyCentrifugeChannels,
        Self::StreamOfManyChannels,
        Self::RecoveryInConnect,
        Self::UnreadHistory,
    ];

    /// Connects a client, which stays until its task ends or the gateway closes it.
    async fn begin(
        self,
        (gateway, number): (&Dev, usize),
        histories: &[(String, String)],
        clients: &mut JoinSet<()>,
    ) -> Result<()> {
        let names = |count| (0..count).map(move |at| format!("{number}.{at}.{:x<150}", ""));
        let connect = |subs: Value| json!({ "id": 1, "connect": { "subs": subs } });
        let frames = match self {
            Self::IdleAfterLargeMessage => {
                vec![json!({ "event": "pusher:ping", "data": "x".repeat(60_000) })]
            }
            Self::UnfinishedMessage => Vec::new(),
            Self::ManyChannels => {
                let subscribe =
                    |name| json!({ "event": "pusher:subscribe", "data": { "channel": name } });
                names(500).map(subscribe).collect()
            }
            Self::ManyCentrifugeChannels => {
                vec![connect(names(120).map(|name| (name, json!({}))).collect())]
            }
            Self::StreamOfManyChannels => {
                let query = Vec::from_iter(names(30).map(|name| format!("channel={name}")));
                let mut stream = EventStream::open(gateway, &query.join("&"), "").await?;
                assert!(stream.head.starts_with("http/1.1 200"), "{}", stream.head);
                clients.spawn(async move {
                    let _ = stream.block().await;
                    std::future::pending().await
                });
                return Ok(());
            }
            Self::RecoveryInConnect => {
                let wish = |epoch| json!({ "recover": true, "epoch": epoch, "offset": 1 });
                vec![connect(
                    histories
                        .iter()
                        .map(|(name, epoch)| (name.clone(), wish(epoch)))
                        .collect(),
                )]
            }
            Self::UnreadHistory => {
                let history = json!({ "channel": histories[0].0, "limit": 50 });
                let read = |id| json!({ "id": id, "history": history });
                vec![connect(json!({})), read(2), read(3)]
            }
        };
        let path = match self {
            Self::IdleAfterLargeMessage | Self::UnfinishedMessage | Self::ManyChannels => {
                "?protocol=7"
            }
            _ => "/connection/websocket",
        };
        let mut client = Pusher::open(gateway, &format!("/app/{KEY}{path}")).await?;
        clients.spawn(async move {
            for frame in frames {
                // The gateway may have closed it.
                let _ = client.send(&frame).await;
            }
            let mut socket = client.into_socket();
            match self {
                Self::UnfinishedMessage => {
                    let begun = [&[0x81, 0xfe, 0xff, 0xff][..], &[0; 60_000]].concat();
                    let _ = socket.get_mut().write_all(&begun).await;
                }
                Self::UnreadHistory => std::future::pending().await,
                _ => {}
            }
            while let Some(Ok(_)) = socket.next().await {}
        });
        Ok(())
    }
}

/// Waits until the counted bytes have stayed the same for half a second, and returns them.
async fn settled(gateway: &Dev) -> usize {
    let counted = async || metric(gateway, COUNTED, &[]).await.ok();
    let is_settled = async || {
        let before = counted().await?;
        pace(Duration::from_millis(500)).await;
        (counted().await? == before).then_some(before as usize)
    };
    eventually_within(Duration::from_secs(60), "the memory settles", is_settled).await
}

#[tokio::test]
async fn no_behaviour_holds_more_memory_than_is_counted() -> Result<()> {
    /// Windows and queues have limits of their own, and the allocator keeps whole pages.
    const UNCOUNTED: usize = 6 * MIB;
    let mut cluster = start(&[]).await?;
    let histories = fill(cluster.gateway("g1"), 4).await?;
    for (turn, behaviour) in Behaviour::ALL.into_iter().enumerate() {
        cluster.kill_gateway("g1").await?;
        let command = without_caches(cluster.gateway_command("g1", &[]));
        cluster.add_gateway_by("g1", command).await?;
        cluster.ready().await;
        let (gateway, mut clients) = (cluster.gateway("g1"), JoinSet::new());
        let count = match behaviour {
            Behaviour::ManyChannels => 30,
            Behaviour::ManyCentrifugeChannels
            | Behaviour::RecoveryInConnect
            | Behaviour::UnreadHistory => 100,
            _ => 300,
        };
        let mut sizes = Vec::new();
        // The first client loads the code.
        for numbers in [0..1, 1..count] {
            for number in numbers {
                behaviour
                    .begin((gateway, 1_000 * turn + number), &histories, &mut clients)
                    .await?;
            }
            sizes.push((
                settled(gateway).await,
                gateway.usage()?.anonymous_bytes as usize,
            ));
        }
        let counted = sizes[1].0 - sizes[0].0;
        let resident = sizes[1].1.saturating_sub(sizes[0].1);
        println!(
            "{behaviour:?}: {} KiB counted, {} KiB resident",
            counted >> 10,
            resident >> 10
        );
        assert!(
            resident <= counted + counted / 8 + UNCOUNTED,
            "{behaviour:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_drawn_crowd_loses_its_largest_connections_and_others_are_served() -> Result<()> {
    /// What the limit leaves beside the program itself, which is larger in a debug build.
    const DIVIDED: usize = 96 * MIB;
    let cluster = start(&["--memory-limit", "128MiB", "--workers", "2"]).await?;
    let gateway = cluster.gateway("g1");
    let histories = fill(gateway, 8).await?;
    let mut resident = Pusher::connect(gateway).await?;
    resident.subscribe("room").await?;
    let idle = gateway.usage()?.resident_bytes as usize;

    let seed = cluster_tests::log_kind::seed() as u64;
    let (mut random, mut clients) = (StdRng::seed_from_u64(seed), JoinSet::new());
    for number in 0..if is_soak() { 5_000 } else { 800 } {
        let behaviour = Behaviour::ALL.choose(&mut random).context("a behaviour")?;
        behaviour
            .begin((gateway, number), &histories, &mut clients)
            .await?;
    }
    let mut newcomer = Pusher::connect(gateway).await?;
    newcomer.subscribe("room").await?;
    publish(gateway, "room", "e", "hello").await?;
    for client in [&mut resident, &mut newcomer] {
        assert_eq!(client.frame().await?["data"], "hello");
    }
    let mut reader = Pusher::open(gateway, &format!("/app/{KEY}/connection/websocket")).await?;
    let history = json!({ "id": 2, "history": { "channel": "room", "limit": 1 } });
    for command in [json!({ "id": 1, "connect": {} }), history] {
        reader.send(&command).await?;
        let reply = reader.frame().await?;
        assert_eq!(reply["error"], Value::Null);
    }
    status_says(&gateway.admin, &["has closed its largest connections"]).await;
    let growth = gateway.usage()?.peak_bytes as usize - idle;
    println!("the peak is {} MiB above {} MiB", growth / MIB, idle / MIB);
    assert!(growth <= DIVIDED);

    clients.shutdown().await;
    let is_small = async || (metric(gateway, COUNTED, &[]).await.ok()? < MIB as f64).then_some(());
    eventually_within(
        Duration::from_secs(60),
        "the crowd is not counted any more",
        is_small,
    )
    .await;
    Ok(())
}

#[tokio::test]
async fn a_crowd_that_resumes_over_a_slow_bus_is_sent_everything_once() -> Result<()> {
    const CLIENTS: usize = 25;
    let mut cluster = start(&[]).await?;
    let bus = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.reach_bus_by("g2", bus.address());
    cluster.add_gateway("g2", &[]).await?;
    cluster.ready().await;
    let histories = fill(cluster.gateway("g1"), CLIENTS).await?;
    let (gateway, before) = (cluster.gateway("g2"), bus.bytes_to_clients());
    bus.throttle(Direction::ToClient, 1_000_000);
    let resuming = try_join_all(histories.iter().map(async |(channel, epoch)| {
        let query = format!("channel={channel}&last_event_id={epoch}-0");
        let (mut stream, mut received) = (EventStream::open(gateway, &query, "").await?, 0);
        while received < HISTORY.0 {
            let block = stream.block().await?;
            assert!(!block.contains("event: gap"), "{block}");
            received += usize::from(block.len() > HISTORY.1);
        }
        anyhow::Ok(())
    }));
    let publishing = async {
        for _ in 0..300 {
            publish(gateway, "other", "e", "x").await?;
            pace(Duration::from_millis(200)).await;
        }
        anyhow::bail!("the crowd has not resumed")
    };
    tokio::select! {
        resumed = resuming => resumed?,
        failed = publishing => return failed,
    };
    // Its answer follows all that is still on its way.
    publish(gateway, "other", "e", "x").await?;
    let (carried, missed) = (
        bus.bytes_to_clients() - before,
        CLIENTS * HISTORY.0 * HISTORY.1,
    );
    println!("the bus has carried {carried} bytes for {missed}");
    assert!((missed..missed + missed / 5).contains(&carried));
    Ok(())
}
