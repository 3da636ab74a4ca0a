//! Dunlin's metrics under the names of other servers, for existing dashboards and alerts.
//! A family for which Dunlin measures nothing is left out, instead of being 0.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_config::metric_names::Names;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};

/// What happens to the labels of Dunlin's family. Series that become equal are added up.
#[derive(Clone, Copy)]
enum Labels {
    Dropped,
    /// Only series whose label begins with this text count.
    Only(&'static str, &'static str),
    Renamed(&'static str, &'static str),
}

use Labels::{Dropped, Only, Renamed};

/// Their name without its prefix, and ours.
type Table = &'static [(&'static str, &'static str, Labels)];

const BOTH: Table = &[
    ("connected", "dunlin_connected_clients", Dropped),
    (
        "new_connections_total",
        "dunlin_connects_total",
        Only("result", "ok"),
    ),
    (
        "new_disconnections_total",
        "dunlin_disconnects_total",
        Dropped,
    ),
    (
        "ws_messages_sent_total",
        "dunlin_messages_sent_total",
        Dropped,
    ),
    (
        "ws_messages_received_total",
        "dunlin_messages_received_total",
        Dropped,
    ),
    (
        "socket_transmitted_bytes",
        "dunlin_messages_sent_bytes_total",
        Dropped,
    ),
    (
        "http_calls_received_total",
        "dunlin_http_requests_total",
        Only("route", "/apps/"),
    ),
    (
        "horizontal_adapter_sent_requests",
        "dunlin_bus_messages_published_total",
        Only("kind", "request"),
    ),
    (
        "horizontal_adapter_received_responses",
        "dunlin_bus_messages_received_total",
        Only("kind", "repl"),
    ),
];

const SOKETI: Table = &[
    (
        "process_cpu_seconds_total",
        "process_cpu_seconds_total",
        Dropped,
    ),
    (
        "process_start_time_seconds",
        "process_start_time_seconds",
        Dropped,
    ),
    (
        "process_resident_memory_bytes",
        "process_resident_memory_bytes",
        Dropped,
    ),
    (
        "process_virtual_memory_bytes",
        "process_virtual_memory_bytes",
        Dropped,
    ),
    ("process_open_fds", "process_open_fds", Dropped),
    ("process_max_fds", "process_max_fds", Dropped),
];

const NODE_JS: Table = &[
    (
        "nodejs_eventloop_lag_seconds",
        "dunlin_runtime_lag_p50_seconds",
        Only("runtime", "worker"),
    ),
    (
        "nodejs_eventloop_lag_p50_seconds",
        "dunlin_runtime_lag_p50_seconds",
        Only("runtime", "worker"),
    ),
    (
        "nodejs_eventloop_lag_p90_seconds",
        "dunlin_runtime_lag_p90_seconds",
        Only("runtime", "worker"),
    ),
    (
        "nodejs_eventloop_lag_p99_seconds",
        "dunlin_runtime_lag_p99_seconds",
        Only("runtime", "worker"),
    ),
];

const SOCKUDO: Table = &[
    (
        "connection_errors_total",
        "dunlin_websocket_errors_total",
        Renamed("kind", "error_type"),
    ),
    ("active_channels", "dunlin_active_channels", Dropped),
    (
        "channel_subscriptions_total",
        "dunlin_channel_subscribes_total",
        Only("result", "ok"),
    ),
    (
        "channel_unsubscriptions_total",
        "dunlin_channel_unsubscribes_total",
        Dropped,
    ),
    (
        "rate_limit_triggered_total",
        "dunlin_rate_limit_triggered_total",
        Renamed("limiter", "limiter_type"),
    ),
    (
        "broadcast_latency_ms",
        "dunlin_e2e_latency_seconds",
        Dropped,
    ),
    (
        "horizontal_transport_messages_dropped_total",
        "dunlin_bus_dropped_total",
        Renamed("bus", "driver"),
    ),
    (
        "horizontal_transport_reconnections_total",
        "dunlin_bus_reconnects_total",
        Renamed("bus", "driver"),
    ),
];

