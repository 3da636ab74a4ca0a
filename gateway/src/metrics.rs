//! The metrics of a gateway. Closed label sets start at zero, so that `rate()` sees the first
//! increment. Frequent metrics have their handles resolved, so that counting needs no look-up.

mod compression;
mod connections;
mod delivery;
mod evidence;
mod mesh;
mod outcomes;
mod publish;
mod reading;
mod requests;
mod subscriptions;
mod tallies;
mod tracer;

use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};
use proto::app::Apps;
use proto::error::ErrorCode;
use proto::id::AppId;
use proto::outcome::{Operation, Outcome};
use proto::probe::Evidence;
use proto::time::Timestamp;
use runtime::metrics::Registrar;
use runtime::pem::{EXPIRY_METRIC, Expiry, LIFETIME_METRIC};

use crate::core::limits::Limiter;
use crate::core::token;
use crate::core::worker::Publisher;
use compression::CompressionMetrics;
use connections::ConnectionMetrics;
pub(crate) use connections::TYPES;
use delivery::DeliveryMetrics;
use evidence::ProbeMetrics;
use mesh::MeshMetrics;
pub use outcomes::Outcomes;
pub(crate) use publish::PublishCount;
pub use reading::{LiveGaps, Reading};
use requests::RequestMetrics;
pub(crate) use requests::Source;
use subscriptions::SubscriptionMetrics;
pub use tallies::Tallies;
pub use tracer::Tracer;

/// The reason for a client of Mastodon without a valid token.
pub(crate) const MASTODON_TOKEN: &str = "mastodon_token";

/// All metrics of a gateway.
#[derive(Debug)]
pub struct Metrics {
    /// Delays of single channels.
    pub tracer: Tracer,
    /// Deliveries of single channels.
    pub tallies: Tallies,
    /// What happens to single clients.
    pub recorder: crate::Recorder,
    /// What happens to users.
    pub outcomes: Outcomes,
    pub(crate) connections: ConnectionMetrics,
    pub(crate) subscriptions: SubscriptionMetrics,
    pub(crate) delivery: DeliveryMetrics,
    pub(crate) compression: CompressionMetrics,
    pub(crate) requests: RequestMetrics,
    pub(crate) mesh: MeshMetrics,
    pub(crate) probes: ProbeMetrics,
    /// Seconds since the last fetch of a key set, by app and issuer.
    pub key_set_age: IntGaugeVec,
    pub(crate) token_checks: IntCounter,
    pub(crate) history_reads: IntCounter,
    auth_failures: IntCounterVec,
    limited: IntCounterVec,
    certificates: IntCounterVec,
    certificate_expiry: IntGaugeVec,
    certificate_lifetime: IntGaugeVec,
    config_reloads: IntCounterVec,
    clients: IntGaugeVec,
    sent: IntCounterVec,
    sent_bytes: IntCounterVec,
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
        let registrar = &Registrar { registry };
        let metrics = Self {
            tracer: Tracer::default(),
            tallies: Tallies::default(),
            recorder: crate::Recorder::default(),
            outcomes: Outcomes::default(),
            connections: ConnectionMetrics::register(registrar)?,
            subscriptions: SubscriptionMetrics::register(registrar)?,
            delivery: DeliveryMetrics::register(registrar)?,
            compression: CompressionMetrics::register(registrar)?,
            requests: RequestMetrics::register(registrar)?,
            mesh: MeshMetrics::register(registrar, bus)?,
            probes: ProbeMetrics::register(registrar)?,
            key_set_age: registrar.gauges(
                "dunlin_jwks_age_seconds",
                "Time since the keys of an issuer were last fetched, or since the first attempt, \
                 by app and issuer.",
                &["app", "issuer"],
            )?,
            token_checks: registrar.counter(
                "dunlin_token_checks_total",
                "Verifications of tokens. A Pusher connection needs one for all subscriptions \
                 with the same token.",
            )?,
            history_reads: registrar.counter(
                "dunlin_history_reads_total",
                "Pages of histories that the gateway has requested from owners. Equal reads and \
                 rewinds share one.",
            )?,
            auth_failures: registrar.counters(
                "dunlin_auth_failures_total",
                "Signatures and tokens that were refused, by reason.",
                &["reason"],
            )?,
            limited: registrar.counters(
                "dunlin_rate_limit_triggered_total",
                "Operations of clients and backends that exceeded a limit, by limiter.",
                &["limiter"],
            )?,
            certificates: registrar.counters(
                "dunlin_certificate_reloads_total",
                "Reloads of the certificate after its files had changed, by result.",
                &["result"],
            )?,
            certificate_expiry: registrar.gauges(EXPIRY_METRIC.0, EXPIRY_METRIC.1, &["use"])?,
            certificate_lifetime: registrar.gauges(
                LIFETIME_METRIC.0,
                LIFETIME_METRIC.1,
                &["use"],
            )?,
            config_reloads: registrar.counters(
                "dunlin_config_reloads_total",
                "Times that the gateway has read its configuration file again after a change, by \
                 result. After `failed`, the apps stay as they were.",
                &["result"],
            )?,
            clients: registrar.gauges(
                "dunlin_connected_clients",
                "Current client connections, by type and app.",
                &["type", "app"],
            )?,
            sent: registrar.counters(
                "dunlin_messages_sent_total",
                "Messages sent to clients, live or when they resume, by type and app. A message \
                 counts when it is written or queued. Joins, leaves, counts and gaps are not \
                 included.",
                &["type", "app"],
            )?,
            sent_bytes: registrar.counters(
                "dunlin_messages_sent_bytes_total",
                "Bytes of the messages sent to clients, by type and app.",
                &["type", "app"],
            )?,
        };
        metrics.add_apps(apps);
        metrics.prime();
        crate::protocol::prime_metrics(&metrics);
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

