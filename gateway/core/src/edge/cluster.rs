//! What the gateway knows about its cluster as a whole, and when it asks for a newer state.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::format::Format;
use proto::id::{ClusterUuid, NodeId, NodeRef};
use proto::message::{NodeBeat, Request};
use proto::namespace::Namespaces;
use proto::shard::MapUpdate;
use proto::time::Timestamp;

use super::effect::Effect;
use super::tables::Tables;

/// After how long without an answer a newer map is requested again.
const MAP_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) uuid: ClusterUuid,
    /// The highest format in the beats of its nodes.
    pub(super) format: Format,
    map_version: u64,
    map_asked_at: Option<Timestamp>,
    /// The node that was asked then.
    map_asked_of: Option<NodeId>,
    /// The nodes that have shown a newer map, and were not asked since.
    ahead: BTreeSet<NodeId>,
    pub(super) tables: Tables,
}

impl Cluster {
    pub(super) fn new(map: &MapUpdate, namespaces: Namespaces) -> Self {
        Self {
            uuid: map.cluster,
            format: Format::One,
            map_version: map.version,
            map_asked_at: None,
            map_asked_of: None,
            ahead: BTreeSet::new(),
            tables: Tables::new(namespaces),
        }
    }

    pub(super) fn map_version(&self) -> u64 {
        self.map_version
    }

    /// Whether the nodes cannot read a request yet. `needed` is not called in the latest format.
    pub(super) fn is_older_than(&self, needed: impl FnOnce() -> Format) -> bool {
        self.format < Format::LATEST && self.format < needed()
    }

    /// Takes the beat of a node of this cluster.
    pub(super) fn beat(&mut self, now: Timestamp, beat: &NodeBeat, effects: &mut Vec<Effect>) {
        self.format = self.format.max(beat.format);
        self.compare_map(now, &beat.from.id, beat.map_version, effects);
        // A node that replays its log passes through the earlier formats, which lack keys.
        if beat.format == self.format && self.tables.beat(now, &beat.from, beat.namespaces) {
            effects.push(self.map_request(&beat.from.id));
        }
    }

    /// Whether the namespaces of a node are known. If not, it is asked for them.
    pub(super) fn knows_table(
        &mut self,
        now: Timestamp,
        node: &NodeRef,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let lacks = self.tables.lacks(node);
        if lacks && self.tables.asks(now, &node.id) {
            effects.push(self.map_request(&node.id));
        }
        !lacks
    }

    /// A node has this version of the map. Requests the changes if it is newer.
    ///
    /// The nodes that have it take turns. One that sends beats but receives nothing could otherwise be
    /// the first after each pause, because the pause is a multiple of their period.
    pub(super) fn compare_map(
        &mut self,
        now: Timestamp,
        node: &NodeId,
        version: u64,
        effects: &mut Vec<Effect>,
    ) {
        if version <= self.map_version {
            return;
        }
        self.ahead.insert(node.clone());
        if self
            .map_asked_at
            .is_some_and(|at| now.since(at) < MAP_RETRY)
        {
            return;
        }
        let is_later = |id: &&NodeId| Some(*id) > self.map_asked_of.as_ref();
        let later = self.ahead.iter().find(is_later);
        let next = later.or(self.ahead.first()).unwrap_or(node).clone();
        self.ahead.remove(&next);
        effects.push(self.map_request(&next));
        (self.map_asked_at, self.map_asked_of) = (Some(now), Some(next));
    }

    pub(super) fn set_map_version(&mut self, version: u64) {
        assert!(version > self.map_version, "map versions only rise");
        self.map_version = version;
        self.ahead.clear();
    }

    /// This gateway has a new incarnation, which receives no answers to earlier requests.
    pub(super) fn forget_request(&mut self) {
        self.map_asked_at = None;
    }

    /// The request for the changes of the map. Its reply also has the node's namespaces.
    fn map_request(&self, node: &NodeId) -> Effect {
        Effect::Request {
            node: node.clone(),
            request: Request::Map {
                since: self.map_version,
            },
        }
    }
}
