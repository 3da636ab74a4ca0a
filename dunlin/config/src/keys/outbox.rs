//! The keys for what may wait for clients that read slowly.

use std::time::Duration;

use gateway::OutboxLimits;
use gateway::core::memory::Shares;

use crate::exit::Exit;
use crate::key::prelude::*;

/// Holds a burst of 2,000 statuses of 5 kB. Clients of Mastodon cannot resume.
const MASTODON_BYTES_MAX: usize = 16 * 1_024 * 1_024;

table!(
    /// Slow clients.
    pub(crate) struct Outbox {
        /// Maximum bytes queued for one client, {range} [default: 1048576].
        ///
        /// A client that exceeds the limit is disconnected. Member lists and publications that a client missed and receives on resuming do not count. With `mastodon`, the default is a quarter of `outbox_bytes_total_max`, from 1 to 16 MiB.
        #[key(Of(WITH_CLIENTS), Bytes, range = 64 * 1_024.., default = None)]
        outbox_bytes_max: Option<usize>,
        /// Maximum seconds that a message may be queued for one client, {range}.
        ///
        /// A client that has not read the message by then is disconnected. Member lists and publications that a client missed and receives on resuming do not count.
        #[key(Of(WITH_CLIENTS), Seconds, range = 1..=3_600, invalid_flag = Exit::Usage, default = age_max_s())]
        outbox_age_max_s: u64,
        /// Maximum bytes queued for all clients of a gateway, at least `outbox_bytes_max` [default: 268435456, or less with little memory].
        ///
        /// When the limit is exceeded, the clients with the longest queues are disconnected.
        #[key(Of(WITH_CLIENTS), Bytes, default = None)]
        outbox_bytes_total_max: Option<usize>,
        /// Size of the kernel's send buffer for one client, {range} bytes [default: 65536, or less with little memory].
        ///
        /// Messages for a client that does not read fill this buffer first, then the queue of the gateway. Linux cuts the size at `net.core.wmem_max`, usually 208 KiB.
        #[key(Of(WITH_CLIENTS), Bytes, range = 4_096..=16 * 1_024 * 1_024, default = None)]
        send_buffer_bytes: Option<usize>,
    }
);

fn age_max_s() -> u64 {
    OutboxLimits::default().age_max.as_secs()
}

impl Outbox {
    /// Gives the keys the defaults that follow from the memory.
    pub(crate) fn limits(
        &mut self,
        shares: &Shares,
        is_mastodon: bool,
    ) -> Result<OutboxLimits, String> {
        let (usual, total) = (OutboxLimits::default().bytes_max, shares.outbox_bytes);
        let quarter = self.outbox_bytes_total_max.unwrap_or(total) / 4;
        let bytes_max = *self.outbox_bytes_max.get_or_insert(match is_mastodon {
            true => quarter.clamp(usual, MASTODON_BYTES_MAX),
            false => usual,
        });
        let total_bytes_max = *self
            .outbox_bytes_total_max
            .get_or_insert(bytes_max.max(total));
        if total_bytes_max < bytes_max {
            return Err(format!(
                "outbox_bytes_total_max: {total_bytes_max} bytes for all clients must not be less than outbox_bytes_max, {bytes_max} bytes for one client",
            ));
        }
        Ok(OutboxLimits {
            bytes_max,
            age_max: Duration::from_secs(self.outbox_age_max_s),
            total_bytes_max,
            send_buffer_bytes: *self
                .send_buffer_bytes
                .get_or_insert(shares.send_buffer_bytes),
        })
    }
}
