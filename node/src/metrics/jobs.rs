//! The metrics of webhook deliveries. Their labels come from the configuration.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use prometheus::{Histogram, IntCounterVec, IntGaugeVec, Registry};
use proto::id::AppId;
use proto::time::Timestamp;
use proto::webhook::EndpointInfo;
use runtime::metrics::Registrar;

use crate::core::webhooks::dispatcher::{LastAnswer, Loss, Request};

const SECONDS: [f64; 11] = [
    0.01, 0.025, 0.05, 0.1, 0.3, 1.0, 4.0, 15.0, 60.0, 600.0, 3_600.0,
];
const LABELS: [&str; 2] = ["app", "endpoint"];

/// The metrics of webhook deliveries.
#[derive(Debug)]
pub struct JobMetrics {
    processed: IntCounterVec,
    failed: IntCounterVec,
    lost: IntCounterVec,
    last_answers: IntCounterVec,
    /// Waiting, dead, the oldest age, unreachable.
    gauges: [IntGaugeVec; 4],
    duration: Histogram,
    latency: Histogram,
    /// The endpoints with series, and whether their last attempt had failed.
    known: Mutex<BTreeMap<[String; 2], bool>>,
}

impl JobMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let registrar = Registrar { registry };
        let gauge = |name: &str, help: &str| registrar.gauges(name, help, &LABELS);
        let histogram = |name: &str, help: &str| registrar.histogram(name, help, &SECONDS);
        Ok(Self {
            processed: registrar.counters(
                "dunlin_jobs_processed_total",
                "Webhook events that an endpoint has accepted.",
                &LABELS,
            )?,
            failed: registrar.counters(
                "dunlin_jobs_failed_total",
                "Webhook events in requests that have failed; each attempt counts.",
                &LABELS,
            )?,
            lost: registrar.counters(
                "dunlin_jobs_final_failures_total",
                "Webhook events that were given up, by reason: expired, refused, removed or \
                 overflow.",
                &["app", "endpoint", "reason"],
            )?,
            last_answers: registrar.counters(
                "dunlin_jobs_given_up_total",
                "Webhook events that were given up, by the last answer of the endpoint: \
                 `unreachable` (no answer), `unavailable` (408, 429, 502 to 504), `unauthorized` \
                 (401, 403), `gone` (404, 410), `redirect`, `server_error`, `rejected` (any other \
                 status), or `none` (no request had failed, or the endpoint was removed).",
                &["app", "endpoint", "answer"],
            )?,
            gauges: [
                gauge(
                    "dunlin_jobs_waiting",
                    "Webhook events that are not delivered yet.",
                )?,
                gauge(
                    "dunlin_jobs_dead",
                    "Webhook events that were given up and can be retried by an operator.",
                )?,
                gauge(
                    "dunlin_jobs_oldest_age_seconds",
                    "Age of the oldest webhook event that waits.",
                )?,
                gauge(
                    "dunlin_webhook_endpoint_unreachable",
                    "1 if the endpoint has answered no request for a minute.",
                )?,
            ],
            duration: histogram(
                "dunlin_job_duration_seconds",
                "Duration of webhook requests.",
            )?,
            latency: histogram(
                "dunlin_job_latency_seconds",
                "Age of the oldest event of an accepted webhook request when it was sent.",
            )?,
            known: Mutex::default(),
        })
    }

    /// Creates the series of an endpoint.
    pub fn add_endpoint(&self, app: &str, name: &str) {
        for counter in [&self.processed, &self.failed] {
            counter.with_label_values(&[app, name]);
        }
        for gauge in &self.gauges {
            gauge.with_label_values(&[app, name]);
        }
        for loss in Loss::ALL {
            self.lost.with_label_values(&[app, name, loss.as_str()]);
        }
        for answer in LastAnswer::ALL {
            self.last_answers
                .with_label_values(&[app, name, answer.as_str()]);
        }
    }

    pub(crate) fn count(
        &self,
        request: &Request,
        began: Timestamp,
        ended: Timestamp,
        is_accepted: bool,
    ) {
        let labels = [request.target.app.as_str(), &request.target.name];
        let counter = if is_accepted {
            &self.processed
        } else {
            &self.failed
        };
        counter
            .with_label_values(&labels)
            .inc_by(request.events.len() as u64);
        self.duration.observe(ended.since(began).as_secs_f64());
        if is_accepted {
            self.latency
                .observe(began.since(request.since).as_secs_f64());
        }
    }

    /// Returns how many jobs the endpoint has lost for this reason.
    pub(crate) fn lose(&self, app: &AppId, endpoint: &str, loss: Loss, answer: LastAnswer) -> u64 {
        let labels = [app.as_str(), endpoint, answer.as_str()];
        self.last_answers.with_label_values(&labels).inc();
        let lost = self
            .lost
            .with_label_values(&[app.as_str(), endpoint, loss.as_str()]);
        lost.inc();
        lost.get()
    }

    /// The jobs that were given up, and whether the last request to any endpoint has failed.
    pub fn failures(&self) -> (u64, bool) {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let [_, dead, ..] = &self.gauges;
        let given_up = known
            .keys()
            .map(|labels| dead.with_label_values(labels).get() as u64);
        (given_up.sum(), known.values().any(|fails| *fails))
    }

    /// Sets the gauges.
    pub(crate) fn observe(&self, endpoints: impl Iterator<Item = (EndpointInfo, Duration)>) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *known);
        for (info, age) in endpoints {
            let labels = [info.app.to_string(), info.name];
            let [app, endpoint] = &labels;
            if before.remove(&labels).is_none() {
                self.add_endpoint(app, endpoint);
            }
            let values = [
                info.waiting,
                info.failed,
                age.as_secs(),
                info.unreachable.into(),
            ];
            for (gauge, value) in self.gauges.iter().zip(values) {
                gauge.with_label_values(&labels).set(value as i64);
            }
            known.insert(labels, info.response.is_some());
        }
        for (labels, gauge) in before
            .keys()
            .flat_map(|labels| self.gauges.iter().map(move |gauge| (labels, gauge)))
        {
            let _ = gauge.remove_label_values(labels);
        }
    }
}
