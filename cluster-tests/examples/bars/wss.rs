//! The bars of TLS and compression. Most are ratios between two servers or two kinds of
//! connection. These run in turns, each time with a new server, and their medians are compared.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use cluster_tests::certificate::Certificate;
use cluster_tests::eventually;
use cluster_tests::nats::free_address;
use cluster_tests::process::{Dev, binary, command, command_of, older_binary};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::Child;

use crate::arguments::Arguments;
use crate::{is_whole, keep_in, median};

const FILE: &str = "target/bars-wss.json";
const CPU: &str = "/server_cpu_us_per_delivery";
const BYTES: &str = "/wire_bytes_per_delivery";
const MEMORY: &str = "/server_rss_bytes_per_connection";
const FILES: &str = "/server_files_per_connection";
const P99: &str = "/latency_us/p99";

/// A server, and how its clients connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Variant {
    Ws,
    Wss,
    WsDeflate,
    WssDeflate,
    /// The binary in `OLDER_BINARY`.
    OlderWs,
    /// The binary in `CENTRIFUGO`.
    CentrifugoWs,
    CentrifugoWss,
}

use Variant::{CentrifugoWs, CentrifugoWss, OlderWs, Ws, WsDeflate, Wss, WssDeflate};

impl Variant {
    fn has_tls(self) -> bool {
        matches!(self, Wss | WssDeflate | CentrifugoWss)
    }

    fn has_compression(self) -> bool {
        matches!(self, WsDeflate | WssDeflate)
    }

    fn is_centrifugo(self) -> bool {
        matches!(self, CentrifugoWs | CentrifugoWss)
    }

    /// `None` if its variable is not set.
    fn program(self) -> Option<PathBuf> {
        let program = match self {
            OlderWs => older_binary(),
            CentrifugoWs | CentrifugoWss => std::env::var_os("CENTRIFUGO").map(PathBuf::from),
            Ws | Wss | WsDeflate | WssDeflate => Some(binary().to_owned()),
        };
        program.filter(|program| !program.as_os_str().is_empty())
    }
}

/// The upper limit of a figure of one variant.
#[derive(Debug, Clone, Copy)]
enum Limit {
    Most(f64),
    /// A factor of the figure of another variant.
    Times(f64, Variant),
    /// An amount above the figure of another variant.
    Above(f64, Variant),
}

use Limit::{Above, Most, Times};

struct Load {
    name: &'static str,
    /// The arguments of `dunlin bench`.
    arguments: String,
    variants: &'static [Variant],
    figures: &'static [&'static str],
    bars: &'static [(&'static str, Variant, Limit)],
}

fn loads(clients: usize, seconds: usize) -> [Load; 4] {
    let timed = format!("--seconds {seconds} --no-floor");
    let (tenth, quarter) = (clients.div_ceil(10), clients.div_ceil(4));
    let all = &[Ws, OlderWs, Wss, CentrifugoWss, CentrifugoWs];
    [
        Load {
            name: "fanout",
            arguments: format!("fanout --subscribers {clients} --rate 5 {timed}"),
            variants: all,
            figures: &[CPU, P99, MEMORY, FILES],
            bars: &[
                (CPU, Wss, Times(1.4, Ws)),
                (CPU, Wss, Times(0.7, CentrifugoWss)),
                (CPU, Ws, Times(1.05, OlderWs)),
                (MEMORY, Wss, Above(9.0 * 1_024.0, Ws)),
                // The server opens a few files of its own meanwhile.
                (FILES, Wss, Most(1.01)),
            ],
        },
        Load {
            name: "many",
            arguments: format!("many --channels {tenth} --followers 10 --rate 1000 {timed}"),
            variants: all,
            figures: &[CPU, P99],
            bars: &[
                (CPU, Wss, Times(1.4, Ws)),
                (CPU, Wss, Times(0.7, CentrifugoWss)),
                (CPU, Ws, Times(1.05, OlderWs)),
            ],
        },
        Load {
            name: "storm",
            arguments: format!("storm --connections {clients} --channels {tenth} --times 1"),
            variants: &[Wss, CentrifugoWss],
            figures: &[P99, "/subscribed_per_s", "/server_cpu_us_per_connection"],
            bars: &[(P99, Wss, Most(50_000.0))],
        },
        Load {
            name: "compression",
            arguments: format!("fanout --subscribers {quarter} --payload json --size 2000 {timed}"),
            variants: &[Ws, WsDeflate, Wss, WssDeflate],
            figures: &[BYTES, CPU],
            bars: &[
                (BYTES, WsDeflate, Times(0.5, Ws)),
                (CPU, WsDeflate, Times(1.1, Ws)),
                (BYTES, WssDeflate, Times(0.5, Wss)),
                (CPU, WssDeflate, Times(1.1, Wss)),
            ],
        },
    ]
}

