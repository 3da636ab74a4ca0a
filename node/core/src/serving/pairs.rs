//! The connections to standbys, at the owner's node: one for each pair of nodes,
//! whatever the number of shards. A connection is ordered and reliable until it breaks.
//!
//! A batch contains the time at which it was sent, by the owner's clock. The standby's
//! ack returns this time. The **pair lease** lasts until 300 ms after it: until then,
//! the standby has promised not to become the owner of any shard that this node owns.
//! So clocks of different machines are never compared, and a slow ack only shortens
//! the lease. A batch is sent at least every 50 ms, or every 100 ms by an idle node.
//!
//! Changes leave in batches of bounded size, as fast as the standby acks them (`flow`). After a
//! new connection, everything unconfirmed of all shards is queued at once.

mod flow;
mod lag;

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;
use serde::ser::SerializeTuple;
use serde::{Deserialize, Serialize, Serializer};

pub(crate) use self::flow::FEW_BYTES;
use self::flow::Flow;
use self::lag::Unconfirmed;
use crate::budget::Refused;
use crate::cluster::Cluster;
use crate::cluster::lease::{PAIR_BEAT, PAIR_BEAT_IDLE, PairLease};
use crate::shard::record::Changes;
use crate::wire;

/// A beat may leave this much too early. Otherwise a late tick would delay the next beat by a
/// whole tick.
const JITTER: Duration = Duration::from_millis(5);

/// What an owner's node sends to a standby's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The owner.
    pub from: NodeRef,
    /// The standby.
    pub to: NodeRef,
    /// The time of sending, in milliseconds by the sender's clock. It has no meaning for
    /// others.
    pub sent_at: u64,
    /// The changes, by shard.
    pub parts: Vec<Changes>,
}

impl Batch {
    /// Like [`wire::decode`], but shares the decoder of records with the durable log. That
    /// decoder is large, and a generic function would compile it again in each crate.
    ///
    /// # Errors
    /// What is wrong with the bytes, for the log.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        rmp_serde::from_slice(wire::body(bytes)?).map_err(wire::invalid)
    }
}

/// What a standby's node answers.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Ack {
    /// The standby.
    pub from: NodeRef,
    /// The owner.
    pub to: NodeRef,
    /// [`Batch::sent_at`] of the newest answered batch, or 0.
    pub sent_at: u64,
    /// Shards that have another owner, under a higher fence, unless the standby stays one with this
    /// owner's records.
    /// They are processed before the rest of the ack. A standby that knows another owner
    /// never sends an ack without reporting it.
    pub refused: Vec<(ShardId, Fence)>,
    /// The records that the standby has.
    pub confirmed: Vec<Confirmation>,
    /// Shards whose earlier records the standby lacks.
    pub lost: Vec<(ShardId, Fence)>,
    /// Format 2: the apps for which the standby has no more memory.
    #[serde(default)]
    pub refused_apps: Refused,
    /// Format 4: the syncs that the standby has dealt with.
    #[serde(default)]
    pub synced: Vec<SyncReport>,
}

/// Fields are encoded by position, so only trailing ones can be omitted.
impl Serialize for Ack {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let has_synced = !self.synced.is_empty();
        let has_apps = has_synced || !self.refused_apps.is_none();
        let mut fields = to.serialize_tuple(6 + usize::from(has_apps) + usize::from(has_synced))?;
        fields.serialize_element(&self.from)?;
        fields.serialize_element(&self.to)?;
        fields.serialize_element(&self.sent_at)?;
        fields.serialize_element(&self.refused)?;
        fields.serialize_element(&self.confirmed)?;
        fields.serialize_element(&self.lost)?;
        if has_apps {
            fields.serialize_element(&self.refused_apps)?;
        }
        if has_synced {
            fields.serialize_element(&self.synced)?;
        }
        fields.end()
    }
}

impl Ack {
    /// Like [`wire::decode`], but copies no text.
    ///
    /// # Errors
    /// What is wrong with the bytes, for the log.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        rmp_serde::from_slice(wire::body(bytes)?).map_err(wire::invalid)
    }
}

/// What a standby has of one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The shard.
    pub shard: ShardId,
    /// The owner's fence.
    pub fence: Fence,
    /// The recruitment of the standby.
    pub fill: u64,
    /// The number of the last record that it has.
    pub number: u64,
}

