//! Metrics of permessage-deflate: which clients have it, and what it saves.

use prometheus::{IntCounter, IntCounterVec};

use super::Registrar;
use crate::core::websocket::Negotiation;

#[derive(Debug)]
pub(crate) struct CompressionMetrics {
    pub(crate) saved_sent: IntCounter,
    pub(crate) saved_received: IntCounter,
    handshakes: IntCounterVec,
}

impl CompressionMetrics {
    pub(super) fn register(registrar: &Registrar<'_>) -> prometheus::Result<Self> {
        let saved = registrar.counters(
            "dunlin_compression_saved_bytes_total",
            "Bytes that compression has saved, by direction: in publications to clients (sent), \
             and in messages of clients (received). `dunlin_messages_sent_bytes_total` counts \
             publications after compression.",
            &["direction"],
        )?;
        let handshakes = registrar.counters(
            "dunlin_compression_handshakes_total",
            "WebSocket handshakes while `compression` is on, by result. Only `accepted` has \
             compression. Other clients did not ask for it (not_offered), made an invalid offer \
             or asked for a small window (unsupported_parameters), or are Safari 15.0 to 15.3 \
             (faulty_browser).",
            &["result"],
        )?;
        for result in Negotiation::LABELS {
            handshakes.with_label_values(&[result]);
        }
        Ok(Self {
            saved_sent: saved.with_label_values(&["sent"]),
            saved_received: saved.with_label_values(&["received"]),
            handshakes,
        })
    }

    pub(crate) fn count(&self, negotiation: Negotiation) {
        let result = negotiation.label();
        self.handshakes.with_label_values(&[result]).inc();
    }
}
