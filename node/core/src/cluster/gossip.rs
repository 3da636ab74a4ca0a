//! Gossip between nodes: which nodes seem to be alive, and the address, zone, version and
//! number of shards of each. `foca` decides which nodes to probe, which to suspect, and
//! what to pass on.
//!
//! Gossip never triggers a decision. It can only delay two: a new node takes the place of a
//! lost one with the same name after gossip has given the lost one up, and a node that was
//! given up is not made a voter.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use foca::{
    AccumulatingRuntime, BroadcastHandler, Config, Foca, Identity, Invalidates, OwnedNotification,
    PeriodicParams, PostcardCodec, State, Timer,
};
use proto::id::{Incarnation, NodeId};
use proto::node_state::Liveness;
use proto::time::{Timers, Timestamp};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::RaftId;

/// Size of a datagram that every network path accepts (RFC 9000, section 14, without the
/// overhead of QUIC).
const PACKET_BYTES_MAX: NonZeroUsize = NonZeroUsize::new(1_100).expect("not zero");

/// What a node reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Identifies its data directory.
    pub raft_id: RaftId,
    /// Its current incarnation.
    pub incarnation: Incarnation,
    /// Counts the reports of this incarnation.
    pub edition: u64,
    /// Its name.
    pub name: NodeId,
    /// Where other nodes reach it.
    pub address: String,
    /// Its rack or data centre.
    pub zone: String,
    /// The version of its program.
    pub version: String,
    /// Number of shards that it owns.
    pub shards: u32,
    /// Whether it can use the bus. `None` in format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_bus: Option<bool>,
}

/// What gossip knows of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipState {
    /// Never [`Liveness::Unknown`].
    pub state: Liveness,
    /// Its last report.
    pub report: Option<NodeReport>,
}

impl GossipState {
    /// Whether it has not been given up.
    pub fn is_seen(&self) -> bool {
        self.state != Liveness::Down
    }
}

/// Time after which a member that does not answer announcements is given up. `foca` does
/// not report nodes that died before this one started, and eventually forgets those that
/// died later.
const MISSING: Duration = Duration::from_secs(5);

/// What gossip knows of all nodes.
pub type GossipStates = BTreeMap<RaftId, GossipState>;

/// The nodes that gossip has given up.
pub fn given_up(states: &GossipStates) -> BTreeSet<RaftId> {
    let unseen = states.iter().filter(|(_, state)| !state.is_seen());
    unseen.map(|(id, _)| *id).collect()
}

/// The age of the last report of each node, and the suspected nodes, for metrics.
#[derive(Debug, Default)]
pub struct Freshness(BTreeMap<RaftId, ReportAge>);

#[derive(Debug)]
struct ReportAge {
    edition: Option<(Incarnation, u64)>,
    heard_at: Timestamp,
    is_suspect: bool,
}

impl Freshness {
    /// Takes the current state of all nodes. Returns how many are newly suspected.
    pub fn observe(&mut self, now: Timestamp, states: &GossipStates) -> u64 {
        self.0.retain(|node, _| states.contains_key(node));
        let mut suspicions = 0;
        for (node, state) in states {
            let edition = state.report.as_ref().map(|n| (n.incarnation, n.edition));
            let fresh = self.0.entry(*node).or_insert(ReportAge {
                edition,
                heard_at: now,
                is_suspect: false,
            });
            if fresh.edition != edition {
                (fresh.edition, fresh.heard_at) = (edition, now);
            }
            let is_suspect = state.state == Liveness::Suspect;
            suspicions += u64::from(is_suspect && !fresh.is_suspect);
            fresh.is_suspect = is_suspect;
        }
        suspicions
    }

    /// Age of the oldest last report, among nodes that have not been given up.
    pub fn oldest(&self, now: Timestamp, states: &GossipStates) -> Duration {
        let seen = |node: &RaftId| states.get(node).is_some_and(GossipState::is_seen);
        let others = self.0.iter().filter(|(node, _)| seen(node));
        let ages = others.map(|(_, fresh)| now.since(fresh.heard_at));
        ages.max().unwrap_or_default()
    }
}

/// The members and their incarnations.
pub type Members = Vec<(RaftId, Incarnation)>;

/// The inputs of gossip.
#[derive(Debug)]
pub enum Input<'a> {
    /// The members, from now on.
    Members(Members),
    /// What this node reports, from now on. The edition is counted here.
    Report(NodeReport),
    /// A datagram has arrived.
    Datagram(&'a [u8]),
    /// Time has passed. Comes at least every 100 ms.
    Tick,
    /// Time to send a report, and to announce this node to missing members; a single
    /// announcement can be lost. Comes every second.
    SendReport,
    /// This node stops. It is announced once; nodes that miss it notice the silence.
    Leave,
}

