//! Logs, the metrics of the process, and the exporter that combines all metrics.

mod aliases;
mod conditions;
mod lag;
pub mod output;
mod process;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::io::{self, IsTerminal, Write};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Instant;

use admin_core::text::escape::{self, one_line};
use dunlin_config::environment;
use dunlin_config::metric_names::Names;
use dunlin_config::values::LogFormat;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};
use proto::time::Timestamp;
use runtime::lag::Probe;
use runtime::{BusHandle, Stats};
use tokio::sync::Semaphore;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

/// The log filter without `RUST_LOG`. Dunlin logs the problems of these libraries
/// itself.
const DEFAULT_FILTER: &str = "async_nats=off,openraft=off,quinn=error,quinn_proto=error,sqlx=error";

/// The crates of Dunlin, whose levels `debug` and `trace` have no secrets and no contents. A target also
/// stands for the longer names that begin with it.
const OWN_TARGETS: [&str; 4] = ["dunlin", "gateway", "node", "runtime"];

/// The filter of `RUST_LOG`. A level alone, from `info` on, applies only to Dunlin: libraries would log
/// each message on the bus and each entry of Raft, with contents and the secrets of apps.
fn filter_of(variable: &str) -> String {
    let directive = |text: &str| match text.parse::<LevelFilter>() {
        Ok(level) if level >= LevelFilter::INFO => {
            let own = OWN_TARGETS.map(|target| format!("{target}={level}"));
            format!("info,{DEFAULT_FILTER},{}", own.join(","))
        }
        _ => text.to_owned(),
    };
    // Of two directives for one target the later one counts, so those that name a target go last.
    let mut directives = Vec::from_iter(variable.split(','));
    directives.sort_by_key(|text| text.parse::<LevelFilter>().is_err());
    Vec::from_iter(directives.into_iter().map(directive)).join(",")
}

/// Starts logging to stderr; stdout is for output. `RUST_LOG` sets the filter.
///
/// Two libraries are silent by default. The NATS client logs every attempt to
/// connect, while the bus reports the loss of the connection once. The Raft library
/// logs an error for every node that has not started yet.
///
/// # Errors
/// The thread that writes the log cannot be created.
pub fn init(format: LogFormat, level: &str) -> io::Result<()> {
    output::start(match format {
        LogFormat::Text => |message| format!("{}  WARN {message}\n", timestamp()),
        LogFormat::Json => |message| json_line(tracing::Level::WARN, message),
    })?;
    let default = || EnvFilter::new(format!("{level},{DEFAULT_FILTER}"));
    let (filter, problem) =
        match environment::log_filter().map(|text| EnvFilter::try_new(filter_of(&text))) {
            Some(Ok(filter)) => (filter, None),
            Some(Err(problem)) => (default(), Some(problem)),
            None => (default(), None),
        };
    // This library would log the frames of clients, with their tokens.
    let filter = "tungstenite=off"
        .parse()
        .into_iter()
        .fold(filter, EnvFilter::add_directive);
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(move || Lines(format))
        // The report would be written to stderr directly.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    // A second call, as in tests, has no effect.
    let _ = match format {
        LogFormat::Text => {
            let fields = debug_fn(field).delimited(" ");
            builder.fmt_fields(fields).with_target(false).try_init()
        }
        LogFormat::Json => builder.json().try_init(),
    };
    if let Some(problem) = problem {
        tracing::warn!("RUST_LOG is ignored: {problem}");
    }
    Ok(())
}

/// A line in the form of the JSON log, for what is printed whatever the filter is.
pub fn json_line(level: tracing::Level, message: &str) -> String {
    let line = serde_json::json!({
        "timestamp": timestamp(),
        "level": level.as_str(),
        "fields": { "message": message.trim() },
        "target": "dunlin",
    });
    format!("{}\n", escape::json(line.to_string()))
}

fn timestamp() -> String {
    let mut timestamp = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    timestamp
}

