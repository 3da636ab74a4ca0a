//! The work of the leader: what it decides, in which order, and which leases it withholds meanwhile.
//!
//! The leader works in **rounds**. A round looks at one state of the cluster, and takes the
//! steps in order. [`Leadership::next`] returns one decision at a time, so that the next one
//! sees the current status of Raft. A round ends when a decision fails, or when its term ends.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::format::Format;
use proto::id::{GatewayRef, NodeId, NodeRef};
use proto::time::Timestamp;

use super::destinations::Placement;
use super::detection::{Cause, Unavailable};
use super::lease::LeaseTable;
use super::observations::Observations;
use super::periods::Periods;
use super::placement::{
    self, Absences, LeaderView, MissingVoters, NodeObservations, Outages, RaftNodes, Targets,
    UnregisteredNodes, WaitLimits,
};
use super::raft_status::RaftStatus;
use super::{Assignment, Cluster, Command, RaftId};

/// After this time without a decision, the leader searches for moves only this often.
const QUIET: Duration = Duration::from_secs(1);

/// The steps of a round, the most urgent first.
const STEPS: [Step; 10] = [
    Leadership::replace_owners,
    Leadership::declare_gateways_dead,
    Leadership::record_buses,
    Leadership::record_stalls,
    Leadership::relieve_owners,
    Leadership::move_shards,
    Leadership::cancel_moves,
    Leadership::exchange_shards,
    Leadership::remove_learner,
    Leadership::change_members,
];

type Step = fn(&mut Leadership, &mut Context<'_>) -> Vec<Decision>;

/// What does not change while a node runs.
#[derive(Debug, Clone)]
pub struct Settings {
    /// This node.
    pub raft_id: RaftId,
    /// How long shards wait for a node that may return with their copies.
    pub disk_wait: Duration,
    /// Whether any channel is durable.
    pub has_durable: bool,
    /// Whether the previous process of this node stopped as planned.
    pub follows_planned_stop: bool,
    /// The long periods.
    pub periods: Periods,
}

/// What the leader knows of its cluster.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// The agreed state. It is founded.
    pub cluster: &'a Cluster,
    /// Where the shards should be.
    pub targets: &'a Targets,
    /// The current status of Raft.
    pub status: &'a RaftStatus,
    /// The nodes that gossip has given up.
    pub given_up: &'a BTreeSet<RaftId>,
    /// This node, while it has the state of all shards from a single server. The others get none.
    pub sole_owner: Option<&'a NodeId>,
}

/// A decision of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Standbys become the owners, because these are dead, unreachable or stalled.
    Promote(Vec<Assignment>),
    /// Shards begin without state.
    StartEmpty(Vec<Assignment>),
    /// Most nodes have reported that these gateways are silent.
    GatewaysGone(Vec<GatewayRef>),
    /// A node has lost the bus (`false`), or has it again.
    Bus(NodeRef, bool),
    /// A node is stalled (`true`), or has recovered.
    Stall(NodeRef, bool),
    /// Planned moves are complete.
    Move(Vec<Assignment>),
    /// Moves of single shards cannot be completed.
    CancelMoves(Vec<Placement>),
    /// The busiest node gives the first shard to the least busy one, and takes the second.
    Exchange([Placement; 2]),
    /// A node was added to Raft, and has not registered.
    RemoveLearner(RaftId),
    /// Other nodes should vote.
    SetVoters(BTreeSet<RaftId>),
    /// A change of the voters was begun and not completed.
    FinishVoters(BTreeSet<RaftId>),
    /// A drained node has stayed away.
    RemoveMember(NodeRef),
}

/// A request to Raft.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftRequest {
    /// Append a command to the log.
    Propose(Command),
    /// Replace the voters.
    SetVoters(BTreeSet<RaftId>),
    /// Stop sending the log to a node.
    RemoveLearner(RaftId),
}

