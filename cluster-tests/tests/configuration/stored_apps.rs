//! Apps in the cluster and in databases.
#![expect(clippy::disallowed_methods, reason = "shell: waits for real processes")]

use anyhow::{Result, ensure};
use cluster_tests::client::{Pusher, get, metric_at, signed_query};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::process::{Dev, run};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::services::Service;
use cluster_tests::single::Single;
use proto::time::UnixTime;
use tokio::time::Instant;

use crate::observation::process_conditions::{has_subjects, status_names};

/// The code of a client that is admitted.
pub(crate) const ADMITTED: u64 = 0;

/// Runs a tool against an admin address, and returns its output.
pub(crate) async fn admin(address: &str, arguments: &[&str]) -> Result<String> {
    let ended = run(arguments.iter().chain(&["--admin", address])).await?;
    ensure!(ended.status.success(), "{arguments:?}: {}", ended.stderr);
    Ok(ended.stdout)
}

/// Waits until a new client with this key gets this code.
pub(crate) async fn greeted(gateway: &Dev, key: &str, code: u64) -> Pusher {
    eventually(&format!("code {code} for {key}"), async || {
        let mut client = Pusher::open(gateway, &format!("/app/{key}")).await.ok()?;
        let first = client.frame().await.ok()?;
        (first["data"]["code"].as_u64().unwrap_or(ADMITTED) == code).then_some(client)
    })
    .await
}

/// Waits until a request that is signed with this secret gets this status.
async fn signed(gateway: &Dev, secret: &str, status: u16) {
    let path = "/apps/shop/channels/a";
    let target = format!(
        "{path}?{}",
        signed_query("GET", path, "", secret, UnixTime::now())
    );
    let has = async || (get(&gateway.clients, &target).await.ok()?.status == status).then_some(());
    eventually(&format!("{status} for {secret}"), has).await;
}

#[tokio::test]
async fn an_app_is_added_rotated_limited_and_removed_at_all_gateways() -> Result<()> {
    let nodes = ["n1", "n2", "n3"];
    let mut cluster = Cluster::empty(&nodes).await?;
    for node in nodes {
        cluster.add_node(node, &[]).await?;
    }
    cluster.add_gateways_of("", &["g1", "g2"]).await?;
    let [n1, n2, n3] = nodes.map(|name| cluster.node(name).admin.clone());
    let [g1, g2] = ["g1", "g2"].map(|name| cluster.gateway(name));

    admin(
        &n1,
        &[
            "apps",
            "add",
            "shop",
            "key=app-key",
            "secret=old",
            "connections_max=2",
        ],
    )
    .await?;
    let added = Instant::now();
    let mut clients = [
        greeted(g1, "app-key", ADMITTED).await,
        greeted(g2, "app-key", ADMITTED).await,
    ];
    println!("in force at both gateways after {:?}", added.elapsed());
    // Until g1 has learned of the client at g2, it admits another one. That one must be gone
    // before the next attempt, or g1 would reach the limit by itself.
    eventually("g1 counts the client of g2", async || {
        let here = metric_at(
            &g1.admin,
            "dunlin_connected_clients",
            &["shop", "websocket"],
        )
        .await;
        (here.ok()? == 1.0).then_some(())?;
        let mut client = Pusher::open(g1, "/app/app-key").await.ok()?;
        (client.frame().await.ok()?["data"]["code"] == 4004).then_some(())
    })
    .await;
    let again = admin(&n2, &["apps", "add", "other", "key=app-key"]).await;
    assert!(again.is_err_and(|error| error.to_string().contains("has this key")));

    admin(&n2, &["apps", "rotate", "shop", "secret=new"]).await?;
    signed(g2, "new", 200).await;
    signed(g2, "old", 200).await;
    let listed = admin(&g2.admin, &["apps", "list", "--json"]).await?;
    assert!(
        listed.contains("shop") && !listed.contains("\"new\"") && !listed.contains("\"old\""),
        "{listed}"
    );
    admin(&n3, &["apps", "rotate", "shop", "--finish"]).await?;
    signed(g1, "old", 401).await;

    admin(&n3, &["apps", "disable", "shop"]).await?;
    for client in &mut clients {
        assert_eq!(client.frame().await?["data"]["code"], 4003);
    }
    admin(&n1, &["apps", "enable", "shop"]).await?;

    cluster.gateways.clear();
    for node in nodes {
        cluster.kill_node(node).await?;
    }
    for node in nodes {
        cluster.add_node(node, &[]).await?;
    }
    cluster.add_gateways_of("", &["g3"]).await?;
    signed(cluster.gateway("g3"), "new", 200).await;
    let at = &cluster.node("n2").admin;
    let removed = run(["apps", "remove", "shop", "--admin", at]).await?;
    assert!(
        removed.status.success() && removed.stderr.contains("use another id"),
        "{removed:?}"
    );
    greeted(cluster.gateway("g3"), "app-key", 4001).await;
    Ok(())
}

