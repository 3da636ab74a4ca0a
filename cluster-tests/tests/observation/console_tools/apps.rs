//! The use of apps, and plans for their changes.

use anyhow::Result;
use cluster_tests::client::Pusher;
use cluster_tests::process::command;
use cluster_tests::process::run_command;
use cluster_tests::single::Single;
use cluster_tests::traffic::Publisher;
use serde_json::{Value, json};

use super::{APP, Console, Site, column, rows, word};

#[tokio::test]
async fn a_node_adds_up_the_use_of_apps_and_changes_them_by_plan() -> Result<()> {
    let limited = |most| format!("{APP}connections_max = {most}\n");
    let site = Site::start("", &[&limited(50), &limited(60)]).await?;
    let mut clients = Vec::new();
    for gateway in ["g1", "g2", "g2"] {
        let mut client = Pusher::connect_to(site.clients(gateway)).await?;
        super::clients::be_refused(&mut client, "private-a").await?;
        clients.push(client);
        Publisher::connect(site.clients(gateway))
            .await?
            .publish("a", "x")
            .await?;
    }
    let viewer = site.at("n1", "viewer");
    let is_counted = |app: &Value| {
        app["last_minute"]["publishes"] == 3 && column(&app["errors"], "count") == [3]
    };
    let usage = viewer
        .awaits("inspect apps", |usage| is_counted(&usage["apps"][0]))
        .await;
    let app = &usage["apps"][0];
    let figures = [
        "gateways",
        "connections",
        "connections_at_fullest",
        "differs",
    ]
    .map(|name| &app[name]);
    assert_eq!(json!(figures), json!([2, 3, 2, true]));
    assert_eq!(app["limits"]["connections_max"], 50);
    viewer
        .prints("inspect apps", &["configuration", "subscribe  refused"])
        .await?;
    let partial = site.at("g1", "viewer").json("inspect apps").await?;
    assert_eq!(column(&partial["unanswered"], "name"), ["g2"]);

    viewer
        .fails("apps add shop --plan", 69, "cluster:admin")
        .await?;
    adds_and_rotates(&site.at("n2", "operator"), site.clients("g1"), 2).await?;
    viewer.has_event("operator added app shop").await;
    viewer
        .has_event("operator replaced the secret of app shop")
        .await;
    Ok(())
}

#[tokio::test]
async fn a_single_server_lists_many_apps_and_changes_them_by_plan() -> Result<()> {
    let more = (0..205).map(|id| format!("[[apps]]\nid = 'a{id}'\nkey = 'k{id}'\nsecret = 's'\n"));
    let single = Single::new()?;
    let server = single.start(&(more.collect::<String>() + APP)).await?;
    let console = Console::without_token(&server.admin);
    assert_eq!(
        rows(&console.json("inspect apps").await?["apps"]).len(),
        206
    );
    adds_and_rotates(&console, &server.clients, 1).await
}

async fn adds_and_rotates(console: &Console, clients: &str, gateways: u32) -> Result<()> {
    let planned = async |line: &str| {
        let plan = console.json(&format!("{line} --plan")).await?;
        anyhow::Ok(format!("{line} --expect {}", word(&plan["expect"])))
    };
    let is_served = async |has_two: bool| {
        let holds = |app: &Value| {
            app["gateways"] == gateways && app["differs"] == false && app["two_secrets"] == has_two
        };
        console
            .awaits("inspect apps --prefix shop", |usage| {
                holds(&usage["apps"][0])
            })
            .await;
    };
    let is_valid = async |app: &Value| {
        let app = format!("shop:{}:{}", word(&app["key"]), word(&app["secret"]));
        let ended = run_command(
            command(["pub", "a", "--url", clients, "--app", &app]),
            "x\n",
        );
        anyhow::Ok(ended.await?.status.success())
    };
    console
        .prints("apps add app-id --plan", &["configuration, which wins"])
        .await?;
    console
        .fails(
            "apps rotate app-id --plan",
            69,
            "no app with this id is stored",
        )
        .await?;
    console
        .fails("apps add shop users_max=0 --plan", 64, "users_max")
        .await?;

    let add = planned("apps add shop").await?;
    console
        .fails(&format!("{add} client_events=true"), 69, "changed")
        .await?;
    let first = console.json(&add).await?;
    console.fails(&add, 69, "exists").await?;
    is_served(false).await;
    let mut client =
        Pusher::open_at(clients, &format!("/app/{}?protocol=7", word(&first["key"]))).await?;
    client.frame().await?;
    client.subscribe("a").await?;

    console
        .prints(
            "apps rotate shop --plan",
            &["1 connection, and none is closed"],
        )
        .await?;
    console
        .prints(
            "apps set shop enabled=false --plan",
            &["close its 1 connection"],
        )
        .await?;
    let stale = planned("apps rotate shop").await?;
    console.text("apps set shop connections_max=9").await?;
    console.fails(&stale, 69, "changed").await?;
    let second = console.json(&planned("apps rotate shop").await?).await?;
    is_served(true).await;
    assert!(is_valid(&first).await? && is_valid(&second).await?);
    assert_eq!(client.frame().await?["data"], "x");

    console
        .text(&planned("apps rotate shop --finish").await?)
        .await?;
    is_served(false).await;
    assert!(!is_valid(&first).await? && is_valid(&second).await?);
    Ok(())
}
