//! Names without a prefix are those of Mastodon's streaming server.

use std::sync::{Arc, OnceLock};

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use runtime::metrics::Registrar;
use sqlx::PgPool;

use crate::core::worker::{Count, Transport};
use crate::protocol::mastodon::session::{Change, SYSTEM};
use crate::protocol::mastodon::stream::NAMES;

/// By [`Transport`].
const TYPES: [&str; 2] = ["websocket", "eventsource"];

/// The metrics of a gateway that serves a Mastodon instance.
#[derive(Debug, Clone)]
pub struct Metrics {
    clients: [IntGauge; 2],
    streams: IntGaugeVec,
    sent: [IntCounter; 2],
    withheld: IntCounterVec,
    pub(super) queries: IntCounterVec,
    pub(super) rechecks: IntCounterVec,
    pub(super) recheck_age: IntGauge,
    pub(super) revoked: IntCounter,
    pub(super) reloads: IntCounter,
    pool: PoolGauges,
    waiting: IntGauge,
}

/// Counts as a waiting query until it is dropped.
pub(super) struct Waiting(IntGauge);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Reads the pool at each scrape, because the pool reports no change.
#[derive(Debug, Clone)]
struct PoolGauges {
    pool: Arc<OnceLock<PgPool>>,
    total: IntGauge,
    idle: IntGauge,
}

impl Collector for PoolGauges {
    fn desc(&self) -> Vec<&Desc> {
        [self.total.desc(), self.idle.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        if let Some(pool) = self.pool.get() {
            self.total.set(pool.size().into());
            self.idle.set(pool.num_idle() as i64);
        }
        [self.total.collect(), self.idle.collect()].concat()
    }
}

impl Metrics {
    /// # Errors
    /// The registry has them already.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let registrar = Registrar { registry };
        let counters = |name: &str, help: &str, label: &str, values: &[&str]| {
            let counters = IntCounterVec::new(Opts::new(name, help), &[label])?;
            values
                .iter()
                .for_each(|value| drop(counters.with_label_values(&[value])));
            registrar.add(counters)
        };
        let clients = registrar.gauges("connected_clients", "Connected clients.", &["type"])?;
        let sent = counters(
            "messages_sent_total",
            "Events sent to clients.",
            "type",
            &[],
        )?;
        let streams = registrar.gauges(
            "connected_channels",
            "Streams of clients. Each client also has two of `system`.",
            &["type", "channel"],
        )?;
        for labels in NAMES
            .into_iter()
            .chain([SYSTEM])
            .flat_map(|name| TYPES.map(|kind| [kind, name]))
        {
            streams.with_label_values(&labels);
        }
        Ok(Self {
            clients: TYPES.map(|kind| clients.with_label_values(&[kind])),
            sent: TYPES.map(|kind| sent.with_label_values(&[kind])),
            streams,
            withheld: counters(
                "dunlin_mastodon_withheld_total",
                "Events of public and hashtag streams that could not be filtered, so that no \
                 client received them.",
                "reason",
                &["database", "malformed", "overflow"],
            )?,
            queries: counters(
                "dunlin_mastodon_queries_total",
                "Queries to PostgreSQL, except rechecks.",
                "result",
                &["ok", "failed"],
            )?,
            rechecks: counters(
                "dunlin_mastodon_rechecks_total",
                "Queries to PostgreSQL that check the tokens of open connections again.",
                "result",
                &["ok", "failed"],
            )?,
            recheck_age: registrar.gauge(
                "dunlin_mastodon_recheck_age_seconds",
                "Time since the tokens of all open connections were checked. Below 60 while \
                 PostgreSQL answers.",
            )?,
            revoked: registrar.counter(
                "dunlin_mastodon_revoked_total",
                "Tokens whose connections were ended by a recheck, and not by a message of \
                 Mastodon.",
            )?,
            reloads: registrar.counter(
                "dunlin_mastodon_reloads_total",
                "Clients that have lost events, and are disconnected so that they reload.",
            )?,
            pool: registrar.add(PoolGauges {
                pool: Arc::default(),
                total: IntGauge::new("pg_pool_total_connections", "Connections to PostgreSQL.")?,
                idle: IntGauge::new(
                    "pg_pool_idle_connections",
                    "Connections to PostgreSQL without a query.",
                )?,
            })?,
            waiting: registrar.gauge(
                "pg_pool_waiting_queries",
                "Queries that wait for a connection, and new clients whose tokens wait for the \
                 next query.",
            )?,
        })
    }

    pub(super) fn watch(&self, pool: &PgPool) {
        self.pool.pool.get_or_init(|| pool.clone());
    }

    pub(super) fn wait(&self) -> Waiting {
        self.waiting.inc();
        Waiting(self.waiting.clone())
    }

    pub(super) fn record(&self, count: &Count) {
        match count {
            Count::Connected(_, transport) => self.clients[*transport as usize].inc(),
            Count::Disconnected { transport, .. } => self.clients[*transport as usize].dec(),
            Count::Delivered(_, counts) => self
                .sent
                .iter()
                .zip(counts.sent)
                .for_each(|(all, more)| all.inc_by(more.messages)),
            _ => {}
        }
    }

    pub(super) fn count_stream(&self, transport: Transport, change: &Change) {
        let streams = self
            .streams
            .with_label_values(&[TYPES[transport as usize], change.name]);
        streams.add(if change.begins { 1 } else { -1 });
    }

    pub(super) fn withhold(&self, reason: &str) {
        self.withheld.with_label_values(&[reason]).inc();
    }
}
