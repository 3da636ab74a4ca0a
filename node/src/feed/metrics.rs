//! The metrics of the connection to Redis. Names without a prefix are those of Mastodon.

use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};
use runtime::metrics::Registrar;

use super::conditions;
use crate::core::feed::{Cause, Feed};

/// The metrics of the connection to Redis.
#[derive(Debug, Clone)]
pub struct Metrics {
    pub(super) received: IntCounter,
    dropped: IntCounterVec,
    pub(super) connects: IntCounter,
    gaps: IntCounterVec,
    connected: IntGauge,
    subscriptions: IntGauge,
}

impl Metrics {
    /// # Errors
    /// The registry has them already.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let registrar = Registrar { registry };
        let dropped = Opts::new(
            "dunlin_redis_dropped_total",
            "Messages from Redis that were not published, by reason: malformed, too_large, or overflow during a move or in a shard that holds too much.",
        );
        let dropped = registrar.add(IntCounterVec::new(dropped, &["reason"])?)?;
        for reason in ["malformed", "too_large", "overflow"] {
            dropped.with_label_values(&[reason]);
        }
        let gaps = Opts::new(
            "dunlin_redis_gaps_total",
            "Times that a channel may have lost messages from Redis, so that its clients must reload, by reason: a new connection, a new owner, a late subscription, or overflow.",
        );
        let gaps = registrar.add(IntCounterVec::new(gaps, &["reason"])?)?;
        for cause in Cause::ALL {
            gaps.with_label_values(&[cause.as_str()]);
        }
        Ok(Self {
            dropped,
            gaps,
            received: registrar.counter(
                "redis_messages_received_total",
                "Messages that this node has received from Redis.",
            )?,
            connects: registrar.counter(
                "dunlin_redis_connects_total",
                "Connections to Redis. Messages may have been lost before each one.",
            )?,
            connected: registrar.gauge(
                "dunlin_redis_connected",
                "Whether this node is connected to Redis: 1 or 0. Also 0 while Redis is stalled.",
            )?,
            subscriptions: registrar.gauge(
                "redis_subscriptions",
                "Channels of Redis that this node listens to.",
            )?,
        })
    }

    /// Whether the node is connected to Redis.
    pub fn is_connected(&self) -> bool {
        self.connected.get() > 0
    }

    pub(super) fn count_dropped(&self, reason: &str, count: u64) {
        let dropped = self.dropped.with_label_values(&[reason]);
        dropped.inc_by(count);
        conditions::dropped(reason, dropped.get());
    }

    pub(super) fn observe(&self, is_connected: bool, feed: &mut Feed) {
        self.connected.set(is_connected.into());
        self.subscriptions.set(if is_connected {
            feed.channels() as i64
        } else {
            0
        });
        for (cause, count) in feed.take_gaps() {
            self.gaps.with_label_values(&[cause.as_str()]).inc_by(count);
            conditions::missed(cause);
        }
        if feed.dropped > 0 {
            self.count_dropped("overflow", std::mem::take(&mut feed.dropped));
        }
    }
}
