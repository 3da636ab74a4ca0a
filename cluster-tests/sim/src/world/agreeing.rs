//! Elections, commits, and when nodes learn of them. Drives the model of
//! [`agreement`](super::super::agreement).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use node_core::cluster::leadership::RaftRequest;
use node_core::cluster::raft_status::RaftStatus;
use node_core::cluster::{Command, Outcome, RaftId};

use super::{Event, Program, World};
use crate::coverage::Case;
use crate::mistakes::leading;
use crate::trace::Fact;

/// A node keeps up if it lacks at most this many entries.
const LAG_MAX: usize = 10;
/// With a longer round trip to a majority, the other voters elect another leader.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);

/// Requests to Raft that are on their way.
#[derive(Debug)]
pub(super) struct Proposal {
    by: usize,
    life: u32,
    requests: Vec<RaftRequest>,
    /// Set if a leader waits for the result.
    lead: Option<Lead>,
}

/// What the model knows about a decision of a leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lead {
    pub(super) term: u64,
    /// Whether the decision relies on expired leases.
    pub(super) starts_empty: bool,
    /// Whether a majority has answered the leader lately.
    pub(super) has_quorum: bool,
}

impl World {
    pub(super) fn place_of_raft(&self, raft_id: RaftId) -> Option<usize> {
        self.slots[..self.nodes()]
            .iter()
            .position(|slot| slot.raft_id == raft_id)
    }

    /// The round trip from a node to a majority of the voters. `None`: it reaches none.
    pub(super) fn quorum_round_trip(&self, at: usize) -> Option<Duration> {
        let lives = |at: usize| {
            !matches!(self.slots[at].program, Program::Down) && self.slots[at].pause.is_none()
        };
        let of = |voters: &BTreeSet<RaftId>| {
            let places = voters.iter().filter_map(|voter| self.place_of_raft(*voter));
            let reached = places
                .filter(|other| lives(*other) && self.network.connected(at as u8, *other as u8));
            let mut delays: Vec<_> = reached.map(|other| self.network.delay(at, other)).collect();
            delays.sort();
            Some(2 * *delays.get(voters.len() / 2)?)
        };
        let next = self
            .agreement
            .next_voters
            .as_ref()
            .map_or(Some(Duration::ZERO), of)?;
        Some(of(&self.agreement.voters).filter(|_| lives(at))?.max(next))
    }

    /// Whether a node runs and can reach a majority, and Raft may decide anything.
    pub(super) fn has_majority(&self, at: usize) -> bool {
        !self.agreement.suspended && self.quorum_round_trip(at).is_some()
    }

    /// Whether the other voters are no majority. Without the disk of such a node, only
    /// `dunlin nodes recover` would help.
    pub(super) fn needs_vote_of(&self, at: usize) -> bool {
        let mut sets = [&self.agreement.voters]
            .into_iter()
            .chain(&self.agreement.next_voters);
        sets.any(|voters| {
            let others = voters
                .iter()
                .filter_map(|voter| self.place_of_raft(*voter))
                .filter(|other| *other != at);
            2 * others.count() <= voters.len()
        })
    }

    /// Whether a node is the leader of the majority.
    pub(super) fn leads(&self, at: usize) -> bool {
        self.agreement.leader == Some(at as u8) && self.has_majority(at)
    }

    /// The leader of the majority, if a node reaches it.
    pub(super) fn leader_of(&self, at: usize) -> Option<usize> {
        let leader = usize::from(self.agreement.leader?);
        let slot = &self.slots[at];
        let runs = slot.pause.is_none() && !matches!(slot.program, Program::Down);
        (runs && self.network.connected(at as u8, leader as u8) && self.has_majority(leader))
            .then_some(leader)
    }

    /// Whether a majority has answered a leader lately.
    pub(super) fn has_quorum(&self, at: usize) -> bool {
        let silence_max = Duration::from_millis(RaftStatus::QUORUM_SILENCE_MS);
        self.slots[at]
            .membership
            .quorum_at
            .is_some_and(|at| self.now.since(at) < silence_max)
    }

    /// What a node sees of Raft.
    pub(super) fn raft_status(&self, at: usize) -> RaftStatus {
        let (slot, agreement) = (&self.slots[at], &self.agreement);
        let leads = agreement.believes[at];
        let leader = if leads {
            self.has_quorum(at).then_some(at)
        } else {
            self.leader_of(at)
        };
        let keeps_up = |other: &usize| {
            self.slots[*other].applied + LAG_MAX >= agreement.length()
                && self.network.connected(at as u8, *other as u8)
        };
        let keep_up = (0..self.nodes()).filter(|other| leads && keeps_up(other));
        let mut status = RaftStatus {
            leader: leader.map(|leader| self.slots[leader].raft_id),
            leads,
            term: slot.membership.term,
            voters: slot.voters.clone(),
            unfinished: agreement.next_voters.clone(),
            members: agreement.members.clone(),
            keep_up: keep_up.map(|other| self.slots[other].raft_id).collect(),
            last_log: agreement.length() as u64,
            applied: slot.applied as u64,
            failure: None,
        };
        leading::status(self.scenario.mistake, slot.raft_id, &mut status);
        status
    }

