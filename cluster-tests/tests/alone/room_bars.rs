//! What a large room costs its owner, the bus and its members, in counts.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::bus_messages::Observer;
use cluster_tests::client::{Pusher, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::member::ask_to_enter;
use cluster_tests::pace;
use cluster_tests::process::Dev;
use cluster_tests::proxy::TcpProxy;
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::message::Request;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::channels::rooms::{ROOM, centrifuge, counts, next, start};

const MEMBERS: usize = 10_000;
const NODES: [&str; 3] = ["n1", "n2", "n3"];

async fn count(observer: Observer, is_meant: fn(&Request) -> bool) -> Result<usize> {
    Ok(observer
        .requests()
        .await?
        .into_iter()
        .filter(is_meant)
        .count())
}

/// Centrifuge clients that have become members, 40 at a time.
async fn viewers(
    numbers: std::ops::Range<usize>,
    of: impl Fn(usize) -> (&'static str, Value),
    cluster: &Cluster,
) -> Result<Vec<(Pusher, Value)>> {
    let enter = async |number| {
        let (gateway, wish) = of(number);
        centrifuge(cluster.gateway(gateway), &format!("viewer {number}"), wish).await
    };
    let entering = stream::iter(numbers).map(enter);
    entering.buffered(40).try_collect().await
}

/// A Pusher member until the event `end`. Returns the joins and the bytes that it has received.
async fn watch(gateway: &Dev, number: usize, has_entered: impl FnOnce()) -> Result<(usize, usize)> {
    let mut client = Pusher::connect(gateway).await?;
    let user = json!({ "user_id": number, "user_info": "i".repeat(90) });
    ask_to_enter(&mut client, ROOM, &user).await?;
    let list = client.text().await.context("the list")?;
    ensure!(list.contains("subscription_succeeded"), "{list}");
    has_entered();
    let (mut joins, mut bytes) = (0, list.len());
    for _ in 0..2 * MEMBERS {
        let frame = client
            .text()
            .await
            .with_context(|| format!("member {number}"))?;
        if frame.contains(r#""event":"end""#) {
            return Ok((joins, bytes));
        }
        joins += usize::from(frame.contains("member_added"));
        bytes += frame.len();
    }
    anyhow::bail!("the event does not end")
}

#[tokio::test]
async fn a_crowd_of_pusher_members_causes_joins_only_in_the_list() -> Result<()> {
    let cluster = start("listed_max = 500").await?;
    let observer = Observer::start(&cluster, &NODES).await?;
    let (entered, mut all) = tokio::sync::watch::channel(0);
    let member = async |number: usize| {
        pace(Duration::from_secs(60) * number as u32 / MEMBERS as u32).await;
        let gateway = cluster.gateway(["g1", "g2"][number % 2]);
        watch(gateway, number, || entered.send_modify(|sum| *sum += 1)).await
    };
    let end = async {
        all.wait_for(|sum| *sum == MEMBERS).await?;
        publish(cluster.gateway("g1"), ROOM, "end", "1").await
    };
    let members = stream::iter(0..MEMBERS)
        .map(member)
        .buffer_unordered(MEMBERS);
    let (received, ()): (Vec<_>, _) = tokio::try_join!(members.try_collect(), end)?;
    let joins: usize = received.iter().map(|(joins, _)| joins).sum();
    let bytes: usize = received.iter().map(|(_, bytes)| bytes).sum();
    let enters = count(observer, |it| matches!(it, Request::Enter(_))).await?;
    println!("{joins} joins, {bytes} bytes, {enters} requests for a place");
    assert!((100_000..=130_000).contains(&joins));
    assert!(bytes <= 250_000_000);
    assert!((500..=2_000).contains(&enters));
    Ok(())
}

#[tokio::test]
async fn a_crowd_that_asks_for_the_count_causes_few_queries() -> Result<()> {
    let cluster = start("listed_max = 500").await?;
    let of = |number: usize| (["g1", "g2"][number % 2], json!({ "join_leave": false }));
    let mut viewers = viewers(0..MEMBERS, of, &cluster).await?;
    counts(&mut viewers[0].0, MEMBERS as u32).await?;
    let (observer, began) = (Observer::start(&cluster, &NODES).await?, Instant::now());
    let question = json!({ "id": 1, "presence_stats": { "channel": ROOM } });
    for (viewer, _) in &mut viewers {
        viewer.send(&question).await?;
    }
    for (viewer, _) in &mut viewers {
        let reply = next(viewer, "/id").await?;
        assert_eq!(reply["presence_stats"]["num_clients"], MEMBERS, "{reply}");
    }
    let seconds = began.elapsed().as_secs_f64();
    let queries = count(observer, |it| matches!(it, Request::Query(_))).await?;
    println!("{queries} queries of two gateways in {seconds:.2} s");
    assert!(queries > 0 && queries as f64 <= 2.0 * 40.0 * seconds.ceil());
    Ok(())
}

#[tokio::test]
async fn members_that_return_after_many_visits_get_no_old_join() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    let bus = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.reach_bus_by("g2", bus.address());
    for name in ["g1", "g2"] {
        cluster.add_gateway(name, &[]).await?;
    }
    cluster.ready().await;
    let at_first = |_| ("g1", json!({ "join_leave": false }));
    let members = viewers(0..1_000, at_first, &cluster).await?;
    for visit in 0..50 {
        let first = 10_000 + visit * 40;
        drop(viewers(first..first + 40, at_first, &cluster).await?);
    }
    let (mut first, mut positions) = (None, Vec::new());
    for (member, reply) in members {
        positions.push(reply);
        first.get_or_insert(member);
    }
    counts(first.as_mut().expect("a member"), 1).await?;

    let before = bus.bytes_to_clients();
    let returning = |number: usize| {
        let Value::Object(at) = &positions[number] else {
            unreachable!("a reply is an object")
        };
        let (offset, gets_joins) = (at.get("offset"), number.is_multiple_of(50));
        let wish = json!({ "recover": true, "epoch": at["epoch"], "offset": offset.unwrap_or(&json!(0)), "join_leave": gets_joins });
        ("g2", wish)
    };
    let mut members = viewers(0..1_000, returning, &cluster).await?;
    publish(cluster.gateway("g1"), ROOM, "end", "1").await?;
    for (member, reply) in &mut members {
        assert_eq!(reply["recovered"], true, "{reply}");
        for _ in 0..=1_001 {
            let frame = member.text().await?;
            if frame.contains(r#""pub""#) {
                break;
            }
            let push = serde_json::from_str::<Value>(&frame)?["push"].take();
            let user = push["join"]["info"]["user"].as_str().unwrap_or_default();
            assert!((1..="viewer 999".len()).contains(&user.len()), "{push}");
        }
    }
    let bytes = bus.bytes_to_clients() - before;
    println!("{bytes} bytes on the bus");
    assert!(bytes <= 2_000_000);
    Ok(())
}
