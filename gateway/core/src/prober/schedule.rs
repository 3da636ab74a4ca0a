//! Which owners get a probe now.
//!
//! If every gateway probed every node regularly, the number of probes would be their product. So
//! there are two schedules:
//!
//! - The **walk** is evidence for the gateway: one probe a second, to the owner that has waited
//!   longest, or first to one whose beats are missing. It is slower where gateways far outnumber
//!   the nodes.
//! - The **share** is evidence for the nodes. Each owner belongs to two gateways, by their
//!   [`Rank`], and gets a probe from them every [`SHARE`].

use std::time::Duration;

use proto::id::NodeId;
use proto::probe::Rank;
use proto::time::Timestamp;

use super::{PACE, Prober};

/// The pace for the owners of a share, and the slowest pace of the walk. Half of
/// [`proto::probe::RECENT`].
const SHARE: Duration = Duration::from_secs(5);

/// With so many awaited owners the walk pauses, so that an outage does not multiply the probes.
pub(super) const AWAITED_MAX: usize = 4;

impl Prober {
    /// The owners of the share, and the awaited ones, that get a probe now.
    pub(super) fn due(&self, now: Timestamp) -> Vec<NodeId> {
        let is_shared = |place: usize| {
            self.rank.is_some_and(|Rank { index, of }| {
                [place % of, place.wrapping_add(of / 2) % of].contains(&index)
            })
        };
        let owners = self.owners.iter().enumerate();
        let due = owners.filter(|(place, (_, owner))| match &owner.awaited {
            Some(awaited) => awaited.unanswered.is_none() && is_over(now, owner.sent_at, PACE),
            None => is_shared(*place) && is_over(now, owner.sent_at, SHARE),
        });
        due.map(|(_, (node, _))| node.clone()).collect()
    }

    /// The owner that the walk probes now.
    pub(super) fn next_of_walk(
        &self,
        now: Timestamp,
        is_silent: impl Fn(&NodeId) -> bool,
    ) -> Option<NodeId> {
        if !is_over(now, self.walked_at, PACE) {
            return None;
        }
        let owners = self.owners.iter();
        let free = owners.filter(|(_, owner)| owner.awaited.is_none());
        let awaited = self.owners.len() - free.clone().count();
        let (node, _) = free
            .filter(|(_, owner)| is_over(now, owner.sent_at, PACE))
            .min_by_key(|(node, owner)| (!is_silent(node), owner.sent_at))?;
        // The first gateway never slows down, so that a total outage is noticed in time.
        let crowd = match self.rank {
            Some(Rank { index: 1.., of }) if awaited == 0 && !is_silent(node) => of,
            _ => 0,
        };
        let pace = Duration::from_secs((crowd / (2 * self.owners.len())) as u64);
        let is_due = is_over(now, self.walked_at, pace.min(SHARE));
        (is_due && awaited < AWAITED_MAX).then(|| node.clone())
    }
}

fn is_over(now: Timestamp, since: Option<Timestamp>, time: Duration) -> bool {
    since.is_none_or(|since| now.since(since) >= time)
}