#[tokio::test]
async fn one_server_keeps_its_apps_and_hands_them_to_a_cluster() -> Result<()> {
    let single = Single::new()?;
    let mut server = single.start("").await?;
    admin(&server.admin, &["apps", "add", "shop", "key=stored"]).await?;
    admin(&server.admin, &["apps", "add", "app-id", "key=hidden"]).await?;
    server.kill().await?;
    let mut server = single.start("").await?;
    greeted(&server, "stored", ADMITTED).await;
    greeted(&server, "hidden", 4001).await;
    assert!(
        admin(&server.admin, &["apps", "list"])
            .await?
            .contains("the configuration wins")
    );
    server.terminate().await?;

    let mut cluster = Cluster::empty(&["n1"]).await?;
    std::fs::rename(&single.data, cluster.data("n1"))?;
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateways_of("", &["g1"]).await?;
    greeted(cluster.gateway("g1"), "stored", ADMITTED).await;
    Ok(())
}

#[tokio::test]
async fn apps_follow_a_table_in_postgresql() -> Result<()> {
    follows_a_table(Service::postgres().await?, "\"key\"", "smallint").await
}

#[tokio::test]
async fn apps_follow_a_table_in_mariadb() -> Result<()> {
    follows_a_table(Service::mariadb().await?, "`key`", "tinyint(1)").await
}

async fn follows_a_table(mut database: Service, key: &str, flag: &str) -> Result<()> {
    let receiver = Receiver::start(Behaviour::Accepts).await?;
    let url = &receiver.url;
    database.ask(&[&format!(
        r#"CREATE TABLE apps (id varchar(255) PRIMARY KEY, {key} varchar(255), secret varchar(255),
             max_connections integer, enabled {flag}, max_event_batch_size {flag}, webhooks json);
           INSERT INTO apps VALUES
             ('1', 'one', 's', -1, 1, NULL, '[{{"url":"{url}","event_types":["channel_occupied"]}}]'),
             ('2', 'two', 's', 5, 0, 10, NULL),
             ('3', 'invalid', '', 5, 1, NULL, NULL)"#
    )])?;
    let server = Dev::start_with(["--apps-database", &database.url]).await?;
    greeted(&server, "one", ADMITTED)
        .await
        .subscribe("a")
        .await?;
    receiver.expect(&["a".into()], &["occupied"]).await;
    greeted(&server, "two", 4003).await;
    greeted(&server, "invalid", 4001).await;

    database.kill();
    status_names(
        &server.admin,
        &["The table of apps cannot be read", &database.port],
    )
    .await;
    greeted(&server, "one", ADMITTED).await;
    database.restart().await?;
    database.ask(&["UPDATE apps SET enabled = 1; DELETE FROM apps WHERE id = '1'"])?;
    greeted(&server, "two", ADMITTED).await;
    greeted(&server, "one", 4001).await;
    has_subjects(&server.admin, "apps_table_away", 0).await;
    Ok(())
}
