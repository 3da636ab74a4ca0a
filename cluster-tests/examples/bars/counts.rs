//! Counts that do not depend on the speed of the machine: system calls, and indirect calls in the program.

use std::collections::HashSet;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::loads::{self, Load};
use crate::rows::CENTRIFUGE;
use crate::servers::Servers;
use crate::turns::Limit::Size;
use crate::turns::Row;
use crate::variant::{CLUSTER, DEV};

const EACH: &str = "/calls_each";
const INDIRECT: &str = "/indirect_calls";

const ONE_IN_FLIGHT: &str =
    "many --channels 100 --followers 1 --in-flight 1 --seconds 5 --protocol=centrifugo";
const CHURN: &str = "churn --seconds 5 --protocol=centrifugo";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Count {
    IndirectCalls,
    SendmsgOfNodes,
    RecvfromOfGateways,
}

pub(crate) fn rows() -> Vec<Row> {
    let row = |name, count, figure, variant, most| {
        Row::new(name, Load::Count(count), &[variant])
            .config(CENTRIFUGE)
            .bar(figure, variant, Size(most))
    };
    vec![
        row("indirect", Count::IndirectCalls, INDIRECT, DEV, 30_000.0),
        row(
            "echoes",
            Count::SendmsgOfNodes,
            EACH,
            CLUSTER.durable(),
            2.6,
        ),
        row("reads", Count::RecvfromOfGateways, EACH, CLUSTER, 2.4),
    ]
}

impl Count {
    pub(crate) async fn take(self, servers: &Servers) -> Result<Value> {
        let (calls, mut report, operations) = match self {
            Self::IndirectCalls => {
                return indirect_calls(&servers.variant.program.path().context("no program")?)
                    .await;
            }
            // Each call sends one datagram. A tracer would slow the load, and so give more weight to the beats.
            Self::SendmsgOfNodes => {
                let before = loads::datagrams()?;
                let report = loads::bench(servers, ONE_IN_FLIGHT).await?;
                (loads::datagrams()? - before, report, "deliveries")
            }
            Self::RecvfromOfGateways => {
                let (calls, report) = trace_gateways(servers, "recvfrom", CHURN).await?;
                (calls, report, "subscriptions")
            }
        };
        let operations = report[operations].as_f64().context("no operations")?;
        report[&EACH[1..]] = (calls / operations).into();
        Ok(report)
    }
}

/// How often the gateways make a system call during a load, and its report.
async fn trace_gateways(servers: &Servers, call: &str, load: &str) -> Result<(f64, Value)> {
    let summary = servers.folder.path("calls");
    let mut strace = Command::new("strace");
    strace
        .args(["-f", "-c", "-U", "calls,name", "-e", call, "-o"])
        .arg(&summary);
    strace.args(
        servers
            .gateways()
            .map(|it| format!("--attach={}", it.pid())),
    );
    let strace = strace.stderr(Stdio::piped()).kill_on_drop(true).spawn();
    let mut strace = strace.context("could not start strace")?;
    let mut notes = BufReader::new(strace.stderr.take().context("no stderr")?).lines();
    for _ in servers.gateways() {
        let note = notes.next_line().await?.unwrap_or_default();
        ensure!(note.contains(" attached"), "strace has failed: {note}");
    }
    let report = loads::bench(servers, load).await?;
    let pid = strace.id().and_then(|pid| Pid::from_raw(pid as i32));
    kill_process(pid.context("strace has ended")?, Signal::INT)?;
    strace.wait().await?;
    let summary = std::fs::read_to_string(summary)?;
    let calls = summary.lines().find_map(|line| line.strip_suffix(call));
    Ok((calls.context("no such call")?.trim().parse()?, report))
}

/// The calls and jumps of a program for x86-64 that reach its own functions through the global offset table.
/// Fails if that table can be written after the start.
async fn indirect_calls(program: &Path) -> Result<Value> {
    let output = async |tool: &str, arguments: &[&str]| {
        let ended = Command::new(tool)
            .args(arguments)
            .arg(program)
            .output()
            .await;
        let ended = ended.with_context(|| format!("could not start {tool}"))?;
        ensure!(ended.status.success(), "{tool} has failed");
        Ok(String::from_utf8(ended.stdout)?)
    };
    let headers = output(
        "readelf",
        &["--wide", "--dynamic", "--segments", "--relocs"],
    )
    .await?;
    ensure!(
        headers.contains("R_X86_64_"),
        "only a program for x86-64 can be counted"
    );
    ensure!(
        headers.contains("BIND_NOW"),
        "the program binds its symbols late"
    );
    ensure!(
        is_table_read_only(&headers),
        "the global offset table stays writable"
    );
    let own = headers
        .lines()
        .filter(|line| line.contains("R_X86_64_RELATIVE"));
    let own = HashSet::<&str>::from_iter(
        own.filter_map(|line| line.trim_start_matches('0').split(' ').next()),
    );
    let code = output("objdump", &["--disassemble", "--no-show-raw-insn"]).await?;
    let indirect = code
        .lines()
        .filter(|line| line.contains(" *0x") && line.contains("(%rip)"));
    let slots = indirect.filter_map(|line| {
        line.split_once("# ")?
            .1
            .trim_start_matches('0')
            .split(' ')
            .next()
    });
    Ok(json!({ &INDIRECT[1..]: slots.filter(|slot| own.contains(slot)).count() }))
}

/// `readelf` lists the segments, and then the sections of each in the same order.
fn is_table_read_only(headers: &str) -> bool {
    let after = |title: &'static str| {
        headers
            .lines()
            .skip_while(move |line| !line.contains(title))
            .skip(2)
    };
    let mut segments = after("Program Headers").filter(|line| line.contains(" 0x"));
    let place = segments.position(|line| line.contains("GNU_RELRO"));
    let sections = place.and_then(|place| after("Section to Segment").nth(place));
    let is_covered =
        |name| !headers.contains(name) || sections.is_some_and(|line| line.contains(name));
    sections.is_some() && [" .got ", " .got.plt "].into_iter().all(is_covered)
}