impl Decision {
    /// The request that carries the decision out, in a cluster of this format.
    pub fn into_request(self, format: Format) -> RaftRequest {
        RaftRequest::Propose(match self {
            Self::Promote(all) | Self::StartEmpty(all) | Self::Move(all) => Command::Assign(all),
            Self::GatewaysGone(gateways) => Command::GatewaysGone(gateways),
            Self::Bus(node, hears) => Command::Bus { node, hears },
            Self::Stall(node, is_stalled) => Command::Disk { node, is_stalled },
            Self::CancelMoves(placements) => Command::place(placements).in_format(format),
            Self::Exchange(placements) => Command::place(placements).in_format(format),
            Self::RemoveMember(node) => Command::Remove(node),
            Self::RemoveLearner(node) => return RaftRequest::RemoveLearner(node),
            Self::SetVoters(voters) | Self::FinishVoters(voters) => {
                return RaftRequest::SetVoters(voters);
            }
        })
    }
}

/// The state of a node's work as the leader.
#[derive(Debug)]
pub struct Leadership {
    settings: Settings,
    round: Option<Round>,
    unregistered: UnregisteredNodes,
    voting: MissingVoters,
    absences: Absences,
    outages: Outages,
    /// Some leases are withheld until this entry is applied.
    withheld_until: Option<u64>,
    /// When the loads of the nodes were last compared.
    compared_at: Option<Timestamp>,
    load_ratio: Option<f64>,
    /// The last applied entry, and since when it is known.
    applied: (u64, Timestamp),
    /// When the leader last searched for shards that should move.
    searched_at: Timestamp,
}

#[derive(Debug)]
struct Round {
    term: u64,
    steps_taken: usize,
    /// The decisions of the last step that have not been returned yet.
    waiting: VecDeque<Decision>,
}

struct Context<'a> {
    now: Timestamp,
    view: View<'a>,
    observations: &'a mut Observations,
    leases: &'a mut LeaseTable,
}

impl Context<'_> {
    fn out(&self) -> Unavailable {
        let since = self.leases.since().unwrap_or(self.now);
        self.observations
            .out(self.now, self.view.cluster, self.view.status, since)
    }
}

impl Leadership {
    /// For a node that has not led yet.
    pub fn new(settings: Settings) -> Self {
        Self {
            round: None,
            unregistered: UnregisteredNodes::new(settings.periods),
            voting: MissingVoters::default(),
            absences: Absences::new(settings.periods),
            outages: Outages::default(),
            withheld_until: None,
            compared_at: None,
            load_ratio: None,
            applied: (0, Timestamp(0)),
            searched_at: Timestamp(0),
            settings,
        }
    }

    /// The next decision, whose result has to be passed to [`Self::finished`]. `None` ends the round,
    /// and the call after that begins another one. `leases` is the table of the round's term.
    pub fn next(
        &mut self,
        now: Timestamp,
        view: View<'_>,
        observations: &mut Observations,
        leases: &mut LeaseTable,
    ) -> Option<Decision> {
        let status = view.status;
        let mut round = self.round.take().unwrap_or_else(|| Round::begin(status));
        // A plan that relies on ended leases is valid only in its own term, because a later leader
        // may have granted new ones.
        if !status.leads || status.term != round.term {
            self.release_leases(status, leases);
            return None;
        }
        let mut context = Context {
            now,
            view,
            observations,
            leases,
        };
        while round.waiting.is_empty() {
            round.waiting = STEPS.get(round.steps_taken)?(self, &mut context).into();
            round.steps_taken += 1;
        }
        self.round.insert(round).waiting.pop_front()
    }

    /// Takes the result of the last decision. One that is not done may still be committed later.
    pub fn finished(&mut self, is_done: bool, status: &RaftStatus, leases: &mut LeaseTable) {
        let Some(round) = &mut self.round else { return };
        if !is_done {
            round.waiting.clear();
            round.steps_taken = STEPS.len();
        }
        if round.waiting.is_empty() {
            self.release_leases(status, leases);
        }
    }

