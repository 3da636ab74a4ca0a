//! The replicas that a node holds as a standby, and when it becomes their owner.
//!
//! A standby applies the records of the owner in order and acks each batch. The ack
//! is a promise: this node serves no shard of that owner before [`may_serve_from`]. When
//! the shard map makes this node the owner, it does two things. First it refuses the
//! earlier fence: from now on, every ack reports the new owner. Then it waits until no
//! earlier owner can have a lease from it, or until the previous owner has stopped
//! ([`Record::Release`]). Records that still arrive from the previous owner are applied,
//! too. No client has seen their effects, and all remaining replicas receive the same. If
//! a takeover without the release would cause a gap, it also waits while that owner is heard.
//!
//! A replica is dropped when its owner dismisses it ([`Record::Dismiss`]), or
//! when its shard has another owner under a higher fence and
//! this node is not recorded as in sync with that owner. A node that is recorded as in
//! sync may be made the owner at any time. A remaining replica belongs to the earlier
//! owner until the new one sends what it continues from ([`Record::Attach`]). If the
//! replica has something else, it is useless.

mod memory;
mod takeover;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::id::NodeRef;
use proto::namespace::Namespaces;
use proto::quota::Quota;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::checkpoint::ShardCheckpoint;
use super::pairs::{Ack, Batch, Confirmation, SyncReport};
use crate::budget::{Refused, Round};
use crate::cluster::agreed::Agreed;
use crate::cluster::lease::may_serve_from;
use crate::disk::Entry;
use crate::shard::fragments::Fragments;
use crate::shard::record::Changes;
use crate::shard::record::{Record, StandbyProgress};
use crate::shard::{Shard, Tenure};

/// After this time without an ack, an owner is forgotten. Much longer than any lease.
const FORGET: Duration = Duration::from_secs(60);
/// After this silence of its owner, a shard counts as not served.
const OWNER_SILENCE: Duration = Duration::from_secs(1);

/// What is to be done.
#[derive(Debug)]
pub enum Effect {
    /// Send an ack to an owner.
    Ack(Ack),
    /// Begin to serve a shard, with this state.
    Begin(Box<Succession>),
}

/// A shard that this node takes over.
#[derive(Debug)]
pub struct Succession {
    /// The shard and its new fence.
    pub tenure: Tenure,
    /// The state of the shard. `None`: this node has none, although it was recorded as in
    /// sync.
    pub shard: Option<Shard>,
    /// Whether the previous owner has confirmed that it has stopped.
    pub is_released: bool,
    /// For how long the shard was not served: since the last batch of its previous owner, or, after a
    /// release, since this node learned that it is the owner.
    pub after: Duration,
    /// Whether the log of this node has the state.
    pub is_on_disk: bool,
    /// Whether channels are lost: the state is missing, or comes from a log that lacks some.
    pub is_partial: bool,
}

/// The replicas of a node, and the shards that it is about to take over.
#[derive(Debug)]
pub struct Replicas {
    me: NodeRef,
    namespaces: Arc<Namespaces>,
    agreed: Arc<Agreed>,
    /// In boxes, so that a search of the tree touches little memory.
    replicas: BTreeMap<ShardId, Box<Replica>>,
    /// Shards that this node owns and does not serve yet.
    coming: BTreeMap<ShardId, PendingTakeover>,
    /// Shards that this node has taken over, or is about to, with their fences.
    begun: BTreeMap<ShardId, Fence>,
    /// The node stops, and takes over nothing any more.
    rests: bool,
    owners: BTreeMap<NodeRef, Owner>,
    /// Entries that are still to be written. `None`: the node writes no log.
    unwritten: Option<Vec<Entry>>,
    /// Whether a replica has had revocations, which need the log.
    has_had_revocations: bool,
    is_disk_full: bool,
    refused_apps: Refused,
    changed_memory: usize,
    round: Round,
    /// The replicas that the last tick has not aged yet, and whether the node had a lease then.
    unaged: Vec<ShardId>,
    has_lease: bool,
    /// Whether shards wait to be taken over only because of the quota.
    has_due_takeovers: bool,
}

#[derive(Debug)]
struct Replica {
    owner: NodeRef,
    fence: Fence,
    fill: u64,
    /// The number of the last record that it has.
    received: u64,
    /// Set when the owner has stopped: the other standbys that have everything.
    released: Option<Vec<StandbyProgress>>,
    /// The node does not serve the shard before this time.
    waits_until: Option<Timestamp>,
    is_on_disk: bool,
    is_partial: bool,
    /// Whether some channels have not arrived yet.
    is_filling: bool,
    /// Whether the owner has stopped, and has sent the channels that are not replicated.
    has_unreplicated: bool,
    shard: Shard,
    fragments: Fragments,
}

