//! The metrics of a gateway. Closed label sets start at zero, so that `rate()` sees the first
//! increment. Frequent metrics have their handles resolved, so that counting needs no look-up.

mod evidence;
mod outcomes;
mod reading;
mod tracer;

use std::sync::Mutex;

pub use outcomes::Outcomes;
use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry,
};
use proto::app::Apps;
use proto::id::AppId;
use proto::message::{LinkKind, Message};
use proto::position::GapReason;
use proto::probe;
use proto::time::UnixTime;
use proto_bus::pem::EXPIRY_METRIC;
pub use reading::{LiveGaps, Reading};
pub use tracer::Tracer;

use crate::core::admission;
use crate::core::limits::Limiter;
use crate::core::prober;
use crate::core::rebalance::SendOn;
use crate::protocol::CloseCode;

/// The two kinds of client connection, as labels.
pub(crate) const TYPES: [&str; 2] = ["websocket", "eventsource"];
/// Reasons for the end of both kinds of connection.
const ENDS: [&str; 4] = [
    "client_gone",
    "shutdown",
    CloseCode::OverCapacity.reason(),
    CloseCode::Rebalanced.reason(),
];
/// Further reasons for the end of WebSockets.
const WEBSOCKET_ENDS: [&str; 7] = [
    "panic",
    CloseCode::TooManyMessages.reason(),
    "client_closed",
    CloseCode::ProtocolError.reason(),
    CloseCode::Unsupported.reason(),
    CloseCode::TooLarge.reason(),
    CloseCode::PongMissing.reason(),
];
/// Error kinds of WebSocket input.
const WEBSOCKET_ERRORS: [&str; 4] = [
    "malformed",
    "unsupported_frame",
    "frame_too_large",
    "protocol_error",
];

/// All metrics of a gateway.
#[derive(Debug)]
pub struct Metrics {
    /// Delays of single channels.
    pub tracer: Tracer,
    /// What happens to users.
    pub outcomes: Outcomes,
    live_gaps: Mutex<LiveGaps>,
    pub(crate) connects: IntCounterVec,
    pub(crate) disconnects: IntCounterVec,
    pub(crate) clients_sent_on: IntCounterVec,
    pub(crate) clients_moved: IntCounterVec,
    pub(crate) connection_duration: Histogram,
    pub(crate) handshake_duration: Histogram,
    pub(crate) runtime_lag_worker: Histogram,
    pub(crate) draining: IntGauge,
    connections_max: IntGauge,
    pub(crate) subscriptions: IntGauge,
    pub(crate) active_channels: IntGauge,
    pub(crate) subscribes_ok: IntCounter,
    pub(crate) subscribes_refused: IntCounter,
    pub(crate) unsubscribes_client: IntCounter,
    pub(crate) unsubscribes_disconnect: IntCounter,
    pub(crate) auth_failures: IntCounterVec,
    pub(crate) messages_received: IntCounterVec,
    pub(crate) websocket_errors: IntCounterVec,
    pub(crate) deliveries_ok: IntCounter,
    pub(crate) deliveries_client_gone: IntCounter,
    pub(crate) deliveries_slow: IntCounter,
    pub(crate) recoveries_recovered: IntCounter,
    pub(crate) recoveries_not_needed: IntCounter,
    pub(crate) recoveries_gap: IntCounter,
    pub(crate) slow_disconnected: IntCounter,
    pub(crate) slow_gap: IntCounter,
    pub(crate) outbox_bytes: IntGauge,
    pub(crate) writes_skipped_closing: IntCounter,
    pub(crate) writes_skipped_backpressure: IntCounter,
    pub(crate) fanout_recipients: Histogram,
    pub(crate) fanout_duration: Histogram,
    pub(crate) fanout_share: Histogram,
    pub(crate) fanout_batches: IntCounter,
    pub(crate) fanout_yields: IntCounter,
    pub(crate) fanout_shortcuts: IntCounter,
    pub(crate) e2e_latency: Histogram,
    pub(crate) http_requests: IntCounterVec,
    pub(crate) http_duration: HistogramVec,
    pub(crate) publishes: IntCounterVec,
    pub(crate) gaps_announced: IntCounterVec,
    pub(crate) links: Links,
    pub(crate) shared_entries: SharedEntries,
    pub(crate) nodes_silent: IntGauge,
    probes: IntCounterVec,
    probe_record: Mutex<prober::Record>,
    pub(crate) accept_errors: IntCounter,
    pub(crate) connection_panics: IntCounter,
    limited: IntCounterVec,
    certificates: IntCounterVec,
    certificate_expiry: IntGaugeVec,
    config_reloads: IntCounterVec,
    pub(crate) bus_requests: IntCounter,
    pub(crate) bus_replies: IntCounter,
    pub(crate) bus_batches: IntCounter,
    bus_shared: IntCounter,
    pub(crate) bus_repairs: IntCounter,
    pub(crate) bus_beats: IntCounter,
    pub(crate) bus_maps: IntCounter,
    pub(crate) bus_gateway_beats: IntCounter,
    pub(crate) stranger_nodes: IntCounter,
    pub(crate) interest_restated: IntCounter,
    pub(crate) lives_begun: IntCounter,
    pub(crate) bus_malformed: IntCounter,
    pub(crate) bus_refused: IntCounter,
    clients: IntGaugeVec,
    sent: IntCounterVec,
    sent_bytes: IntCounterVec,
}

