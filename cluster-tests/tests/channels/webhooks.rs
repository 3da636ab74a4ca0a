//! Webhooks while processes die and endpoints fail.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::{Pusher, get, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::member::Member;
use cluster_tests::nats::free_address;
use cluster_tests::process::{Dev, run};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::single::Single;
use cluster_tests::verify::times;
use cluster_tests::{SETTLES, eventually, eventually_within, lasts};
use node::core::shard::hooks::DOUBT;
use serde_json::Value;

use crate::configuration::stored_apps::admin;
use crate::protocols::clients::run_node_test;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const CAME: [&str; 2] = ["occupied", "added a"];
const CAME_AND_WENT: [&str; 4] = ["occupied", "added a", "removed a", "vacated"];

/// The usual app with these endpoints.
pub(crate) fn config(urls: &[&str]) -> String {
    let endpoint =
        |(n, url)| format!("[[apps.webhooks]]\nname = 'e{n}'\nurl = '{url}'\ntimeout_s = 2\n");
    let endpoints: String = urls.iter().enumerate().map(endpoint).collect();
    format!("[[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'\n{endpoints}")
}

pub(crate) async fn cluster_with(urls: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::empty(&NODES).await?;
    for node in NODES {
        cluster.add_node(node, &[]).await?;
    }
    cluster
        .add_gateways_of(&config(urls), &["g1", "g2"])
        .await?;
    cluster.protected().await;
    Ok(cluster)
}

/// Enough channels that each node owns some.
fn channels(prefix: &str) -> Vec<String> {
    (0..24).map(|n| format!("{prefix}-{n}")).collect()
}

async fn join(address: &str, channels: &[String]) -> Result<Vec<Member>> {
    let mut members = Vec::new();
    for channel in channels {
        members.push(Member::join(address, channel, "a").await?);
    }
    Ok(members)
}

async fn subscribe(address: &str, channels: &[String]) -> Result<Pusher> {
    let mut client = Pusher::connect_to(address).await?;
    for channel in channels {
        client.subscribe(channel).await?;
    }
    Ok(client)
}

async fn jobs(admin: &str) -> Value {
    get(admin, "/admin/jobs").await.expect("an answer").json()
}

#[tokio::test]
async fn sdks_accept_all_events_and_operators_see_the_jobs() -> Result<()> {
    let server = Single::new()?;
    let file = server.data.with_file_name("tokens").display().to_string();
    let scope = "--scope=cluster:admin,content:read";
    let token = run(["token", "admin", "--name=on-call", scope, "--file", &file]).await?;
    let mut command = server.command("")?;
    command.args(["--admin-token-file", &file]);
    let server = Dev::start_command(command).await?;
    let places = [
        ("DUNLIN_ADMIN_TOKEN", token.stdout.trim().into()),
        ("DUNLIN_URL", server.url()),
        ("DUNLIN_ADMIN", format!("http://{}", server.admin)),
        ("PUSHER_APP_ID", "12".into()),
        ("PUSHER_APP_KEY", "hooked".into()),
    ];
    run_node_test("webhooks.test.mjs", &places, || server.log()).await
}

#[tokio::test]
async fn no_event_is_lost_or_false_when_a_node_the_bus_and_a_gateway_die() -> Result<()> {
    let receiver = Receiver::start(Behaviour::Hangs).await?;
    let mut cluster = cluster_with(&[&receiver.url]).await?;
    let [g1, g2] = ["g1", "g2"].map(|name| cluster.gateway(name).clients.clone());
    let [stay, with_node, with_bus, with_gateway] =
        ["stay", "node", "bus", "gateway"].map(|role| channels(&format!("presence-{role}")));
    let moved = channels("moved");
    let _staying = join(&g1, &stay).await?;
    let _lost = (
        join(&g2, &with_gateway).await?,
        subscribe(&g2, &moved).await?,
    );
    let leaving = (join(&g1, &with_node).await?, join(&g1, &with_bus).await?);

    // The owner dies with undelivered jobs.
    cluster.kill_node(&cluster.leader().await?).await?;
    drop(leaving.0);
    receiver.seen().behaviour = Behaviour::Accepts;
    receiver.expect(&stay, &CAME).await;

    cluster.nats.kill();
    drop(leaving.1);
    lasts(Duration::from_secs(3)).await;
    cluster.nats.restart().await?;
    cluster.ready().await;

    cluster.kill_gateway("g2").await?;
    lasts(Duration::from_secs(5)).await;
    let _returned = subscribe(&g1, &moved).await?;
    lasts(DOUBT).await;
    receiver
        .expect(
            &[with_node, with_bus, with_gateway].concat(),
            &CAME_AND_WENT,
        )
        .await;
    receiver.expect(&stay, &CAME).await;
    receiver.expect(&moved, &["occupied"]).await;
    Ok(())
}

