//! The sending side of a node: which messages go to which gateway, in which order.
//!
//! Links go before replies, so that a publication is on its way before its publisher
//! receives the acknowledgement. Each gateway has a direct link, and all gateways read the
//! shared link (`shared`), which takes the publications that most of them need. When the gateway has a new
//! incarnation, a new link begins, and everything for the old one is dropped.
//!
//! Links keep what they have sent, to repeat it when a gateway has missed it. Two
//! bounds hold for all links together:
//! - **Memory.** When all rings together reach their bound, the largest one drops its
//!   oldest messages. So a gateway that receives much shortens only its own repair
//!   log. (If the oldest message of all links was dropped instead, one busy link could
//!   empty the rings of all others.)
//! - **Pace.** After a restart of a bus server, all gateways request repairs at once.
//!   In each tick, one link repeats up to a bound and all links together up to another,
//!   and gateways take turns. New messages never wait for repairs.
//!
//! The leases are checked once more here, because the process may have been paused
//! since the shard released its effects: see `late`.

mod late;
mod numbering;
mod shared;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::codec;
use proto::format::Format;
use proto::id::{GatewayId, GatewayRef, Incarnation, NodeRef};
use proto::link;
use proto::message::{Entry, LinkKind, Message, NodeBeat, ReadShared, Repair, Replies, Reply};
use proto::namespace::Digests;
use proto::payload::PayloadLimit;
use proto::probe;
use proto::shard::{MapUpdate, ShardMap};
use proto::subject::Address;
use proto::time::Timestamp;

use crate::cluster::gone::Gone;
use crate::shard::effect::ToEgress;
use crate::shard::interest::Recipients;
use crate::shard::record::Changes;
use crate::shard::replication::Leases;
use late::LateEffects;
use numbering::Numbering;
use shared::SharedLink;

/// A message to be published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parcel {
    /// The recipient.
    pub to: Address,
    /// The kind of message, for metrics.
    pub kind: Kind,
    /// The encoded message.
    pub bytes: Bytes,
}

/// The kind of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Publications.
    Batch,
    /// Repeated publications.
    Repair,
    /// Publications for all gateways.
    SharedBatch,
    /// Repeated publications of the shared link.
    SharedRepair,
    /// Answers.
    Replies,
    /// A beat of a link or of the node, or a message only about probes.
    Beat,
    /// A change of the shard map.
    Map,
}

/// The sending side of a node.
#[derive(Debug)]
pub struct Outbound {
    from: NodeRef,
    namespaces: Digests,
    format: Format,
    limit: PayloadLimit,
    map: Arc<ShardMap>,
    gone: Arc<Gone>,
    peers: BTreeMap<GatewayId, Peer>,
    /// The next number of the links of forgotten gateways. A gateway that is alive after
    /// all would ignore lower numbers as old.
    ended: BTreeMap<GatewayId, (Incarnation, u64)>,
    /// The first number of new links. Higher than any number that was dropped from
    /// `ended`.
    floor: u64,
    /// Gateways that wait for repairs, the next one first.
    turns: VecDeque<GatewayId>,
    /// Bytes of repairs that all links may still send in this tick.
    repair_room: usize,
    shared: SharedLink,
    /// Most bytes in the rings of all direct links.
    direct_bytes_max: usize,
    /// Most bytes in the ring of the shared link, which also has a limit of its own.
    shared_bytes_max: usize,
    /// The number of peers that do not read the shared link.
    direct_only: usize,
    leases: Arc<Leases>,
    late: LateEffects,
    released: Vec<(NodeRef, Changes)>,
}

/// Most ended links that are remembered.
const ENDED_MAX: usize = 4_096;
/// Most bytes that the rings of all direct links together keep.
pub const KEPT_BYTES_MAX: usize = 128 * 1_024 * 1_024;
/// How many bytes the largest ring drops at a time.
const SHED_BYTES: usize = 64 * 1_024;
/// How often [`Outbound::tick`] is to be called while there is traffic.
pub const TICK: Duration = Duration::from_millis(25);
/// Bytes that one link sends again in a tick: 5 MiB/s.
const LINK_REPAIR_BYTES: usize = 128 * 1_024;
/// Bytes that all links together send again in a tick: 40 MiB/s.
const REPAIR_BYTES: usize = 1_024 * 1_024;