/// The counters of both kinds of links.
#[derive(Debug)]
pub(crate) struct Links {
    direct: LinkMetrics,
    shared: LinkMetrics,
}

/// The counters of one kind of links.
#[derive(Debug)]
pub(crate) struct LinkMetrics {
    pub(crate) gaps: IntCounter,
    pub(crate) repaired: IntCounter,
    pub(crate) fallbacks: IntCounter,
}

/// Publications that arrived by shared links.
#[derive(Debug)]
pub(crate) struct SharedEntries {
    /// In channels with subscribers at this gateway.
    pub(crate) followed: IntCounter,
    pub(crate) other: IntCounter,
}

impl Links {
    fn register(r: &Registrar<'_>) -> Result<Self, prometheus::Error> {
        let gaps = r.counters("dunlin_link_gaps_total", "Holes in the links from nodes, by link: `direct` to this gateway, or `shared` by all gateways.", &["link"])?;
        let repaired = r.counters(
            "dunlin_link_repaired_total",
            "Lost entries of links that were repaired, by link.",
            &["link"],
        )?;
        let fallbacks = r.counters("dunlin_link_fallbacks_total", "Times that lost entries of a link could no longer be repaired, so that the gateway requested the channels by position. By link.", &["link"])?;
        let of = |link: LinkKind| {
            let link = [link.as_str()];
            LinkMetrics {
                gaps: gaps.with_label_values(&link),
                repaired: repaired.with_label_values(&link),
                fallbacks: fallbacks.with_label_values(&link),
            }
        };
        Ok(Self {
            direct: of(LinkKind::Direct),
            shared: of(LinkKind::Shared),
        })
    }

    pub(crate) fn of(&self, link: LinkKind) -> &LinkMetrics {
        match link {
            LinkKind::Direct => &self.direct,
            LinkKind::Shared => &self.shared,
        }
    }
}

/// The handles for one app and one kind of connection.
#[derive(Debug, Clone)]
pub(crate) struct Traffic {
    pub(crate) clients: IntGauge,
    pub(crate) sent: IntCounter,
    pub(crate) sent_bytes: IntCounter,
}

