//! All loads, their variants and their bars.

use clap::ValueEnum;

use crate::loads::Load;
use crate::small_channels::LOADS;
use crate::turns::Limit::{self, Above, Least, LeastTimes, Most, Size, Times};
use crate::turns::Row;
use crate::variant::Program::{Centrifugo, Older};
use crate::variant::{CLUSTER, DEV, SERVER, Shape, Variant};

pub(crate) const CPU: &str = "/server_cpu_us_per_delivery";
pub(crate) const MEMORY: &str = "/server_rss_bytes_per_connection";
pub(crate) const P50: &str = "/latency_us/p50";
pub(crate) const P99: &str = "/latency_us/p99";
pub(crate) const RATE: &str = "/reconnected_per_s";
pub(crate) const DELIVERIES: &str = "/deliveries_per_s";
pub(crate) const ACKS: &str = "/acks_per_s";
const CPU_PER_CLIENT: &str = "/server_cpu_us_per_connection";
const TO_FLOOR: &str = "/server_to_floor";
const GROWN: &str = "/server_rss_bytes_grown";
const SUBSCRIBED: &str = "/subscribed_per_s";
const GIVEN_BACK: &str = "/given_back_percent";
const AGAIN: &str = "/again_to_first";
const LOG: &str = "/log_mb";
/// Of all other figures, less is better.
pub(crate) const MORE_IS_BETTER: [&str; 8] = [
    crate::rates::HIGHEST,
    RATE,
    DELIVERIES,
    ACKS,
    SUBSCRIBED,
    GIVEN_BACK,
    AGAIN,
    LOG,
];

pub(crate) const CENTRIFUGE: &str = include_str!("centrifuge.toml");
const LONG_HISTORY: &str =
    "[[namespaces]]\nmatch = 'bench-*'\nhistory_publications = 20000\nhistory_bytes = 16000000";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Set {
    /// Pusher clients: floods, reconnect storms, slow readers, small channels beside a large one
    Delivery,
    /// An idle cluster, its failovers, and many small channels
    Cluster,
    /// Many small channels in a cluster, beside Centrifugo
    Channels,
    /// The highest rate with a p99 below 50 ms, in memory and durable, beside Centrifugo
    Rates,
    /// The CPU time of this build and of an older one, in one cluster
    Paired,
    /// System calls for each operation, and indirect calls in the program
    Counts,
    /// Durable channels, on the disk of TMPDIR
    Durable,
    /// TLS and compression
    Wss,
    /// HTTP/2 and event streams
    Http2,
    /// The Centrifuge protocol, with Protobuf and tokens
    Centrifuge,
    /// Tokens, rewinds and pages of a history
    History,
    /// One large channel on 2, 4 and 8 gateways, and the highest rate of one channel
    Split,
    /// Deliveries with and without two scrapes of the metrics in a second
    Scrapes,
    /// One room with up to 100,000 viewers, whose servers fail
    Room,
    /// The tables of docs/performance.md
    Performance,
}

impl Set {
    pub(crate) fn rows(
        self,
        clients: Option<usize>,
        seconds: Option<usize>,
        runs: usize,
    ) -> Vec<Row> {
        let time = |usual| seconds.unwrap_or(usual);
        match self {
            Self::Delivery => delivery(time(10), time(20), runs),
            Self::Cluster => cluster(time(4)),
            Self::Channels => Vec::from_iter(LOADS.iter().map(|load| load.row_with_bars(time(5)))),
            Self::Rates => crate::rates::rows(time(4)),
            Self::Paired => crate::paired::rows(time(5)),
            Self::Counts => crate::counts::rows(),
            Self::Durable => durable(time(4)),
            Self::Wss => wss(clients.unwrap_or(4_000), time(10)),
            Self::Http2 => http2(clients.unwrap_or(1_000), time(5)),
            Self::Centrifuge => centrifuge(clients.unwrap_or(10_000), time(10)),
            Self::History => history(clients.unwrap_or(10_000)),
            Self::Split => crate::split::rows(clients.unwrap_or(4_000), time(10)),
            Self::Scrapes => vec![scrapes(clients.unwrap_or(100), time(10))],
            Self::Room => crate::room::rows(clients, time(60)),
            Self::Performance => crate::performance::rows(clients.unwrap_or(4_000), time(3)),
        }
    }
}

