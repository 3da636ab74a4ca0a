//! Which gateways follow which channels: joins, leaves, restatements, and new
//! incarnations of gateways.

use proto::channel::ChannelKey;
use proto::id::{GatewayId, GatewayRef, Incarnation};
use proto::message::{InterestDigest, Join, Joined, Leave, Refusal, Reply, RestateEnd, Since};
use proto::time::Timestamp;

use super::effect::{Count, Decision};
use super::interest::Change;
use super::interest_check::Verdict;
use super::{Channel, Gateway, OpenChannel, SILENT_MAX, Shard, Tenure};
use crate::cluster::gone::Gone;

impl Shard {
    /// Checks the incarnation of a gateway. A higher one replaces the known one at
    /// once. A lower one is refused with the known one.
    pub(super) fn meet(&mut self, now: Timestamp, from: &GatewayRef) -> Result<(), Incarnation> {
        if !self.gateways.contains_key(&from.id) {
            self.part_with_others(now, from);
        }
        let known = self
            .gateways
            .entry(from.id.clone())
            .or_insert_with(|| Gateway::new(from.clone()));
        if from.incarnation < known.me.incarnation {
            return Err(known.me.incarnation);
        }
        if from.incarnation > known.me.incarnation {
            *known = Gateway::new(from.clone());
            self.part_with_others(now, from);
            self.drop_interest(now, &from.id, |incarnation, _| {
                incarnation < from.incarnation
            });
        }
        Ok(())
    }

    /// A gateway has a new incarnation. Gateways that never sent a request to this
    /// shard are not recorded.
    pub(super) fn met(&mut self, now: Timestamp, gateway: &GatewayRef) {
        if self.gateways.contains_key(&gateway.id) {
            // An older incarnation is refused when it sends a request.
            let _ = self.meet(now, gateway);
        }
    }

    /// Removes one incarnation of a gateway.
    pub(super) fn forget(
        &mut self,
        now: Timestamp,
        gateway: &GatewayRef,
        decisions: &mut Vec<Decision>,
    ) {
        let known = self.gateways.get(&gateway.id);
        if known.is_some_and(|known| known.me == *gateway) {
            let known = self.gateways.remove(&gateway.id);
            if let Some(mut table) = known.and_then(|known| known.publishes) {
                table.forget_results();
                if self.silent.len() >= SILENT_MAX {
                    self.silent.pop_front();
                }
                self.silent.push_back((gateway.clone(), table));
            }
            self.drop_interest(now, &gateway.id, |_, _| true);
        }
        self.remove_members(now, |of, _| of == gateway, decisions);
    }

    /// Removes gateways that the cluster has declared dead, with their publish tables:
    /// nodes ignore dead gateways, so none of their requests can be repeated.
    pub(super) fn lose(&mut self, now: Timestamp, gone: &Gone) {
        self.silent.retain(|(gateway, _)| !gone.contains(gateway));
        let lost = self
            .gateways
            .extract_if(|_, known| gone.contains(&known.me));
        let lost: Vec<GatewayId> = lost.map(|(id, _)| id).collect();
        for id in lost {
            self.drop_interest(now, &id, |_, _| true);
        }
        self.part_with_gone(now, gone);
    }

    /// Compares the channels that a gateway reports with the known ones.
    pub(super) fn beat(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        digest: InterestDigest,
        decisions: &mut Vec<Decision>,
    ) {
        // A gateway that follows nothing here is not recorded.
        let nothing = digest == InterestDigest::default();
        if nothing && !self.gateways.contains_key(&from.id) {
            return;
        }
        if self.meet(now, from).is_ok() {
            let verdict = self.gateway(from).check.beat(digest);
            self.conclude(from, verdict, decisions);
        }
    }

    fn conclude(&self, gateway: &GatewayRef, verdict: Verdict, decisions: &mut Vec<Decision>) {
        let Tenure { shard, fence, .. } = self.tenure;
        match verdict {
            Verdict::Nothing => {}
            Verdict::Healed => decisions.push(Decision::Count(Count::InterestHealed)),
            Verdict::Restate => decisions.push(Decision::Reply {
                to: gateway.clone(),
                reply: Reply::Restate { shard, fence },
            }),
        }
    }