/// The answer to a [`Record::Sync`](crate::shard::record::Record::Sync).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncReport {
    /// The shard.
    pub shard: ShardId,
    /// The owner's fence.
    pub fence: Fence,
    /// The recruitment of the standby.
    pub fill: u64,
    /// The number of the sync.
    pub number: u64,
    /// `false`: the log has left entries out, because the disk is full or too slow.
    pub is_written: bool,
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Send a batch to its standby.
    Send(Batch),
    /// A standby has confirmed records.
    Confirmed(NodeRef, Confirmation),
    /// A standby has dealt with a sync.
    Synced(NodeRef, SyncReport),
    /// A node reports that the shard has another owner. If the node was a standby of the
    /// shard, it is the new owner itself.
    Refused(NodeRef, ShardId, Fence),
    /// A standby has lost its copy of a shard.
    Lost(NodeRef, ShardId, Fence),
    /// There is a new connection. Batches on the old one may be lost.
    Reopened(NodeRef),
    /// This incarnation of a standby has ended.
    Ended(NodeRef),
    /// A standby has no more memory for these apps.
    RefusedApps(NodeRef, Refused),
}

/// The queued changes and the pair lease for each standby of a node.
#[derive(Debug)]
pub struct Pairs {
    me: NodeRef,
    pairs: BTreeMap<NodeRef, Pair>,
    /// Whether the cluster has agreed that this node is stalled.
    is_stalled: bool,
}

#[derive(Debug)]
struct Pair {
    is_open: bool,
    flow: Flow,
    unconfirmed: Unconfirmed,
    lease: PairLease,
    sent_at: Option<Timestamp>,
    refused_apps: Refused,
}

impl Pairs {
    /// A node without standbys.
    pub fn new(me: NodeRef) -> Self {
        Self {
            me,
            pairs: BTreeMap::new(),
            is_stalled: false,
        }
    }

    /// Queues changes for a standby.
    pub fn push(&mut self, now: Timestamp, to: NodeRef, part: Changes) {
        let pair = self.pairs.entry(to).or_insert_with(|| Pair::new(now));
        if !part.are_probes() {
            pair.lease.set_idle(false);
        }
        // Without a connection, the shard sends the changes again when there is one.
        if pair.is_open {
            pair.flow.push(now, part);
        }
    }

    /// Sends the queued changes, as far as their standbys have room.
    pub fn flush(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        self.send(now, |_| false, effects);
    }

    /// Time has passed: standbys that were sent nothing recently get an empty batch.
    pub fn tick(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let is_due = |pair: &Pair| {
            pair.sent_at
                .is_none_or(|at| now.since(at) + JITTER >= PAIR_BEAT)
        };
        self.send(now, is_due, effects);
    }

    /// Replaces [`tick`](Self::tick) at a node without traffic, every [`PAIR_BEAT_IDLE`]: all
    /// standbys get a batch.
    pub fn tick_idle(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        for pair in self.pairs.values_mut() {
            pair.lease.set_idle(pair.flow.has_only_probes());
        }
        self.send(now, |_| true, effects);
    }

    /// Whether each standby has acked the last batch.
    pub fn are_all_acked(&self) -> bool {
        let mut pairs = self.pairs.values();
        pairs.all(|pair| pair.lease.acked() >= pair.sent_at)
    }

    /// Whether an ack is overdue, even for an idle node. A lease may then end soon.
    pub fn is_any_late(&self, now: Timestamp) -> bool {
        let is_late = |acked| now.since(acked) >= PAIR_BEAT_IDLE + PAIR_BEAT;
        let mut pairs = self.pairs.values();
        pairs.any(|pair| pair.lease.acked().is_none_or(is_late))
    }

    /// The nodes that need a connection.
    pub fn standbys(&self) -> impl Iterator<Item = &NodeRef> {
        self.pairs.keys()
    }

    /// Takes the members of the cluster. Other incarnations are no standbys any more. Stalled
    /// members get beats, so that the leader learns when they have recovered.
    pub fn follow(&mut self, now: Timestamp, cluster: &Cluster, effects: &mut Vec<Effect>) {
        let ended = self
            .pairs
            .extract_if(.., |node, _| !cluster.is_current(node));
        effects.extend(ended.map(|(node, _)| Effect::Ended(node)));
        self.is_stalled = cluster.stalled().any(|node| node == self.me);
        for node in cluster.stalled() {
            if node != self.me && cluster.may_hold(&node) && cluster.may_hold(&self.me) {
                self.pairs.entry(node).or_insert_with(|| Pair::new(now));
            }
        }
    }