/// What goes to one gateway.
#[derive(Debug)]
struct Peer {
    link: link::Sender,
    sent: Numbering,
    replies: Vec<Reply>,
    touched: bool,
    /// Bytes of repairs that this link may still send in this tick.
    repair_room: usize,
    /// The version of the gateway's latest request about the shared link.
    reading_version: u64,
    /// Whether the gateway relies on the shared link.
    reads_shared: bool,
}

impl Peer {
    /// Each shard renews its own lease. They leave as one reply.
    fn add_reply(&mut self, reply: Reply) {
        if let (Some(Reply::Renewed(last)), Reply::Renewed(next)) =
            (self.replies.last_mut(), &reply)
            && last.merge(next)
        {
            return;
        }
        self.replies.push(reply);
    }
}

/// The changes of the map since a version, or the whole map if this node does not know
/// that version yet. `None` while there is no map.
pub fn update(map: &ShardMap, version: u64) -> Option<MapUpdate> {
    let version = if version > map.version { 0 } else { version };
    (!map.rows.is_empty()).then(|| map.since(version))
}

impl Outbound {
    /// A node without links. `namespaces`: those of its configuration.
    pub fn new(from: NodeRef, namespaces: Digests, map: Arc<ShardMap>) -> Self {
        Self {
            namespaces,
            format: Format::One,
            limit: PayloadLimit::default(),
            map,
            gone: Arc::default(),
            peers: BTreeMap::new(),
            ended: BTreeMap::new(),
            floor: 1,
            turns: VecDeque::new(),
            repair_room: REPAIR_BYTES,
            shared: SharedLink::new(from.clone()),
            direct_bytes_max: KEPT_BYTES_MAX,
            shared_bytes_max: usize::MAX,
            from,
            direct_only: 0,
            leases: Arc::new(Leases::unlimited()),
            late: LateEffects::default(),
            released: Vec::new(),
        }
    }

    /// Sets the format of all further messages.
    pub fn set_format(&mut self, format: Format) {
        (self.format, self.shared.format) = (format, format);
    }

    /// Sets the size of all further messages.
    pub fn set_payload_limit(&mut self, limit: PayloadLimit) {
        if std::mem::replace(&mut self.limit, limit) != limit {
            self.shared.set_payload_limit(limit);
            self.peers
                .values_mut()
                .for_each(|peer| peer.link.limit = limit);
        }
    }

    /// Limits the direct rings to an eighth of a memory budget, and the shared ring to a sixteenth.
    pub fn limit_to_budget(&mut self, budget: usize) {
        self.direct_bytes_max = self.direct_bytes_max.min(budget / 8);
        self.shared_bytes_max = budget / 16;
    }

    /// Sets until when this node may act as an owner.
    pub fn lease(&mut self, leases: Arc<Leases>) {
        self.leases = leases;
    }

    /// Ends the links of gateways that the cluster has declared dead. They get no new
    /// ones.
    pub fn lose(&mut self, gone: Arc<Gone>) {
        if Arc::ptr_eq(&gone, &self.gone) {
            return;
        }
        self.gone = gone;
        self.peers.retain(|id, peer| {
            !self.gone.contains(&GatewayRef {
                id: id.clone(),
                incarnation: peer.link.to(),
            })
        });
        self.count_direct_only();
    }

    /// Sets the shard map. The leader sends the changes to all gateways. A gateway that
    /// misses them notices it by the map version in beats and replies.
    pub fn follow(&mut self, map: Arc<ShardMap>, leads: bool) -> Option<Parcel> {
        let before = std::mem::replace(&mut self.map, map).version;
        self.late.follow(&self.map);
        if !leads || self.map.version <= before {
            return None;
        }
        let update = update(&self.map, before)?;
        Some(Parcel {
            to: Address::Map,
            kind: Kind::Map,
            bytes: codec::encode(self.format, self.map.cluster, &Message::Map(update)),
        })
    }

    /// Performs effects in order, and sends the resulting messages.
    pub fn send(
        &mut self,
        now: Timestamp,
        effects: impl Iterator<Item = ToEgress>,
        parcels: &mut Vec<Parcel>,
    ) {
        for effect in effects {
            self.perform(now, effect, parcels);
        }
        self.flush(now, parcels);
        self.shed();
        self.repeat(parcels);
    }

