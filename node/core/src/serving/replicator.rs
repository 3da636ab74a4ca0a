//! Replication at one node, as owner and as standby, and the node's leases. It is one state machine, so
//! that an ack never overtakes an earlier refusal.
//!
//! ```text
//!   workers ──records, proposals──▶ Replicator ◀──batches, acks──▶ other nodes
//!      ▲  ▲                         │  Pairs, Replicas
//!      │  └───confirmations─────────┤  Confirmations ◀── syncs ── log
//!      └──────────leases────────────┘  NodeLease ◀── renewals ──▶ leader
//! ```
//!
//! The driver passes on a round of inputs, and then [`Input::Flush`]. It keeps the timers, because they
//! share their ticks with the other tasks of the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use proto::namespace::Namespaces;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::pairs::{self, Ack, Batch, Pairs};
use super::replicas::{self, Replicas, Succession};
use crate::cluster::agreed::Agreed;
use crate::cluster::lease::{Grant, NodeLease};
use crate::cluster::{Cluster, Command, Replica, ReplicaSet, Standby};
use crate::disk::Entry;
use crate::disk::confirmations::{Confirmations, LastSync};
use crate::disk::postponed::Postponed;
use crate::shard::effect::{Proposal, ToReplicator};
use crate::shard::record::Changes;
use crate::shard::replication::Leases;

/// Leases that still hold are published at most this often.
const PUBLISH_PACE: Duration = Duration::from_millis(25);