impl Row {
    pub(crate) fn new(name: &'static str, load: Load, variants: &[Variant]) -> Self {
        Self {
            name,
            load,
            config: "",
            variants: variants.into(),
            figures: Vec::new(),
            bars: Vec::new(),
        }
    }

    pub(crate) fn bench(name: &'static str, arguments: String, variants: &[Variant]) -> Self {
        Self::new(name, Load::Bench(arguments), variants)
    }

    pub(crate) fn config(self, config: &'static str) -> Self {
        Self { config, ..self }
    }

    /// Figures without a bar.
    pub(crate) fn shows(mut self, figures: &[&'static str]) -> Self {
        self.figures.extend(figures);
        self
    }

    pub(crate) fn bar(mut self, figure: &'static str, variant: Variant, limit: Limit) -> Self {
        if !self.figures.contains(&figure) {
            self.figures.push(figure);
        }
        self.bars.push((figure, variant, limit));
        self
    }
}

fn scrapes(clients: usize, seconds: usize) -> Row {
    let load = format!("fanout --subscribers {clients} --rate 200 --seconds {seconds} --no-floor");
    let variants = [SERVER, SERVER.scraped(), CLUSTER, CLUSTER.scraped()];
    Row::bench("fanout", load, &variants)
        .bar(P99, SERVER.scraped(), Times(1.5, SERVER))
        .bar(P99, CLUSTER.scraped(), Times(1.5, CLUSTER))
}

fn delivery(short_s: usize, long_s: usize, runs: usize) -> Vec<Row> {
    /// Most bytes that may wait for one client, in the outbox and in the kernel.
    const OUTBOX_BYTES: f64 = (1_024.0 + 64.0) * 1_024.0;
    let row = |name, more: &str| Row::bench(name, format!("{name} {more}"), &[DEV, CLUSTER]);
    let (short, long) = (
        format!("--seconds {short_s}"),
        format!("--seconds {long_s}"),
    );
    vec![
        row("fanout", &format!("--subscribers 10000 --rate 5 {long}"))
            .shows(&[CPU])
            .bar(TO_FLOOR, DEV, Most(1.2)),
        row("flood", &short)
            .bar(DELIVERIES, DEV, Least(500_000.0))
            .bar(GROWN, DEV, Size(64.0 * 1_048_576.0)),
        row("victim", &long).bar(P99, DEV, Most(5_000.0)).bar(
            "/latency_us/p999",
            DEV,
            Most(25_000.0),
        ),
        row("many", &short)
            .shows(&[CPU])
            .bar(TO_FLOOR, DEV, Most(1.5))
            .bar(TO_FLOOR, CLUSTER, Most(5.5)),
        row("idle", "")
            .bar(MEMORY, DEV, Size(4_096.0))
            .bar(GIVEN_BACK, DEV, Least(80.0)),
        row("storm", "")
            .bar(SUBSCRIBED, DEV, Least(6_000.0))
            .bar(AGAIN, DEV, Least(0.9)),
        // Five pairs of measurements in all, because each takes about a minute.
        row("slow", &format!("--pairs {}", 5_usize.div_ceil(runs)))
            .bar("/p99_ratio", DEV, Most(1.2))
            .bar("/left", DEV, Size(0.0))
            .bar("/rss_bytes_above", DEV, Size(500.0 * OUTBOX_BYTES)),
    ]
}

fn cluster(seconds: usize) -> Vec<Row> {
    let idle = ["/idle_cpu_ms_per_s", "/datagrams_per_node_and_s"];
    let many = format!("many --no-floor --seconds {seconds}");
    let publish = format!("publish --in-flight 64 --seconds {seconds}");
    let batches = [DEV, CLUSTER].map(|shape| [shape, shape.with("--batch=10")]);
    vec![
        Row::new("idle", Load::Failover, &[CLUSTER])
            .shows(&idle)
            .shows(&["/follower_failover_ms", "/leader_failover_ms"]),
        Row::new("crowd", Load::Crowd(600_000), &[CLUSTER])
            .bar("/declared_dead", CLUSTER, Size(0.0))
            .bar("/longest_delivery_ms", CLUSTER, Most(2_500.0))
            .bar("/joins_per_moved_channel", CLUSTER, Most(1.1)),
        Row::bench("many", many, &[DEV, CLUSTER, CLUSTER.with("--rate=200")])
            .shows(&[CPU, P50, P99]),
        Row::bench("publish", publish, batches.as_flattened()).shows(&[ACKS]),
    ]
}

fn durable(seconds: usize) -> Vec<Row> {
    const DURABLE: Variant = Variant::of(Shape::Durable);
    let publish = |in_flight| format!("publish --in-flight {in_flight} --seconds {seconds}");
    let batches = [SERVER, DURABLE].map(|shape| [shape, shape.with("--batch=10")]);
    vec![
        Row::bench("sequential", publish(1), &[DURABLE])
            .shows(&[ACKS])
            .bar("/ack_to_sync", DURABLE, Most(2.0)),
        Row::bench("concurrent", publish(64), batches.as_flattened()).bar(
            ACKS,
            DURABLE,
            Least(20_000.0),
        ),
        Row::new("restart", Load::Restart, &[DURABLE])
            .config("memory_budget = '4GiB'")
            .shows(&[LOG])
            .bar("/start_ms", DURABLE, Most(5_000.0)),
    ]
}

fn wss(clients: usize, seconds: usize) -> Vec<Row> {
    const BYTES: &str = "/wire_bytes_per_delivery";
    const TLS: Variant = DEV.tls();
    let timed = format!("--seconds {seconds} --no-floor");
    let (tenth, quarter) = (clients.div_ceil(10), clients.div_ceil(4));
    let all = [
        DEV,
        DEV.by(Older),
        TLS,
        TLS.by(Centrifugo),
        DEV.by(Centrifugo),
    ];
    let deliveries = |name, more| {
        Row::bench(name, format!("{name} {more} {timed}"), &all)
            .shows(&[P99])
            .bar(CPU, TLS, Times(1.4, DEV))
            .bar(CPU, TLS, Times(0.7, TLS.by(Centrifugo)))
            .bar(CPU, DEV, Times(1.05, DEV.by(Older)))
    };
    let storm = format!("storm --connections {clients} --channels {tenth} --times 1");
    let json = format!("fanout --subscribers {quarter} --payload json --size 2000 {timed}");
    vec![
        deliveries("fanout", format!("--subscribers {clients} --rate 5"))
            .bar(MEMORY, TLS, Above(9.0 * 1_024.0, DEV))
            // The server opens a few files of its own meanwhile.
            .bar("/server_files_per_connection", TLS, Most(1.01)),
        deliveries(
            "many",
            format!("--channels {tenth} --followers 10 --rate 1000"),
        ),
        Row::bench("storm", storm, &[TLS, TLS.by(Centrifugo)])
            .shows(&[SUBSCRIBED, CPU_PER_CLIENT])
            .bar(P99, TLS, Most(50_000.0)),
        Row::bench(
            "compression",
            json,
            &[DEV, DEV.compressed(), TLS, TLS.compressed()],
        )
        .bar(BYTES, DEV.compressed(), Times(0.5, DEV))
        .bar(CPU, DEV.compressed(), Times(1.1, DEV))
        .bar(BYTES, TLS.compressed(), Times(0.5, TLS))
        .bar(CPU, TLS.compressed(), Times(1.1, TLS)),
    ]
}

fn http2(clients: usize, seconds: usize) -> Vec<Row> {
    let row = |name, versions: [&'static str; 2]| {
        let variants = [DEV, DEV.tls()].map(|shape| versions.map(|version| shape.with(version)));
        Row::new(name, Load::Http2(clients, seconds), variants.as_flattened()).shows(&[CPU, MEMORY])
    };
    vec![
        row("websockets", ["", "h2"]),
        row("streams", ["sse", "sse h2"]),
    ]
}

/// Both servers get the same clients and requests, keep the same history, recover all
/// subscriptions, and check the same keys. Users show a token each; other clients are anonymous.
fn centrifuge(clients: usize, seconds: usize) -> Vec<Row> {
    const JSON: Variant = DEV.with("--protocol=centrifugo");
    const PROTOBUF: Variant = DEV.with("--protocol=centrifugo-protobuf");
    const USERS: Variant = DEV.with("--protocol=centrifugo --centrifuge-secret=token-secret");
    let row = |name, more: String, own: &[Variant]| {
        let both = own.iter().flat_map(|own| [*own, own.by(Centrifugo)]);
        Row::bench(name, format!("{name} {more}"), &Vec::from_iter(both)).config(CENTRIFUGE)
    };
    let (timed, tenth) = (
        format!("--seconds {seconds} --no-floor"),
        clients.div_ceil(10),
    );
    let many = format!("--channels {tenth} --followers 10 --rate {tenth} {timed}");
    let crowd = format!("--connections {clients} --channels {tenth}");
    vec![
        row(
            "fanout",
            format!("--subscribers {clients} --rate 5 {timed}"),
            &[JSON, PROTOBUF],
        )
        .shows(&[P99])
        .bar(CPU, JSON, Times(0.6, JSON.by(Centrifugo)))
        .bar(CPU, PROTOBUF, Times(0.6, PROTOBUF.by(Centrifugo))),
        row("many", many, &[JSON])
            .shows(&[P99])
            .bar(CPU, JSON, Times(0.7, JSON.by(Centrifugo))),
        row("idle", format!("{crowd} --wait 0"), &[JSON, USERS])
            .bar(MEMORY, JSON, Most(4_096.0))
            .bar(MEMORY, USERS, Most(4_096.0)),
        row("recover", format!("{crowd} --missed 20"), &[JSON, USERS])
            .shows(&[CPU_PER_CLIENT])
            .bar(RATE, JSON, LeastTimes(1.5, JSON.by(Centrifugo)))
            .bar(RATE, USERS, LeastTimes(1.5, USERS.by(Centrifugo))),
    ]
}

fn history(clients: usize) -> Vec<Row> {
    const CHECKS: &str = "/token_checks_per_connection";
    const SIGNATURES: Variant = DEV.with("--auth=signatures");
    const TOKEN: Variant = DEV.with("--auth=token");
    const USER_TOKEN: Variant = DEV.with("--auth=user-token");
    const SHORT: Variant = CLUSTER.with("--publications=200");
    const LONG: Variant = CLUSTER.with("--publications=20000");
    let private = format!("private --connections {clients} --subscriptions 10");
    let rewind = format!("rewind --connections {clients} --last 20");
    let page = format!("history --limit 100 --pages {}", clients.div_ceil(10));
    vec![
        Row::bench("private", private, &[SIGNATURES, TOKEN, USER_TOKEN])
            .shows(&[CPU_PER_CLIENT])
            .bar(RATE, TOKEN, LeastTimes(0.7, SIGNATURES))
            .bar(RATE, USER_TOKEN, LeastTimes(0.7, SIGNATURES))
            .bar(CHECKS, TOKEN, Most(1.0))
            .bar(CHECKS, USER_TOKEN, Most(1.0)),
        Row::bench("rewind", rewind, &[CLUSTER])
            .config(LONG_HISTORY)
            .shows(&[RATE, "/owner_reads"])
            // A gateway pauses for 50 ms after each read, but not before the first.
            .bar("/owner_reads_per_s", CLUSTER, Most(22.0)),
        Row::bench("page", page, &[SHORT, LONG])
            .config(LONG_HISTORY)
            .shows(&["/server_cpu_us_per_page"])
            .bar(P99, SHORT, Most(10_000.0))
            .bar(P99, LONG, Most(10_000.0))
            .bar(P50, LONG, Times(1.5, SHORT))
            // Less than one copy of the long history.
            .bar(GROWN, LONG, Above(2.0 * 1_048_576.0, SHORT)),
    ]
}