    fn perform(&mut self, now: Timestamp, effect: ToEgress, parcels: &mut Vec<Parcel>) {
        match effect {
            ToEgress::Deliver { to, is_wide, entry } => self.deliver(now, &to, is_wide, &entry),
            ToEgress::Reply { to, mut reply } => {
                if let Reply::Map { namespaces, .. } = &mut reply {
                    namespaces.set_format(self.format);
                }
                match self.peer(now, &to) {
                    Some(peer) => peer.add_reply(reply),
                    // An incarnation that has ended has no link, but may still ask.
                    None => self.reply(&to.id, to.incarnation, vec![reply], parcels),
                }
            }
            ToEgress::Forget(gateway) => self.forget(now, &gateway, parcels),
            ToEgress::ReadShared { to, request } => self.read_shared(now, &to, request),
            ToEgress::Repair { to, repair } => match repair.link {
                LinkKind::Direct => self.want(&to, &repair, parcels),
                LinkKind::Shared => self.want_shared(&to, &repair, parcels),
            },
            ToEgress::Leased(leased) => {
                for effect in self.late.admit(now, leased, &self.leases, &self.map) {
                    self.perform(now, effect, parcels);
                }
            }
            ToEgress::Stopped(shard) => self.late.stopped(shard),
            ToEgress::Release { to, part } => self.released.push((to, part)),
        }
    }

    /// Puts a publication on the shared link, if it is for most gateways, and on the direct
    /// links of the others.
    fn deliver(&mut self, now: Timestamp, to: &Recipients, is_wide: bool, entry: &Entry) {
        if to.is_empty() {
            return;
        }
        let bytes = codec::encode_entry(entry);
        let is_shared = is_wide && self.direct_only < self.peers.len();
        if is_shared {
            self.shared.push(bytes.clone());
            // All recipients are peers, because their joins have been answered.
            if self.direct_only == 0 {
                return;
            }
        }
        for gateway in to.iter() {
            if let Some(peer) = self.peer(now, gateway)
                && !(is_shared && peer.reads_shared)
            {
                peer.link.push(bytes.clone());
            }
        }
    }

    /// A gateway relies on the shared link from now on, or no longer does. It counts the
    /// entries since before its request, so it notices whatever it misses afterwards.
    fn read_shared(&mut self, now: Timestamp, to: &GatewayRef, request: ReadShared) {
        let next = self.shared.next();
        if request.node != self.from.incarnation {
            return;
        }
        let Some(peer) = self.peer(now, to) else {
            return;
        };
        let version = request.version;
        if version < peer.reading_version {
            return;
        }
        (peer.reading_version, peer.reads_shared) = (version, request.reads);
        peer.replies.push(Reply::ReadShared { version, next });
        self.count_direct_only();
    }

    /// The number of known gateways that do not read the shared link.
    pub fn direct_only(&self) -> usize {
        self.direct_only
    }

    fn count_direct_only(&mut self) {
        let peers = self.peers.values();
        self.direct_only = peers.filter(|peer| !peer.reads_shared).count();
    }

    /// Time has passed: sends beats of quiet links and the next repairs, and drops old
    /// messages.
    pub fn tick(&mut self, now: Timestamp, parcels: &mut Vec<Parcel>) {
        debug_assert_eq!(
            self.direct_only,
            self.peers
                .values()
                .filter(|peer| !peer.reads_shared)
                .count(),
            "the number of gateways without the shared link is stale"
        );
        self.repair_room = REPAIR_BYTES;
        for peer in self.peers.values_mut() {
            peer.repair_room = LINK_REPAIR_BYTES;
            peer.link.expire(now);
        }
        for effect in self.late.due(now, &self.leases) {
            self.perform(now, effect, parcels);
        }
        self.flush(now, parcels);
        self.tail_beats(now, parcels);
        self.shared.tick(now, self.peers.len());
        let (room, cluster) = (self.repair_room, self.map.cluster);
        let sent = self
            .shared
            .repeat(LINK_REPAIR_BYTES, room, cluster, parcels);
        self.repair_room -= sent;
        self.repeat(parcels);
    }

    /// The records that allow new owners to begin. All earlier effects of this node as
    /// the owner have been performed, or never will be.
    pub fn released(&mut self) -> impl Iterator<Item = (NodeRef, Changes)> {
        self.released.drain(..)
    }

