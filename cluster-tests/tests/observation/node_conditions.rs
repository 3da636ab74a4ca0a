//! What `dunlin status` says about the disks, the bus, the voters and the webhooks of nodes.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use cluster_tests::bad_disk::BadDisk;
use cluster_tests::client::{EventStream, Pusher, metric, metric_at, post_event, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::flood::{self, Flood};
use cluster_tests::member::ask_to_enter;
use cluster_tests::process::{CommandOutput, Dev, run};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::single::{AbsentClient, Single};
use cluster_tests::traffic::Publisher;
use cluster_tests::{WAIT_TIMEOUT, eventually, pace};
use rcgen::{CertificateParams, Issuer, KeyPair};
use rustix::process::Rlimit;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::console::Operator;

/// Repeats `dunlin status` until its result is the expected one.
pub(crate) async fn status_until(
    admin: &str,
    expected: &str,
    is_expected: impl Fn(&CommandOutput) -> bool,
) -> CommandOutput {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let status = run(["status", "--admin", admin])
            .await
            .expect("status ends");
        if is_expected(&status) {
            return status;
        }
        assert!(
            Instant::now() < deadline,
            "{expected}:\n{}{}",
            status.stdout,
            status.stderr
        );
        pace(Duration::from_millis(200)).await;
    }
}

/// Waits until `dunlin status` contains all texts.
pub(crate) async fn status_says(admin: &str, texts: &[&str]) -> CommandOutput {
    let has_all = |status: &CommandOutput| texts.iter().all(|text| status.stdout.contains(text));
    status_until(admin, &format!("status says {texts:?}"), has_all).await
}

/// Waits until everything is served, and `dunlin status` does not contain the text.
pub(crate) async fn status_drops(admin: &str, text: &str) {
    let lacks = |status: &CommandOutput| status.status.success() && !status.stdout.contains(text);
    status_until(admin, &format!("status drops {text:?}"), lacks).await;
}

#[tokio::test]
async fn status_explains_gaps_with_a_crash_of_the_server() -> Result<()> {
    const CRASHED: &str = "after an unplanned stop";
    let place = Single::new()?;
    let mut server = place.start("").await?;
    let client = AbsentClient::from(&place.clients, "room").await?;
    server.kill().await?;
    let mut server = place.start("").await?;
    assert!(!client.resumes(&place.clients).await?);
    let status = status_says(&server.admin, &[CRASHED, "Subscribers have missed", "gap"]).await;
    assert!(!status.stdout.contains("by choice"), "{status:?}");
    let explain = "explain?app=app-id&channel=room&connection=1.2";
    let doubt = json!({ "verdict": "unknown" });
    let answer = Operator::at(&server.admin).sees(explain, doubt).await?;
    assert!(
        answer["sentence"].to_string().contains("crashed"),
        "{answer}"
    );
    server.terminate().await?;
    status_drops(&place.start("").await?.admin, CRASHED).await;
    Ok(())
}

#[tokio::test]
async fn all_processes_report_a_loss_from_before_the_last_start_of_every_node() -> Result<()> {
    const LOST: &str = "All copies of 64 shards were lost";
    let mut cluster = Cluster::start().await?;
    let nodes = ["n1", "n2", "n3"];
    for node in nodes {
        cluster.kill_node(node).await?;
    }
    for node in nodes {
        cluster.add_node(node, &[]).await?;
    }
    cluster.ready().await;
    for node in nodes {
        cluster.protected().await;
        let mut process = cluster.nodes.remove(node).context("it runs")?;
        process.terminate().await?;
        cluster.add_node(node, &[]).await?;
        cluster.ready().await;
    }
    for admin in cluster.admins().values() {
        status_says(admin, &[LOST]).await;
    }
    Ok(())
}

#[tokio::test]
async fn an_invented_position_is_no_certain_loss() -> Result<()> {
    let place = Single::new()?;
    let server = place.start("").await?;
    let invented = "last-event-id: 0000000000000000-5\r\n";
    let _stream = EventStream::open(&server, "channel=room", invented).await?;
    let status = status_says(&server.admin, &["Possibly", "unknown epoch", "1 gap"]).await;
    assert!(!status.stdout.contains("have missed"), "{status:?}");
    Ok(())
}

