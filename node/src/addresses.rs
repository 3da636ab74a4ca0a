//! The addresses of nodes by their Raft id, as last reported by each. All members are
//! known, and a limited number of other nodes, because those could use any id.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::core::cluster::RaftId;

/// Most nodes that are remembered without being members: founders, and nodes that have not
/// registered yet. Beyond it, the one that has been silent longest is forgotten.
const OTHERS_MAX: usize = 256;

/// Shared by everything that calls other nodes. Clones share the addresses.
#[derive(Debug, Clone, Default)]
pub(crate) struct Addresses(Arc<Mutex<AddressTable>>);

#[derive(Debug, Default)]
struct AddressTable {
    members: BTreeMap<RaftId, String>,
    /// In the order of their last message.
    others: VecDeque<(RaftId, String)>,
}

impl Addresses {
    /// The address of a node.
    pub(crate) fn get(&self, node: RaftId) -> Option<String> {
        let known = self.known();
        let other = || known.others.iter().find(|(id, _)| *id == node);
        let member = known.members.get(&node);
        member.or_else(|| other().map(|(_, at)| at)).cloned()
    }

    /// Records the address that a node has reported.
    pub(crate) fn set(&self, node: RaftId, address: &str) {
        let mut known = self.known();
        match known.members.get_mut(&node) {
            Some(member) if member == address => {}
            Some(member) => address.clone_into(member),
            None => known.insert_other(node, address.to_owned()),
        }
    }

    /// Sets the members with the addresses in their registrations. An address that a member
    /// has reported later takes precedence.
    pub(crate) fn set_members<'a>(&self, members: impl Iterator<Item = (RaftId, &'a str)>) {
        let mut known = self.known();
        let mut before = std::mem::take(&mut known.members);
        for (node, registered) in members {
            let said = before.remove(&node).or_else(|| known.forget(node));
            let address = said.unwrap_or_else(|| registered.to_owned());
            known.members.insert(node, address);
        }
        for (node, address) in before {
            known.insert_other(node, address);
        }
    }

    fn known(&self) -> MutexGuard<'_, AddressTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AddressTable {
    fn insert_other(&mut self, other: RaftId, address: String) {
        if self.forget(other).is_none() && self.others.len() >= OTHERS_MAX {
            self.others.pop_front();
        }
        self.others.push_back((other, address));
    }

    fn forget(&mut self, other: RaftId) -> Option<String> {
        let at = self.others.iter().position(|(id, _)| *id == other)?;
        self.others.remove(at).map(|(_, address)| address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_address_overrides_the_registered_one() {
        let addresses = Addresses::default();
        addresses.set(1, "moved");
        addresses.set_members([(1, "old"), (2, "there")].into_iter());
        assert_eq!(addresses.get(1).as_deref(), Some("moved"));
        assert_eq!(addresses.get(2).as_deref(), Some("there"));
        addresses.set(2, "moved as well");
        addresses.set_members([(2, "there")].into_iter());
        assert_eq!(addresses.get(2).as_deref(), Some("moved as well"));
        assert_eq!(addresses.get(1).as_deref(), Some("moved"), "not at once");
        assert_eq!(addresses.get(3), None);
    }

    #[test]
    fn addresses_of_members_and_recent_callers_are_kept() {
        let addresses = Addresses::default();
        addresses.set_members([(1, "member")].into_iter());
        let first = 2;
        let end = first + OTHERS_MAX as RaftId;
        for other in first..end {
            addresses.set(other, "other");
        }
        addresses.set(first, "again");
        addresses.set(end, "one more");
        assert_eq!(addresses.get(1).as_deref(), Some("member"));
        assert_eq!(addresses.get(first).as_deref(), Some("again"));
        assert_eq!(addresses.get(first + 1), None);
        assert_eq!(addresses.get(end).as_deref(), Some("one more"));
        assert_eq!(addresses.known().others.len(), OTHERS_MAX);
    }
}
