//! The gate: decisions are held until all standbys that count have confirmed the
//! changes on which they depend, and while the leases do not hold.

use std::sync::Arc;
use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::disk::Disk;
use super::standby::{Peer, Stage};
use super::{Leases, Replication};
use crate::cluster::agreed::Standbys;
use crate::shard::effect::{Decision, Effect, Leased, Proposal, ToEgress, ToReplicator};

/// How long confirmations may take before held publications stop ageing.
const USUAL_WAIT: Duration = Duration::from_millis(300);
/// How long to wait for the result of a proposal before it is repeated.
const PROPOSE_AGAIN: Duration = Duration::from_millis(300);

/// A decision with what has to be safe before its release.
#[derive(Debug)]
pub(super) struct HeldDecision {
    /// How many changes the standbys must have confirmed.
    changes: u64,
    /// How many entries must be on disk.
    entries: u64,
    decision: Decision,
}

impl Replication {
    /// See [`Shard::gate`](crate::shard::Shard::gate).
    pub(in crate::shard) fn gate(
        &mut self,
        now: Timestamp,
        shard: ShardId,
        fence: Fence,
        leases: &Leases,
        decisions: &mut Vec<Decision>,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_open(leases) {
            effects.extend(decisions.drain(..).map(|decision| decision.confirmed_by(1)));
            self.is_settled = true;
            return;
        }
        self.leave_out_silent(now, leases);
        for peer in self.peers.iter_mut().filter(|peer| !peer.counts()) {
            if let Some(pair) = leases.pairs.get(&peer.node) {
                peer.observe_path(now, pair);
            }
        }
        if let Some(disk) = &mut self.disk {
            disk.write(shard, fence, effects);
        }
        // Even a decision that changes nothing, such as the answer to a read, can show earlier
        // changes. So each waits for all of them, except those of `mention`.
        let (changes, entries) = (self.required, self.disk.as_ref().map_or(0, Disk::required));
        match self.held.back() {
            None => self.moved_at = Some(now),
            // `release` takes a prefix, so no decision may be due before an earlier one.
            Some(last) => assert!(
                last.changes <= changes && last.entries <= entries,
                "the gate releases in order"
            ),
        }
        self.held
            .extend(decisions.drain(..).map(|decision| HeldDecision {
                changes,
                entries,
                decision,
            }));
        self.replicate(shard, fence, effects);
        // Once the cluster has agreed, a restarted node can claim the shard from its disk only under the
        // present fence. So that fence must be synced first.
        if now < leases.node && self.synced() > 0 {
            let proposal = self.propose(now, shard, fence);
            effects.extend(
                proposal.map(|proposal| Effect::Replicator(ToReplicator::Propose(proposal))),
            );
        }
        // Confirmations are not enough, because their sender may have become the owner since. It
        // cannot have while the leases last.
        if self.acts(now, leases) {
            self.release(now, shard, fence, effects);
        }
        self.is_settled =
            self.held.is_empty() && self.known_counting().is_some() && !self.wants_agreement();
    }

    /// Whether this node has no cluster: then it needs neither standbys nor leases.
    fn is_open(&self, leases: &Leases) -> bool {
        !self.is_recorded()
            && self.held.is_empty()
            && !self.awaits_row
            && self.row == Standbys::default()
            && *leases == Leases::unlimited()
    }

    /// How many entries are on disk.
    fn synced(&self) -> u64 {
        self.disk.as_ref().map_or(u64::MAX, |disk| disk.synced.done)
    }

    fn leave_out_silent(&mut self, now: Timestamp, leases: &Leases) {
        let silent = |node: &&NodeRef| leases.is_silent(now, node);
        let node = self.awaited().find(silent).cloned();
        if let Some(node) = node {
            self.leave_out(&node);
        }
    }

