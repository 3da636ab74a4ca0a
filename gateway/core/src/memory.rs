//! Divides the memory of a gateway between its clients and its buffers.
//!
//! The shares add up to more than the whole, because clients share the frames in their outboxes,
//! and because the buffers are not all full at once. With much memory, each buffer has a size
//! beyond which it would only add delay.

const KIB: usize = 1_024;
const MIB: usize = 1_024 * KIB;

/// Memory of an idle client, with its socket in the kernel.
pub const CLIENT_BYTES: usize = 6 * KIB;
/// Memory that TLS adds to an idle client: keys, and a buffer for input.
pub const TLS_BYTES: usize = 9 * KIB;

/// The default limits of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shares {
    /// The memory that is divided. `None`: it is unknown.
    pub memory: Option<usize>,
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
            clients_bytes: bytes / 8 * 3,
            requests: (bytes / 8 / (32 * KIB)).clamp(64, 4_096),
            outbox_bytes: (bytes / 4).min(256 * MIB),
            send_buffer_bytes: (bytes / 4_096).clamp(16 * KIB, 64 * KIB),
            window_bytes: (bytes / 16).min(64 * MIB),
            in_flight_bytes: (bytes / 16).clamp(2 * MIB, 256 * MIB),
            queue_bytes: (bytes / 8).clamp(2 * MIB, 64 * MIB),
        }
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
        assert_eq!(buffers(Some(96 * MIB)), [24, 6, 12]);
        assert_eq!(buffers(Some(2_048 * MIB)), [256, 64, 64]);
        assert_eq!(buffers(None), [256, 64, 64]);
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
