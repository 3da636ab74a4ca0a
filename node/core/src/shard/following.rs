//! Which gateways follow which channels: joins, leaves, restatements, and the end of gateways.

use std::collections::VecDeque;

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::{GatewayRef, Incarnation};
use proto::message::{InterestDigest, Join, Leave, Refusal, RestateEnd, Since};
use proto::quota::Quota;
use proto::time::Timestamp;

use super::attendance::Rooms;
use super::change::{ChangeKind, ChannelChange};
use super::channels::Channels;
use super::counting::Counting;
use super::effect::Decision;
use super::feeding::Feeding;
use super::gateways::{Gateways, Meeting};
use super::interest::Change;
use super::interest_check::Verdict;
use super::presence::Presence;
use super::replication::Replication;
use super::{Shard, Tenure};
use crate::cluster::gone::Gone;
use crate::feed;

/// Interest that has ended, and is still being removed from the channels. A channel that its gateway
/// joins or leaves meanwhile is cleared first, so the result does not depend on the pace.
#[derive(Debug)]
pub(super) struct EndedInterest {
    gateway: GatewayRef,
    reason: Ending,
    /// The number of channels that are left.
    left: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// The incarnation is dead or silent.
    Gone,
    /// The incarnation has replaced the lower ones.
    Restarted,
    /// The incarnation has stated all its channels from this version on.
    Restated(u64),
}

/// Changes the interest of gateways, and updates the parts that depend on it.
pub(super) struct Following<'a> {
    now: Timestamp,
    tenure: &'a Tenure,
    gateways: &'a mut Gateways,
    ended: &'a mut VecDeque<EndedInterest>,
    channels: &'a mut Channels,
    presence: &'a mut Presence,
    counting: &'a mut Counting,
    rooms: &'a mut Rooms,
    feeding: &'a mut Feeding,
    replication: &'a mut Replication,
    channel_changes: &'a mut Vec<ChannelChange>,
}

impl<'a> Following<'a> {
    pub(super) fn new(shard: &'a mut Shard, now: Timestamp) -> Self {
        Self {
            now,
            tenure: &shard.tenure,
            gateways: &mut shard.gateways,
            ended: &mut shard.ended_interest,
            channels: &mut shard.channels,
            presence: &mut shard.presence,
            counting: &mut shard.counting,
            rooms: &mut shard.rooms,
            feeding: &mut shard.feeding,
            replication: &mut shard.replication,
            channel_changes: &mut shard.channel_changes,
        }
    }

    /// Records the sender of a message, and ends its other incarnations. `Err`: a higher
    /// incarnation is known.
    pub(super) fn meet(&mut self, from: &GatewayRef) -> Result<(), Incarnation> {
        let meeting = self.gateways.meet(from)?;
        if meeting != Meeting::Known {
            // Higher incarnations have ended, too: the gateway's clock may have been set back
            // while no node remembered them.
            let has_ended = |other: &GatewayRef| other.id == from.id && other != from;
            self.presence
                .end_gateways(self.now, &self.channels.rosters, has_ended);
            self.presence.keep(from);
        }
        if meeting == Meeting::Restart {
            self.end_interest(from, Ending::Restarted);
        }
        // A silent gateway is back, and its new joins would look like its old ones.
        let is_back = |ended: &EndedInterest| {
            ended.gateway.id == from.id && ended.gateway.incarnation >= from.incarnation
        };
        if meeting == Meeting::First && self.ended.iter().any(is_back) {
            self.remove_ended(&mut Quota(usize::MAX), &mut Vec::new());
        }
        Ok(())
    }

    /// A gateway has a new incarnation. Gateways that never sent a request to this
    /// shard are not recorded.
    pub(super) fn meet_if_known(&mut self, gateway: &GatewayRef) {
        if self.gateways.contains(&gateway.id) {
            // An older incarnation is refused when it sends a request.
            let _ = self.meet(gateway);
        }
    }

    /// Removes a silent incarnation of a gateway.
    pub(super) fn forget(&mut self, gateway: &GatewayRef) {
        if self.gateways.forget(gateway) {
            self.end_interest(gateway, Ending::Gone);
        }
        self.presence
            .forget(self.now, &self.channels.rosters, gateway);
    }

