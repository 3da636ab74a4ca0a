//! Costs of the Pusher protocol in a cluster, compared with the bars: messages on the
//! bus, order across gateways, and channels with many members. `make soak` uses more
//! members, and checks the bars.
#![expect(clippy::disallowed_methods, reason = "shell: tests measure durations")]

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::client::Pusher;
use cluster_tests::cluster::Cluster;
use cluster_tests::durations::Durations;
use cluster_tests::member::Member;
use cluster_tests::traffic::{END, Follower, Publisher};
use cluster_tests::verify::is_soak;
use cluster_tests::{bar, bus_messages, eventually, pace};
use futures_util::future::try_join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Messages that all processes have published.
fn published(counts: &BTreeMap<String, f64>) -> f64 {
    let own = counts
        .iter()
        .filter(|(what, _)| what.contains(" published "));
    own.map(|(_, count)| count).sum()
}

/// Uses a channel with subscribers at both gateways, and one with subscribers at one
/// gateway.
#[tokio::test]
async fn clients_that_come_and_go_cause_few_bus_messages() -> Result<()> {
    let cluster = Cluster::start().await?;
    // Changes of the shard map cause messages until then.
    cluster.protected().await;
    let (here, there) = (
        cluster.gateway("g1").clients.clone(),
        cluster.gateway("g2").clients.clone(),
    );
    let room = "presence-room";
    let mut first = Member::join(&here, room, "first").await?;
    let mut second = Member::join(&there, room, "second").await?;
    ensure!(first.notification().await? == "+second");
    let mut follower = Pusher::connect_to(&here).await?;
    follower.subscribe("followed").await?;

    // The gateway already follows the channel, so it sends nothing.
    let before = bus_messages::at_rest(&cluster).await;
    let mut another = Pusher::connect_to(&here).await?;
    another.subscribe("followed").await?;
    let messages = bus_messages::since(&cluster, &before).await;
    assert_eq!(
        messages,
        BTreeMap::new(),
        "subscribing to a followed channel"
    );

    // A request, its reply, and one message to each gateway.
    let before = bus_messages::at_rest(&cluster).await;
    let third = Member::join(&here, room, "third").await?;
    ensure!(second.notification().await? == "+third");
    let messages = bus_messages::since(&cluster, &before).await;
    println!("a member joins: {messages:?}");
    assert!(published(&messages) <= 3.0 + 1.0, "{messages:?}");
    drop(third);
    ensure!(second.notification().await? == "-third");

    // 200 channels of all nodes at once.
    let mut many = Pusher::connect_to(&here).await?;
    for number in 0..200 {
        many.subscribe(&format!("left-{number}")).await?;
    }
    let before = bus_messages::at_rest(&cluster).await;
    drop(many);
    eventually("the gateways have left the channels", async || {
        let found = Cluster::inspect_channel(&cluster.node("n1").admin, "left-199").await;
        let followers = found.ok()?["state"]["followers"].as_array().cloned();
        followers.is_none_or(|all| all.is_empty()).then_some(())
    })
    .await;
    let messages = bus_messages::since(&cluster, &before).await;
    println!("200 channels are left: {messages:?}");
    let nodes = cluster.nodes.len() as f64;
    // Each owner learns at once that its channels are unoccupied, and replies. The leaves follow later.
    let messages = published(&messages);
    assert!(
        0.0 < messages && messages <= 3.0 * nodes,
        "three messages for each node that owns some of them"
    );
    Ok(())
}

/// Publishes batches and single events in turn through both gateways, with subscribers at
/// both.
#[tokio::test]
async fn batches_and_single_events_stay_in_order_across_gateways() -> Result<()> {
    const EVENTS: usize = 10_000;
    let cluster = Cluster::start().await?;
    let channels = vec!["ordered".to_owned()];
    let mut followers = Vec::new();
    for gateway in cluster.gateways.values() {
        followers.push(Follower::by_socket(&gateway.clients, &channels).await?);
        followers.push(Follower::by_stream(&gateway.clients, &channels).await?);
    }
    let mut publishers = Vec::new();
    for gateway in cluster.gateways.values() {
        publishers.push(Publisher::connect(&gateway.clients).await?);
    }
    let all: Vec<String> = (0..EVENTS).map(|number| number.to_string()).collect();
    // Eleven at a time: ten through one gateway and one through the other, then the
    // reverse.
    for (round, events) in all.chunks(11).enumerate() {
        let (one, other) = (round % 2, (round + 1) % 2);
        let (batch, single) = events.split_at(events.len().min(10));
        publishers[one].publish_batch("ordered", batch).await?;
        if let [single] = single {
            publishers[other].publish("ordered", single).await?;
        }
    }
    publishers[0].publish("ordered", END).await?;
    for follower in followers {
        let got = &follower.received().await?["ordered"];
        assert_eq!(got.len(), EVENTS, "nothing lost, nothing twice");
        let inversions = got.iter().zip(&all).filter(|(got, sent)| got != sent);
        assert_eq!(inversions.count(), 0);
    }
    Ok(())
}

