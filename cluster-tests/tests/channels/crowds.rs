//! Crowds of valid clients at one gateway, beside a few ordinary ones.

mod behaviours;
mod broadcasts;
mod bursts;
mod scripts;

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{EventStream, KEY, Pusher, metric, post_event, publish, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::memory::{check_peak, without_caches};
use cluster_tests::process::Dev;
use cluster_tests::proxy::{Direction, TcpProxy};
use cluster_tests::verify::is_soak;
use cluster_tests::{eventually_within, pace};
use futures_util::future::try_join_all;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::{self, error::ProtocolError};

use crate::observation::node_conditions::status_says;
use behaviours::{Behaviour, OverTls, bearer};

const MIB: usize = 1 << 20;
/// What a limit of 128 MiB leaves beside the program itself, which is larger in a debug build.
const DIVIDED: usize = 96 * MIB;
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
    for some in channels.chunks(25) {
        let event = json!({ "name": "e", "channels": some, "data": "x".repeat(HISTORY.1) });
        for _ in 0..HISTORY.0 {
            assert_eq!(post_event(gateway, &event).await?.status, 200);
        }
    }
    let begun = channels.into_iter().map(async |channel| {
        let mut stream = EventStream::open(gateway, &format!("channel={channel}"), "").await?;
        let head = stream.block().await?.replace("id: ", "");
        let (epoch, _) = head.rsplit_once('-').context("a position")?;
        anyhow::Ok((channel, epoch.to_owned()))
    });
    try_join_all(begun).await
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

/// Waits until a crowd that has left is not counted any more.
async fn forgotten(gateway: &Dev) {
    let is_small = async || (metric(gateway, COUNTED, &[]).await.ok()? < MIB as f64).then_some(());
    eventually_within(Duration::from_secs(60), "the crowd is forgotten", is_small).await;
}

/// Starts the gateway again, and lets this many clients `begin`. Returns whether their memory is counted.
async fn is_counted(
    cluster: &mut Cluster,
    arguments: &[&str],
    name: String,
    count: usize,
    begin: impl AsyncFn(&Dev, usize, &mut JoinSet<()>) -> Result<()>,
) -> Result<bool> {
    /// Windows and queues have limits of their own, and the allocator keeps whole pages.
    const UNCOUNTED: usize = 6 * MIB;
    cluster.kill_gateway("g1").await?;
    let command = without_caches(cluster.gateway_command("g1", arguments));
    cluster.add_gateway_by("g1", command).await?;
    cluster.ready().await;
    let (gateway, mut clients, mut sizes) = (cluster.gateway("g1"), JoinSet::new(), Vec::new());
    // The first client loads the code.
    for numbers in [0..1, 1..count] {
        for number in numbers {
            begin(gateway, number, &mut clients).await?;
        }
        let counted = settled(gateway).await;
        sizes.push((counted, gateway.usage()?.anonymous_bytes as usize));
    }
    let counted = sizes[1].0.saturating_sub(sizes[0].0);
    let resident = sizes[1].1.saturating_sub(sizes[0].1);
    println!(
        "{name}: {} KiB counted, {} KiB resident",
        counted >> 10,
        resident >> 10
    );
    Ok(resident <= counted + counted / 8 + UNCOUNTED)
}

#[tokio::test]
async fn no_behaviour_holds_more_memory_than_is_counted() -> Result<()> {
    let mut cluster = start(&[]).await?;
    let histories = fill(cluster.gateway("g1"), 4).await?;
    let mut are_counted = true;
    for behaviour in Behaviour::ALL {
        let count = match behaviour {
            Behaviour::ManyChannels => 30,
            Behaviour::ManyCentrifugeChannels
            | Behaviour::RecoveryInConnect
            | Behaviour::UnreadHistory => 100,
            Behaviour::UnfinishedRequestsOverHttp2
            | Behaviour::UnreadResponsesOverHttp2
            | Behaviour::UnreadStreamsOverHttp2
            | Behaviour::UnreadSocketsOverHttp2 => 40,
            _ => 300,
        };
        let name = format!("{behaviour:?}");
        are_counted &= is_counted(
            &mut cluster,
            &[],
            name,
            count,
            async |gateway, number, clients| {
                behaviour.begin(gateway, number, &histories, clients).await
            },
        )
        .await?;
    }
    let certificate = Certificate::new()?;
    let tls = certificate.arguments()?;
    let arguments = Vec::from_iter(tls.iter().map(String::as_str).chain(["--compression"]));
    for behaviour in OverTls::ALL {
        let name = format!("{behaviour:?} over TLS");
        are_counted &= is_counted(
            &mut cluster,
            &arguments,
            name,
            300,
            async |gateway, _, clients| {
                behaviour
                    .begin(gateway, &certificate, &histories, clients)
                    .await
            },
        )
        .await?;
    }
    assert!(are_counted);
    Ok(())
}

/// Whether the gateway has closed a connection before it has answered its request.
fn is_close(error: &anyhow::Error) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    error.chain().any(|cause| {
        let kind = cause.downcast_ref().map(std::io::Error::kind);
        matches!(kind, Some(BrokenPipe | ConnectionReset | UnexpectedEof))
            || matches!(
                cause.downcast_ref(),
                Some(tungstenite::Error::Protocol(
                    ProtocolError::HandshakeIncomplete
                ))
            )
    })
}

