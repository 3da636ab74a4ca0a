//! The results of a scenario, for people and for programs. Pure.

use std::fmt::Write;

use serde_json::{Map, Value, json};

use super::floor::Floor;
use super::process::Usage;
use super::setup::Setup;
use super::subscribers::DeliveryTotals;

/// The figures of one run, in the order of the output.
#[derive(Debug)]
pub(super) struct Report {
    bench: &'static str,
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    /// The JSON member, with a dot for a nested object. Empty for a row that is only in the
    /// table.
    key: &'static str,
    value: Value,
    label: &'static str,
    shown: String,
}

impl Report {
    pub(super) fn new(bench: &'static str) -> Self {
        Self {
            bench,
            rows: Vec::new(),
        }
    }

    /// A whole number.
    pub(super) fn count(&mut self, key: &'static str, label: &'static str, count: u64) {
        self.push(key, json!(count), label, count.to_string());
    }

    /// A figure, or `-` if it is unknown.
    pub(super) fn figure(
        &mut self,
        key: &'static str,
        label: &'static str,
        figure: Option<f64>,
        unit: &str,
    ) {
        let shown = figure.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.2} {unit}"));
        self.push(key, json!(figure), label, shown.trim_end().to_owned());
    }

    /// A rate per second.
    pub(super) fn per_s(&mut self, key: &'static str, label: &'static str, per_s: f64) {
        self.push(key, json!(per_s), label, format!("{per_s:.0}"));
    }

    /// A duration in microseconds, printed in milliseconds.
    pub(super) fn latency(&mut self, key: &'static str, label: &'static str, us: u64) {
        self.push(key, json!(us), label, format!("{:.2} ms", us as f64 / 1e3));
    }

    /// A number of bytes, printed in KiB or MiB.
    pub(super) fn bytes(&mut self, key: &'static str, label: &'static str, bytes: Option<f64>) {
        let shown = match bytes {
            None => "-".to_owned(),
            Some(bytes) if bytes.abs() < 1_048_576.0 => format!("{:.2} KiB", bytes / 1_024.0),
            Some(bytes) => format!("{:.1} MiB", bytes / 1_048_576.0),
        };
        self.push(key, json!(bytes), label, shown);
    }

    /// A row that is only in the table.
    pub(super) fn note(&mut self, label: &'static str, text: String) {
        self.push("", Value::Null, label, text);
    }

    /// A value that is only in the JSON.
    pub(super) fn value(&mut self, key: &'static str, value: impl Into<Value>) {
        self.push(key, value.into(), "", String::new());
    }

    fn push(&mut self, key: &'static str, value: Value, label: &'static str, shown: String) {
        self.rows.push(Row {
            key,
            value,
            label,
            shown,
        });
    }

    pub(super) fn json(&self) -> Value {
        let mut object = Map::new();
        object.insert("bench".into(), self.bench.into());
        for row in self.rows.iter().filter(|row| !row.key.is_empty()) {
            match row.key.split_once('.') {
                None => {
                    object.insert(row.key.into(), row.value.clone());
                }
                Some((outer, inner)) => {
                    let inside = object.entry(outer).or_insert_with(|| json!({}));
                    inside[inner] = row.value.clone();
                }
            }
        }
        Value::Object(object)
    }

    pub(super) fn table(&self) -> String {
        let mut table = String::new();
        for row in self.rows.iter().filter(|row| !row.label.is_empty()) {
            let _ = writeln!(table, "{:36} {}", row.label, row.shown);
        }
        table
    }
}

/// Rows that several scenarios share.
impl Report {
    /// A report that begins with how the subscribers are connected.
    pub(super) fn of_clients(bench: &'static str, setup: &Setup) -> Self {
        let mut report = Self::new(bench);
        for (key, label, is_used) in [
            ("tls", "TLS", setup.subscribe_at.is_tls),
            ("compression", "permessage-deflate", setup.compression),
        ] {
            let shown = if is_used { "yes" } else { "no" };
            report.push(key, is_used.into(), label, shown.to_owned());
        }
        report
    }

    /// Deliveries, and how many were expected.
    pub(super) fn deliveries(&mut self, received: &DeliveryTotals, expected: u64) {
        self.value("deliveries", received.deliveries);
        self.value("deliveries_expected", expected);
        let complete = format!("{} of {expected}", received.deliveries);
        self.note("deliveries", complete);
    }

    pub(super) fn latencies(&mut self, received: &DeliveryTotals) {
        self.latency("latency_us.p50", "latency p50", received.p50_us);
        self.latency("latency_us.p90", "latency p90", received.p90_us);
        self.latency("latency_us.p99", "latency p99", received.p99_us);
        self.latency("latency_us.p999", "latency p99.9", received.p999_us);
        self.latency("latency_us.max", "latency max", received.max_us);
    }

    /// The bytes that TCP has carried to the subscribers.
    pub(super) fn traffic(&mut self, received: &DeliveryTotals) {
        let (label, each) = ("bytes per delivery on the wire", received.wire_bytes_each());
        self.figure("wire_bytes_per_delivery", label, each, "B");
        let label = "  compressed deliveries";
        self.count("deliveries_compressed", label, received.compressed);
    }

    /// The files that the server has opened between two moments, per connection.
    pub(super) fn files(&mut self, from: Option<usize>, to: Option<usize>, connections: usize) {
        let opened = from.zip(to).map(|(from, to)| to as f64 - from as f64);
        let each = opened.map(|opened| opened / connections as f64);
        let label = "server files per idle connection";
        self.figure("server_files_per_connection", label, each, "");
    }

    /// CPU time of the server between two moments, per delivery.
    pub(super) fn cpu(&mut self, from: Option<Usage>, to: Option<Usage>, deliveries: u64) {
        let each = |seconds: f64| (deliveries > 0).then(|| seconds * 1e6 / deliveries as f64);
        let both = from.zip(to);
        let cpu = both.and_then(|(from, to)| each(to.cpu_since(&from)));
        let user = both.and_then(|(from, to)| each(to.user_s? - from.user_s?));
        let label = "server CPU per delivery";
        self.figure("server_cpu_us_per_delivery", label, cpu, "us");
        let label = "  in user space";
        self.figure("server_user_us_per_delivery", label, user, "us");
    }

    /// CPU time of the server between two moments, for each of `count` operations.
    pub(super) fn cpu_each(
        &mut self,
        key: &'static str,
        label: &'static str,
        usage: Option<(Usage, Usage)>,
        count: u64,
    ) {
        let usage = usage.filter(|_| count > 0);
        let each = usage.map(|(from, to)| to.cpu_since(&from) * 1e6 / count as f64);
        self.figure(key, label, each, "us");
    }

    /// The floor, and the ratio of the server's cost to it.
    pub(super) fn floor(&mut self, floor: Option<Floor>) {
        let sockets = floor.map(|floor| floor.sends as f64 / floor.rounds as f64);
        let floor = floor.and_then(|floor| floor.us_per_send());
        let label = "floor: CPU per bare send(2)";
        self.figure("floor_cpu_us_per_send", label, floor, "us");
        self.figure(
            "floor_sockets_at_a_time",
            "  sockets at a time",
            sockets,
            "",
        );
        let cpu = self
            .rows
            .iter()
            .find(|row| row.key == "server_cpu_us_per_delivery");
        let cpu = cpu.and_then(|row| row.value.as_f64());
        let ratio = cpu.zip(floor).map(|(server, floor)| server / floor);
        self.figure("server_to_floor", "server / floor", ratio, "");
    }
}
