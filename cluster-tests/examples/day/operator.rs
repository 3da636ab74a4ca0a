//! What an operator sees: the answers of the dashboard, and the alerts of a real Prometheus.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::client::get;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::repository;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::{Step, soon};

/// In a shorter step, the killed node returns before its alert fires.
const ALERTS_AFTER: Duration = Duration::from_secs(9 * 60);

/// Waits until an answer of the admin address contains a text.
pub(crate) async fn shows(cluster: &Cluster, path: &str, text: &str) -> Result<()> {
    let node = cluster.nodes.values().next().context("a node")?;
    soon(async || {
        let body = get(&node.admin, &format!("/admin/{path}")).await?.body;
        ensure!(body.contains(text), "{path} lack {text:?}: {body}");
        Ok(())
    })
    .await
}

pub(crate) async fn is_calm(cluster: &Cluster) -> Result<()> {
    shows(cluster, "findings", "Nothing needs attention").await
}

pub(crate) struct Prometheus {
    address: String,
    _process: Child,
    folder: Folder,
}

impl Prometheus {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        let (address, folder) = (free_address()?, Folder::new()?);
        let config = json!({
            "global": { "scrape_interval": "15s", "evaluation_interval": "15s" },
            "rule_files": [repository().join("charts/monitoring/generated/rules.yaml")],
            "scrape_configs": [{ "job_name": "dunlin", "file_sd_configs": [{ "files": [folder.path("targets.json")] }] }],
        });
        let process = Command::new("prometheus")
            .arg("--config.file")
            .arg(folder.file("prometheus.yml", &config.to_string())?)
            .arg("--storage.tsdb.path")
            .arg(folder.path("data"))
            .args(["--web.listen-address", &address])
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .context("prometheus")?;
        let it = Self {
            address,
            _process: process,
            folder,
        };
        it.discover(cluster)?;
        soon(async || {
            ensure!(
                it.query("up == 1").await?.len() == cluster.admins().len(),
                "Prometheus lacks targets"
            );
            Ok(())
        })
        .await?;
        Ok(it)
    }

    /// A restarted process has another admin address.
    pub(crate) fn discover(&self, cluster: &Cluster) -> Result<()> {
        let targets = cluster.admins().into_iter().map(|(name, admin)| {
            let job = if cluster.nodes.contains_key(name) { "dunlin-node" } else { "dunlin-gateway" };
            json!({ "targets": [admin], "labels": { "job": job, "instance": name, "cluster": "day" } })
        });
        self.folder
            .file("targets.json", &Value::from_iter(targets).to_string())
            .map(drop)
    }

    /// Only the killed node is worth an alert.
    pub(crate) async fn check(&self, step: Step, lasted: Duration) -> Result<()> {
        let query = format!(
            r#"max by (alertname) (max_over_time(ALERTS{{alertstate="firing"}}[{}s]))"#,
            lasted.as_secs() + 1
        );
        let fired = self.query(&query).await?;
        let fired: Vec<_> = fired
            .iter()
            .filter_map(|alert| alert["metric"]["alertname"].as_str())
            .collect();
        let expected = Vec::from_iter(
            (step == Step::NodeKilled && lasted >= ALERTS_AFTER).then_some("DunlinProcessDown"),
        );
        ensure!(
            fired == expected,
            "the alerts were {fired:?}, and not {expected:?}"
        );
        Ok(())
    }

    async fn query(&self, query: &str) -> Result<Vec<Value>> {
        let mut promtool = Command::new("promtool");
        promtool.args([
            "query",
            "instant",
            "--format=json",
            &format!("http://{}", self.address),
            query,
        ]);
        let output = promtool.output().await?;
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
    }
}
