//! What the gateway knows about its cluster as a whole, and when it asks for a newer state.

use std::time::Duration;

use proto::format::Format;
use proto::id::{ClusterUuid, NodeId};
use proto::message::{NodeBeat, Request};
use proto::namespace::Namespaces;
use proto::shard::MapUpdate;
use proto::time::Timestamp;

use super::effect::Effect;

/// After how long without an answer a newer map is requested again.
const MAP_RETRY: Duration = Duration::from_secs(1);
/// How often a node with other namespaces is asked for them.
const NAMESPACES_RETRY: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) uuid: ClusterUuid,
    /// The highest format in the beats of its nodes.
    pub(super) format: Format,
    map_version: u64,
    map_asked_at: Option<Timestamp>,
    namespaces: Namespaces,
    /// The [`Namespaces::digest`] of `namespaces`.
    namespaces_digest: u64,
}

impl Cluster {
    pub(super) fn new(map: &MapUpdate, namespaces: Namespaces) -> Self {
        Self {
            uuid: map.cluster,
            format: Format::One,
            map_version: map.version,
            map_asked_at: None,
            namespaces_digest: namespaces.digest(),
            namespaces,
        }
    }

    pub(super) fn map_version(&self) -> u64 {
        self.map_version
    }

    pub(super) fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    pub(super) fn namespaces_digest(&self) -> u64 {
        self.namespaces_digest
    }

    /// Whether the nodes cannot read a request yet. `needed` is not called in the latest format.
    pub(super) fn is_older_than(&self, needed: impl FnOnce() -> Format) -> bool {
        self.format < Format::LATEST && self.format < needed()
    }

    /// Takes the beat of a node of this cluster.
    pub(super) fn beat(&mut self, now: Timestamp, beat: &NodeBeat, effects: &mut Vec<Effect>) {
        self.format = self.format.max(beat.format);
        self.compare_map(now, &beat.from.id, beat.map_version, effects);
        // A node with an older map may also have older namespaces.
        if beat.namespaces != self.namespaces_digest && beat.map_version >= self.map_version {
            self.request_map(now, &beat.from.id, NAMESPACES_RETRY, effects);
        }
    }

    /// A node has this version of the map. Requests the changes if it is newer.
    pub(super) fn compare_map(
        &mut self,
        now: Timestamp,
        node: &NodeId,
        version: u64,
        effects: &mut Vec<Effect>,
    ) {
        if version > self.map_version {
            self.request_map(now, node, MAP_RETRY, effects);
        }
    }

    pub(super) fn set_map_version(&mut self, version: u64) {
        assert!(version > self.map_version, "map versions only rise");
        self.map_version = version;
    }

    /// Namespaces have no version of their own. Those of a node with a current map are taken.
    pub(super) fn take_namespaces(&mut self, update: &MapUpdate, namespaces: Namespaces) {
        if update.cluster == self.uuid && update.version >= self.map_version {
            self.namespaces_digest = namespaces.digest();
            self.namespaces = namespaces;
        }
    }

    /// This gateway has a new incarnation, which receives no answers to earlier requests.
    pub(super) fn forget_request(&mut self) {
        self.map_asked_at = None;
    }

    /// Requests the changes of the map, unless that was done within `pause`.
    fn request_map(
        &mut self,
        now: Timestamp,
        node: &NodeId,
        pause: Duration,
        effects: &mut Vec<Effect>,
    ) {
        if self.map_asked_at.is_some_and(|at| now.since(at) < pause) {
            return;
        }
        self.map_asked_at = Some(now);
        effects.push(Effect::Request {
            node: node.clone(),
            request: Request::Map {
                since: self.map_version,
            },
        });
    }
}
