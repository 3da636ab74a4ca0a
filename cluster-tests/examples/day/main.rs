//! A day in the life of a cluster: 10,000 clients, while everything that operators do and fear
//! happens once. `make day` runs it for an hour.
//!
//! ```text
//! day [--minutes N] [--clients N] [STEP]...
//! ```
//!
//! `--minutes` is the length of the whole day, of which each step keeps its share; with 0, no step
//! pauses. A day without the step `upgrade` begins with this version, and needs no `OLDER_BINARY`.
//!
//! [`plan`] lists the steps, which are [`changes`] and [`faults`]. `dunlin verify` judges the
//! publications, [`clients`] presence and webhooks, and [`operator`] and the referee judge status
//! and the alerts. All failures go into one [`ledger`], which is printed at the end.
#![expect(clippy::disallowed_methods, reason = "shell: drives real processes")]

mod changes;
mod clients;
mod faults;
mod installation;
mod ledger;
mod operator;
mod plan;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use cluster_tests::process::{binary, older_binary};
use cluster_tests::referee;
use cluster_tests::verify::{Load, Verify};
use tokio::time::{Instant, sleep, sleep_until};

use clients::Clients;
use installation::Installation;
use ledger::{Ledger, catch_panic};
use operator::{Aftereffects, Prometheus, is_healthy};
use plan::{Plan, Step};

/// By how much the memory of all processes may grow between the last step that adds clients or
/// processes, and the quiet end of the day.
const GROWTH_MAX: f64 = 1.25;
/// Longest wait for a check to pass. Status counts refused requests for a minute.
const CHECK_TIMEOUT: Duration = Duration::from_secs(90);

struct Day {
    installation: Installation,
    prometheus: Prometheus,
    clients: Clients,
    /// The runs of `dunlin verify` that last until the end, with the prefixes of their channels.
    judges: Vec<(&'static str, Verify)>,
    /// The clients of one protocol in a large channel, for each of the six addresses.
    crowd: usize,
    killed_node: Option<String>,
    aftereffects: Aftereffects,
    ledger: Ledger,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let plan = Plan::parse(std::env::args().skip(1))?;
    let mut day = Day::start(&plan).await?;
    let began = Instant::now();
    let (mut end, mut settled, mut memory) = (began, None, None);
    for (number, &(step, length)) in plan.steps.iter().enumerate() {
        let second = began.elapsed().as_secs();
        day.ledger
            .begin(format!("{:02}:{:02} {step:?}", second / 60, second % 60));
        end += length;
        day.run_step(number, step, length, end).await;
        memory = day.ledger.record(day.installation.memory_mb().await);
        if matches!(
            step,
            Step::Webhooks | Step::Centrifuge | Step::Tokens | Step::GatewaysAdded
        ) {
            settled = memory;
        }
    }
    day.ledger.begin("The end".into());
    if let Some((settled, memory)) = settled.zip(memory).filter(|_| plan.has(Step::Quiet)) {
        day.ledger.record(check_growth(settled, memory));
    }
    for (name, verify) in std::mem::take(&mut day.judges) {
        day.ledger.record(judge(name, verify).await);
    }
    day.close_part();
    day.ledger.verdict()?;
    println!("All promises were kept.");
    Ok(())
}

impl Day {
    async fn start(plan: &Plan) -> Result<Self> {
        let first = if plan.has(Step::Upgrade) {
            older()?
        } else {
            binary().into()
        };
        println!("The day begins with {}.", first.display());
        let installation = Installation::start(first).await?;
        // Five crowds at six addresses are 90% of the clients.
        let crowd = plan.clients * 3 / 100;
        let mut day = Self {
            prometheus: Prometheus::start(&installation.cluster).await?,
            clients: Clients::start(&installation.cluster, plan.clients / 30).await?,
            installation,
            judges: Vec::new(),
            crowd,
            killed_node: None,
            aftereffects: Aftereffects::default(),
            ledger: Ledger::default(),
        };
        let crowds = format!("--sockets={crowd} --streams={crowd}");
        day.add_judge("news", load(1, 1), &crowds).await?;
        day.add_judge("scores", load(1, 1), &crowds).await?;
        day.add_judge("orders", load(50, 100), "--sockets=1 --streams=1")
            .await?;
        Ok(day)
    }

    async fn add_judge(&mut self, prefix: &'static str, load: Load, clients: &str) -> Result<()> {
        let arguments = format!("--prefix={prefix} --reconnect-every=20m {clients}");
        let verify = self.installation.verify(load, &arguments).await?;
        self.judges.push((prefix, verify));
        Ok(())
    }

