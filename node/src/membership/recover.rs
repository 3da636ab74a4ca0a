//! Recovery of a cluster that has lost its majority for good, from the data directory of a
//! surviving node. See `raft::recover`.

use std::path::Path;

use proto::id::NodeId;

use super::affiliation::is_member;
use super::identity::Identity;
use crate::raft::recover::SurvivingState;
use crate::raft::store::{self, Store};

/// The key in the store that marks a forced recovery until the next start.
const FORCED: &str = "recovery-forced";

/// The state of a cluster in one data directory.
#[derive(Debug)]
pub struct Recovery {
    /// The cluster.
    pub cluster: String,
    /// The surviving node.
    pub name: NodeId,
    /// All other known members with their addresses.
    pub others: Vec<(String, String)>,
    /// Whether this node is already the only voter.
    pub is_alone: bool,
    /// Index of the last entry in its log.
    pub last: u64,
    store: Store,
    left: SurvivingState,
    me: u64,
}

/// Why the recovery is not possible.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data directory cannot be used.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// The directory has no data of a node.
    #[error("{0} is not the data directory of a node: it has no file dunlin.redb")]
    NoNode(String),
    /// The node is not in a cluster.
    #[error("the node with the data directory {0} is not a member of a cluster; start it as usual")]
    NoMember(String),
}

impl Recovery {
    /// Reads the data directory of a node that is not running. Changes nothing.
    ///
    /// # Errors
    /// [`Error`].
    pub fn open(data: &Path) -> Result<Self, Error> {
        let text = || data.display().to_string();
        if !Store::is_in(data) {
            return Err(Error::NoNode(text()));
        }
        let store = Store::open(data)?;
        let identity = Identity::read(&store)?;
        let left = SurvivingState::read(&store)?;
        let is_member = is_member(&store)?;
        let (Some(identity), Some(left), true) = (identity, left, is_member) else {
            return Err(Error::NoMember(text()));
        };
        let me = identity.raft_id;
        let name_of = |id: u64| {
            let mut members = left.cluster.members().iter();
            let member = members.find(|(_, member)| member.registration.raft_id == id);
            member.map_or_else(
                || "a node that never registered".to_owned(),
                |(name, _)| name.to_string(),
            )
        };
        let others = left.nodes.iter().filter(|(id, _)| **id != me);
        let others = others.map(|(id, peer)| (name_of(*id), peer.address.clone()));
        Ok(Self {
            cluster: identity.cluster.to_string(),
            name: identity.name,
            others: others.collect(),
            is_alone: left.voters == [me],
            last: left.last,
            store,
            left,
            me,
        })
    }

    /// Makes this node the only voter from its next start on. None of the other nodes may
    /// ever be started with its data directory again.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn force(self) -> Result<(), Error> {
        self.store.put(FORCED, &true)?;
        Ok(self.left.make_only_voter(&self.store, self.me)?)
    }
}

/// Whether this is the first start after a forced recovery. The other nodes will not return then.
pub(super) fn take_forced(store: &Store) -> Result<bool, store::Error> {
    let is_forced = store.get::<bool>(FORCED)?.is_some();
    if is_forced {
        store.remove(FORCED)?;
    }
    Ok(is_forced)
}