impl Metrics {
    /// Registers all metrics.
    ///
    /// # Errors
    /// A name exists already: the registry has the metrics of another gateway.
    pub fn register(
        registry: &Registry,
        bus: &str,
        apps: &Apps,
    ) -> Result<Self, prometheus::Error> {
        let r = Registrar { registry };
        let received = r.counters(
            "dunlin_bus_messages_received_total",
            "Messages received from the bus.",
            &["bus", "kind"],
        )?;
        let published = r.counters(
            "dunlin_bus_messages_published_total",
            "Messages published to the bus.",
            &["bus", "kind"],
        )?;
        let errors = r.counters(
            "dunlin_bus_errors_total",
            "Messages that were not valid (malformed) or that the bus rejected (refused).",
            &["bus", "kind"],
        )?;
        let shared_entries = r.counters(
            "dunlin_shared_entries_total",
            "Publications that arrived by the shared links of nodes, by whether this gateway follows their channel. `no` is the cost of sharing.",
            &["followed"],
        )?;
        let recoveries = r.counters("dunlin_recoveries_total", "Clients that resumed a channel, by result: they received what they had missed (recovered), had missed nothing (not_needed), or were notified of a gap (gap).", &["result"])?;
        let deliveries = r.counters(
            "dunlin_deliveries_total",
            "Deliveries of publications to clients, by result: written or queued (ok), the client had disconnected (client_gone), or was too slow (slow_dropped).",
            &["result"],
        )?;
        let lag = r.add(HistogramVec::new(
            HistogramOpts::new(
                "dunlin_runtime_lag_seconds",
                "Time until a tokio runtime starts a new task, measured every 200 ms. `main` is the runtime of the process, `worker` a thread that serves connections.",
            )
            .buckets(vec![0.0001, 0.0005, 0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5]),
            &["runtime"],
        )?)?;
        let slow = r.counters(
            "dunlin_slow_consumers_total",
            "Clients that read too slowly, by action: disconnected, or skipped until they had caught up, and then sent the missed publications (gap).",
            &["action"],
        )?;
        let skipped = r.counters(
            "dunlin_writes_skipped_total",
            "Deliveries that were skipped, by reason: the connection was closing, or too much data waited for it, so that the client receives them later (backpressure).",
            &["reason"],
        )?;
        let subscribes = r.counters(
            "dunlin_channel_subscribes_total",
            "Requested subscriptions, by result.",
            &["result"],
        )?;
        let unsubscribes = r.counters(
            "dunlin_channel_unsubscribes_total",
            "Subscriptions ended, by reason.",
            &["reason"],
        )?;
        let errors_total = r.counters(
            "dunlin_errors_total",
            "Errors that need attention, by kind and source.",
            &["kind", "source"],
        )?;
        let metrics = Self {
            tracer: Tracer::default(),
            outcomes: Outcomes::default(),
            live_gaps: Mutex::default(),
            connects: r.counters("dunlin_connects_total", "Client connections, by type and result.", &["type", "result"])?,
            disconnects: r.counters("dunlin_disconnects_total", "Client connections ended, by type and reason.", &["type", "reason"])?,
            clients_sent_on: r.counters("dunlin_clients_sent_on_total", "New clients that were asked to connect again because another gateway has more room, by reason: this one is far above its share (above_share), is full (full), or is full and sends on more clients than arrive at the others (full_delayed).", &["reason"])?,
            clients_moved: r.counters("dunlin_clients_moved_total", "Clients that were disconnected so that they connect to a gateway with more room, by whether they can resume all their channels.", &["resumes"])?,
            connection_duration: r.histogram(
                "dunlin_connection_duration_seconds",
                "How long client connections lasted.",
                &[1.0, 10.0, 60.0, 300.0, 1_800.0, 7_200.0, 43_200.0, 172_800.0],
            )?,
            handshake_duration: r.histogram(
                "dunlin_handshake_duration_seconds",
                "Time from accepting a client's connection, or from its request on an existing one, until a worker owns it and sends the response.",
                &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0],
            )?,
            runtime_lag_worker: lag.with_label_values(&["worker"]),
            draining: r.gauge("dunlin_draining", "1 while this gateway shuts down and disconnects its clients.")?,
            connections_max: r.gauge("dunlin_connections_max", "Maximum number of client connections at this gateway: `connections_max`, or less if the limit of open files allows fewer.")?,
            subscriptions: r.gauge("dunlin_subscriptions", "Current subscriptions of all clients.")?,
            active_channels: r.gauge("dunlin_active_channels", "Channels with at least one subscriber, summed over workers.")?,
            subscribes_ok: subscribes.with_label_values(&["ok"]),
            subscribes_refused: subscribes.with_label_values(&["refused"]),
            unsubscribes_client: unsubscribes.with_label_values(&["client"]),
            unsubscribes_disconnect: unsubscribes.with_label_values(&["disconnect"]),
            auth_failures: r.counters("dunlin_auth_failures_total", "Signatures that were refused, by reason.", &["reason"])?,
            messages_received: r.counters("dunlin_messages_received_total", "Messages from clients, by type and operation.", &["type", "op"])?,
            websocket_errors: r.counters("dunlin_websocket_errors_total", "Input of WebSocket clients that was not acceptable, by kind.", &["kind"])?,
            deliveries_ok: deliveries.with_label_values(&["ok"]),
            deliveries_client_gone: deliveries.with_label_values(&["client_gone"]),
            deliveries_slow: deliveries.with_label_values(&["slow_dropped"]),
            recoveries_recovered: recoveries.with_label_values(&["recovered"]),
            recoveries_not_needed: recoveries.with_label_values(&["not_needed"]),
            recoveries_gap: recoveries.with_label_values(&["gap"]),
            slow_disconnected: slow.with_label_values(&["disconnected"]),
            slow_gap: slow.with_label_values(&["gap"]),
            outbox_bytes: r.gauge("dunlin_outbox_bytes", "Bytes that wait to be written to clients whose sockets are full.")?,
            writes_skipped_closing: skipped.with_label_values(&["closing"]),
            writes_skipped_backpressure: skipped.with_label_values(&["backpressure"]),
            fanout_recipients: r.histogram(
                "dunlin_fanout_recipients",
                "Recipients of one publication in one worker.",
                &[1.0, 10.0, 100.0, 1_000.0, 10_000.0, 100_000.0],
            )?,
            fanout_duration: r.histogram(
                "dunlin_fanout_duration_seconds",
                "Time from a worker's first write of a publication to its last. Does not include data that waits for full sockets.",
                &[0.00001, 0.0001, 0.0005, 0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5],
            )?,
            fanout_share: r.histogram(
                "dunlin_fanout_share_ratio",
                "Recipients of one publication as a fraction of a worker's connections.",
                &[0.001, 0.005, 0.01, 0.05, 0.1, 0.25, 0.5, 0.75, 1.0],
            )?,
            fanout_batches: r.counter("dunlin_fanout_batches_total", "Slices into which workers divide deliveries.")?,
            fanout_yields: r.counter("dunlin_fanout_yields_total", "Times that a worker interrupted a delivery for other tasks.")?,
            fanout_shortcuts: r.counter("dunlin_fanout_shortcuts_total", "Times that a publication was delivered in place of an idle worker, without waking it.")?,
            e2e_latency: r.histogram(
                "dunlin_e2e_latency_seconds",
                "Time from accepting a publication until a worker has written it to the last of its clients.",
                &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5],
            )?,
            http_requests: r.counters("dunlin_http_requests_total", "HTTP requests, by route, method and status code.", &["route", "method", "code"])?,
            http_duration: r.add(HistogramVec::new(
                HistogramOpts::new("dunlin_http_request_duration_seconds", "How long HTTP requests took, by route.")
                    .buckets(vec![0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0]),
                &["route"],
            )?)?,
            publishes: r.counters("dunlin_publishes_total", "Requests to publish, by source and result.", &["source", "result"])?,
            gaps_announced: r.counters("dunlin_gaps_announced_total", "Announced gaps, by reason.", &["reason"])?,
            links: Links::register(&r)?,
            shared_entries: SharedEntries {
                followed: shared_entries.with_label_values(&["yes"]),
                other: shared_entries.with_label_values(&["no"]),
            },
            nodes_silent: r.gauge("dunlin_nodes_silent", "Nodes that have been silent for 2 s.")?,
            probes: r.counters("dunlin_probes_total", "Probes that this gateway has sent through the owners of shards, by outcome: they came back (delivered), a node of an earlier release answered (acknowledged), refused, or timed_out.", &["outcome"])?,
            probe_record: Mutex::default(),
            accept_errors: errors_total.with_label_values(&["accept", "server"]),
            connection_panics: errors_total.with_label_values(&["panic", "connection"]),
            certificates: r.counters("dunlin_certificate_reloads_total", "Reloads of the certificate after its files had changed, by result.", &["result"])?,
            certificate_expiry: r.add(IntGaugeVec::new(Opts::new(EXPIRY_METRIC.0, EXPIRY_METRIC.1), &["use"])?)?,
            config_reloads: r.counters("dunlin_config_reloads_total", "Times that the gateway has read its configuration file again after a change, by result. After `failed`, the apps stay as they were.", &["result"])?,
            limited: r.counters("dunlin_rate_limit_triggered_total", "Operations of clients and backends that exceeded a limit, by limiter.", &["limiter"])?,
            bus_requests: published.with_label_values(&[bus, "request"]),
            bus_replies: received.with_label_values(&[bus, "reply"]),
            bus_shared: received.with_label_values(&[bus, "shared"]),
            bus_batches: received.with_label_values(&[bus, "batch"]),
            bus_repairs: received.with_label_values(&[bus, "repair"]),
            bus_beats: received.with_label_values(&[bus, "beat"]),
            bus_maps: received.with_label_values(&[bus, "map"]),
            bus_gateway_beats: published.with_label_values(&[bus, "beat"]),
            stranger_nodes: r
                .counters(
                    "dunlin_strangers_total",
                    "Beats from processes of another cluster that uses this cluster's name on the bus, by kind of process.",
                    &["kind"],
                )?
                .with_label_values(&["node"]),
            interest_restated: r.counter(
                "dunlin_interest_restated_total",
                "Times that the gateway joined all channels of a shard again, because the owner had requested it or the cluster had declared the gateway dead.",
            )?,
            lives_begun: r.counter(
                "dunlin_declared_gone_total",
                "Times that the cluster had declared this gateway dead, because it had been silent for 2 s, so that it continued with a new incarnation.",
            )?,
            bus_malformed: errors.with_label_values(&[bus, "malformed"]),
            bus_refused: errors.with_label_values(&[bus, "refused"]),
            clients: r.add(IntGaugeVec::new(Opts::new("dunlin_connected_clients", "Current client connections, by type and app."), &["type", "app"])?)?,
            sent: r.counters("dunlin_messages_sent_total", "Publications sent to clients, by type and app.", &["type", "app"])?,
            sent_bytes: r.counters("dunlin_messages_sent_bytes_total", "Bytes of publications sent to clients, by type and app.", &["type", "app"])?,
        };
        metrics.add_apps(apps);
        metrics.prime();
        Ok(metrics)
    }

    /// Exposes the metrics of new apps, from 0 on.
    pub fn add_apps(&self, apps: &Apps) {
        for app in apps.iter() {
            self.traffic(&app.id);
        }
    }

    /// Resolves the handles of an app, in the order of [`TYPES`]. This takes a lock, so workers
    /// keep them.
    pub(crate) fn traffic(&self, app: &AppId) -> [Traffic; 2] {
        TYPES.map(|kind| self.new_traffic(kind, app))
    }

    fn new_traffic(&self, kind: &str, app: &AppId) -> Traffic {
        let labels = [kind, app.as_str()];
        Traffic {
            clients: self.clients.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            sent_bytes: self.sent_bytes.with_label_values(&labels),
        }
    }

    /// Counts a message from the bus, by kind.
    pub(crate) fn count_received(&self, message: &Message) {
        match message {
            Message::Replies(replies) if probe::are_acknowledgements(&replies.replies) => {
                self.bus_beats.inc()
            }
            Message::Replies(_) => self.bus_replies.inc(),
            // A batch without publications is a beat of the link, or has echoes of probes.
            Message::Batch(batch) if probe::are_echoes(&batch.entries) => self.bus_beats.inc(),
            Message::Batch(_) => self.bus_batches.inc(),
            Message::Repair(_) | Message::SharedRepair(_) => self.bus_repairs.inc(),
            Message::Shared(shared) if shared.batch.entries.is_empty() => self.bus_beats.inc(),
            Message::Shared(_) => self.bus_shared.inc(),
            Message::NodeBeat(_) => self.bus_beats.inc(),
            Message::Map(_) => self.bus_maps.inc(),
            // Only for nodes. The mesh counts them as malformed.
            Message::Requests(_)
            | Message::GatewayBeat(_)
            | Message::GatewayDeliveries(_)
            | Message::GatewayCounts(_) => {}
        }
    }

    fn prime(&self) {
        for kind in TYPES {
            for result in ["ok", "refused", "rate_limited", "overload"] {
                self.connects.with_label_values(&[kind, result]);
            }
            for reason in ENDS {
                self.disconnects.with_label_values(&[kind, reason]);
            }
        }
        for why in SendOn::ALL {
            self.clients_sent_on.with_label_values(&[why.as_str()]);
        }
        for resumes in ["true", "false"] {
            self.clients_moved.with_label_values(&[resumes]);
        }
        for reason in WEBSOCKET_ENDS {
            self.disconnects.with_label_values(&["websocket", reason]);
        }
        for op in [
            "subscribe",
            "unsubscribe",
            "signin",
            "ping",
            "pong",
            "unsupported",
        ] {
            self.messages_received.with_label_values(&["websocket", op]);
        }
        for reason in ["expired", "bad_signature", "missing"] {
            self.auth_failures.with_label_values(&[reason]);
        }
        for kind in WEBSOCKET_ERRORS {
            self.websocket_errors.with_label_values(&[kind]);
        }
        for source in ["http", "playground"] {
            self.publishes.with_label_values(&[source, "ok"]);
            self.publishes.with_label_values(&[source, "failed"]);
        }
        self.certificate_reloads();
        for result in ["ok", "failed"] {
            self.config_reloads.with_label_values(&[result]);
        }
        for outcome in prober::Outcome::ALL {
            self.probes.with_label_values(&[outcome.as_str()]);
        }
        for limiter in Limiter::ALL {
            self.limited.with_label_values(&[limiter.as_str()]);
        }
        for reason in GapReason::ALL {
            self.gaps_announced.with_label_values(&[reason.as_str()]);
        }
        self.http_requests
            .with_label_values(&["/apps/{id}/events", "POST", "200"]);
        self.http_duration.with_label_values(&["/apps/{id}/events"]);
    }
}

