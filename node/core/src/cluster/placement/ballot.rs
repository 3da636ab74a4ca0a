//! Chooses the best voters among the members, and the next step towards them.
//!
//! Three or five nodes vote, because an even number tolerates no more failures than one voter
//! less. For each size, the votes are spread over the zones as evenly as possible, then over
//! machines. Within that limit witnesses come first, and then present voters, because every change
//! is a risk.
//!
//! Members are always in the order of their names. Of the nodes that stop together, the first by
//! name keep their votes, and [the same nodes](crate::cluster::stopping) stay while they are needed.

use std::collections::BTreeSet;

use crate::cluster::RaftId;

/// The possible numbers of voters in a cluster of three or more members.
const SIZES: [usize; 2] = [3, 5];

/// A member, as the leader sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) id: RaftId,
    pub(super) zone: &'a str,
    pub(super) machine: Option<&'a str>,
    pub(super) is_witness: bool,
    pub(super) votes: bool,
    pub(super) leads: bool,
    pub(super) drains: bool,
    /// It sends beats and has almost the whole log.
    pub(super) answers: bool,
    /// It has not answered for a long time, or its disk is stalled.
    pub(super) has_failed: bool,
}

impl Candidate<'_> {
    /// Whether its vote is available now, and will remain so.
    fn is_steady(&self) -> bool {
        self.answers && !self.drains && !self.has_failed
    }

    /// Whether it is steady, or a voter that may only be restarting.
    fn is_usable(&self) -> bool {
        self.is_steady() || (self.votes && !self.has_failed)
    }
}

/// The quality of a choice. The fields are in the order of their importance.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    has_majority: bool,
    survives_any_zone: bool,
    /// How many more voters may fail.
    spare: usize,
    size: usize,
}

/// The number of votes that decides among this many voters.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The voters after the next change. `None`: they are the best ones, or no change is safe now.
/// `voting` may contain nodes that are not members any more.
pub(super) fn next(
    voting: &BTreeSet<RaftId>,
    members: &[Candidate<'_>],
) -> Option<BTreeSet<RaftId>> {
    let next = step(voting, &goal(voting.len(), members), members);
    let answering = members.iter().filter(|member| member.answers);
    let answering = answering.filter(|member| next.contains(&member.id)).count();
    (next != *voting && answering >= majority(next.len())).then_some(next)
}

fn goal(voters: usize, members: &[Candidate<'_>]) -> BTreeSet<RaftId> {
    let present = || members.iter().filter(|member| member.votes);
    let is_at_risk = present().filter(|member| member.is_steady()).count() < majority(voters);
    let rescue = is_at_risk.then(|| best(members, Candidate::is_steady));
    let rescue = rescue.flatten().filter(|(score, _)| score.has_majority);
    match rescue.or_else(|| best(members, Candidate::is_usable)) {
        Some((_, chosen)) => chosen,
        // Fewer than three nodes can vote, and two are no better than one.
        None => present().map(|member| member.id).collect(),
    }
}

fn best<'a>(
    members: &[Candidate<'a>],
    counts: fn(&Candidate<'a>) -> bool,
) -> Option<(Score, BTreeSet<RaftId>)> {
    let choices = SIZES.into_iter().map(|size| choice(members, size, counts));
    choices.flatten().max()
}

/// The best voters of one size. If too few members count, present voters fill the other places.
fn choice<'a>(
    members: &[Candidate<'a>],
    size: usize,
    counts: fn(&Candidate<'a>) -> bool,
) -> Option<(Score, BTreeSet<RaftId>)> {
    let (mut open, mut others): (Vec<Candidate<'a>>, Vec<_>) =
        members.iter().copied().partition(counts);
    let mut chosen: Vec<Candidate<'a>> = Vec::new();
    let in_zone = |chosen: &[Candidate<'_>], zone: &str| {
        chosen.iter().filter(|voter| voter.zone == zone).count()
    };
    while chosen.len() < size
        && let Some(at) = (0..open.len()).min_by_key(|at| {
            let node = &open[*at];
            let rank = [node.is_witness, node.votes, node.is_steady(), node.leads];
            let shares =
                |voter: &&Candidate<'_>| node.machine.is_some() && voter.machine == node.machine;
            let on_machine = chosen.iter().filter(shares).count();
            (
                in_zone(&chosen, node.zone),
                on_machine,
                rank.map(|is_met| !is_met),
            )
        })
    {
        chosen.push(open.remove(at));
    }
    let largest_zone = chosen
        .iter()
        .map(|member| in_zone(&chosen, member.zone))
        .max();
    let score = Score {
        has_majority: chosen.len() >= majority(size),
        survives_any_zone: chosen.len() - largest_zone.unwrap_or(0) >= majority(size),
        spare: chosen.len().saturating_sub(majority(size)),
        size,
    };
    others.retain(|member| member.votes);
    others.sort_by_key(|member| (!member.answers, member.has_failed));
    let all = chosen.iter().chain(&others).take(size);
    let all: BTreeSet<RaftId> = all.map(|member| member.id).collect();
    (all.len() == size).then_some((score, all))
}

/// Takes one vote away, and gives it to another node if the goal has one. When no vote has to be
/// taken away, the new voters are added together, so that their number stays odd.
fn step(
    voting: &BTreeSet<RaftId>,
    goal: &BTreeSet<RaftId>,
    members: &[Candidate<'_>],
) -> BTreeSet<RaftId> {
    let is_member = |id: &RaftId| members.iter().any(|member| member.id == *id);
    let removed = voting.iter().copied().find(|id| !is_member(id));
    let surplus = members
        .iter()
        .filter(|member| member.votes && !goal.contains(&member.id));
    let least_useful = surplus.max_by_key(|member| {
        (
            !member.answers,
            !member.is_steady(),
            member.drains || !member.leads,
        )
    });
    let Some(leaving) = removed.or(least_useful.map(|member| member.id)) else {
        return goal.clone();
    };
    let staying = voting.iter().copied().filter(|id| *id != leaving);
    let entering = goal.difference(voting).copied().take(1);
    staying.chain(entering).collect()
}

#[cfg(test)]
mod tests;
