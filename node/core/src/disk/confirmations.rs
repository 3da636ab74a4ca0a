//! A standby confirms records only when they are on its disk. The rest of an ack does
//! [not wait](super::postponed) for that, so that a slow disk does not end the owner's lease. Without durable channels,
//! only the reports about syncs wait.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::shard::ShardId;
use proto::time::Timestamp;

use crate::serving::pairs::Ack;

/// If no sync is completed for this long, or for twice the duration of the last one, the standby
/// reports its copies as lost, and owners go on without it.
const SYNC_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// After this time, a sync that an owner has asked for is reported as failed.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// The last completed sync of the log.
#[derive(Debug, Clone, Copy)]
pub struct LastSync {
    /// When it was completed.
    pub ended_at: Timestamp,
    /// How long it took.
    pub duration: Duration,
}

/// The confirmations of a standby that wait for its disk.
#[derive(Debug, Default)]
pub struct Confirmations {
    written: u64,
    synced: u64,
    /// The number of the last write of each shard.
    latest: BTreeMap<ShardId, u64>,
    /// Confirmations, each with the write for which it waits, and since when.
    held: VecDeque<(u64, Timestamp, Ack)>,
    /// The same for reports about syncs.
    reports: VecDeque<(u64, Timestamp, Ack)>,
    is_stalled: bool,
}

impl Confirmations {
    /// Records of a shard are being written. Returns the number for [`Self::synced`].
    pub fn write(&mut self, shard: ShardId) -> u64 {
        self.written += 1;
        self.latest.insert(shard, self.written);
        self.written
    }

    /// Takes the reports about syncs out of an ack. Returns the number of the write for which they wait.
    pub fn hold_reports(&mut self, now: Timestamp, ack: &mut Ack) -> Option<u64> {
        if ack.synced.is_empty() {
            return None;
        }
        self.written += 1;
        let later = Ack {
            synced: std::mem::take(&mut ack.synced),
            ..later(ack)
        };
        self.reports.push_back((self.written, now, later));
        Some(self.written)
    }

    /// Takes the confirmations out of an ack that have to wait. Returns whether there are any.
    pub fn hold(&mut self, now: Timestamp, ack: &mut Ack) -> bool {
        let waits = |shard| {
            self.latest
                .get(&shard)
                .is_some_and(|write| *write > self.synced)
        };
        let confirmed: Vec<_> = ack
            .confirmed
            .extract_if(.., |confirmation| waits(confirmation.shard))
            .collect();
        if confirmed.is_empty() {
            return false;
        }
        let later = Ack {
            confirmed,
            ..later(ack)
        };
        self.held.push_back((self.written, now, later));
        true
    }

    /// All writes up to this one are on disk, unless some were left out. Returns the acks to send.
    pub fn synced(&mut self, number: u64, is_written: bool) -> Vec<Ack> {
        assert!(
            (self.synced..=self.written).contains(&number),
            "write {number} is synced after {}, of {}",
            self.synced,
            self.written
        );
        (self.synced, self.is_stalled) = (number, false);
        let due = self.held.partition_point(|(write, ..)| *write <= number);
        let mut acks = Vec::from_iter(self.held.drain(..due).map(|(.., ack)| ack));
        let due = self.reports.partition_point(|(write, ..)| *write <= number);
        acks.extend(self.report(due, is_written));
        acks
    }

    fn report(&mut self, count: usize, is_written: bool) -> impl Iterator<Item = Ack> {
        self.reports.drain(..count).map(move |(.., mut ack)| {
            for report in &mut ack.synced {
                report.is_written = is_written;
            }
            ack
        })
    }

    /// Gives up if the disk does not answer. Returns the acks to send.
    pub fn tick(&mut self, now: Timestamp, last: LastSync) -> Vec<Ack> {
        let late =
            (self.reports).partition_point(|(_, since, _)| now.since(*since) >= SYNC_TIMEOUT);
        let mut acks = Vec::from_iter(self.report(late, false));
        let timeout = SYNC_TIMEOUT_MIN.max(2 * last.duration);
        let waited = |since: Timestamp| now.since(since.max(last.ended_at));
        if self
            .held
            .front()
            .is_none_or(|(_, since, _)| waited(*since) < timeout)
        {
            return acks;
        }
        self.is_stalled = true;
        let lose = |(.., mut ack): (u64, Timestamp, Ack)| {
            ack.lost = ack
                .confirmed
                .drain(..)
                .map(|confirmation| (confirmation.shard, confirmation.fence))
                .collect();
            ack
        };
        acks.extend(self.held.drain(..).map(lose));
        acks
    }

