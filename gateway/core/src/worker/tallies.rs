//! The deliveries of a worker by channel, for operators. A message is counted once, when it has
//! reached its last recipient.

use std::cmp::Reverse;

use proto::channel::ChannelKey;
use proto::deliveries::{Spread, Tally, WorkerTally};
use proto::sketch::Sketch;
use proto::time::UnixTime;

use crate::broadcast::Content;
use crate::fanout::Slice;
use crate::workers::WorkerId;

/// Channels that are reported for their deliveries.
const HEAVIEST: usize = 128;
/// Further channels that are reported for their subscribers.
const LARGEST: usize = 32;

/// What was delivered since the last report.
#[derive(Debug, Default)]
pub(super) struct Tallies {
    /// By channel, and by the second in which the messages were accepted.
    sketch: Sketch<(ChannelKey, u64), Tally>,
    deliveries: u64,
}

impl Tallies {
    /// Counts the messages, joins and leaves of a sweep that ends with this slice. `listeners`: how many
    /// subscribers receive the latter.
    pub(super) fn add(&mut self, slice: &Slice, listeners: u32, now: UnixTime) {
        let recipients = slice.slots.end as u32;
        let changes = slice.broadcasts.iter().filter(|one| one.is_about_members());
        for (broadcast, (shard, _)) in changes.filter_map(|it| Some((it, it.origin?))) {
            let (key, written) = ((broadcast.key.clone(), now.secs()), u64::from(listeners));
            if written > 0 {
                self.deliveries += written;
                self.sketch.add(&key, written, |tally| {
                    (tally.shard, tally.subscribers) = (shard.0, recipients);
                    tally.deliveries += written;
                    tally.joins += written;
                    tally.publications += 1;
                });
            }
        }
        for broadcast in slice.broadcasts.iter().filter(|one| !one.is_silent()) {
            let (Content::Publication(publication), Some((shard, _))) =
                (&broadcast.content, broadcast.origin)
            else {
                continue;
            };
            if publication.content().is_none() || recipients == 0 {
                continue;
            }
            let at = publication.accepted_at;
            let spread = Spread {
                at,
                offset: publication.offset,
                recipients,
                lasted_us: u32::try_from(now.0.saturating_sub(at.0)).unwrap_or(u32::MAX),
            };
            self.deliveries += u64::from(recipients);
            let key = (broadcast.key.clone(), at.secs());
            self.sketch.add(&key, recipients.into(), |tally| {
                tally.shard = shard.0;
                tally.deliveries += u64::from(recipients);
                tally.publications += 1;
                tally.bytes += publication.data().len() as u64;
                tally.subscribers = recipients;
                tally.first = (tally.first.into_iter().chain([spread])).min_by_key(Spread::id);
                tally.largest =
                    (tally.largest.into_iter().chain([spread])).max_by_key(Spread::size);
            });
        }
    }

    pub(super) fn take(&mut self, worker: WorkerId) -> Option<WorkerTally> {
        let deliveries = Some(std::mem::take(&mut self.deliveries)).filter(|sum| *sum > 0)?;
        let mut all = self.sketch.take();
        if all.len() > HEAVIEST + LARGEST {
            let (.., rest) = all
                .select_nth_unstable_by_key(HEAVIEST - 1, |(_, tally)| Reverse(tally.deliveries));
            rest.select_nth_unstable_by_key(LARGEST - 1, |(_, tally)| {
                Reverse(tally.largest.map(|spread| spread.recipients))
            });
            all.truncate(HEAVIEST + LARGEST);
        }
        // The last entry of a channel has its present subscribers.
        all.sort_unstable_by_key(|((_, second), _)| *second);
        let channels = all.into_iter().map(|((key, _), tally)| (key, tally));
        Some(WorkerTally {
            worker: worker.0,
            deliveries,
            channels: channels.collect(),
        })
    }
}
