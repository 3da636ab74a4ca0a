//! Metrics of client connections: how they begin, what they send, and how they end.

use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge};
use proto::error::ErrorCode;
use proto::outcome::{Outcome, Verdict};

use super::Registrar;
use crate::core::admission;
use crate::core::rebalance::SendOn;
use crate::core::worker::Transport;
use crate::protocol::CloseReason;

/// The two kinds of client connection, as labels, by `Transport`.
pub(crate) const TYPES: [&str; 2] = ["websocket", "eventsource"];
/// Reasons for the end of both kinds of connection.
const ENDS: [&str; 4] = [
    "client_gone",
    "shutdown",
    CloseReason::OverCapacity.label(),
    CloseReason::Rebalanced.label(),
];
/// Further reasons for the end of WebSockets.
const WEBSOCKET_ENDS: [&str; 7] = [
    "panic",
    CloseReason::TooManyMessages.label(),
    "client_closed",
    CloseReason::ProtocolError.label(),
    CloseReason::Unsupported.label(),
    CloseReason::TooLarge.label(),
    CloseReason::PongMissing.label(),
];
/// Error kinds of WebSocket input.
const WEBSOCKET_ERRORS: [&str; 4] = [
    "malformed",
    "unsupported_frame",
    "frame_too_large",
    "protocol_error",
];

#[derive(Debug)]
pub(crate) struct ConnectionMetrics {
    connects: IntCounterVec,
    pub(crate) disconnects: IntCounterVec,
    pub(crate) sent_on: IntCounterVec,
    pub(crate) moved: IntCounterVec,
    pub(crate) duration: Histogram,
    pub(crate) handshake_duration: Histogram,
    pub(crate) draining: IntGauge,
    pub(crate) panics: IntCounter,
    pub(crate) messages_received: IntCounterVec,
    pub(crate) websocket_errors: IntCounterVec,
    pub(crate) accept_errors: IntCounter,
    pub(super) capacity: IntGauge,
    pub(crate) memory: IntGauge,
}

impl ConnectionMetrics {
    pub(super) fn register(registrar: &Registrar<'_>) -> prometheus::Result<Self> {
        let errors_total = registrar.counters(
            "dunlin_errors_total",
            "Errors that need attention, by kind and source.",
            &["kind", "source"],
        )?;
        let metrics = Self {
            connects: registrar.counters(
                "dunlin_connects_total",
                "Attempts of clients to connect, by type and result: `ok`, a fault of the client \
                 or of a proxy of its app (`refused`), a limit of its app or address \
                 (`rate_limited`), a full gateway (`overload`), or another fault, as of \
                 PostgreSQL (`failed`).",
                &["type", "result"],
            )?,
            disconnects: registrar.counters(
                "dunlin_disconnects_total",
                "Accepted client connections that have ended, by type and reason.",
                &["type", "reason"],
            )?,
            sent_on: registrar.counters(
                "dunlin_clients_sent_on_total",
                "New clients that were asked to connect again because another gateway has more \
                 room, by reason: this one is far above its share (above_share), is full (full), \
                 or is full and sends on more clients than arrive at the others (full_delayed).",
                &["reason"],
            )?,
            moved: registrar.counters(
                "dunlin_clients_moved_total",
                "Clients that were disconnected so that they connect to a gateway with more room, \
                 by whether they can resume all their channels.",
                &["resumes"],
            )?,
            duration: registrar.histogram(
                "dunlin_connection_duration_seconds",
                "How long client connections lasted.",
                &[
                    1.0, 10.0, 60.0, 300.0, 1_800.0, 7_200.0, 43_200.0, 172_800.0,
                ],
            )?,
            handshake_duration: registrar.histogram(
                "dunlin_handshake_duration_seconds",
                "Time from accepting a client's connection, or from its request on an existing \
                 one, until a worker owns it and sends the response.",
                &[
                    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0,
                ],
            )?,
            draining: registrar.gauge(
                "dunlin_draining",
                "1 while this gateway shuts down and disconnects its clients.",
            )?,
            panics: errors_total.with_label_values(&["panic", "connection"]),
            messages_received: registrar.counters(
                "dunlin_messages_received_total",
                "Messages from clients, by type and operation.",
                &["type", "op"],
            )?,
            websocket_errors: registrar.counters(
                "dunlin_websocket_errors_total",
                "Input of WebSocket clients that was not acceptable, by kind.",
                &["kind"],
            )?,
            accept_errors: errors_total.with_label_values(&["accept", "server"]),
            memory: registrar.gauge(
                "dunlin_client_memory_bytes",
                "Memory that this gateway counts for its connections, their requests and their \
                 channels. Beyond `clients_mib`, which it logs at its start, it closes the \
                 largest connections.",
            )?,
            capacity: registrar.gauge(
                "dunlin_connections_max",
                "Maximum number of client connections at this gateway: `connections_max`, or less \
                 if the limit of open files allows fewer.",
            )?,
        };
        metrics.prime();
        Ok(metrics)
    }

    pub(crate) fn count_connect(&self, transport: Transport, outcome: Outcome) {
        let result = match outcome.verdict {
            Verdict::Accepted => "ok",
            Verdict::Refused => "refused",
            Verdict::Limited => "rate_limited",
            Verdict::Failed if outcome == ErrorCode::OverCapacity.into() => "overload",
            Verdict::Failed => "failed",
        };
        let labels = [TYPES[transport as usize], result];
        self.connects.with_label_values(&labels).inc();
    }

    pub(crate) fn set_capacity(&self, limits: &admission::Limits) {
        let most = limits.connections_max.min(limits.files_max);
        self.capacity.set(i64::try_from(most).unwrap_or(i64::MAX));
    }

    fn prime(&self) {
        for kind in TYPES {
            for result in ["ok", "refused", "rate_limited", "overload", "failed"] {
                self.connects.with_label_values(&[kind, result]);
            }
            for reason in ENDS {
                self.disconnects.with_label_values(&[kind, reason]);
            }
        }
        for why in SendOn::ALL {
            self.sent_on.with_label_values(&[why.as_str()]);
        }
        for resumes in ["true", "false"] {
            self.moved.with_label_values(&[resumes]);
        }
        for reason in WEBSOCKET_ENDS {
            self.disconnects.with_label_values(&["websocket", reason]);
        }
        for kind in WEBSOCKET_ERRORS {
            self.websocket_errors.with_label_values(&[kind]);
        }
    }
}
