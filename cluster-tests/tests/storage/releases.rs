//! The data directories of every release open with everything in them, also after the upgrade is
//! finished.
#![expect(clippy::disallowed_methods, reason = "shell: reads the wall clock")]

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::archive::{
    self, BLOCKED_USER, CONTENTS, Contents, NODES, PIN, SERVER, STORED_KEY, VERSION,
};
use cluster_tests::client::{EventStream, KEY, SECRET, get};
use cluster_tests::cluster::{Cluster, with_wrong_clock};
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, is_skipped_in_release};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::repository;
use cluster_tests::single::{AbsentClient, Single};
use futures_util::future::try_join_all;
use gateway::core::token::sign;
use proto::app::Secret;
use proto::time::UnixTime;
use serde_json::{Value, json};

use super::upgrade::{finishes, has_format};
use crate::configuration::stored_apps::{ADMITTED, admin, greeted};

/// An unpacked archive, and an endpoint for its webhooks.
struct Release {
    folder: Folder,
    contents: Contents,
    format: u8,
    clock_offset_s: i64,
    receiver: Receiver,
}

impl Release {
    async fn unpack(version: &str) -> Result<Self> {
        let folder = archive::unpack(version)?;
        let contents: Contents = serde_json::from_slice(&fs::read(folder.path(CONTENTS))?)?;
        Ok(Self {
            folder,
            clock_offset_s: contents.written_at_s - i64::try_from(UnixTime::now().0 / 1_000_000)?,
            contents,
            format: super::upgrade::format_of(version),
            receiver: Receiver::start(Behaviour::Accepts).await?,
        })
    }

    fn is_preview(&self) -> bool {
        self.contents.of_server.is_empty()
    }

    /// The first start sends the webhooks, keeps the format and then finishes the upgrade.
    async fn check_first_start(&self, admin: &str, clients: &[AbsentClient]) {
        if !self.is_preview() {
            let channels = Vec::from_iter(clients.iter().map(|client| client.channel.clone()));
            self.receiver
                .expect(&channels, &["occupied", "vacated"])
                .await;
        }
        has_format(admin, self.format).await;
        finishes(admin).await;
    }

    async fn check_gateway(&self, gateway: &Dev, clients: &[AbsentClient]) -> Result<()> {
        ensure!(!clients.is_empty(), "the archive names no channels");
        for client in clients {
            ensure!(client.resumes(&gateway.clients).await?, "gap: {client:?}");
        }
        if !self.is_preview() {
            greeted(gateway, STORED_KEY, ADMITTED).await;
        }
        self.check_block(gateway).await
    }

    /// The blocked user is refused with a new token, and another user is admitted.
    async fn check_block(&self, gateway: &Dev) -> Result<()> {
        if self.format < 3 {
            return Ok(());
        }
        let query = |user: &str| {
            let now = UnixTime::now()
                .secs()
                .saturating_add_signed(self.clock_offset_s);
            let claims = json!({ "sub": user, "iat": now, "exp": now + 600 });
            let header = json!({ "alg": "HS256", "kid": KEY });
            let token = sign(&Secret::new(SECRET), &header, &claims);
            format!("channel=news&token={token}")
        };
        EventStream::open(gateway, &query("other"), "").await?;
        let target = format!("/app/{KEY}/sse?{}", query(BLOCKED_USER));
        let refused = get(&gateway.clients, &target).await?;
        ensure!(refused.code() == "blocked_user", "{refused:?}");
        Ok(())
    }

    async fn start(&self, cluster: &mut Cluster) -> Result<()> {
        for name in NODES {
            let node = cluster.node_command(name, &[]).await?;
            let node = with_wrong_clock(node, self.clock_offset_s);
            cluster.add_node_by(name, node).await?;
        }
        let apps = archive::config(&self.receiver.url);
        let mut gateway = cluster.gateway_without_apps("g1");
        gateway
            .arg("--config")
            .arg(self.folder.file("apps.toml", &apps)?);
        let gateway = with_wrong_clock(gateway, self.clock_offset_s);
        cluster.add_gateway_by("g1", gateway).await?;
        cluster.ready().await;
        Ok(())
    }

