//! Replies, beats and maps of nodes. Each is checked against the fences here, before a part of
//! the edge receives it, and each may reveal a new owner.

use std::time::Duration;

use proto::error::ErrorCode;
use proto::id::{ClusterUuid, Incarnation, NodeRef};
use proto::message::{
    JoinResult, MissedPublications, NodeBeat, PublishResult, Published, QueryAnswer, Refusal,
    Replies, Reply, Request, RevocationChanges, Since, Subscribers,
};
use proto::shard::{Fence, MapUpdate, ShardId};
use proto::time::Timestamp;

use super::allowances::RequestId;
use super::continuity::{self, ClusterChange};
use super::following::Following;
use super::passes::Kind;
use super::{Edge, Effect};
use crate::attachment::Attachment;
use crate::branches;
use crate::uplink::{Settled, Ticket};

/// After how long a node is asked again that does not know yet that it owns a shard.
const SOON: Duration = Duration::from_millis(100);

/// What a node knows that names the owner of a shard, compared with this gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Knowledge {
    /// A later owner.
    Newer,
    Same,
    /// An earlier owner. The node may be the present one and not know it yet.
    Older,
}

impl Edge {
    pub(super) fn replies(&mut self, now: Timestamp, replies: Replies, effects: &mut Vec<Effect>) {
        let from = &replies.from;
        if self.continuity.confirms(now, &replies) {
            return effects.push(Effect::ClusterReplaced(ClusterChange::Restored));
        }
        if replies.to != self.me.incarnation || self.nodes.hear(now, from).is_none() {
            return;
        }
        for reply in replies.replies {
            match reply {
                Reply::Published {
                    shard,
                    sequence,
                    result,
                } => self.published(now, from, shard, sequence, result, effects),
                Reply::Joined { version, result } => {
                    self.joined(now, from, version, result, effects)
                }
                // This gateway asks for no answers to leaves.
                Reply::Left { .. } => {}
                Reply::Map { update, namespaces } => {
                    self.map(now, Some(from), &update, effects);
                    if update.cluster == self.cluster.uuid {
                        self.cluster.tables.receive(from, namespaces);
                    }
                }
                Reply::Restate { shard, fence } => self.restate(now, shard, fence, effects),
                Reply::Inspected { id, answer } => {
                    effects.extend(self.inspections.answered(Ticket(id), answer))
                }
                Reply::Gone { newer } if newer > self.me.incarnation => {
                    effects.push(Effect::Superseded { newer })
                }
                Reply::Gone { .. } => effects.push(Effect::Malformed),
                // The other replies belong to the earlier incarnation.
                Reply::DeclaredGone { through } => return self.begin_life(now, through, effects),
                Reply::Greeted { map_version } => self.nodes.greeted(&from.id, map_version),
                Reply::Subscribers(Subscribers {
                    fence, key, count, ..
                }) => {
                    if fence >= self.owners.of(&key).floor {
                        self.following(now, effects)
                            .update(key, |attachment, steps| attachment.counted(count, steps));
                    }
                }
                Reply::Attendance(sums) => self.attendance(now, &sums, effects),
                Reply::Queried { id, result } => self.queried(now, from, id, result, effects),
                Reply::Revocations(changes) => self.revocation_changes(now, from, changes, effects),
                Reply::Renewed(renewed) => self.copying.renewed(now, &renewed),
                Reply::Unrepairable { below, link } => {
                    self.unrepairable(now, &from.id, link, below, effects)
                }
                Reply::ReadShared { version, next } => {
                    self.read_shared(now, from, version, next, effects)
                }
            }
        }
        self.cluster
            .compare_map(now, &from.id, replies.map_version, effects);
    }

    pub(super) fn node_beat(&mut self, now: Timestamp, beat: &NodeBeat, effects: &mut Vec<Effect>) {
        if beat.cluster != self.cluster.uuid {
            if self.continuity.other_beat(now, beat) {
                effects.push(Effect::ClusterReplaced(ClusterChange::Founded));
            }
            return self.stranger(now, Some(&beat.from), beat.cluster, effects);
        }
        if self.continuity.beat(now, beat) {
            let (node, request) = (beat.from.id.clone(), Request::Map { since: 0 });
            effects.push(Effect::Request { node, request });
        }
        if !self.nodes.hear_beat(now, &beat.from) {
            return;
        }
        self.nodes.sign(now, &beat.from.id, effects);
        self.cluster.beat(now, beat, effects);
        if !self.cluster.format.is_one() {
            for ((key, worker), deferred) in std::mem::take(&mut self.deferred) {
                let mut following = self.following(now, effects);
                following.follow(worker, deferred.follow, key.clone(), deferred.cursor);
                if let Some(count) = deferred.count {
                    following.set_count(worker, key, count);
                }
            }
        }
    }