    async fn run_step(&mut self, number: usize, step: Step, length: Duration, end: Instant) {
        let (began, had_webhooks) = (Instant::now(), self.installation.has_webhooks);
        // Their connections break just before the step, so the step must not make ghosts of them.
        let visitors = self.ledger.record(self.clients.visit(number).await);
        let performed = catch_panic(self.perform(step, length)).await;
        self.ledger.record(performed);
        let ended = catch_panic(self.end_faults()).await;
        self.ledger.record(ended);

        let (ledger, installation) = (&mut self.ledger, &self.installation);
        ledger.record(self.clients.check(number).await);
        if let Some(visitors) = visitors.filter(|_| had_webhooks) {
            ledger.record(self.clients.check_webhooks(&visitors).await);
        }
        if installation.cluster.binary == binary() {
            ledger.record(is_healthy(&installation.cluster, &self.aftereffects).await);
        }
        println!("  checked after {} s", began.elapsed().as_secs());
        sleep_until(end).await;
        ledger.record(self.prometheus.check(began, &self.aftereffects).await);
        for (name, verify) in self.judges.extract_if(.., |(_, verify)| verify.has_ended()) {
            ledger.record(judge(name, verify).await);
        }
        if let Some(clients) =
            ledger.record(installation.at_gateways("dunlin_connected_clients").await)
        {
            println!("  {} clients: {clients:?}", clients.values().sum::<u64>());
        }
        self.close_part();
    }

    async fn perform(&mut self, step: Step, length: Duration) -> Result<()> {
        match step {
            Step::Quiet => Ok(()),
            Step::Upgrade => self.roll(binary().into()).await,
            Step::Downgrade => self.roll(older()?).await,
            Step::UpgradeFinished => self.finish_upgrade().await,
            Step::Webhooks => {
                self.installation
                    .add_webhook(&self.clients.receiver.url)
                    .await
            }
            Step::Centrifuge => self.add_centrifuge_clients().await,
            Step::Tokens => self.add_tokens().await,
            Step::GatewaysAdded => self.add_gateways().await,
            Step::TlsRenewed => self.renew_tls().await,
            Step::NodeKilled => self.kill_leader(length.mul_f32(0.65)).await,
            Step::Flood => self.flood().await,
            Step::SlowDisk => self.slow_disk(length / 4).await,
            Step::NatsRestarted => self.restart_nats().await,
            Step::CertificateRenewed => self.installation.renew_certificates().await,
            Step::SecretRotated => self.installation.rotate_secret().await,
            Step::HotChannel => self.hot_channel(length / 3).await,
            Step::ZoneLost => self.lose_zone(length / 4).await,
        }
    }

    /// Repairs what a step has broken, also if the step has failed halfway.
    async fn end_faults(&mut self) -> Result<()> {
        self.installation.disk.heal();
        self.installation.start_missing().await?;
        let cluster = &self.installation.cluster;
        self.prometheus.discover(cluster)?;
        cluster.ready().await;
        if cluster.binary == binary() {
            referee::is_served_again().await?;
        }
        Ok(())
    }

    /// Records what was found in the background, and keeps the logs if anything has failed.
    fn close_part(&mut self) {
        self.ledger.record(self.clients.take_false_webhooks());
        self.ledger
            .record(referee::take_breach().map_or(Ok(()), |breach| Err(anyhow!(breach))));
        if self.ledger.verdict().is_err()
            && let Some(folder) = self.ledger.record(self.installation.keep_logs())
        {
            println!("  logs: {}", folder.display());
        }
    }
}

fn older() -> Result<PathBuf> {
    older_binary().context("set OLDER_BINARY, or run `make day`")
}

/// A load of small publications.
fn load(rate: u32, channels: u32) -> Load {
    Load {
        rate,
        channels,
        size: 128,
    }
}

fn check_growth(settled_mb: f64, last_mb: f64) -> Result<()> {
    let change = format!("memory went from {settled_mb:.0} to {last_mb:.0} MB");
    ensure!(last_mb <= settled_mb * GROWTH_MAX, change);
    println!("  {change}");
    Ok(())
}

async fn judge(name: &'static str, verify: Verify) -> Result<()> {
    let verdict = verify.judge().await.context(name)?;
    let report = &verdict.report;
    ensure!(
        verdict.code == Some(0) && report["gaps"] == serde_json::json!({}),
        "{name}: {report}"
    );
    println!("  {name}: {report}");
    Ok(())
}

/// Repeats a check until it passes. Returns its last error if it never does.
async fn soon<T>(check: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    within(CHECK_TIMEOUT, check).await
}

async fn within<T>(timeout: Duration, mut check: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let result = check().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(Duration::from_millis(500)).await;
    }
}