#[tokio::test]
async fn a_crash_of_a_durable_server_leaves_no_doubt_about_its_history() -> Result<()> {
    let place = Single::new()?;
    let start = async || {
        let mut command = place.command("")?;
        command.arg("--durable");
        Dev::start_command(command).await
    };
    let mut server = start().await?;
    status_says(&server.admin, &["last restart of this server is not known"]).await;
    server.kill().await?;
    let server = start().await?;
    status_says(&server.admin, &["after an unplanned stop"]).await;
    let explain = "explain?app=app-id&channel=room&connection=1.2";
    let certain = json!({ "verdict": "never_published" });
    Operator::at(&server.admin).sees(explain, certain).await?;
    Ok(())
}

#[tokio::test]
async fn clients_leave_files_for_the_log_and_for_status() -> Result<()> {
    let place = Single::new()?;
    let mut command = place.command("")?;
    command.arg("--durable");
    let server = Dev::start_command(command).await?;
    let mut publisher = Publisher::connect(&server.clients).await?;
    let limit = fs::read_dir(format!("/proc/{}/fd", server.pid()))?.count() as u64 + 20;
    let (current, maximum) = (Some(limit), Some(limit));
    cluster_tests::system::limit_files(server.pid(), Rlimit { current, maximum })?;
    let mut clients = Vec::new();
    for _ in 0..40 {
        clients.push(TcpStream::connect(&server.clients).await?);
    }
    status_says(&server.admin, &[&format!("limit of {limit} open files")]).await;
    publisher.publish("orders", "stored").await
}

#[tokio::test]
async fn status_names_a_disk_that_hangs_and_data_that_is_gone() -> Result<()> {
    const HANGS: &str = "The disk of durable channels hangs";
    const GONE: &str = "The data directory was deleted or replaced";
    let (place, disk) = (Single::new()?, BadDisk::new()?);
    let mut command = place.command("")?;
    command.arg("--durable").envs(disk.env());
    let server = Dev::start_command(command).await?;
    let (admin, data) = (&server.admin, place.data.to_str().context("a path")?);
    publish(&server, "orders", "e", "stored").await?;
    status_says(admin, &["Nothing needs attention"]).await;

    disk.hang();
    let event = json!({ "name": "e", "channel": "orders", "data": "waits" });
    let (_, status) = tokio::join!(post_event(&server, &event), async {
        let status = status_says(admin, &[HANGS, data]).await;
        disk.heal();
        status
    });
    assert_eq!(status.status.code(), Some(1), "{status:?}");
    status_drops(admin, HANGS).await;

    // As by the restore of a backup, which is then undone.
    let (segment, kept) = (
        place.data.join("log/0000000001.log"),
        place.data.join("kept"),
    );
    fs::rename(&segment, &kept)?;
    fs::copy(&kept, &segment)?;
    status_says(admin, &[GONE, "0000000001.log is another file now"]).await;
    fs::rename(&kept, &segment)?;
    status_drops(admin, GONE).await;

    fs::remove_dir_all(&place.data)?;
    status_says(admin, &[GONE, data, "dunlin.redb is missing"]).await;
    Ok(())
}