    /// Releases the decisions whose changes are confirmed.
    fn release(&mut self, now: Timestamp, shard: ShardId, fence: Fence, effects: &mut Vec<Effect>) {
        // The slowest standby decides, because any of them may be promoted.
        let confirmed = self.changes - self.lag();
        let is_due =
            |held: &HeldDecision| held.changes <= confirmed && held.entries <= self.synced();
        let due = self.held.partition_point(is_due);
        // When the standbys have changed, the egress has to know it even if nothing is
        // due: what it received before may wait for the lease of a standby that has
        // gone.
        let known = self.known_counting().cloned();
        if due == 0 && known.is_some() {
            return;
        }
        self.stalled += self.unusual_wait(now);
        self.moved_at = Some(now);
        let standbys = known.unwrap_or_else(|| self.counting().cloned().collect());
        self.leased_by = Some(Arc::clone(&standbys));
        let copies = 1 + standbys.len() as u8;
        let mut released = Vec::with_capacity(due);
        for HeldDecision { decision, .. } in self.held.drain(..due) {
            match decision.confirmed_by(copies) {
                Effect::Egress(effect) => released.push(effect),
                effect => effects.push(effect),
            }
        }
        effects.push(Effect::Egress(ToEgress::Leased(Leased {
            shard,
            fence,
            standbys,
            effects: released,
        })));
    }

    /// How many decisions are held.
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// How long decisions have been waiting without any being released.
    pub fn waiting_time(&self, now: Timestamp) -> Duration {
        match self.moved_at {
            Some(moved_at) if !self.held.is_empty() => now.since(moved_at),
            _ => Duration::ZERO,
        }
    }

    /// The time by which publications age. It stops while decisions wait for a
    /// standby or a lease, because no client has seen the held publications yet. A
    /// client that loses one after its release has the usual time to ask for it.
    pub fn clock(&self, now: Timestamp) -> Timestamp {
        let behind = self.stalled + self.unusual_wait(now);
        Timestamp(now.0.saturating_sub(behind.as_millis() as u64))
    }

    /// Whether decisions have waited for longer than usual.
    pub fn is_stalled(&self, now: Timestamp) -> bool {
        !self.unusual_wait(now).is_zero()
    }

    fn unusual_wait(&self, now: Timestamp) -> Duration {
        self.waiting_time(now).saturating_sub(USUAL_WAIT)
    }

    /// Whether new leases would change nothing, unless a standby is silent.
    pub fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// The standbys that count, if the egress already depends on exactly these.
    fn known_counting(&self) -> Option<&Arc<[NodeRef]>> {
        let known = self.leased_by.as_ref()?;
        self.counting().eq(known.iter()).then_some(known)
    }

    /// The standbys that should be recorded as in sync.
    fn wanted(&self) -> impl Iterator<Item = &NodeRef> {
        let counting = self.peers.iter();
        counting
            .filter(|peer| peer.stage == Stage::Counting)
            .map(|peer| &peer.node)
    }

    fn wants_agreement(&self) -> bool {
        let leaves =
            |peer: &Peer| matches!(peer.stage, Stage::Leaving { .. } | Stage::Retiring { .. });
        self.row.has_earlier
            || self.peers.iter().any(leaves)
            || self.wanted().count() != self.row.in_sync.len()
            || self.wanted().any(|node| !self.row.in_sync.contains(node))
    }

    pub(super) fn propose(
        &mut self,
        now: Timestamp,
        shard: ShardId,
        fence: Fence,
    ) -> Option<Proposal> {
        // A proposed standby may be promoted at once, so it needs all that was acknowledged without
        // it. One that has stayed needs the present fence on its disk, to claim its copy.
        let is_behind = |peer: &Peer| peer.stage == Stage::Counting && peer.is_behind();
        if !self.wants_agreement() || self.peers.iter().any(is_behind) {
            return None;
        }
        let proposal = Proposal {
            shard,
            fence,
            version: self.row.version,
            in_sync: self.wanted().cloned().collect(),
        };
        let last = self.proposed.as_ref();
        if last.is_some_and(|(last, at)| *last == proposal && now.since(*at) < PROPOSE_AGAIN) {
            return None;
        }
        self.proposed = Some((proposal.clone(), now));
        Some(proposal)
    }
}