/// What the shell has to do.
#[derive(Debug)]
pub enum Effect {
    /// Send a datagram, if the address of the node is known.
    Send {
        /// The receiver.
        to: RaftId,
        /// The datagram.
        bytes: Bytes,
    },
    /// The address of a member. A member that has moved may not have connected to this node
    /// since.
    Address {
        /// The member.
        node: RaftId,
        /// Its address.
        address: String,
    },
    /// The state of all nodes, often unchanged.
    States(GossipStates),
    /// A notification of `foca`, for the debug log.
    Noticed(OwnedNotification<GossipId>),
    /// An error of `foca`, for the debug log.
    Failed(foca::Error),
}

/// A node with its incarnation, as `foca` identifies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipId {
    /// Identifies its data directory.
    pub raft_id: RaftId,
    incarnation: u64,
    /// Rises when other nodes have given this incarnation up by mistake.
    comeback: u32,
}

impl Identity for GossipId {
    type Addr = RaftId;

    fn renew(&self) -> Option<Self> {
        Some(Self {
            comeback: self.comeback.wrapping_add(1),
            ..self.clone()
        })
    }

    fn addr(&self) -> RaftId {
        self.raft_id
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.incarnation, self.comeback) > (adversary.incarnation, adversary.comeback)
    }
}

/// Identifies a report. A newer one replaces older ones of the same node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReportVersion {
    raft_id: RaftId,
    at: (Incarnation, u64),
}

impl Invalidates for ReportVersion {
    fn invalidates(&self, other: &Self) -> bool {
        self.raft_id == other.raft_id && self.at > other.at
    }
}

/// The last report of each member. Reports of other nodes are neither kept nor passed on,
/// because they could name anything.
#[derive(Debug, Clone, Default)]
struct ReportHandler(Arc<Mutex<Reports>>);

/// Shared by the handler that `foca` calls and by [`Gossip`].
#[derive(Debug, Default)]
struct Reports {
    members: Members,
    latest: BTreeMap<RaftId, NodeReport>,
}

impl Reports {
    fn is_member(&self, node: RaftId) -> bool {
        self.members.iter().any(|(raft_id, _)| *raft_id == node)
    }
}

impl ReportHandler {
    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The bytes are not a report.
#[derive(Debug, thiserror::Error)]
#[error("not a valid report of a node: {0}")]
pub struct InvalidReport(rmp_serde::decode::Error);

impl BroadcastHandler<GossipId> for ReportHandler {
    type Key = ReportVersion;
    type Error = InvalidReport;

    fn receive_item(
        &mut self,
        data: &[u8],
        _sender: Option<&GossipId>,
    ) -> Result<Option<ReportVersion>, InvalidReport> {
        let report: NodeReport = rmp_serde::from_slice(data).map_err(InvalidReport)?;
        let mut heard = self.reports();
        if !heard.is_member(report.raft_id) {
            return Ok(None);
        }
        let edition = ReportVersion {
            raft_id: report.raft_id,
            at: (report.incarnation, report.edition),
        };
        let known = heard.latest.get(&report.raft_id);
        if known.is_some_and(|known| (known.incarnation, known.edition) >= edition.at) {
            return Ok(None);
        }
        heard.latest.insert(report.raft_id, report);
        Ok(Some(edition))
    }
}

/// The gossip protocol of one node.
pub struct Gossip {
    me: GossipId,
    own: NodeReport,
    edition: u64,
    handler: ReportHandler,
    foca: Foca<GossipId, PostcardCodec, StdRng, ReportHandler>,
    runtime: AccumulatingRuntime<GossipId>,
    timers: Timers<Timer<GossipId>>,
    /// Members that do not answer announcements, and since when.
    missing_since: BTreeMap<RaftId, Timestamp>,
}

impl std::fmt::Debug for Gossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("Gossip");
        shown.field("me", &self.me).field("timers", &self.timers);
        shown.finish_non_exhaustive()
    }
}

impl Gossip {
    /// A node that knows no other. The seed is for random choices, and should differ
    /// between nodes.
    pub fn new(own: NodeReport, members: Members, seed: u64) -> Self {
        let me = GossipId {
            raft_id: own.raft_id,
            incarnation: own.incarnation.0,
            comeback: 0,
        };
        let handler = ReportHandler::default();
        handler.reports().members = members;
        let mut config = Config::simple();
        config.max_packet_size = PACKET_BYTES_MAX;
        config.notify_down_members = true;
        config.periodic_gossip = Some(PeriodicParams {
            frequency: Duration::from_millis(500),
            num_members: NonZeroUsize::new(3).expect("not zero"),
        });
        let foca = Foca::with_custom_broadcast(
            me.clone(),
            config,
            StdRng::seed_from_u64(seed),
            PostcardCodec,
            handler.clone(),
        );
        Self {
            me,
            own,
            edition: 0,
            handler,
            foca,
            runtime: AccumulatingRuntime::new(),
            timers: Timers::default(),
            missing_since: BTreeMap::new(),
        }
    }

