//! The owners of shards: maps, refusals, fences, and replies of nodes in general.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::{ClusterUuid, NodeId, NodeRef};
use proto::message::{NodeBeat, Refusal, Replies, Reply, Request};
use proto::namespace::Namespaces;
use proto::shard::{Fence, MapUpdate, ShardId};
use proto::time::Timestamp;

use super::{Edge, Effect, MAP_RETRY, NAMESPACES_RETRY, Shard, to};

/// How current the knowledge of a node is that names the owner of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refuser {
    /// As current as that of this gateway, or more.
    Informed,
    /// Less current. The node may be the owner itself and not know it yet.
    Behind,
}

impl Edge {
    /// The nodes that own shards, as far as this gateway knows.
    pub fn owners(&self) -> BTreeSet<NodeId> {
        let mut owners = BTreeSet::new();
        for shard in &self.shards {
            if !owners.contains(&shard.owner.id) {
                owners.insert(shard.owner.id.clone());
            }
        }
        owners
    }

    /// A message of the owner under this fence. A higher fence than the known one means a
    /// new owner, and this node is it.
    pub(super) fn heard_from_owner(
        &mut self,
        now: Timestamp,
        id: ShardId,
        from: &NodeRef,
        fence: Fence,
        except: Option<&ChannelKey>,
        effects: &mut Vec<Effect>,
    ) {
        let shard = self.shard(id);
        if fence > shard.floor {
            shard.floor = fence;
            self.move_to(now, id, from.clone(), fence, except, effects);
        }
    }

    /// A node has named the owner of a shard.
    pub(super) fn reroute(
        &mut self,
        now: Timestamp,
        id: ShardId,
        owner: NodeRef,
        fence: Fence,
        effects: &mut Vec<Effect>,
    ) -> Refuser {
        let behind = fence < self.shard(id).fence;
        self.move_to(now, id, owner, fence, None, effects);
        if behind {
            Refuser::Behind
        } else {
            Refuser::Informed
        }
    }

    /// Sends everything unanswered to a new owner, and joins all channels there, except the
    /// one that it has just answered. Does nothing under a known fence.
    fn move_to(
        &mut self,
        now: Timestamp,
        id: ShardId,
        owner: NodeRef,
        fence: Fence,
        except: Option<&ChannelKey>,
        effects: &mut Vec<Effect>,
    ) {
        let version = self.version;
        let shard = self.shard(id);
        if fence <= shard.fence {
            return;
        }
        (shard.owner, shard.fence) = (owner, fence);
        shard.rejoined = except.is_none().then_some((now, version + 1));
        let Shard {
            uplink,
            owner,
            fence,
            ..
        } = shard;
        uplink.resend(now, *fence, to(&owner.id, effects));
        if shard.has_stated {
            self.state_all(now, id, effects);
        }
        if let Some(probing) = &mut self.probing {
            probing.knows_owners = false;
        }
        // The earlier owner has asked for this.
        self.restating.remove(&id);
        let mut keys: Vec<ChannelKey> = self.shard(id).channels.keys().cloned().collect();
        keys.sort_unstable();
        for key in keys.into_iter().filter(|key| Some(key) != except) {
            self.change(now, id, &key, effects, |attachment, _| attachment.detach());
            self.refreshing.remove(&(id, key));
        }
    }

    pub(super) fn node_beat(&mut self, now: Timestamp, beat: &NodeBeat, effects: &mut Vec<Effect>) {
        if beat.cluster != self.cluster {
            self.stranger(now, Some(&beat.from), beat.cluster, effects);
            return;
        }
        if !self.nodes.hear_ours(now, &beat.from) {
            return;
        }
        self.format = self.format.max(beat.format);
        self.sign(now, &beat.from.id, effects);
        self.learn_version(now, &beat.from.id, beat.map_version, effects);
        // A node with an older map may also have older namespaces.
        let differ = beat.namespaces != self.namespaces_digest;
        if differ && beat.map_version >= self.map_version {
            self.fetch_map(now, Some(&beat.from.id), NAMESPACES_RETRY, effects);
        }
    }

    /// A node uses this version of the map.
    fn learn_version(
        &mut self,
        now: Timestamp,
        node: &NodeId,
        version: u64,
        effects: &mut Vec<Effect>,
    ) {
        if version > self.map_version {
            self.fetch_map(now, Some(node), MAP_RETRY, effects);
        }
    }

