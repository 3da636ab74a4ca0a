//! What a worker learns about gateways, and passes on to its shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::id::{GatewayId, GatewayRef};
use proto::message::{NoMembersExcept, Reply};
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::Shards;
use crate::cluster::gone::Gone;
use crate::shard::Input;
use crate::shard::effect::{Effect, ToEgress, ToWorker};

/// A gateway that has never had a member since it started, except in some shards. It
/// holds for owners that the gateway's map names. A member that joins later is stated
/// to its owner.
#[derive(Debug)]
pub struct GatewaysWithoutMembers {
    /// The gateway.
    pub gateway: GatewayRef,
    /// The version of the gateway's map.
    pub map_version: u64,
    /// The shards in which the gateway may have members.
    pub except: Vec<ShardId>,
}

impl GatewaysWithoutMembers {
    /// Takes such a message. Returns the answer, too.
    pub fn from_message(
        from: &GatewayRef,
        map_version: u64,
        message: &NoMembersExcept,
    ) -> (Arc<Self>, ToEgress) {
        let without_members = Arc::new(Self {
            gateway: from.clone(),
            map_version,
            except: message.except.clone(),
        });
        let to = from.clone();
        let reply = Reply::Greeted { map_version };
        (without_members, ToEgress::Reply { to, reply })
    }

    fn covers(&self, shard: ShardId, fence: Fence) -> bool {
        fence.0 <= self.map_version && !self.except.contains(&shard)
    }
}

/// The latest [`GatewaysWithoutMembers`] of each gateway, for shards that start here later.
#[derive(Debug, Default)]
pub(super) struct MemberReports(BTreeMap<GatewayId, Arc<GatewaysWithoutMembers>>);

impl MemberReports {
    /// Keeps a report, unless a later one of its gateway is known.
    fn insert(&mut self, report: Arc<GatewaysWithoutMembers>) {
        let order =
            |report: &GatewaysWithoutMembers| (report.gateway.incarnation, report.map_version);
        let known = self.0.get(&report.gateway.id);
        if known.is_none_or(|known| order(known) <= order(&report)) {
            self.0.insert(report.gateway.id.clone(), report);
        }
    }

    /// The gateways that have no members in a shard under this fence.
    pub(super) fn without_members_in(&self, shard: ShardId, fence: Fence) -> Vec<GatewayRef> {
        let reports = self.0.values().filter(|report| report.covers(shard, fence));
        reports.map(|report| report.gateway.clone()).collect()
    }
}

impl Shards {
    /// A gateway has reported in which shards it has no members.
    pub(super) fn set_without_members(
        &mut self,
        now: Timestamp,
        report: Arc<GatewaysWithoutMembers>,
        effects: &mut Vec<Effect>,
    ) {
        if self.agreed.gone.contains(&report.gateway) {
            return;
        }
        let covered = self
            .served()
            .filter(|(id, shard)| report.covers(*id, shard.fence()));
        let covered: Vec<ShardId> = covered.map(|(id, _)| id).collect();
        for id in covered {
            self.one(
                now,
                id,
                Input::WithoutMembers(report.gateway.clone()),
                effects,
            );
        }
        self.member_reports.insert(report);
    }

    /// Replaces the earlier incarnations of a gateway.
    pub(super) fn replace_gateway(
        &mut self,
        now: Timestamp,
        gateway: &GatewayRef,
        effects: &mut Vec<Effect>,
    ) {
        self.backlog.drop_earlier_than(gateway);
        self.all(now, || Input::Met(gateway.clone()), effects);
    }

    /// Removes a gateway that has been silent for too long.
    pub(super) fn forget_gateway(
        &mut self,
        now: Timestamp,
        gateway: GatewayRef,
        effects: &mut Vec<Effect>,
    ) {
        self.member_reports.0.remove(&gateway.id);
        self.all(now, || Input::Forget(gateway.clone()), effects);
        effects.push(Effect::Worker(ToWorker::Forget(gateway.clone())));
        // After everything that this worker has sent to the gateway.
        effects.push(Effect::Egress(ToEgress::Forget(gateway)));
    }

    /// Removes the gateways that were declared dead since the list was `before`.
    pub(super) fn remove_dead_gateways(
        &mut self,
        now: Timestamp,
        before: &Arc<Gone>,
        effects: &mut Vec<Effect>,
    ) {
        let gone = Arc::clone(&self.agreed.gone);
        if !Arc::ptr_eq(&gone, before) {
            let reports = &mut self.member_reports.0;
            reports.retain(|_, report| !gone.contains(&report.gateway));
            self.all(now, || Input::Gone(Arc::clone(&gone)), effects);
        }
    }
}
