//! Three nodes and three gateways, with the configuration files that the Helm chart renders.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::client::{get, metric_at, signed_query};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::{older_binary, run, run_command};
use cluster_tests::repository;
use proto::time::UnixTime;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::operator::{Prometheus, shows};
use crate::soon;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const GATEWAYS: [&str; 3] = ["g1", "g2", "g3"];

pub(crate) struct Installation {
    pub(crate) cluster: Cluster,
    pub(crate) has_webhooks: bool,
    /// The app in the values of the chart.
    app: Value,
    folder: Folder,
}

impl Installation {
    /// Starts the older version.
    pub(crate) async fn start() -> Result<Self> {
        let mut it = Self {
            cluster: Cluster::empty(&NODES).await?,
            has_webhooks: false,
            app: json!({ "id": "app-id", "key": "app-key", "secret": "app-secret" }),
            folder: Folder::new()?,
        };
        it.cluster.binary = older_binary().context("set OLDER_BINARY, or run `make day`")?;
        it.render().await?;
        for name in GATEWAYS {
            it.cluster.keep_place(name)?;
        }
        for name in NODES.into_iter().chain(GATEWAYS) {
            it.add(name).await?;
        }
        it.cluster.ready().await;
        it.cluster.protected().await;
        Ok(it)
    }

    async fn render(&self) -> Result<()> {
        let installed = repository().join("target/tools/helm");
        let mut helm = Command::new(if installed.exists() {
            installed
        } else {
            "helm".into()
        });
        let values = self
            .folder
            .file("values.json", &json!({ "apps": [self.app] }).to_string())?;
        helm.args(["template", "day", "--values"])
            .arg(values)
            .arg(repository().join("charts/dunlin"));
        let ended = run_command(helm, "").await?;
        let value = |key| {
            ended
                .stdout
                .lines()
                .find_map(|line| line.trim().strip_prefix(key))
                .with_context(|| ended.stderr.clone())
        };
        self.folder.file(
            "node.toml",
            &serde_json::from_str::<String>(value("dunlin/node.toml: ")?)?,
        )?;
        let next = self.folder.file(
            "next",
            str::from_utf8(&BASE64_STANDARD.decode(value("gateway.toml: ")?)?)?,
        )?;
        Ok(std::fs::rename(next, self.folder.path("gateway.toml"))?)
    }

    pub(crate) async fn add(&mut self, name: &str) -> Result<()> {
        if NODES.contains(&name) {
            let file = self.folder.path("node.toml");
            return self
                .cluster
                .add_node(name, &["--config", &file.to_string_lossy()])
                .await;
        }
        let mut command = self.cluster.gateway_without_apps(name);
        command
            .args(["--drain-window-s", "10", "--config"])
            .arg(self.folder.path("gateway.toml"));
        self.cluster.add_gateway_by(name, command).await
    }

    /// Restarts one process after another with this binary.
    pub(crate) async fn roll(&mut self, binary: PathBuf, prometheus: &Prometheus) -> Result<()> {
        self.cluster.binary = binary;
        for name in NODES.into_iter().chain(GATEWAYS) {
            let status = match self.cluster.nodes.remove(name) {
                Some(mut node) => node.terminate().await?,
                None => {
                    self.cluster
                        .gateways
                        .remove(name)
                        .context(name)?
                        .terminate()
                        .await?
                }
            };
            self.add(name).await?;
            ensure!(status.success(), "{name}: {status}");
            prometheus.discover(&self.cluster)?;
            self.cluster.ready().await;
            self.cluster.protected().await;
        }
        Ok(())
    }

    pub(crate) async fn add_webhook(&mut self, url: &str) -> Result<()> {
        self.app["webhooks"] = json!([{ "name": "backend", "url": url }]);
        self.has_webhooks = true;
        self.render().await?;
        shows(&self.cluster, "jobs", "backend").await
    }

    /// The backends keep the previous secret.
    pub(crate) async fn rotate_secret(&mut self) -> Result<()> {
        self.app["previous_secret"] = self.app["secret"].take();
        self.app["secret"] = json!("next-secret");
        self.render().await?;
        let path = "/apps/app-id/channels/news";
        let query = signed_query("GET", path, "", "next-secret", UnixTime::now());
        soon(async || {
            for gateway in self.cluster.gateways.values() {
                let answer = get(&gateway.clients, &format!("{path}?{query}")).await?;
                ensure!(answer.status == 200, "{answer:?}");
            }
            Ok(())
        })
        .await
    }

    pub(crate) async fn renew_certificates(&self) -> Result<()> {
        for (name, node) in &self.cluster.nodes {
            let expiry = || {
                metric_at(
                    &node.admin,
                    "dunlin_certificate_expiry_timestamp_seconds",
                    &[],
                )
            };
            let before = expiry().await?;
            let ended = run([
                "certs",
                "node",
                &self.cluster.certs().to_string_lossy(),
                name,
                "--renew",
            ])
            .await?;
            soon(async || {
                ensure!(
                    expiry().await? > before,
                    "{name} keeps its certificate: {ended:?}"
                );
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Prints the memory of each process, and returns the sum.
    pub(crate) async fn memory_mb(&self) -> Result<f64> {
        let mut sum = 0.0;
        for (name, admin) in self.cluster.admins() {
            let megabytes = metric_at(admin, "process_resident_memory_bytes", &[]).await? / 1e6;
            print!("  {name} {megabytes:.0} MB");
            sum += megabytes;
        }
        println!();
        Ok(sum)
    }
}
