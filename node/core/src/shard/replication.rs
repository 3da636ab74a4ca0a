//! The standbys of one shard, as its owner sees them: what each one was sent, what
//! it has confirmed, and which decisions wait for that.
//!
//! A decision of a shard (deliver a publication, acknowledge it, answer a join)
//! depends on changes that were made before it. The decision is held until every
//! standby that **counts** has confirmed these changes, and until the leases
//! guarantee that no other node can be the owner. So gateways never learn anything
//! that a failover could undo, and a standby never has to roll back its copy.
//!
//! ```text
//!             recruited           has everything
//!   no standby ───────▶ Filling ─────────────────▶ Counting ◀─ wanted again ─┐
//!                          │                        │    └── not wanted ─▶ Retiring
//!        silent, or not    │                 silent │                       │  │
//!        wanted            ▼                        ▼                silent │  │
//!                      no standby                Leaving ◀──────────────────┘  │
//!                          ▲                        │                          │
//!                          └── agreed: not in sync ─┴──────────────────────────┘
//! ```
//!
//! Between the owner's proposal and its knowledge of the agreement, a standby may
//! be made the owner by either the old or the new agreement. So a standby counts
//! from before the owner proposes that it is in sync, until the owner knows the
//! agreement that it is not.
//!
//! Only the owner knows which standby it fills, which saves a Raft entry for each.

mod backlog;
mod describing;
mod disk;
mod gate;
mod leases;
mod standby;
mod syncs;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::effect::{Effect, Proposal, ToReplicator};
use super::record::{Changes, Record, StandbyProgress};
use crate::cluster::STANDBYS_MAX;
use crate::cluster::agreed::Standbys;
pub use leases::Leases;
pub use standby::Peer;
use standby::Stage;
pub(super) use syncs::PendingSync;
use syncs::Synced;

/// The standbys of a shard, and the decisions that wait for them.
#[derive(Debug, Default)]
pub struct Replication {
    /// How many changes the shard has had.
    changes: u64,
    /// How many of them must be confirmed before a new decision is performed.
    required: u64,
    peers: Vec<Peer>,
    /// Decisions that wait, in order.
    held: VecDeque<gate::HeldDecision>,
    /// `None`: the node writes no log.
    disk: Option<disk::Disk>,
    /// When decisions were last released, or began to wait.
    moved_at: Option<Timestamp>,
    /// How long decisions have waited in total: see [`Self::clock`].
    stalled: Duration,
    /// What the cluster has agreed about the standbys.
    row: Standbys,
    /// The shard has just begun here and `row` is not known yet, so neither are the
    /// standbys that may be made the owner.
    awaits_row: bool,
    /// The last proposal, and when it was made.
    proposed: Option<(Proposal, Timestamp)>,
    /// How many standbys were recruited.
    recruited: u64,
    /// How many [syncs](syncs) were requested of them.
    syncs: u64,
    /// The standbys on whose leases the egress currently depends.
    leased_by: Option<Arc<[NodeRef]>>,
    /// Nothing waits for a lease, so new leases change nothing.
    is_settled: bool,
}

impl Replication {
    /// A standby has become the owner. The other standby stays if it has exactly the
    /// same records. Otherwise the shard has no standby yet.
    pub fn begin(&mut self, stays: Option<StandbyProgress>) {
        *self = Self {
            awaits_row: true,
            ..Self::default()
        };
        if let Some(held) = stays {
            // Every decision waits until the standby has confirmed that it stays.
            (self.changes, self.required) = (1, 1);
            self.recruited = 1;
            let mut peer = Peer::new(held.node.clone(), 1, Stage::Counting);
            peer.send(Arc::new(Record::Attach(held)));
            peer.awaited_after = peer.sent;
            peer.synced = Synced::through(self.syncs());
            self.peers.push(peer);
        }
    }