    /// Whether a leader does not receive the beats of a majority. It then proposes nothing, and lets
    /// another node lead.
    pub(super) fn is_muted(&self, at: usize) -> bool {
        let slot = &self.slots[at];
        let cluster = &self.agreement.state(slot.applied).cluster;
        slot.membership
            .observations
            .is_isolated(self.timestamp(at), cluster, &self.raft_status(at))
    }

    pub(super) fn elect(&mut self) {
        let at = self.soon(80_000, 250_000);
        self.schedule(at, Event::Election);
        // A leader that applies nothing is replaced after some seconds.
        let may_lag = self.random.chance(950);
        let can_lead = |world: &Self, at: usize| {
            world.has_majority(at) && world.quorum_round_trip(at) < Some(ROUND_TRIP_MAX)
        };
        if let Some(leader) = self.agreement.leader {
            let at = usize::from(leader);
            if can_lead(self, at) && !self.is_muted(at) && (may_lag || !self.slots[at].lags) {
                self.slots[at].membership.quorum_at = Some(self.now);
                if let Some(kept) = self.kept.take() {
                    self.conclude(kept, true);
                }
                return;
            }
            self.agreement.leader = None;
            let at = self.soon(0, 3_000_000);
            self.schedule(at, Event::StopBelieving(leader));
        }
        let voters = self
            .agreement
            .all_voters()
            .into_iter()
            .filter_map(|voter| self.place_of_raft(voter));
        let mut able: Vec<usize> = voters
            .filter(|at| can_lead(self, *at) && !self.slots[*at].lags)
            .collect();
        able.sort_unstable();
        if able.is_empty() {
            return;
        }
        let leader = *self.random.pick(&able);
        self.agreement.leader = Some(leader as u8);
        self.agreement.term += 1;
        self.agreement.believes[leader] = true;
        self.trace.add(Fact::Elected { node: leader as u8 });
        let slot = &mut self.slots[leader];
        slot.voters = self.agreement.all_voters();
        (slot.membership.term, slot.membership.quorum_at) = (self.agreement.term, Some(self.now));
        self.elected(leader);
        if let Some(kept) = self.kept.take() {
            let is_committed = (kept.by == leader || self.random.chance(300))
                && self.trace.count(Case::KeptEntryCommitted);
            self.conclude(kept, is_committed);
        }
    }

    /// A leader considers itself the leader until it learns of another one.
    pub(super) fn stop_believing(&mut self, node: u8) {
        let at = usize::from(node);
        if self.slots[at].pause.is_some() || self.agreement.leader.is_none() {
            let later = self.soon(100_000, 500_000);
            return self.schedule(later, Event::StopBelieving(node));
        }
        if self.agreement.leader != Some(node) && !self.agreement.stubborn[at] {
            self.agreement.believes[at] = false;
            self.slots[at].membership.table.deposed();
        }
    }

    /// A node sends a command to the leader, and does not wait for the result.
    pub(super) fn propose(&mut self, by: usize, command: Command) {
        self.request(
            by,
            vec![RaftRequest::Propose(command)],
            None,
            Duration::ZERO,
        );
    }

    /// Passes requests to Raft. They take at least `delay`.
    pub(super) fn request(
        &mut self,
        by: usize,
        requests: Vec<RaftRequest>,
        lead: Option<Lead>,
        delay: Duration,
    ) {
        let leader = self.leader_of(by).filter(|_| lead.is_none()).unwrap_or(by);
        let path =
            self.network.delay(by, leader) + self.quorum_round_trip(leader).unwrap_or_default();
        let at_most = *self.random.pick(&[5_000, 5_000, 20_000, 20_000, 300_000]);
        let at = self.soon(500, at_most) + path + delay;
        let life = self.slots[by].life;
        self.schedule(
            at,
            Event::Commit(Box::new(Proposal {
                by,
                life,
                requests,
                lead,
            })),
        );
    }

