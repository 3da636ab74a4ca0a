//! The few metrics that the dashboard shows, without the cost of collecting all of them.

use std::sync::atomic::Ordering::Relaxed;

use prometheus::Histogram;
use prometheus::core::Collector;
use proto::channel::ChannelKey;

use super::Metrics;
use crate::core::limits::Limiter;

/// The present values. Counters are totals since the start.
#[derive(Debug)]
pub struct Reading {
    /// Connected clients.
    pub clients: u64,
    /// The most clients that the gateway admits.
    pub clients_max: u64,
    /// Connected clients with a subscription that they cannot resume.
    pub plain: u64,
    /// Such clients that were disconnected for reading too slowly.
    pub plain_slow: u64,
    /// Such clients that the gateway has disconnected for a reason of its own.
    pub plain_interrupted: u64,
    /// Clients that were refused because the gateway or their app was full.
    pub refused_full: u64,
    /// Times that the cluster had declared the gateway dead.
    pub rebirths: u64,
    /// Publications that were written to clients.
    pub delivered: u64,
    /// Bytes that wait for full sockets.
    pub waiting_bytes: u64,
    /// Times that a client read too slowly.
    pub slow_clients: u64,
    /// Operations that exceeded a limit.
    pub limited: u64,
    /// Clients that resumed later than the history reaches.
    pub late_resumes: u64,
    /// The other gaps.
    pub gaps: LiveGaps,
    /// Whether the gateway is disconnecting its clients.
    pub drains: bool,
    /// Time from accepting a publication until its last write.
    pub delay: Histogram,
}

/// The gaps that the gateway has announced.
#[derive(Debug, Clone, Default)]
pub struct LiveGaps {
    pub(super) late: u64,
    /// A channel without a standby had lost its state.
    pub reset: u64,
    /// Another channel had, or the gateway had missed publications that the owner does not keep any more.
    pub expired: u64,
    /// The part of `reset` that answered the cursor of a client.
    pub resumes_reset: u64,
    /// The same part of `expired`.
    pub resumes_expired: u64,
    /// The channel of the latest gap.
    pub latest: Option<ChannelKey>,
}

impl Metrics {
    /// The present values.
    pub fn read(&self) -> Reading {
        let clients = self.clients.collect();
        let clients = clients.iter().flat_map(|family| family.get_metric());
        let limited = |limiter: Limiter| self.limited.with_label_values(&[limiter.as_str()]).get();
        let gaps = self.subscriptions.live_gaps().clone();
        Reading {
            clients: clients
                .map(|of_app| of_app.get_gauge().get_value() as u64)
                .sum(),
            clients_max: self.connections.capacity.get().max(0) as u64,
            plain: self.outcomes.plain.load(Relaxed),
            plain_slow: self.outcomes.plain_slow.load(Relaxed),
            plain_interrupted: self.outcomes.plain_interrupted.load(Relaxed),
            refused_full: self.outcomes.refused_full.load(Relaxed),
            rebirths: self.mesh.declared_gone.get(),
            delivered: self.delivery.delivered.get(),
            waiting_bytes: self.delivery.outbox_bytes.get().max(0) as u64,
            slow_clients: self.delivery.slow_disconnected.get() + self.delivery.slow_gap.get(),
            limited: Limiter::ALL.into_iter().map(limited).sum(),
            late_resumes: gaps.late,
            gaps,
            drains: self.connections.draining.get() > 0,
            delay: self.delivery.e2e_latency.clone(),
        }
    }
}
