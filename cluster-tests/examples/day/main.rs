//! A day in the life of a cluster: 10,000 clients, while everything that operators do and fear
//! happens once. `make day` runs it for an hour; an argument sets another number of minutes.
//!
//! `dunlin verify` judges the publications, [`clients`] presence and webhooks, and [`operator`]
//! the dashboard and the alerts. All results go into one ledger, which is printed at the end.
#![expect(clippy::disallowed_methods, reason = "shell: drives real processes")]

mod clients;
mod installation;
mod operator;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::SETTLES;
use cluster_tests::process::{binary, older_binary};
use cluster_tests::verify::{Load, Verify};
use tokio::time::{Instant, sleep, sleep_until};

use clients::Clients;
use installation::Installation;
use operator::{Prometheus, shows};

/// By how much the memory of all processes may grow between the first webhook and the end.
const GROWTH_MAX: f64 = 1.25;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Quiet,
    Upgrade,
    Downgrade,
    Webhooks,
    NodeKilled,
    NatsRestarted,
    CertificateRenewed,
    SecretRotated,
    HotChannel,
}

/// The steps with their minutes.
const HOUR: [(Step, u32); 11] = [
    (Step::Quiet, 3),
    (Step::Upgrade, 5),
    (Step::Downgrade, 5),
    (Step::Upgrade, 5),
    (Step::Webhooks, 7),
    (Step::NodeKilled, 10),
    (Step::NatsRestarted, 5),
    (Step::CertificateRenewed, 4),
    (Step::SecretRotated, 4),
    (Step::HotChannel, 4),
    (Step::Quiet, 8),
];

struct Day {
    installation: Installation,
    prometheus: Prometheus,
    clients: Clients,
    /// The checks that have failed.
    ledger: Vec<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let minutes = std::env::args()
        .nth(1)
        .map_or(Ok(60), |text| text.parse())?;
    let minute = Duration::from_secs(minutes);
    let installation = Installation::start().await?;
    let mut judges = Vec::new();
    for (name, rate, channels, clients) in [
        ("news", 1, 1, "750"),
        ("scores", 1, 1, "750"),
        ("orders", 50, 100, "1"),
    ] {
        let arguments = [
            "--prefix",
            name,
            "--sockets",
            clients,
            "--streams",
            clients,
            "--reconnect-every",
            "20m",
        ];
        let load = Load {
            rate,
            channels,
            size: 128,
        };
        judges.push((
            name,
            Verify::start(&installation.cluster, load, &arguments).await?,
        ));
    }
    let mut day = Day {
        prometheus: Prometheus::start(&installation.cluster).await?,
        clients: Clients::start(&installation.cluster).await?,
        installation,
        ledger: Vec::new(),
    };
    let (mut end, mut settled, mut memory) = (Instant::now(), 0.0, 0.0);
    for (number, (step, minutes)) in HOUR.into_iter().enumerate() {
        let length = minute * minutes;
        end += length;
        day.run_day(number, step, length, end).await?;
        memory = day.installation.memory_mb().await?;
        if step == Step::Webhooks {
            settled = memory;
        }
    }
    if memory > settled * GROWTH_MAX {
        day.ledger.push(format!(
            "memory has grown from {settled:.0} to {memory:.0} MB"
        ));
    }
    for (name, verify) in judges {
        day.record(name, judge(verify).await);
    }
    ensure!(
        day.ledger.is_empty(),
        "broken promises:\n{}",
        day.ledger.join("\n")
    );
    println!("All promises were kept.");
    Ok(())
}

impl Day {
    async fn run_day(
        &mut self,
        number: usize,
        step: Step,
        length: Duration,
        end: Instant,
    ) -> Result<()> {
        let began = Instant::now();
        println!("{step:?}");
        // Their connections break just before the step, so the step must not make ghosts of them.
        let visited = self.clients.visit(number).await?;
        let done = self.perform(step, length).await;
        let name = format!("step {number}, {step:?}");
        self.record(&name, done);
        self.record(&name, self.clients.check(number).await);
        if self.installation.has_webhooks && step != Step::Webhooks {
            self.record(&name, self.clients.check_webhooks(&visited).await);
        }
        if self.installation.cluster.binary == binary() {
            self.record(&name, operator::is_calm(&self.installation.cluster).await);
        }
        sleep_until(end).await;
        self.record(&name, self.prometheus.check(step, began.elapsed()).await);
        Ok(())
    }

    async fn perform(&mut self, step: Step, length: Duration) -> Result<()> {
        let it = &mut self.installation;
        match step {
            Step::Quiet => Ok(()),
            Step::Upgrade => it.roll(binary().into(), &self.prometheus).await,
            Step::Downgrade => {
                it.roll(older_binary().context("OLDER_BINARY")?, &self.prometheus)
                    .await
            }
            Step::Webhooks => it.add_webhook(&self.clients.receiver.url).await,
            Step::CertificateRenewed => it.renew_certificates().await,
            Step::SecretRotated => it.rotate_secret().await,
            Step::NodeKilled => {
                let leader = it.cluster.leader().await?;
                it.cluster.kill_node(&leader).await?;
                let shown = shows(&it.cluster, "findings", &format!("{leader} failed")).await;
                sleep(length.mul_f32(0.65)).await;
                it.add(&leader).await?;
                self.prometheus.discover(&it.cluster)?;
                shown
            }
            Step::NatsRestarted => {
                it.cluster.nats.kill();
                let shown = shows(&it.cluster, "findings", "has lost NATS").await;
                it.cluster.nats.restart().await?;
                it.cluster.ready().await;
                shown
            }
            Step::HotChannel => {
                let load = Load {
                    rate: 500,
                    channels: 1,
                    size: 1_024,
                };
                let verify = Verify::start(
                    &it.cluster,
                    load,
                    &["--prefix", "goal", "--reconnect-every", "0s"],
                )
                .await?;
                let shown = shows(&it.cluster, "overview", "goal").await;
                sleep(length / 4).await;
                judge(verify).await.and(shown)
            }
        }
    }

    fn record(&mut self, name: &str, result: Result<()>) {
        if let Err(error) = result {
            println!("  FAILED: {error:#}");
            self.ledger.push(format!("{name}: {error:#}"));
        }
    }
}

async fn judge(verify: Verify) -> Result<()> {
    let verdict = verify.judge().await?;
    println!("  {}", verdict.report);
    ensure!(
        verdict.code == Some(0) && verdict.report["gaps"] == serde_json::json!({}),
        "{}",
        verdict.report
    );
    Ok(())
}

/// Repeats a check until it passes. Returns its last error if it never does.
async fn soon(mut check: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + SETTLES;
    loop {
        let result = check().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(Duration::from_millis(500)).await;
    }
}