/// A shard that this node is about to serve.
#[derive(Debug)]
struct PendingTakeover {
    fence: Fence,
    /// The earlier owners that may still have a lease, and until when. Later acks refuse
    /// them.
    earlier: Vec<(NodeRef, Timestamp)>,
    /// The standbys that are recorded as in sync.
    in_sync: Vec<NodeRef>,
    since: Timestamp,
    /// When the owner of the replica sent its last batch before `since`.
    silent_since: Timestamp,
}

/// What this node has sent to an owner.
#[derive(Debug, Default)]
struct Owner {
    /// The time of the last ack.
    acked: Option<Timestamp>,
    /// The shards with other owners were reported to this owner up to this version of the map, on
    /// this connection.
    refused_through: u64,
    /// When this owner was last asked about replicas that are not in sync.
    asked_at: Option<Timestamp>,
}

impl Replicas {
    /// A node without replicas.
    pub fn new(me: NodeRef, namespaces: Arc<Namespaces>, agreed: Arc<Agreed>) -> Self {
        Self {
            me,
            namespaces,
            agreed,
            replicas: BTreeMap::new(),
            coming: BTreeMap::new(),
            begun: BTreeMap::new(),
            rests: false,
            owners: BTreeMap::new(),
            unwritten: None,
            has_had_revocations: false,
            is_disk_full: false,
            refused_apps: Refused::None,
            changed_memory: 0,
            round: Round::default(),
            unaged: Vec::new(),
            has_lease: true,
            has_due_takeovers: false,
        }
    }

    /// Takes the checkpoints that this node saved when it stopped. They are used only for
    /// shards that the cluster gives back because of them.
    pub fn restore(&mut self, now: Timestamp, ago: Duration, kept: Vec<ShardCheckpoint>) {
        let then = Timestamp(now.0.saturating_sub(ago.as_millis() as u64));
        for checkpoint in kept {
            let ShardCheckpoint {
                shard: id,
                fence,
                waits,
                records,
            } = checkpoint;
            let has_later = self
                .replicas
                .get(&id)
                .is_some_and(|known| known.fence > fence);
            if has_later || !self.was_claimed(id) {
                continue;
            }
            let tenure = Tenure {
                shard: id,
                fence,
                owner: self.me.clone(),
                cluster: self.agreed.map.cluster,
            };
            let mut shard = Shard::new(tenure, Arc::clone(&self.namespaces));
            for record in records {
                shard.replay(then, record);
            }
            shard.write_in(self.agreed.format);
            shard.close_epochs(self.agreed.format);
            self.has_had_revocations |= shard.has_revocations();
            let mut replica = Replica::new(self.me.clone(), fence, 0, shard);
            // An earlier incarnation of this node may have sent an ack until just now.
            replica.waits_until = waits.then(|| may_serve_from(now));
            self.replicas.insert(id, Box::new(replica));
        }
    }

    /// Whether the cluster has accepted this node's claim of a shard, as owner or as standby.
    fn was_claimed(&self, id: ShardId) -> bool {
        self.agreed.fence_of(id, &self.me).is_some() || self.agreed.stands_by(id, &self.me)
    }

    /// Stops taking over shards, and returns the state of those that were still to begin. In format
    /// 2 it returns all replicas and confirms nothing any more, because their owners may be stopping too.
    /// In format 1 it returns the others without records, for [`super::checkpoint::latest`].
    pub fn rest(&mut self, now: Timestamp) -> Vec<ShardCheckpoint> {
        self.rests = true;
        // A checkpoint counts as complete. The next start finds these in the log, and reports the loss.
        self.replicas.retain(|_, replica| !replica.is_partial);
        let coming = std::mem::take(&mut self.coming);
        let keeps_all = !self.agreed.format.is_one();
        let kept = self
            .replicas
            .extract_if(.., |id, _| keeps_all || coming.contains_key(id));
        let checkpoint = |(id, replica): (ShardId, Box<Replica>)| ShardCheckpoint {
            shard: id,
            fence: coming.get(&id).map_or(replica.fence, |coming| coming.fence),
            waits: true,
            records: replica.shard.checkpoint(now),
        };
        let mut kept: Vec<_> = kept.map(checkpoint).collect();
        kept.extend(self.replicas.iter().map(|(id, replica)| ShardCheckpoint {
            shard: *id,
            fence: replica.fence,
            waits: true,
            records: Vec::new(),
        }));
        kept
    }

    /// An owner has made a new connection to this node.
    pub fn opened(&mut self, from: &NodeRef) {
        self.owners.entry(from.clone()).or_default().refused_through = 0;
    }

