//! An estimate of the CPU time that a shard costs its owner.
//!
//! One unit is about 1 µs. The estimate is counted, because measuring the time of each
//! request would cost more, and would include other processes of the machine. It decides
//! only which shards are exchanged between nodes, so the proportions matter more than the
//! sum.

use std::collections::BTreeMap;

use proto::message::{CommandKind, Request};
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

/// Units for a publish request, with its offset, history and replication.
const PUBLISH: u64 = 10;
/// Units for any other request.
const REQUEST: u64 = 3;
/// Units for a copy on the link to one gateway.
const DIRECT_COPY: u64 = 2;
/// Units for a copy on the link that all gateways read.
const SHARED_COPY: u64 = 3;
/// Bytes of event data, received or sent, that cost one unit.
const BYTES: u64 = 1_024;

/// The work for a shard since this node became its owner. It never falls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    units: u64,
    bytes: u64,
}

impl Work {
    /// Counts a request of any kind. Probes and leases count as no work, because an idle shard has them too.
    pub fn count(&mut self, request: &Request) {
        match request {
            Request::Publish(publish) => self.publish(publish.content.data.as_bytes().len()),
            Request::Command(command) if matches!(command.kind, CommandKind::Probe(_)) => {}
            Request::Revocations(_) => {}
            Request::Command(_) => self.publish(0),
            _ => self.request(),
        }
    }

    /// Counts a publish request with this many bytes of event data.
    pub fn publish(&mut self, bytes: usize) {
        self.units += PUBLISH;
        self.bytes += bytes as u64;
    }

    /// Counts any other request.
    pub fn request(&mut self) {
        self.units += REQUEST;
    }

    /// Counts a publication on the links to this many gateways.
    pub fn direct_copies(&mut self, copies: usize, bytes: usize) {
        self.units += DIRECT_COPY * copies as u64;
        self.bytes += (copies * bytes) as u64;
    }

    /// Counts a publication on the link that all gateways read.
    pub fn shared_copy(&mut self, bytes: usize) {
        self.units += SHARED_COPY;
        self.bytes += bytes as u64;
    }

    /// All units so far.
    pub fn units(&self) -> u64 {
        self.units + self.bytes / BYTES
    }
}

/// Turns the totals of all shards of a node into rates.
#[derive(Debug, Default)]
pub struct Meter {
    read_at: Option<Timestamp>,
    totals: BTreeMap<ShardId, (Fence, u64)>,
}

impl Meter {
    /// Units per second since the last reading, by shard. Shards without work are left out,
    /// and the first reading returns none.
    pub fn read(
        &mut self,
        now: Timestamp,
        totals: impl IntoIterator<Item = (ShardId, Fence, Work)>,
    ) -> Vec<(ShardId, u32)> {
        let totals = totals.into_iter();
        let totals = totals.map(|(shard, fence, work)| (shard, (fence, work.units())));
        let before = std::mem::replace(&mut self.totals, totals.collect());
        let Some(last) = self.read_at.replace(now) else {
            return Vec::new();
        };
        let since = now.since(last).as_millis().max(1) as u64;
        let rate = |(shard, (fence, units)): (&ShardId, &(Fence, u64))| {
            // A new owner begins to count at 0.
            let known = before.get(shard).filter(|(known, _)| known == fence);
            let new = units.saturating_sub(known.map_or(0, |(_, units)| *units));
            let rate = u32::try_from(new * 1_000 / since).unwrap_or(u32::MAX);
            (rate > 0).then_some((*shard, rate))
        };
        self.totals.iter().filter_map(rate).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_counted_per_owner_of_a_shard() {
        let mut meter = Meter::default();
        let mut read = |now, fence, requests: u32| {
            let mut work = Work::default();
            (0..requests).for_each(|_| work.request());
            let shards = [(ShardId(1), Fence(fence), work)];
            meter.read(Timestamp(now), shards)
        };
        assert_eq!(read(0, 5, 1_000), []);
        assert_eq!(read(10_000, 5, 2_000), [(ShardId(1), 300)]);
        assert_eq!(read(20_000, 5, 2_000), []);
        assert_eq!(read(30_000, 9, 1_000), [(ShardId(1), 300)]);
    }

    #[test]
    fn small_messages_cost_by_number_and_large_ones_by_size() {
        let mut work = Work::default();
        work.publish(100);
        work.direct_copies(64, 100);
        work.request();
        assert_eq!(work.units(), 10 + 2 * 64 + 3 + 65 * 100 / 1_024);
        let before = work.units();
        work.publish(10_240);
        work.shared_copy(10_240);
        assert_eq!(work.units() - before, 10 + 3 + 20);
    }
}
