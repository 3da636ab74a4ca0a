//! Lets the release in `OLDER_BINARY` write data directories, and packs them. `scripts/archive` runs
//! this. The nodes stop cleanly and leave checkpoints; the server is killed and leaves its log.
#![expect(clippy::disallowed_methods, reason = "shell: reads the wall clock")]

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::archive::{self, CONTENTS, Contents, NODES, PIN, SERVER, STORED_KEY};
use cluster_tests::client::get;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, command_of, older_binary, run_command};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::single::{AbsentClient, Single};
use cluster_tests::{SETTLES, eventually_within};
use proto::time::UnixTime;

/// Enough that each node owns some.
const CHANNELS: usize = 30;

#[tokio::main]
async fn main() -> Result<()> {
    let release = std::env::args().nth(1).context("expected a version")?;
    let program = older_binary().context("OLDER_BINARY is not set")?;
    let (folder, receiver) = (Folder::new()?, Receiver::start(Behaviour::Closes).await?);
    let config = (release != "preview").then(|| archive::config(&receiver.url));
    let of_cluster = write_cluster(&program, config.as_deref(), &folder).await?;
    let of_server = match &config {
        Some(config) => write_server(&program, config, &folder).await?,
        None => Vec::new(),
    };
    let contents = Contents {
        written_at_s: (UnixTime::now().0 / 1_000_000).try_into()?,
        of_cluster,
        of_server,
    };
    folder.file(CONTENTS, &serde_json::to_string(&contents)?)?;
    let options = ["--create", "--numeric-owner", "--sort=name", "."];
    archive::tar(&options, &release, &folder.path(""))?;
    println!("Wrote {}.", archive::path(&release).display());
    Ok(())
}

async fn write_cluster(
    program: &Path,
    config: Option<&str>,
    folder: &Folder,
) -> Result<Vec<AbsentClient>> {
    let mut cluster = Cluster::empty(&NODES).await?;
    cluster.binary = program.into();
    for name in NODES {
        cluster.add_node(name, &[]).await?;
    }
    match config {
        Some(config) => cluster.add_gateways_of(config, &["g1"]).await?,
        None => cluster.add_gateway("g1", &[]).await?,
    }
    cluster.ready().await;
    cluster.protected().await;
    let clients = leave_channels(cluster.gateway("g1")).await?;
    if config.is_some() {
        let admin = &cluster.node("n1").admin;
        succeeds(program, admin, &format!("shards pin {} {}", PIN.0, PIN.1)).await;
        store_app_and_jobs(program, admin).await;
        cluster.protected().await;
    }
    cluster.gateways.clear();
    for name in NODES {
        let mut node = cluster.nodes.remove(name).context("it runs")?;
        let status = node.terminate_despite_its_vote().await?;
        ensure!(status.success(), "{}", node.log());
        fs::rename(cluster.data(name), folder.path(name))?;
    }
    Ok(clients)
}

async fn write_server(program: &Path, config: &str, folder: &Folder) -> Result<Vec<AbsentClient>> {
    let mut place = Single::new()?;
    place.data = folder.path(SERVER);
    let usual = place.command(&format!("durable = true\n{config}"))?;
    let mut server = Dev::start_command(command_of(program, usual.as_std().get_args())).await?;
    let clients = leave_channels(&server).await?;
    store_app_and_jobs(program, &server.admin).await;
    // Its acknowledgement shows that the earlier records are on the disk.
    AbsentClient::from(&server.clients, "last").await?;
    server.kill().await?;
    Ok(clients)
}

async fn leave_channels(gateway: &Dev) -> Result<Vec<AbsentClient>> {
    let mut clients = Vec::new();
    for number in 0..CHANNELS {
        clients.push(AbsentClient::from(&gateway.clients, &format!("room-{number}")).await?);
    }
    Ok(clients)
}

async fn store_app_and_jobs(program: &Path, admin: &str) {
    succeeds(program, admin, &format!("apps add stored key={STORED_KEY}")).await;
    eventually_within(SETTLES, "each channel has two jobs", async || {
        let jobs = get(admin, "/admin/jobs").await.ok()?;
        (jobs.json()["found"] == 2 * CHANNELS).then_some(())
    })
    .await;
}

/// Repeats a command of the release, because a new leader refuses changes for some seconds.
async fn succeeds(program: &Path, admin: &str, line: &str) {
    eventually_within(SETTLES, line, async || {
        let command = command_of(program, line.split(' ').chain(["--admin", admin]));
        let ended = run_command(command, "").await.ok()?;
        ended.status.success().then_some(())
    })
    .await;
}