    /// There is a new connection to a standby.
    pub fn opened(&mut self, now: Timestamp, to: &NodeRef, effects: &mut Vec<Effect>) {
        if let Some(pair) = self.pairs.get_mut(to) {
            pair.is_open = true;
            pair.flow = Flow::default();
            pair.unconfirmed = Unconfirmed::default();
            pair.sent_at = None;
            pair.lease.reopened(now);
            effects.push(Effect::Reopened(to.clone()));
        }
    }

    /// The connection to a standby has broken.
    pub fn closed(&mut self, to: &NodeRef) {
        if let Some(pair) = self.pairs.get_mut(to) {
            pair.is_open = false;
            pair.flow = Flow::default();
        }
    }

    /// How long the batches have taken that an ack confirms.
    pub fn lags(&mut self, now: Timestamp, ack: &Ack, observe: impl FnMut(Duration)) {
        if let Some(pair) = self.pairs.get_mut(&ack.from) {
            pair.unconfirmed.confirm(now, &ack.confirmed, observe);
        }
    }

    /// A standby has answered.
    pub fn ack(&mut self, now: Timestamp, ack: Ack, effects: &mut Vec<Effect>) {
        if ack.to != self.me {
            return;
        }
        let Some(pair) = self.pairs.get_mut(&ack.from) else {
            return;
        };
        let from = &ack.from;
        let refused = ack.refused.into_iter();
        effects.extend(refused.map(|(shard, fence)| Effect::Refused(from.clone(), shard, fence)));
        // An ack without a time has waited for the disk, so it is out of date.
        if ack.sent_at > 0 {
            pair.lease.ack(now, Timestamp(ack.sent_at));
            pair.flow.ack(now, Timestamp(ack.sent_at));
            if ack.refused_apps != pair.refused_apps {
                pair.refused_apps = ack.refused_apps.clone();
                effects.push(Effect::RefusedApps(from.clone(), ack.refused_apps));
            }
        }
        let lost = ack.lost.into_iter();
        effects.extend(lost.map(|(shard, fence)| Effect::Lost(from.clone(), shard, fence)));
        let confirmed = ack.confirmed.into_iter();
        effects.extend(confirmed.map(|confirmed| Effect::Confirmed(from.clone(), confirmed)));
        let synced = ack.synced.into_iter();
        effects.extend(synced.map(|report| Effect::Synced(from.clone(), report)));
    }

    /// The leases that standbys have given to this node.
    pub fn leases(&self) -> BTreeMap<NodeRef, PairLease> {
        let lease = |(node, pair): (&NodeRef, &Pair)| {
            let mut lease = pair.lease;
            (lease.round_trip, lease.queued_at) = (pair.flow.round_trip(), pair.flow.queued_at());
            lease.keep_slow(self.is_stalled);
            (node.clone(), lease)
        };
        self.pairs.iter().map(lease).collect()
    }

    /// Sends the records for which there is room, or else a beat if one is due.
    fn send(
        &mut self,
        now: Timestamp,
        needs_beat: impl Fn(&Pair) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        for (to, pair) in self.pairs.iter_mut().filter(|(_, pair)| pair.is_open) {
            let mut is_due = pair.flow.is_due() || needs_beat(pair);
            while is_due {
                pair.sent_at = Some(now);
                let parts = pair.flow.take(now);
                pair.unconfirmed.add(now, &parts);
                effects.push(Effect::Send(Batch {
                    from: self.me.clone(),
                    to: to.clone(),
                    sent_at: now.0,
                    parts,
                }));
                is_due = pair.flow.is_due();
            }
        }
    }
}