#[tokio::test]
async fn status_names_a_failing_endpoint_and_counts_its_dropped_jobs() -> Result<()> {
    const FAILS: &str = "A webhook endpoint fails";
    let receiver = Receiver::start(Behaviour::Answers500).await?;
    let config = format!(
        "[limits]\nmessages_per_s = 10000\n\
         [[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'\n\
         client_events = true\nclient_events_per_s = 0\n\
         [[apps.webhooks]]\nurl = '{}hooks/Hunter2Hunter2?token=Hunter2'\n",
        receiver.url
    );
    let place = Single::new()?;
    let mut command = place.command(&config)?;
    command.args(["--memory-budget", "32MiB"]);
    let server = Dev::start_command(command).await?;
    let mut client = Pusher::connect(&server).await?;
    ask_to_enter(&mut client, "presence-board", &json!({ "user_id": "a" })).await?;
    client.frame().await?;
    let endpoint = format!(
        "endpoint {}hooks/***",
        receiver.url.trim_start_matches("http://")
    );
    let status = status_says(&server.admin, &[FAILS, &endpoint, "status 500"]).await;
    assert!(
        status.status.success() && !status.stdout.contains("dropped"),
        "{status:?}"
    );

    // Jobs that wait may take 6 MiB of this budget.
    let event =
        json!({ "event": "client-drawn", "channel": "presence-board", "data": "x".repeat(40_000) });
    for _ in 0..200 {
        client.send(&event).await?;
        pace(Duration::from_millis(4)).await;
    }
    let status = eventually("status has the number of dropped jobs", async || {
        let dropped = metric(&server, "dunlin_jobs_final_failures_total", &["overflow"])
            .await
            .ok()?;
        let status = run(["status", "--admin", &server.admin]).await.ok()?;
        status
            .stdout
            .contains(&format!(" {dropped} jobs dropped"))
            .then_some(status)
    })
    .await;
    assert!(
        !status.stdout.contains("Hunter2") && !server.log().contains("Hunter2"),
        "{status:?}"
    );

    receiver.seen().behaviour = Behaviour::Accepts;
    status_drops(&server.admin, FAILS).await;
    status_says(&server.admin, &["Webhook jobs were dropped and are lost"]).await;
    Ok(())
}

/// Gives a node a certificate that was issued long ago, and expires in five days.
#[expect(clippy::disallowed_methods, reason = "shell: dates a certificate")]
fn issue_expiring(certs: &Path, node: &str) -> Result<()> {
    let read = |file| fs::read_to_string(certs.join(file));
    let authority =
        Issuer::from_ca_cert_pem(&read("ca.crt")?, KeyPair::from_pem(&read("ca.key")?)?)?;
    let mut params = CertificateParams::new(["node.dunlin".into(), format!("{node}.node.dunlin")])?;
    params.not_after = (SystemTime::now() + Duration::from_secs(5 * 86_400)).into();
    let key = KeyPair::generate()?;
    fs::write(
        certs.join(format!("{node}.crt")),
        params.signed_by(&key, &authority)?.pem(),
    )?;
    Ok(fs::write(
        certs.join(format!("{node}.key")),
        key.serialize_pem(),
    )?)
}

#[tokio::test]
async fn status_names_the_risks_of_a_cluster_and_the_loss_of_nats() -> Result<()> {
    let nodes = ["a1", "a2", "b1"];
    let mut cluster = Cluster::empty(&nodes).await?;
    issue_expiring(&cluster.certs(), "b1")?;
    for name in nodes {
        cluster
            .add_node(name, &["--zone", &name[..1], "--memory-budget", "16MiB"])
            .await?;
    }
    cluster.add_gateway("g1", &["--app", flood::APP]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let admin = cluster.node("a1").admin.clone();
    let risks = [
        "zone a",
        "2 of the 3 voters (a1, a2)",
        "that of b1 expires within",
    ];
    status_says(&admin, &risks).await;
    let restart = run([
        "status",
        "--can-restart",
        "--wait-s",
        "10",
        "--admin",
        &admin,
    ])
    .await?;
    assert!(restart.status.success(), "{restart:?}");

    // Each node has two thirds of it.
    Flood::new(&cluster.gateway("g1").clients).large(20).await?;
    status_says(
        &admin,
        &["no room for the shards of another", "evict history"],
    )
    .await;
    let restart = run(["status", "--can-restart", "--admin", &admin]).await?;
    assert_eq!(restart.status.code(), Some(1), "{restart:?}");

    cluster.nats.kill();
    let status = status_says(&admin, &["NATS is down", "3 of 3 nodes cannot use it"]).await;
    assert_eq!(status.status.code(), Some(1), "{status:?}");
    cluster.nats.restart().await?;
    status_drops(&admin, "nodes cannot use it").await;

    let alive = async || {
        metric_at(&admin, "dunlin_raft_voters_alive", &[])
            .await
            .ok()
    };
    assert_eq!(alive().await, Some(3.0));
    cluster.kill_node("b1").await?;
    eventually("two voters are alive", async || {
        (alive().await? == 2.0).then_some(())
    })
    .await;
    Ok(())
}
