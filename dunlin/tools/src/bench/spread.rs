//! Subscribers at several gateways. Each gateway has a crowd of its own, so together they can have
//! more connections than one process may open.

use super::crowd::{Crowd, Followers, wait_for_count};
use super::setup::Setup;
use super::subscribers::{DeliveryTotals, latency_histogram};
use crate::client::Server;

/// One crowd for each gateway.
pub(super) struct Crowds(Vec<Crowd>);

impl Crowds {
    /// Divides the subscribers evenly, and connects them to one gateway after the other.
    pub(super) fn start(
        setup: &Setup,
        gateways: &[Server],
        followers: Followers<'_>,
    ) -> anyhow::Result<Self> {
        let first_of = |index: usize| followers.count * index / gateways.len();
        let crowds = gateways.iter().enumerate().map(|(index, gateway)| {
            let first = first_of(index);
            let count = first_of(index + 1) - first;
            Crowd::start_at(setup, gateway, first, Followers { count, ..followers })
        });
        crowds.collect::<anyhow::Result<_>>().map(Self)
    }

    /// Waits like [`Crowd::wait_for`]. The percentiles are those of all deliveries together.
    pub(super) fn wait_for(&mut self, expected: u64) -> anyhow::Result<DeliveryTotals> {
        wait_for_count(expected, || self.0.iter_mut().map(Crowd::count).sum())?;
        let (mut all, mut latencies) = (DeliveryTotals::default(), latency_histogram()?);
        for crowd in &mut self.0 {
            let received = crowd.received()?;
            all.deliveries += received.deliveries;
            all.compressed += received.compressed;
            all.wire_bytes += received.wire_bytes;
            all.lost += received.lost;
            all.last_ns = all.last_ns.max(received.last_ns);
            for (latency_us, count) in crowd.latencies()? {
                latencies.saturating_record_n(latency_us, count);
            }
        }
        Ok(all.with_percentiles(&latencies))
    }
}
