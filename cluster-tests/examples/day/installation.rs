//! Three zones, with the configuration files that the Helm chart renders. Each zone has a node
//! and a gateway, and gets a second gateway with TLS during the day.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitStatus;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::bad_disk::BadDisk;
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{get, metric_at, metric_in, signed_query};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::{run, run_command};
use cluster_tests::repository;
use cluster_tests::verify::{Load, Verify};
use proto::time::UnixTime;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::operator::{Prometheus, shows};
use crate::soon;

/// The index in each of these three lists is the zone.
pub(crate) const NODES: [&str; 3] = ["n1", "n2", "n3"];
pub(crate) const GATEWAYS: [&str; 3] = ["g1", "g2", "g3"];
pub(crate) const TLS_GATEWAYS: [&str; 3] = ["g4", "g5", "g6"];
/// The node that uses [`Installation::disk`].
pub(crate) const NODE_WITH_BAD_DISK: &str = "n3";
pub(crate) const BUDGET_MIB: usize = 48;

pub(crate) struct Installation {
    pub(crate) cluster: Cluster,
    pub(crate) has_webhooks: bool,
    pub(crate) has_tls_gateways: bool,
    /// The gateways read the folder of the first certificate. The second one renews it.
    pub(crate) certificates: [Certificate; 2],
    pub(crate) disk: BadDisk,
    /// The addresses of all six gateways, zone by zone. A client of `dunlin verify` tries the next
    /// one when a gateway is absent or sends it away, so the day needs no load balancer.
    urls: Vec<String>,
    /// The app in the values of the chart.
    app: Value,
    folder: Folder,
}

impl Installation {
    pub(crate) async fn start(binary: PathBuf) -> Result<Self> {
        let mut cluster = Cluster::empty(&NODES).await?;
        cluster.binary = binary;
        let mut urls = Vec::new();
        for (plain, tls) in GATEWAYS.into_iter().zip(TLS_GATEWAYS) {
            urls.push(format!("http://{}", cluster.keep_place(plain)?));
            urls.push(
                cluster
                    .keep_place(tls)?
                    .replace("127.0.0.1", "https://localhost"),
            );
        }
        let mut installation = Self {
            cluster,
            has_webhooks: false,
            has_tls_gateways: false,
            certificates: [Certificate::new()?, Certificate::new()?],
            disk: BadDisk::new()?,
            urls,
            app: json!({ "id": "app-id", "key": "app-key", "secret": "app-secret" }),
            folder: Folder::new()?,
        };
        let mut trusted = String::new();
        for certificate in &installation.certificates {
            trusted += &std::fs::read_to_string(certificate.folder.path("tls.crt"))?;
        }
        installation.folder.file("trusted.crt", &trusted)?;
        installation.render().await?;
        installation.start_missing().await?;
        installation.cluster.ready().await;
        installation.cluster.protected().await;
        Ok(installation)
    }

    /// Starts the processes that are new, or that a step has stopped.
    pub(crate) async fn start_missing(&mut self) -> Result<()> {
        let added = self.has_tls_gateways.then_some(TLS_GATEWAYS);
        for name in [NODES, GATEWAYS].into_iter().chain(added).flatten() {
            if !self.cluster.admins().contains_key(name) {
                self.add(name).await?;
            }
        }
        Ok(())
    }

    /// Starts `dunlin verify` at all six addresses. Spaces separate the arguments.
    pub(crate) async fn verify(&mut self, load: Load, arguments: &str) -> Result<Verify> {
        // With one order for all runs, a rolling restart would gather all clients at one gateway.
        self.urls.reverse();
        let mut command = Verify::command(&self.urls, load, &Vec::from_iter(arguments.split(' ')));
        command.env("SSL_CERT_FILE", self.folder.path("trusted.crt"));
        Verify::start_command(command).await
    }

