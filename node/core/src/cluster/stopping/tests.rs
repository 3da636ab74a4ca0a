use super::*;
use crate::cluster::Command;
use crate::cluster::placement::{LeaderView, plan};
use crate::cluster::tests::{founding, node, registration};

/// One letter for each node.
const NAMES: &str = "abcde";

fn id(name: char) -> RaftId {
    registration(&name.to_string(), 1).raft_id
}

fn life(name: char) -> NodeRef {
    node(&name.to_string(), NAMES.find(name).unwrap() as u64 + 2)
}

struct Scene {
    cluster: Cluster,
    status: RaftStatus,
    silences: BTreeMap<RaftId, Duration>,
}

impl Scene {
    /// All members vote, and `a` owns the only shard.
    fn new(members: &str, draining: &str, running: &str) -> Self {
        let mut cluster = Cluster::default();
        cluster.apply(1, Command::Found(founding(1, 1)));
        for (index, name) in (2..).zip(members.chars()) {
            cluster.apply(index, Command::Register(registration(&name.to_string(), 1)));
        }
        let assignments = plan(&cluster, &LeaderView::nothing()).afresh;
        cluster.apply(10, Command::Assign(assignments));
        for (index, name) in (11..).zip(draining.chars()) {
            cluster.apply(index, Command::Drain(life(name)));
        }
        Self {
            cluster,
            status: RaftStatus {
                leader: Some(id('a')),
                voters: members.chars().map(id).collect(),
                ..RaftStatus::default()
            },
            silences: running
                .chars()
                .map(|name| (id(name), Duration::ZERO))
                .collect(),
        }
    }

    fn stage(&self, stop: &mut Stop, now_ms: u64) -> Stage {
        let view = ClusterView {
            cluster: &self.cluster,
            status: &self.status,
            given_up: &BTreeSet::new(),
            silences: &self.silences,
        };
        stop.stage(Timestamp(now_ms), view)
    }

    /// The stage of a node ten seconds after its signal.
    fn later(&self, name: char) -> Stage {
        let mut stop = Stop::new(life(name), id(name));
        assert_eq!(self.stage(&mut stop, 0), Stage::HandingOver);
        self.stage(&mut stop, 10_000)
    }
}

#[test]
fn a_node_stays_until_its_drain_is_decided_and_its_shards_have_moved() {
    assert_eq!(Scene::new("abc", "", "abc").later('c'), Stage::HandingOver);
    assert_eq!(Scene::new("abc", "a", "abc").later('a'), Stage::HandingOver);
    assert_eq!(Scene::new("abc", "c", "abc").later('c'), Stage::Done);
}

#[test]
fn a_drain_waits_for_a_leader_while_most_voters_run() {
    let without_leader = |running| {
        let mut scene = Scene::new("abc", "a", running);
        scene.status.leader = None;
        scene.later('a')
    };
    assert_eq!(without_leader("ab"), Stage::HandingOver);
    assert_eq!(without_leader("a"), Stage::NoMajority);
}

#[test]
fn only_as_many_voters_stay_as_a_majority_needs() {
    let scene = Scene::new("abcde", "cde", "abcde");
    let stages = ['c', 'd', 'e'].map(|name| scene.later(name));
    assert_eq!(stages, [Stage::VoteNeeded, Stage::Done, Stage::Done]);
    assert_eq!(Scene::new("abc", "c", "ac").later('c'), Stage::VoteNeeded);
}

#[test]
fn no_node_stays_if_its_vote_helps_no_serving_node() {
    assert_eq!(Scene::new("abc", "abc", "abc").later('a'), Stage::Done);
    assert_eq!(Scene::new("abc", "bc", "bc").later('b'), Stage::Done);
    assert_eq!(Scene::new("abcde", "e", "ae").later('e'), Stage::Done);
    assert_eq!(Scene::new("ab", "b", "ab").later('b'), Stage::Done);
}

#[test]
fn a_voter_stays_until_the_change_that_frees_it_is_committed() {
    let mut scene = Scene::new("abcde", "cde", "abcde");
    let mut stop = Stop::new(life('c'), id('c'));
    scene.stage(&mut stop, 0);
    scene.status.voters = "abc".chars().map(id).collect();
    scene.status.last_log = 1;
    assert_eq!(scene.stage(&mut stop, 1_000), Stage::VoteNeeded);
    scene.status.applied = 1;
    assert_eq!(scene.stage(&mut stop, 1_050), Stage::Done);
}
