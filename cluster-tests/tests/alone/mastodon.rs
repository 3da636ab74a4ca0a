//! Mastodon's streaming API under load: in a cluster whose shards move, and with `dunlin bench`.
#![expect(clippy::disallowed_methods, reason = "shell: measures real processes")]

mod losses;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::client::{Pusher, metric};
use cluster_tests::cluster::Cluster;
use cluster_tests::process::command;
use cluster_tests::verify::times;
use cluster_tests::{bar, eventually, pace};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::protocols::mastodon::{Instance, follow, listened};

const TAGS: usize = 24;

/// The numbers in each stream.
type Numbers = BTreeMap<String, Vec<u64>>;

/// Publishes 1, 2, 3 … to all tags until it is stopped, and then -1. Returns the last number, and
/// how many messages had no listener.
async fn rails(url: String, mut stop: oneshot::Receiver<()>) -> Result<(u64, usize)> {
    let mut redis = redis::Client::open(url)?
        .get_multiplexed_async_connection()
        .await?;
    redis.set_response_timeout(cluster_tests::WAIT_TIMEOUT);
    let mut unheard = 0;
    for number in 1..100_000 {
        let (is_last, mut pipe) = (stop.try_recv().is_ok(), redis::pipe());
        let message = json!({ "event": "n", "payload": if is_last { -1 } else { number } });
        for tag in 0..TAGS {
            pipe.publish(format!("timeline:hashtag:{tag}"), message.to_string());
        }
        unheard += pipe
            .query_async::<Vec<u32>>(&mut redis)
            .await?
            .iter()
            .filter(|count| **count == 0)
            .count();
        if is_last {
            return Ok((number as u64 - 1, unheard));
        }
        pace(Duration::from_millis(10)).await;
    }
    anyhow::bail!("it was not stopped")
}

async fn read(client: &mut Pusher) -> Result<Numbers> {
    let (mut numbers, mut open) = (Numbers::new(), TAGS);
    while open > 0 {
        let frame = client.frame().await?;
        match frame["payload"].as_u64() {
            Some(number) => numbers
                .entry(frame["stream"].to_string())
                .or_default()
                .push(number),
            None => open -= 1,
        }
    }
    Ok(numbers)
}

