//! The membership of a node, driven as `node/src/membership` drives it: it observes the other nodes,
//! and decides while it considers itself the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use node_core::cluster::detection::Beats;
use node_core::cluster::leadership::{Decision, Leadership, RaftRequest, Settings, View};
use node_core::cluster::lease::LeaseTable;
use node_core::cluster::observations::Observations;
use node_core::cluster::periods::Periods;
use node_core::cluster::placement::{self, Targets};
use node_core::cluster::stopping::Stop;
use node_core::cluster::{Cluster, Command, RaftId, gossip};
use proto::time::Timestamp;

use super::agreeing::Lead;
use super::{Program, World};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::features::Feature;
use crate::mistakes::{Mistake, leading};
use crate::node::webhooks;
use crate::rules::Ack;
use crate::scenario::Scenario;

/// The periods of [`Feature::ShortPeriods`].
pub(super) const SHORT_PERIODS: Periods = Periods {
    absence: Duration::from_secs(2),
    registration: Duration::from_secs(4),
    work_report: Duration::from_millis(400),
};
/// The time of [`Feature::ShortDiskWait`].
pub(super) const SHORT_DISK_WAIT: Duration = Duration::from_secs(5);
/// The default of `disk_wait_s`. Every node of a world returns sooner.
const DISK_WAIT: Duration = Duration::from_secs(600);

/// The parts of a node that run from the start of its process.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) observations: Observations,
    /// The beats as they have arrived, if a mistake may falsify those in `observations`.
    pub(super) true_beats: Option<Beats>,
    pub(super) table: LeaseTable,
    /// The last term in which it was elected, and when a majority last answered it.
    pub(super) term: u64,
    pub(super) quorum_at: Option<Moment>,
    pub(super) given_up: BTreeSet<RaftId>,
    pub(super) targets: Arc<Targets>,
    /// Set once the node has received the signal to stop.
    pub(super) stop: Option<Stop>,
    pub(super) follows_planned_stop: bool,
    /// The entry for which `targets` was computed.
    targets_at: usize,
    leadership: Leadership,
    /// What the present round looks at.
    round: Option<(Arc<Cluster>, Arc<Targets>)>,
    is_waiting: bool,
}

impl Membership {
    pub(super) fn new(scenario: &Scenario, raft_id: RaftId, follows_planned_stop: bool) -> Self {
        let periods = if scenario.features.has(Feature::ShortPeriods) {
            SHORT_PERIODS
        } else {
            Periods::DEFAULT
        };
        let disk_wait = match scenario.mistake {
            Some(Mistake::StopNotAwaited) => Duration::ZERO,
            _ if scenario.features.has(Feature::ShortDiskWait) => SHORT_DISK_WAIT,
            _ => DISK_WAIT,
        };
        let has_durable = scenario.rules.has(Ack::Disk);
        Self {
            observations: Observations::new(raft_id, periods),
            true_beats: scenario.mistake.map(|_| Beats::default()),
            table: LeaseTable::default(),
            term: 0,
            quorum_at: None,
            given_up: BTreeSet::new(),
            targets: Arc::default(),
            stop: None,
            follows_planned_stop,
            targets_at: 0,
            leadership: Leadership::new(Settings {
                raft_id,
                disk_wait,
                has_durable,
                follows_planned_stop,
                periods,
            }),
            round: None,
            is_waiting: false,
        }
    }

    pub(super) fn true_beats(&self) -> &Beats {
        self.true_beats.as_ref().unwrap_or(&self.observations.beats)
    }
}

impl World {
    /// A node has become the leader.
    pub(super) fn elected(&mut self, at: usize) {
        let in_haste = self.scenario.mistake == Some(Mistake::NewLeaderInHaste);
        let since = if in_haste {
            Timestamp(0)
        } else {
            self.timestamp(at)
        };
        self.slots[at].membership.table.elected(since);
    }

    /// A node takes the agreed state, the voters and the news of gossip.
    pub(super) fn observe(&mut self, at: usize) {
        let (now, status) = (self.timestamp(at), self.raft_status(at));
        let slot = &mut self.slots[at];
        let (cluster, membership) = (
            &self.agreement.state(slot.applied).cluster,
            &mut slot.membership,
        );
        membership.observations.observe(now, cluster, &status);
        membership.table.tidy(now, cluster);
        if let Some(beats) = &mut membership.true_beats {
            beats.observe_vote(now, status.voters.contains(&slot.raft_id));
            beats.observe(now, cluster);
        }
        self.update_targets(at);
    }