fn label<'a>(metric: &'a Metric, name: &str) -> Option<&'a str> {
    metric
        .get_label()
        .iter()
        .find(|pair| pair.name() == name)
        .map(LabelPair::value)
}

/// The families of another server. `port` is that of the clients.
pub(super) fn families(names: Names, ours: &[MetricFamily], port: &str) -> Vec<MetricFamily> {
    let (prefix, tables): (_, &[Table]) = match names {
        Names::Soketi => ("soketi_", &[BOTH, SOKETI, NODE_JS]),
        Names::Sockudo => ("sockudo_", &[BOTH, SOCKUDO]),
        Names::Mastodon => ("", &[NODE_JS]),
    };
    let port = (names != Names::Mastodon).then_some(port);
    let find = |name: &str| ours.iter().find(|family| family.name() == name);
    let clients = find("dunlin_connected_clients")
        .into_iter()
        .flat_map(MetricFamily::get_metric);
    let apps: BTreeSet<&str> = clients.filter_map(|metric| label(metric, "app")).collect();
    // What Dunlin does not count by app can be attributed only if there is one.
    let only_app = apps.first().copied().filter(|_| apps.len() == 1);
    let translate = |(theirs, source, labels): &(&str, &str, Labels)| {
        let mut family = find(source)?.clone();
        let is_of_apps = !theirs.starts_with("process") && !theirs.starts_with("nodejs");
        family.set_metric(relabel(
            &family,
            *labels,
            only_app.filter(|_| is_of_apps),
            port,
        ));
        family.set_name(format!("{prefix}{theirs}"));
        family.set_help(format!("From {source}."));
        (!family.get_metric().is_empty()).then_some(family)
    };
    tables
        .iter()
        .copied()
        .flatten()
        .filter_map(translate)
        .collect()
}

fn relabel(
    family: &MetricFamily,
    labels: Labels,
    app: Option<&str>,
    port: Option<&str>,
) -> Vec<Metric> {
    let mut groups: BTreeMap<_, Vec<&Metric>> = BTreeMap::new();
    for metric in family.get_metric() {
        let renamed = match labels {
            Only(name, start)
                if !label(metric, name).is_some_and(|value| value.starts_with(start)) =>
            {
                continue;
            }
            Renamed(ours, theirs) => label(metric, ours).map(|value| (theirs, value)),
            _ => None,
        };
        let app = label(metric, "app").or(app).map(|app| ("app_id", app));
        groups
            .entry([app, renamed, port.map(|port| ("port", port))])
            .or_default()
            .push(metric);
    }
    let pair = |(name, value): (&str, &str)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.into());
        pair.set_value(value.into());
        pair
    };
    let series = groups.into_iter().map(|(labels, group)| {
        let mut sum = add_up(family.get_field_type(), &group);
        sum.set_label(labels.into_iter().flatten().map(pair).collect());
        sum
    });
    series.collect()
}

fn add_up(kind: MetricType, group: &[&Metric]) -> Metric {
    let mut sum = Metric::default();
    match kind {
        MetricType::COUNTER => {
            let mut counter = Counter::default();
            counter.set_value(
                group
                    .iter()
                    .map(|metric| metric.get_counter().get_value())
                    .sum(),
            );
            sum.set_counter(counter);
        }
        MetricType::GAUGE => {
            let mut gauge = Gauge::default();
            gauge.set_value(
                group
                    .iter()
                    .map(|metric| metric.get_gauge().get_value())
                    .sum(),
            );
            sum.set_gauge(gauge);
        }
        // The only histogram has one series, and is in milliseconds there.
        _ => {
            let mut histogram = group[0].get_histogram().clone();
            let mut buckets = histogram.get_bucket().to_vec();
            buckets
                .iter_mut()
                .for_each(|bucket| bucket.set_upper_bound(bucket.upper_bound() * 1e3));
            histogram.set_bucket(buckets);
            histogram.set_sample_sum(histogram.get_sample_sum() * 1e3);
            sum.set_histogram(histogram);
        }
    }
    sum
}