    /// Whether the disk has not answered since the standby gave up.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }
}

/// An empty ack for later. It has no time, so that it extends no lease, even on a later stream.
fn later(ack: &Ack) -> Ack {
    Ack {
        sent_at: 0,
        confirmed: Vec::new(),
        lost: Vec::new(),
        synced: Vec::new(),
        ..ack.clone()
    }
}

#[cfg(test)]
mod tests {
    use proto::id::{Incarnation, NodeRef};
    use proto::shard::Fence;

    use super::*;
    use crate::serving::pairs::{Confirmation, SyncReport};

    fn ack(shards: &[u16]) -> Ack {
        let node = NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        let confirm = |shard: &u16| Confirmation {
            shard: ShardId(*shard),
            fence: Fence(3),
            fill: 1,
            number: 7,
        };
        Ack {
            from: node.clone(),
            to: node,
            sent_at: 5,
            refused: Vec::new(),
            confirmed: shards.iter().map(confirm).collect(),
            lost: Vec::new(),
            synced: Vec::new(),
            refused_apps: crate::budget::Refused::None,
        }
    }

    fn sync(ended_at: u64, ms: u64) -> LastSync {
        LastSync {
            ended_at: Timestamp(ended_at),
            duration: Duration::from_millis(ms),
        }
    }

    #[test]
    fn a_slow_disk_has_twice_the_time_of_its_last_sync() {
        let mut held = Confirmations::default();
        held.write(ShardId(1));
        held.hold(Timestamp(0), &mut ack(&[1]));
        assert_eq!(held.tick(Timestamp(4_399), sync(1_400, 1_500)), []);
        assert_eq!(held.tick(Timestamp(4_400), sync(1_400, 1_500)).len(), 1);
    }

    #[test]
    fn only_shards_with_unsynced_records_wait() {
        let mut held = Confirmations::default();
        let (first, second) = (held.write(ShardId(1)), held.write(ShardId(1)));
        let mut at_once = ack(&[1, 2]);
        held.hold(Timestamp(0), &mut at_once);
        assert_eq!(at_once, ack(&[2]));
        assert_eq!(held.synced(first, true), []);
        assert_eq!(
            held.synced(second, true),
            [Ack {
                sent_at: 0,
                ..ack(&[1])
            }]
        );
    }

    #[test]
    fn a_report_waits_for_the_disk_and_holds_no_confirmation() {
        let report = |is_written| SyncReport {
            shard: ShardId(1),
            fence: Fence(3),
            fill: 1,
            number: 2,
            is_written,
        };
        let mut held = Confirmations::default();
        let ask = |held: &mut Confirmations| {
            let mut at_once = Ack {
                synced: vec![report(true)],
                ..ack(&[1])
            };
            let write = held.hold_reports(Timestamp(0), &mut at_once).unwrap();
            held.hold(Timestamp(0), &mut at_once);
            assert_eq!(at_once, ack(&[1]));
            write
        };
        for is_written in [true, false] {
            let write = ask(&mut held);
            assert_eq!(
                held.synced(write, is_written)[0].synced,
                [report(is_written)]
            );
        }
        ask(&mut held);
        assert_eq!(held.tick(Timestamp(4_999), sync(0, 1)), []);
        let late = held.tick(Timestamp(5_000), sync(0, 1));
        assert_eq!(
            (&late[0].synced[..], &late[0].lost[..]),
            (&[report(false)][..], &[][..])
        );
    }

    #[test]
    fn a_disk_that_hangs_makes_the_copy_lost_and_never_confirmed() {
        let mut held = Confirmations::default();
        let write = held.write(ShardId(1));
        held.hold(Timestamp(0), &mut ack(&[1]));
        assert_eq!(held.tick(Timestamp(1_999), sync(0, 1)), []);
        let lost = vec![(ShardId(1), Fence(3))];
        assert_eq!(
            held.tick(Timestamp(2_000), sync(0, 1)),
            [Ack {
                sent_at: 0,
                lost,
                ..ack(&[])
            }]
        );
        assert!(held.is_stalled());
        assert_eq!(held.synced(write, true), []);
        assert!(!held.is_stalled());
    }
}