/// Returns how many messages were lost during a change, and how many had no listener.
async fn during(
    it: &Instance,
    [one, other]: &mut [Pusher; 2],
    change: impl Future<Output = Result<()>>,
) -> Result<(usize, usize)> {
    let all_listened = async || {
        for tag in 0..TAGS {
            listened(&it.redis, &format!("hashtag:{tag}")).await;
        }
    };
    all_listened().await;
    let (stop, stopped) = oneshot::channel();
    let rails = tokio::spawn(rails(it.redis.url.clone(), stopped));
    let changing = async {
        change.await?;
        all_listened().await;
        stop.send(()).ok().context("Rails has ended")
    };
    let (one, other, ()) = tokio::try_join!(read(one), read(other), changing)?;
    assert!(
        one == other
            && one
                .values()
                .all(|numbers| numbers.is_sorted_by(|a, b| a < b))
    );
    let (last, unheard) = rails.await??;
    let sent = last as usize * TAGS;
    let lost = sent - one.values().map(Vec::len).sum::<usize>();
    println!("{sent} messages, {lost} lost, {unheard} without a listener");
    Ok((lost, unheard))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_loses_nothing_and_a_failure_nothing_silently() -> Result<()> {
    let (it, nodes) = (Instance::start().await?, ["n1", "n2", "n3"]);
    let mut cluster = Cluster::empty(&nodes).await?;
    let add = async |cluster: &mut Cluster, node: &str| {
        let command = it.configure(cluster.node_command(node, &[]).await?);
        cluster.add_node_by(node, command).await
    };
    for node in nodes {
        add(&mut cluster, node).await?;
    }
    for gateway in ["g1", "g2"] {
        cluster
            .add_gateway_by(gateway, it.configure(cluster.gateway_command(gateway, &[])))
            .await?;
    }
    cluster.ready().await;
    cluster.protected().await;
    let mut clients = [
        follow(cluster.gateway("g1"), 1, "").await?,
        follow(cluster.gateway("g2"), 2, "").await?,
    ];
    for client in &mut clients {
        for tag in 0..TAGS {
            client
                .send(&json!({ "type": "subscribe", "stream": "hashtag", "tag": tag.to_string() }))
                .await?;
        }
    }
    // No subscription is acknowledged, so the owners are asked.
    for tag in 0..TAGS {
        let timeline = format!("hashtag:{tag}");
        let name = proto::mastodon::channel(&timeline).context("a timeline")?;
        let question = format!("channel?app={}&name={name}", proto::mastodon::app());
        eventually("both gateways follow the tag", async || {
            let channel = Cluster::inspect(&cluster.gateway("g1").admin, &question)
                .await
                .ok()?;
            (channel["state"]["followers"].as_array()?.len() == 2).then_some(())
        })
        .await;
        listened(&it.redis, &timeline).await;
    }

    let restarts = async {
        for node in nodes.iter().cycle().take(times(1, 9)) {
            cluster
                .nodes
                .remove(*node)
                .context("it runs")?
                .terminate()
                .await?;
            add(&mut cluster, node).await?;
            cluster.ready().await;
            cluster.protected().await;
        }
        Ok(())
    };
    let missed = during(&it, &mut clients, restarts).await;
    // A panic keeps the logs of the processes.
    assert_eq!(missed.expect("the restarts cause no gap"), (0, 0));
    drop(clients);
    losses::tokens_are_revoked_while_nats_is_away(&it, &mut cluster).await?;
    losses::a_node_is_killed(&it, &mut cluster).await
}

/// A figure in the report of `dunlin bench`, its comparison, and its limit.
type Bar = (&'static str, fn(&str, f64, f64), f64);

/// `SOAK=1` adds larger loads with their bars, and prints their reports.
#[tokio::test]
async fn a_status_costs_one_query_however_many_read_it() -> Result<()> {
    let it = Instance::start().await?;
    it.database.ask(&["
        INSERT INTO mutes SELECT id, id + 2 FROM accounts;
        INSERT INTO account_domain_blocks SELECT id, 'other.example' FROM accounts;
        INSERT INTO custom_filters SELECT id, id, 'f', '{public}', NULL, 0 FROM accounts WHERE id % 5 = 0;
        INSERT INTO custom_filter_keywords SELECT id, id, CASE id % 100 WHEN 0 THEN 'hello' ELSE 'word' END, true FROM custom_filters;
        ANALYZE"])?;
    let server = it.serve(&[]).await?;
    let mut clients = Vec::new();
    for account in 0..100 {
        clients.push(follow(&server, account, "public").await?);
    }
    let are_in = async || {
        (metric(&server, "connected_channels", &["\"public\"", "websocket"])
            .await
            .ok()?
            == 100.0)
            .then_some(())
    };
    eventually("all streams", are_in).await;
    let queries = async || metric(&server, "dunlin_mastodon_queries_total", &["ok"]).await;
    let before = queries().await?;
    for _ in 0..5 {
        crate::protocols::mastodon::passes(
            &it.redis,
            "public",
            &[crate::protocols::mastodon::STATUS],
            &mut clients[0],
        )
        .await?;
    }
    // One more for the filters.
    assert_eq!(queries().await? - before, 6.0);
    drop((clients, server));

    let loads: [(&str, Option<Bar>); 7] = [
        (
            "fanout --protocol mastodon-filtered --subscribers 20 --seconds 1 --no-floor",
            None,
        ),
        (
            "fanout --protocol mastodon-filtered --subscribers 1000 --rate 2 --size 2000",
            Some(("/server_cpu_us_per_delivery", bar::at_most, 12.0)),
        ),
        (
            "fanout --protocol mastodon --subscribers 10000 --rate 5 --size 2000",
            Some(("/server_to_floor", bar::at_most, 1.5)),
        ),
        (
            "victim --protocol mastodon --seconds 10",
            Some(("/latency_us/p99", bar::at_most, 10_000.0)),
        ),
        (
            "idle --protocol mastodon --channels 1 --wait 1",
            Some(("/server_rss_bytes_per_connection", bar::at_most, 5_120.0)),
        ),
        (
            "storm --protocol mastodon --times 1",
            Some(("/first_subscribed_per_s", bar::at_least, 2_000.0)),
        ),
        (
            "fanout --protocol mastodon --subscribers 2000 --rate 500 --seconds 8 --no-floor",
            None,
        ),
    ];
    for (load, bar) in &loads[..times(1, loads.len())] {
        let server = it.serve(&[]).await?;
        let mut bench = command(["bench"]);
        bench.args(load.split(' ')).args([
            "--url",
            &server.url(),
            "--pid",
            &server.pid().to_string(),
            "--redis",
            &it.redis.url,
        ]);
        let output = bench.output().await?;
        ensure!(output.status.success(), "{output:?}");
        let memory = metric(&server, "process_resident_memory_bytes", &[]).await? / 1e6;
        println!(
            "{load}\n{}memory afterwards: {memory:.0} MB\n",
            String::from_utf8_lossy(&output.stderr)
        );
        let report: Value = serde_json::from_slice(&output.stdout)?;
        assert!(
            !load.starts_with("fanout")
                || report["deliveries"].as_u64().context("a number")?
                    == report["deliveries_expected"],
            "{report}"
        );
        if let Some((figure, compare, limit)) = bar {
            let measured = report.pointer(figure).and_then(Value::as_f64);
            let measured = measured.with_context(|| format!("{figure} in {report}"))?;
            compare(&format!("{figure} of {load}"), measured, *limit);
        }
    }
    Ok(())
}
