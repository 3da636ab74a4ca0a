//! The reader of a log stops, as the log driver of a container can.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use anyhow::Result;
use cluster_tests::client::{EventStream, get, metric_at, post_event_to};
use cluster_tests::cluster::{Cluster, is_ready};
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::{command, run};
use cluster_tests::{WAIT_TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Starts a server whose stdout and stderr are one full socket, as with a journald that hangs.
/// Returns the end that is not read.
fn start_unread(mut server: Command) -> Result<(Child, UnixStream)> {
    let (mut written, unread) = UnixStream::pair()?;
    written.set_nonblocking(true)?;
    while written.write(b"filler\n").is_ok() {}
    written.set_nonblocking(false)?;
    server.stdout(OwnedFd::from(written.try_clone()?));
    Ok((server.stderr(OwnedFd::from(written)).spawn()?, unread))
}

/// The command with fixed addresses, because its greeting cannot be read.
fn at(server: &Command, addresses: &[&str]) -> Command {
    let mut addresses = addresses.iter();
    command(
        server
            .as_std()
            .get_args()
            .map(|argument| match argument.to_str() {
                Some("127.0.0.1:0") => addresses.next().expect("an address").as_ref(),
                _ => argument,
            }),
    )
}

fn signal(server: &Child, signal: Signal) -> Result<()> {
    let pid = server.id().and_then(|pid| Pid::from_raw(pid as i32));
    Ok(kill_process(pid.expect("it runs"), signal)?)
}

#[tokio::test]
async fn nodes_and_gateways_serve_and_stop_while_their_logs_are_not_read() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    let [clients, of_gateway, of_node] = [free_address()?, free_address()?, free_address()?];
    let node = at(&cluster.node_command("n1", &[]).await?, &[&of_node]);
    let gateway = cluster.gateway_command("g1", &["--drain-delay-s", "0"]);
    let gateway = at(&gateway, &[&clients, &of_gateway]);
    let servers = [start_unread(gateway)?, start_unread(node)?];
    for admin in [&of_node, &of_gateway] {
        eventually("it is ready", async || is_ready(admin).await).await;
    }
    let mut stream = EventStream::open_at(&clients, "channel=room", "").await?;
    stream.block().await?;
    let event = json!({ "name": "e", "channel": "room", "data": "served" });
    assert_eq!(post_event_to(&clients, &event).await?.status, 200);
    assert!(stream.block().await?.contains("data: served"));
    for admin in [&of_node, &of_gateway] {
        eventually("the condition", async || {
            let ready = get(admin, "/readyz").await.ok()?;
            ready.body.contains("output_stalled").then_some(())
        })
        .await;
    }
    let status = run(["status", "--admin", &of_node]).await?.stdout;
    assert!(status.contains("is not read in time"), "{status}");
    drop(stream);
    for (mut server, _unread) in servers {
        signal(&server, Signal::TERM)?;
        assert!(timeout(WAIT_TIMEOUT, server.wait()).await??.success());
    }
    Ok(())
}

#[tokio::test]
async fn lines_beyond_the_queue_are_counted_and_the_last_ones_are_written() -> Result<()> {
    let (clients, admin) = (free_address()?, free_address()?);
    let mut server = command(["dev", "--listen", &clients, "--admin", &admin]);
    // Each pair of issuers causes a warning of more than 2 KB.
    let issuer = |number| {
        let name = format!("{number}{}", "x".repeat(1_000));
        format!("{{ issuer = '{name}', secret = 'secret', user = '{{sub}}' }},")
    };
    let issuers: String = (0..8).map(issuer).collect();
    let app = |id| {
        format!("[[apps]]\nid = 'a{id}'\nkey = 'k{id}'\nsecret = 's'\nissuers = [{issuers}]\n")
    };
    let folder = Folder::new()?;
    let config = folder.file("dunlin.toml", &String::from_iter((0..25).map(app)))?;
    server.args(["--log", "json", "--config"]).arg(config);
    let (server, unread) = start_unread(server)?;
    eventually("it is ready", async || is_ready(&admin).await).await;
    let dropped = metric_at(&admin, "dunlin_log_lines_dropped_total", &[]).await?;
    assert!(dropped > 0.0);

    unread.set_nonblocking(true)?;
    let mut lines = BufReader::new(tokio::net::UnixStream::from_std(unread)?).lines();
    let mut read_until = async |text: &str| {
        while !lines.next_line().await?.expect(text).contains(text) {}
        anyhow::Ok(())
    };
    read_until("lines are missing here").await?;
    signal(&server, Signal::TERM)?;
    read_until("shutting down").await
}
