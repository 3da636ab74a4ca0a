//! Compares the CPU time of two builds in one cluster. Separate runs drift by 20%, but here the drift
//! hits both builds at once.
//!
//! The builds swap places once in each run. The result resolves about 3% for processes that are busy.
//! It does not show a saving that both nodes share, such as fewer messages between them.

use std::fs;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::loads::{Load, bench_between};
use crate::rows::CENTRIFUGE;
use crate::servers::Servers;
use crate::turns::Limit::Most;
use crate::turns::Row;
use crate::variant::{Shape, Variant};

const NODE: &str = "/node_cpu_to_older";
const GATEWAY: &str = "/gateway_cpu_to_older";
/// What the comparison resolves.
const WORSE_MAX: f64 = 1.03;

pub(crate) fn rows(seconds: usize) -> Vec<Row> {
    const PAIR: Variant = Variant::of(Shape::Pair).with("--protocol=centrifugo");
    let row = |name, arguments: &str, variant| {
        let load = format!("{arguments} --seconds {seconds}");
        Row::new(name, Load::Paired(load), &[variant])
            .config(CENTRIFUGE)
            .bar(NODE, variant, Most(WORSE_MAX))
            .bar(GATEWAY, variant, Most(WORSE_MAX))
    };
    let paced = "many --channels 400 --followers 1 --rate 500 --random --no-floor";
    // The rate is fixed, or the faster build would get more of the load.
    let busy = "many --channels 400 --followers 1 --rate 3000 --random --open-loop --no-floor";
    vec![
        row("one", paced, PAIR),
        row("durable", paced, PAIR.durable()),
        row("busy", busy, PAIR),
        row("durable-busy", busy, PAIR.durable()),
        row("pusher", busy, PAIR.with("--protocol=pusher")),
        row("churn", "churn", PAIR),
        row(
            "ten",
            "many --channels 100 --followers 10 --rate 500 --random --no-floor",
            PAIR,
        ),
    ]
}

/// Runs a load twice. In between the builds swap places, because only one node leads.
pub(crate) async fn measure(servers: &mut Servers, arguments: &str) -> Result<Value> {
    let first = first_to_second(servers, arguments).await?;
    let swapped = servers.variant.by(servers.variant.program.other());
    servers.cluster = None;
    *servers = Servers::start(swapped, servers.config).await?;
    let second = first_to_second(servers, arguments).await?;
    let [node, gateway] = [0, 1].map(|role| (first[role] / second[role]).sqrt());
    Ok(json!({ &NODE[1..]: node, &GATEWAY[1..]: gateway }))
}

/// The CPU time of the first node and the first gateway, as factors of that of the second ones.
async fn first_to_second(servers: &Servers, arguments: &str) -> Result<[f64; 2]> {
    let cluster = servers.cluster.as_ref().context("no cluster")?;
    let nodes = cluster.nodes.values().map(|node| node.pid());
    let pids = Vec::from_iter(nodes.chain(servers.gateways().map(|gateway| gateway.pid())));
    let read = || Result::<Vec<_>>::from_iter(pids.iter().map(|pid| cpu_ns(*pid)));
    let before = read()?;
    // Each gateway serves the publishers of one load and the subscribers of the other.
    let (at_second, at_first) = tokio::try_join!(
        bench_between(servers, arguments, [0, 1]),
        bench_between(servers, arguments, [1, 0])
    )?;
    let after = read()?;
    let used = |place: usize| after[place] - before[place];
    // Only `churn` runs as fast as it can.
    let [first, second] =
        [at_first, at_second].map(|report| report["subscriptions"].as_f64().unwrap_or(1.0));
    Ok([used(0) / used(1), used(2) / used(3) * second / first])
}

/// Unlike the usual figure of a process, that of the scheduler does not grow in steps of 10 ms.
fn cpu_ns(pid: u32) -> Result<f64> {
    let mut sum = 0.0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread can end meanwhile.
        if let Ok(line) = fs::read_to_string(thread?.path().join("schedstat")) {
            sum += line.split(' ').next().unwrap_or_default().parse::<f64>()?;
        }
    }
    Ok(sum)
}