    /// A change of the map, requested or pushed. The sender of a pushed change is unknown.
    pub(super) fn map(
        &mut self,
        now: Timestamp,
        from: Option<&NodeRef>,
        update: &MapUpdate,
        effects: &mut Vec<Effect>,
    ) {
        if update.cluster != self.cluster.uuid || update.sharding != self.owners.sharding() {
            return self.stranger(now, from, update.cluster, effects);
        }
        if update.since == 0 && update.is_sound() && continuity::contradicts(update, &self.owners) {
            return effects.push(Effect::ClusterReplaced(ClusterChange::Restored));
        }
        if update.version <= self.cluster.map_version() {
            return;
        }
        if !update.is_sound() {
            return effects.push(Effect::Malformed);
        }
        if update.since > self.cluster.map_version() {
            // The changes before it were lost. If no node can be asked now, the next beat asks.
            if let Some(node) = from.map(|node| &node.id).or(self.nodes.any(now)) {
                self.cluster.compare_map(now, node, update.version, effects);
            }
            return;
        }
        self.cluster.set_map_version(update.version);
        for (shard, row) in &update.rows {
            if let Some(owner) = update.owner(row) {
                self.reroute(now, *shard, owner, row.fence, effects);
                if !self.uplinks.members(*shard).has_stated() {
                    self.nodes.owe_greeting(&owner.id, update.version);
                }
            }
        }
    }

    /// Sends everything unanswered to the new owner of a shard, and begins to join all channels there.
    pub(super) fn change_owner(
        &mut self,
        now: Timestamp,
        shard: ShardId,
        effects: &mut Vec<Effect>,
    ) {
        self.uplinks.change_owner(now, &self.owners[shard], effects);
        self.probing.change_owner();
        self.copying.ask(now, &self.owners[shard], effects);
        self.following(now, effects).begin_pass(shard, Kind::Rejoin);
        self.has_new_owner = true;
    }

