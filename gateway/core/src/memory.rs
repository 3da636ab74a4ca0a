//! Divides the memory of a gateway between its clients and its buffers.
//!
//! One **budget** bounds what clients make a gateway hold: their connections with input, outboxes and
//! subscriptions, and the channels that it follows for them. Beyond it, the [largest](choose_largest)
//! connections are closed.
//!
//! Queues and windows have fixed shares beside the budget, and an eighth is left for the allocator.
//! With much memory, each buffer has a size beyond which it would only add delay.

use crate::broadcast::PLACE_BYTES;
use crate::fanout::WAITING_MAX;
pub(crate) use relief::{Growth, least_victim};
pub use relief::{Holder, Pressure, choose_largest};

mod relief;

const KIB: usize = 1_024;
const MIB: usize = 1_024 * KIB;

/// What a crowd takes beyond the budget at any size of the gateway: the allocator keeps pages that are
/// partly free, and closing lags behind the steps that are under way.
const SLACK_BYTES: usize = 24 * MIB;

/// Memory of an idle client, with its socket in the kernel.
pub const CLIENT_BYTES: usize = 6 * KIB;
/// Memory that TLS adds to an idle client: keys, and a buffer for input.
pub const TLS_BYTES: usize = 9 * KIB;

/// The part of [`CLIENT_BYTES`] outside the kernel.
pub(crate) const CONNECTION_BYTES: usize = 4 * KIB;
/// Memory of a subscription in both lists of its worker.
pub(crate) const SUBSCRIPTION_BYTES: usize = 96;
/// Memory of a channel at each worker that has subscribers, without its name.
pub(crate) const WORKER_CHANNEL_BYTES: usize = 448;
/// Memory of a membership at its worker and at the edge, without its user.
pub(crate) const MEMBER_BYTES: usize = 320;
/// Memory of a channel at the edge, without its name and its content.
pub(crate) const EDGE_CHANNEL_BYTES: usize = 576;
/// Memory that members add to a channel at the edge, without their list.
pub(crate) const PRESENCE_BYTES: usize = 3 * KIB;

/// The memory of a hash table with room for this many entries. An eighth of its places stays free.
pub(crate) fn table_bytes<T>(capacity: usize) -> usize {
    (capacity + capacity / 7) * (size_of::<T>() + 1)
}

/// The default limits of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares {
    /// The memory that is divided. `None`: it is unknown.
    pub memory: Option<usize>,
    /// The budget for all clients and their channels.
    pub budget_bytes: usize,
    /// The part of it that all requests may hold beyond their ledgers.
    pub excess_bytes: usize,
    /// For channels that are still followed after their last subscriber has left.
    pub lingering_bytes: usize,
    /// For all idle clients.
    pub clients_bytes: usize,
    /// Connections that are not clients.
    pub requests: usize,
    /// For the outboxes of all clients.
    pub outbox_bytes: usize,
    /// For the kernel's send buffer of one client, which counts in a cgroup too.
    pub send_buffer_bytes: usize,
    /// For the windows of all channels.
    pub window_bytes: usize,
    /// For bodies of requests, and again for publishes that wait for their owners.
    pub in_flight_bytes: usize,
    /// For each queue of publications: from the bus, and to the filter of a protocol.
    pub queue_bytes: usize,
}

impl Shares {
    /// Divides this many bytes.
    pub fn of(memory: Option<usize>) -> Self {
        let bytes = memory.unwrap_or(usize::MAX);
        Self {
            memory,
            budget_bytes: (bytes / 16 * 11)
                .saturating_sub(SLACK_BYTES)
                .max(bytes / 16 * 7),
            excess_bytes: bytes / 4,
            lingering_bytes: bytes / 32,
            clients_bytes: bytes / 8 * 3,
            requests: (bytes / 8 / (32 * KIB)).clamp(64, 4_096),
            outbox_bytes: (bytes / 4).min(256 * MIB),
            send_buffer_bytes: (bytes / 4_096).clamp(16 * KIB, 64 * KIB),
            window_bytes: (bytes / 16).min(64 * MIB),
            in_flight_bytes: (bytes / 16).clamp(2 * MIB, 256 * MIB),
            queue_bytes: (bytes / 32).clamp(2 * MIB, 64 * MIB),
        }
    }

    /// For the messages that wait for the bus. It is slow in both directions then, so the other queues are empty.
    pub fn sending_bytes(&self) -> usize {
        3 * self.queue_bytes
    }

    /// The [places](crate::broadcast::Broadcast::places) of publications that wait for one of these workers.
    pub fn places_of_worker(&self, workers: usize) -> usize {
        (self.queue_bytes / PLACE_BYTES / workers.max(1)).clamp(WAITING_MAX / 8, WAITING_MAX)
    }

    /// For a gateway in the process of a node with this budget. The budget bounds the memory of that process, so
    /// a small one makes the buffers small, also on a large machine.
    #[must_use]
    pub fn beside(self, budget: usize) -> Self {
        let most = Self::of(Some(budget.saturating_mul(2).max(96 * MIB)));
        Self {
            outbox_bytes: self.outbox_bytes.min(most.outbox_bytes),

            // Windows are a second copy of history.
            window_bytes: self.window_bytes.min(most.window_bytes).min(budget / 4),
            in_flight_bytes: self.in_flight_bytes.min(most.in_flight_bytes),
            queue_bytes: self.queue_bytes.min(most.queue_bytes),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_shrink_with_little_memory_and_stop_growing_with_much() {
        let buffers = |memory| {
            let shares = Shares::of(memory);
            [shares.outbox_bytes, shares.window_bytes, shares.queue_bytes].map(|bytes| bytes / MIB)
        };
        assert_eq!(buffers(Some(96 * MIB)), [24, 6, 3]);
        assert_eq!(buffers(Some(2_048 * MIB)), [256, 64, 64]);
        assert_eq!(buffers(None), [256, 64, 64]);
    }

    #[test]
    fn workers_divide_the_places_of_a_queue() {
        let places = |mib, workers| Shares::of(Some(mib * MIB)).places_of_worker(workers);
        assert_eq!(
            [1, 2, 16].map(|workers| places(96, workers)),
            [1_536, 768, 512]
        );
        assert_eq!(places(992, 2), WAITING_MAX);
    }

    #[test]
    fn a_small_budget_makes_the_buffers_of_its_process_small() {
        let buffers = |budget| {
            let shares = Shares::of(None).beside(budget * MIB);
            [
                shares.outbox_bytes,
                shares.window_bytes,
                shares.in_flight_bytes,
            ]
            .map(|bytes| bytes / MIB)
        };
        assert_eq!(
            [32, 64, 1_024].map(buffers),
            [[24, 6, 6], [32, 8, 8], [256, 64, 128]]
        );
    }
}