    /// Applies one input. Nothing else changes the state.
    pub fn handle(&mut self, now: Timestamp, input: Input<'_>, effects: &mut Vec<Effect>) {
        match input {
            Input::Members(members) => self.handler.reports().members = members,
            Input::Report(report) => self.own = report,
            Input::Datagram(bytes) => {
                if let Err(error) = self.foca.handle_data(bytes, &mut self.runtime) {
                    effects.push(Effect::Failed(error));
                }
            }
            Input::Tick => {
                while let Some(timer) = self.timers.pop_due(now) {
                    // Fails for members that have been removed since.
                    let _ = self.foca.handle_timer(timer, &mut self.runtime);
                }
            }
            Input::SendReport => self.broadcast_report(now, effects),
            Input::Leave => {
                let _ = self.foca.leave_cluster(&mut self.runtime);
            }
        }
        self.conclude(now, effects);
    }

    fn broadcast_report(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        self.edition += 1;
        let own = NodeReport {
            edition: self.edition,
            ..self.own.clone()
        };
        let bytes = rmp_serde::to_vec(&own).expect("our types always encode into memory");
        if let Err(error) = self.foca.add_broadcast(&bytes) {
            effects.push(Effect::Failed(error));
        }
        self.call_missing(now);
        self.read(effects);
        effects.push(Effect::States(self.states(now)));
    }

    /// Announces this node to members that `foca` does not know.
    fn call_missing(&mut self, now: Timestamp) {
        let members = self.handler.reports().members.clone();
        let mut before = std::mem::take(&mut self.missing_since);
        for (raft_id, incarnation) in members {
            let known = self
                .foca
                .iter_members()
                .any(|member| member.id().raft_id == raft_id);
            if raft_id != self.me.raft_id && !known {
                let missing = GossipId {
                    raft_id,
                    incarnation: incarnation.0,
                    comeback: 0,
                };
                let since = before.remove(&raft_id).unwrap_or(now);
                self.missing_since.insert(raft_id, since);
                // Fails only if the packet is too large, and this one is small.
                let _ = self.foca.announce(missing, &mut self.runtime);
            }
        }
    }

    /// Drops the reports of nodes that are not members, and returns the addresses of the
    /// members.
    fn read(&self, effects: &mut Vec<Effect>) {
        let mut heard = self.handler.reports();
        let Reports { members, latest } = &mut *heard;
        latest.retain(|node, _| members.iter().any(|(raft_id, _)| raft_id == node));
        for report in latest.values() {
            // Only of the current incarnation: an earlier one may have had another address.
            if members.contains(&(report.raft_id, report.incarnation)) {
                effects.push(Effect::Address {
                    node: report.raft_id,
                    address: report.address.clone(),
                });
            }
        }
    }

    fn states(&self, now: Timestamp) -> GossipStates {
        let heard = self.handler.reports();
        let state = |member: &foca::Member<GossipId>| {
            let raft_id = member.id().raft_id;
            let state = match member.state() {
                State::Alive => Liveness::Alive,
                State::Suspect => Liveness::Suspect,
                State::Down => Liveness::Down,
            };
            let report = heard.latest.get(&raft_id).cloned();
            (raft_id, GossipState { state, report })
        };
        let mut states: GossipStates = self.foca.iter_membership_state().map(state).collect();
        for (raft_id, since) in &self.missing_since {
            if now.since(*since) >= MISSING {
                let report = heard.latest.get(raft_id).cloned();
                let given_up = GossipState {
                    state: Liveness::Down,
                    report,
                };
                states.entry(*raft_id).or_insert(given_up);
            }
        }
        let own = GossipState {
            state: Liveness::Alive,
            report: Some(NodeReport {
                edition: self.edition,
                ..self.own.clone()
            }),
        };
        states.insert(self.me.raft_id, own);
        states
    }

