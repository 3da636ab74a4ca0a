//! Measures the time from a batch to its confirmation. The time in an ack does not show that, because
//! confirmations can wait for the disk of the standby.

use std::time::Duration;

use proto::time::Timestamp;

use super::Confirmation;
use crate::shard::record::Changes;

/// Further batches are not measured.
const BATCHES_MAX: usize = 64;
/// Some batches are never confirmed, such as those of a lost copy.
const FORGOTTEN: Duration = Duration::from_secs(10);

/// The batches to one standby, each with the confirmation of its first record.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed(Vec<(Timestamp, Confirmation)>);

impl Unconfirmed {
    pub(super) fn add(&mut self, now: Timestamp, parts: &[Changes]) {
        if let Some(part) = parts.first().filter(|_| self.0.len() < BATCHES_MAX) {
            let awaited = Confirmation {
                shard: part.shard,
                fence: part.fence,
                fill: part.fill,
                number: part.first,
            };
            self.0.push((now, awaited));
        }
    }

    pub(super) fn confirm(
        &mut self,
        now: Timestamp,
        confirmed: &[Confirmation],
        mut observe: impl FnMut(Duration),
    ) {
        self.0.retain(|(sent_at, awaited)| {
            let is_confirmed = confirmed.iter().any(|has| {
                (has.shard, has.fence, has.fill) == (awaited.shard, awaited.fence, awaited.fill)
                    && has.number >= awaited.number
            });
            if is_confirmed {
                observe(now.since(*sent_at));
            }
            !is_confirmed && now.since(*sent_at) < FORGOTTEN
        });
    }
}

#[cfg(test)]
mod tests {
    use proto::shard::{Fence, ShardId};

    use super::*;

    #[test]
    fn each_batch_is_measured_once_and_in_any_order() {
        let (mut unconfirmed, fence) = (Unconfirmed::default(), Fence(1));
        for (at, shard, first) in [(0, 1, 7), (10, 2, 7), (20, 1, 8)] {
            let (shard, records) = (ShardId(shard), Vec::new());
            unconfirmed.add(
                Timestamp(at),
                &[Changes {
                    shard,
                    fence,
                    fill: 1,
                    first,
                    records,
                }],
            );
        }
        let mut confirm = |at, shard, fill, number| {
            let (shard, mut lags) = (ShardId(shard), Vec::new());
            let has = Confirmation {
                shard,
                fence,
                fill,
                number,
            };
            unconfirmed.confirm(Timestamp(at), &[has], |lag| lags.push(lag.as_millis()));
            lags
        };
        assert_eq!(confirm(21, 2, 1, 7), [11]);
        assert_eq!(confirm(22, 1, 2, 9), [0; 0], "another copy");
        assert_eq!(confirm(300, 1, 1, 8), [300, 280]);
        assert_eq!(confirm(301, 1, 1, 8), [0; 0]);
    }
}
