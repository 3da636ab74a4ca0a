//! Shell: drives [`Split`] for a gateway or node. It asks the bus for its other servers, switches
//! to the chosen one, and raises the conditions.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::conditions::of_processes::{BEATS_MISSING, BUS_SPLIT};
use crate::{BusHandle, OtherServer, conditions};
use proto::codec;
use proto::id::{ClusterUuid, NodeId};
use proto::message::{Message, NodeBeat};
use proto::pace::Pace;
use proto::split::{CHECK, Split};
use proto::subject::{Address, ClusterName, Subject};
use proto::time::Timestamp;

/// For how long a switch is shown. Nothing reports that the route is repaired.
const SWITCH_SHOWN: Duration = Duration::from_secs(300);

/// Keeps a process at a server that delivers the beats of the nodes, and does not shut down.
#[derive(Debug)]
pub struct Switcher {
    split: Split,
    bus: BusHandle,
    beats: Subject,
    search: Option<oneshot::Receiver<Vec<OtherServer>>>,
    checks: Pace,
}

impl Switcher {
    /// For a process of the cluster with this name.
    pub fn new(split: Split, bus: BusHandle, cluster: ClusterName) -> Self {
        let address = Address::NodeBeats;
        Self {
            split,
            bus,
            beats: Subject { cluster, address },
            search: None,
            // Less than the period, because a timer with this period is not exact.
            checks: Pace::new(CHECK * 4 / 5),
        }
    }

    /// Records a beat. `ours` is the cluster of this process, if it is known yet.
    pub fn beat(&mut self, now: Timestamp, ours: Option<ClusterUuid>, beat: &NodeBeat) {
        if is_of(ours, beat) {
            self.split.beat(now, &beat.from.id);
        }
    }

    /// Has to be called every [`CHECK`], or more often. `expected` returns the nodes whose beats
    /// should arrive.
    pub fn tick(
        &mut self,
        now: Timestamp,
        ours: Option<ClusterUuid>,
        expected: impl FnOnce() -> BTreeSet<NodeId>,
    ) {
        if !self.bus.can_split() || !self.checks.allows(now) {
            return;
        }
        let stats = self.bus.stats();
        if !stats.connected {
            self.split.restart();
        } else if self.split.check(now, expected()) || stats.is_leaving && self.search.is_none() {
            self.search = Some(self.bus.listen_elsewhere(&self.beats));
        }
        let cause = "the node is down, or the bus is split and no other NATS server is better";
        let missing = self
            .split
            .missing()
            .iter()
            .map(|node| (node.to_string(), cause.into()));
        conditions::replace(BEATS_MISSING, &missing.collect());
        let servers = match self.search.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return,
            Some(found) => found.unwrap_or_default(),
        };
        self.search = None;
        if !stats.is_leaving {
            return self.choose(now, ours, servers);
        }
        // Leaving first costs no time without a connection.
        if let Some(best) = servers
            .into_iter()
            .max_by_key(|server| senders(ours, server).len())
        {
            self.split.restart();
            (best.switch)();
        }
    }

    /// The state of the rule, as of the last tick.
    pub fn split(&self) -> &Split {
        &self.split
    }

    fn choose(&mut self, now: Timestamp, ours: Option<ClusterUuid>, mut servers: Vec<OtherServer>) {
        let nodes: Vec<_> = servers.iter().map(|server| senders(ours, server)).collect();
        let missing: Vec<&str> = self.split.missing().iter().map(NodeId::as_str).collect();
        let missing = missing.join(",");
        if let Some(index) = self.split.choose(now, &nodes) {
            let server = servers.swap_remove(index);
            let cause = format!(
                "the bus is split, so this process has switched to {}, which delivers more nodes; missing here: [{missing}]",
                server.address
            );
            conditions::raise_for(SWITCH_SHOWN, BUS_SPLIT, "", cause);
            (server.switch)();
        }
    }
}

fn is_of(ours: Option<ClusterUuid>, beat: &NodeBeat) -> bool {
    ours.is_none_or(|ours| ours == beat.cluster)
}

/// The nodes whose beats a server has delivered.
fn senders(ours: Option<ClusterUuid>, server: &OtherServer) -> BTreeSet<NodeId> {
    let messages = server.payloads.iter().map(|bytes| codec::decode(bytes));
    let nodes = messages.filter_map(|message| match message {
        Ok(Message::NodeBeat(beat)) if is_of(ours, &beat) => Some(beat.from.id),
        _ => None,
    });
    nodes.collect()
}
