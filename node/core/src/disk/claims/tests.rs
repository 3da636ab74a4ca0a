use proto::format::Format;
use proto::id::Incarnation;

use super::*;
use crate::cluster::placement::{self, LeaderView};
use crate::cluster::tests::{founding, node, registration};
use crate::cluster::{
    Assignment, AssignmentKind, Command, Registration, Replica, ReplicaSet, Standby,
};

const SHARD: ShardId = ShardId(0);
const FENCE: Fence = Fence(5);

/// A start of the node `a`, which has owned the only shard. Its standby `b` is in sync.
struct Restart {
    cluster: Cluster,
    claimant: Claimant,
    index: u64,
    me: NodeRef,
}

impl Restart {
    fn new(checkpoint: Claims) -> Self {
        let (a, b) = (node("a", 3), node("b", 4));
        let commands = [
            Command::Format(Format::Two),
            Command::Found(founding(1, 2)),
            Command::Register(registration("a", 1)),
            Command::Register(registration("b", 1)),
            Command::Assign(vec![Assignment {
                shard: SHARD,
                owner: a.clone(),
                under: None,
                version: None,
                how: AssignmentKind::Fresh,
            }]),
            Command::Replicas(vec![ReplicaSet {
                shard: SHARD,
                owner: a.clone(),
                fence: FENCE,
                version: FENCE.0,
                standbys: vec![Standby {
                    node: b,
                    state: Replica::InSync,
                }],
            }]),
        ];
        let label = Label {
            shard: SHARD,
            fence: FENCE,
            incarnation: Incarnation(3),
        };
        let mut restart = Self {
            cluster: Cluster::default(),
            claimant: Claimant::new(checkpoint, vec![label], false),
            index: 0,
            me: a,
        };
        commands.into_iter().for_each(|entry| restart.apply(entry));
        restart
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.cluster.apply(self.index, command);
    }

    fn register(&mut self, living: &LivingStandbys) {
        self.apply(Command::Register(Registration {
            kept: self.claimant.claims(&self.cluster, living),
            ..registration("a", self.index)
        }));
        self.me = node("a", self.index);
    }

    fn next(&mut self, ms: u64, living: &LivingStandbys) -> ClaimStep {
        self.claimant
            .next(Timestamp(ms), &self.cluster, &self.me, living)
    }

    /// The owner, if it continues with a copy.
    fn successor(&self) -> Option<&NodeRef> {
        let row = self.cluster.rows()[0].as_ref().unwrap();
        row.promoted.then_some(&row.owner)
    }
}

fn b_answers() -> LivingStandbys {
    let b = node("b", 4).id;
    let row = StandbyInfo {
        shard: SHARD,
        fence: FENCE,
        in_sync: vec![b.clone()],
        moves_to: None,
    };
    LivingStandbys::of(vec![(b, vec![row])])
}

#[test]
fn a_living_standby_wins_over_the_log() {
    let mut restart = Restart::new(Claims::new());
    restart.register(&b_answers());
    assert_eq!(restart.next(0, &b_answers()), ClaimStep::Wait);
    let plan = placement::plan(&restart.cluster, &LeaderView::nothing());
    restart.apply(Command::Assign(plan.promotions));
    assert_eq!(restart.next(10, &b_answers()), ClaimStep::Serve);
    assert_eq!(restart.successor(), Some(&node("b", 4)));
}

#[test]
fn a_living_standby_wins_also_if_only_this_node_knows_that_it_is_in_sync() {
    let mut restart = Restart::new(Claims::new());
    let living = LivingStandbys::of(vec![(node("b", 4).id, Vec::new())]);
    restart.register(&living);
    assert_eq!(restart.successor(), None);
    assert_eq!(restart.next(0, &living), ClaimStep::Wait);
}

#[test]
fn a_checkpoint_and_a_log_without_a_living_standby_are_claimed_at_once() {
    for (checkpoint, living) in [
        (vec![(FENCE, vec![SHARD])], b_answers()),
        (Claims::new(), LivingStandbys::default()),
    ] {
        let mut restart = Restart::new(checkpoint);
        restart.register(&living);
        assert_eq!(restart.successor(), Some(&restart.me));
        assert_eq!(restart.next(0, &living), ClaimStep::Serve);
    }
}

#[test]
fn the_log_is_claimed_after_all_if_the_standby_dies_or_restarts_first() {
    for restarts in [false, true] {
        let mut restart = Restart::new(Claims::new());
        restart.register(&b_answers());
        assert_eq!(restart.next(0, &b_answers()), ClaimStep::Wait);
        let mut living = LivingStandbys::default();
        if restarts {
            restart.apply(Command::Register(registration("b", 2)));
            living = b_answers();
        }
        assert_eq!(restart.next(10, &living), ClaimStep::Register);
        restart.register(&living);
        assert_eq!(restart.next(20, &living), ClaimStep::Serve);
        assert_eq!(restart.successor(), Some(&restart.me));
    }
}

#[test]
fn a_node_does_not_wait_forever_for_a_promotion() {
    let (mut restart, living) = (Restart::new(Claims::new()), b_answers());
    restart.register(&living);
    let served_at = (0..600).map(|tick| tick * 100).find(|ms| {
        let step = restart.next(*ms, &living);
        if step == ClaimStep::Register {
            restart.register(&living);
        }
        step == ClaimStep::Serve
    });
    assert!(served_at.is_some_and(|ms| ms >= 30_000), "{served_at:?}");
    assert_eq!(restart.successor(), Some(&restart.me));
}
