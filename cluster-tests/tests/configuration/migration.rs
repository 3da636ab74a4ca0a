//! Settings and metric names of Soketi, Sockudo and Reverb.

use anyhow::Result;
use cluster_tests::client::{get, metric_at, publish};
use cluster_tests::eventually;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::{Dev, command, run};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::single::Single;

use crate::configuration::stored_apps::greeted;

fn server(folder: &Folder, prefix: &str) -> tokio::process::Command {
    let mut server = command([
        "server",
        "--listen",
        "127.0.0.1:0",
        "--admin",
        "127.0.0.1:0",
    ]);
    server.arg("--data").arg(folder.path(prefix));
    server.envs(["ID", "KEY", "SECRET"].map(|suffix| {
        (
            format!("{prefix}_{suffix}"),
            format!("app-{}", suffix.to_lowercase()),
        )
    }));
    server
}

#[tokio::test]
async fn the_variables_of_another_server_are_enough() -> Result<()> {
    let folder = Folder::new()?;
    for prefix in [
        "SOKETI_DEFAULT_APP",
        "SOCKUDO_DEFAULT_APP",
        "PUSHER_APP",
        "REVERB_APP",
    ] {
        let mut command = server(&folder, prefix);
        command.args(["--metrics-listen", "127.0.0.1:0"]);
        let server = Dev::start_command(command).await?;
        publish(&server, "a", "e", "1").await?;
        eventually("the name in the log", async || {
            server
                .log()
                .contains(&format!("{prefix}_SECRET"))
                .then_some(())
        })
        .await;
        assert!(!server.log().contains("app-secret"));
    }
    Ok(())
}

#[tokio::test]
async fn old_dashboards_find_their_metrics_without_a_token() -> Result<()> {
    let (folder, address) = (Folder::new()?, free_address()?);
    let mut command = server(&folder, "SOKETI_DEFAULT_APP");
    command.args([
        "--metrics-listen",
        &address,
        "--metrics-names",
        "soketi, sockudo",
    ]);
    let server = Dev::start_command(command).await?;
    let mut client = greeted(&server, "app-key", 0).await;
    client.subscribe("a").await?;
    publish(&server, "a", "e", "1").await?;
    client.frame().await?;
    for name in [
        "soketi_connected",
        "soketi_new_connections_total",
        "soketi_http_calls_received_total",
        "sockudo_ws_messages_sent_total",
        "sockudo_channel_subscriptions_total",
        "sockudo_broadcast_latency_ms_count",
    ] {
        let is_one = async || {
            (metric_at(&address, name, &["app_id=\"app-id\""])
                .await
                .ok()?
                == 1.0)
                .then_some(())
        };
        eventually(name, is_one).await;
    }
    assert_eq!(get(&address, "/").await?.status, 200);
    assert_eq!(get(&address, "/admin/apps").await?.status, 404);
    Ok(())
}

#[tokio::test]
async fn an_imported_configuration_serves_the_app_and_its_webhooks() -> Result<()> {
    let (folder, receiver) = (Folder::new()?, Receiver::start(Behaviour::Accepts).await?);
    let old = serde_json::json!({
        "adapter.driver": "redis",
        "host": "soketi",
        "pathPrefix": "/ws",
        "metrics.enabled": true,
        "appManager.array.apps": [{
            "id": 7, "key": "seven", "secret": "s \"#",
            "webhooks": [{ "url": receiver.url, "event_types": ["channel_occupied"], "filter": { "channel_name_starts_with": "b" } }],
        }],
    });
    let file = folder.file(
        "soketi.json",
        &format!("\u{feff}{old:#}").replace('\n', "\r\n"),
    )?;
    let ended = run(["import".as_ref(), "soketi".as_ref(), file.as_os_str()]).await?;
    for (setting, result) in [
        ("pathPrefix", "not supported"),
        ("secret", "taken"),
        ("0.0.0.0:9601", "without a token"),
    ] {
        assert!(
            ended
                .stderr
                .lines()
                .any(|line| line.contains(setting) && line.contains(result)),
            "{}",
            ended.stderr
        );
    }
    let single = Single::new()?;
    let mut command = single.command(&ended.stdout)?;
    command.args(["--metrics-listen", "127.0.0.1:0"]);
    let server = Dev::start_command(command).await?;
    let mut client = greeted(&server, "seven", 0).await;
    client.subscribe("a").await?;
    client.subscribe("b").await?;
    receiver.expect(&["b".into()], &["occupied"]).await;
    assert!(receiver.told("a").is_empty());
    Ok(())
}

#[tokio::test]
async fn mistakes_of_a_move_are_explained() -> Result<()> {
    let folder = Folder::new()?;
    for (text, command, expected) in [
        (
            r#"{"port": 6002.0}"#,
            ["import", "soketi"],
            "0.0.0.0:6002\"",
        ),
        ("// ours\n{}", ["import", "soketi"], "not valid JSON"),
        ("{}", ["config", "--config"], "`dunlin import`"),
    ] {
        let file = folder.file("config.json", text)?;
        let ended = run([command[0], command[1], &file.to_string_lossy()]).await?;
        let output = ended.stdout + &ended.stderr;
        assert!(output.contains(expected), "{output}");
    }
    let server =
        Dev::start_configured(&crate::channels::webhooks::config(&[]), &["--app", "a:k:s"]).await?;
    eventually("a warning", async || {
        server.log().contains("replaces all [[apps]]").then_some(())
    })
    .await;
    Ok(())
}
