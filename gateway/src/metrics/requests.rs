//! Metrics of HTTP requests, and of publishes.

use prometheus::{HistogramOpts, HistogramVec, IntCounter, IntCounterVec};
use proto::error::ErrorCode;
use proto::outcome::{Outcome, Verdict};

use super::Registrar;

/// The labels of [`Source`].
const SOURCES: [&str; 3] = ["http", "client", "playground"];
const RESULTS: [&str; 4] = ["ok", "failed", "rate_limited", "refused"];

/// The way by which a publish comes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Source {
    /// The API of any protocol.
    Http,
    /// The connection of a client.
    Client,
    /// The page of `dunlin dev`.
    Playground,
}

#[derive(Debug)]
pub(crate) struct RequestMetrics {
    pub(crate) total: IntCounterVec,
    pub(crate) duration: HistogramVec,
    /// By source and result.
    publishes: [[IntCounter; 4]; 3],
}

impl RequestMetrics {
    pub(super) fn register(registrar: &Registrar<'_>) -> prometheus::Result<Self> {
        let publishes = registrar.counters(
            "dunlin_publishes_total",
            "Requests to publish, by source (`http`, `client`, `playground`) and result: `ok`, a \
             fault of the caller, its proxy or its issuer (`refused`), a limit (`rate_limited`), \
             or a fault of Dunlin (`failed`). A batch or a broadcast counts once, with its worst \
             result.",
            &["source", "result"],
        )?;
        Ok(Self {
            total: registrar.counters(
                "dunlin_http_requests_total",
                "HTTP requests, by route, method and status code. A publish whose caller has left \
                 before the response has the code 499.",
                &["route", "method", "code"],
            )?,
            duration: registrar.add(HistogramVec::new(
                HistogramOpts::new(
                    "dunlin_http_request_duration_seconds",
                    "How long HTTP requests took, by route.",
                )
                .buckets(vec![
                    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0,
                ]),
                &["route"],
            )?)?,
            publishes: SOURCES
                .map(|source| RESULTS.map(|result| publishes.with_label_values(&[source, result]))),
        })
    }

    pub(super) fn publishes(&self, source: Source, outcome: Outcome) -> &IntCounter {
        let [ok, failed, rate_limited, refused] = &self.publishes[source as usize];
        match outcome.verdict {
            Verdict::Accepted => ok,
            // The issuer of the token is at fault, and the error budget is Dunlin's own.
            Verdict::Failed if outcome == ErrorCode::KeysUnavailable.into() => refused,
            Verdict::Failed => failed,
            Verdict::Limited => rate_limited,
            Verdict::Refused => refused,
        }
    }
}