impl Metrics {
    /// Reloads of the certificate: successful and failed.
    pub(crate) fn certificate_reloads(&self) -> [IntCounter; 2] {
        ["ok", "failed"].map(|result| self.certificates.with_label_values(&[result]))
    }

    /// The present certificate for clients expires at this time. Without a certificate, there is
    /// no such metric.
    pub fn certificate_expires_at(&self, expiry: UnixTime) {
        let expires = self.certificate_expiry.with_label_values(&["client"]);
        expires.set(expiry.secs() as i64);
    }

    /// Counts a change of the configuration file, and whether the new file is valid.
    pub fn count_config_reload(&self, is_valid: bool) {
        let result = if is_valid { "ok" } else { "failed" };
        self.config_reloads.with_label_values(&[result]).inc();
    }

    pub(crate) fn set_capacity(&self, limits: &admission::Limits) {
        let most = limits.connections_max.min(limits.files_max);
        self.connections_max
            .set(i64::try_from(most).unwrap_or(i64::MAX));
    }

    /// Counts operations that exceeded a limit.
    pub(crate) fn count_limited(&self, limiter: Limiter, times: u64) {
        let limited = self.limited.with_label_values(&[limiter.as_str()]);
        limited.inc_by(times);
    }

    /// Counts a client that has resumed a channel without a gap.
    pub(crate) fn count_recovery(&self, nothing_missed: bool) {
        if nothing_missed {
            self.recoveries_not_needed.inc();
        } else {
            self.recoveries_recovered.inc();
        }
    }
}

struct Registrar<'a> {
    registry: &'a Registry,
}

impl Registrar<'_> {
    fn add<C: Collector + Clone + 'static>(&self, collector: C) -> Result<C, prometheus::Error> {
        self.registry.register(Box::new(collector.clone()))?;
        Ok(collector)
    }

    fn counter(&self, name: &str, help: &str) -> Result<IntCounter, prometheus::Error> {
        self.add(IntCounter::new(name, help)?)
    }

    fn counters(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<IntCounterVec, prometheus::Error> {
        self.add(IntCounterVec::new(Opts::new(name, help), labels)?)
    }

    fn gauge(&self, name: &str, help: &str) -> Result<IntGauge, prometheus::Error> {
        self.add(IntGauge::new(name, help)?)
    }

    fn histogram(
        &self,
        name: &str,
        help: &str,
        buckets: &[f64],
    ) -> Result<Histogram, prometheus::Error> {
        self.add(Histogram::with_opts(
            HistogramOpts::new(name, help).buckets(buckets.to_vec()),
        )?)
    }
}
