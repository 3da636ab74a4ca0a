//! The earlier version is upgraded under load, with a large room, rolled back, and upgraded for good.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use cluster_tests::archive::{self, SERVER};
use cluster_tests::client::get;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, binary, older_or_skip};
use cluster_tests::single::Single;
use cluster_tests::verify::{Load, Verify};
use cluster_tests::{SETTLES, eventually_within};

use super::{
    DURABLE, LATEST, NODES, all_have_format, finishes, format_of_program, has_format, with_binary,
};

const GATEWAYS: [&str; 2] = ["g1", "g2"];
const ROOM: &str = "presence-room";
/// In 0.3.0, joins and leaves take places in a history, so a large room needs a long one.
const NAMESPACE: &str =
    "[[namespaces]]\nmatch = 'room'\nhistory_publications = 20000\nhistory_bytes = 8000000\n";

/// The data directories with which the earlier version starts.
#[derive(Clone, Copy)]
enum Origin {
    Empty,
    /// Those of an archive. An installation has this format until it finishes an upgrade.
    FormatOne,
}

impl Origin {
    async fn format(self, older: &Path) -> Result<u8> {
        match self {
            Self::Empty => format_of_program(older).await,
            Self::FormatOne => Ok(1),
        }
    }
}

/// The number of publications that a node has acknowledged.
async fn acknowledged(admin: &str) -> Result<u64> {
    let page = get(admin, "/metrics").await?.body;
    let series = page
        .lines()
        .filter(|line| line.starts_with("dunlin_acks_total"));
    series
        .map(|line| Ok(line.rsplit(' ').next().context("a value")?.parse::<u64>()?))
        .sum()
}

/// Waits until a node has acknowledged more publications, so that no step passes without load.
async fn carries_load(admin: &str) -> Result<()> {
    let enough = acknowledged(admin).await? + 200;
    eventually_within(SETTLES, "publications are acknowledged", async || {
        (acknowledged(admin).await.ok()? >= enough).then_some(())
    })
    .await;
    Ok(())
}

/// Many small channels, and the room. Its members speak Centrifuge, which format 1 does not serve.
async fn start_loads(origin: Origin, urls: &[String]) -> Result<Vec<Verify>> {
    let mut loads = Vec::new();
    if matches!(origin, Origin::Empty) {
        loads.push(Verify::start_in_room(urls, ROOM).await?);
    }
    loads.push(Verify::start_at(urls, Load::of_this_run(), &[]).await?);
    Ok(loads)
}

async fn nothing_is_lost(loads: Vec<Verify>) -> Result<()> {
    for verify in loads {
        let verdict = verify.judge().await?;
        println!("{}", verdict.report);
        verdict.is_kept();
        verdict.has_no_gaps();
    }
    Ok(())
}

/// Restarts the nodes and then the gateways with this program, one at a time.
async fn roll_out(cluster: &mut Cluster, program: &Path, arguments: &[&str]) -> Result<()> {
    cluster.binary = program.to_owned();
    for name in NODES {
        let mut node = cluster.nodes.remove(name).context("it runs")?;
        ensure!(node.terminate().await?.success(), "{}", node.log());
        cluster.add_node(name, arguments).await?;
        cluster.ready().await;
        carries_load(&cluster.node(name).admin).await?;
        cluster.protected().await;
    }
    for name in GATEWAYS {
        let mut gateway = cluster.gateways.remove(name).context("it runs")?;
        ensure!(gateway.terminate().await?.success(), "{}", gateway.log());
        cluster.add_gateway(name, &[]).await?;
        cluster.ready().await;
    }
    carries_load(&cluster.node("n1").admin).await
}

async fn cluster_goes_back_and_forth(origin: Origin, node_arguments: &[&str]) -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let mut cluster = match origin {
        Origin::Empty => Cluster::empty(&NODES).await?,
        // This archive has no endpoints of webhooks, which the nodes would call.
        Origin::FormatOne => archive::cluster_of(&archive::unpack("preview")?).await?,
    };
    let folder = Folder::new()?;
    let config = folder.file("nodes.toml", NAMESPACE)?.display().to_string();
    let node_arguments = &[node_arguments, &["--config", &config]].concat();
    cluster.binary = older.clone();
    for name in NODES {
        cluster.add_node(name, node_arguments).await?;
    }
    for name in GATEWAYS {
        cluster.keep_place(name)?;
        cluster.add_gateway(name, &[]).await?;
    }
    cluster.ready().await;
    cluster.protected().await;
    let loads = start_loads(origin, &GATEWAYS.map(|name| cluster.gateway(name).url())).await?;
    carries_load(&cluster.node("n1").admin).await?;
    for program in [binary(), &older, binary()] {
        roll_out(&mut cluster, program, node_arguments).await?;
    }
    all_have_format(&cluster, origin.format(&older).await?).await;
    finishes(&cluster.node("n1").admin).await;
    all_have_format(&cluster, LATEST).await;
    // The nodes start from directories that have data of both versions.
    roll_out(&mut cluster, binary(), node_arguments).await?;
    nothing_is_lost(loads).await
}

#[tokio::test]
async fn a_cluster_loses_nothing() -> Result<()> {
    cluster_goes_back_and_forth(Origin::Empty, &[]).await
}

#[tokio::test]
async fn a_durable_cluster_loses_nothing() -> Result<()> {
    cluster_goes_back_and_forth(Origin::Empty, &["--durable"]).await
}

#[tokio::test]
async fn a_cluster_in_format_1_loses_nothing() -> Result<()> {
    cluster_goes_back_and_forth(Origin::FormatOne, &[]).await
}

#[tokio::test]
async fn a_durable_cluster_in_format_1_loses_nothing() -> Result<()> {
    cluster_goes_back_and_forth(Origin::FormatOne, &["--durable"]).await
}

async fn server_goes_back_and_forth(origin: Origin, config: &str) -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let (place, config) = (Single::new()?, &format!("{config}{NAMESPACE}"));
    if matches!(origin, Origin::FormatOne) {
        std::fs::rename(archive::unpack("0.1.0")?.path(SERVER), &place.data)?;
    }
    let start = async |program: &Path| -> Result<Dev> {
        Dev::start_command(with_binary(program, &place.command(config)?)).await
    };
    let restart = async |mut server: Dev, program: &Path| -> Result<Dev> {
        carries_load(&server.admin).await?;
        ensure!(server.terminate().await?.success(), "{}", server.log());
        start(program).await
    };
    let mut server = start(&older).await?;
    let loads = start_loads(origin, &[server.url()]).await?;
    for program in [binary(), &older, binary()] {
        server = restart(server, program).await?;
    }
    has_format(&server.admin, origin.format(&older).await?).await;
    carries_load(&server.admin).await?;
    finishes(&server.admin).await;
    server = restart(server, binary()).await?;
    has_format(&server.admin, LATEST).await;
    carries_load(&server.admin).await?;
    nothing_is_lost(loads).await
}

#[tokio::test]
async fn a_server_loses_nothing() -> Result<()> {
    server_goes_back_and_forth(Origin::Empty, "").await
}

#[tokio::test]
async fn a_durable_server_loses_nothing() -> Result<()> {
    server_goes_back_and_forth(Origin::Empty, DURABLE).await
}

#[tokio::test]
async fn a_server_in_format_1_loses_nothing() -> Result<()> {
    server_goes_back_and_forth(Origin::FormatOne, "").await
}

#[tokio::test]
async fn a_durable_server_in_format_1_loses_nothing() -> Result<()> {
    server_goes_back_and_forth(Origin::FormatOne, DURABLE).await
}
