//! Starts and stops the shards of a worker.
//!
//! A shard without earlier state starts when the map names this node. A shard with state starts
//! when its [`Succession`] arrives, which may be before or after the map.

use std::sync::Arc;

use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::Shards;
use crate::cluster::agreed::Agreed;
use crate::serving::checkpoint::ShardCheckpoint;
use crate::serving::handoff::Handoff;
use crate::serving::replicas::Succession;
use crate::shard::effect::{Effect, ToEgress, ToWorker};
use crate::shard::{Input, LostRosters, Shard, Tenure};

impl Shards {
    /// Applies a new agreed state.
    pub(super) fn follow(
        &mut self,
        now: Timestamp,
        agreed: Arc<Agreed>,
        effects: &mut Vec<Effect>,
    ) {
        let before = std::mem::replace(&mut self.agreed, agreed);
        if before.format != self.agreed.format {
            for shard in self.served.values_mut() {
                shard.write_in(self.agreed.format);
            }
        }
        if before.are_logs_ignored() != self.agreed.are_logs_ignored() {
            let are_ignored = self.agreed.are_logs_ignored();
            self.all(now, || Input::LogsIgnored(are_ignored), effects);
        }
        if self.has_disk && self.agreed.has_revocations == Some(true) {
            self.use_disk(now, effects);
        }
        self.remove_dead_gateways(now, &before.gone, effects);
        // Before anything starts: a shard that returns under a later fence must not keep its old
        // state.
        for id in self.superseded() {
            self.stop(now, id, effects);
        }
        self.handoffs.follow(now, &self.agreed.map, effects);
        self.start_assigned(now, effects);
        debug_assert!(
            self.superseded().is_empty(),
            "a shard is served although the map names a later owner"
        );
        self.retry_backlog(now, effects);
    }

    /// The served shards whose tenure the map has ended. A shard whose fence is higher than the
    /// map's stays, because the map is older.
    fn superseded(&self) -> Vec<ShardId> {
        let is_over = |(id, shard): &(ShardId, &Shard)| match self.agreed.map.owner(*id) {
            Some((owner, fence)) if *owner == self.me => shard.fence() < fence,
            Some((_, fence)) => shard.fence() <= fence,
            None => true,
        };
        self.served().filter(is_over).map(|(id, _)| id).collect()
    }

    /// Starts the shards that the map gives to this node without state, and passes the agreed
    /// standbys to all its shards.
    fn start_assigned(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        for id in self.part.shards(self.agreed.map.rows.len()) {
            let Some(fence) = self.agreed.fence_of(id, &self.me) else {
                continue;
            };
            let awaits_state = self.agreed.replicas(id).is_some_and(|row| row.promoted);
            // A refusal can stop a shard before the map says so. Starting it again under that fence
            // would give it an empty state beside its next owner.
            let has_stopped = self.stopped.get(&id) >= Some(&fence);
            if !self.served.contains_key(&id) && !awaits_state && !has_stopped {
                let tenure = Tenure {
                    shard: id,
                    fence,
                    owner: self.me.clone(),
                    cluster: self.agreed.map.cluster,
                };
                let mut shard = Shard::new(tenure, Arc::clone(&self.namespaces));
                shard.set_lost_rosters(self.lost_rosters(id, true));
                self.insert(id, shard);
                self.begin_log(now, id, false, effects);
                self.configure(now, id, effects);
                effects.push(Effect::Worker(ToWorker::Started(id)));
                self.report_empty(effects);
            }
            self.set_standbys(now, id, effects);
        }
    }

    /// Starts a shard with the state of its previous owner, unless a later owner is known.
    pub(super) fn begin(
        &mut self,
        now: Timestamp,
        succession: Succession,
        effects: &mut Vec<Effect>,
    ) {
        let Succession {
            tenure,
            shard,
            is_released,
            is_on_disk,
            is_partial,
            ..
        } = succession;
        let (id, fence) = (tenure.shard, tenure.fence);
        let is_over = self.agreed.map.owner(id).is_some_and(|(owner, agreed)| {
            agreed > fence || (agreed == fence && *owner != self.me)
        });
        // The replicator and this worker learn the map separately, so a succession can be outdated.
        if is_over || self.fence(id) >= Some(fence) {
            return;
        }
        let mut shard = shard.unwrap_or_else(|| {
            self.report_empty(effects);
            let mut shard = Shard::new(tenure.clone(), Arc::clone(&self.namespaces));
            shard.succeed(tenure, None);
            shard
        });
        shard.set_released(is_released);
        shard.set_lost_rosters(self.lost_rosters(id, is_partial));
        if shard.has_revocations() {
            self.keep_revocations(now, effects);
        }
        if self.insert(id, shard).is_none() {
            effects.push(Effect::Worker(ToWorker::Started(id)));
        }
        self.begin_log(now, id, is_on_disk, effects);
        // The state may contain gateways that were declared dead since.
        let gone = Arc::clone(&self.agreed.gone);
        self.one(now, id, Input::Gone(gone), effects);
        self.configure(now, id, effects);
        self.set_standbys(now, id, effects);
        for request in self.backlog.take(id) {
            self.request(now, id, request, effects);
        }
    }

