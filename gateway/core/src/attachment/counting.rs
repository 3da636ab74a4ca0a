//! Numbers of subscribers and of counted members of a channel: those of this gateway, for the owner,
//! and those of all gateways, from the owner.

use std::time::Duration;

use proto::time::Timestamp;

use crate::workers::WorkerId;

/// The transient events of all clients in a second, in a channel that exceeds its list.
const TRANSIENT_PER_S: u32 = 50;
/// The events of this time may come at once.
const TRANSIENT_BURST: Duration = Duration::from_secs(1);

/// The numbers of a channel that the owner learns whenever they change.
#[derive(Debug, Default)]
pub(crate) struct Counting {
    /// Each worker that follows the channel.
    by_worker: Vec<(WorkerId, u32)>,
    /// Whether workers report their subscribers. If not, the owner only needs to know whether there are any.
    is_reported: bool,
    /// The members of this gateway beyond the list.
    pub(super) counted: u32,
    /// The subscribers and counted members of this gateway that the owner has; `None`: it is unknown.
    stated: Option<(u32, u32)>,
    /// Subscribers at all gateways, by the last answer of the owner.
    total: Option<u32>,
    /// Whether a member may have another total, so that the next one is sent even if it is the same.
    pub(super) is_total_due: bool,
    /// Whether clients get the total.
    needs_sum: bool,
    /// Set while the channel exceeds its list.
    pub(super) overflow: Option<Box<Overflow>>,
}

/// A channel with members beyond its list.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    /// The members at all gateways, if clients receive their number.
    pub(super) shown: Option<u32>,
    /// The time that each transient event takes of this gateway's share.
    interval: Duration,
    /// Until when earlier events have taken it.
    busy_until: Option<Timestamp>,
}

impl Counting {
    /// `stated`: the subscribers that the owner has, if that is known.
    pub(super) fn new(workers: impl Iterator<Item = WorkerId>, stated: Option<u32>) -> Self {
        Self {
            by_worker: workers.map(|worker| (worker, 1)).collect(),
            stated: stated.map(|subscribers| (subscribers, 0)),
            ..Self::default()
        }
    }

    pub(super) fn needs_sum(&self) -> bool {
        self.needs_sum
    }

    /// Subscribers at this gateway.
    pub(super) fn local(&self) -> u32 {
        self.by_worker.iter().map(|(_, count)| count).sum()
    }

    pub(super) fn total(&self) -> Option<u32> {
        self.total
    }

    /// The members at all gateways, while clients receive their number because the list is exceeded.
    pub(super) fn shown(&self) -> Option<u32> {
        self.overflow.as_ref()?.shown
    }

    /// Whether the owner may have other numbers than this gateway.
    pub(super) fn is_outdated(&self) -> bool {
        let needed = |count: u32| {
            if self.is_reported {
                count
            } else {
                count.min(1)
            }
        };
        self.stated.is_none_or(|(subscribers, counted)| {
            needed(subscribers) != needed(self.local()) || counted != self.counted
        })
    }

    /// Whether the owner may take the channel as empty here.
    pub(super) fn may_seem_empty(&self) -> bool {
        self.stated.is_none_or(|(subscribers, _)| subscribers == 0)
    }

    /// A worker has its first subscriber.
    pub(super) fn add(&mut self, worker: WorkerId) {
        self.by_worker.push((worker, 1));
    }

    /// A worker has reported its subscribers.
    pub(super) fn set(&mut self, worker: WorkerId, count: u32, needs_sum: bool) {
        self.is_reported = true;
        if needs_sum && !self.needs_sum {
            // Only a join asks for the sum.
            (self.stated, self.needs_sum) = (None, true);
        }
        self.remove(worker);
        self.by_worker.push((worker, count));
    }

    pub(super) fn remove(&mut self, worker: WorkerId) {
        self.by_worker.retain(|(known, _)| *known != worker);
    }

    /// A join is being sent, with the numbers. If it `is_repeated` with other
    /// numbers, the answer does not show which of the two the owner has.
    pub(super) fn state(&mut self, is_repeated: bool) {
        self.stated = (!is_repeated || !self.is_outdated()).then(|| (self.local(), self.counted));
    }

    /// A member has left, so the first count that a new member received may be too high. The next total
    /// corrects it, even if that total has not changed.
    pub(super) fn lose_member(&mut self) {
        (self.stated, self.is_total_due) = (None, true);
    }

    /// Returns whether subscribers need the number.
    pub(super) fn set_total(&mut self, count: u32) -> bool {
        std::mem::take(&mut self.is_total_due) | (self.total.replace(count) != Some(count))
    }
}

impl Overflow {
    /// This gateway has so many of all members.
    pub(super) fn set_share(&mut self, local: u32, total: u32) {
        let local = local.clamp(1, total.max(1));
        self.interval = Duration::from_secs(total.into()) / TRANSIENT_PER_S / local;
    }

    /// Whether a client may send a transient event now.
    pub(super) fn admit(&mut self, now: Timestamp) -> bool {
        let busy_until = self.busy_until.unwrap_or(now).max(now);
        let is_admitted = busy_until.since(now) < TRANSIENT_BURST;
        if is_admitted {
            self.busy_until = Some(busy_until + self.interval);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_workers_cost_a_join_only_if_workers_report_their_subscribers() {
        let [first, second] = [0, 1].map(WorkerId);
        let mut counting = Counting::new([first].into_iter(), Some(1));
        counting.add(second);
        assert!(!counting.is_outdated());
        counting.set(first, 1, false);
        assert!(counting.is_outdated());
    }
}
