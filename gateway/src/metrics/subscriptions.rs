//! Metrics of subscriptions, of their resumption, and of gaps.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gateway_core::gaps::GapKind;
use prometheus::{IntCounter, IntCounterVec, IntGauge};
use proto::channel::ChannelKey;
use proto::position::GapReason;
use proto::rules::NamespaceRules;

use super::{LiveGaps, Registrar};

#[derive(Debug)]
pub(crate) struct SubscriptionMetrics {
    pub(crate) current: IntGauge,
    pub(crate) active_channels: IntGauge,
    /// The users with a connection. Only the server API of Centrifuge shows them.
    pub(crate) users: AtomicUsize,
    accepted: IntCounter,
    pub(crate) refused: IntCounter,
    ended_by_client: IntCounter,
    ended_by_server: IntCounter,
    ended_by_disconnect: IntCounter,
    pub(crate) recoveries_gap: IntCounter,
    gaps_announced: IntCounterVec,
    recoveries_recovered: IntCounter,
    recoveries_not_needed: IntCounter,
    live_gaps: Mutex<LiveGaps>,
    namespace_rules: Mutex<Arc<NamespaceRules>>,
}

impl SubscriptionMetrics {
    pub(super) fn register(registrar: &Registrar<'_>) -> prometheus::Result<Self> {
        let subscribes = registrar.counters(
            "dunlin_channel_subscribes_total",
            "Subscriptions that were acknowledged (ok) or refused.",
            &["result"],
        )?;
        let unsubscribes = registrar.counters(
            "dunlin_channel_unsubscribes_total",
            "Subscriptions ended, by reason: the `client` has asked, the `server` has decided, or \
             the connection has ended (`disconnect`).",
            &["reason"],
        )?;
        let recoveries = registrar.counters("dunlin_recoveries_total", "Clients that resumed a channel, by result: they received what they had missed (recovered), had missed nothing (not_needed), or could not get it (gap).", &["result"])?;
        let metrics = Self {
            current: registrar.gauge(
                "dunlin_subscriptions",
                "Current subscriptions of all clients. Like the other metrics of subscriptions, \
                 it leaves out `#server-to-user-…` and the system channels of Mastodon.",
            )?,
            active_channels: registrar.gauge(
                "dunlin_active_channels",
                "Channels with at least one subscriber at this gateway.",
            )?,
            users: AtomicUsize::new(0),
            accepted: subscribes.with_label_values(&["ok"]),
            refused: subscribes.with_label_values(&["refused"]),
            ended_by_client: unsubscribes.with_label_values(&["client"]),
            ended_by_server: unsubscribes.with_label_values(&["server"]),
            ended_by_disconnect: unsubscribes.with_label_values(&["disconnect"]),
            recoveries_gap: recoveries.with_label_values(&["gap"]),
            gaps_announced: registrar.counters(
                "dunlin_gaps_announced_total",
                "Announced gaps, by reason.",
                &["reason"],
            )?,
            recoveries_recovered: recoveries.with_label_values(&["recovered"]),
            recoveries_not_needed: recoveries.with_label_values(&["not_needed"]),
            live_gaps: Mutex::default(),
            namespace_rules: Mutex::default(),
        };
        for reason in GapReason::ALL {
            metrics.gaps_announced.with_label_values(&[reason.as_str()]);
        }
        Ok(metrics)
    }

    pub(crate) fn begin(&self) {
        self.accepted.inc();
        self.current.inc();
    }

    pub(crate) fn end(&self, is_by_client: bool) {
        match is_by_client {
            true => self.ended_by_client.inc(),
            false => self.ended_by_server.inc(),
        }
        self.current.dec();
    }

    pub(crate) fn end_by_disconnect(&self, subscriptions: usize) {
        self.ended_by_disconnect.inc_by(subscriptions as u64);
        self.current.sub(subscriptions as i64);
    }

    /// Counts a client that has resumed a channel without a gap.
    pub(crate) fn count_recovery(&self, nothing_missed: bool) {
        if nothing_missed {
            self.recoveries_not_needed.inc();
        } else {
            self.recoveries_recovered.inc();
        }
    }

    /// Sets the rules, which decide how gaps count.
    pub(crate) fn set_namespace_rules(&self, namespace_rules: &Arc<NamespaceRules>) {
        *self
            .namespace_rules
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Arc::clone(namespace_rules);
    }

    /// Counts a gap for all subscribers of a channel.
    pub(crate) fn count_live_gap(&self, key: &ChannelKey, reason: GapReason) {
        self.count_gap(key, reason, false);
    }

    /// Counts a client that has resumed a channel with a gap.
    pub(crate) fn count_resume_gap(&self, key: &ChannelKey, reason: GapReason) {
        self.recoveries_gap.inc();
        self.count_gap(key, reason, true);
    }

    fn count_gap(&self, key: &ChannelKey, reason: GapReason, resumes: bool) {
        self.gaps_announced
            .with_label_values(&[reason.as_str()])
            .inc();
        let known = self
            .namespace_rules
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let mut gaps = self.live_gaps();
        match GapKind::of(&known, key, reason, resumes) {
            GapKind::Late => return gaps.late += 1,
            GapKind::Reset => {
                gaps.reset += 1;
                gaps.resumes_reset += u64::from(resumes);
            }
            GapKind::Loss => {
                gaps.expired += 1;
                gaps.resumes_expired += u64::from(resumes);
            }
        }
        gaps.latest = Some(key.clone());
    }

    pub(super) fn live_gaps(&self) -> MutexGuard<'_, LiveGaps> {
        self.live_gaps
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