    async fn render(&self) -> Result<()> {
        let installed = repository().join("target/tools/helm");
        let mut helm = Command::new(if installed.exists() {
            installed
        } else {
            "helm".into()
        });
        let values = json!({
            "apps": [self.app, { "id": "flood", "key": "flood-key", "secret": "flood-secret" }],
            "namespaces": [
                { "match": "payments-*", "ack": "disk" },
                // The channels of the flood free their memory within its step.
                { "match": "job-*", "history_age_s": 20 },
            ],
        });
        let values = self.folder.file("values.json", &values.to_string())?;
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

    async fn add(&mut self, name: &str) -> Result<()> {
        if let Some(zone) = NODES.iter().position(|node| *node == name) {
            let zone = format!("--zone=zone-{zone}");
            let mut command = self.cluster.node_command(name, &[&zone]).await?;
            command.arg("--config").arg(self.folder.path("node.toml"));
            command.arg(format!("--memory-budget={BUDGET_MIB}MiB"));
            if name == NODE_WITH_BAD_DISK {
                command.envs(self.disk.env());
            }
            return self.cluster.add_node_by(name, command).await;
        }
        let mut command = self.cluster.gateway_without_apps(name);
        command
            .args(["--drain-window-s", "10", "--config"])
            .arg(self.folder.path("gateway.toml"));
        if TLS_GATEWAYS.contains(&name) {
            command.args(self.certificates[0].arguments()?);
        }
        self.cluster.add_gateway_by(name, command).await
    }

    /// Restarts a process with the binary of the cluster.
    pub(crate) async fn restart(&mut self, name: &str, prometheus: &Prometheus) -> Result<()> {
        let mut node = self.cluster.nodes.remove(name);
        let mut gateway = self.cluster.gateways.remove(name);
        let status = match &mut node {
            Some(node) => node.terminate().await,
            None => gateway.as_mut().context("it runs")?.terminate().await,
        };
        drop((node, gateway));
        self.add(name).await?;
        prometheus.discover(&self.cluster)?;
        self.cluster.ready().await;
        self.cluster.protected().await;
        ensure!(
            status.as_ref().is_ok_and(ExitStatus::success),
            "{name}: {status:?}"
        );
        Ok(())
    }

    /// The channels `chat.…` need tokens, and all others stay open.
    pub(crate) async fn serve_centrifuge(&mut self, secret: &str) -> Result<()> {
        self.app["centrifuge"] = json!({
            "namespace_boundary": ".",
            "tokens": { "secret": secret },
            "namespaces": [
                { "name": "chat" },
                { "name": "*", "allow_subscribe_for_client": true, "allow_subscribe_for_anonymous": true },
            ],
        });
        self.render().await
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
            for gateway in GATEWAYS.map(|name| self.cluster.gateway(name)) {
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

    /// Copies the logs of the running processes to a folder that outlasts the day.
    pub(crate) fn keep_logs(&self) -> Result<PathBuf> {
        let folder = std::env::temp_dir().join(format!("dunlin-day-{}", std::process::id()));
        std::fs::create_dir_all(&folder)?;
        let nodes = self
            .cluster
            .nodes
            .iter()
            .map(|(name, node)| (name, &**node));
        let gateways = self
            .cluster
            .gateways
            .iter()
            .map(|(name, gateway)| (name, &**gateway));
        for (name, process) in nodes.chain(gateways) {
            std::fs::write(
                folder.join(format!("{name}-{}.log", process.pid())),
                process.log(),
            )?;
        }
        Ok(folder)
    }

    /// The sum of a metric over its labels, at each running gateway.
    pub(crate) async fn at_gateways(&self, metric: &str) -> Result<BTreeMap<&str, u64>> {
        let mut sums = BTreeMap::new();
        for (name, gateway) in &self.cluster.gateways {
            let page = get(&gateway.admin, "/metrics").await?.body;
            let series = page
                .lines()
                .filter_map(|line| metric_in(line, metric, &[]).ok());
            sums.insert(name.as_str(), series.sum::<f64>() as u64);
        }
        Ok(sums)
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