    /// How many bytes all rings together keep.
    pub fn kept_bytes(&self) -> usize {
        let direct: usize = self.direct_bytes();
        direct + self.shared.kept_bytes()
    }

    fn direct_bytes(&self) -> usize {
        self.peers.values().map(|peer| peer.link.kept_bytes()).sum()
    }

    fn tail_beats(&mut self, now: Timestamp, parcels: &mut Vec<Parcel>) {
        if !self.map.rows.is_empty() {
            self.shared.beat(now, self.map.cluster, parcels);
        }
        parcels.extend(self.peers.iter_mut().filter_map(|(id, peer)| {
            let beat = Message::Batch(peer.link.beat(now)?);
            Some(Parcel {
                to: Address::Gateway(id.clone()),
                kind: Kind::Beat,
                bytes: codec::encode(self.format, self.map.cluster, &beat),
            })
        }));
    }

    /// The node's own beat. `None` while the node has no map: until then it neither knows
    /// its cluster nor serves shards.
    pub fn beat(&self) -> Option<Parcel> {
        let beat = NodeBeat {
            from: self.from.clone(),
            cluster: self.map.cluster,
            map_version: self.map.version,
            namespaces: self.namespaces.of(self.format),
            format: self.format,
        };
        (!self.map.rows.is_empty()).then(|| Parcel {
            to: Address::NodeBeats,
            kind: Kind::Beat,
            bytes: codec::encode(self.format, self.map.cluster, &Message::NodeBeat(beat)),
        })
    }

    /// A gateway has missed messages of its link.
    fn want(&mut self, to: &GatewayRef, repair: &Repair, parcels: &mut Vec<Parcel>) {
        if repair.node != self.from.incarnation {
            return;
        }
        let linked = |peer: &&mut Peer| peer.link.to() == to.incarnation;
        let Some(peer) = self.peers.get_mut(&to.id).filter(linked) else {
            let nothing = Reply::Unrepairable {
                below: u64::MAX,
                link: LinkKind::Direct,
            };
            self.reply(&to.id, to.incarnation, vec![nothing], parcels);
            return;
        };
        let waits = peer.link.is_wanted();
        if let Some(below) = peer.link.want(&repair.spans) {
            let link = LinkKind::Direct;
            peer.replies.push(Reply::Unrepairable { below, link });
            peer.touched = true;
        }
        if !waits && peer.link.is_wanted() {
            self.turns.push_back(to.id.clone());
        }
    }

    /// A gateway has missed entries of the shared link.
    fn want_shared(&mut self, to: &GatewayRef, repair: &Repair, parcels: &mut Vec<Parcel>) {
        if repair.node != self.from.incarnation {
            return;
        }
        if let Some(below) = self.shared.want(&to.id, &repair.spans) {
            let link = LinkKind::Shared;
            let lost = Reply::Unrepairable { below, link };
            self.reply(&to.id, to.incarnation, vec![lost], parcels);
        }
    }

    /// Sends the requested repairs, up to the bounds of this tick.
    fn repeat(&mut self, parcels: &mut Vec<Parcel>) {
        for _ in 0..self.turns.len() {
            if self.repair_room == 0 {
                return;
            }
            let Some(id) = self.turns.pop_front() else {
                return;
            };
            // The gateway requests repairs again for a new link.
            let Some(peer) = self.peers.get_mut(&id) else {
                continue;
            };
            let room = peer.repair_room.min(self.repair_room);
            let sent = peer.link.repeat(room, |batch| {
                parcels.push(Parcel {
                    to: Address::Gateway(id.clone()),
                    kind: Kind::Repair,
                    bytes: codec::encode(self.format, self.map.cluster, &Message::Repair(batch)),
                });
            });
            peer.repair_room = peer.repair_room.saturating_sub(sent);
            self.repair_room = self.repair_room.saturating_sub(sent);
            if peer.link.is_wanted() {
                self.turns.push_back(id);
            }
        }
    }

    /// Enforces the bound of the rings of all direct links together, and that of the shared link.
    fn shed(&mut self) {
        self.shared.shrink_to(self.shared_bytes_max);
        let mut kept = self.direct_bytes();
        while kept > self.direct_bytes_max {
            let largest = self
                .peers
                .values_mut()
                .max_by_key(|peer| peer.link.kept_bytes());
            let Some(Peer { link, .. }) = largest else {
                return;
            };
            let before = link.kept_bytes();
            link.shrink_to(before.saturating_sub(SHED_BYTES));
            kept -= before - link.kept_bytes();
        }
    }