    /// Whether any standby receives changes.
    pub fn is_replicated(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Whether any standby or the disk receives changes.
    pub fn is_recorded(&self) -> bool {
        self.is_replicated() || self.disk.is_some()
    }

    /// Whether a standby has everything and has not been given up.
    pub fn is_protected(&self) -> bool {
        let stays = |peer: &Peer| matches!(peer.stage, Stage::Counting | Stage::Retiring { .. });
        self.peers.iter().any(stays)
    }

    /// Records a change. Later decisions wait until the standbys have confirmed it.
    pub fn log(&mut self, record: impl FnOnce() -> Record) {
        self.mention(record);
        self.required = self.changes;
    }

    /// Records a change for which no decision waits, except the hand-over of the
    /// shard.
    pub fn mention(&mut self, record: impl FnOnce() -> Record) {
        self.changes += 1;
        if !self.is_recorded() {
            return;
        }
        let record = Arc::new(record());
        if let Some(disk) = &mut self.disk {
            disk.push(&record);
        }
        for peer in &mut self.peers {
            peer.add_change(Arc::clone(&record));
        }
    }

    /// Makes a node a standby, which has to be sent this number of channels first. `None`:
    /// the node is a standby already, or there are enough.
    pub fn recruit(&mut self, node: NodeRef, channels: usize) -> Option<&mut Peer> {
        let is_known = self.peers.iter().any(|peer| peer.node == node);
        if is_known || self.peers.len() >= STANDBYS_MAX {
            return None;
        }
        self.recruited += 1;
        let whole = None;
        let stage = Stage::Filling { channels, whole };
        let mut peer = Peer::new(node, self.recruited, stage);
        peer.synced = Synced::through(self.syncs());
        self.peers.push(peer);
        self.peers.last_mut()
    }

    /// Sends the next channels to standbys that are being filled. `pieces` returns
    /// the present state of the channel at an index, if there is one to send.
    pub fn fill<P: IntoIterator<Item = Record>>(&mut self, pieces: impl Fn(usize) -> Option<P>) {
        for peer in &mut self.peers {
            peer.fill(&pieces);
        }
    }

    /// A standby has confirmed all records up to a number.
    pub fn confirmed(&mut self, from: &NodeRef, fill: u64, number: u64) {
        let is_meant = |peer: &&mut Peer| peer.node == *from && peer.fill == fill;
        let syncs = self.syncs();
        let Some(peer) = self.peers.iter_mut().find(is_meant) else {
            return;
        };
        // The number comes from another node, so it may be too high, or old.
        let new = number.min(peer.sent).saturating_sub(peer.confirmed);
        let known = peer.unconfirmed.len();
        peer.unconfirmed.drain(..known.min(new as usize));
        peer.outgoing = peer.outgoing.min(peer.unconfirmed.len());
        peer.confirmed += new;
        assert!(
            peer.confirmed <= peer.sent,
            "a standby confirms only what it was sent"
        );
        // The standby has the snapshot, so decisions wait for it from now on. Earlier decisions did not
        // wait, so it is proposed only when it has also confirmed what was sent until now.
        if let Stage::Filling {
            whole: Some(whole), ..
        } = peer.stage
            && peer.confirmed >= whole
        {
            (peer.awaited_after, peer.awaited_sync) = (peer.sent, syncs);
            peer.become_stage(Stage::Counting);
        }
    }

    /// There is a new connection to a standby: everything unconfirmed is sent again.
    pub fn reopened(&mut self, node: &NodeRef) {
        let is_meant = |peer: &&mut Peer| peer.node == *node;
        if let Some(peer) = self.peers.iter_mut().find(is_meant)
            && !matches!(peer.stage, Stage::Leaving { .. })
        {
            peer.outgoing = peer.unconfirmed.len();
        }
    }

    /// Continues without a standby.
    pub fn leave_out(&mut self, node: &NodeRef) {
        let version = self.row.version;
        // A standby that is being filled cannot be promoted, so it can go at once. One that counts
        // may be in the row, and decisions wait for it until the cluster has agreed that it is not.
        self.retain(|peer| peer.node != *node || peer.counts());
        for peer in &mut self.peers {
            let stays = matches!(peer.stage, Stage::Counting | Stage::Retiring { .. });
            if peer.node == *node && stays {
                peer.become_stage(Stage::Leaving { version });
            }
        }
    }

    /// Sets the wanted standbys. Others are released as soon as a wanted one is in
    /// sync, or earlier to make room for a wanted one if another standby stays.
    /// Returns the nodes that are still to be recruited.
    pub fn want<'a>(&mut self, wanted: &[&'a NodeRef]) -> Vec<&'a NodeRef> {
        let version = self.row.version;
        let is_wanted = |node: &NodeRef| wanted.contains(&node);
        let in_sync = &self.row.in_sync;
        let mut others = self.peers.iter().filter(|peer| is_wanted(&peer.node));
        if others.any(|peer| peer.counts() && in_sync.contains(&peer.node)) {
            self.retain(|peer| is_wanted(&peer.node) || peer.counts());
            for peer in &mut self.peers {
                if !is_wanted(&peer.node) && peer.stage == Stage::Counting {
                    peer.become_stage(Stage::Retiring { version });
                }
            }
        }
        // A standby that was to retire is wanted again.
        for peer in &mut self.peers {
            if is_wanted(&peer.node) && matches!(peer.stage, Stage::Retiring { .. }) {
                peer.become_stage(Stage::Counting);
            }
        }
        let is_known = |node: &NodeRef| self.peers.iter().any(|peer| peer.node == *node);
        if self.peers.len() >= STANDBYS_MAX && !wanted.iter().all(|node| is_known(node)) {
            self.make_room(wanted);
        }
        let room = STANDBYS_MAX.saturating_sub(self.peers.len());
        // A node that may be made the owner keeps its copy, until the row no longer lists it.
        let is_new = |node: &&&NodeRef| {
            !self.row.in_sync.contains(node) && self.peers.iter().all(|peer| peer.node != ***node)
        };
        wanted.iter().filter(is_new).take(room).copied().collect()
    }

    /// Releases an unwanted standby: one that is still being filled, or one of two
    /// that are in sync. The only standby in sync always stays.
    fn make_room(&mut self, wanted: &[&NodeRef]) {
        let version = self.row.version;
        let is_unwanted = |peer: &Peer| !wanted.contains(&&peer.node);
        let is_filling = |peer: &Peer| is_unwanted(peer) && !peer.counts();
        if let Some(at) = self.peers.iter().rposition(is_filling) {
            self.peers.remove(at).assert_transition(None);
            return;
        }
        let in_sync = &self.row.in_sync;
        let has_all = |peer: &Peer| peer.stage == Stage::Counting && in_sync.contains(&peer.node);
        if self.peers.iter().all(has_all)
            && let Some(peer) = self.peers.iter_mut().rfind(|peer| is_unwanted(peer))
        {
            peer.become_stage(Stage::Retiring { version });
        }
    }

    fn retain(&mut self, stays: impl Fn(&Peer) -> bool) {
        self.peers.retain(|peer| {
            let stays = stays(peer);
            if !stays {
                peer.assert_transition(None);
            }
            stays
        });
    }

    /// The owner has stopped: decisions that still wait are dropped.
    pub fn stop(&mut self) {
        self.held.clear();
    }

    /// Whether this recruitment of a node has not ended.
    pub fn has_recruited(&self, node: &NodeRef, fill: u64) -> bool {
        self.peers
            .iter()
            .any(|peer| peer.node == *node && peer.fill == fill)
    }

    /// Whether a node is one of the standbys that count.
    pub fn counts(&self, node: &NodeRef) -> bool {
        self.counting().any(|counting| counting == node)
    }

    /// Sends the next owner the state that no standby has, followed by [`Record::Whole`].
    pub fn hand_over(&mut self, to: &NodeRef, unreplicated: &[Arc<Record>]) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == *to)
            && !std::mem::replace(&mut peer.has_unreplicated, true)
        {
            let whole = Arc::new(Record::Whole);
            for record in unreplicated.iter().cloned().chain([whole]) {
                peer.send(record);
            }
        }
    }

    /// The records that release the next owner, starting with the state that no
    /// standby has. `None` until all standbys that count have confirmed everything.
    pub fn release_to(
        &self,
        to: &NodeRef,
        shard: ShardId,
        fence: Fence,
        unreplicated: &[Arc<Record>],
    ) -> Option<Changes> {
        // The standby that stays continues with its own copy, which must equal that of the next
        // owner.
        if self.lag() > 0 {
            return None;
        }
        let peer = self.peers.iter().find(|peer| peer.node == *to)?;
        let others = self.peers.iter().filter(|peer| peer.counts());
        // A standby must not keep channels that it is sent no changes of.
        let others = others.filter(|peer| peer.node != *to && !peer.has_unreplicated);
        let unreplicated = unreplicated.iter().filter(|_| !peer.has_unreplicated);
        let held = others.map(|peer| StandbyProgress {
            node: peer.node.clone(),
            fence,
            fill: peer.fill,
            number: peer.sent,
        });
        let release = Arc::new(Record::Release(held.collect()));
        Some(Changes {
            shard,
            fence,
            fill: peer.fill,
            first: peer.sent + 1,
            records: unreplicated.cloned().chain([release]).collect(),
        })
    }

    /// Takes what the cluster has agreed about the standbys.
    pub fn agreed(&mut self, row: Standbys) {
        if row.version < self.row.version {
            return;
        }
        self.retain(|peer| match peer.stage {
            // A proposal on an earlier version can no longer be accepted.
            Stage::Leaving { version } | Stage::Retiring { version } => {
                row.version <= version || row.in_sync.contains(&peer.node)
            }
            _ => true,
        });
        self.row = row;
        self.awaits_row = false;
    }

    /// The standbys, and whether each one counts.
    pub fn standbys(&self) -> impl Iterator<Item = (&NodeRef, bool)> {
        self.peers.iter().map(|peer| (&peer.node, peer.counts()))
    }

    /// The standbys that are being filled, with the bytes that they have not confirmed.
    pub fn filling(&self) -> impl Iterator<Item = (&NodeRef, usize)> {
        let filling = self.peers.iter().filter(|peer| !peer.counts());
        filling.map(|peer| (&peer.node, peer.unconfirmed_bytes()))
    }

    /// The memory that only the records for new standbys hold.
    pub fn filling_memory(&self) -> usize {
        let filling = self.peers.iter().filter(|peer| !peer.counts());
        let records = filling.flat_map(|peer| peer.unconfirmed.iter().chain(peer.backlog.iter()));
        records.map(|record| record.own_bytes()).sum()
    }

    /// The standbys that have not been given up.
    fn awaited(&self) -> impl Iterator<Item = &NodeRef> {
        let leaves = |peer: &&Peer| matches!(peer.stage, Stage::Leaving { .. });
        let stays = self.peers.iter().filter(move |peer| !leaves(peer));
        stays.map(|peer| &peer.node)
    }

    /// The largest number of unconfirmed changes of a standby that counts.
    fn lag(&self) -> u64 {
        let counting = self.peers.iter().filter(|peer| peer.counts());
        counting
            .map(|peer| peer.sent - peer.confirmed)
            .max()
            .unwrap_or(0)
    }

    /// Queues records that standbys have not been sent.
    pub fn replicate(&mut self, shard: ShardId, fence: Fence, effects: &mut Vec<Effect>) {
        for peer in &mut self.peers {
            if peer.outgoing > 0 {
                let begin = peer.unconfirmed.len() - peer.outgoing;
                let records = peer.unconfirmed.range(begin..).cloned().collect();
                effects.push(Effect::Replicator(ToReplicator::Replicate {
                    to: peer.node.clone(),
                    part: Changes {
                        shard,
                        fence,
                        fill: peer.fill,
                        first: peer.sent - peer.outgoing as u64 + 1,
                        records,
                    },
                }));
                peer.outgoing = 0;
            }
        }
    }

    /// Whether this node may act as the owner now.
    pub fn acts(&self, now: Timestamp, leases: &Leases) -> bool {
        // A node in the row can be promoted without this owner. Only the pair lease proves that
        // the other node has not begun to serve.
        self.knows_all_in_sync() && leases.hold(now, self.counting())
    }

    /// The standbys that count.
    fn counting(&self) -> impl Iterator<Item = &NodeRef> {
        let counting = self.peers.iter().filter(|peer| peer.counts());
        counting.map(|peer| &peer.node)
    }

    /// Whether every node that may be made the owner is a standby that counts.
    fn knows_all_in_sync(&self) -> bool {
        !self.awaits_row && self.row.in_sync.iter().all(|node| self.counts(node))
    }
}