    pub(super) fn commit(&mut self, mut proposal: Proposal) {
        let by = proposal.by;
        if self.slots[by].life != proposal.life {
            return;
        }
        let Some(lead) = proposal.lead else {
            let now = self.timestamp(by);
            if let (
                Program::Node(node),
                [RaftRequest::Propose(Command::Replicas(_) | Command::KeepLogs)],
            ) = (&mut self.slots[by].program, &proposal.requests[..])
            {
                node.proposed(now);
            }
            let leader = self.leader_of(by).filter(|leader| !self.is_muted(*leader));
            if let (Some(leader), [RaftRequest::Propose(Command::Replicas(sets))]) =
                (leader, &mut proposal.requests[..])
            {
                let (now, slot) = (self.timestamp(leader), &mut self.slots[leader]);
                let cluster = &self.agreement.state(slot.applied).cluster;
                let stalls = &mut slot.membership.observations.stalls;
                stalls.review_drops(now, cluster, sets);
            }
            return self.conclude(proposal, leader.is_some());
        };
        let is_last_term = lead.term == self.agreement.term;
        let is_command = matches!(proposal.requests[..], [RaftRequest::Propose(_), ..]);
        if is_last_term && self.leads(by) {
            self.conclude(proposal, true);
        } else if is_last_term && lead.starts_empty {
            self.kept = Some(proposal);
        } else {
            let is_committed = is_command && !lead.starts_empty && self.has_majority(by);
            self.conclude(proposal, is_committed);
        }
    }

    fn conclude(&mut self, proposal: Proposal, is_committed: bool) {
        let Proposal {
            by,
            life,
            requests,
            lead,
        } = proposal;
        for request in requests.into_iter().filter(|_| is_committed) {
            match request {
                RaftRequest::Propose(command) => {
                    if lead.is_some_and(|lead| !lead.has_quorum) {
                        self.judge_without_quorum(&command);
                    }
                    self.decide(command);
                }
                RaftRequest::RemoveLearner(node) => drop(self.agreement.members.remove(&node)),
                // The change takes two entries.
                RaftRequest::SetVoters(voters) if self.agreement.next_voters.is_none() => {
                    self.agreement.next_voters = Some(voters.clone());
                    self.slots[by].voters = self.agreement.all_voters();
                    return self.request(
                        by,
                        vec![RaftRequest::SetVoters(voters)],
                        lead,
                        Duration::ZERO,
                    );
                }
                RaftRequest::SetVoters(_) => {
                    let voters = self
                        .agreement
                        .next_voters
                        .take()
                        .expect("a change has begun");
                    self.set_voters(by, voters);
                }
            }
        }
        if self.slots[by].life != life {
            return;
        }
        if lead.is_some() {
            self.finish_decision(by, is_committed);
        } else if is_committed {
            self.strike_proposer(by);
        }
    }

    /// The other nodes learn of the new voters with the log.
    pub(super) fn set_voters(&mut self, leader: usize, voters: BTreeSet<RaftId>) {
        let places = voters.iter().filter_map(|voter| self.place_of_raft(*voter));
        self.trace.add(Fact::Voters {
            nodes: places.fold(0, |nodes, at| nodes | (1 << at)),
        });
        self.agreement.voters = voters;
        self.slots[leader].voters = self.agreement.all_voters();
    }

    /// Commits a command.
    pub(super) fn decide(&mut self, command: Command) -> Outcome {
        self.record_deaths(&command);
        self.strike_next_owners(&command);
        let before = Arc::clone(&self.agreement.last().cluster);
        let outcome = self.agreement.decide(self.now, command.clone());
        self.judge_entry(&command, &outcome, &before);
        self.record_events(&before);
        let leader = self.agreement.leader.map_or(0, usize::from);
        for node in 0..self.nodes() {
            let soon = self.soon(500, 30_000) + self.network.delay(leader, node);
            self.schedule(soon, Event::CatchUp(node));
        }
        outcome
    }

    /// A node applies the committed entries, if it can receive them.
    pub(super) fn catch_up(&mut self, at: usize) {
        let slot = &self.slots[at];
        let is_member = at < self.nodes() && self.agreement.members.contains(&slot.raft_id);
        if !is_member || slot.lags || self.now < slot.deaf_until {
            return;
        }
        let Some(leader) = self.leader_of(at) else {
            return;
        };
        let now = self.timestamp(at);
        let last = self
            .agreement
            .length_before(self.now, self.network.delay(leader, at))
            .max(slot.applied);
        let slot = &mut self.slots[at];
        (slot.applied, slot.voters) = (last, self.agreement.all_voters());
        let state = self.agreement.state(last);
        let leads = self.agreement.believes[at];
        slot.membership
            .observations
            .exchanges
            .observe(now, &state.cluster);
        match &mut slot.program {
            Program::Node(node)
                if state
                    .cluster
                    .check_incarnation(slot.raft_id, &node.me)
                    .is_err() =>
            {
                self.end_by_itself(at)
            }
            Program::Node(node) => {
                node.follow(now, state, last, leads, &mut self.trace, &mut self.node_out);
                self.perform_node(at);
            }
            Program::Starting {
                registered: Some(registered),
                ..
            } if *registered <= last as u64 => {
                let incarnation = *registered;
                self.begin_node(at, incarnation);
            }
            Program::Starting { .. } | Program::Down | Program::Gateway(_) => {}
        }
    }
}
