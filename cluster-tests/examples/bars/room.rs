//! A live event in one room, during which servers fail.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::bus_messages::Observer;
use cluster_tests::cluster::Cluster;
use cluster_tests::pace;
use cluster_tests::usage::Usage;
use serde_json::Value;

use crate::loads::Load;
use crate::servers::Servers;
use crate::turns::Limit::{Size, Times};
use crate::turns::Row;
use crate::variant::{Program, Shape, Variant};

pub(crate) const CONFIG: &str = include_str!("room.toml");
const ROOM: &str = "presence-event";
/// The seconds after the arrival and before the first fault, unless an event is to last longer.
const CALM_S: usize = 10;
/// The seconds after each fault.
const AFTER_FAULT_S: usize = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    DrainedGateway,
    KilledGateway,
    KilledOwner,
}

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) viewers: usize,
    arrival_s: usize,
    /// The least seconds of the event, with the arrival.
    whole_s: usize,
    /// Further arguments of `dunlin bench room`.
    rates: &'static str,
    pub(crate) faults: &'static [Fault],
}

pub(crate) fn rows(clients: Option<usize>, arrival_s: usize) -> Vec<Row> {
    use Fault::{DrainedGateway, KilledGateway, KilledOwner};
    const ABSENCE: &str = "/longest_absence_s";
    const CPU: &str = "/server_cpu_s";
    const TWO: Variant = Variant::of(Shape::Two);
    const EIGHT: Variant = Variant::of(Shape::Spread);
    let row = |name, viewers, rates, faults, variants: &[Variant]| {
        let event = Event {
            viewers: clients.unwrap_or(viewers),
            arrival_s,
            whole_s: if name == "large" { 10 * arrival_s } else { 0 },
            rates,
            faults,
        };
        let row = Row::new(name, Load::Room(event), variants).config(CONFIG);
        let wrong = ["/gaps", "/skipped", "/refused", "/behind", "/miscounted"];
        (wrong.into_iter())
            .fold(row, |row, figure| row.bar(figure, variants[0], Size(0.0)))
            .shows(&["/failed_commands", ABSENCE, CPU])
    };
    let (beside, other) = (
        [TWO, TWO.by(Program::Centrifugo)],
        TWO.by(Program::Centrifugo),
    );
    let all = &[DrainedGateway, KilledGateway, KilledOwner];
    let large = "--visits 100 --message-every 5000 --typists 1";
    vec![
        row("faults", 10_000, "", all, &[Variant::of(Shape::Four)]),
        row("beside", 10_000, "", &[KilledGateway], &beside)
            .bar(ABSENCE, TWO, Times(1.0, other))
            .bar(CPU, TWO, Times(0.5, other)),
        row(
            "large",
            100_000,
            large,
            &[KilledGateway, KilledOwner],
            &[EIGHT, EIGHT.by(Program::Centrifugo)],
        )
        .bar("/owner_requests_per_s", EIGHT, Size(200.0))
        .shows(&["/node_requests_per_s"]),
    ]
}

