//! The standbys of a worker's shards: what they report, and which the cluster wants.

use std::sync::Arc;

use proto::id::NodeRef;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::Shards;
use crate::budget::Refused;
use crate::cluster::placement::Targets;
use crate::serving::{handoff, pairs};
use crate::shard::effect::{Effect, ToReplicator};
use crate::shard::record::{Changes, Record};
use crate::shard::{Input, Shard};

impl Shards {
    /// The shards whose standbys differ from the targets, with the wanted standbys.
    /// Shards without any standby come first.
    pub fn wanted_standbys<'a>(
        &'a self,
        targets: &'a Targets,
    ) -> impl Iterator<Item = (ShardId, Vec<NodeRef>)> + 'a {
        let differing = self.served.iter().filter_map(|(id, shard)| {
            let target = targets.get(id)?;
            let known = shard.replication().standbys();
            let is_wanted = |node: &NodeRef| target.standbys().any(|wanted| wanted == node);
            let are_wanted = known.filter(|(node, _)| is_wanted(node)).count();
            let are_all = are_wanted == shard.replication().standbys().count();
            let is_settled = are_all && are_wanted == target.standbys().count();
            (!is_settled).then_some((*id, shard, target))
        });
        let (bare, rest): (Vec<_>, Vec<_>) =
            differing.partition(|(_, shard, _)| !shard.replication().is_replicated());
        let all = bare.into_iter().chain(rest);
        all.map(|(id, _, target)| (id, target.standbys().cloned().collect()))
    }

    /// Tells a shard what the cluster has agreed about its standbys.
    pub(super) fn set_standbys(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        let agreed = Arc::clone(&self.agreed);
        let fence = self.fence(id);
        if let Some(replicas) = agreed.replicas(id)
            && agreed.fence_of(id, &self.me) == fence
        {
            let row = replicas.row.clone();
            self.one(now, id, Input::Agreed(row), effects);
        }
    }

    /// Applies news from a standby.
    pub(super) fn pair(&mut self, now: Timestamp, news: pairs::Effect, effects: &mut Vec<Effect>) {
        match news {
            pairs::Effect::Confirmed(from, confirmed) => {
                let pairs::Confirmation {
                    shard,
                    fence,
                    fill,
                    number,
                } = confirmed;
                if self.fence(shard) == Some(fence) {
                    self.dismiss_if_unknown(&from, confirmed, effects);
                    let input = Input::Confirmed { from, fill, number };
                    self.one(now, shard, input, effects);
                } else if let Some(handoff) = self.handoffs.get_mut(shard)
                    && handoff.fence() == fence
                {
                    let input = handoff::Input::Confirmed { from, fill, number };
                    handoff.handle(now, input, effects);
                }
            }
            pairs::Effect::Synced(from, report) => {
                if self.fence(report.shard) == Some(report.fence) {
                    self.one(
                        now,
                        report.shard,
                        Input::StandbySynced(from, report),
                        effects,
                    );
                }
            }
            pairs::Effect::Lost(from, shard, fence) => {
                if self.fence(shard) == Some(fence) {
                    self.one(now, shard, Input::Lost(from), effects);
                }
            }
            pairs::Effect::Refused(from, shard, fence) => {
                if self.fence(shard).is_some_and(|own| own < fence) {
                    self.stop(now, shard, effects);
                }
                if let Some(handoff) = self.handoffs.get_mut(shard)
                    && handoff.fence() < fence
                {
                    handoff.handle(now, handoff::Input::Refused(from), effects);
                }
            }
            pairs::Effect::Reopened(node) => {
                self.all(now, || Input::Reopened(node.clone()), effects);
                self.handoffs
                    .all(now, || handoff::Input::Reopened(node.clone()), effects);
            }
            pairs::Effect::RefusedApps(node, refused) => {
                self.refuse(now, Some(node), refused, effects)
            }
            pairs::Effect::Ended(node) => {
                self.refuse(now, Some(node.clone()), Refused::None, effects);
                self.all(now, || Input::Lost(node.clone()), effects);
            }
            pairs::Effect::Send(_) => {}
        }
    }

    /// Tells a node to drop its replica if it is no standby any more. The node cannot decide that,
    /// because the owner may be about to propose it as in sync.
    fn dismiss_if_unknown(
        &self,
        node: &NodeRef,
        confirmed: pairs::Confirmation,
        effects: &mut Vec<Effect>,
    ) {
        let pairs::Confirmation {
            shard, fence, fill, ..
        } = confirmed;
        let is_known = |served: &Shard| served.replication().has_recruited(node, fill);
        if self.agreed.format.is_one()
            || self.shard(shard).is_none_or(is_known)
            || self.agreed.stands_by(shard, node)
        {
            return;
        }
        let records = vec![Arc::new(Record::Dismiss)];
        let part = Changes {
            shard,
            fence,
            fill,
            first: 0,
            records,
        };
        effects.push(Effect::Replicator(ToReplicator::Replicate {
            to: node.clone(),
            part,
        }));
    }
}
