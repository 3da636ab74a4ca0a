//! Histories through restarts, failovers and upgrades, and on the command line.

use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use cluster_tests::client::{Pusher, post_event};
use cluster_tests::cluster::{Cluster, is_ready};
use cluster_tests::eventually;
use cluster_tests::process::{CommandOutput, Dev, Tool, run};
use cluster_tests::single::{AbsentClient, Single};
use serde_json::{Value, json};

const DURABLE: &str = "durable = true\n";

/// Runs a command of `dunlin` against a server.
async fn tool(server: &Dev, line: &str) -> Result<CommandOutput> {
    run(format!("{line} --url {}", server.url()).split(' ')).await
}

/// Runs `dunlin history`, which must succeed.
async fn history(server: &Dev, arguments: &str) -> Result<CommandOutput> {
    let output = tool(server, &format!("history {arguments}")).await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(output)
}

/// Publishes each number. Returns their positions.
async fn publish(server: &Dev, channel: &str, numbers: RangeInclusive<u32>) -> Result<Vec<String>> {
    let mut positions = Vec::new();
    for number in numbers {
        let event = json!({ "name": "e", "channel": channel, "data": number, "info": "position" });
        let answer = post_event(server, &event).await?.json();
        let position = answer["channels"][channel]["position"].as_str();
        positions.push(position.with_context(|| answer.to_string())?.to_owned());
    }
    Ok(positions)
}

fn lines(numbers: RangeInclusive<u32>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

async fn start(place: &Single, config: &str) -> Result<Dev> {
    let server = place.start(config).await?;
    eventually("the server is ready", || is_ready(&server.admin)).await;
    Ok(server)
}

/// A cache channel whose history was cleared.
struct ClearedChannel {
    name: String,
    position: String,
    client: AbsentClient,
}

impl ClearedChannel {
    async fn new(server: &Dev, name: &str) -> Result<Self> {
        let client = AbsentClient::from(&server.clients, name).await?;
        assert_eq!(history(server, name).await?.stdout, "missed\n");
        let cleared = history(server, &format!("{name} --clear")).await?;
        Ok(Self {
            name: name.into(),
            position: cleared.stdout.trim().into(),
            client,
        })
    }

    /// Checks that the past is gone, and that the channel continues without a gap.
    async fn check(&self, server: &Dev) -> Result<()> {
        let Self {
            name,
            position,
            client,
        } = self;
        let read = eventually("an owner answers", async || {
            history(server, name).await.ok()
        })
        .await;
        assert!(
            read.stdout.is_empty() && read.stderr.contains("expired"),
            "{read:?}"
        );
        assert!(!client.resumes(&server.clients).await?);
        let mut subscriber = Pusher::connect(server).await?;
        subscriber.subscribe(name).await?;
        assert_eq!(subscriber.frame().await?["event"], "pusher:cache_miss");
        publish(server, name, 1..=1).await?;
        let read = history(server, &format!("{name} --after {position}")).await?;
        assert_eq!((&*read.stdout, &*read.stderr), ("1\n", ""));
        Ok(())
    }
}

#[tokio::test]
async fn a_cleared_history_stays_cleared_after_a_failover() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let name = cluster.channels_like("cache", "n1", 1).await?.remove(0);
    let channel = ClearedChannel::new(cluster.gateway("g1"), &name).await?;
    cluster.kill_node("n1").await?;
    channel.check(cluster.gateway("g2")).await
}

#[tokio::test]
async fn a_cleared_history_stays_cleared_after_restarts() -> Result<()> {
    let place = Single::new()?;
    let mut server = start(&place, DURABLE).await?;
    let first = ClearedChannel::new(&server, "cache-1").await?;
    let second = ClearedChannel::new(&server, "cache-2").await?;
    server.kill().await?;
    let mut server = start(&place, DURABLE).await?;
    first.check(&server).await?;
    server.terminate().await?;
    second.check(&start(&place, DURABLE).await?).await
}

#[tokio::test]
async fn pages_and_rewinds_cross_the_epochs_of_a_durable_channel() -> Result<()> {
    let place = Single::new()?;
    let mut server = start(&place, DURABLE).await?;
    let mut positions = publish(&server, "room", 1..=2).await?;
    for numbers in [3..=4, 5..=6] {
        server.kill().await?;
        server = start(&place, DURABLE).await?;
        positions.extend(publish(&server, "room", numbers).await?);
    }
    assert_ne!(positions[0][..16], positions[5][..16]);
    let all = history(&server, "room --json").await?.stdout;
    let position = |line| Ok(serde_json::from_str::<Value>(line)?["position"].take());
    assert_eq!(
        all.lines().map(position).collect::<Result<Vec<_>>>()?,
        positions
    );
    for (next, position) in (2..).zip(&positions) {
        let rest = history(&server, &format!("room --after {position}")).await?;
        assert_eq!((rest.stdout, &*rest.stderr), (lines(next..=6), ""));
    }
    let mut subscriber = Tool::subscribe(&server, &["room", "--last", "5"]).await?;
    publish(&server, "room", 7..=7).await?;
    for number in 2..=7 {
        assert_eq!(subscriber.line().await?, number.to_string());
    }
    Ok(())
}