    /// The load of the busiest node divided by the mean. `None`: it is not known.
    pub fn load_ratio(&self) -> Option<f64> {
        self.load_ratio
    }

    /// No proposal of the last plan follows. It can be committed until the log has passed its end.
    fn release_leases(&mut self, status: &RaftStatus, leases: &mut LeaseTable) {
        if self.withheld_until == Some(u64::MAX) {
            self.withheld_until = Some(status.last_log);
            self.grant_again(status, leases);
        }
    }

    /// Grants the withheld leases again, once the log has passed the index of the proposal.
    fn grant_again(&mut self, status: &RaftStatus, leases: &mut LeaseTable) {
        if self
            .withheld_until
            .take_if(|until| status.applied >= *until)
            .is_some()
        {
            let withheld = leases.withheld().clone();
            leases.grant_again(&withheld);
        }
    }

    /// Gives owners to shards of dead nodes, and to shards that never had one.
    fn replace_owners(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let (
            now,
            View {
                cluster, status, ..
            },
        ) = (context.now, context.view);
        self.grant_again(status, context.leases);
        let mut out = context.out();
        let beats = &context.observations.beats;
        let is_planned = |node: &NodeRef| {
            let drains = cluster
                .members()
                .get(&node.id)
                .is_some_and(|member| member.drains);
            drains || beats.cause(cluster, node) == Cause::Farewell
        };
        context
            .observations
            .stalls
            .count_failures(now, &out, is_planned);
        out.unreachable.extend(excluded(context.view));

        let mut apps = cluster.catalog.entries.values();
        let has_webhooks = apps.any(|app| app.webhooks.is_some() || app.declared.is_some());
        let mut limits = WaitLimits::new(
            self.settings.disk_wait,
            self.settings.has_durable,
            has_webhooks,
        );
        if cluster.has_revocations {
            limits = limits.with_revocations(self.settings.disk_wait);
        }
        let seen = NodeObservations {
            out: &out,
            beats: &context.observations.beats,
            follows_planned_stop: self.settings.follows_planned_stop,
        };
        let awaited = self.outages.awaited(now, limits, cluster, seen);

        // After a split, beats may return before the leader learns of a later term. It would give up
        // the shards of a node that reconnects a moment later, and its entry is decided if it is
        // elected again. The leases have then ended because of its own isolation.
        let has_quorum = status.leader.is_some();
        let lapsed =
            |node: &NodeRef, told| has_quorum && context.leases.lapsed_below_index(now, node, told);
        let plan = placement::plan(
            cluster,
            &LeaderView {
                out,
                awaited,
                lapsed: &lapsed,
            },
        );
        if !plan.withhold.is_empty() {
            context.leases.stop_granting(&plan.withhold);
            self.withheld_until = Some(u64::MAX);
        }
        let mut decisions = unless_empty(plan.promotions, Decision::Promote);
        decisions.extend(unless_empty(plan.afresh, Decision::StartEmpty));
        decisions
    }

    fn declare_gateways_dead(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        // The judge needs the dead nodes only while a gateway is silent.
        let mut judge = std::mem::take(&mut context.observations.gateways);
        let gone = judge.gone(context.now, context.view.cluster, || context.out().dead);
        context.observations.gateways = judge;
        unless_empty(gone, Decision::GatewaysGone)
    }

    fn record_buses(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let changes = context
            .observations
            .buses
            .changes(context.now, context.view.cluster);
        changes
            .into_iter()
            .map(|(node, hears)| Decision::Bus(node, hears))
            .collect()
    }

    fn record_stalls(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let changes = context
            .observations
            .stalls
            .changes(context.now, context.view.cluster);
        changes
            .into_iter()
            .map(|(node, is_stalled)| Decision::Stall(node, is_stalled))
            .collect()
    }