    async fn open_cluster(&self) -> Result<()> {
        let mut cluster = archive::cluster_of(&self.folder).await?;
        for is_first in [true, false] {
            self.start(&mut cluster).await?;
            let (at, clients) = (&cluster.node("n1").admin, &self.contents.of_cluster);
            if is_first {
                self.check_first_start(at, clients).await;
            }
            self.check_gateway(cluster.gateway("g1"), clients).await?;
            if !self.is_preview() {
                let listed = admin(at, &["shards", "list", "--pinned", "--json"]).await?;
                let listed: Value = serde_json::from_str(&listed)?;
                assert_eq!(listed["shards"][0]["pinned"], PIN.1, "{listed}");
            }
            if is_first {
                cluster.gateways.clear();
                let nodes = cluster.nodes.values_mut();
                try_join_all(nodes.map(|node| node.terminate_despite_its_vote())).await?;
            }
        }
        Ok(())
    }

    async fn open_server(&self) -> Result<()> {
        let mut place = Single::new()?;
        place.data = self.folder.path(SERVER);
        let config = format!("durable = true\n{}", archive::config(&self.receiver.url));
        for is_first in [true, false] {
            let command = with_wrong_clock(place.command(&config)?, self.clock_offset_s);
            let mut server = Dev::start_command(command).await?;
            let clients = &self.contents.of_server;
            if is_first {
                self.check_first_start(&server.admin, clients).await;
            }
            self.check_gateway(&server, clients).await?;
            server.kill().await?;
        }
        Ok(())
    }
}

/// The versions in the list of `scripts/older`, and this one.
fn releases() -> Result<Vec<String>> {
    let script = fs::read_to_string(repository().join("scripts/older"))?;
    let listed = script.lines().filter_map(|line| {
        let (version, _) = line.split_once(") commit=")?;
        (version != "*").then(|| version.to_owned())
    });
    let mut versions = Vec::from_iter(listed.chain([VERSION.to_owned()]));
    versions.dedup();
    ensure!(versions.len() >= 4, "too few releases: {versions:?}");
    Ok(versions)
}

#[tokio::test]
async fn nodes_of_every_release_keep_channels_apps_pins_and_webhook_jobs() -> Result<()> {
    if is_skipped_in_release() {
        return Ok(());
    }
    for version in releases()? {
        println!("{version}");
        let release = Release::unpack(&version).await?;
        release.open_cluster().await.context(version)?;
    }
    Ok(())
}

/// The nodes find no checkpoints, as after a crash. Their channels are not durable.
#[tokio::test]
async fn logs_of_the_nodes_of_every_release_keep_webhook_jobs() -> Result<()> {
    if is_skipped_in_release() {
        return Ok(());
    }
    for version in releases()?.into_iter().filter(|name| name != "preview") {
        println!("{version}");
        let release = Release::unpack(&version).await?;
        let mut cluster = archive::cluster_of(&release.folder).await?;
        let checkpoints = NODES.map(|name| fs::remove_file(cluster.data(name).join("checkpoint")));
        assert!(checkpoints.iter().any(Result::is_ok), "{checkpoints:?}");
        release.start(&mut cluster).await?;
        let (at, clients) = (&cluster.node("n1").admin, &release.contents.of_cluster);
        release.check_first_start(at, clients).await;
        release.check_block(cluster.gateway("g1")).await?;
    }
    Ok(())
}

#[tokio::test]
async fn servers_of_every_release_keep_channels_apps_and_webhook_jobs() -> Result<()> {
    if is_skipped_in_release() {
        return Ok(());
    }
    for version in releases()?.into_iter().filter(|name| name != "preview") {
        println!("{version}");
        let release = Release::unpack(&version).await?;
        release.open_server().await.context(version)?;
    }
    Ok(())
}