/// Prints the figures and the bars. Returns whether all measured bars hold.
pub(crate) async fn run(arguments: &Arguments) -> Result<bool> {
    let (clients, seconds) = (arguments.clients, arguments.seconds);
    let loads = loads(clients.unwrap_or(4_000), seconds.unwrap_or(10));
    arguments.check_names(&loads.each_ref().map(|load| load.name))?;
    let (certificate, mut kept) = (Certificate::new()?, keep_in(FILE)?);
    let mut all_hold = true;
    for load in loads.iter().filter(|load| arguments.wants(load.name)) {
        println!("\n{}: dunlin bench {}", load.name, load.arguments);
        let mut reports = BTreeMap::<Variant, Vec<Value>>::new();
        let mut variants = load.variants.to_vec();
        for _ in 0..arguments.runs.unwrap_or(5) {
            for variant in &variants {
                let Some(program) = variant.program() else {
                    continue;
                };
                let measured = measure(load, *variant, &program, &certificate).await;
                let mut report = measured.with_context(|| format!("{variant:?}"))?;
                report["variant"] = format!("{} {variant:?}", load.name).into();
                writeln!(kept, "{report}")?;
                reports.entry(*variant).or_default().push(report);
            }
            // So that no variant always runs first.
            variants.reverse();
        }
        all_hold &= judge(load, &reports)?;
    }
    println!("\nThe reports are in {FILE}.");
    Ok(all_hold)
}

fn judge(load: &Load, reports: &BTreeMap<Variant, Vec<Value>>) -> Result<bool> {
    let mut medians = BTreeMap::new();
    for figure in load.figures {
        println!("  {figure}: median, and each run");
        for (variant, reports) in reports {
            let values = reports
                .iter()
                .map(|report| report.pointer(figure)?.as_f64());
            let values: Option<Vec<f64>> = values.collect();
            let values = values.with_context(|| format!("{figure} was not measured"))?;
            let median = median(values.iter().copied());
            println!(
                "    {:14} {median:>10.2}  {values:.1?}",
                format!("{variant:?}")
            );
            medians.insert((*figure, *variant), median);
        }
    }
    let mut all_hold = true;
    for (figure, variant, limit) in load.bars {
        let of = |variant| medians.get(&(*figure, variant));
        let own = medians[&(*figure, *variant)];
        let (what, measured, most) = match *limit {
            Most(most) => (String::new(), Some(own), most),
            Times(most, other) => (format!(" / {other:?}"), of(other).map(|by| own / by), most),
            Above(most, other) => (format!(" - {other:?}"), of(other).map(|by| own - by), most),
        };
        let what = format!("{figure}: {variant:?}{what}");
        let Some(measured) = measured else {
            println!("  NOT MEASURED {what}; set CENTRIFUGO and OLDER_BINARY");
            continue;
        };
        all_hold &= measured <= most;
        let verdict = if measured <= most { "holds" } else { "MISSED" };
        println!("  {verdict:6} {what} = {measured:.3} (at most {most})");
    }
    Ok(all_hold)
}

/// Starts a server, runs the load once, and returns the report.
async fn measure(
    load: &Load,
    variant: Variant,
    program: &Path,
    certificate: &Certificate,
) -> Result<Value> {
    let mut bench = command(["bench"].into_iter().chain(load.arguments.split(' ')));
    let (dunlin, centrifugo);
    let (address, pid) = if variant.is_centrifugo() {
        bench.args(["--protocol", "centrifugo"]);
        centrifugo = start_centrifugo(variant, program, certificate).await?;
        let (address, process) = &centrifugo;
        (address, process.id().context("Centrifugo has ended")?)
    } else {
        dunlin = start_dunlin(variant, program, certificate).await?;
        (&dunlin.clients, dunlin.pid())
    };
    let url = if variant.has_tls() {
        address.replace("127.0.0.1", "wss://localhost")
    } else {
        format!("ws://{address}")
    };
    bench.args(["--url", &url, "--pid", &pid.to_string()]);
    bench.args(variant.has_compression().then_some("--compression"));
    bench.env("SSL_CERT_FILE", certificate.folder.path("tls.crt"));
    let ended = bench.output().await?;
    ensure!(
        ended.status.success(),
        "{}",
        String::from_utf8_lossy(&ended.stderr)
    );
    let report: Value = serde_json::from_slice(&ended.stdout).context("the report")?;
    ensure!(is_whole(&report), "something was lost: {report}");
    let is_timed = report["latency_us"]["max"] != 0;
    ensure!(is_timed, "the run was too short for a latency: {report}");
    Ok(report)
}

async fn start_dunlin(variant: Variant, program: &Path, certificate: &Certificate) -> Result<Dev> {
    let arguments = ["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let mut server = command_of(program, arguments);
    if variant.has_tls() {
        server.args(certificate.arguments()?);
    }
    server.args(variant.has_compression().then_some("--compression"));
    Dev::start_command(server).await
}

/// Centrifugo keeps the same history as Dunlin, and checks no signatures. Returns its address.
async fn start_centrifugo(
    variant: Variant,
    program: &Path,
    certificate: &Certificate,
) -> Result<(String, Child)> {
    let (address, folder) = (free_address()?, &certificate.folder);
    let (host, port) = address.split_once(':').context("a port")?;
    let tls = json!({
        "enabled": variant.has_tls(),
        "cert_pem": folder.path("tls.crt"),
        "key_pem": folder.path("tls.key"),
    });
    let config = json!({
        "http_server": { "address": host, "port": port.parse::<u16>()?, "tls": tls },
        "client": { "insecure": true, "ping_interval": "600s" },
        "http_api": { "insecure": true },
        "channel": { "without_namespace": { "history_size": 256, "history_ttl": "300s" } },
        "log": { "level": "error" },
        "usage_stats": { "disabled": true },
    });
    let config = folder.file("centrifugo.json", &config.to_string())?;
    let mut server = command_of(program, ["--config"]);
    let server = server.arg(config).stdout(Stdio::null()).spawn();
    let server = server.with_context(|| format!("could not start {}", program.display()))?;
    eventually("Centrifugo listens", async || {
        TcpStream::connect(&address).await.ok()
    })
    .await;
    Ok((address, server))
}