/// An input of the replicator.
#[derive(Debug)]
pub enum Input<'a> {
    /// The node has applied further entries of Raft.
    Follow {
        /// The members.
        cluster: &'a Cluster,
        /// The owners and standbys. It is the same pointer as before if they have not changed.
        agreed: &'a Arc<Agreed>,
        /// The index of the last entry.
        applied: u64,
        /// Whether the log is needed: for webhook jobs, or for revocations.
        needs_log: bool,
    },
    /// An effect of a shard that this node owns.
    Shard(ToReplicator),
    /// A stream to a standby is open.
    Opened(&'a NodeRef),
    /// The stream to a standby has broken.
    Closed(&'a NodeRef),
    /// A standby has answered.
    Ack(Ack),
    /// An owner has opened a stream to this node.
    Accepted(&'a NodeRef),
    /// Acks to an owner will take another stream.
    Replaced(&'a NodeId),
    /// An owner has sent a batch.
    Batch(Batch),
    /// The leader has granted a lease.
    Granted(&'a Grant),
    /// The last [`Effect::Propose`] was decided, or was given up.
    Proposed,
    /// All writes up to a number have been dealt with.
    Synced {
        /// The number.
        number: u64,
        /// Whether none was left out.
        is_written: bool,
    },
    /// At least every 50 ms, or every 100 ms at a quiet node.
    Tick {
        /// Whether the process has had no traffic and no trouble for a second.
        is_quiet: bool,
        /// `None`: the node has no log.
        disk: Option<DiskState>,
    },
    /// A second has passed.
    Age,
    /// Does the next slice of work, while [`Replicator::has_more`].
    Continue,
    /// Ends a round of inputs.
    Flush {
        /// As in [`Input::Tick`].
        is_quiet: bool,
    },
}

/// An effect of the replicator. The order matters.
#[derive(Debug)]
pub enum Effect {
    /// Send a batch to its standby.
    Send(Batch),
    /// Send an ack to its owner.
    Ack(Ack),
    /// News of a standby for the worker of this shard, or for all workers.
    Pair(Option<ShardId>, pairs::Effect),
    /// Give a shard to its worker.
    Begin(Box<Succession>),
    /// Append records of replicas to the log. With a number, [`Input::Synced`] has to follow.
    Write(Vec<Entry>, Option<u64>),
    /// Propose a command to the leader. [`Input::Proposed`] has to follow.
    Propose(Command),
    /// Give the state of the last [`Input::Follow`] to workers and egress, together with these leases.
    Assign(Arc<Leases>),
    /// Later leases for the same state. Tasks read them when they have work.
    Extend {
        /// The leases.
        leases: Arc<Leases>,
        /// Whether a task may be waiting for them, and has to be woken.
        is_awaited: bool,
    },
    /// A standby has confirmed a batch after this time.
    Lag(Duration),
    /// Records are being replicated, so the node is not quiet.
    Traffic,
    /// A lease may end soon, or standbys change, so all timers should be fast.
    Trouble,
}

/// What a node's log is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogUse {
    /// There is none.
    None,
    /// It begins with the first webhook or revocation, and no confirmation waits for it.
    OnDemand,
    /// Channels are durable, so confirmations wait for it.
    Durable,
}

/// The state of a node's log.
#[derive(Debug, Clone, Copy)]
pub struct DiskState {
    /// Its last completed sync.
    pub last_sync: LastSync,
    /// Whether it cannot grow.
    pub is_full: bool,
}

/// The standbys of a node's shards, the shards for which it is a standby, and its leases.
#[derive(Debug)]
pub struct Replicator {
    me: NodeRef,
    log: LogUse,
    pairs: Pairs,
    replicas: Replicas,
    confirmations: Confirmations,
    postponed: Postponed,
    /// The size of the last batch, at a durable node.
    batch_bytes: usize,
    lease: NodeLease,
    agreed: Arc<Agreed>,
    applied: u64,
    /// The leases that the other tasks have, and when they were last compared.
    published: Arc<Leases>,
    published_at: Timestamp,
    proposals: BTreeMap<ShardId, Proposal>,
    /// Whether [`Command::KeepLogs`] is to be proposed.
    wants_logs_kept: bool,
    is_proposing: bool,
    /// Both are empty between calls, and reused.
    pair_effects: Vec<pairs::Effect>,
    replica_effects: Vec<replicas::Effect>,
}

impl Replicator {
    /// A node without leases and standbys. Give it the saved shards with [`Self::replicas_mut`], and then
    /// call [`Self::start`].
    pub fn new(
        now: Timestamp,
        me: NodeRef,
        namespaces: Arc<Namespaces>,
        agreed: Arc<Agreed>,
        log: LogUse,
    ) -> Self {
        let mut replicas = Replicas::new(me.clone(), namespaces, Arc::clone(&agreed));
        if log == LogUse::Durable {
            replicas.use_disk(now);
        }
        Self {
            pairs: Pairs::new(me.clone()),
            me,
            log,
            replicas,
            confirmations: Confirmations::default(),
            postponed: Postponed::default(),
            batch_bytes: 0,
            lease: NodeLease::default(),
            agreed,
            applied: 0,
            published: Arc::new(Leases::none()),
            published_at: Timestamp(0),
            proposals: BTreeMap::new(),
            wants_logs_kept: false,
            is_proposing: false,
            pair_effects: Vec::new(),
            replica_effects: Vec::new(),
        }
    }

    /// Begins the shards that the cluster has given back already.
    pub fn start(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let agreed = Arc::clone(&self.agreed);
        self.replicas.follow(now, agreed, &mut self.replica_effects);
        self.pass_on_replicas(now, effects);
    }

    /// Applies one input.
    pub fn handle(&mut self, now: Timestamp, input: Input<'_>, effects: &mut Vec<Effect>) {
        match input {
            Input::Follow {
                cluster,
                agreed,
                applied,
                needs_log,
            } => {
                if (needs_log || cluster.has_revocations) && self.log != LogUse::None {
                    self.replicas.use_disk(now);
                }
                self.applied = applied;
                self.follow(now, cluster, agreed, effects);
            }
            Input::Shard(ToReplicator::Replicate { to, part }) => {
                effects.extend((!part.are_probes()).then_some(Effect::Traffic));
                self.pairs.push(now, to, part);
            }
            Input::Shard(ToReplicator::Propose(proposal)) => {
                effects.push(Effect::Trouble);
                self.proposals.insert(proposal.shard, proposal);
            }
            Input::Shard(ToReplicator::KeepLogs) => self.wants_logs_kept = true,
            Input::Opened(to) => {
                self.pairs.opened(now, to, &mut self.pair_effects);
                self.pass_on_pairs(effects);
            }
            Input::Closed(to) => self.pairs.closed(to),
            Input::Ack(ack) => {
                self.pairs
                    .lags(now, &ack, |lag| effects.push(Effect::Lag(lag)));
                self.pairs.ack(now, ack, &mut self.pair_effects);
                self.pass_on_pairs(effects);
            }
            Input::Accepted(from) => {
                self.postponed.forget(&from.id);
                self.replicas.opened(from);
            }
            Input::Replaced(from) => self.postponed.forget(from),
            Input::Batch(batch) => {
                if self.log == LogUse::Durable {
                    self.batch_bytes = batch.parts.iter().map(Changes::bytes).sum();
                }
                self.replicas.batch(now, batch, &mut self.replica_effects);
                self.pass_on_replicas(now, effects);
            }
            Input::Granted(grant) => {
                if grant.node == self.me {
                    self.lease.granted(grant.renewal, grant.applied);
                }
            }
            Input::Proposed => self.is_proposing = false,
            Input::Synced { number, is_written } => {
                for mut ack in self.confirmations.synced(number, is_written) {
                    self.postponed.add_time(&mut ack);
                    effects.push(Effect::Ack(ack));
                }
            }
            Input::Tick { is_quiet, disk } => self.tick(now, is_quiet, disk, effects),
            Input::Age => self.replicas.tick(now, self.has_lease(now)),
            Input::Continue => {
                self.replicas.resume(now, &mut self.replica_effects);
                self.pass_on_replicas(now, effects);
            }
            Input::Flush { is_quiet } => {
                self.pairs.flush(now, &mut self.pair_effects);
                self.pass_on_pairs(effects);
                self.propose(effects);
                self.extend_leases(now, is_quiet, effects);
            }
        }
    }

    /// Begins a renewal of the node's lease, and returns its number for the leader.
    pub fn renew(&mut self, now: Timestamp) -> u64 {
        self.lease.renew(now)
    }

    /// Whether the node has a lease from the leader.
    pub fn has_lease(&self, now: Timestamp) -> bool {
        self.lease.holds(now, self.applied)
    }

    /// The present leases, which can be later than the published ones.
    pub fn leases(&self) -> Leases {
        Leases {
            node: self.lease.until(self.applied).unwrap_or(Timestamp(0)),
            pairs: self.pairs.leases(),
        }
    }

    /// The nodes that need a stream.
    pub fn standbys(&self) -> impl Iterator<Item = &NodeRef> {
        self.pairs.standbys()
    }

    /// Whether work is left for [`Input::Continue`].
    pub fn has_more(&self) -> bool {
        self.replicas.has_more()
    }

    /// The shards for which this node is a standby.
    pub fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// The same, to restore, save, measure or evict them.
    pub fn replicas_mut(&mut self) -> &mut Replicas {
        &mut self.replicas
    }

    fn follow(
        &mut self,
        now: Timestamp,
        cluster: &Cluster,
        agreed: &Arc<Agreed>,
        effects: &mut Vec<Effect>,
    ) {
        self.pairs.follow(now, cluster, &mut self.pair_effects);
        self.pass_on_pairs(effects);
        let before = std::mem::replace(&mut self.agreed, Arc::clone(agreed));
        if !Arc::ptr_eq(agreed, &before) {
            self.postponed.forget_all();
            self.replicas
                .follow(now, Arc::clone(agreed), &mut self.replica_effects);
            if !Arc::ptr_eq(&agreed.gone, &before.gone) {
                self.replicas.drop_tables();
            }
        }
        (self.published, self.published_at) = (Arc::new(self.leases()), now);
        effects.push(Effect::Assign(Arc::clone(&self.published)));
        // After the state, because a new owner has to know its standbys.
        self.pass_on_replicas(now, effects);
    }

    fn tick(
        &mut self,
        now: Timestamp,
        is_quiet: bool,
        disk: Option<DiskState>,
        effects: &mut Vec<Effect>,
    ) {
        let has_trouble = self.pairs.is_any_late(now) || !self.has_lease(now);
        effects.extend(has_trouble.then_some(Effect::Trouble));
        if let Some(disk) = disk {
            let acks = self.confirmations.tick(now, disk.last_sync);
            effects.extend(acks.into_iter().map(Effect::Ack));
            self.replicas
                .set_disk_full(disk.is_full || self.confirmations.is_stalled());
        }
        effects.extend(self.postponed.tick(now).map(Effect::Ack));
        if is_quiet && !has_trouble {
            self.pairs.tick_idle(now, &mut self.pair_effects);
        } else {
            self.pairs.tick(now, &mut self.pair_effects);
        }
        self.pass_on_pairs(effects);
        self.replicas.begin(now, &mut self.replica_effects);
        self.pass_on_replicas(now, effects);
    }

    /// Makes one proposal at a time, with everything that shards have proposed since the last one.
    fn propose(&mut self, effects: &mut Vec<Effect>) {
        if self.is_proposing || self.proposals.is_empty() && !self.wants_logs_kept {
            return;
        }
        self.is_proposing = true;
        if std::mem::take(&mut self.wants_logs_kept) {
            return effects.push(Effect::Propose(Command::KeepLogs));
        }
        let in_sync = |node| Standby {
            node,
            state: Replica::InSync,
        };
        let proposals = std::mem::take(&mut self.proposals).into_values();
        let sets = proposals.map(|proposal| ReplicaSet {
            shard: proposal.shard,
            owner: self.me.clone(),
            fence: proposal.fence,
            version: proposal.version,
            standbys: proposal.in_sync.into_iter().map(in_sync).collect(),
        });
        effects.push(Effect::Propose(Command::Replicas(sets.collect())));
    }

    /// Publishes the leases: at once if the published ones have expired, otherwise from time to time. A
    /// quiet node publishes them after the last ack of each tick, because its next tick is far away.
    fn extend_leases(&mut self, now: Timestamp, is_quiet: bool, effects: &mut Vec<Effect>) {
        let is_complete = is_quiet && self.pairs.are_all_acked();
        let is_soon = now.since(self.published_at) < PUBLISH_PACE && !is_complete;
        let hold = |leases: &Leases, at| leases.hold(at, leases.pairs.keys());
        if is_soon && hold(&self.published, now) {
            return;
        }
        let leases = self.leases();
        self.published_at = now;
        if *self.published == leases {
            return;
        }
        let before = std::mem::replace(&mut self.published, Arc::new(leases));
        // A task may have read the old leases a moment ago, so they need a margin.
        let is_awaited = !hold(&before, now + PUBLISH_PACE)
            || !before.pairs.keys().eq(self.published.pairs.keys());
        let leases = Arc::clone(&self.published);
        effects.push(Effect::Extend { leases, is_awaited });
    }

    fn pass_on_pairs(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.pair_effects.drain(..).map(|effect| match effect {
            pairs::Effect::Send(batch) => Effect::Send(batch),
            pairs::Effect::Confirmed(_, pairs::Confirmation { shard, .. })
            | pairs::Effect::Synced(_, pairs::SyncReport { shard, .. })
            | pairs::Effect::Refused(_, shard, _)
            | pairs::Effect::Lost(_, shard, _) => Effect::Pair(Some(shard), effect),
            pairs::Effect::Reopened(_)
            | pairs::Effect::Ended(_)
            | pairs::Effect::RefusedApps(..) => Effect::Pair(None, effect),
        }));
    }

    /// The records go to the log first, so that the confirmations of an ack can wait for them.
    fn pass_on_replicas(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        if self.replicas.has_had_revocations() && self.log != LogUse::None {
            self.replicas.use_disk(now);
        }
        let entries = self.replicas.take_unwritten();
        let awaited = entries.iter().filter(|_| self.log == LogUse::Durable);
        let numbers = awaited.map(|entry| self.confirmations.write(entry.shard));
        let mut last = numbers.max();
        for effect in &mut self.replica_effects {
            if let replicas::Effect::Ack(ack) = effect
                && self.log != LogUse::None
            {
                last = last.max(self.confirmations.hold_reports(now, ack));
            }
        }
        if !entries.is_empty() || last.is_some() {
            effects.push(Effect::Write(entries, last));
        }
        for effect in self.replica_effects.drain(..) {
            effects.extend(match effect {
                replicas::Effect::Ack(mut ack) => {
                    let is_held = self.confirmations.hold(now, &mut ack);
                    let held_bytes = is_held.then_some(self.batch_bytes);
                    self.postponed.answer(now, ack, held_bytes).map(Effect::Ack)
                }
                replicas::Effect::Begin(succession) => Some(Effect::Begin(succession)),
            });
        }
    }
}