#[tokio::test]
async fn format_1_has_positions_and_refuses_the_rest_until_the_upgrade() -> Result<()> {
    if cluster_tests::process::is_skipped_in_release() {
        return Ok(());
    }
    const REMEDY: &str = "dunlin upgrade --finish";
    let place = Single::new()?;
    let mut command = place.command("")?;
    command.env("DUNLIN_TEST_FORMAT", "1");
    Dev::start_command(command).await?.terminate().await?;
    let server = start(&place, "").await?;
    let positions = publish(&server, "room", 1..=2).await?;
    let mut subscriber = Tool::subscribe(&server, &["room", "--after", &positions[0]]).await?;
    assert_eq!(subscriber.line().await?, "2");
    for line in [
        "history room",
        "history room --clear",
        "sub room --last 1",
        "sub private-room --last 1",
    ] {
        let refused = tool(&server, line).await?;
        assert_eq!(refused.status.code(), Some(69), "{line}: {refused:?}");
        assert!(refused.stderr.contains(REMEDY), "{line}: {refused:?}");
    }
    let rewind = "/app/app-key/sse?channel=room&rewind=1";
    let refused = cluster_tests::client::get(&server.clients, rewind).await?;
    assert_eq!((refused.status, &*refused.code()), (409, "upgrade_pending"));

    let read = eventually("the upgrade is finished", async || {
        run(["upgrade", "--finish", "--yes", "--admin", &server.admin])
            .await
            .ok()?;
        history(&server, "room").await.ok()
    });
    assert_eq!(read.await.stdout, lines(1..=2));
    Ok(())
}

#[tokio::test]
async fn dunlin_history_follows_pages_and_reports_gaps() -> Result<()> {
    let config = "[[namespaces]]\nmatch = '*'\nhistory_publications = 1010";
    let server = Dev::start_configured(config, &[]).await?;
    let positions = publish(&server, "a@b;c", 1..=1_020).await?;
    for (arguments, first, has_gap) in [
        (String::new(), 921, false),
        (" --last 1005".into(), 16, false),
        (" --last 1010".into(), 11, false),
        (" --last 1011".into(), 11, true),
        (" --all".into(), 11, false),
        (format!(" --after {}", positions[9]), 11, false),
        (format!(" --after {}", positions[8]), 11, true),
    ] {
        let read = history(&server, &format!("a@b;c{arguments}")).await?;
        assert_eq!(read.stdout, lines(first..=1_020), "{arguments}");
        assert_eq!(read.stderr.contains("expired"), has_gap, "{arguments}");
    }
    Ok(())
}

#[tokio::test]
async fn dunlin_sub_begins_in_the_past() -> Result<()> {
    let server = Dev::start().await?;
    for channel in ["room", "private-room"] {
        let positions = publish(&server, channel, 1..=3).await?;
        let mut subscribers = Vec::new();
        for (flag, value, first) in [
            ("--last", "1", 3),
            ("--since", "5m", 1),
            ("--after", &*positions[0], 2),
        ] {
            subscribers.push((
                Tool::subscribe(&server, &[channel, flag, value]).await?,
                first,
            ));
        }
        publish(&server, channel, 4..=4).await?;
        for (mut subscriber, first) in subscribers {
            for number in first..=4 {
                assert_eq!(subscriber.line().await?, number.to_string(), "{channel}");
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn dunlin_sub_signs_public_channels_that_an_app_protects() -> Result<()> {
    let app = "[[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'\n[apps.centrifuge]";
    let server = Dev::start_configured(app, &[]).await?;
    publish(&server, "room", 1..=2).await?;
    let mut subscriber = Tool::subscribe(&server, &["room", "--last", "1"]).await?;
    assert_eq!(subscriber.line().await?, "2");
    Ok(())
}

#[tokio::test]
async fn dunlin_channels_lists_more_than_a_page() -> Result<()> {
    let server = Dev::start().await?;
    let names: Vec<_> = (0..1_100).map(|number| format!("c{number:04}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let _subscriber = Tool::subscribe(&server, &names).await?;
    eventually("each channel is listed once", async || {
        let listed = tool(&server, "channels").await.ok()?.stdout;
        let mut listed: Vec<_> = listed.lines().collect();
        listed.sort_unstable();
        (listed == names).then_some(())
    })
    .await;
    let one = tool(&server, "channels --prefix c0007 --json").await?;
    assert_eq!(one.stdout, "{\"channel\":\"c0007\"}\n");
    Ok(())
}

#[tokio::test]
async fn the_commands_explain_bad_arguments() -> Result<()> {
    let server = Dev::start().await?;
    for (line, code, word) in [
        ("history room --after 7", 64, "--after"),
        ("history room --last 0", 64, "--last"),
        ("history room --clear --last 5", 64, "--clear"),
        ("sub room --last 1001", 64, "--last"),
        ("sub room --since soon", 64, "--since"),
        ("sub room --last 1 --since 1s", 64, "--since"),
        ("sub a b --after 00000000000000ab-7", 64, "one channel"),
        ("history room --app app-id:app-key:wrong", 69, "signature"),
        ("channels --app app-id:app-key:wrong", 69, "signature"),
    ] {
        let refused = tool(&server, line).await?;
        assert_eq!(refused.status.code(), Some(code), "{line}: {refused:?}");
        assert!(refused.stderr.contains(word), "{line}: {refused:?}");
    }
    Ok(())
}