    /// Ends a link. Queued messages are still sent, because the gateway may be alive.
    fn forget(&mut self, now: Timestamp, gateway: &GatewayRef, parcels: &mut Vec<Parcel>) {
        let linked = |peer: &Peer| peer.link.to() <= gateway.incarnation;
        if !self.peers.get(&gateway.id).is_some_and(linked) {
            return;
        }
        self.flush(now, parcels);
        if let Some(peer) = self.peers.remove(&gateway.id) {
            assert_eq!(
                peer.sent.0,
                peer.link.next(),
                "a link ends with unsent entries"
            );
            let ended = (peer.link.to(), peer.link.next());
            self.ended.insert(gateway.id.clone(), ended);
            self.count_direct_only();
        }
        if self.ended.len() > ENDED_MAX
            && let Some((_, (_, next))) = self.ended.pop_first()
        {
            self.floor = self.floor.max(next);
        }
    }

    /// The link to an incarnation of a gateway. Begins one if there is none. `None`: the
    /// incarnation has ended.
    fn peer(&mut self, now: Timestamp, to: &GatewayRef) -> Option<&mut Peer> {
        let linked_to = self.peers.get(&to.id).map(|peer| peer.link.to());
        if linked_to > Some(to.incarnation) {
            return None;
        }
        if linked_to < Some(to.incarnation) {
            if self.gone.contains(to) {
                return None;
            }
            let next = match self.ended.remove(&to.id) {
                Some((incarnation, next)) if incarnation == to.incarnation => next,
                _ => self.floor,
            };
            let mut peer = Peer {
                link: link::Sender::continuing(self.from.clone(), to.incarnation, next, now),
                sent: Numbering(next),
                replies: Vec::new(),
                touched: false,
                repair_room: LINK_REPAIR_BYTES,
                reading_version: 0,
                reads_shared: false,
            };
            peer.link.limit = self.limit;
            self.peers.insert(to.id.clone(), peer);
            self.count_direct_only();
        }
        let peer = self.peers.get_mut(&to.id)?;
        peer.touched = true;
        Some(peer)
    }

    fn flush(&mut self, now: Timestamp, parcels: &mut Vec<Parcel>) {
        self.shared.seal(now, self.map.cluster, parcels);
        let mut replies = Vec::new();
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.touched) {
            peer.touched = false;
            peer.link.seal(now, |batch| {
                peer.sent.advance(&batch);
                let to = Address::Gateway(id.clone());
                parcels.push(Parcel {
                    to,
                    kind: if probe::are_echoes(&batch.entries) {
                        Kind::Beat
                    } else {
                        Kind::Batch
                    },
                    bytes: codec::encode(self.format, self.map.cluster, &Message::Batch(batch)),
                });
            });
            if !peer.replies.is_empty() {
                replies.push((
                    id.clone(),
                    peer.link.to(),
                    std::mem::take(&mut peer.replies),
                ));
            }
        }
        for (id, incarnation, all) in replies {
            self.reply(&id, incarnation, all, parcels);
        }
    }

    /// Sends replies in as many messages as the size limit of the bus requires.
    fn reply(
        &self,
        id: &GatewayId,
        to: Incarnation,
        replies: Vec<Reply>,
        parcels: &mut Vec<Parcel>,
    ) {
        let message = Message::Replies(Replies {
            from: self.from.clone(),
            to,
            map_version: self.map.version,
            replies,
        });
        let bytes = codec::encode(self.format, self.map.cluster, &message);
        let Message::Replies(Replies { mut replies, .. }) = message else {
            return;
        };
        if bytes.len() > self.limit.message() && replies.len() > 1 {
            let rest = replies.split_off(replies.len() / 2);
            self.reply(id, to, replies, parcels);
            self.reply(id, to, rest, parcels);
            return;
        }
        parcels.push(Parcel {
            to: Address::Inbox(id.clone()),
            kind: if probe::are_acknowledgements(&replies) {
                Kind::Beat
            } else {
                Kind::Replies
            },
            bytes,
        });
    }
}

#[cfg(test)]
mod tests;
