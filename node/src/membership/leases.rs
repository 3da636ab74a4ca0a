//! Node leases: renewing one, and granting them as the leader.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;
use runtime::ticks::{self, Ticker};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::core::cluster::Cluster;
use crate::core::cluster::lease::{Grant, LeaseTable};
use crate::raft::Consensus;

/// How often a node with trouble checks for renewals that need a quorum round.
const TICK: Duration = Duration::from_millis(50);
/// Longest duration of a quorum round.
const ROUND: Duration = Duration::from_secs(1);
/// Time without a successful quorum round after which this is logged, and how often.
const COMPLAIN: Duration = Duration::from_secs(1);
/// Most renewals that wait for a round. Far more than the nodes of a cluster.
const WAITING_MAX: usize = 4_096;

/// The leases that this node grants as the leader.
#[derive(Debug, Default)]
pub(super) struct Leases(Mutex<GrantState>);

#[derive(Debug, Default)]
struct GrantState {
    /// The term in which this node leads.
    term: Option<u64>,
    table: LeaseTable,
    waiting: BTreeMap<(NodeRef, u64), oneshot::Sender<Grant>>,
}

impl Leases {
    /// Sets the term in which this node leads; `None`: it does not lead.
    fn observe(&self, term: Option<u64>) {
        let mut granting = self.granting();
        if granting.term == term {
            return;
        }
        granting.term = term;
        granting.waiting.clear();
        match term {
            Some(_) => granting.table.elected(Timestamp::now()),
            None => granting.table.deposed(),
        }
    }

    /// Records a renewal. Returns a receiver for the grant, if this node leads.
    pub(super) fn ask(&self, node: NodeRef, renewal: u64) -> Option<oneshot::Receiver<Grant>> {
        let mut granting = self.granting();
        granting.waiting.retain(|_, asker| !asker.is_closed());
        if granting.term.is_none() || granting.waiting.len() >= WAITING_MAX {
            return None;
        }
        let (grant, granted) = oneshot::channel();
        granting
            .table
            .asked(Timestamp::now(), node.clone(), renewal);
        granting.waiting.insert((node, renewal), grant);
        Some(granted)
    }

    /// Reads or changes the table, as the leader of this term. A new term begins with an
    /// empty table, because leases that were granted in another term say nothing about the
    /// present ones.
    pub(super) fn in_term<T>(&self, term: u64, look: impl FnOnce(&mut LeaseTable) -> T) -> T {
        self.observe(Some(term));
        look(&mut self.granting().table)
    }

    /// Grants leases whenever this node leads.
    pub(super) async fn grant(&self, consensus: &Consensus) -> Infallible {
        let cluster = consensus.cluster();
        let mut tick = Ticker::for_trouble(TICK, ticks::QUIET_STEP);
        let mut since: Option<Instant> = None;
        loop {
            tick.tick().await;
            let status = consensus.status();
            self.observe(status.leads.then_some(status.term));
            let begins = self.granting().table.begin_round(Timestamp::now());
            if !begins {
                continue;
            }
            let read_index = timeout(ROUND, consensus.read_index()).await;
            let agreed = Arc::clone(&cluster.borrow());
            // The node has lost its leadership, and may have been elected again: a new
            // round is needed.
            let now_status = consensus.status();
            let is_same = now_status.leads && now_status.term == status.term;
            let read_index = read_index.ok().flatten().filter(|_| is_same);
            if read_index.is_some() || !now_status.leads {
                since = None;
            } else if since.get_or_insert_with(Instant::now).elapsed() >= COMPLAIN {
                since = None;
                tracing::warn!(
                    term = status.term,
                    "a majority of the voters has not confirmed this leader for {COMPLAIN:?}, so it grants no leases"
                );
            }
            self.end_round(read_index, &agreed);
        }
    }

    fn end_round(&self, read_index: Option<u64>, cluster: &Cluster) {
        let mut granting = self.granting();
        for grant in granting.table.round_ended(read_index, cluster) {
            let asker = (grant.node.clone(), grant.renewal);
            if let Some(asker) = granting.waiting.remove(&asker) {
                // The receiver may have given up.
                let _ = asker.send(grant);
            }
        }
        granting.table.tidy(Timestamp::now(), cluster);
    }

    fn granting(&self) -> MutexGuard<'_, GrantState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proto::id::Incarnation;

    use super::*;

    #[test]
    fn new_term_begins_with_an_empty_lease_table() {
        let leases = Leases::default();
        let node = NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        assert!(leases.ask(node.clone(), 1).is_none(), "it does not lead");
        let later = Timestamp::now() + Duration::from_secs(60);
        let lapsed = |term, now| leases.in_term(term, |table| table.lapsed(now, &node));
        assert!(lapsed(1, later));
        let granted = leases.ask(node.clone(), 2).expect("it leads");
        leases.in_term(1, |table| table.stop_granting([&node]));
        // Elected again, without having noticed that it had lost the leadership.
        assert!(
            !lapsed(2, Timestamp::now()),
            "another leader may have granted leases"
        );
        assert!(leases.in_term(2, |table| table.withheld().is_empty()));
        assert!(granted.now_or_never().expect("told").is_err());
    }
}
