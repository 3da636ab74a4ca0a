//! A server whose disk loses synced data, is restored from a copy, or fails.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::bad_disk::BadDisk;
use cluster_tests::client::{EventStream, post_event, publish};
use cluster_tests::cluster::with_wrong_clock;
use cluster_tests::process::{Dev, run};
use cluster_tests::single::Single;
use serde_json::json;

const DURABLE: &str = "durable = true\n";
const WARNING: &str = "the log has lost its end";

/// Publishes this many events. Returns the cursor after the last one.
async fn publish_many(server: &Dev, name: &str, count: usize) -> Result<String> {
    let mut stream = EventStream::open(server, "channel=room", "").await?;
    let mut block = stream.block().await?;
    for number in 0..count {
        let data = format!("{name}-{number}.");
        publish(server, "room", "e", &data).await?;
        while !block.contains(&data) {
            block = stream.block().await?;
        }
    }
    Ok(block.rsplit_once("id: ").context("no id")?.1.trim().into())
}

/// What a client receives after a cursor, up to the last new event or a gap.
async fn resume(server: &Dev, cursor: &str) -> Result<Vec<String>> {
    let query = format!("channel=room&last_event_id={cursor}");
    let mut stream = EventStream::open(server, &query, "").await?;
    let mut received = Vec::new();
    while received.last().is_none_or(|last| last != "new-9.") {
        let block = stream.block().await?;
        if block.contains("event: gap") {
            received.push("gap".into());
            break;
        }
        let data = block.lines().filter_map(|line| line.strip_prefix("data: "));
        received.extend(data.map(String::from));
    }
    Ok(received)
}

pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = std::process::Command::new("cp")
        .arg("-a")
        .args([from, to])
        .status()?;
    ensure!(status.success(), "cp: {status}");
    Ok(())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    Nothing,
    Zeroed,
    Truncated,
    OlderCopy,
    Missing,
}

#[tokio::test]
async fn a_client_that_is_ahead_of_the_log_receives_a_gap_and_a_crash_causes_none() -> Result<()> {
    use Loss::{Missing, Nothing, OlderCopy, Truncated, Zeroed};
    for loss in [Nothing, Zeroed, Truncated, OlderCopy, Missing] {
        let place = Single::new()?;
        let (segment, older) = (
            place.data.join("log/0000000001.log"),
            place.data.with_extension("older"),
        );
        let mut server = place.start(DURABLE).await?;
        let behind = publish_many(&server, "old", 3).await?;
        // The server is idle, so this is like a snapshot of its machine.
        copy(&place.data, &older)?;
        let kept = fs::read(&segment)?.len();
        let ahead = publish_many(&server, "last", 4).await?;
        server.kill().await?;
        let mut bytes = fs::read(&segment)?;
        match loss {
            Nothing => {}
            Zeroed => {
                bytes[kept..].fill(0);
                fs::write(&segment, bytes)?;
            }
            Truncated => fs::write(&segment, &bytes[..kept])?,
            OlderCopy => {
                fs::remove_dir_all(&place.data)?;
                fs::rename(&older, &place.data)?;
            }
            Missing => fs::remove_dir_all(place.data.join("log"))?,
        }

        let server = place.start(DURABLE).await?;
        let is_noticed = !matches!(loss, Nothing | OlderCopy);
        assert_eq!(server.log().contains(WARNING), is_noticed, "{loss:?}");
        let status = run(["status", "--admin", &server.admin]).await?.stdout;
        assert_eq!(
            status.contains("A log has lost acknowledged data"),
            is_noticed,
            "{loss:?}: {status}"
        );
        publish_many(&server, "new", 10).await?;
        let new: Vec<_> = (0..10).map(|number| format!("new-{number}.")).collect();
        let received = resume(&server, &ahead).await?;
        if loss == Nothing {
            assert_eq!(received, new);
            assert_eq!(resume(&server, &behind).await?.len(), 14);
        } else {
            assert_eq!(received, ["gap"], "{loss:?}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_copy_of_a_stopped_server_gives_no_position_twice() -> Result<()> {
    let place = Single::new()?;
    let older = place.data.with_extension("older");
    let mut server = place.start("").await?;
    let behind = publish_many(&server, "old", 3).await?;
    server.terminate().await?;
    copy(&place.data, &older)?;
    let mut server = place.start("").await?;
    let ahead = publish_many(&server, "lost", 1).await?;
    server.terminate().await?;
    fs::remove_dir_all(&place.data)?;
    fs::rename(&older, &place.data)?;

    let server = place.start("").await?;
    publish_many(&server, "new", 10).await?;
    assert_eq!(resume(&server, &ahead).await?, ["gap"]);
    assert_eq!(resume(&server, &behind).await?.len(), 10);
    Ok(())
}

#[tokio::test]
async fn clean_restarts_cost_no_gap_after_the_history_has_expired() -> Result<()> {
    if cluster_tests::process::is_skipped_in_release() {
        return Ok(());
    }
    let place = Single::new()?;
    let mut server = place.start("").await?;
    let cursor = publish_many(&server, "old", 1).await?;
    for hour in 1..=3 {
        server.terminate().await?;
        server = Dev::start_command(with_wrong_clock(place.command("")?, hour * 3_600)).await?;
        // The first subscriber of each run begins a new epoch.
        EventStream::open(&server, "channel=room", "")
            .await?
            .block()
            .await?;
    }
    server.terminate().await?;
    let server = place.start("").await?;
    publish_many(&server, "new", 10).await?;
    assert_eq!(resume(&server, &cursor).await?.len(), 10);
    Ok(())
}

#[tokio::test]
async fn a_failing_disk_ends_the_server_with_74() -> Result<()> {
    let (place, disk) = (Single::new()?, BadDisk::new()?);
    let mut command = place.command(DURABLE)?;
    command.envs(disk.env());
    let mut server = Dev::start_command(command).await?;
    publish(&server, "room", "e", "synced").await?;
    disk.fail();
    let event = json!({ "name": "e", "channel": "room", "data": "not synced" });
    let answer = post_event(&server, &event).await;
    assert!(!answer.is_ok_and(|answer| answer.status == 200));
    assert_eq!(server.ended().await?.code(), Some(74));
    let log = server.log();
    assert!(log.contains("Input/output error"), "{log}");
    assert!(!log.contains("until the disk has room"), "{log}");
    Ok(())
}
