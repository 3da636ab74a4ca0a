//! Which gateways follow a channel.
//!
//! ```text
//!                 join                    leave
//!   no row ───────────────▶ Subscribers ──────────▶ Removed ──▶ no row
//!      │                        ▲                    ▲  │ 30 s
//!      │                        └────── join ────────┼──┘
//!      └───────────── leave before its join ─────────┘
//! ```
//!
//! Joins and leaves may arrive late or twice. Each has a version from one counter
//! per gateway incarnation, and a row accepts only the same or a higher version.
//! A removal stays in the list as a tombstone until no older join can arrive.

use std::sync::Arc;
use std::time::Duration;

use proto::id::{GatewayId, GatewayRef, Incarnation};
use proto::time::Timestamp;

use crate::sharing::Sharing;

/// How long a removal is remembered. Longer than any message is delayed.
pub const TOMBSTONE: Duration = Duration::from_secs(30);

/// The gateways of one channel.
#[derive(Debug, Default)]
pub struct Interest {
    /// Ordered by gateway. All publications share this list, so a publication
    /// allocates nothing for its recipients.
    rows: Arc<[Row]>,
}

/// The latest state that a gateway has reported for a channel.
#[derive(Debug, Clone, PartialEq)]
struct Row {
    gateway: GatewayRef,
    version: u64,
    state: RowState,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum RowState {
    /// The gateway has this many subscribers.
    Subscribers(u32),
    /// A tombstone, and when it was made.
    Removed(Timestamp),
}

/// The gateways that receive a channel's publications. Cheap to clone.
#[derive(Debug, Clone, PartialEq)]
pub struct Recipients(Arc<[Row]>);

/// The effect of a join or leave on the recipients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The gateway receives publications from now on.
    Began,
    /// The gateway receives no publications from now on.
    Ended,
    /// The recipients are the same as before.
    Same,
    /// The join or leave is older than the row, and was ignored.
    Stale,
}

impl Change {
    /// The table of transitions. `None`: there is no row.
    fn between(before: Option<RowState>, after: Option<RowState>) -> Self {
        match (before, after) {
            (None | Some(RowState::Removed(_)), Some(RowState::Subscribers(_))) => Self::Began,
            (Some(RowState::Subscribers(_)), None | Some(RowState::Removed(_))) => Self::Ended,
            (Some(RowState::Subscribers(_)), Some(RowState::Subscribers(_)))
            | (None | Some(RowState::Removed(_)), None | Some(RowState::Removed(_))) => Self::Same,
        }
    }
}

impl Row {
    fn subscribers(&self) -> Option<u32> {
        match self.state {
            RowState::Subscribers(count) => Some(count),
            RowState::Removed(_) => None,
        }
    }

    fn removed_at(&self) -> Option<Timestamp> {
        match self.state {
            RowState::Removed(at) => Some(at),
            RowState::Subscribers(_) => None,
        }
    }

    fn order(&self) -> (Incarnation, u64) {
        (self.gateway.incarnation, self.version)
    }
}

impl Interest {
    /// Sets how many subscribers a gateway has; zero removes the gateway. The same
    /// change may arrive again.
    pub fn set(
        &mut self,
        now: Timestamp,
        gateway: &GatewayRef,
        count: u32,
        version: u64,
    ) -> Change {
        let state = match count {
            0 => RowState::Removed(now),
            count => RowState::Subscribers(count),
        };
        self.set_state(gateway, state, version)
    }

    /// A gateway follows the channel for a moment after its last subscriber has left.
    pub fn linger(&mut self, gateway: &GatewayRef, version: u64) -> Change {
        self.set_state(gateway, RowState::Subscribers(0), version)
    }

    fn set_state(&mut self, gateway: &GatewayRef, state: RowState, version: u64) -> Change {
        let row = Row {
            gateway: gateway.clone(),
            version,
            state,
        };
        let after = Some(row.state);
        let before = match self.find(&gateway.id) {
            Ok(at) => {
                let known = &self.rows[at];
                if known.order() > row.order() {
                    return Change::Stale;
                }
                let before = Some(known.state);
                Arc::make_mut(&mut self.rows)[at] = row;
                before
            }
            Err(at) => {
                let (before, after) = self.rows.split_at(at);
                let (before, after) = (before.iter().cloned(), after.iter().cloned());
                self.rows = before.chain([row]).chain(after).collect();
                None
            }
        };
        Change::between(before, after)
    }

