//! Metrics and logs of a worker.

use std::collections::HashMap;
use std::net::IpAddr;

use proto::channel::ChannelKey;
use proto::id::AppId;
use proto::outcome::{Operation, Outcome};
use proto::time::UnixTime;

use crate::core::worker::{Count, Counts};
use crate::metrics::{Metrics, Source, TYPES, Traffic};

/// The handles of the metrics of each app that has had clients.
#[derive(Default)]
pub(super) struct AppTraffic(HashMap<AppId, [Traffic; 2]>);

impl AppTraffic {
    fn of(&mut self, metrics: &Metrics, app: AppId) -> &[Traffic; 2] {
        let handles = self.0.entry(app);
        handles.or_insert_with_key(|app| metrics.traffic(app))
    }
}

/// Updates the metrics for one [`Count`].
pub(super) fn record(metrics: &Metrics, traffic: &mut AppTraffic, count: Count) {
    match count {
        Count::Connected(app, transport) => {
            traffic.of(metrics, app)[transport as usize].clients.inc()
        }
        Count::Disconnected {
            app,
            transport,
            reason,
            lasted,
            is_plain,
            was_accepted,
        } => {
            metrics.outcomes.count_disconnect(reason, is_plain);
            let at = transport as usize;
            traffic.of(metrics, app)[at].clients.dec();
            if was_accepted {
                let disconnects = &metrics.connections.disconnects;
                disconnects.with_label_values(&[TYPES[at], reason]).inc();
                metrics.connections.duration.observe(lasted.as_secs_f64());
            }
        }
        Count::Plain => metrics.outcomes.count_plain(),
        Count::Subscribed => metrics.subscriptions.begin(),
        Count::Concluded {
            app,
            transport,
            operation,
            outcome,
            caller,
            is_repeated,
        } => {
            if !is_repeated {
                metrics
                    .outcomes
                    .count_of(caller, Some(&app), operation, outcome);
            }
            match operation {
                Operation::Connect => metrics.connections.count_connect(transport, outcome),
                Operation::Subscribe if outcome != Outcome::ACCEPTED => {
                    metrics.subscriptions.refused.inc()
                }
                _ => {}
            }
        }
        Count::RefusedPublish(outcome) => metrics.count_publish(Source::Client, outcome),
        Count::Unsubscribed { is_by_client } => metrics.subscriptions.end(is_by_client),
        Count::LostSubscriptions(count) => metrics.subscriptions.end_by_disconnect(count),
        Count::Received(transport, command) => {
            let received = &metrics.connections.messages_received;
            received
                .with_label_values(&[TYPES[transport as usize], command])
                .inc();
        }
        Count::Inflated { saved } => metrics.compression.saved_received.inc_by(saved),
        Count::Invalid(kind) => metrics
            .connections
            .websocket_errors
            .with_label_values(&[kind])
            .inc(),
        Count::AuthFailed(reason) => metrics.count_auth_failure(reason),
        Count::Limited(limiter) => metrics.count_limited(limiter, 1),
        Count::CutOff => {
            metrics.delivery.slow_disconnected.inc();
            metrics.delivery.slow_dropped.inc();
        }
        Count::Panicked => metrics.count_panic(),
        Count::Moved { resumes } => {
            let label = if resumes { "true" } else { "false" };
            metrics.connections.moved.with_label_values(&[label]).inc();
            if !resumes {
                metrics.outcomes.count_interrupted();
            }
        }
        Count::Resumed { missed } => metrics.subscriptions.count_recovery(!missed),
        Count::NotResumed => metrics.subscriptions.recoveries_gap.inc(),
        Count::ResumedWithGap(key, reason) => metrics.subscriptions.count_resume_gap(&key, reason),
        Count::Delivered(app, counts) => {
            record_deliveries(metrics, &counts);
            for (traffic, sent) in traffic.of(metrics, app).iter().zip(&counts.sent) {
                if sent.messages > 0 {
                    traffic.sent.inc_by(sent.messages);
                    traffic.sent_bytes.inc_by(sent.bytes);
                }
            }
        }
        Count::Swept {
            recipients,
            share,
            accepted_at,
        } => {
            metrics
                .delivery
                .fanout_recipients
                .observe(recipients as f64);
            metrics.delivery.fanout_share.observe(share);
            let micros = UnixTime::now().0.saturating_sub(accepted_at.0);
            metrics.delivery.e2e_latency.observe(micros as f64 / 1e6);
        }
    }
}

pub(super) fn log_slow(address: Option<IpAddr>, channels: &[ChannelKey]) {
    let (address, app) = (
        address.map(tracing::field::display),
        channels.first().map(|key| key.app.as_str()),
    );
    let channels = Vec::from_iter(channels.iter().map(|key| key.channel.without_user()));
    tracing::warn!(
        address,
        app,
        ?channels,
        "disconnected a client that reads too slowly"
    );
}

fn record_deliveries(metrics: &Metrics, counts: &Counts) {
    metrics.delivery.delivered.inc_by(counts.delivered);
    metrics.delivery.skipped_closing.inc_by(counts.closing);
    metrics
        .delivery
        .skipped_backpressure
        .inc_by(counts.left_out);
    metrics.delivery.slow_gap.inc_by(counts.fell_behind);
    metrics.delivery.client_gone.inc_by(counts.gone);
    metrics.compression.saved_sent.inc_by(counts.saved);
}

/// All workers share the gauge, so each adds the difference to its last value.
pub(super) fn update_waiting_bytes(metrics: &Metrics, last: &mut usize, now: usize) {
    let before = std::mem::replace(last, now);
    metrics
        .delivery
        .outbox_bytes
        .add(now as i64 - before as i64);
}
