//! A cluster of real processes, whose settings and overlapping faults are drawn from `SEED`.
//! `make chaos` runs new seeds.
//!
//! `dunlin verify` judges each namespace. A gap is allowed only if a round destroys one copy and harms
//! a second node. Each connection of Mastodon must receive consecutive events, or be closed. Its gaps
//! are errors only in a round whose single fault is a planned stop.
#![expect(clippy::disallowed_methods, reason = "shell: reads the seed")]

mod plan;
mod timelines;

use std::fmt::Write;

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::lasts;
use cluster_tests::nats::Folder;
use cluster_tests::verify::{Load, Verdict, Verify};
use futures_util::future::try_join_all;
use rustix::process::Signal;
use tokio::process::Command;
use tokio::sync::Mutex;

use crate::protocols::mastodon::Instance;
use plan::{Fault, Plan, Target, Window};
use timelines::Timelines;

/// It has a durable namespace and another one, Mastodon, a quick restart beside a stop, and a kill of
/// all nodes.
const SEED: u64 = 11;
const LOAD: Load = Load {
    rate: 40,
    channels: 16,
    size: 128,
};
/// The prefixes of the channels of [`Plan::namespaces`].
const PREFIXES: [&str; 2] = ["first", "second"];
const APP: &str = r#"
[[apps]]
id = "app-id"
key = "app-key"
secret = "app-secret"
centrifuge.tokens.secret = "token-secret"
centrifuge.namespaces = [{ name = "*", allow_subscribe_for_client = true, allow_subscribe_for_anonymous = true }]
"#;
/// No client sends such events, but the nodes keep a log for them.
const WEBHOOK: &str = r#"webhooks = [{ url = "http://127.0.0.1:1/", events = ["client_event"] }]"#;

struct Run {
    plan: Plan,
    /// The faults of a round take turns to change it.
    cluster: Mutex<Cluster>,
    urls: Vec<String>,
    /// With the addresses of its gateways.
    mastodon: Option<(Instance, Vec<String>)>,
    files: Folder,
}

#[tokio::test]
async fn drawn_faults_cost_only_channels_that_lose_all_copies() -> Result<()> {
    let seed = std::env::var("SEED").map_or(Ok(SEED), |seed| seed.parse())?;
    println!("again: make chaos SEED={seed}");
    let run = Run::start(Plan::draw(seed)).await?;
    assert!(seed != SEED || run.mastodon.is_some());
    for (number, round) in run.plan.rounds.iter().enumerate() {
        let judges = PREFIXES.map(|prefix| run.verify(prefix, number));
        let judges = try_join_all(judges).await?;
        let timelines = match &run.mastodon {
            Some((instance, gateways)) => Some(Timelines::start(instance, gateways, number).await?),
            None => None,
        };
        round
            .iter()
            .for_each(|window| println!("round {number}: {window:?}"));
        try_join_all(round.iter().map(|window| run.strike(*window))).await?;
        run.heal().await;
        if let Some(timelines) = timelines {
            // A panic keeps the logs of the processes.
            let ledger = timelines.judge().await.expect("the timelines are kept");
            println!("Mastodon: {ledger:?}");
            assert!(ledger.gaps == 0 || plan::may_interrupt_timelines(round));
        }
        let verdicts = try_join_all(judges.into_iter().map(Verify::judge)).await?;
        for (namespace, verdict) in run.plan.namespaces.into_iter().zip(verdicts) {
            let may_lose = run.plan.may_lose(round, namespace);
            println!("{namespace:?}, may lose: {may_lose}, {}", verdict.report);
            judge(&verdict, may_lose);
        }
    }
    Ok(())
}

fn judge(verdict: &Verdict, may_lose: bool) {
    assert!(verdict.figure("accepted") > 0, "{:#}", verdict.report);
    verdict.is_kept();
    if !may_lose {
        verdict.has_no_gaps();
    }
}

