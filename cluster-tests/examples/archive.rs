//! Lets this version write data directories, and packs them. `scripts/archive` runs this. The nodes
//! stop cleanly and leave checkpoints; the server is killed and leaves its log.
#![expect(clippy::disallowed_methods, reason = "shell: reads the wall clock")]

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::archive::{
    self, BLOCKED_USER, CONTENTS, Contents, NODES, PIN, SERVER, STORED_KEY, VERSION,
};
use cluster_tests::client::get;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, run};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::single::{AbsentClient, Single};
use cluster_tests::{SETTLES, eventually_within};
use proto::shard::SHARDS_DEFAULT;
use proto::time::UnixTime;

/// Enough that each node owns some.
const CHANNELS: usize = 30;

#[tokio::main]
async fn main() -> Result<()> {
    let path = archive::path(VERSION);
    ensure!(!path.exists(), "{} exists; delete it first", path.display());
    let (folder, receiver) = (Folder::new()?, Receiver::start(Behaviour::Closes).await?);
    let config = archive::config(&receiver.url);
    let of_cluster = write_cluster(&config, &folder).await?;
    let of_server = write_server(&config, &folder).await?;
    let contents = Contents {
        written_at_s: (UnixTime::now().0 / 1_000_000).try_into()?,
        of_cluster,
        of_server,
    };
    folder.file(CONTENTS, &serde_json::to_string(&contents)?)?;
    let options = ["--create", "--numeric-owner", "--sort=name", "."];
    archive::tar(&options, VERSION, &folder.path(""))?;
    println!("Wrote {}.", path.display());
    Ok(())
}

async fn write_cluster(config: &str, folder: &Folder) -> Result<Vec<AbsentClient>> {
    let mut cluster = Cluster::empty(&NODES).await?;
    cluster.shards = SHARDS_DEFAULT;
    for name in NODES {
        cluster.add_node(name, &[]).await?;
    }
    cluster.add_gateways_of(config, &["g1"]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let clients = leave_channels(cluster.gateway("g1")).await?;
    let admin = &cluster.node("n1").admin;
    succeeds(admin, &format!("shards pin {} {}", PIN.0, PIN.1)).await;
    store_app_block_and_jobs(admin).await;
    cluster.protected().await;
    cluster.gateways.clear();
    for name in NODES {
        let mut node = cluster.nodes.remove(name).context("it runs")?;
        let status = node.terminate_despite_its_vote().await?;
        ensure!(status.success(), "{}", node.log());
        fs::rename(cluster.data(name), folder.path(name))?;
    }
    Ok(clients)
}

async fn write_server(config: &str, folder: &Folder) -> Result<Vec<AbsentClient>> {
    let mut place = Single::new()?;
    place.data = folder.path(SERVER);
    let mut server = place.start(&format!("durable = true\n{config}")).await?;
    let clients = leave_channels(&server).await?;
    store_app_block_and_jobs(&server.admin).await;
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

async fn store_app_block_and_jobs(admin: &str) {
    // The last two keys need the formats 3 and 4.
    let app = format!("apps add stored key={STORED_KEY} members_are_users=true listed_max=500");
    succeeds(admin, &app).await;
    let block = format!("revoke {BLOCKED_USER} --app app-id --block 24h");
    succeeds(admin, &block).await;
    eventually_within(SETTLES, "each channel has two jobs", async || {
        let jobs = get(admin, "/admin/jobs").await.ok()?;
        (jobs.json()["found"] == 2 * CHANNELS).then_some(())
    })
    .await;
}

/// Repeats a command, because a new leader refuses changes for some seconds.
async fn succeeds(admin: &str, line: &str) {
    eventually_within(SETTLES, line, async || {
        let ended = run(line.split(' ').chain(["--admin", admin])).await.ok()?;
        ended.status.success().then_some(())
    })
    .await;
}