    /// Removes the row of a gateway, without a tombstone, if `is_selected` accepts its
    /// incarnation and version.
    pub fn forget(
        &mut self,
        gateway: &GatewayId,
        is_selected: impl FnOnce(Incarnation, u64) -> bool,
    ) -> Change {
        let Ok(at) = self.find(gateway) else {
            return Change::Same;
        };
        let row = &self.rows[at];
        if !is_selected(row.gateway.incarnation, row.version) {
            return Change::Same;
        }
        let state = row.state;
        let (before, after) = (&self.rows[..at], &self.rows[at + 1..]);
        self.rows = before.iter().chain(after).cloned().collect();
        Change::between(Some(state), None)
    }

    /// Removes old tombstones.
    pub fn expire(&mut self, now: Timestamp) {
        let stays = |row: &&Row| row.removed_at().is_none_or(|at| at + TOMBSTONE > now);
        if !self.rows.iter().all(|row| stays(&row)) {
            self.rows = self.rows.iter().filter(stays).cloned().collect();
        }
    }

    /// When the next tombstone can be removed.
    pub fn expires_at(&self) -> Option<Timestamp> {
        let removed = self.rows.iter().filter_map(Row::removed_at);
        removed.min().map(|at| at + TOMBSTONE)
    }

    /// The gateways that receive the channel's publications.
    pub fn recipients(&self) -> Recipients {
        Recipients(Arc::clone(&self.rows))
    }

    /// The recipients, with the number of subscribers that each last reported.
    pub fn followers(&self) -> impl Iterator<Item = (&GatewayRef, u32)> {
        let rows = self.rows.iter();
        rows.filter_map(|row| Some((&row.gateway, row.subscribers()?)))
    }

    /// The number of gateways, including those that have left a tombstone.
    pub fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Whether there is no row, not even a tombstone.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn find(&self, gateway: &GatewayId) -> Result<usize, usize> {
        self.rows
            .binary_search_by(|row| row.gateway.id.cmp(gateway))
    }
}

impl Recipients {
    /// One gateway.
    pub(super) fn only(gateway: GatewayRef) -> Self {
        Self(Arc::new([Row {
            gateway,
            version: 0,
            state: RowState::Subscribers(1),
        }]))
    }

    /// The number of gateways.
    pub fn len(&self) -> usize {
        self.iter().count()
    }

    /// Whether no gateway follows the channel.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Whether one copy for all gateways costs less than one for each of these.
    pub fn are_many(&self, sharing: Sharing) -> bool {
        // The first test is cheap, and enough for most channels.
        sharing.is_wide(self.0.len()) && sharing.is_wide(self.len())
    }

