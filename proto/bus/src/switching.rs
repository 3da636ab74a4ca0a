//! Shell: drives [`Split`] for a gateway or node. It asks the bus for its other servers, switches
//! to the chosen one, and writes the log.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::{BusHandle, OtherServer};
use proto::codec;
use proto::id::{ClusterUuid, NodeId};
use proto::message::{Message, NodeBeat};
use proto::pace::Pace;
use proto::split::{CHECK, Split};
use proto::subject::{Address, ClusterName, Subject};
use proto::time::Timestamp;

/// How often a search in vain is logged.
const COMPLAIN: Duration = Duration::from_secs(60);

/// Keeps a process at a server that delivers the beats of the nodes.
#[derive(Debug)]
pub struct Switcher {
    split: Split,
    bus: BusHandle,
    beats: Subject,
    search: Option<oneshot::Receiver<Vec<OtherServer>>>,
    checks: Pace,
    complaint: Pace,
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
            complaint: Pace::new(COMPLAIN),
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
        if !self.bus.stats().connected {
            self.split.restart();
        } else if self.split.check(now, expected()) {
            self.search = Some(self.bus.listen_elsewhere(&self.beats));
        }
        let servers = match self.search.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return,
            Some(found) => found.unwrap_or_default(),
        };
        self.search = None;
        self.choose(now, ours, servers);
    }

    /// The state of the rule, as of the last tick.
    pub fn split(&self) -> &Split {
        &self.split
    }

    fn choose(&mut self, now: Timestamp, ours: Option<ClusterUuid>, mut servers: Vec<OtherServer>) {
        let nodes: Vec<_> = servers.iter().map(|it| senders(ours, it)).collect();
        let missing: Vec<&str> = self.split.missing().iter().map(NodeId::as_str).collect();
        let missing = missing.join(",");
        if let Some(index) = self.split.choose(now, &nodes) {
            let server = servers.swap_remove(index);
            tracing::warn!(
                missing,
                server = server.address,
                "the bus is split: another NATS server delivers nodes that this one does not, so this process switches to it. Check the routes between the servers: port 6222, and the route passwords"
            );
            (server.switch)();
        } else if !missing.is_empty() && self.complaint.allows(now) {
            tracing::warn!(
                missing,
                other_servers = servers.len(),
                "the beats of some nodes do not arrive, and no other NATS server that this process reaches is better. If these nodes run and are connected, the bus is split: check the routes between the servers (port 6222, route passwords), and list all servers in the setting `bus`"
            );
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
