//! Recovery without a majority: a single surviving node becomes the only voter. This breaks
//! the rules of Raft, so only an operator can decide it. Everything that the other nodes
//! have decided without this node is lost, and if they are still running, there are two
//! clusters.

use std::collections::BTreeMap;

use openraft::{CommittedLeaderId, EntryPayload, LogId, Membership, Vote};

use super::log::{PURGED, VOTE};
use super::snapshots::SNAPSHOT;
use super::state::AppliedState;
use super::store::{self, Store};
use super::{Entry, Peer};
use crate::core::cluster::{Cluster, RaftId};

/// The Raft state in the data directory of the surviving node.
#[derive(Debug)]
pub(crate) struct SurvivingState {
    /// Everything in the log, including entries that may never have been decided.
    pub(crate) cluster: Cluster,
    /// The voters, and the addresses of all nodes, as far as it knows.
    pub(crate) voters: Vec<RaftId>,
    pub(crate) nodes: BTreeMap<RaftId, Peer>,
    /// Index of the last entry in its log.
    pub(crate) last: u64,
    term: u64,
}

impl SurvivingState {
    /// Reads the state without changing it. `None`: there is no log yet.
    pub(crate) fn read(store: &Store) -> Result<Option<Self>, store::Error> {
        let applied = store
            .get_by(SNAPSHOT, AppliedState::decode)?
            .unwrap_or_default();
        let purged: Option<LogId<RaftId>> = store.get(PURGED)?;
        let vote: Option<Vote<RaftId>> = store.get(VOTE)?;
        let mut cluster = applied.cluster;
        let mut membership = applied.membership.membership().clone();
        let mut last = applied.last.max(purged);
        for entry in store.entries::<Entry>(.., usize::MAX)? {
            let is_new = applied.last < Some(entry.log_id);
            last = last.max(Some(entry.log_id));
            match entry.payload {
                EntryPayload::Normal(command) if is_new => {
                    cluster.apply(entry.log_id.index, command);
                }
                EntryPayload::Membership(changed) if is_new => membership = changed,
                _ => {}
            }
        }
        let Some(last) = last else {
            return Ok(None);
        };
        let voted = vote.map_or(0, |vote| vote.leader_id.term);
        let nodes = membership.nodes();
        Ok(Some(Self {
            voters: membership.voter_ids().collect(),
            nodes: nodes.map(|(id, peer)| (*id, peer.clone())).collect(),
            cluster,
            last: last.index,
            term: voted.max(last.leader_id.term),
        }))
    }

    /// Makes this node the only voter from its next start on. It decides the entries in its
    /// log, in a new term.
    pub(crate) fn make_only_voter(&self, store: &Store, me: RaftId) -> Result<(), store::Error> {
        let term = self.term + 1;
        let peer = self.nodes.get(&me).cloned().unwrap_or_default();
        let membership = Membership::new(vec![[me].into()], BTreeMap::from([(me, peer)]));
        let index = self.last + 1;
        let entry = Entry {
            log_id: LogId::new(CommittedLeaderId::new(term, me), index),
            payload: EntryPayload::Membership(membership),
        };
        // The vote comes first, because an entry must not have a higher term than the vote.
        store.put(VOTE, &Vote::new(term, me))?;
        store.append(&[(index, entry)])
    }
}