    /// Requests the changes of the map, unless that was done recently. If no node can be
    /// asked now, the next beat tries again.
    fn fetch_map(
        &mut self,
        now: Timestamp,
        node: Option<&NodeId>,
        wait: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let Some(node) = node.or(self.nodes.any(now)) else {
            return;
        };
        if self.map_asked_at.is_some_and(|at| now.since(at) < wait) {
            return;
        }
        effects.push(Effect::Request {
            node: node.clone(),
            request: Request::Map {
                since: self.map_version,
            },
        });
        self.map_asked_at = Some(now);
    }

    /// A change of the map, requested or pushed. The sender of a pushed change is unknown.
    pub(super) fn map(
        &mut self,
        now: Timestamp,
        from: Option<&NodeRef>,
        update: &MapUpdate,
        effects: &mut Vec<Effect>,
    ) {
        if update.cluster != self.cluster || update.sharding != self.sharding {
            self.stranger(now, from, update.cluster, effects);
            return;
        }
        if update.version <= self.map_version {
            return;
        }
        if !update.is_sound() {
            effects.push(Effect::Malformed);
            return;
        }
        if update.since > self.map_version {
            // The changes before it were lost.
            self.fetch_map(now, from.map(|node| &node.id), MAP_RETRY, effects);
            return;
        }
        self.map_version = update.version;
        for (shard, row) in &update.rows {
            if let Some(owner) = update.owner(row) {
                self.reroute(now, *shard, owner.clone(), row.fence, effects);
                if !self.shard(*shard).has_stated {
                    self.nodes.owe_greeting(&owner.id, update.version);
                }
            }
        }
    }

    /// Ignores a message of another cluster, or of this one with other shards. Its owners
    /// do not know the channels of this cluster.
    fn stranger(
        &mut self,
        now: Timestamp,
        from: Option<&NodeRef>,
        cluster: ClusterUuid,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(node) = from
            && cluster != self.cluster
            && !self.shards.iter().any(|shard| shard.owner == *node)
        {
            self.nodes.hear_stranger(now, node);
        }
        effects.push(Effect::Stranger {
            from: from.map(|node| node.id.clone()),
            cluster,
            log: self.nodes.complains(now),
        });
    }

    pub(super) fn replies(&mut self, now: Timestamp, replies: Replies, effects: &mut Vec<Effect>) {
        let from = &replies.from;
        if replies.to != self.me.incarnation || self.nodes.hear(now, from).is_none() {
            return;
        }
        for reply in replies.replies {
            match reply {
                Reply::Published {
                    shard,
                    sequence,
                    result,
                } => {
                    if let Err(Refusal::NotOwner { owner, fence }) = result {
                        if usize::from(shard.0) < self.shards.len()
                            && self.reroute(now, shard, owner, fence, effects) == Refuser::Behind
                        {
                            self.shard(shard).uplink.hurry(now);
                        }
                    } else {
                        self.published(now, from, shard, sequence, result, effects);
                    }
                }
                Reply::Joined { version, result } => {
                    self.joined(now, from, version, result, effects);
                }
                // From a node that always answers leaves.
                Reply::Left { .. } => {}
                Reply::Map { update, namespaces } => {
                    self.map(now, Some(from), &update, effects);
                    self.take_namespaces(&update, namespaces);
                }
                Reply::Restate { shard, fence } => self.restate(now, shard, fence, effects),
                Reply::Inspected { id, answer } => self.inspected(id, answer, effects),
                Reply::Gone { newer } if newer > self.me.incarnation => {
                    effects.push(Effect::Superseded { newer });
                }
                Reply::Gone { .. } => effects.push(Effect::Malformed),
                Reply::DeclaredGone { through } => {
                    self.begin_life(now, through, effects);
                    // The other replies belong to the earlier incarnation.
                    return;
                }
                Reply::Greeted { map_version } => self.nodes.greeted(&from.id, map_version),
                Reply::Subscribers(subscribers) => self.counted(now, subscribers, effects),
                Reply::Queried { id, result } => self.queried(now, from, id, result, effects),
                Reply::Unrepairable { below, link } => {
                    self.unrepairable(&from.id, link, below, effects);
                }
                Reply::ReadShared { version, next } => {
                    self.read_shared(now, from, (version, next), effects);
                }
            }
        }
        self.learn_version(now, &from.id, replies.map_version, effects);
    }

    /// Namespaces have no version of their own. Those of a node with a current map are
    /// taken.
    fn take_namespaces(&mut self, update: &MapUpdate, namespaces: Namespaces) {
        if update.cluster == self.cluster && update.version >= self.map_version {
            self.namespaces_digest = namespaces.digest();
            self.namespaces = namespaces;
        }
    }
}