    /// An owner has sent a batch.
    pub fn batch(&mut self, now: Timestamp, batch: Batch, effects: &mut Vec<Effect>) {
        // An ack after a checkpoint of the replicas would let owners acknowledge what it lacks.
        if batch.to != self.me || (self.rests && !self.agreed.format.is_one()) {
            return;
        }
        let mut ack = Ack {
            from: self.me.clone(),
            to: batch.from.clone(),
            sent_at: batch.sent_at,
            refused: self.refusals(&batch.from),
            confirmed: self.unrecorded_confirmations(now, &batch.from),
            lost: Vec::new(),
            synced: Vec::new(),
            refused_apps: self.refused_apps.clone(),
        };
        let shards = batch.parts.iter().map(|part| part.shard);
        let coming = Vec::from_iter(shards.filter(|shard| self.coming.contains_key(shard)));
        for part in batch.parts {
            self.part(now, &batch.from, part, &mut ack);
        }
        // This is the promise of the pair lease: a takeover waits from this time on.
        self.owners.entry(batch.from).or_default().acked = Some(now);
        effects.push(Effect::Ack(ack));
        for shard in coming {
            self.begin_one(now, shard, effects);
        }
    }

    /// Time has passed. `has_lease`: this node has the lease of the leader. If not, owners probably
    /// lack theirs too.
    pub fn tick(&mut self, now: Timestamp, has_lease: bool) {
        self.has_lease = has_lease;
        if self.unaged.is_empty() {
            self.unaged.extend(self.replicas.keys());
        }
        self.age(now);
        // Old incarnations of nodes never return.
        let is_recent = |at: Timestamp| now.since(at) < FORGET;
        self.owners
            .retain(|_, owner| owner.acked.is_some_and(is_recent));
    }

    fn age(&mut self, now: Timestamp) {
        let mut quota = Quota::default();
        while let Some(id) = self.unaged.last() {
            if let Some(replica) = self.replicas.get_mut(id) {
                let acked = self
                    .owners
                    .get(&replica.owner)
                    .and_then(|owner| owner.acked);
                let is_served =
                    self.has_lease && acked.is_some_and(|at| now.since(at) < OWNER_SILENCE);
                replica.shard.age(now, is_served, &mut quota);
            }
            if quota.is_spent() {
                return;
            }
            self.unaged.pop();
        }
    }

    /// The replicas, with their owners and fences.
    pub fn held(&self) -> impl Iterator<Item = (ShardId, &NodeRef, Fence)> {
        let held = self.replicas.iter();
        held.map(|(id, replica)| (*id, &replica.owner, replica.fence))
    }

    /// Visits everything, and panics if a replica or a pending takeover is inconsistent. For tests.
    pub fn check_invariants(&self) {
        for (id, replica) in &self.replicas {
            replica.shard.check_invariants();
            assert_eq!(replica.shard.interest(), 0, "gateways follow replica {id}");
            let is_begun = self.begun.get(id).is_some_and(|it| *it > replica.fence);
            let is_owner = self.agreed.fence_of(*id, &self.me).is_some();
            assert!(
                !(is_begun && is_owner) || self.coming.contains_key(id) || self.rests,
                "shard {id} is served, and has an earlier replica at its owner"
            );
        }
        for (id, coming) in &self.coming {
            assert_eq!(self.begun.get(id), Some(&coming.fence), "shard {id}");
            let fence = self.agreed.fence_of(*id, &self.me);
            assert_eq!(fence, Some(coming.fence), "shard {id} has another owner");
        }
    }

    /// How many owners are remembered.
    pub fn owners(&self) -> usize {
        self.owners.len()
    }

    /// The shards that have another owner, except those that were reported to this owner on this
    /// connection already.
    fn refusals(&mut self, owner: &NodeRef) -> Vec<(ShardId, Fence)> {
        let map = &self.agreed.map;
        let known = self.owners.entry(owner.clone()).or_default();
        if known.refused_through >= map.version {
            return Vec::new();
        }
        let told = std::mem::replace(&mut known.refused_through, map.version);
        let shards = (0..map.rows.len() as u16).map(ShardId);
        shards
            .filter_map(|shard| {
                let (other, fence) = map.owner(shard)?;
                // A remaining standby still takes this owner's last records, and leaves the refusal to
                // the next owner. With another copy, it may itself have been the next owner.
                let stays = other != &self.me
                    && self.agreed.stands_by(shard, &self.me)
                    && (self.replicas.get(&shard)).is_some_and(|it| it.owner == *owner);
                (other != owner && fence.0 > told && !stays).then_some((shard, fence))
            })
            .collect()
    }

