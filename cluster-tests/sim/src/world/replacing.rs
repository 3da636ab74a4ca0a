//! Worlds whose nodes have replaced an earlier cluster, and whose gateways still run from that time.
//!
//! The earlier cluster is a world of its own. Its gateways send and receive here, but have no clients
//! and leave no facts. They have to notice the change and start again, as ordinary gateways.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::codec;
use proto::message::Message;
use proto::shard::{ShardId, ShardMap};

use super::{Event, Program, Ticker, World};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::faults::{Fault, Window};
use crate::features::Features;
use crate::gateway::{Gateway, Outgoing};
use crate::network::Subject;
use crate::scenario::{Replacement, Scenario};
use crate::trace::{Process, Trace};

/// How long the earlier cluster has run.
const EARLIER: Duration = Duration::from_secs(12);
/// How long a gateway may take to start again, while there is no fault.
const CURED_WITHIN: Duration = Duration::from_secs(30);

impl World {
    /// Runs the earlier cluster, and takes over its gateways.
    pub(super) fn inherit_gateways(&mut self, replacement: Replacement) {
        // With the same seed, the cluster has the same id. Its restart is the part that a restore loses.
        let restart = Window {
            from: Moment::ms(3_000),
            to: Moment::ms(4_000),
            fault: Fault::Crash {
                process: Process::Node(0),
                keeps_disk: true,
                clock_back_ms: 0,
            },
        };
        let is_alike = replacement == Replacement::FoundedAlike;
        let scenario = Scenario {
            seed: self.scenario.seed ^ u64::from(replacement == Replacement::Founded),
            replaces: None,
            mistake: None,
            features: Features::default(),
            clients: Vec::new(),
            publish_every_ms: 3_600_000,
            faults: Vec::from_iter((!is_alike).then_some(restart)),
            ..self.scenario.clone()
        };
        let mut earlier = Self::numbered(&scenario, is_alike.into());
        for (before, slot) in earlier.slots.iter_mut().zip(&mut self.slots) {
            before.clock = slot.clock.split_off_past(EARLIER);
        }
        while earlier
            .queue
            .peek()
            .is_some_and(|next| next.0.at < Moment(0) + EARLIER)
        {
            earlier.run(earlier.step + 1);
        }
        let map = Arc::clone(&earlier.agreement.last().agreed.map);
        for (at, slot) in earlier.slots.into_iter().enumerate() {
            if let Program::Gateway(mut gateway) = slot.program {
                gateway.earlier_map = Some(Arc::clone(&map));
                self.inherited.insert(at, Some(gateway));
                self.schedule(self.now, Event::TickInherited(at));
            }
        }
    }

    pub(super) fn runs_inherited(&self, at: usize) -> bool {
        self.inherited.get(&at).is_some_and(Option::is_some)
    }

    /// Ends the gateway of the earlier cluster at this place, if it still runs.
    pub(super) fn end_inherited(&mut self, at: usize) {
        self.inherited
            .entry(at)
            .and_modify(|gateway| *gateway = None);
    }

    pub(super) fn arrive_at_inherited(&mut self, at: usize, subject: Subject, bytes: Bytes) {
        if self.scenario.replaces != Some(Replacement::Restored) {
            self.check_unanswered(at, &bytes);
        }
        let now = self.timestamp(at);
        self.drive_inherited(at, |gateway, out| gateway.receive(now, subject, bytes, out));
    }

    /// A node that answers a gateway of another cluster has acted on its message.
    fn check_unanswered(&mut self, at: usize, bytes: &[u8]) {
        let Some(Some(gateway)) = self.inherited.get(&at) else {
            return;
        };
        let to = match codec::decode(bytes) {
            Ok(Message::Replies(replies)) => Some(replies.to),
            Ok(Message::Batch(batch) | Message::Repair(batch)) => Some(batch.to),
            _ => None,
        };
        assert!(
            to.is_none() || to != gateway.me().map(|me| me.incarnation),
            "a node answers a gateway of another cluster"
        );
        let map = &self.agreement.last().agreed.map;
        let is_equal = |earlier: &ShardMap, shard| {
            map.owner(shard).is_some() && map.owner(shard) == earlier.owner(shard)
        };
        let shards = || (0..self.scenario.shards).map(ShardId);
        if (gateway.earlier_map.as_ref()).is_some_and(|it| shards().any(|n| is_equal(it, n))) {
            self.trace.count(Case::FoundingWithEqualFences);
        }
    }

    pub(super) fn tick_inherited(&mut self, at: usize) {
        let now = self.timestamp(at);
        self.drive_inherited(at, |gateway, out| {
            gateway.tick(now, &mut Trace::default(), out)
        });
        let Some(Some(gateway)) = self.inherited.get(&at) else {
            return;
        };
        let faults = self
            .scenario
            .faults
            .iter()
            .filter(|window| window.from <= self.now);
        let calm_since = faults.map(|window| window.to).max().unwrap_or_default();
        // A restored cluster can overtake its own past before the gateway has noticed anything.
        let is_overdue = self.now.since(calm_since) >= CURED_WITHIN;
        let is_served = (self.healing.is_some() || is_overdue) && gateway.passes_probes(now);
        if is_served {
            assert_eq!(self.scenario.replaces, Some(Replacement::Restored));
            self.trace.count(Case::RestoreOvertaken);
            return self.restart_inherited(at);
        }
        assert!(!is_overdue, "a gateway still follows the earlier cluster");
        let next = self.slots[at].clock.after(self.now, Ticker::Mesh.period());
        self.schedule(next, Event::TickInherited(at));
    }

    fn drive_inherited(&mut self, at: usize, drive: impl FnOnce(&mut Gateway, &mut Outgoing)) {
        let mut out = Outgoing::default();
        if let Some(Some(gateway)) = self.inherited.get_mut(&at) {
            drive(gateway, &mut out);
        }
        for (to, bytes) in out.messages {
            self.send(at, &to, bytes);
        }
        if out.is_cluster_replaced {
            self.trace.count(match self.scenario.replaces {
                Some(Replacement::Restored) => Case::RestoreNoticed,
                _ => Case::FoundingNoticed,
            });
            self.restart_inherited(at);
        }
    }

    fn restart_inherited(&mut self, at: usize) {
        self.end_inherited(at);
        self.start(at);
    }
}
