//! The deliveries of a worker, by shard. The edge passes them on to the owners, which use them for
//! placement.

use std::io;
use std::time::Duration;

use proto::message::Fanout;
use proto::shard::{Fence, ShardId};
use proto::time::UnixTime;

use super::Count;
use super::clients::Clients;
use crate::broadcast::Content;
use crate::deliveries::{BusiestChannel, Deliveries};
use crate::edge;
use crate::fanout::Slice;
use crate::workers::WorkerId;

/// Deliveries that the edge does not know yet.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// Set once per second, until deliveries and counts are reported.
    pub(super) is_due: bool,
    /// By shard.
    totals: Vec<(Fence, Deliveries)>,
    /// The shards whose total is not zero.
    changed: Vec<ShardId>,
}

impl Reports {
    /// Adds the deliveries of a slice. A higher fence starts from zero: the earlier owner does not
    /// need its numbers any more.
    pub(super) fn add(&mut self, slice: &Slice, added: Deliveries) {
        // All are of one shard, and nearly always under one fence.
        let Some((shard, fence)) = slice
            .broadcasts
            .iter()
            .rev()
            .find_map(|broadcast| broadcast.origin)
        else {
            return;
        };
        let at = usize::from(shard.0);
        if self.totals.len() <= at {
            self.totals
                .resize_with(at + 1, || (Fence(0), Deliveries::default()));
        }
        let (known, total) = &mut self.totals[at];
        if added == Deliveries::default() || fence < *known {
            return;
        }
        if *total == Deliveries::default() {
            self.changed.push(shard);
        }
        if fence > *known {
            (*known, *total) = (fence, added);
        } else {
            total.add(added);
        }
        assert!(
            self.changed.len() <= self.totals.len(),
            "a shard is listed once"
        );
    }

    /// The deliveries since the last report.
    pub(super) fn take(&mut self, worker: WorkerId) -> Option<edge::Input> {
        if self.changed.is_empty() {
            return None;
        }
        let shards = self.changed.drain(..).map(|shard| {
            let (fence, total) = &mut self.totals[usize::from(shard.0)];
            (shard, *fence, std::mem::take(total))
        });
        Some(edge::Input::Delivered {
            worker,
            shards: shards.collect(),
        })
    }
}

/// The work of a slice that took the time `busy`. The last slice of a sweep also counts its messages.
pub(super) fn measure<S: io::Write>(
    clients: &mut Clients<S>,
    slice: &Slice,
    deliveries: u64,
    busy: Duration,
    now: UnixTime,
) -> Deliveries {
    let fanout = Fanout {
        deliveries,
        busy_us: busy.as_micros() as u64,
        ..Fanout::default()
    };
    let mut total = Deliveries {
        fanout,
        ..Deliveries::default()
    };
    if !slice.last {
        return total;
    }
    let recipients = slice.slots.end;
    let share = (recipients as f64 / clients.len().max(1) as f64).min(1.0);
    for broadcast in &*slice.broadcasts {
        if let Content::Publication(publication) = &broadcast.content
            && broadcast.is_message()
        {
            let accepted_at = publication.accepted_at;
            total.fanout.spreads += 1;
            total.fanout.share_ppm += (share * 1e6) as u64;
            total.latency_us += now.0.saturating_sub(accepted_at.0);
            clients.count(Count::Swept {
                recipients,
                share,
                accepted_at,
            });
        }
    }
    let subscribers = recipients as u32;
    let lead = total.fanout.spreads * u64::from(subscribers);
    let first = slice.broadcasts.first().filter(|_| lead > 0);
    total.main = first.map(|broadcast| BusiestChannel {
        channel: broadcast.key.clone(),
        subscribers,
        lead,
    });
    total
}