    fn lost_rosters(&self, id: ShardId, is_partial: bool) -> LostRosters {
        match self.agreed.replicas(id) {
            None => LostRosters::None,
            Some(_) if is_partial => LostRosters::Any,
            Some(_) => LostRosters::Unreplicated,
        }
    }

    fn report_empty(&self, effects: &mut Vec<Effect>) {
        if self.agreed.has_revocations == Some(true) {
            effects.push(Effect::Worker(ToWorker::RevocationsUnknown));
        }
    }

    /// Serves a shard. Returns the fence under which it was served until now.
    fn insert(&mut self, id: ShardId, mut shard: Shard) -> Option<Fence> {
        assert!(
            self.part.contains(id),
            "shard {id} belongs to another worker"
        );
        shard.write_in(self.agreed.format);
        let fence = shard.fence();
        let earlier = self
            .served
            .insert(id, Box::new(shard))
            .map(|earlier| earlier.fence());
        assert!(
            earlier < Some(fence),
            "the fence of shard {id} goes from {earlier:?} to {fence:?}"
        );
        earlier
    }

    /// Gives a shard that has just started the settings of the worker, and what is known about
    /// gateways.
    fn configure(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        let Some(shard) = self.served.get_mut(&id) else {
            return;
        };
        shard.share_from(self.followers_min);
        shard.mint_from(self.epoch_seed);
        shard.answer_within(self.payload_limit);
        let logs = Input::LogsIgnored(self.agreed.are_logs_ignored());
        shard.handle(now, logs, &mut self.decisions);
        let refusals = Input::Refusals(Arc::clone(&self.refusals));
        shard.handle(now, refusals, &mut self.decisions);
        shard.listen(now, Arc::clone(&self.live_gateways));
        let endpoints = Input::Endpoints(Arc::clone(&self.endpoints));
        shard.handle(now, endpoints, &mut self.decisions);
        if !self.decisions.is_empty() {
            shard.gate(now, &self.leases, &mut self.decisions, effects);
        }
        self.unsettled.update(id, shard);
        for gateway in self.member_reports.without_members_in(id, shard.fence()) {
            self.one(now, id, Input::WithoutMembers(gateway), effects);
        }
    }

    /// Stops serving a shard, and begins to hand it over.
    pub(super) fn stop(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        let Some(shard) = self.served.remove(&id) else {
            return;
        };
        let fence = shard.fence();
        self.stopped.insert(id, fence);
        report_stop(id, effects);
        self.end_log(id, fence, effects);
        let (replication, unreplicated) = shard.stop(now);
        if let Some(handoff) =
            Handoff::stop(now, id, fence, replication, unreplicated, &self.namespaces)
        {
            self.handoffs.insert(handoff);
        }
    }

    /// Stops serving, and returns the state of all shards. Later requests and held
    /// decisions are not answered. Gateways repeat these requests, and the changes
    /// that they have already made are in the state.
    pub fn rest(&mut self, now: Timestamp, effects: &mut Vec<Effect>) -> Vec<ShardCheckpoint> {
        self.rests = true;
        let served = std::mem::take(&mut self.served).into_iter();
        let kept = served.map(|(id, shard)| {
            report_stop(id, effects);
            ShardCheckpoint {
                shard: id,
                fence: shard.fence(),
                waits: false,
                records: shard.checkpoint(now),
            }
        });
        kept.collect()
    }
}

fn report_stop(id: ShardId, effects: &mut Vec<Effect>) {
    effects.push(Effect::Worker(ToWorker::Stopped(id)));
    effects.push(Effect::Egress(ToEgress::Stopped(id)));
}
