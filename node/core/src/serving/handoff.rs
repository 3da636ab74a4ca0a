//! The hand-over of a shard by its last owner. It allows the next owner to begin at
//! once, instead of waiting until all leases have expired.
//!
//! ```text
//!            a standby refuses,            both standbys have
//!            or the map names it           confirmed everything
//!   Stopped ─────────────────────▶ Handing ────────────────────▶ Done
//!      │                            │  ▲ │                        ▲
//!      │                            └──┘ │ no standby, or 2 s     │
//!      └────────────────────────────────┴────────────────────────┘
//! ```
//!
//! An owner stops when it applies the new shard map, or earlier, when a standby
//! refuses its records. The standby that refuses is the next owner, because a
//! standby that stays one does not refuse. Still, the next owner begins only when
//! it has applied the new map itself.
//!
//! Both standbys, the next owner and the one that stays, continue to confirm what
//! they were sent. When both have confirmed everything, their copies are equal,
//! and the next owner receives a [`Record::Release`]. A next owner that is not released waits
//! until the leases have expired, and sends a standby the whole shard.
//!
//! The channels that are not replicated travel with the release if that can leave at once. Otherwise
//! they go ahead, because confirmations can wait for a slow disk.
//!
//! The release takes the path of messages to gateways, so nothing of the old owner can follow it.
//! The two standbys could compare logs instead, but each would have to keep one, while waiting for
//! both costs the old owner one round trip.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::id::NodeRef;
use proto::namespace::Namespaces;
use proto::shard::{Fence, ShardId, ShardMap};
use proto::time::Timestamp;

use crate::shard::effect::{Effect, ToEgress, ToWorker};
use crate::shard::record::Record;
use crate::shard::replication::Replication;

/// The longest time for which a next owner waits for an owner that it still hears.
pub(super) const HANDOFF_TIMEOUT: Duration = Duration::from_secs(2);

/// A shard that this node has stopped serving, until its next owner may begin.
#[derive(Debug)]
pub struct Handoff {
    shard: ShardId,
    fence: Fence,
    replication: Replication,
    /// State that the next owner needs and no standby has.
    unreplicated: Vec<Arc<Record>>,
    /// Whether the next owner expects such state, even if there is none.
    may_have_unreplicated: bool,
    since: Timestamp,
    stage: Stage,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    /// The next owner is not known yet.
    Stopped,
    /// The shard goes to this node.
    Handing(NodeRef),
    /// The next owner is released, or can no longer be.
    Done,
}

impl Stage {
    /// The table of transitions.
    fn may_become(&self, next: &Self) -> bool {
        match self {
            Self::Stopped | Self::Handing(_) => matches!(next, Self::Handing(_) | Self::Done),
            Self::Done => false,
        }
    }
}

/// What concerns a shard after its owner has stopped.
#[derive(Debug)]
pub enum Input {
    /// A standby refuses records, because it is the next owner.
    Refused(NodeRef),
    /// The shard map names this node as the next owner.
    Agreed(NodeRef),
    /// A standby has confirmed records.
    Confirmed {
        /// The standby.
        from: NodeRef,
        /// The recruitment to which the number belongs.
        fill: u64,
        /// The number of the last record that the standby has.
        number: u64,
    },
    /// There is a new connection to a standby.
    Reopened(NodeRef),
    /// Time has passed.
    Tick,
}

impl Handoff {
    /// An owner stops. `None`: no standby has the shard, so there is nothing to hand
    /// over.
    pub fn stop(
        now: Timestamp,
        shard: ShardId,
        fence: Fence,
        mut replication: Replication,
        unreplicated: Vec<Record>,
        namespaces: &Namespaces,
    ) -> Option<Self> {
        replication.stop();
        let has_standby = replication.standbys().any(|(_, counts)| counts);
        has_standby.then_some(Self {
            shard,
            fence,
            replication,
            unreplicated: unreplicated.into_iter().map(Arc::new).collect(),
            may_have_unreplicated: namespaces.has_unreplicated(),
            since: now,
            stage: Stage::Stopped,
        })
    }

    /// The fence under which this node owned the shard.
    pub fn fence(&self) -> Fence {
        self.fence
    }

    /// Whether nothing is left to do.
    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Applies one input. Nothing else changes a hand-off.
    pub fn handle(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        if self.is_done() {
            return;
        }
        match input {
            Input::Agreed(owner) if self.replication.counts(&owner) => {
                self.become_stage(Stage::Handing(owner));
            }
            // That node has no complete copy, so there is nothing to release to it.
            Input::Agreed(_) => self.become_stage(Stage::Done),
            Input::Refused(by) if self.replication.counts(&by) => {
                self.become_stage(Stage::Handing(by));
            }
            Input::Refused(_) | Input::Tick => {}
            Input::Confirmed { from, fill, number } => {
                self.replication.confirmed(&from, fill, number);
            }
            Input::Reopened(node) => {
                self.replication.reopened(&node);
                self.replication.replicate(self.shard, self.fence, effects);
            }
        }
        // The next owner has the same timeout, after which it begins without a release.
        if !self.is_done() && now.since(self.since) >= HANDOFF_TIMEOUT {
            self.become_stage(Stage::Done);
        }
        self.release(effects);
    }

    /// Tells the next owner to begin, once both standbys have everything.
    fn release(&mut self, effects: &mut Vec<Effect>) {
        let Stage::Handing(to) = self.stage.clone() else {
            return;
        };
        if let Some(part) =
            self.replication
                .release_to(&to, self.shard, self.fence, &self.unreplicated)
        {
            effects.push(Effect::Worker(ToWorker::Released(self.shard)));
            // Behind the deliveries of this owner, so that the next owner begins only after they
            // have left.
            effects.push(Effect::Egress(ToEgress::Release { to, part }));
            self.become_stage(Stage::Done);
        } else if self.may_have_unreplicated {
            self.replication.hand_over(&to, &self.unreplicated);
            self.replication.replicate(self.shard, self.fence, effects);
        }
    }

    fn become_stage(&mut self, next: Stage) {
        let is_allowed = self.stage.may_become(&next);
        assert!(
            is_allowed,
            "a hand-off may not go from {:?} to {next:?}",
            self.stage
        );
        self.stage = next;
    }
}

/// The shards that a worker has served, until their next owners have begun.
#[derive(Debug, Default)]
pub(super) struct Handoffs(BTreeMap<ShardId, Handoff>);

impl Handoffs {
    pub(super) fn insert(&mut self, handoff: Handoff) {
        self.0.insert(handoff.shard, handoff);
    }

    pub(super) fn get_mut(&mut self, shard: ShardId) -> Option<&mut Handoff> {
        self.0.get_mut(&shard)
    }

    /// Applies an input to all hand-offs, and drops those that are done.
    pub(super) fn all(
        &mut self,
        now: Timestamp,
        input: impl Fn() -> Input,
        effects: &mut Vec<Effect>,
    ) {
        self.0.retain(|_, handoff| {
            handoff.handle(now, input(), effects);
            !handoff.is_done()
        });
    }

    /// Gives each hand-off the next owner, if the map names one.
    pub(super) fn follow(&mut self, now: Timestamp, map: &ShardMap, effects: &mut Vec<Effect>) {
        self.0.retain(|shard, handoff| {
            if let Some((owner, fence)) = map.owner(*shard)
                && fence > handoff.fence
            {
                handoff.handle(now, Input::Agreed(owner.clone()), effects);
            }
            !handoff.is_done()
        });
    }
}

#[cfg(test)]
mod tests;
