//! The gateways that have sent requests to a shard: one incarnation of each, with its publish
//! table and what it has stated to this owner.

use std::collections::{HashMap, VecDeque};

use proto::id::{GatewayId, GatewayRef, Incarnation};
use proto::message::PublishResult;
use proto::time::Timestamp;

use super::census::Census;
use super::interest_check::InterestCheck;
use super::publish_table::PublishTable;
use crate::cluster::gone::Gone;

/// Most publish tables of silent gateways. The oldest is dropped first.
const SILENT_MAX: usize = 256;

/// The state of a shard for each gateway.
#[derive(Debug, Default)]
pub(super) struct Gateways {
    known: HashMap<GatewayId, Gateway>,
    /// Publish tables of forgotten gateways. Their requests may have been delayed on
    /// the bus for as long as they were silent.
    silent: VecDeque<(GatewayRef, PublishTable)>,
    pub(super) census: Census,
}

/// One incarnation of a gateway.
#[derive(Debug)]
pub(super) struct Gateway {
    /// Shared by all rows of this gateway.
    pub(super) me: GatewayRef,
    publishes: Option<PublishTable>,
    /// Compares the interest that this owner knows with what the gateway reports.
    pub(super) check: InterestCheck,
    /// Joins and leaves with a lower version are void, because the gateway has
    /// restated its interest since. So a late join cannot bring back a channel that
    /// the restatement removed.
    pub(super) restated: u64,
    /// Whether this owner has received all members of the gateway.
    pub(super) has_stated_members: bool,
}

/// How the sender of a request relates to the gateway that the shard knew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meeting {
    Known,
    /// The shard knew no incarnation of the gateway.
    First,
    /// The sender has replaced a lower incarnation.
    Restart,
}

/// The publish table of a gateway in a record: the next sequence number, and the results below it.
type TablePiece = (GatewayRef, u64, Vec<PublishResult>);

impl Gateways {
    /// Records the sender of a request. A higher incarnation replaces the known one at once. A
    /// lower one is refused with the known one.
    pub(super) fn meet(&mut self, from: &GatewayRef) -> Result<Meeting, Incarnation> {
        let meeting = match self.known.get(&from.id).map(|known| known.me.incarnation) {
            Some(known) if known > from.incarnation => return Err(known),
            Some(known) if known == from.incarnation => return Ok(Meeting::Known),
            Some(_) => Meeting::Restart,
            None => Meeting::First,
        };
        let gateway = Gateway {
            me: from.clone(),
            publishes: None,
            check: InterestCheck::default(),
            restated: 0,
            has_stated_members: false,
        };
        self.known.insert(from.id.clone(), gateway);
        Ok(meeting)
    }

    pub(super) fn contains(&self, gateway: &GatewayId) -> bool {
        self.known.contains_key(gateway)
    }

    /// The state of a gateway that [`Self::meet`] has accepted.
    pub(super) fn met(&mut self, from: &GatewayRef) -> &mut Gateway {
        self.known.get_mut(&from.id).expect("meet() has added it")
    }

    /// The comparison of interest with this incarnation, unless it has ended.
    pub(super) fn check_of(&mut self, gateway: &GatewayRef) -> Option<&mut InterestCheck> {
        let known = self
            .known
            .get_mut(&gateway.id)
            .filter(|known| known.me == *gateway);
        known.map(|known| &mut known.check)
    }

    /// Notes in the census if this owner has known all channels of a gateway.
    pub(super) fn count_if_agreed(&mut self, gateway: &GatewayRef) {
        if self.census.awaits_interest()
            && self
                .check_of(gateway)
                .is_some_and(|check| check.has_agreed())
        {
            self.census.add_agreed(gateway);
        }
    }

    /// Removes a silent incarnation, but keeps its next sequence number. `false`: it is unknown.
    pub(super) fn forget(&mut self, gateway: &GatewayRef) -> bool {
        let known = self.known.get(&gateway.id);
        if known.is_none_or(|known| known.me != *gateway) {
            return false;
        }
        let known = self.known.remove(&gateway.id);
        if let Some(mut table) = known.and_then(|known| known.publishes) {
            table.forget_results();
            if self.silent.len() >= SILENT_MAX {
                self.silent.pop_front();
            }
            self.silent.push_back((gateway.clone(), table));
        }
        true
    }

    /// Removes dead gateways with their publish tables: nodes ignore dead gateways, so none of
    /// their requests can be repeated. Returns those that were not silent, in order.
    pub(super) fn remove_dead(&mut self, gone: &Gone) -> Vec<GatewayRef> {
        self.silent.retain(|(gateway, _)| !gone.contains(gateway));
        let dead = self.known.extract_if(|_, known| gone.contains(&known.me));
        let mut dead: Vec<GatewayRef> = dead.map(|(_, known)| known.me).collect();
        dead.sort_unstable();
        dead
    }

    /// Whether this incarnation has stated all its members to this owner.
    pub(super) fn has_stated(&self, gateway: &GatewayRef) -> bool {
        let known = self.known.get(&gateway.id);
        known.is_some_and(|known| known.me == *gateway && known.has_stated_members)
    }