#[tokio::test]
async fn jobs_survive_the_death_of_all_processes() -> Result<()> {
    let receiver = Receiver::start(Behaviour::Answers500).await?;
    let (single, config) = (Single::new()?, config(&[&receiver.url]));
    let (mut cluster, mut server) = (
        cluster_with(&[&receiver.url]).await?,
        single.start(&config).await?,
    );
    let rooms = [channels("presence-cluster"), channels("presence-single")];
    let _members = (
        join(&cluster.gateway("g1").clients, &rooms[0]).await?,
        join(&server.clients, &rooms[1]).await?,
    );
    for admin in [&cluster.node("n1").admin, &server.admin] {
        eventually("all jobs", async || {
            (jobs(admin).await["found"] == 48).then_some(())
        })
        .await;
    }
    // The fault comes late enough: without durable channels, the newest jobs may be lost.
    lasts(Duration::from_secs(2)).await;
    server.kill().await?;
    for node in NODES {
        cluster.kill_node(node).await?;
    }
    cluster.gateways.clear();

    receiver.seen().behaviour = Behaviour::Accepts;
    let _server = single.start(&config).await?;
    for node in NODES {
        cluster.add_node(node, &[]).await?;
    }
    receiver.expect(&rooms.concat(), &CAME_AND_WENT).await;
    Ok(())
}

/// With `SOAK=1`, the endpoints fail for ten minutes.
#[tokio::test]
async fn failing_endpoints_delay_no_other_and_catch_up() -> Result<()> {
    let mut receivers = Vec::new();
    for behaviour in [
        Behaviour::Accepts,
        Behaviour::Answers500,
        Behaviour::Closes,
        Behaviour::Hangs,
    ] {
        receivers.push(Receiver::start(behaviour).await?);
    }
    let (single, away) = (Single::new()?, free_address()?);
    let url = format!("http://{away}/");
    let urls: Vec<&str> = receivers
        .iter()
        .map(|receiver| &*receiver.url)
        .chain([&*url])
        .collect();
    let server = single.start(&config(&urls)).await?;
    let rooms = channels("presence-room");
    drop(join(&server.clients, &rooms).await?);
    receivers[0].expect(&rooms, &CAME_AND_WENT).await;
    assert!(
        receivers
            .iter()
            .all(|receiver| receiver.seen().requests > 0)
    );
    let listed = admin(&server.admin, &["jobs", "--endpoint", "e1"]).await?;
    assert!(
        listed.contains("status 500") && listed.contains("96 of 96"),
        "{listed}"
    );

    let outage = times(0, 600) as u64;
    lasts(Duration::from_secs(outage)).await;
    let unreachable = async || {
        metric_at(
            &server.admin,
            "dunlin_webhook_endpoint_unreachable",
            &["e4"],
        )
        .await
    };
    assert_eq!(unreachable().await?, if outage > 0 { 1.0 } else { 0.0 });

    receivers.push(Receiver::start_at(&away, Behaviour::Accepts).await?);
    receivers
        .iter()
        .for_each(|receiver| receiver.seen().behaviour = Behaviour::Accepts);
    for receiver in &receivers {
        receiver.expect(&rooms, &CAME_AND_WENT).await;
    }
    let is_well = async || {
        (jobs(&server.admin).await["found"] == 0 && unreachable().await.ok()? == 0.0).then_some(())
    };
    eventually_within(SETTLES, "an empty queue", is_well).await;
    assert_eq!(
        metric_at(&server.admin, "dunlin_jobs_processed_total", &["e4"]).await?,
        96.0
    );
    Ok(())
}
