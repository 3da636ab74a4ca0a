//! The nodes that send messages to this gateway, each only in its latest incarnation, and the state
//! of their links.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::{Incarnation, NodeId, NodeRef};
use proto::link::Receiver;
use proto::message::{LinkKind, Repair, Request, Span};
use proto::position::Position;
use proto::time::Timestamp;

use super::context::{ChannelAddress, Versions};
use super::effect::Effect;
use super::incoming::Incoming;
use super::owners::Owners;

/// Silence after which a node is no longer asked, and is reported.
const SILENT: Duration = Duration::from_secs(2);
/// Nodes that are remembered at most. The node that has been silent longest is dropped.
const NODES_MAX: usize = 1_024;
/// How long a silent node is remembered if it owns no shard.
const FORGET: Duration = Duration::from_secs(60);
/// How often a greeting is repeated until the node answers.
const GREET: Duration = Duration::from_millis(250);
/// How often the presence of another cluster is logged.
const COMPLAIN: Duration = Duration::from_secs(10);

/// The nodes from which messages have arrived.
#[derive(Debug, Default)]
pub(super) struct Nodes {
    heard: BTreeMap<NodeId, Node>,
    complained_at: Option<Timestamp>,
    /// Channels that waited for a link that no longer exists.
    adrift: Vec<ChannelAddress>,
}

#[derive(Debug)]
struct Node {
    incarnation: Incarnation,
    /// Whether a beat of it has arrived. Only then it is greeted.
    sends_beats: bool,
    at: Timestamp,
    /// When what was lost in its last silence has been repaired.
    steady_from: Timestamp,
    /// When its last batch or beat arrived.
    signed_at: Timestamp,
    is_silent: bool,
    /// When it is dropped if it stays silent.
    forget_at: Timestamp,
    /// The version of the map with which it was last greeted.
    greeted: Option<u64>,
    /// The version of the map with which it must be greeted.
    owed: u64,
    /// When it was last greeted.
    greeted_at: Option<Timestamp>,
    incoming: Incoming,
}

impl Node {
    fn new(now: Timestamp, incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            sends_beats: false,
            at: now,
            steady_from: now,
            signed_at: now,
            is_silent: false,
            forget_at: now,
            greeted: None,
            owed: 0,
            greeted_at: None,
            incoming: Incoming::default(),
        }
    }
}

impl Nodes {
    /// A message of this node has arrived. Returns its links, which begin again with each
    /// incarnation. `None`: the message is ignored, because it belongs to an earlier
    /// incarnation.
    pub(super) fn hear(&mut self, now: Timestamp, from: &NodeRef) -> Option<&mut Incoming> {
        if !self.heard.contains_key(&from.id) {
            self.make_room();
        }
        let fresh = || Node::new(now, from.incarnation);
        let node = self.heard.entry(from.id.clone()).or_insert_with(fresh);
        if from.incarnation < node.incarnation {
            return None;
        }
        if from.incarnation > node.incarnation {
            let next = Node {
                signed_at: node.signed_at,
                is_silent: node.is_silent,
                forget_at: node.forget_at,
                ..fresh()
            };
            let before = std::mem::replace(node, next);
            self.adrift.extend(before.incoming.into_waiting());
        }
        if now.since(std::mem::replace(&mut node.at, now)) >= SILENT {
            node.steady_from = now + SILENT;
        }
        Some(&mut node.incoming)
    }

    /// A batch or beat of a node has arrived, so it is not silent.
    pub(super) fn sign(&mut self, now: Timestamp, id: &NodeId, effects: &mut Vec<Effect>) {
        let Some(node) = self.heard.get_mut(id) else {
            return;
        };
        node.signed_at = now;
        if std::mem::take(&mut node.is_silent) {
            effects.push(Effect::Silence {
                node: id.clone(),
                silent: false,
                is_awaited: false,
            });
        }
    }

    /// Reports nodes that have become silent, and forgets those that have been for a long time.
    pub(super) fn tick(&mut self, now: Timestamp, owners: &Owners, effects: &mut Vec<Effect>) {
        self.heard.retain(|id, node| {
            let is_owner = || owners.iter().any(|route| route.owner.id == *id);
            if !node.is_silent && now.since(node.signed_at) >= SILENT {
                node.is_silent = true;
                node.forget_at = node.signed_at + FORGET;
                effects.push(Effect::Silence {
                    node: id.clone(),
                    silent: true,
                    is_awaited: is_owner(),
                });
            } else if node.is_silent && node.forget_at <= now {
                node.forget_at = now + FORGET;
                // Owners stay, because the last number of their link is needed.
                if !is_owner() {
                    self.adrift
                        .extend(std::mem::take(&mut node.incoming).into_waiting());
                    return false;
                }
            }
            true
        });
    }

    pub(super) fn is_silent(&self, node: &NodeId) -> bool {
        self.heard.get(node).is_some_and(|heard| heard.is_silent)
    }

    /// Whether a node is silent, or has just ended a silence. It does not wait for a tick, which a
    /// gateway that was frozen may handle after its clients.
    pub(super) fn may_have_news(&self, now: Timestamp, node: &NodeId) -> bool {
        let heard = self.heard.get(node);
        heard.is_some_and(|heard| now.since(heard.at) >= SILENT || now < heard.steady_from)
    }

    /// The number of silent nodes.
    pub(super) fn silent(&self) -> usize {
        self.heard.values().filter(|node| node.is_silent).count()
    }

    fn forget(&mut self, node: &NodeId) {
        if let Some(node) = self.heard.remove(node) {
            self.adrift.extend(node.incoming.into_waiting());
        }
    }