    /// Removes the gateways that the cluster has declared dead.
    pub(super) fn remove_dead(&mut self, gone: &Gone) {
        for gateway in self.gateways.remove_dead(gone) {
            self.end_interest(&gateway, Ending::Gone);
        }
        let has_ended = |gateway: &GatewayRef| gone.contains(gateway);
        self.presence
            .end_gateways(self.now, &self.channels.rosters, has_ended);
    }

    /// Compares the channels that a gateway reports with the known ones.
    pub(super) fn beat(&mut self, from: &GatewayRef, digest: InterestDigest) -> Option<Decision> {
        // A gateway that follows nothing here is not recorded.
        if digest == InterestDigest::default() && !self.gateways.contains(&from.id) {
            self.gateways.census.add_agreed(from);
            return None;
        }
        self.meet(from).ok()?;
        let verdict = self.gateways.met(from).check.beat(digest);
        self.gateways.count_if_agreed(from);
        verdict.decision(self.tenure, from)
    }

    /// A gateway has stated all channels that it follows, under the version
    /// `end.since` or a higher one. Channels with a lower version are removed.
    pub(super) fn end_restatement(&mut self, from: &GatewayRef, end: RestateEnd) {
        if self.tenure.check_fence(end.fence).is_ok() {
            let gateway = self.gateways.met(from);
            gateway.restated = gateway.restated.max(end.since);
            self.end_interest(from, Ending::Restated(end.since));
        }
    }

    /// Removes interest that has ended, as far as the quota allows.
    pub(super) fn remove_ended(&mut self, quota: &mut Quota, decisions: &mut Vec<Decision>) {
        while let Some(ended) = self.ended.front_mut() {
            match quota.next_index(&mut ended.left, self.channels.len()) {
                Some(index) => {
                    let (key, channel) = self
                        .channels
                        .at(index)
                        .expect("the index is below the length");
                    if !channel.interest.is_empty() {
                        decisions.extend(self.drop_interest(0, &key.clone()));
                    }
                }
                None if ended.left == 0 => drop(self.ended.pop_front()),
                None => return,
            }
        }
    }

    /// Adds a gateway to the followers of a channel. `None`: a newer join or leave of this gateway
    /// has arrived before, and only that one is answered.
    pub(super) fn join(
        &mut self,
        from: &GatewayRef,
        join: &Join,
    ) -> Result<Option<Verdict>, Refusal> {
        let key = &join.key;
        let had_epoch = self.channels.get(key).is_some() || self.channels.tombstones.contains(key);
        // Before format 4, a client that is sent the sum may not be in the number yet.
        let may_lack_one = join.is_counted && self.channels.format < Format::Four;
        let subscribers = join.count.max(may_lack_one.into());
        let change = self.set_interest(from, key, Some(subscribers), join.version)?;
        if change == Change::Stale {
            return Ok(None);
        }
        // For a gateway that resumes, the feed decides about the gap.
        let is_new = change == Change::Began && join.since == Since::Now;
        let is_new_epoch =
            !had_epoch || is_new && !self.may_take_over_feed() && self.restart_if_fed(key, 1);
        let shard = self.tenure.shard;
        (self.feeding).demand(shard, self.channels, key, Since::Now, is_new_epoch);
        if join.is_counted {
            self.counting.watch(self.now, key, &from.id);
        }
        self.rooms.report(self.now, key, &from.id, join.counted);
        if change != Change::Began {
            return Ok(Some(Verdict::Nothing));
        }
        if matches!(join.since, Since::Delivered(_)) {
            self.demand(key, join.since);
        }
        self.channel_changes.push(ChangeKind::Followed.of(key));
        let verdict = self.gateways.met(from).check.insert(key);
        self.gateways.count_if_agreed(from);
        Ok(Some(verdict))
    }