    pub(super) fn update_targets(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        let membership = &mut slot.membership;
        let given_up = match &slot.program {
            Program::Node(node) => gossip::given_up(&node.gossip_states),
            _ => BTreeSet::new(),
        };
        if membership.targets_at != slot.applied || membership.given_up != given_up {
            let cluster = &self.agreement.state(slot.applied).cluster;
            membership.targets = Arc::new(placement::targets(cluster, &given_up));
            (membership.targets_at, membership.given_up) = (slot.applied, given_up);
        }
    }

    /// Performs the work of a node that considers itself the leader, up to its next decision.
    pub(super) fn lead(&mut self, at: usize) {
        let slot = &self.slots[at];
        if slot.membership.is_waiting || slot.pause.is_some() {
            return;
        }
        if slot.membership.round.is_none() {
            if !self.agreement.believes[at] || self.is_muted(at) {
                return;
            }
            let cluster = &self.agreement.state(slot.applied).cluster;
            if cluster.founding().is_none() {
                return self.found(at);
            }
            let cluster = leading::cluster(self.scenario.mistake, cluster)
                .map_or_else(|| Arc::clone(cluster), Arc::new);
            let membership = &mut self.slots[at].membership;
            membership.round = Some((cluster, Arc::clone(&membership.targets)));
        }
        let Some((decision, cluster)) = self.next_decision(at) else {
            self.slots[at].membership.round = None;
            return;
        };
        self.trace.count(Case::of_decision(&decision));
        let mut delay = Duration::ZERO;
        if let Decision::StartEmpty(assignments) = &decision {
            self.judge_plan(at, &cluster, assignments);
            delay = self.wake_given_up(&cluster, assignments);
        }
        let starts_empty = matches!(decision, Decision::StartEmpty(_));
        self.wait_for(
            at,
            vec![decision.into_request(cluster.format())],
            starts_empty,
            delay,
        );
    }

    fn next_decision(&mut self, at: usize) -> Option<(Decision, Arc<Cluster>)> {
        let (now, status) = (self.timestamp(at), self.raft_status(at));
        let Membership {
            round,
            given_up,
            leadership,
            observations,
            table,
            ..
        } = &mut self.slots[at].membership;
        let (cluster, targets) = round.as_ref()?;
        let view = View {
            cluster,
            targets,
            status: &status,
            given_up,
            sole_owner: None,
        };
        let mut empty = LeaseTable::default();
        let leases = if self.scenario.mistake == Some(Mistake::LapseNotWaited) {
            empty.elected(Timestamp(0));
            &mut empty
        } else {
            table
        };
        let decision = leadership.next(now, view, observations, leases);
        if self.scenario.mistake == Some(Mistake::GrantedMeanwhile) {
            leases.grant_again(&leases.withheld().clone());
        }
        Some((decision?, Arc::clone(cluster)))
    }

    fn found(&mut self, at: usize) {
        let format = self.scenario.format;
        let has_webhooks = self.scenario.features.has(Feature::Webhooks);
        let commands = [
            (!format.is_one()).then_some(Command::Format(format)),
            Some(Command::Found(self.founding.clone())),
            has_webhooks.then(|| Command::App(Box::new(webhooks::stored_app()))),
        ];
        let requests = commands
            .into_iter()
            .flatten()
            .map(RaftRequest::Propose)
            .collect();
        self.wait_for(at, requests, false, Duration::ZERO);
    }

    fn wait_for(
        &mut self,
        at: usize,
        requests: Vec<RaftRequest>,
        starts_empty: bool,
        delay: Duration,
    ) {
        let lead = Lead {
            term: self.slots[at].membership.term,
            starts_empty,
            has_quorum: self.has_quorum(at),
        };
        self.slots[at].membership.is_waiting = true;
        self.request(at, requests, Some(lead), delay);
    }

    /// A leader receives the result of its decision, and goes on with its round.
    pub(super) fn finish_decision(&mut self, at: usize, is_done: bool) {
        let life = self.slots[at].life;
        self.catch_up(at);
        if self.slots[at].life != life {
            return;
        }
        let status = self.raft_status(at);
        let membership = &mut self.slots[at].membership;
        membership.is_waiting = false;
        if membership.round.is_some() {
            membership
                .leadership
                .finished(is_done, &status, &mut membership.table);
            self.lead(at);
        }
    }
}