#[tokio::test]
async fn a_drawn_crowd_loses_its_largest_connections_and_others_are_served() -> Result<()> {
    let cluster = start(&["--memory-limit", "128MiB", "--workers", "2"]).await?;
    let gateway = cluster.gateway("g1");
    let histories = fill(gateway, 8).await?;
    let mut resident = Pusher::connect(gateway).await?;
    resident.subscribe("room").await?;
    let idle = gateway.usage()?.resident_bytes as usize;

    let seed = cluster_tests::log_kind::seed() as u64;
    let (mut random, mut clients) = (StdRng::seed_from_u64(seed), JoinSet::new());
    for number in 0..if is_soak() { 5_000 } else { 400 } {
        // The crowd of the soak takes minutes to arrive, and a silent client would be closed.
        if number % 500 == 499 {
            resident.send(&json!({ "event": "pusher:ping" })).await?;
            assert_eq!(resident.frame().await?["event"], "pusher:pong");
        }
        let behaviour = Behaviour::ALL.choose(&mut random).context("a behaviour")?;
        match behaviour
            .begin(gateway, number, &histories, &mut clients)
            .await
        {
            Err(error) if !is_close(&error) => return Err(error.context(format!("{behaviour:?}"))),
            _begun_or_closed => {}
        }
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
    if is_soak() {
        check_peak(gateway, 128)?;
    }

    drop((resident, newcomer, reader));
    clients.shutdown().await;
    forgotten(gateway).await;
    Ok(())
}

#[tokio::test]
async fn slow_requests_keep_no_room_from_other_clients_of_their_app() -> Result<()> {
    let cluster = start(&["--memory-limit", "128MiB"]).await?;
    let (gateway, mut clients) = (cluster.gateway("g1"), JoinSet::new());
    let histories = fill(gateway, 1).await?;
    // Each kind holds more than the 6 MiB that bodies and answers have.
    for (behaviour, count) in [
        (Behaviour::UnreadResponsesOverHttp2, 5),
        (Behaviour::UnfinishedBody, 150),
    ] {
        for number in 0..count {
            behaviour
                .begin(gateway, number, &histories, &mut clients)
                .await?;
        }
    }
    let commands = json!({ "session": "s", "node": "n", "data": "{}" }).to_string();
    let emulation = format!("/app/{KEY}/emulation");
    let sent = request(&gateway.clients, "POST", &emulation, "", &commands).await?;
    assert_eq!(sent.status, 204, "{}", sent.body);
    let history = format!("/apps/app-id/channels/{}/history", histories[0].0);
    let token = format!("authorization: {}\r\n", bearer());
    let read = request(&gateway.clients, "GET", &history, &token, "").await?;
    assert_eq!(read.status, 200, "{}", read.body);
    assert!(settled(gateway).await > 16 * MIB);
    Ok(())
}

#[tokio::test]
async fn a_client_recovers_ten_megabytes_with_its_connect_command() -> Result<()> {
    let cluster = start(&[]).await?;
    let gateway = cluster.gateway("g1");
    let histories = fill(gateway, 50).await?;
    let wish = |epoch| json!({ "recover": true, "epoch": epoch, "offset": 1 });
    let subs = Value::from_iter(
        histories
            .iter()
            .map(|(it, epoch)| (it.clone(), wish(epoch))),
    );
    let mut client = Pusher::open(gateway, &format!("/app/{KEY}/connection/websocket")).await?;
    client
        .send(&json!({ "id": 1, "connect": { "subs": subs } }))
        .await?;
    let (data, mut left) = ("x".repeat(HISTORY.1), histories.len() * (HISTORY.0 - 1));
    while left > 0 {
        left -= client.text().await?.matches(&data).count();
    }
    Ok(())
}

#[tokio::test]
async fn a_crowd_that_resumes_over_a_slow_bus_is_sent_everything_once() -> Result<()> {
    resume(25, 1_000_000).await?;
    if is_soak() {
        resume(400, 12_500_000).await?;
    }
    Ok(())
}

/// Each client resumes its own channel, at a gateway whose bus has this rate.
async fn resume(clients: usize, bytes_per_s: u32) -> Result<()> {
    let mut cluster = start(&[]).await?;
    let bus = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.reach_bus_by("g2", bus.address());
    cluster.add_gateway("g2", &[]).await?;
    cluster.ready().await;
    let histories = fill(cluster.gateway("g1"), clients).await?;
    let (gateway, before) = (cluster.gateway("g2"), bus.bytes_to_clients());
    bus.throttle(Direction::ToClient, bytes_per_s);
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
        clients * HISTORY.0 * HISTORY.1,
    );
    println!("the bus has carried {carried} bytes for {missed}");
    assert!((missed..missed + missed / 5).contains(&carried));
    Ok(())
}