    /// Turns the requests of `foca` into effects.
    fn conclude(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let mut changed = false;
        while let Some(notification) = self.runtime.to_notify() {
            changed = true;
            effects.push(Effect::Noticed(notification));
        }
        if changed {
            effects.push(Effect::States(self.states(now)));
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers.set(now + after, timer);
        }
        while let Some((to, bytes)) = self.runtime.to_send() {
            effects.push(Effect::Send {
                to: to.raft_id,
                bytes,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(raft_id: RaftId, edition: u64) -> NodeReport {
        NodeReport {
            raft_id,
            incarnation: Incarnation(1),
            edition,
            name: "a".parse().unwrap(),
            address: String::new(),
            zone: String::new(),
            version: String::new(),
            shards: 0,
            has_bus: None,
        }
    }

    #[test]
    fn reports_are_accepted_once_and_only_from_members() {
        let mut handler = ReportHandler::default();
        handler.reports().members = vec![(1, Incarnation(1))];
        let mut is_taken = |raft_id, edition| {
            let bytes = rmp_serde::to_vec(&report(raft_id, edition)).unwrap();
            handler.receive_item(&bytes, None).unwrap().is_some()
        };
        assert!(is_taken(1, 1));
        assert!(!is_taken(1, 1));
        assert!(is_taken(1, 2));
        assert!(!is_taken(2, 1));
        assert_eq!(handler.reports().latest.len(), 1);
    }

    #[test]
    fn a_report_of_format_1_has_the_eight_fields_of_earlier_releases() {
        let earlier = rmp_serde::to_vec(&(1, 1, 2, "a", "", "", "", 0)).unwrap();
        assert_eq!(rmp_serde::to_vec(&report(1, 2)).unwrap(), earlier);
        let later = NodeReport {
            has_bus: Some(false),
            ..report(1, 2)
        };
        for (bytes, report) in [
            (earlier, report(1, 2)),
            (rmp_serde::to_vec(&later).unwrap(), later),
        ] {
            assert_eq!(rmp_serde::from_slice::<NodeReport>(&bytes).unwrap(), report);
        }
    }

    #[test]
    fn reports_expire_and_suspicions_are_counted_once() {
        let state = |state: Liveness, edition: u64| GossipState {
            state,
            report: Some(report(1, edition)),
        };
        let mut freshness = Freshness::default();
        let mut hear = |at, kind, edition| {
            let states = GossipStates::from([(1, state(kind, edition))]);
            let suspicions = freshness.observe(Timestamp(at), &states);
            let oldest = freshness.oldest(Timestamp(at), &states);
            (oldest.as_millis(), suspicions)
        };
        assert_eq!(hear(0, Liveness::Alive, 1), (0, 0));
        assert_eq!(hear(1_000, Liveness::Alive, 2), (0, 0));
        assert_eq!(hear(2_500, Liveness::Suspect, 2), (1_500, 1));
        assert_eq!(hear(3_000, Liveness::Suspect, 2), (2_000, 0));
        assert_eq!(hear(4_000, Liveness::Down, 2), (0, 0), "it is given up");
        assert_eq!(hear(5_000, Liveness::Alive, 3), (0, 0));
        assert_eq!(hear(6_000, Liveness::Suspect, 4), (0, 1));
    }

    /// Nodes that died before this one started: `foca` does not report them.
    #[test]
    fn member_that_never_answers_is_given_up() {
        let members: Members = vec![(1, Incarnation(1)), (2, Incarnation(1))];
        let mut gossip = Gossip::new(report(1, 0), members, 1);
        let mut told = |at| {
            let mut effects = Vec::new();
            gossip.handle(Timestamp(at), Input::SendReport, &mut effects);
            let states = effects.into_iter().find_map(|effect| match effect {
                Effect::States(states) => Some(states),
                _ => None,
            });
            let states = states.expect("it reports the state of all nodes");
            states.get(&2).map(GossipState::is_seen)
        };
        assert_eq!(told(0), None, "it may come");
        assert_eq!(told(4_000), None);
        assert_eq!(told(5_000), Some(false));
    }

    #[test]
    fn node_calls_unknown_members_and_receives_their_reports() {
        let members: Members = vec![(1, Incarnation(1)), (2, Incarnation(1))];
        let node = |id| Gossip::new(report(id, 0), members.clone(), id);
        let mut nodes = [node(1), node(2)];
        let mut mail = vec![(0, None)];
        let mut heard = [GossipStates::new(), GossipStates::new()];
        // Both report, and all datagrams arrive at once.
        mail.push((1, None));
        while let Some((at, bytes)) = mail.pop() {
            let bytes: Option<Bytes> = bytes;
            let input = bytes.as_deref().map_or(Input::SendReport, Input::Datagram);
            let mut effects = Vec::new();
            nodes[at].handle(Timestamp(0), input, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Send { to, bytes } => mail.push((to as usize - 1, Some(bytes))),
                    Effect::States(states) => heard[at] = states,
                    _ => {}
                }
            }
        }
        for states in heard {
            assert!(states[&1].is_seen() && states[&2].is_seen());
        }
    }
}