    /// Each gateway once, in order.
    pub fn iter(&self) -> impl Iterator<Item = &GatewayRef> {
        let wanting = |row: &&Row| row.subscribers().is_some();
        self.0.iter().filter(wanting).map(|row| &row.gateway)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn gateway(id: &str, incarnation: u64) -> GatewayRef {
        GatewayRef {
            id: id.parse().unwrap(),
            incarnation: Incarnation(incarnation),
        }
    }

    fn recipients(interest: &Interest) -> Vec<GatewayRef> {
        interest.recipients().iter().cloned().collect()
    }

    #[test]
    fn a_late_join_does_not_undo_a_leave() {
        let mut interest = Interest::default();
        let g = gateway("g", 1);
        assert_eq!(interest.set(Timestamp(0), &g, 1, 5), Change::Began);
        assert_eq!(interest.set(Timestamp(0), &g, 2, 5), Change::Same);
        assert_eq!(interest.set(Timestamp(1), &g, 0, 6), Change::Ended);
        assert_eq!(interest.set(Timestamp(2), &g, 1, 5), Change::Stale);
        assert_eq!(recipients(&interest), []);
    }

    #[test]
    fn a_tombstone_goes_after_its_time_and_not_before() {
        let mut interest = Interest::default();
        interest.set(Timestamp(10), &gateway("g", 1), 0, 1);
        let at = interest.expires_at().unwrap();
        assert_eq!(at, Timestamp(10) + TOMBSTONE);
        interest.expire(Timestamp(at.0 - 1));
        assert!(!interest.is_empty());
        interest.expire(at);
        assert!(interest.is_empty());
    }

    #[test]
    fn a_new_incarnation_replaces_the_old_one_whatever_its_version() {
        let mut interest = Interest::default();
        interest.set(Timestamp(0), &gateway("g", 1), 1, 900);
        assert_eq!(
            interest.set(Timestamp(0), &gateway("g", 2), 1, 1),
            Change::Same
        );
        assert_eq!(
            interest.set(Timestamp(0), &gateway("g", 1), 0, 901),
            Change::Stale
        );
        assert_eq!(recipients(&interest), [gateway("g", 2)]);
    }

    #[test]
    fn only_matching_rows_are_forgotten() {
        let mut interest = Interest::default();
        for id in ["a", "b", "c"] {
            interest.set(Timestamp(0), &gateway(id, 2), 1, 7);
        }
        interest.set(Timestamp(0), &gateway("d", 2), 0, 8);
        let mut forget = |id: &str, incarnation, version| {
            interest.forget(&id.parse().unwrap(), |i, v| {
                i < Incarnation(incarnation) || v < version
            })
        };
        assert_eq!(forget("b", 2, 7), Change::Same, "it is as new as that");
        assert_eq!(forget("x", 9, 9), Change::Same, "it is not there");
        assert_eq!(forget("b", 3, 0), Change::Ended);
        assert_eq!(forget("c", 0, 8), Change::Ended);
        assert_eq!(
            forget("d", 0, 9),
            Change::Same,
            "a tombstone is_selected unnoticed"
        );
        assert_eq!(recipients(&interest), [gateway("a", 2)]);
        assert_eq!(interest.expires_at(), None);
    }

    #[test]
    fn publications_in_transit_keep_their_recipients() {
        let mut interest = Interest::default();
        interest.set(Timestamp(0), &gateway("a", 1), 1, 1);
        let under_way = interest.recipients();
        interest.set(Timestamp(0), &gateway("a", 1), 0, 2);
        interest.set(Timestamp(0), &gateway("b", 1), 1, 3);
        assert_eq!(under_way.iter().count(), 1);
        assert_eq!(recipients(&interest), [gateway("b", 1)]);
    }

    /// A channel that two gateways follow may take 512 bytes, names and allocator included.
    #[test]
    fn a_row_stays_small() {
        assert!(size_of::<Row>() <= 48);
        assert!(size_of::<super::super::channel::Channel>() <= 120);
    }

    proptest! {
        /// The newest change of each gateway wins, in whatever order and however
        /// often changes arrive.
        #[test]
        fn the_newest_change_wins(
            mut changes in prop::collection::vec((0_u8..3, 1_u64..3, 0_u32..3, 1_u64..50), 1..40),
            order in prop::collection::vec(any::<prop::sample::Index>(), 0..120),
        ) {
            // One change per version of an incarnation.
            changes.sort_by_key(|(g, incarnation, _, version)| (*g, *incarnation, *version));
            changes.dedup_by_key(|(g, incarnation, _, version)| (*g, *incarnation, *version));
            let mut interest = Interest::default();
            let apply = |interest: &mut Interest, (g, incarnation, count, version): (u8, u64, u32, u64)| {
                interest.set(Timestamp(0), &gateway(&format!("g{g}"), incarnation), count, version);
            };
            for at in &order {
                apply(&mut interest, changes[at.index(changes.len())]);
            }
            for change in changes.iter().rev() {
                apply(&mut interest, *change);
            }
            let mut want = Vec::new();
            for g in 0..3 {
                let newest = changes.iter().filter(|c| c.0 == g).max_by_key(|c| (c.1, c.3));
                if let Some((_, incarnation, count, _)) = newest && *count > 0 {
                    want.push(gateway(&format!("g{g}"), *incarnation));
                }
            }
            prop_assert_eq!(recipients(&interest), want);
        }
    }
}
