//! The bars of TLS and compression.

use std::path::{Path, PathBuf};

use anyhow::Result;
use cluster_tests::certificate::Certificate;
use cluster_tests::process::{Dev, binary, command_of, older_binary};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::arguments::Arguments;
use crate::centrifugo::{Centrifugo, tls_config};
use crate::turns::Limit::{Above, Most, Times};
use crate::turns::{self, CPU, CPU_PER_CLIENT, Load, MEMORY, P99};

const BYTES: &str = "/wire_bytes_per_delivery";
const FILES: &str = "/server_files_per_connection";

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
            CentrifugoWs | CentrifugoWss => Centrifugo::program(),
            Ws | Wss | WsDeflate | WssDeflate => Some(binary().to_owned()),
        };
        program.filter(|program| !program.as_os_str().is_empty())
    }
}

fn loads(clients: usize, seconds: usize) -> [Load<Variant>; 4] {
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
            figures: &[P99, "/subscribed_per_s", CPU_PER_CLIENT],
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
    let certificate = Certificate::new()?;
    let measure = async |bench, variant| measure(bench, variant, &certificate).await;
    turns::run(arguments, &loads, "target/bars-wss.json", measure).await
}

async fn measure(
    mut bench: Command,
    variant: Variant,
    certificate: &Certificate,
) -> Result<Option<Value>> {
    let Some(program) = &variant.program() else {
        return Ok(None);
    };
    let (dunlin, centrifugo);
    let (address, pid) = if variant.is_centrifugo() {
        bench.args(["--protocol", "centrifugo"]);
        centrifugo = Centrifugo::start(program, config_of_centrifugo(variant, certificate)).await?;
        (&centrifugo.address, centrifugo.pid)
    } else {
        dunlin = start_dunlin(variant, program, certificate).await?;
        (&dunlin.clients, dunlin.pid())
    };
    let url = url_of(address, variant.has_tls());
    bench.args(["--url", &url, "--pid", &pid.to_string()]);
    bench.args(variant.has_compression().then_some("--compression"));
    bench.env("SSL_CERT_FILE", certificate.folder.path("tls.crt"));
    turns::report(&mut bench).await.map(Some)
}

/// The URL of a loopback address. With TLS, it has the name that is in the certificate.
pub(crate) fn url_of(address: &str, has_tls: bool) -> String {
    if has_tls {
        address.replace("127.0.0.1", "wss://localhost")
    } else {
        format!("ws://{address}")
    }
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

/// Centrifugo checks no signatures.
fn config_of_centrifugo(variant: Variant, certificate: &Certificate) -> Value {
    json!({
        "http_server": { "tls": tls_config(certificate, variant.has_tls()) },
        "client": { "insecure": true },
        "http_api": { "insecure": true },
    })
}