impl Event {
    pub(crate) async fn play(&self, servers: &mut Servers) -> Result<Value> {
        let Self {
            viewers,
            arrival_s,
            whole_s,
            rates,
            faults,
        } = *self;
        let faults_s = faults.len() * AFTER_FAULT_S;
        let seconds = (CALM_S + faults_s).max(whole_s.saturating_sub(arrival_s));
        // The faults come in the middle of a long event.
        let calm_s = CALM_S.max((seconds - faults_s) / 2);
        let urls = servers.urls().join(",");
        let mut bench = servers.tool(&format!(
            "bench room --protocol centrifugo --centrifuge-secret token-secret --channel {ROOM} \
             --viewers {viewers} --arrival {arrival_s} --seconds {seconds} --spread {urls} {rates}"
        ));
        let mut cpu_s = -servers.cpu_s()?;
        let bench = bench
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut owner_requests_per_s = None;
        pace(Duration::from_secs((arrival_s + calm_s) as u64)).await;
        for (turn, fault) in faults.iter().enumerate() {
            cpu_s += cause(*fault, servers).await?;
            let after = Duration::from_secs(AFTER_FAULT_S as u64);
            match (&servers.cluster, faults.get(turn + 1)) {
                (Some(cluster), Some(Fault::KilledOwner)) => {
                    owner_requests_per_s = Some(requests_per_s(cluster, after).await?);
                }
                _ => pace(after).await,
            }
        }
        pace(Duration::from_secs((seconds - calm_s - faults_s) as u64)).await;
        cpu_s += servers.cpu_s()?;
        let ended = bench.wait_with_output().await?;
        ensure!(
            ended.status.success(),
            "{}",
            String::from_utf8_lossy(&ended.stderr)
        );
        let mut report: Value = serde_json::from_slice(&ended.stdout).context("the report")?;
        let counted = report["counted"].as_u64().context("a count")?;
        report["miscounted"] = counted.abs_diff(viewers as u64).into();
        report["server_cpu_s"] = cpu_s.into();
        if let Some([of_room, all]) = owner_requests_per_s {
            report["owner_requests_per_s"] = of_room.into();
            report["node_requests_per_s"] = all.into();
        }
        Ok(report)
    }
}

/// Returns the CPU time that the process had used when the fault began.
async fn cause(fault: Fault, servers: &mut Servers) -> Result<f64> {
    let cpu_s = |pid| anyhow::Ok(Usage::of(pid)?.cpu.as_secs_f64());
    let Some(cluster) = &mut servers.cluster else {
        // Its channels have no owner.
        if fault == Fault::KilledOwner {
            return Ok(0.0);
        }
        ensure!(
            fault == Fault::KilledGateway,
            "Centrifugo can only be killed"
        );
        return cpu_s(servers.centrifugos.pop().context("no Centrifugo")?.pid);
    };
    if fault == Fault::KilledOwner {
        let owner = owner(cluster).await?;
        let used = cpu_s(cluster.node(&owner).pid())?;
        return cluster.kill_node(&owner).await.map(|()| used);
    }
    let (_, mut gateway) = cluster.gateways.pop_last().context("no gateway")?;
    let used = cpu_s(gateway.pid())?;
    if fault == Fault::DrainedGateway {
        gateway.signal(rustix::process::Signal::TERM)?;
        gateway
            .ended_within(Duration::from_secs(AFTER_FAULT_S as u64))
            .await?;
    } else {
        gateway.kill().await?;
    }
    Ok(used)
}

async fn owner(cluster: &Cluster) -> Result<String> {
    let inspect = || Cluster::inspect_channel(&cluster.node("n1").admin, ROOM);
    let mut shown = inspect().await;
    // While the clients of a killed gateway return, the cores are too busy for a prompt answer.
    for _ in 0..5 {
        if shown.is_err() {
            shown = inspect().await;
        }
    }
    let shown = shown?;
    Ok(shown["owner"]["id"].as_str().context("an owner")?.into())
}

/// The requests that the room's owner receives about the room, and about all channels. Most others
/// are for the channels of users, of which each node has its share.
async fn requests_per_s(cluster: &Cluster, time: Duration) -> Result<[f64; 2]> {
    let observer = Observer::start(cluster, &[&owner(cluster).await?]).await?;
    pace(time).await;
    let all = observer.requests().await?;
    let mut kinds = BTreeMap::<String, usize>::new();
    for text in all
        .iter()
        .map(|it| format!("{it:?}"))
        .filter(|it| it.contains(ROOM))
    {
        // The kind of a query follows that word.
        let words = text.split(|c: char| !c.is_alphabetic());
        let names = words.filter(|it| it.starts_with(char::is_uppercase));
        let kind = names
            .take(if text.starts_with("Query") { 4 } else { 1 })
            .collect();
        *kinds.entry(kind).or_default() += 1;
    }
    println!("  the owner's requests about the room in {time:?}: {kinds:?}");
    Ok([kinds.values().sum(), all.len()].map(|count| count as f64 / time.as_secs_f64()))
}
