//! What an operator sees: `dunlin status`, the dashboard, and the alerts of a real Prometheus.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::client::get;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::{CommandOutput, run};
use cluster_tests::repository;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::soon;

/// What status and the alerts rightly report for some time after a fault has ended.
#[derive(Default)]
pub(crate) struct Aftereffects {
    /// The end of that time, by the name of an alert or by words of status.
    ends: BTreeMap<&'static str, Instant>,
}

impl Aftereffects {
    pub(crate) fn allow(&mut self, text: &'static str, minutes: u64) {
        self.ends
            .insert(text, Instant::now() + Duration::from_secs(60 * minutes));
    }

    fn explain(&self, report: &Value, at: Instant) -> bool {
        let report = report.to_string();
        self.ends
            .iter()
            .any(|(text, end)| at < *end && report.contains(text))
    }
}

/// Runs a tool with the admin address of a node. Spaces separate the arguments.
pub(crate) async fn tool(cluster: &Cluster, arguments: &str) -> Result<CommandOutput> {
    let node = cluster.nodes.values().next().context("a node")?;
    run(arguments.split(' ').chain(["--admin", &node.admin])).await
}

/// Checks that `dunlin status` contains all texts, and prints the lines with them.
pub(crate) async fn status_has(cluster: &Cluster, texts: &[&str]) -> Result<CommandOutput> {
    let status = tool(cluster, "status").await?;
    let line_with = |text: &&str| status.stdout.lines().find(|line| line.contains(text));
    let lines: Option<Vec<_>> = texts.iter().map(line_with).collect();
    let mut lines = lines.with_context(|| {
        format!(
            "status lacks {texts:?}:\n{}{}",
            status.stdout, status.stderr
        )
    })?;
    lines.dedup();
    for line in lines {
        println!("  status: {}", line.trim());
    }
    Ok(status)
}

/// Waits until `dunlin status` contains all texts.
pub(crate) async fn status_says(cluster: &Cluster, texts: &[&str]) -> Result<CommandOutput> {
    soon(async || status_has(cluster, texts).await).await
}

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

/// Waits until `dunlin status` reports nothing but aftereffects.
pub(crate) async fn is_healthy(cluster: &Cluster, aftereffects: &Aftereffects) -> Result<()> {
    soon(async || {
        let ended = tool(cluster, "status --json").await?;
        let status: Value = serde_json::from_str(&ended.stdout).context(ended.stderr)?;
        let is_explained = |report| aftereffects.explain(report, Instant::now());
        for condition in status["conditions"].as_array().context("conditions")? {
            ensure!(
                is_explained(&condition["summary"]),
                "status has {condition}"
            );
        }
        let mut has_aftereffect = false;
        for answer in status["answers"].as_array().context("answers")? {
            if answer["state"] != "good" {
                has_aftereffect = answer["say"] == "Possibly" && is_explained(&answer["why"]);
                ensure!(has_aftereffect, "status answers {answer}");
            }
        }
        let headline = status["headline"].as_str().context("a headline")?;
        ensure!(
            has_aftereffect || headline == "Nothing needs attention.",
            "status says: {headline}"
        );
        println!("  status afterwards: {headline}");
        Ok(())
    })
    .await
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

    /// Checks that all alerts since this time were aftereffects.
    pub(crate) async fn check(&self, since: Instant, aftereffects: &Aftereffects) -> Result<()> {
        let seconds = since.elapsed().as_secs() + 1;
        let query = format!(r#"max_over_time(ALERTS{{alertstate="firing"}}[{seconds}s])"#);
        let mut unexpected = Vec::new();
        for alert in self.query(&query).await? {
            let labels = &alert["metric"];
            if aftereffects.explain(&labels["alertname"], since) {
                println!("  expected alert: {labels}");
            } else {
                unexpected.push(labels.to_string());
            }
        }
        ensure!(unexpected.is_empty(), "alerts: {}", unexpected.join(", "));
        Ok(())
    }

    /// Waits until an alert fires.
    pub(crate) async fn fires(&self, alert: &str) -> Result<()> {
        let query = format!(r#"ALERTS{{alertstate="firing", alertname="{alert}"}}"#);
        soon(async || {
            ensure!(
                !self.query(&query).await?.is_empty(),
                "{alert} does not fire"
            );
            Ok(())
        })
        .await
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