    /// What the probes of this gateway show at this time.
    pub fn evidence(&self, now: Timestamp) -> Evidence {
        self.probes.record().evidence(now)
    }

    /// Reloads of the certificate: successful and failed.
    pub(crate) fn certificate_reloads(&self) -> [IntCounter; 2] {
        ["ok", "failed"].map(|result| self.certificates.with_label_values(&[result]))
    }

    /// Takes the expiry of the present certificate for clients. Without a certificate, there are
    /// no such metrics.
    pub fn set_certificate_expiry(&self, expiry: Expiry) {
        let expires = self.certificate_expiry.with_label_values(&["client"]);
        expires.set(expiry.at.secs() as i64);
        let lifetime = self.certificate_lifetime.with_label_values(&["client"]);
        lifetime.set(expiry.lifetime.as_secs() as i64);
    }

    /// Counts a change of the configuration file, and whether the new file is valid.
    pub fn count_config_reload(&self, is_valid: bool) {
        let result = if is_valid { "ok" } else { "failed" };
        self.config_reloads.with_label_values(&[result]).inc();
    }

    /// Counts operations that exceeded a limit.
    pub(crate) fn count_limited(&self, limiter: Limiter, times: u64) {
        let limited = self.limited.with_label_values(&[limiter.as_str()]);
        limited.inc_by(times);
    }

    /// Counts one request to publish, whatever its protocol.
    pub(crate) fn count_publish(&self, source: Source, outcome: Outcome) {
        self.requests.publishes(source, outcome).inc();
        if outcome == ErrorCode::TooLarge.into() {
            self.count_limited(Limiter::MessageSize, 1);
        }
    }

    /// Counts an order of a worker, whose session gets no result. Without an event, no client has sent it.
    pub(crate) fn conclude_publish(&self, app: &AppId, publisher: &Publisher, outcome: Outcome) {
        self.outcomes.count(Some(app), Operation::Publish, outcome);
        if publisher.event.is_some() {
            self.count_publish(Source::Client, outcome);
        }
    }

    /// Counts a signature or token that was refused.
    pub(crate) fn count_auth_failure(&self, reason: &str) {
        self.auth_failures.with_label_values(&[reason]).inc();
    }

    /// Counts and logs a panic that has ended one connection.
    pub(crate) fn count_panic(&self) {
        self.connections.panics.inc();
        tracing::error!("a bug: a connection was closed after a panic; please report it");
    }

    fn prime(&self) {
        for reason in token::Error::REASONS
            .into_iter()
            .chain(["missing", MASTODON_TOKEN])
        {
            self.auth_failures.with_label_values(&[reason]);
        }
        self.certificate_reloads();
        for result in ["ok", "failed"] {
            self.config_reloads.with_label_values(&[result]);
        }
        for limiter in Limiter::ALL {
            self.limited.with_label_values(&[limiter.as_str()]);
        }
    }
}