    /// Creates the channel's state if there is none. It holds the tombstone that
    /// refuses an older join that is still on its way.
    pub(super) fn leave(&mut self, from: &GatewayRef, leave: &Leave) -> Result<Verdict, Refusal> {
        let key = &leave.key;
        self.tenure.check_fence(leave.fence)?;
        let change = self.set_interest(from, key, None, leave.version)?;
        self.channels.schedule(self.now, key);
        if change != Change::Ended {
            return Ok(Verdict::Nothing);
        }
        self.restart_if_fed(key, 0);
        self.demand(key, Since::Now);
        self.counting.unwatch(self.now, key, &from.id);
        self.channel_changes.push(ChangeKind::Unfollowed.of(key));
        let verdict = self.gateways.met(from).check.remove(key);
        self.gateways.count_if_agreed(from);
        Ok(verdict)
    }

    /// `subscribers`: `None` if the gateway leaves.
    fn set_interest(
        &mut self,
        from: &GatewayRef,
        key: &ChannelKey,
        subscribers: Option<u32>,
        version: u64,
    ) -> Result<Change, Refusal> {
        for at in 0..self.ended.len() {
            if self.ended[at].gateway.id == from.id {
                // The caller's verdict follows.
                let _ = self.drop_interest(at, key);
            }
        }
        let gateway = self.gateways.met(from);
        if version < gateway.restated {
            return Ok(Change::Stale);
        }
        let open = self.channels.open(key, self.tenure, self.replication)?;
        // Not `from`, because each message allocates its own name.
        Ok(open.change_interest(|interest| match subscribers {
            Some(0) => interest.linger(&gateway.me, version),
            count => interest.set(self.now, &gateway.me, count.unwrap_or(0), version),
        }))
    }

    fn end_interest(&mut self, gateway: &GatewayRef, reason: Ending) {
        if self.channels.has_rows() {
            let (gateway, left) = (gateway.clone(), self.channels.len());
            self.ended.push_back(EndedInterest {
                gateway,
                reason,
                left,
            });
        }
    }

    /// Removes from one channel the interest that has ended at this place of the queue.
    fn drop_interest(&mut self, at: usize, key: &ChannelKey) -> Option<Decision> {
        let (gateway, reason) = (self.ended[at].gateway.clone(), self.ended[at].reason);
        let is_dropped = |incarnation, version| match reason {
            Ending::Gone => incarnation <= gateway.incarnation,
            Ending::Restarted => incarnation < gateway.incarnation,
            Ending::Restated(since) => incarnation == gateway.incarnation && version < since,
        };
        if !self
            .channels
            .drop_interest(self.now, key, &gateway.id, is_dropped)
        {
            return None;
        }
        self.restart_if_fed(key, 0);
        self.demand(key, Since::Now);
        self.counting.unwatch(self.now, key, &gateway.id);
        self.channel_changes.push(ChangeKind::FollowerLost.of(key));
        let check = self
            .gateways
            .check_of(&gateway)
            .filter(|_| matches!(reason, Ending::Restated(_)))?;
        let verdict = check.remove(key);
        self.gateways.count_if_agreed(&gateway);
        verdict.decision(self.tenure, &gateway)
    }

    /// Whether the previous owner may still hold the messages that follow its last publications.
    fn may_take_over_feed(&self) -> bool {
        let began = self.gateways.census.began;
        self.feeding.is_released && began.is_some_and(|at| self.now.since(at) < feed::HOLD)
    }

    /// Gives a fed channel with at most this many followers a new epoch. No node listens to a channel
    /// without followers, and a later owner would let an absent gateway resume across that time.
    /// Returns whether it did.
    fn restart_if_fed(&mut self, key: &ChannelKey, followers_max: usize) -> bool {
        let restarts = self.channels.get(key).is_some_and(|channel| channel.is_fed)
            && self.channels.followers(key).nth(followers_max).is_none();
        if restarts {
            self.channels.restart(key, self.tenure, self.replication);
            self.channels.schedule(self.now, key);
        }
        restarts
    }

    fn demand(&mut self, key: &ChannelKey, since: Since) {
        self.feeding
            .demand(self.tenure.shard, self.channels, key, since, false);
    }
}