    fn part(&mut self, now: Timestamp, from: &NodeRef, part: Changes, ack: &mut Ack) {
        let Changes {
            shard,
            fence,
            fill,
            first,
            records,
        } = part;
        if matches!(records.first().map(Arc::as_ref), Some(Record::Dismiss)) {
            let is_meant = |known: &Replica| (known.fence, known.fill) == (fence, fill);
            if self
                .replicas
                .get(&shard)
                .is_some_and(|known| is_meant(known))
            {
                self.drop_replica(shard);
            }
            return;
        }
        let known = self.replicas.get_mut(&shard);
        let floor = self.agreed.map.owner(shard).map(|(_, floor)| floor);
        // A node that keeps the replica of an earlier owner, as the new owner or as a
        // remaining standby, still applies the records of that owner.
        let is_kept = known.as_ref().is_some_and(|known| known.fence == fence);
        if let Some(floor) = floor.filter(|floor| fence < *floor && !is_kept) {
            ack.refused.push((shard, floor));
            return;
        }
        if known.as_ref().is_some_and(|known| known.fence > fence) {
            return;
        }
        // The owner then goes on without this standby, instead of waiting for a sync that cannot
        // come.
        if self.is_disk_full {
            ack.lost.push((shard, fence));
            return;
        }
        let tenure = || Tenure {
            shard,
            fence,
            owner: from.clone(),
            cluster: self.agreed.map.cluster,
        };
        let is_new = known
            .as_ref()
            .is_none_or(|known| (known.fence, known.fill) < (fence, fill));
        if is_new {
            // A copy begins empty, or continues exactly what the new owner has. With anything else
            // records would be missing, so the owner has to fill this standby again.
            let head = records.first().filter(|_| first == 1);
            match (head.map(|record| &**record), known) {
                (Some(Record::Begin(_)), _) => {
                    let mut shard_state = Shard::new(tenure(), Arc::clone(&self.namespaces));
                    shard_state.write_in(self.agreed.format);
                    let mut replica = Replica::new(from.clone(), fence, fill, shard_state);
                    (replica.is_on_disk, replica.is_filling) = (self.unwritten.is_some(), true);
                    self.replicas.insert(shard, Box::new(replica));
                }
                (Some(Record::Attach(held)), Some(known)) if known.holds(held) => {
                    known.owner = from.clone();
                    (known.fence, known.fill, known.received) = (fence, fill, 0);
                    known.released = None;
                    known.shard.attach(tenure());
                }
                _ => {
                    ack.lost.push((shard, fence));
                    return;
                }
            }
        }
        let Some(replica) = self.replicas.get_mut(&shard) else {
            return;
        };
        if (replica.fence, replica.fill) != (fence, fill) {
            return;
        }
        assert!(
            !is_new || replica.received == 0,
            "a new copy of shard {shard} does not begin with the first record"
        );
        let (mut durable, before) = (Vec::new(), replica.memory());
        for (number, record) in (first..=u64::MAX).zip(records) {
            // After a broken stream, the owner repeats all that it has no confirmation for.
            if replica.received.checked_add(1) == Some(number) {
                replica.received = number;
                let Some(record) = replica.fragments.join(record) else {
                    continue;
                };
                if self.unwritten.is_some() {
                    durable.extend(replica.shard.for_log(now, &record));
                }
                let record = Arc::unwrap_or_clone(record);
                match &record {
                    Record::Release(held) => replica.released = Some(held.clone()),
                    Record::Whole if replica.is_filling => replica.is_filling = false,
                    Record::Whole => replica.has_unreplicated = true,
                    Record::Revocations(_) => self.has_had_revocations = true,
                    Record::Sync(number) => ack.synced.push(SyncReport {
                        shard,
                        fence,
                        fill,
                        number: *number,
                        is_written: true,
                    }),
                    _ => {}
                }
                replica.shard.replay(now, record);
            }
        }
        let grown = replica.memory().saturating_sub(before);
        self.changed_memory = self.changed_memory.saturating_add(grown);
        // A standby that stays states the new fence, even without records.
        if let Some(unwritten) = self
            .unwritten
            .as_mut()
            .filter(|_| is_new || !durable.is_empty())
        {
            unwritten.push(Entry {
                shard,
                fence,
                records: durable,
            });
        }
        ack.confirmed.push(Confirmation {
            shard,
            fence,
            fill,
            number: replica.received,
        });
    }
}

impl Replica {
    fn new(owner: NodeRef, fence: Fence, fill: u64, shard: Shard) -> Self {
        Self {
            owner,
            fence,
            fill,
            received: 0,
            released: None,
            waits_until: None,
            is_on_disk: false,
            is_partial: false,
            is_filling: false,
            has_unreplicated: false,
            shard,
            fragments: Fragments::default(),
        }
    }

    fn memory(&self) -> usize {
        self.shard.memory() + self.fragments.memory()
    }

    /// Whether the replica has exactly these records.
    fn holds(&self, held: &StandbyProgress) -> bool {
        (self.fence, self.fill, self.received) == (held.fence, held.fill, held.number)
    }
}
