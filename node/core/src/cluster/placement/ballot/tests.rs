use proptest::prelude::*;

use super::*;

/// One word for each member: its zone, then `v` (votes), `l` (leads), `w` (witness), `d` (drains),
/// `s` (silent) and `f` (failed). The ids count from 0.
fn members(text: &str) -> Vec<Candidate<'_>> {
    let words = (0..).zip(text.split(' '));
    words
        .map(|(id, word)| {
            let (zone, flags) = word.split_at(1);
            Candidate {
                id,
                zone,
                machine: None,
                is_witness: flags.contains('w'),
                votes: flags.contains(['v', 'l']),
                leads: flags.contains('l'),
                drains: flags.contains('d'),
                answers: !flags.contains(['s', 'f']),
                has_failed: flags.contains('f'),
            }
        })
        .collect()
}

fn voting(members: &[Candidate<'_>]) -> BTreeSet<RaftId> {
    members
        .iter()
        .filter(|member| member.votes)
        .map(|member| member.id)
        .collect()
}

/// Makes all changes, and returns the voters after each.
fn settle(members: &mut [Candidate<'_>]) -> Vec<Vec<RaftId>> {
    let mut steps = Vec::new();
    while let Some(next) = next(&voting(members), members) {
        assert!(voting(members).difference(&next).count() <= 1);
        for member in members.iter_mut() {
            assert!(member.votes || member.is_steady() || !next.contains(&member.id));
            member.votes = next.contains(&member.id);
        }
        steps.push(next.into_iter().collect());
        assert!(steps.len() <= 2 * members.len(), "no end: {steps:?}");
    }
    steps
}

fn steps(text: &str) -> Vec<Vec<RaftId>> {
    settle(&mut members(text))
}

#[track_caller]
fn stays(text: &str) {
    assert_eq!(steps(text), Vec::<Vec<RaftId>>::new());
}

#[test]
fn three_or_five_nodes_vote() {
    stays("Al A");
    stays("Al A As");
    assert_eq!(steps("Al A A"), [[0, 1, 2]]);
    stays("Al Av Av A");
    stays("Al Av Av A As");
    assert_eq!(steps("Al Av Av A A"), [[0, 1, 2, 3, 4]]);
    stays("A Al Av Av Av Av");
    assert_eq!(steps("Av Av Av Al"), [[0, 1, 3]]);
}

#[test]
fn a_node_in_a_third_zone_gets_a_vote_and_the_leader_keeps_its_own() {
    assert_eq!(steps("Av Al Bv C"), [[1, 2, 3]]);
    stays("Av Al Bv B");
}

#[test]
fn voters_of_one_zone_are_on_different_machines() {
    let mut members = members("Al Av Av A");
    for (member, machine) in members.iter_mut().zip(["m", "m", "n", "o"]) {
        member.machine = Some(machine);
    }
    assert_eq!(next(&voting(&members), &members), Some([0, 2, 3].into()));
}

#[test]
fn three_vote_if_five_would_give_one_zone_the_majority() {
    assert_eq!(steps("Al Av Av Bv Cv"), [vec![0, 1, 3, 4], vec![0, 3, 4]]);
}

#[test]
fn a_witness_votes() {
    assert_eq!(steps("Al Av Av Aw"), [[0, 1, 3]]);
    assert_eq!(steps("Al Av Av Bv Bv B Cw"), [[0, 1, 3, 4, 6]]);
}

#[test]
fn a_learner_replaces_a_failed_voter_but_not_one_that_restarts() {
    stays("Al Av Avs A");
    stays("Al Av Avd A");
    assert_eq!(steps("Al Av Avf A"), [[0, 1, 3]]);
    stays("Al Av Avf");
    stays("Al Av Av Av Avf");
    assert_eq!(steps("Al Av Av Avf Avf"), [vec![0, 1, 2, 3], vec![0, 1, 2]]);
}

#[test]
fn the_nodes_that_stay_become_a_majority_when_most_voters_stop() {
    let shrinks = [vec![0, 1, 3, 4], vec![0, 3, 4]];
    assert_eq!(steps("Avd Avd Ald Av Av"), shrinks);
    assert_eq!(steps("Avd Avd Al A"), [[0, 2, 3]]);
    stays("Avd Avd Al Av Av");
    stays("Avd Avd Ald Avd Avd");
}

#[test]
fn no_change_leaves_the_answering_voters_in_a_minority() {
    // Zone A has too many votes, but without one of them only two of four voters would answer.
    stays("Al Av Av Bvs Cvs Bs");
}

/// Three to nine members in up to four zones. The first one leads. With `faults`, the others may
/// drain, be silent or have failed.
fn any_members(faults: bool) -> impl Strategy<Value = Vec<Candidate<'static>>> {
    let zone = prop::sample::select(vec!["A", "B", "C", "D"]);
    let member = (zone, prop::bool::weighted(0.2), any::<bool>(), 0..8);
    prop::collection::vec(member, 3..10).prop_map(move |all| {
        let all = (0..).zip(all);
        all.map(|(id, (zone, is_witness, votes, fault))| {
            let fault = if faults && id > 0 { fault } else { 7 };
            Candidate {
                id,
                zone,
                machine: None,
                is_witness,
                votes: votes || id == 0,
                leads: id == 0,
                drains: fault == 0,
                answers: fault != 1 && fault != 2,
                has_failed: fault == 2,
            }
        })
        .collect()
    })
}

proptest! {
    #[test]
    fn changes_of_voters_converge(mut members in any_members(true)) {
        settle(&mut members);
    }

    #[test]
    fn no_zone_has_a_majority_if_there_are_three_zones(mut members in any_members(false)) {
        settle(&mut members);
        let voters = voting(&members).len();
        prop_assert!(SIZES.contains(&voters));
        let zones: BTreeSet<&str> = members.iter().map(|member| member.zone).collect();
        for zone in &zones {
            let votes = members.iter().filter(|member| member.votes && member.zone == *zone).count();
            prop_assert!(zones.len() < 3 || votes < majority(voters));
        }
    }

    #[test]
    fn a_rolling_restart_changes_no_voter(mut members in any_members(false)) {
        settle(&mut members);
        for restarting in 0..members.len() {
            for (drains, answers) in [(true, true), (true, false), (false, false), (false, true)] {
                for (at, member) in members.iter_mut().enumerate() {
                    member.leads = member.votes && at != restarting;
                }
                members[restarting].drains = drains;
                members[restarting].answers = answers;
                prop_assert_eq!(next(&voting(&members), &members), None);
            }
        }
    }
}