impl Pair {
    fn new(now: Timestamp) -> Self {
        Self {
            is_open: false,
            flow: Flow::default(),
            unconfirmed: Unconfirmed::default(),
            lease: PairLease::new(now),
            sent_at: None,
            refused_apps: Refused::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::shard::record::Record;
    use proto::id::Incarnation;

    fn node(name: &str) -> NodeRef {
        NodeRef {
            id: name.parse().unwrap(),
            incarnation: Incarnation(1),
        }
    }

    fn part(shard: u16, bytes: usize) -> Changes {
        let record = Arc::new(Record::Whole);
        let count = bytes / record.bytes();
        Changes {
            shard: ShardId(shard),
            fence: Fence(1),
            fill: 1,
            first: 1,
            records: vec![record; count],
        }
    }

    fn ack_of(sent_at: u64) -> Ack {
        Ack {
            from: node("standby"),
            to: node("owner"),
            sent_at,
            refused: Vec::new(),
            confirmed: Vec::new(),
            lost: Vec::new(),
            synced: Vec::new(),
            refused_apps: Refused::None,
        }
    }

    /// A pair whose idle beat at 1,000 ms was acked.
    fn idle_pair() -> Pairs {
        let (now, to) = (Timestamp(1_000), node("standby"));
        let (mut pairs, mut effects) = (Pairs::new(node("owner")), Vec::new());
        pairs.push(now, to.clone(), part(0, 0));
        pairs.opened(now, &to, &mut effects);
        pairs.tick_idle(now, &mut effects);
        assert!(!pairs.are_all_acked() && pairs.is_any_late(now));
        pairs.ack(now, ack_of(now.0), &mut effects);
        assert!(pairs.are_all_acked());
        pairs
    }

    #[test]
    fn idle_pair_is_late_before_its_unchanged_lease_ends() {
        let pairs = idle_pair();
        assert!(!pairs.is_any_late(Timestamp(1_149)) && pairs.is_any_late(Timestamp(1_150)));
        let lease = pairs.leases()[&node("standby")];
        assert_eq!(lease.until(), Some(Timestamp(1_300)));
    }

    #[test]
    fn idle_standby_is_lost_later_unless_a_record_waits() {
        let mut pairs = idle_pair();
        let is_lost = |pairs: &Pairs, ms| pairs.leases()[&node("standby")].is_lost(Timestamp(ms));
        assert!(!is_lost(&pairs, 1_449) && is_lost(&pairs, 1_450));
        pairs.push(Timestamp(1_200), node("standby"), part(0, 1_000));
        assert!(!is_lost(&pairs, 1_399) && is_lost(&pairs, 1_400));
    }

    /// Sends 64 MiB at once over a path with this round trip and these bytes per millisecond.
    /// Returns the milliseconds that it takes, and those without a lease.
    fn transfer(round_trip: u64, bytes_per_ms: usize) -> (u64, usize) {
        let (mut pairs, to) = (idle_pair(), node("standby"));
        let (mut acks, mut shards) = (std::collections::VecDeque::new(), Vec::new());
        let (mut busy_until, mut lapsed) = (0, 0);
        for now in (1_001..200_000).map(Timestamp) {
            if now.0 == 2_000 {
                (0..4_096).for_each(|shard| pairs.push(now, to.clone(), part(shard, 16 * 1_024)));
            }
            let mut effects = Vec::new();
            while let Some((_, sent_at)) = acks.pop_front_if(|(at, _)| *at <= now.0) {
                pairs.ack(now, ack_of(sent_at), &mut effects);
            }
            pairs.tick(now, &mut effects);
            for effect in effects {
                let Effect::Send(batch) = effect else {
                    panic!("not sent: {effect:?}")
                };
                assert!(batch.parts.len() <= 65, "a batch is bounded");
                busy_until =
                    now.0.max(busy_until) + (batch.parts.len() * 16 * 1_024 / bytes_per_ms) as u64;
                acks.push_back((busy_until + round_trip, batch.sent_at));
                shards.extend(batch.parts.iter().map(|part| part.shard.0));
            }
            lapsed += usize::from(!pairs.leases()[&to].holds(now));
            if shards.len() == 4_096 {
                assert!(shards.into_iter().eq(0..4_096), "all, in order");
                return (now.0 - 2_000, lapsed);
            }
        }
        panic!("only {} parts were sent", shards.len())
    }

    #[test]
    fn a_burst_uses_the_path_and_keeps_the_lease() {
        for (round_trip, bytes_per_ms) in [(1, 1_024), (1, 16_384), (50, 4_096), (100, 16_384)] {
            let (ms, lapsed) = transfer(round_trip, bytes_per_ms);
            let least = (64 * 1_024 * 1_024 / bytes_per_ms) as u64;
            assert!(
                lapsed == 0 && ms < 2 * least,
                "{round_trip} ms, {bytes_per_ms} B/ms: {ms} ms, {lapsed} without a lease"
            );
        }
    }
}