    /// A gateway has stated all channels that it follows, under the version
    /// `end.since` or a higher one. Channels with a lower version are removed.
    pub(super) fn restated(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        end: RestateEnd,
        decisions: &mut Vec<Decision>,
    ) {
        if self.check_fence(end.fence).is_err() {
            return;
        }
        let ended = self.drop_interest(now, &from.id, |_, version| version < end.since);
        let gateway = self.gateway(from);
        gateway.restated = gateway.restated.max(end.since);
        for key in ended {
            let verdict = self.gateway(from).check.remove(&key);
            self.conclude(from, verdict, decisions);
        }
    }

    /// Removes a gateway's interest by incarnation and version. Returns the channels
    /// whose publications it received until now.
    fn drop_interest(
        &mut self,
        now: Timestamp,
        gateway: &GatewayId,
        is_selected: impl Fn(Incarnation, u64) -> bool,
    ) -> Vec<ChannelKey> {
        let mut ended = Vec::new();
        let mut unwanted = Vec::new();
        for (key, channel) in &mut self.channels {
            let forget = |channel: &mut Channel| channel.interest.forget(gateway, &is_selected);
            if channel.change(key, &mut self.usage, forget) == Change::Ended {
                ended.push(key.clone());
            }

            if channel.is_idle() {
                unwanted.push(key.clone());
            }
        }
        // The order in which a `HashMap` returns its keys must not decide what happens first.
        ended.sort_unstable();
        unwanted.sort_unstable();
        self.interest -= ended.len();
        for key in &ended {
            self.uncount(now, key, gateway);
            self.doubt(now, key);
            self.demand(key);
        }
        for key in unwanted {
            self.set_check(now, &key);
        }
        ended
    }

    /// `None`: a newer join or leave of this gateway has arrived before, and only that
    /// one is answered.
    pub(super) fn join(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        join: Join,
        decisions: &mut Vec<Decision>,
    ) -> Option<Result<Joined, Refusal>> {
        if let Err(refusal) = self.check_fence(join.fence) {
            return Some(Err(refusal));
        }
        // A gateway that has delivered something has clients that are subscribed already.
        let is_new =
            !matches!(join.since, Since::Delivered(_)) && !self.channels.contains_key(&join.key);
        if is_new && let Err(refusal) = self.check_room(&join.key.app, decisions) {
            return Some(Err(refusal));
        }
        let fence = self.tenure.fence;
        // A join implies at least one subscriber.
        let count = join.count.max(1);
        let change = self.set_interest(now, from, &join.key, count, join.version, decisions);
        if matches!(change, Ok(Change::Began)) {
            self.demand_since(&join.key, join.since);
        }
        match change {
            Ok(Change::Stale) => return None,
            Ok(_) if join.is_counted => {
                self.count_for(now, &join.key, &from.id);
                self.send_counts(now, decisions);
            }
            Ok(_) => {}
            Err(refusal) => return Some(Err(refusal)),
        }
        let channel = self.channels.get(&join.key)?;
        let (position, missed) = channel.since(join.since);
        Some(Ok(Joined {
            fence,
            position,
            missed,
            cached: self.caches.get(now, &join.key),
        }))
    }

    /// Creates the channel's state if there is none. It holds the tombstone that
    /// refuses an older join that is still on its way.
    pub(super) fn leave(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        leave: &Leave,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        self.check_fence(leave.fence)?;
        let change = self.set_interest(now, from, &leave.key, 0, leave.version, decisions)?;
        if change == Change::Ended {
            self.uncount(now, &leave.key, &from.id);
        }
        self.set_check(now, &leave.key);
        Ok(())
    }

    fn set_interest(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        key: &ChannelKey,
        count: u32,
        version: u64,
        decisions: &mut Vec<Decision>,
    ) -> Result<Change, Refusal> {
        let gateway = self.gateway(from);
        if version < gateway.restated {
            return Ok(Change::Stale);
        }
        // Not `from`, because each message allocates its own name.
        let me = gateway.me.clone();
        let OpenChannel { channel, usage, .. } = self.channel(key)?;
        let change = channel.change(key, usage, |channel| {
            channel.interest.set(now, &me, count, version)
        });
        let verdict = match change {
            Change::Began => {
                self.interest += 1;
                self.occupy(now, key, decisions);
                self.demand(key);
                self.gateway(from).check.insert(key)
            }
            Change::Ended => {
                self.interest -= 1;
                self.vacate_if_empty(now, key, decisions);
                self.demand(key);
                self.gateway(from).check.remove(key)
            }
            Change::Same if count > 0 => {
                self.demand(key);
                Verdict::Nothing
            }
            Change::Same | Change::Stale => Verdict::Nothing,
        };
        self.conclude(from, verdict, decisions);
        Ok(change)
    }
}
