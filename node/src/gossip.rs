//! Shell: gossip between nodes over QUIC datagrams. Drives the core
//! [`gossip`](crate::core::cluster::gossip).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use proto::time::Timestamp;
use runtime::ticks::{self, Ticker};
use tokio::sync::{mpsc, watch};

use crate::addresses::Addresses;
use crate::core::cluster::RaftId;
use crate::core::cluster::gossip::{
    self, Effect, Freshness, GossipId, GossipStates, Input, Members, NodeReport,
};
use crate::metrics::GossipMetrics;
use crate::peers::{Datagram, Peers};

/// Resolution of the protocol's timers, while there is trouble.
const TICK: Duration = Duration::from_millis(50);
/// How often a node sends a report about itself.
const TELL: Duration = Duration::from_secs(1);

/// What gossip needs from the rest of the node.
pub(crate) struct Gossip {
    pub(crate) peers: Peers,
    pub(crate) addresses: Addresses,
    pub(crate) datagrams: mpsc::Receiver<Datagram>,
    /// The reports of this node.
    pub(crate) report: watch::Receiver<NodeReport>,
    /// The other members.
    pub(crate) members: watch::Receiver<Members>,
    pub(crate) states: watch::Sender<Arc<GossipStates>>,
    pub(crate) metrics: GossipMetrics,
    /// For random choices that should differ between nodes.
    pub(crate) seed: u64,
}

impl Gossip {
    /// Runs until shutdown.
    pub(crate) async fn run(mut self, mut shutdown: watch::Receiver<bool>) {
        let report = self.report.borrow_and_update().clone();
        let members = self.members.borrow_and_update().clone();
        let mut gossip = gossip::Gossip::new(report, members, self.seed);
        let mut effects = Vec::new();
        let mut freshness = Freshness::default();
        let mut tick = Ticker::for_trouble(TICK, ticks::QUIET_STEP);
        let mut tell = ticks::every(TELL);
        let mut stopped = pin!(async { drop(shutdown.wait_for(|stop| *stop).await) });
        loop {
            let mut from = None;
            let datagram;
            let input = tokio::select! {
                () = &mut stopped => {
                    gossip.handle(Timestamp::now(), Input::Leave, &mut effects);
                    self.perform(&mut effects, None);
                    return;
                }
                next = self.datagrams.recv() => match next {
                    Some(next) => {
                        self.metrics.received.inc();
                        from = Some(next.from);
                        datagram = next;
                        Input::Datagram(&datagram.bytes)
                    }
                    None => return,
                },
                () = tick.tick() => Input::Tick,
                _ = tell.tick() => Input::SendReport,
            };
            let now = Timestamp::now();
            // Members first, because the datagram is judged by the present members.
            if self.members.has_changed().unwrap_or(false) {
                let members = self.members.borrow_and_update().clone();
                gossip.handle(now, Input::Members(members), &mut effects);
            }
            if self.report.has_changed().unwrap_or(false) {
                let report = self.report.borrow_and_update().clone();
                gossip.handle(now, Input::Report(report), &mut effects);
            }
            gossip.handle(now, input, &mut effects);
            for effect in &effects {
                if let Effect::States(states) = effect {
                    let suspicions = freshness.observe(now, states);
                    self.metrics.suspicions.inc_by(suspicions);
                    let oldest = freshness.oldest(now, states).as_secs_f64();
                    self.metrics.convergence.set(oldest);
                }
            }
            self.perform(&mut effects, from);
        }
    }

    /// `from`: the sender of the datagram that caused the effects.
    fn perform(&self, effects: &mut Vec<Effect>, from: Option<RaftId>) {
        for effect in effects.drain(..) {
            match effect {
                Effect::Send { to, bytes } => {
                    if let Some(address) = self.addresses.get(to) {
                        self.metrics.sent.inc();
                        self.peers.datagram(&address, bytes);
                    }
                }
                Effect::Address { node, address } => self.addresses.set(node, &address),
                Effect::States(states) => {
                    self.states.send_if_modified(|shown| {
                        let changed = **shown != states;
                        if changed {
                            *shown = Arc::new(states);
                        }
                        changed
                    });
                }
                Effect::Noticed(notification) => log(notification),
                Effect::Failed(error) => {
                    tracing::debug!(from, %error, "gossip could not decode a datagram, or did not accept this node's report");
                }
            }
        }
    }
}

fn log(notification: foca::OwnedNotification<GossipId>) {
    use foca::OwnedNotification as N;
    match notification {
        N::MemberUp(member) => tracing::debug!(node = member.raft_id, "gossip: up"),
        N::MemberDown(member) => tracing::debug!(node = member.raft_id, "gossip: down"),
        other => tracing::debug!(?other, "gossip"),
    }
}