/// Writes a field of a text log line. Names and messages come from clients and other
/// servers, so line ends and control characters are escaped.
fn field(writer: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> fmt::Result {
    let value = one_line(&format!("{value:?}"));
    match field.name() {
        "message" => write!(writer, "{value}"),
        name if writer.has_ansi_escapes() => {
            write!(writer, "\u{1b}[3m{name}\u{1b}[0m\u{1b}[2m=\u{1b}[0m{value}")
        }
        name => write!(writer, "{name}={value}"),
    }
}

/// Queues log lines for stderr. In JSON, it escapes control characters.
struct Lines(LogFormat);

impl Write for Lines {
    /// Receives whole lines.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let safe = match self.0 {
            LogFormat::Text => line.to_vec(),
            LogFormat::Json => escape::json(String::from_utf8_lossy(line))
                .as_bytes()
                .to_vec(),
        };
        output::print(output::Stream::Stderr, safe);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether a page has the series of shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shards {
    Shown,
    /// For scrape jobs that were made for a small page.
    LeftOut,
}

/// Exports all metric registries of a process on one page.
pub struct Exporter {
    registries: Vec<Registry>,
    /// Other servers whose names are served, and the port of the clients.
    pub(crate) aliases: OnceLock<(Vec<Names>, String)>,
    /// The node of this process, which writes the series of its shards itself.
    pub(crate) node: OnceLock<Arc<node::Metrics>>,
    /// The labels that its registry adds to the other series.
    node_labels: &'static str,
    /// One page is built at a time, so that scrapes take at most one core.
    turn: Arc<Semaphore>,
    _probe: Option<Probe>,
    bus: BusHandle,
    bus_subscriptions: IntGauge,
    bus_connected: IntGauge,
    bus_refused: IntGauge,
    bus_dropped: IntCounter,
    bus_unsent: IntCounter,
    bus_reconnects: IntCounter,
    bus_switches: IntCounter,
    ready: IntGauge,
    scrape_duration: Histogram,
    /// The bus counters at the last scrape. The lock serialises scrapes.
    known: Mutex<Stats>,
    lag: Mutex<lag::Percentiles>,
}

/// A registry whose metrics have a `role` label, for a process with several
/// components.
pub fn registry_of(role: &str) -> Result<Registry, prometheus::Error> {
    Registry::new_custom(None, Some([("role".to_owned(), role.to_owned())].into()))
}

impl Exporter {
    /// Adds the metrics of the process to the registries of the components. `workers`: their
    /// number by role. `commit`: that of this build.
    pub fn new(
        mut registries: Vec<Registry>,
        bus: BusHandle,
        workers: &[(&str, usize)],
        commit: &str,
    ) -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        registry.register(Box::new(process::Metrics::new()?))?;
        let build = IntGaugeVec::new(
            Opts::new(
                "dunlin_build_info",
                "Version of this build in the labels; always 1. `protocol` is the highest format that it reads.",
            ),
            &["version", "commit", "protocol"],
        )?;
        let wire = proto::format::Format::LATEST.to_string();
        build
            .with_label_values(&[env!("CARGO_PKG_VERSION"), commit, &wire])
            .set(1);
        registry.register(Box::new(build))?;
        let ready = IntGauge::new(
            "dunlin_ready",
            "Whether `/readyz` reports that this process is ready: 1 or 0.",
        )?;
        let number = IntGaugeVec::new(
            Opts::new("dunlin_workers", "Workers of this process, by role."),
            &["role"],
        )?;
        for (role, workers) in workers {
            number.with_label_values(&[role]).set(*workers as i64);
        }
        let subscriptions = IntGaugeVec::new(
            Opts::new(
                "dunlin_bus_subscriptions",
                "Bus subscriptions of this process.",
            ),
            &["bus"],
        )?;
        let connected = IntGaugeVec::new(
            Opts::new(
                "dunlin_bus_connected",
                "Whether this process is connected to the bus: 1 or 0.",
            ),
            &["bus"],
        )?;
        let refused = IntGaugeVec::new(
            Opts::new(
                "dunlin_bus_refused_subjects",
                "Bus subjects for which this process currently has no permission. The log names them.",
            ),
            &["bus"],
        )?;
        let counter = |name: &str, help: &str| IntCounterVec::new(Opts::new(name, help), &["bus"]);
        let dropped = counter(
            "dunlin_bus_dropped_total",
            "Messages dropped because a bus subscriber in this process was too slow.",
        )?;
        let unsent = counter(
            "dunlin_bus_unsent_total",
            "Messages that this process could not send because the bus was disconnected or the send queue was full.",
        )?;
        let reconnects = counter(
            "dunlin_bus_reconnects_total",
            "Reconnects to the bus after a lost connection.",
        )?;
        let switches = counter(
            "dunlin_bus_switches_total",
            "Switches to another NATS server, because it delivered the beats of nodes that the earlier one did not. A route between the servers is missing.",
        )?;
        let scrape_duration = Histogram::with_opts(
            HistogramOpts::new(
                "dunlin_metrics_scrape_duration_seconds",
                "Time to create this page.",
            )
            .buckets(vec![0.001, 0.005, 0.025, 0.1, 0.5]),
        )?;
        for collector in [
            Box::new(subscriptions.clone()) as Box<dyn Collector>,
            Box::new(connected.clone()),
            Box::new(refused.clone()),
            Box::new(dropped.clone()),
            Box::new(unsent.clone()),
            Box::new(reconnects.clone()),
            Box::new(switches.clone()),
            Box::new(scrape_duration.clone()),
            Box::new(ready.clone()),
            Box::new(number),
            Box::new(output::DROPPED.clone()),
            Box::new(conditions::Conditions::new()?),
        ] {
            registry.register(collector)?;
        }
        let probe = lag::watch(&registry)?;
        registries.push(registry);
        Ok(Self {
            registries,
            aliases: OnceLock::new(),
            node: OnceLock::new(),
            node_labels: if workers.len() > 1 {
                ",role=\"node\""
            } else {
                ""
            },
            turn: Arc::new(Semaphore::new(1)),
            _probe: probe,
            bus_subscriptions: subscriptions.with_label_values(&[bus.name()]),
            bus_connected: connected.with_label_values(&[bus.name()]),
            bus_refused: refused.with_label_values(&[bus.name()]),
            bus_dropped: dropped.with_label_values(&[bus.name()]),
            bus_unsent: unsent.with_label_values(&[bus.name()]),
            bus_reconnects: reconnects.with_label_values(&[bus.name()]),
            bus_switches: switches.with_label_values(&[bus.name()]),
            bus,
            ready,
            scrape_duration,
            known: Mutex::default(),
            lag: Mutex::default(),
        })
    }

    /// The body of `/metrics`. It is built on a thread that serves no client. `ready`: the present
    /// answer of `/readyz`. `None`: the process stops.
    pub async fn page(self: Arc<Self>, ready: bool, shards: Shards) -> Option<String> {
        let turn = Arc::clone(&self.turn).acquire_owned().await.ok()?;
        let page = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            self.text(ready, shards)
        });
        page.await.ok()
    }

    /// Builds the page on this thread.
    pub(crate) fn text(&self, ready: bool, shards: Shards) -> String {
        let began = Instant::now();
        self.ready.set(i64::from(ready));
        let mut families = self.families();
        if let Some((names, port)) = self.aliases.get() {
            for names in names {
                families.extend(aliases::families(*names, &families, port));
            }
        }
        let mut text = String::new();
        // Encoding into memory fails only for families without metrics, which
        // `families` leaves out.
        let _ = TextEncoder::new().encode_utf8(&families, &mut text);
        if let (Some(node), Shards::Shown) = (self.node.get(), shards) {
            node.shards.write(self.node_labels, &mut text);
        }
        self.scrape_duration.observe(began.elapsed().as_secs_f64());
        text
    }

    /// All metric families, except those of shards. Metrics with the same name from several components are
    /// in one family, with different labels.
    pub fn families(&self) -> Vec<MetricFamily> {
        self.observe_bus();
        let mut families: BTreeMap<String, MetricFamily> = BTreeMap::new();
        for family in self.registries.iter().flat_map(Registry::gather) {
            match families.get_mut(family.name()) {
                Some(known) => known
                    .mut_metric()
                    .extend(family.get_metric().iter().cloned()),
                None => {
                    families.insert(family.name().to_owned(), family);
                }
            }
        }
        if let Some(lag) = families.get(lag::NAME) {
            let mut percentiles = self.lag.lock().unwrap_or_else(PoisonError::into_inner);
            let percentiles = percentiles.families(Timestamp::now(), lag);
            let named = percentiles
                .into_iter()
                .map(|family| (family.name().to_owned(), family));
            families.extend(named);
        }
        families
            .into_values()
            .filter(|family| !family.get_metric().is_empty())
            .collect()
    }

    fn observe_bus(&self) {
        let stats = self.bus.stats();
        self.bus_subscriptions.set(stats.subscriptions as i64);
        self.bus_connected.set(i64::from(stats.connected));
        self.bus_refused.set(stats.refused as i64);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        for (counter, now, before) in [
            (&self.bus_dropped, stats.dropped, known.dropped),
            (&self.bus_unsent, stats.unsent, known.unsent),
            (&self.bus_reconnects, stats.reconnects, known.reconnects),
            (&self.bus_switches, stats.switches, known.switches),
        ] {
            counter.inc_by(now.saturating_sub(before));
        }
        *known = stats;
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::fmt::MakeWriter;

    use super::*;

    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);

    impl Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl<'a> MakeWriter<'a> for Log {
        type Writer = Self;

        fn make_writer(&'a self) -> Self {
            self.clone()
        }
    }

    #[test]
    fn a_library_logs_its_details_only_if_it_is_named() {
        let filter = |text| EnvFilter::new(filter_of(text)).to_string();
        let directives = filter("openraft=debug,trace");
        for directive in ["openraft=debug", "async_nats=off", "node=trace", "info"] {
            assert!(
                directives.split(',').any(|it| it == directive),
                "{directives}"
            );
        }
        assert!(!directives.contains("openraft=off"), "{directives}");
        assert!(!filter("async_nats,debug").contains("async_nats=off"));
        assert!(filter("info").contains("async_nats=off"));
        assert_eq!(filter("warn"), "warn");
    }

    #[test]
    fn text_of_clients_stays_in_its_log_line() {
        let log = Log::default();
        let subscriber = tracing_subscriber::fmt()
            .fmt_fields(debug_fn(field).delimited(" "))
            .with_writer(log.clone())
            .with_ansi(false)
            .without_time()
            .with_target(false)
            .finish();
        let name = "a\n INFO forged\u{9b}2J\u{1b}[31m";
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(channel = %name, event = name, count = 7, "refused {name}");
        });
        let written = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        assert_eq!(
            written,
            " INFO refused a\\n INFO forged\\u{9b}2J\\u{1b}[31m \
             channel=a\\n INFO forged\\u{9b}2J\\u{1b}[31m \
             event=\"a\\n INFO forged\\u{9b}2J\\u{1b}[31m\" count=7\n"
        );
    }
}