    /// Promotes the standbys of stalled owners that cannot complete planned moves.
    fn relieve_owners(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let cluster = context.view.cluster;
        let stuck = context.observations.stalls.stuck(context.now, cluster);
        if stuck.is_empty() {
            return Vec::new();
        }
        unless_empty(
            placement::relief(cluster, &stuck, &context.out()),
            Decision::Promote,
        )
    }

    /// Completes planned moves whose next owners are ready.
    fn move_shards(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let (now, view) = (context.now, context.view);
        if self.applied.0 != view.status.applied {
            self.applied = (view.status.applied, now);
        }
        if now.since(self.applied.1) >= QUIET && now.since(self.searched_at) < QUIET {
            return Vec::new();
        }
        self.searched_at = now;
        unless_empty(
            placement::moves(view.cluster, view.targets, &context.out()),
            Decision::Move,
        )
    }

    fn cancel_moves(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let cluster = context.view.cluster;
        if cluster.destinations().is_empty() {
            return Vec::new();
        }
        let placements =
            context
                .observations
                .exchanges
                .to_cancel(context.now, cluster, &context.out());
        unless_empty(placements, Decision::CancelMoves)
    }

    /// Compares the loads of the nodes. If one is too busy, it exchanges a shard with the least busy one.
    fn exchange_shards(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let (now, view) = (context.now, context.view);
        if self
            .compared_at
            .is_some_and(|at| now.since(at) < self.settings.periods.work_report)
        {
            return Vec::new();
        }
        self.compared_at = Some(now);
        let out = context.out();
        let balance = context.observations.exchanges.next(
            now,
            view.status.term,
            view.cluster,
            view.targets,
            &out,
        );
        self.load_ratio = balance.ratio;
        Vec::from_iter(balance.exchange.try_into().ok().map(Decision::Exchange))
    }

    fn remove_learner(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let View {
            cluster, status, ..
        } = context.view;
        let learners = &status.members - &status.voters;
        Vec::from_iter(
            self.unregistered
                .overdue(cluster, &learners, context.now)
                .map(Decision::RemoveLearner),
        )
    }

    /// Changes the voters, or else removes a member that has stayed away.
    fn change_members(&mut self, context: &mut Context<'_>) -> Vec<Decision> {
        let (
            now,
            View {
                cluster,
                status,
                given_up,
                ..
            },
        ) = (context.now, context.view);
        let seen = RaftNodes {
            leader: self.settings.raft_id,
            silent: context.observations.beats.missed(now, cluster),
            voting: status.voters.clone(),
            present: status.members.clone(),
            keep_up: status.keep_up.clone(),
            given_up: given_up.clone(),
        };
        let voters = self
            .voting
            .next(now, cluster, &seen)
            .map(Decision::SetVoters);
        Vec::from_iter(voters.or_else(|| {
            self.absences
                .overdue(now, cluster, &seen)
                .map(Decision::RemoveMember)
        }))
    }
}

impl Round {
    /// An unfinished change of the voters comes first, and has a round of its own.
    fn begin(status: &RaftStatus) -> Self {
        let waiting = VecDeque::from_iter(status.unfinished.clone().map(Decision::FinishVoters));
        Self {
            term: status.term,
            steps_taken: if waiting.is_empty() { 0 } else { STEPS.len() },
            waiting,
        }
    }
}

/// The members that get no shards, because another one has the state of all.
fn excluded(view: View<'_>) -> impl Iterator<Item = NodeRef> {
    let members = view.cluster.members().iter();
    let others = members.filter(move |(id, _)| view.sole_owner.is_some_and(|owner| owner != *id));
    others.map(|(id, member)| NodeRef {
        id: id.clone(),
        incarnation: member.incarnation,
    })
}

fn unless_empty<T>(items: Vec<T>, decision: fn(Vec<T>) -> Decision) -> Vec<Decision> {
    Vec::from_iter((!items.is_empty()).then(|| decision(items)))
}

#[cfg(test)]
mod tests;