/// Interval at which idle members send something. The server pings a client after two
/// minutes of silence, and disconnects it if it does not answer.
const SPEAKS: Duration = Duration::from_secs(60);

/// Members that read everything, ignore it, and sometimes send a frame to stay connected.
/// They use their own thread, so that the measured clients do not wait for them.
struct Crowd(mpsc::Sender<std::net::TcpStream>);

impl Crowd {
    fn gather() -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (crowd, mut come) = mpsc::channel(64);
        std::thread::spawn(move || {
            runtime.block_on(async {
                let mut members = JoinSet::new();
                while let Some(socket) = come.recv().await {
                    members.spawn(stay(socket));
                }
            });
        });
        Ok(Self(crowd))
    }

    async fn take(&self, member: Member) -> Result<()> {
        let socket = member.client.into_socket().into_inner();
        Ok(self.0.send(socket.into_std()?).await?)
    }
}

async fn stay(socket: std::net::TcpStream) -> Result<()> {
    let mut socket = TcpStream::from_std(socket)?;
    let text = br#"{"event":"pusher:pong","data":{}}"#;
    // A text frame, masked with zeros (RFC 6455, section 5.2).
    let mut frame = vec![0x81, 0x80 | text.len() as u8, 0, 0, 0, 0];
    frame.extend_from_slice(text);
    let (mut reading, mut writing) = socket.split();
    let mut buffer = vec![0; 4 * 1_024];
    let read = async {
        while reading.read(&mut buffer).await? > 0 {}
        anyhow::Ok(())
    };
    let speak = async {
        loop {
            pace(SPEAKS).await;
            writing.write_all(&frame).await?;
        }
    };
    tokio::select! {
        done = read => done,
        done = speak => done,
    }
}

#[tokio::test]
async fn joining_a_large_channel_is_acknowledged_soon() -> Result<()> {
    let (members, more, pause) = if !is_soak() {
        (300, 10, Duration::from_millis(50))
    } else {
        (9_800, 200, Duration::from_millis(500))
    };
    let cluster = Cluster::start().await?;
    cluster.protected().await;
    let gateways = ["g1", "g2"].map(|name| cluster.gateway(name).clients.clone());
    let room = "presence-crowd";
    let crowd = Crowd::gather()?;
    let one = Member::join(&gateways[0], room, "one").await?;
    crowd.take(one).await?;
    let shown = Cluster::inspect_channel(&cluster.gateway("g1").admin, room).await?;
    let owner = shown["owner"]["id"]
        .as_str()
        .context("an owner")?
        .to_owned();
    let owner = cluster.node(&owner);
    let before = owner.usage()?.resident_bytes;
    let began = Instant::now();
    for group in (1..members).collect::<Vec<usize>>().chunks(25) {
        let join = |number: &usize| {
            let (gateway, user) = (&gateways[number % 2], format!("u{number}"));
            async move { Member::join(gateway, room, &user).await }
        };
        for member in try_join_all(group.iter().map(join)).await? {
            crowd.take(member).await?;
        }
    }
    let each = owner.usage()?.resident_bytes.saturating_sub(before) / members as u64;
    println!(
        "{members} members in {:?}: {each} bytes each at the owner",
        began.elapsed()
    );
    let mut took = Durations::default();
    for number in 0..more {
        pace(pause).await;
        let client = Pusher::connect_to(&gateways[number % 2]).await?;
        let member = Member::enter(client, room, &format!("more{number}")).await?;
        took.push(member.waited);
        assert_eq!(member.users.len(), members + number + 1);
        crowd.take(member).await?;
    }
    println!("joining a large channel: {took}");
    if is_soak() {
        let most = Duration::from_millis(50);
        bar::at_most("p99 of joining a large channel", took.percentile(99), most);
        assert!(each <= 400, "{each} bytes per member");
    }
    Ok(())
}