    /// The links with holes.
    pub(super) fn with_holes(&self) -> Vec<(NodeRef, LinkKind)> {
        let mut all = Vec::new();
        for (id, node) in &self.heard {
            let direct = node.incoming.direct.lowest_missing();
            let shared = node.incoming.shared.lowest_missing();
            let links = [(direct, LinkKind::Direct), (shared, LinkKind::Shared)];
            for (_, link) in links.into_iter().filter(|(lowest, _)| lowest.is_some()) {
                let id = id.clone();
                let incarnation = node.incarnation;
                all.push((NodeRef { id, incarnation }, link));
            }
        }
        all
    }

    /// The receiver of a link; `None`: this gateway does not read it.
    pub(super) fn receiver(&mut self, node: &NodeId, link: LinkKind) -> Option<&mut Receiver> {
        self.incoming(node)?.receiver(link)
    }

    /// Requests the missing entries of a link when it is time. Returns those that are given up.
    pub(super) fn repair(
        &mut self,
        now: Timestamp,
        node: &NodeRef,
        link: LinkKind,
        effects: &mut Vec<Effect>,
    ) -> Vec<Span> {
        let Some(receiver) = self.receiver(&node.id, link) else {
            return Vec::new();
        };
        let due = receiver.due(now);
        if !due.ask.is_empty() {
            let repair = Repair {
                node: node.incarnation,
                spans: due.ask,
                link,
            };
            effects.push(Effect::Request {
                node: node.id.clone(),
                request: Request::Repair(repair),
            });
        }
        due.lost
    }

    /// Sends the requests about shared links that are due.
    pub(super) fn read_shared(
        &mut self,
        now: Timestamp,
        versions: &mut Versions,
        effects: &mut Vec<Effect>,
    ) {
        for (id, node) in &mut self.heard {
            let due = node
                .incoming
                .shared
                .due(now, node.incarnation, !node.is_silent, versions);
            effects.extend(due.map(|request| Effect::Request {
                node: id.clone(),
                request: Request::ReadShared(request),
            }));
        }
    }

    /// Channels whose wait for a repair is over, with the position that they should have
    /// reached.
    pub(super) fn done_waiting(&mut self, now: Timestamp) -> Vec<(ChannelAddress, Position)> {
        let all = self.heard.values_mut().map(|node| &mut node.incoming);
        all.flat_map(|incoming| incoming.done_waiting(now))
            .collect()
    }

    pub(super) fn incoming(&mut self, node: &NodeId) -> Option<&mut Incoming> {
        self.heard.get_mut(node).map(|node| &mut node.incoming)
    }

    /// This gateway has a new incarnation.
    pub(super) fn begin_links(&mut self) {
        for node in self.heard.values_mut() {
            node.incoming.begin();
        }
    }

    /// Channels that waited for a link that no longer exists.
    pub(super) fn take_adrift(&mut self) -> Vec<ChannelAddress> {
        std::mem::take(&mut self.adrift)
    }

    /// Takes a beat of this cluster. `false`: it is of an earlier incarnation.
    pub(super) fn hear_beat(&mut self, now: Timestamp, from: &NodeRef) -> bool {
        let counts = self.hear(now, from).is_some();
        if counts && let Some(node) = self.heard.get_mut(&from.id) {
            node.sends_beats = true;
        }
        counts
    }

    /// Whether to log the presence of another cluster now.
    pub(super) fn complains(&mut self, now: Timestamp) -> bool {
        let due = self
            .complained_at
            .is_none_or(|at| now.since(at) >= COMPLAIN);
        if due {
            self.complained_at = Some(now);
        }
        due
    }

    /// The nodes to greet now.
    pub(super) fn greet(&mut self, now: Timestamp) -> Vec<NodeId> {
        let mut all = Vec::new();
        for (id, node) in &mut self.heard {
            let is_due = node.greeted_at.is_none_or(|at| now.since(at) >= GREET);
            let is_owed = node.greeted.is_none_or(|greeted| greeted < node.owed);
            if node.sends_beats && !node.is_silent && is_owed && is_due {
                node.greeted_at = Some(now);
                all.push(id.clone());
            }
        }
        all
    }

    /// A node must receive the shards without members again.
    pub(super) fn owe_greeting(&mut self, node: &NodeId, map_version: u64) {
        if let Some(node) = self.heard.get_mut(node)
            && node.owed < map_version
        {
            node.owed = map_version;
            node.greeted_at = None;
        }
    }

    /// All nodes must receive the shards without members again, because this gateway has a
    /// new incarnation.
    pub(super) fn owe_greetings(&mut self, map_version: u64) {
        for node in self.heard.values_mut() {
            // Greetings of the earlier incarnation do not count.
            node.greeted = node.greeted.map(|_| 0);
            node.owed = map_version;
            node.greeted_at = None;
        }
    }

    /// A node has answered a greeting.
    pub(super) fn greeted(&mut self, node: &NodeId, map_version: u64) {
        if let Some(node) = self.heard.get_mut(node) {
            node.greeted = node.greeted.max(Some(map_version));
        }
    }

    /// Whether no node has sent anything yet.
    pub(super) fn is_empty(&self) -> bool {
        self.heard.is_empty()
    }

    /// The live node with the latest message.
    pub(super) fn any(&self, now: Timestamp) -> Option<&NodeId> {
        self.heard
            .iter()
            .filter(|(_, node)| now.since(node.at) < SILENT)
            .max_by_key(|(_, node)| node.at)
            .map(|(id, _)| id)
    }

    fn make_room(&mut self) {
        if self.heard.len() < NODES_MAX {
            return;
        }
        let oldest = self.heard.iter().min_by_key(|(_, node)| node.at);
        if let Some(oldest) = oldest.map(|(id, _)| id.clone()) {
            self.forget(&oldest);
        }
    }
}
