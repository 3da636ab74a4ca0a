//! The format of clusters and data directories, and `dunlin upgrade`.

mod rollback;

use std::path::Path;

use anyhow::{Context, Result};
use cluster_tests::client::get;
use cluster_tests::cluster::{Cluster, is_ready};
use cluster_tests::process::{
    CommandOutput, Dev, command, command_of, is_skipped_in_release, older_or_skip, run, run_command,
};
use cluster_tests::single::{AbsentClient, Single};
use cluster_tests::verify::{Load, Verify};
use cluster_tests::{SETTLES, eventually, eventually_within};
use tokio::process::Command;

const DURABLE: &str = "durable = true\n";
const NODES: [&str; 3] = ["n1", "n2", "n3"];

const LATEST: u8 = 4;

/// The format with which a release begins a cluster or a data directory.
pub(super) fn format_of(version: &str) -> u8 {
    match version {
        "preview" | "0.1.0" => 1,
        "0.2.0" => 2,
        "0.3.0" => 3,
        _ => 4,
    }
}

/// The format with which this program begins.
pub(crate) async fn format_of_program(program: &Path) -> Result<u8> {
    let printed = run_command(command_of(program, ["--version"]), "").await?;
    // Between two releases, the version does not tell.
    if printed
        .stdout
        .contains(&format!("wire version 1 to {LATEST})"))
    {
        return Ok(LATEST);
    }
    let version = printed.stdout.split_whitespace().nth(1);
    Ok(format_of(version.context("a version")?))
}

/// Waits until a process knows that its cluster has this format.
pub(crate) async fn has_format(admin: &str, format: u8) {
    eventually(&format!("format {format} at {admin}"), async || {
        let answer = get(admin, "/admin/upgrade").await.ok()?;
        (answer.status == 200 && answer.json()["format"] == format).then_some(())
    })
    .await;
}

async fn all_have_format(cluster: &Cluster, format: u8) {
    for admin in cluster.admins().values() {
        has_format(admin, format).await;
    }
}

/// Runs `dunlin upgrade --finish`, and answers its question.
async fn finish(admin: &str, answer: &str) -> Result<CommandOutput> {
    run_command(command(["upgrade", "--finish", "--admin", admin]), answer).await
}

/// Finishes the upgrade as soon as all processes have reported.
pub(super) async fn finishes(admin: &str) {
    eventually("the upgrade is finished", async || {
        let ended = run(["upgrade", "--finish", "--yes", "--admin", admin])
            .await
            .ok()?;
        ended.stdout.contains("The format is 4.").then_some(())
    })
    .await;
}

/// Waits until the upgrade is refused for this reason alone.
async fn is_refused(admin: &str, why: &str) {
    eventually(why, async || {
        let ended = finish(admin, "").await.ok()?;
        let is_named = ended.stderr.contains(&format!("finished: {why}. "));
        (is_named && ended.status.code() == Some(69)).then_some(())
    })
    .await;
}

/// A new leader can refuse pins for its first seconds.
async fn pin(cluster: &Cluster, at: &str, shard: &str) {
    let admin = &cluster.node(at).admin;
    eventually_within(SETTLES, "the shard is pinned", async || {
        let pinned = run(["shards", "pin", shard, "n2", "--admin", admin]).await;
        pinned.ok()?.status.success().then_some(())
    })
    .await;
}

fn with_binary(binary: &Path, command: &Command) -> Command {
    command_of(binary, command.as_std().get_args())
}

