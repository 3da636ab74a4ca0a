//! A model of Raft: one ordered log of commands, the voters, and the nodes that consider themselves
//! the leader.
//!
//! `core::cluster` applies the commands, and `Leadership` decides them. The model only decides the
//! order of the log, when each node applies it, and how wrong a node may be about the leader. It is
//! harsher than Raft: a command of a deposed leader may still be committed if a majority receives it,
//! so every command must be conditional on the state for which it was planned. A command that relies
//! on expired leases is committed in its own term, or by the next leader before that one grants a
//! lease. A leader that is elected again always commits the entries that it has kept.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use node_core::cluster::agreed::Agreed;
use node_core::cluster::{Cluster, Command, Outcome, RaftId};
use proto::id::ClusterUuid;
use proto::shard::{ShardMap, Sharding};

use crate::clock::Moment;

/// The state after an entry of the log.
#[derive(Debug, Clone)]
pub struct State {
    /// The whole state.
    pub cluster: Arc<Cluster>,
    /// When the entry was committed.
    at: Moment,
    /// The shard map.
    pub map: Arc<ShardMap>,
    /// The shard map and the standbys.
    pub agreed: Arc<Agreed>,
}

/// The committed log, and the nodes that consider themselves its leader.
#[derive(Debug)]
pub struct Agreement {
    /// The state after each entry. The state at index 0 is empty.
    states: Vec<State>,
    /// The leader of the majority.
    pub leader: Option<u8>,
    /// The current term.
    pub term: u64,
    /// By node: whether it considers itself the leader.
    pub believes: Vec<bool>,
    /// The voters.
    pub voters: BTreeSet<RaftId>,
    /// The new voters of a change that is not complete. A decision needs a majority of both sets.
    pub next_voters: Option<BTreeSet<RaftId>>,
    /// Voters and learners.
    pub members: BTreeSet<RaftId>,
    /// By node: whether it continues to consider itself the leader, whatever happens.
    pub stubborn: Vec<bool>,
    /// Whether there may be no leader now.
    pub suspended: bool,
}

/// The map of a process that has received none.
pub fn empty_map() -> Arc<ShardMap> {
    Arc::new(ShardMap::unassigned(
        ClusterUuid(0),
        Sharding { seed: 0, count: 0 },
    ))
}

impl Agreement {
    /// An empty log. All founders vote.
    pub fn new(founders: BTreeSet<RaftId>) -> Self {
        let nodes = founders.len();
        let state = State {
            cluster: Arc::default(),
            at: Moment(0),
            map: empty_map(),
            agreed: Arc::new(Agreed::alone(empty_map())),
        };
        Self {
            states: vec![state],
            leader: None,
            term: 0,
            believes: vec![false; nodes],
            voters: founders.clone(),
            next_voters: None,
            members: founders,
            stubborn: vec![false; nodes],
            suspended: false,
        }
    }

    /// Appends a command and applies it.
    pub fn decide(&mut self, now: Moment, command: Command) -> Outcome {
        let index = self.states.len();
        let before = self.last();
        let mut cluster = Cluster::clone(&before.cluster);
        let outcome = cluster.apply(index as u64, command);
        let map = cluster.map().map_or_else(empty_map, Arc::new);
        let map = if *map == *before.map {
            Arc::clone(&before.map)
        } else {
            map
        };
        let agreed = if cluster.rows_version() == before.cluster.rows_version()
            && Arc::ptr_eq(cluster.gone(), before.cluster.gone())
            && Arc::ptr_eq(&map, &before.map)
            && cluster.format() == before.cluster.format()
            && cluster.has_revocations == before.cluster.has_revocations
        {
            Arc::clone(&before.agreed)
        } else {
            Arc::new(Agreed::of(&cluster, Arc::clone(&map)))
        };
        self.states.push(State {
            cluster: Arc::new(cluster),
            at: now,
            map,
            agreed,
        });
        outcome
    }

    /// The old and the new voters.
    pub fn all_voters(&self) -> BTreeSet<RaftId> {
        self.voters
            .iter()
            .chain(self.next_voters.iter().flatten())
            .copied()
            .collect()
    }

    /// The number of entries.
    pub fn length(&self) -> usize {
        self.states.len() - 1
    }

    /// The number of entries that have been committed for at least this time.
    pub fn length_before(&self, now: Moment, time: Duration) -> usize {
        self.states
            .iter()
            .rposition(|state| state.at + time <= now)
            .unwrap_or(0)
    }

    /// The state after an entry.
    pub fn state(&self, index: usize) -> &State {
        &self.states[index]
    }

    /// The latest state.
    pub fn last(&self) -> &State {
        &self.states[self.length()]
    }
}