    /// Whether no gateway can still have members that it has not stated.
    pub(super) fn have_all_stated(&self, now: Timestamp) -> bool {
        let mut live = self.census.live().gateways.iter();
        self.census.is_complete(now) && live.all(|gateway| self.has_stated(gateway))
    }

    /// Whether the owner knows that it lacks joins or leaves of any gateway.
    pub(super) fn is_any_restating(&self) -> bool {
        self.known.values().any(|known| known.check.is_restating())
    }

    /// The publish table of a gateway that [`Self::meet`] has accepted. A new one begins at
    /// `low_mark`.
    pub(super) fn table(&mut self, from: &GatewayRef, low_mark: u64) -> &mut PublishTable {
        let gateway = self.known.get_mut(&from.id).expect("meet() has added it");
        debug_assert_eq!(gateway.me, *from, "a table belongs to one incarnation");
        gateway.publishes.get_or_insert_with(|| {
            let at = self.silent.iter().position(|(silent, _)| silent == from);
            at.and_then(|at| self.silent.remove(at))
                .map_or_else(|| PublishTable::starting_at(low_mark), |(_, table)| table)
        })
    }

    /// All publish tables, in any order.
    pub(super) fn tables_mut(&mut self) -> impl Iterator<Item = &mut PublishTable> {
        let known = self.known.values_mut();
        let known = known.filter_map(|known| known.publishes.as_mut());
        known.chain(self.silent.iter_mut().map(|(_, table)| table))
    }

    /// Drops the publish tables of the lower incarnations of a gateway.
    pub(super) fn drop_earlier_tables(&mut self, of: &GatewayRef) {
        self.silent
            .retain(|(silent, _)| silent.id != of.id || silent.incarnation >= of.incarnation);
    }

    /// All publish tables for another process, ordered by gateway.
    pub(super) fn pieces(&self) -> Vec<TablePiece> {
        let known = self.known.values();
        let mut pieces: Vec<TablePiece> = known
            .filter_map(|known| Some((&known.me, known.publishes.as_ref()?)))
            .chain(self.silent.iter().map(|(gateway, table)| (gateway, table)))
            .map(|(gateway, table)| {
                let (next, results) = table.piece();
                (gateway.clone(), next, results)
            })
            .collect();
        pieces.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        pieces
    }

    /// Takes the publish tables of another process. Inconsistent ones are left out, and start
    /// again at the gateway's low mark.
    ///
    /// The tables are valid only for the same incarnations, and do not end others: until this node
    /// serves the shard, a gateway may have restarted with its clock set back. Requests of older
    /// incarnations have an old fence and are refused.
    pub(super) fn restore(&mut self, pieces: Vec<TablePiece>) {
        let table =
            |(gateway, next, results)| Some((gateway, PublishTable::of(next, results).ok()?));
        self.silent = pieces.into_iter().filter_map(table).collect();
    }

    /// Keeps only the publish tables, as [`Self::restore`] would have them.
    pub(super) fn keep_only_tables(&mut self) {
        let known = self.known.drain();
        let tables = known.filter_map(|(_, known)| Some((known.me, known.publishes?)));
        let mut tables: Vec<_> = tables.collect();
        tables.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self.silent.extend(tables);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Gateways {
        /// How many gateways are known, and how many are silent.
        pub(in crate::shard) fn sizes(&self) -> (usize, usize) {
            (self.known.len(), self.silent.len())
        }
    }

    fn gateway(name: &str, incarnation: u64) -> GatewayRef {
        GatewayRef {
            id: name.parse().unwrap(),
            incarnation: Incarnation(incarnation),
        }
    }

    #[test]
    fn only_a_higher_incarnation_replaces_the_known_one() {
        let mut gateways = Gateways::default();
        assert_eq!(gateways.meet(&gateway("a", 2)), Ok(Meeting::First));
        gateways.met(&gateway("a", 2)).has_stated_members = true;
        assert_eq!(gateways.meet(&gateway("a", 1)), Err(Incarnation(2)));
        assert_eq!(gateways.meet(&gateway("a", 2)), Ok(Meeting::Known));
        assert!(gateways.has_stated(&gateway("a", 2)));
        assert_eq!(gateways.meet(&gateway("a", 3)), Ok(Meeting::Restart));
        assert!(!gateways.has_stated(&gateway("a", 3)));
    }

    #[test]
    fn the_oldest_table_of_a_silent_gateway_is_dropped_first() {
        let mut gateways = Gateways::default();
        for number in 0..=SILENT_MAX {
            let silent = gateway(&format!("g{number}"), 1);
            gateways.meet(&silent).unwrap();
            gateways.table(&silent, 7);
            assert!(gateways.forget(&silent));
        }
        for (name, next) in [("g0", 1), ("g1", 7)] {
            gateways.meet(&gateway(name, 1)).unwrap();
            assert_eq!(gateways.table(&gateway(name, 1), 1).piece().0, next);
        }
    }
}
