//! Which [numbers](super::counting) a join states, and which one the clients of a channel receive.

use proto::message::{Attendance, ChannelCounts};
use proto::time::Timestamp;

use super::counting::Counting;
use super::{Attachment, Presence};
use crate::step::Step;
use crate::workers::{WorkerId, Workers};

impl Attachment {
    /// From now on the owner learns each change of the numbers.
    pub(crate) fn counting(&mut self) -> &mut Counting {
        let followers = &self.stream.followers;
        // The first join has stated the number of workers, which is right for most channels.
        let stated = (followers.count() == 1).then_some(1);
        (self.counting).get_or_insert_with(|| Counting::new(followers.all().iter(), stated).into())
    }

    /// Sets the number of subscribers of a worker.
    pub(crate) fn set_count(&mut self, worker: WorkerId, count: u32, needs_sum: bool) {
        self.counting().set(worker, count, needs_sum);
    }

    /// Sets the number of this gateway's members beyond the list.
    pub(crate) fn set_counted(&mut self, count: u32) {
        let counting = self.counting();
        // A member that replaces another has got a number that may be too high.
        counting.is_total_due |= counting.overflow.is_some();
        counting.counted = count;
        if let Some(presence) = self.presence.as_mut().filter(|_| count == 0) {
            presence.end_counting();
        }
    }

    /// Whether the owner should send the number of subscribers at all gateways.
    pub(crate) fn needs_sum(&self) -> bool {
        self.counting.as_deref().is_some_and(Counting::needs_sum)
    }

    /// Whether the owner has outdated numbers.
    pub(crate) fn owes_count(&self) -> bool {
        self.counting.as_deref().is_some_and(Counting::is_outdated)
    }

    /// Whether the owner may take the channel as empty here although it is not, or the reverse.
    pub(crate) fn owes_occupancy(&self) -> bool {
        let is_wrong = |it: &Counting| it.may_seem_empty() || !self.is_followed();
        self.owes_count() && self.counting.as_deref().is_some_and(is_wrong)
    }

    /// The numbers for a join that is being sent: subscribers, or else following workers, and counted members.
    pub(crate) fn state_numbers(&mut self, is_repeated: bool) -> (u32, u32) {
        if self.counting.is_none() && self.is_followed() {
            return (self.stream.followers.count(), 0);
        }
        // After 0, the owner must learn of the next subscriber.
        let counting = self.counting();
        counting.state(is_repeated);
        (counting.local(), counting.counted)
    }

    /// The owner has sent the number of subscribers at all gateways.
    pub(crate) fn counted(&mut self, count: u32, steps: &mut Vec<Step>) {
        let Some(counting) = self.counting.as_mut().filter(|it| it.shown().is_none()) else {
            return;
        };
        if counting.set_total(count) {
            self.send_count(self.workers(), steps);
        }
        self.set_total(count, false, steps);
    }

    /// The owner has answered the question of the first counted member.
    pub(crate) fn take_counts(&mut self, counts: &ChannelCounts, steps: &mut Vec<Step>) {
        // A sum that has arrived meanwhile stands: the owner sends only changes of it.
        if self.presence.as_deref().is_some_and(Presence::has_total) {
            return;
        }
        self.set_total(counts.subscribers, false, steps);
        // The owner learns of that member a moment later.
        self.set_total(
            counts.users.saturating_add(counts.counted.max(1)),
            true,
            steps,
        );
    }

    /// The owner has sent the members of a channel that exceeds its list, or just did. `listed_here`: the
    /// listed members of this gateway.
    pub(crate) fn take_attendance(
        &mut self,
        sums: &Attendance,
        listed_here: u32,
        steps: &mut Vec<Step>,
    ) {
        let total = sums.listed.saturating_add(sums.counted);
        // Other channels have subscribers that are no members, and those get the number of subscribers.
        let has_list = self.presence.as_deref().is_none_or(Presence::has_list);
        let is_shown = has_list && !sums.key.channel.kind().lists_connections();
        if sums.counted == 0 {
            let ended = self.counting.as_mut().filter(|it| it.counted == 0);
            let ended = ended.and_then(|counting| counting.overflow.take());
            if ended.is_some_and(|it| it.shown.is_some()) {
                let listed = self.presence.as_deref().and_then(Presence::listed);
                self.push_count(self.workers(), listed.unwrap_or(total), steps);
            }
            return;
        }
        let counting = self.counting();
        let overflow = counting.overflow.get_or_insert_default();
        overflow.set_share(listed_here.saturating_add(counting.counted), total);
        if is_shown {
            let is_new = overflow.shown.replace(total) != Some(total);
            if std::mem::take(&mut counting.is_total_due) || is_new {
                self.send_count(self.workers(), steps);
            }
            self.set_total(total, true, steps);
        }
    }

    /// Whether a client may send a transient event now.
    pub(crate) fn admits_transient(&mut self, now: Timestamp) -> bool {
        let overflow = self.counting.as_mut().and_then(|it| it.overflow.as_mut());
        overflow.is_none_or(|overflow| overflow.admit(now))
    }

    /// Sends the number at all gateways. Members whose list has everybody do not need it.
    pub(super) fn send_count(&self, workers: Workers, steps: &mut Vec<Step>) {
        let has_list = self.presence.as_deref().is_some_and(Presence::has_list);
        let of = |it: &Counting| it.shown().or(it.total().filter(|_| !has_list));
        if let Some(count) = self.counting.as_deref().and_then(of) {
            self.push_count(workers, count, steps);
        }
    }

    fn push_count(&self, workers: Workers, count: u32, steps: &mut Vec<Step>) {
        if let Some(position) = self.position().filter(|_| !workers.is_empty()) {
            steps.push(Step::Count {
                workers,
                position,
                count,
            });
        }
    }

    fn set_total(&mut self, count: u32, has_list: bool, steps: &mut Vec<Step>) {
        if let Some(presence) = &mut self.presence {
            presence.set_total(count, has_list, &self.stream, steps);
        }
    }
}