impl Run {
    async fn start(plan: Plan) -> Result<Self> {
        let mut shared = format!("workers = {}\n", plan.workers);
        for (prefix, namespace) in PREFIXES.into_iter().zip(plan.namespaces) {
            let ack = if namespace.is_durable {
                "disk"
            } else {
                "standby"
            };
            let standby = if namespace.requires_standby {
                "require"
            } else {
                "prefer"
            };
            writeln!(
                shared,
                "[[namespaces]]\nmatch = '{prefix}*'\nack = '{ack}'\nstandby = '{standby}'"
            )?;
        }
        println!(
            "{:?}, with a witness: {}, {:?}, with a webhook: {}\n{shared}",
            plan.nodes, plan.has_witness, plan.gateways, plan.has_webhook
        );
        let files = Folder::new()?;
        files.file("node.toml", &shared)?;
        let webhook = if plan.has_webhook { WEBHOOK } else { "" };
        files.file("gateway.toml", &[&shared, APP, webhook].concat())?;
        let mut cluster = Cluster::empty(plan.nodes).await?;
        let mut places = |names: &[&str]| -> Result<Vec<_>> {
            names.iter().map(|name| cluster.keep_place(name)).collect()
        };
        let run = Self {
            urls: places(plan.gateways)?
                .iter()
                .map(|address| format!("http://{address}"))
                .collect(),
            mastodon: match plan.mastodon_gateways {
                [] => None,
                names => Some((Instance::start().await?, places(names)?)),
            },
            plan,
            cluster: Mutex::new(cluster),
            files,
        };
        for name in run.plan.nodes {
            run.add_node(name).await?;
        }
        for name in run.plan.gateways.iter().chain(run.plan.mastodon_gateways) {
            run.add_gateway(name).await?;
        }
        run.heal().await;
        Ok(run)
    }

    async fn heal(&self) {
        let cluster = self.cluster.lock().await;
        cluster.ready().await;
        cluster.protected().await;
    }

    async fn verify(&self, prefix: &str, round: usize) -> Result<Verify> {
        let prefix = format!("--prefix={prefix}-{round}");
        let arguments = [
            &prefix,
            "--sockets=1",
            "--streams=1",
            "--centrifuge=2",
            "--centrifuge-secret=token-secret",
        ];
        Verify::start_at(&self.urls, LOAD, &arguments).await
    }

    fn with_mastodon(&self, command: Command) -> Command {
        match &self.mastodon {
            Some((instance, _)) => instance.configure(command),
            None => command,
        }
    }

    async fn add_node(&self, name: &str) -> Result<()> {
        let mut cluster = self.cluster.lock().await;
        let mut command = cluster.node_command(name, &[]).await?;
        command.arg("--config").arg(self.files.path("node.toml"));
        if self.plan.has_witness && self.plan.nodes.last() == Some(&name) {
            command.arg("--witness");
        }
        cluster.add_node_by(name, self.with_mastodon(command)).await
    }

    async fn add_gateway(&self, name: &str) -> Result<()> {
        let mut cluster = self.cluster.lock().await;
        let mut command = cluster.gateway_without_apps(name);
        command.args(["--drain-window-s", "1", "--config"]);
        if self.plan.mastodon_gateways.contains(&name) {
            command.arg(self.files.path("node.toml"));
            command = self.with_mastodon(command);
        } else {
            command.arg(self.files.path("gateway.toml"));
        }
        cluster.add_gateway_by(name, command).await
    }

    /// Returns when the fault has ended.
    async fn strike(&self, window: Window) -> Result<()> {
        lasts(window.after).await;
        match (window.target, window.fault) {
            (target, Fault::Pause) => {
                self.pause(target, true).await?;
                lasts(window.lasts).await;
                self.pause(target, false).await
            }
            (Target::Node(name), fault) => {
                let mut node = self
                    .cluster
                    .lock()
                    .await
                    .nodes
                    .remove(name)
                    .context("it runs")?;
                match fault {
                    Fault::Stop => node.terminate_despite_its_vote().await?,
                    _ => node.kill().await?,
                };
                if fault == Fault::LostDisk {
                    std::fs::remove_dir_all(self.cluster.lock().await.data(name))?;
                }
                lasts(window.lasts).await;
                self.add_node(name).await
            }
            (Target::Gateway(name), fault) => {
                let mut gateway = self
                    .cluster
                    .lock()
                    .await
                    .gateways
                    .remove(name)
                    .context("it runs")?;
                match fault {
                    Fault::Stop => gateway.terminate().await?,
                    _ => gateway.kill().await?,
                };
                lasts(window.lasts).await;
                self.add_gateway(name).await
            }
            (Target::Nats, _) => {
                self.cluster.lock().await.nats.kill();
                lasts(window.lasts).await;
                self.cluster.lock().await.nats.restart().await
            }
        }
    }

    async fn pause(&self, target: Target, is_paused: bool) -> Result<()> {
        let cluster = self.cluster.lock().await;
        let signal = if is_paused {
            Signal::STOP
        } else {
            Signal::CONT
        };
        match target {
            Target::Node(name) => cluster.node(name).signal(signal),
            Target::Gateway(name) => cluster.gateway(name).signal(signal),
            Target::Nats if is_paused => cluster.nats.pause(),
            Target::Nats => cluster.nats.resume(),
        }
    }
}
