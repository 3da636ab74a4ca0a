//! The highest rate of single publications that keeps a latency, beside Centrifugo.

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::loads::{self, Load};
use crate::rows::{CENTRIFUGE, DELIVERIES, P99};
use crate::servers::Servers;
use crate::small_channels::{PEER, PER_PUBLICATION};
use crate::turns::Limit::LeastTimes;
use crate::turns::Row;
use crate::variant::Program::Centrifugo;
use crate::variant::{CLUSTER, SERVER, Shape, Variant};

pub(crate) const HIGHEST: &str = "/rate";
const P99_MAX_US: f64 = 50_000.0;
const WARM_UP_S: usize = 5;
/// Each rung of the ladder is this factor of the one above.
const STEP: f64 = 0.93;
const RUNGS_MAX: i32 = 30;

const CENTRIFUGO: &str = "--protocol=centrifugo";
const PUSHER: &str = "--protocol=pusher";

pub(crate) fn rows(seconds: usize) -> Vec<Row> {
    let (own, peer) = (CLUSTER.with(CENTRIFUGO), PEER.with(CENTRIFUGO));
    let row = |name, variants: &[Variant]| {
        Row::new(name, Load::HighestRate(seconds), variants)
            .config(CENTRIFUGE)
            .shows(&[HIGHEST, PER_PUBLICATION])
    };
    let single = [SERVER, Variant::of(Shape::Durable), SERVER.by(Centrifugo)];
    let cpu = |name, arguments: &str| {
        let load = format!("many --followers 1 {arguments} --seconds {seconds}");
        Row::bench(name, load, &[own, own.durable(), peer])
            .config(CENTRIFUGE)
            .shows(&[PER_PUBLICATION])
    };
    vec![
        row(
            "cluster",
            &[
                own,
                own.durable(),
                peer,
                own.with(PUSHER),
                own.with(PUSHER).durable(),
            ],
        )
        .bar(HIGHEST, own, LeastTimes(1.6, peer))
        .bar(HIGHEST, own.durable(), LeastTimes(1.0, peer)),
        row("server", &single.map(|variant| variant.with(CENTRIFUGO))),
        cpu("one", "--random --no-floor"),
        cpu("in-flight", "--in-flight 256"),
        cpu("ordered-batch", "--in-flight 1 --batch 100 --in-order"),
    ]
}

/// Returns the report of the first rate that holds, on a ladder down from what the servers take at all.
pub(crate) async fn highest(servers: &Servers, seconds: usize) -> Result<Value> {
    let figure = |report: &Value, name: &str| {
        let value = report.pointer(name).and_then(Value::as_f64);
        value.with_context(|| format!("no {name} in {report}"))
    };
    let warm_up = format!("many --followers 1 --in-flight 256 --seconds {WARM_UP_S}");
    let saturated = figure(&loads::bench(servers, &warm_up).await?, DELIVERIES)?;
    for rung in -1..RUNGS_MAX {
        let rate = ((saturated * STEP.powi(rung)) as u32).clamp(1, 100_000);
        let load = format!(
            "many --followers 1 --rate {rate} --random --open-loop --no-floor --seconds {seconds}"
        );
        let report = loads::bench(servers, &load).await?;
        let p99 = figure(&report, P99)?;
        eprintln!("    {rate}/s: p99 {:.0} ms", p99 / 1_000.0);
        if p99 < P99_MAX_US {
            return Ok(report);
        }
    }
    bail!("no rate keeps the latency, of {saturated:.0} a second at most")
}
