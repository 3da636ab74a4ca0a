//! What the trace of one user costs in a large channel.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::bar;
use cluster_tests::process::{Dev, Tool};
use cluster_tests::verify::{is_soak, times};
use proto::console::traces::LEASE;
use serde_json::json;

use crate::observation::console::{Operator, sign_in};

/// Publications per second.
const RATE: usize = 10;

/// Each turn lasts for the same number of publications. The bar applies only at full size, where the
/// polls are a small part of the work.
#[tokio::test]
async fn a_trace_of_one_subscriber_costs_little() -> Result<()> {
    let (subscribers, rounds, turn) = (times(100, 10_000), times(1, 2), times(1, 8) * RATE);
    let server = Dev::start().await?;
    let operator = Operator::at(&server.admin);
    let load = format!(
        "bench fanout --url {} --subscribers {subscribers} --rate {RATE} --seconds 120 --no-floor",
        server.url()
    );
    let bench = Tool::start(load.split(' '))?;
    let listed = operator
        .sees("channels?app=app-id", json!({ "channels": [{}] }))
        .await?;
    let mut user = sign_in(&server, "42").await?;
    user.subscribe(
        listed["channels"][0]["name"]
            .as_str()
            .context("a channel")?,
    )
    .await?;
    let (mut cpu, mut traced) = ([Duration::ZERO; 2], 0);
    for round in 0..rounds {
        // The load settles, or the previous trace ends.
        let pause_s = if round == 0 {
            1
        } else {
            LEASE.as_secs() as usize + 2
        };
        for _ in 0..pause_s * RATE {
            user.text().await?;
        }
        for is_traced in [false, true] {
            let before = server.usage()?.cpu;
            let mut trace = match is_traced {
                true => Some(operator.trace("app=app-id&user=42").await?),
                false => None,
            };
            for publication in 1..=turn {
                user.text().await?;
                if let Some(trace) = trace.as_mut().filter(|_| publication % (RATE / 2) == 0) {
                    trace.poll().await?;
                }
            }
            let used = server.usage()?.cpu - before;
            println!(
                "{subscribers} subscribers, {turn} publications, traced: {is_traced}: {used:?} of CPU"
            );
            cpu[usize::from(is_traced)] += used;
            traced += trace.map_or(0, |trace| trace.events.len());
        }
    }
    bench.kill().await?;
    assert!(
        traced >= rounds * turn / 2,
        "the traces had {traced} deliveries"
    );
    if is_soak() {
        let percent = 100.0 * (cpu[1].div_duration_f64(cpu[0]) - 1.0);
        println!("the trace costs {percent:.1}% more CPU");
        bar::at_most("percent more CPU with a trace", percent, 5.0);
    }
    Ok(())
}