    /// A node has named the owner of a shard.
    fn reroute(
        &mut self,
        now: Timestamp,
        shard: ShardId,
        owner: &NodeRef,
        fence: Fence,
        effects: &mut Vec<Effect>,
    ) -> Knowledge {
        if self.owners.learn(shard, owner, fence) {
            self.change_owner(now, shard, effects);
            return Knowledge::Newer;
        }
        let route = &self.owners[shard];
        if (fence, owner) != (route.fence, &route.owner) && self.continuity.refused(now) {
            effects.push(route.request(Request::Map { since: 0 }));
        }
        if fence < route.fence {
            Knowledge::Older
        } else {
            Knowledge::Same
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
        effects.push(Effect::Stranger {
            from: from.map(|node| node.id.clone()),
            cluster,
            log: self.nodes.complains(now),
        });
    }

    fn published(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        shard: ShardId,
        sequence: u64,
        result: PublishResult,
        effects: &mut Vec<Effect>,
    ) {
        let Some(route) = self.owners.get(shard) else {
            return;
        };
        let fence = match result {
            Err(Refusal::NotOwner { ref owner, fence }) => {
                if self.reroute(now, shard, owner, fence, effects) == Knowledge::Older {
                    self.uplinks.hurry(now, &self.owners[shard]);
                }
                return;
            }
            Ok(Published::Accepted { fence, .. }) if fence < route.floor => return,
            Ok(Published::Accepted { fence, .. }) => Some(fence),
            // The reply has no fence, and may be a late one of an earlier owner.
            _ if *from != route.owner => return,
            Err(Refusal::OutOfSequence { expected }) => {
                return self.uplinks.fill_hole(now, route, expected, effects);
            }
            _ => None,
        };
        let is_skipped = result == Ok(Published::Skipped);
        let settled = self.uplinks.change(now, route, effects, |uplink, _| {
            uplink.answered(sequence, result)
        });
        if fence.is_some_and(|fence| self.owners.hear(shard, from, fence)) {
            self.change_owner(now, shard, effects);
        }
        match settled {
            Some(Settled::Publish(answer)) => self.probing.answer(now, answer, is_skipped, effects),
            Some(Settled::Entered(key, connection, result)) => {
                self.entered(now, (key, connection), result, effects)
            }
            Some(Settled::Nothing) | None => {}
        }
    }

    fn joined(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        version: u64,
        result: JoinResult,
        effects: &mut Vec<Effect>,
    ) {
        self.allowances.release(RequestId::Join(version));
        let Some(channel) = self.joins.channel(version).cloned() else {
            return;
        };
        match result {
            Ok(joined) if joined.fence < self.owners[channel.shard].floor => {}
            Ok(joined) => {
                let attachment = self.channels.get(channel.shard, &channel.key);
                let since = attachment.map_or(Since::Now, Attachment::asked_since);
                let is_current = attachment.and_then(Attachment::asked) == Some(version);
                if attachment.is_some_and(Attachment::has_cursors)
                    && !self.cluster.knows_table(now, from, effects)
                {
                    let Following {
                        mut context, joins, ..
                    } = self.following(now, effects);
                    return joins.repeat_after(&mut context, version, SOON);
                }
                if let MissedPublications::Publications(publications) = &joined.missed
                    && is_current
                    && !branches::is_in_order(since, publications)
                {
                    return effects.push(Effect::Malformed);
                }
                self.joins.end(version);
                if self.owners.hear(channel.shard, from, joined.fence) {
                    self.change_owner(now, channel.shard, effects);
                }
                self.following(now, effects)
                    .joined(&channel, version, joined);
            }
            Err(Refusal::NotOwner { owner, fence }) => {
                if self.reroute(now, channel.shard, &owner, fence, effects) == Knowledge::Older {
                    let Following {
                        mut context, joins, ..
                    } = self.following(now, effects);
                    joins.repeat_after(&mut context, version, SOON);
                }
            }
            Err(Refusal::TooLarge { bytes }) => self
                .following(now, effects)
                .defer_join(&channel, version, bytes),
            Err(_) => self.following(now, effects).refuse_join(&channel, version),
        }
    }

    fn queried(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        id: u64,
        result: Result<QueryAnswer, Refusal>,
        effects: &mut Vec<Effect>,
    ) {
        self.allowances.release(RequestId::Query(id));
        let Some(shard) = self.queries.shard(id) else {
            return;
        };
        match result {
            Ok(QueryAnswer::History(_)) if !self.cluster.knows_table(now, from, effects) => {
                let Following {
                    mut context,
                    queries,
                    ..
                } = self.following(now, effects);
                queries.repeat_after(&mut context, id, SOON);
            }
            Ok(answer) if answer.fence() >= self.owners[shard].floor => {
                let (id, subject) = self.queries.end(id).expect("the query is unanswered");
                if self.owners.hear(shard, from, answer.fence()) {
                    self.change_owner(now, shard, effects);
                }
                self.following(now, effects).queried(id, subject, answer);
            }
            Err(Refusal::NotOwner { owner, fence }) => {
                let knowledge = self.reroute(now, shard, &owner, fence, effects);
                let Following {
                    mut context,
                    queries,
                    channels,
                    ..
                } = self.following(now, effects);
                match knowledge {
                    Knowledge::Newer => queries.send(&mut context, channels, id),
                    Knowledge::Same | Knowledge::Older => {
                        queries.repeat_after(&mut context, id, SOON)
                    }
                }
            }
            Err(Refusal::Overloaded) if *from == self.owners[shard].owner => {
                effects.extend(self.queries.refuse(id, ErrorCode::Overloaded));
            }
            Err(Refusal::TooLarge { bytes }) => {
                self.following(now, effects).defer_query(shard, id, bytes)
            }
            Err(Refusal::DiskFull) => effects.extend(self.queries.refuse(id, ErrorCode::DiskFull)),
            // The timer repeats the query.
            Ok(_) | Err(_) => {}
        }
    }

    /// The leases of an earlier owner stay valid until they end, but it grants no more.
    fn revocation_changes(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        changes: RevocationChanges,
        effects: &mut Vec<Effect>,
    ) {
        let (shard, fence) = (changes.shard, changes.fence);
        if self
            .owners
            .get(shard)
            .is_none_or(|route| fence < route.fence)
        {
            return;
        }
        if self.owners.hear(shard, from, fence) {
            self.change_owner(now, shard, effects);
        }
        self.copying.receive(now, &self.owners, changes, effects);
    }

    /// The owner asks for the members and the interest in a shard.
    fn restate(&mut self, now: Timestamp, shard: ShardId, fence: Fence, effects: &mut Vec<Effect>) {
        let Some(route) = self.owners.get(shard) else {
            return effects.push(Effect::Malformed);
        };
        if route.fence == fence
            && self
                .passes
                .kind(shard)
                .is_none_or(|kind| kind == Kind::Refresh)
        {
            self.uplinks
                .change(now, route, effects, |_, members| members.restate());
            self.following(now, effects)
                .begin_pass(shard, Kind::Restatement);
        }
    }

    /// The cluster has declared all incarnations of this gateway up to this one dead.
    ///
    /// Its earlier requests no longer count, and the nodes have dropped its interest. So it
    /// takes a higher incarnation, answers unfinished publishes with an unknown outcome, and
    /// joins every followed channel from its current position. Clients notice nothing, as long
    /// as the history reaches back that far.
    fn begin_life(&mut self, now: Timestamp, through: Incarnation, effects: &mut Vec<Effect>) {
        if through < self.me.incarnation {
            return;
        }
        let Some(incarnation) = through.0.checked_add(1).map(Incarnation) else {
            return effects.push(Effect::Malformed);
        };
        self.me.incarnation = incarnation;
        effects.push(Effect::Reborn { incarnation });
        self.nodes.begin_links();
        self.nodes.owe_greetings(self.cluster.map_version());
        self.cluster.forget_request();
        self.beats.begin_life(now);
        for answer in self.uplinks.begin_life(now, &self.owners, effects) {
            self.probing.answer(now, answer, false, effects);
        }
        for shard in (0..self.shards()).map(ShardId) {
            if self.channels.digest(shard).count > 0 {
                self.following(now, effects)
                    .begin_pass(shard, Kind::Restatement);
            }
        }
        effects.extend(self.inspections.requests());
    }
}