#[tokio::test]
async fn new_clusters_and_servers_begin_with_the_latest_format() -> Result<()> {
    let cluster = Cluster::start().await?;
    all_have_format(&cluster, LATEST).await;
    let place = Single::new()?;
    for server in [place.start("").await?, Dev::start().await?] {
        has_format(&server.admin, LATEST).await;
        let again = finish(&server.admin, "").await?;
        assert!(again.stdout.contains("The format is 4."), "{again:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_data_directory_keeps_its_format_until_the_upgrade_is_finished() -> Result<()> {
    if is_skipped_in_release() {
        return Ok(());
    }
    let place = Single::new()?;
    let mut first = place.command(DURABLE)?;
    first.env("DUNLIN_TEST_FORMAT", "1");
    let mut server = Dev::start_command(first).await?;
    let before = AbsentClient::from(&place.clients, "before").await?;
    server.kill().await?;

    let mut server = place.start(DURABLE).await?;
    has_format(&server.admin, 1).await;
    let declined = eventually("the command asks", async || {
        let ended = finish(&server.admin, "no\n").await.ok()?;
        ended.stderr.contains("no way back").then_some(ended)
    })
    .await;
    assert_eq!(declined.status.code(), Some(64), "{declined:?}");
    let status = run(["status", "--wait-s", "5", "--admin", &server.admin]).await?;
    assert!(status.status.success(), "{status:?}");
    assert!(
        status.stdout.contains("dunlin upgrade --finish"),
        "{status:?}"
    );

    finishes(&server.admin).await;
    let after = AbsentClient::from(&place.clients, "after").await?;
    server.kill().await?;
    let server = place.start(DURABLE).await?;
    has_format(&server.admin, LATEST).await;
    assert!(before.resumes(&place.clients).await? && after.resumes(&place.clients).await?);
    Ok(())
}

#[tokio::test]
async fn a_cluster_takes_the_format_of_its_server_and_waits_for_absent_members() -> Result<()> {
    if is_skipped_in_release() {
        return Ok(());
    }
    let mut cluster = Cluster::empty(&["n1"]).await?;
    let mut place = Single::new()?;
    place.data = cluster.data("n1");
    let mut first = place.command("")?;
    first.env("DUNLIN_TEST_FORMAT", "1");
    Dev::start_command(first).await?.terminate().await?;
    for name in ["n1", "n2"] {
        cluster.add_node(name, &[]).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    all_have_format(&cluster, 1).await;

    cluster.kill_node("n2").await?;
    let why = "node n2 has not reported its format";
    is_refused(&cluster.node("n1").admin, why).await;
    // A restart of all nodes is no founding.
    cluster.kill_node("n1").await?;
    for name in ["n1", "n2"] {
        cluster.add_node(name, &[]).await?;
    }
    cluster.ready().await;
    all_have_format(&cluster, 1).await;
    finishes(&cluster.node("n2").admin).await;
    all_have_format(&cluster, LATEST).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_the_earlier_version_is_upgraded_under_load() -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let mut cluster = Cluster::empty(&NODES).await?;
    cluster.keep_place("g2")?;
    // One founder of the earlier version is enough for its format.
    let format = format_of_program(&older).await?;
    for name in ["n1", "n2"] {
        cluster.add_node(name, &[]).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    let current = std::mem::replace(&mut cluster.binary, older.clone());
    cluster.add_node("n3", &[]).await?;
    cluster.add_gateway("g2", &[]).await?;
    cluster.binary = current;
    cluster.ready().await;
    cluster.protected().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    has_format(&cluster.node("n1").admin, format).await;
    if format < LATEST {
        let why =
            format!("node n3 reads only format {format}; gateway g2 reads only format {format}");
        is_refused(&cluster.node("n1").admin, &why).await;
    }
    pin(&cluster, "n1", "0").await;
    cluster.protected().await;
    for (name, admin) in cluster.admins() {
        let page = get(admin, "/metrics").await?.body;
        let mut dropped = page
            .lines()
            .filter(|line| line.starts_with("dunlin_") && line.contains("malformed"));
        assert!(dropped.all(|line| line.ends_with(" 0")), "{name}: {page}");
    }

    cluster
        .nodes
        .remove("n3")
        .context("it runs")?
        .terminate()
        .await?;
    cluster.add_node("n3", &[]).await?;
    cluster
        .gateways
        .remove("g2")
        .context("it runs")?
        .terminate()
        .await?;
    cluster.add_gateway("g2", &[]).await?;
    cluster.ready().await;
    finishes(&cluster.node("n3").admin).await;
    all_have_format(&cluster, LATEST).await;
    cluster.protected().await;
    pin(&cluster, "n3", "1").await;
    cluster.protected().await;
    let verdict = verify.judge().await?;
    verdict.is_kept();
    verdict.has_no_gaps();
    if format < LATEST {
        refuses_earlier_processes(cluster, &older).await?;
    }
    Ok(())
}

async fn refuses_earlier_processes(mut cluster: Cluster, older: &Path) -> Result<()> {
    cluster.binary = older.into();
    cluster.kill_node("n3").await?;
    for (name, why) in [("n3", "has format 4"), ("n4", "it uses version 4")] {
        let refused = run_command(cluster.node_command(name, &[]).await?, "").await?;
        assert!(refused.stderr.contains(why), "{refused:?}");
    }
    cluster.add_gateway("g3", &[]).await?;
    let gateway = cluster.gateway("g3");
    eventually("the gateway names the version", async || {
        gateway.log().contains("wire version 4").then_some(())
    })
    .await;
    assert_eq!(is_ready(&gateway.admin).await, None);
    Ok(())
}
