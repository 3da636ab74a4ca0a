//! Draws a cluster and its faults from a seed, and decides which channels they may cost.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const GATEWAYS: [&str; 3] = ["g1", "g2", "g3"];
const MASTODON_GATEWAYS: [&str; 2] = ["m1", "m2"];
const ROUNDS: usize = 2;
/// The faults of a round begin within this time.
const SPREAD_MS: u64 = 1_200;
/// No time, and the times after which a standby, a lease, a gateway and a node count as lost.
const LENGTHS_MS: [u64; 6] = [0, 100, 400, 2_000, 3_500, 7_000];

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) nodes: &'static [&'static str],
    /// Whether the last node is a witness.
    pub(super) has_witness: bool,
    pub(super) gateways: &'static [&'static str],
    pub(super) workers: u8,
    pub(super) has_webhook: bool,
    /// The gateways that serve Mastodon instead of apps. There may be none.
    pub(super) mastodon_gateways: &'static [&'static str],
    /// The settings of two namespaces.
    pub(super) namespaces: [Namespace; 2],
    /// The faults of a round overlap. The cluster heals between two rounds.
    pub(super) rounds: Vec<Vec<Window>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Namespace {
    pub(super) is_durable: bool,
    pub(super) requires_standby: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) target: Target,
    pub(super) fault: Fault,
    pub(super) after: Duration,
    pub(super) lasts: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Node(&'static str),
    Gateway(&'static str),
    Nats,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGSTOP.
    Pause,
    /// SIGTERM.
    Stop,
    /// SIGKILL.
    Kill,
    /// SIGKILL, and an empty data directory.
    LostDisk,
}

impl Window {
    fn draw(target: Target, may_lose_disk: bool, random: &mut StdRng) -> Self {
        use Fault::{Kill, LostDisk, Pause, Stop};
        let faults: &[Fault] = match target {
            Target::Node(_) if may_lose_disk => &[Pause, Stop, Kill, Kill, LostDisk],
            Target::Node(_) | Target::Gateway(_) => &[Pause, Stop, Kill],
            Target::Nats => &[Pause, Kill],
        };
        Self {
            target,
            fault: *faults.choose(random).unwrap(),
            after: Duration::from_millis(random.random_range(0..SPREAD_MS)),
            lasts: Duration::from_millis(*LENGTHS_MS.choose(random).unwrap()),
        }
    }
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut namespace = |durable| Namespace {
            is_durable: random.random_bool(durable),
            requires_standby: random.random_bool(0.4),
        };
        let mut plan = Self {
            namespaces: [namespace(0.75), namespace(0.15)],
            nodes: &NODES[..*[3, 3, 4, 5].choose(random).unwrap()],
            has_witness: random.random_bool(0.2),
            gateways: &GATEWAYS[..random.random_range(2..=3)],
            workers: random.random_range(1..=3),
            has_webhook: random.random(),
            mastodon_gateways: &[],
            rounds: Vec::new(),
        };
        plan.rounds = (0..ROUNDS).map(|_| plan.draw_round(random)).collect();
        if !random.random_bool(0.4) {
            plan.mastodon_gateways = &MASTODON_GATEWAYS;
        }
        for name in plan.mastodon_gateways {
            for round in &mut plan.rounds {
                let window = Window::draw(Target::Gateway(name), false, random);
                round.extend(random.random_bool(0.3).then_some(window));
            }
        }
        plan
    }

    fn draw_round(&self, random: &mut StdRng) -> Vec<Window> {
        let mut nodes = Vec::from_iter(self.nodes.iter().map(|name| Target::Node(name)));
        nodes.shuffle(random);
        nodes.truncate(*[1, 1, 2, 2, 3, NODES.len()].choose(random).unwrap());
        let gateways = self.gateways.iter().map(|name| Target::Gateway(name));
        let others = Vec::from_iter(
            gateways
                .chain([Target::Nats])
                .filter(|_| random.random_bool(0.3)),
        );
        let targets = nodes.into_iter().chain(others).enumerate();
        // Two lost disks can be a majority, which needs an operator.
        let windows = targets.map(|(place, target)| Window::draw(target, place == 0, random));
        windows.collect()
    }

    /// Whether the faults of a round can destroy all copies of an acknowledged publication.
    pub(super) fn may_lose(&self, round: &[Window], namespace: Namespace) -> bool {
        let witness = self.nodes.last().filter(|_| self.has_witness);
        let has_copies = |window: &&Window| matches!(window.target, Target::Node(name) if witness != Some(&name));
        let harmed = round.iter().filter(has_copies);
        let destroyed = harmed.clone().filter(|window| match window.fault {
            Fault::Pause | Fault::Stop => false,
            Fault::Kill => !namespace.is_durable,
            Fault::LostDisk => true,
        });
        // An owner drops a standby that is away. Its copy is not used again, even if it is required.
        destroyed.count() > 0 && harmed.count() > 1
    }
}

/// Whether a round can cost Mastodon's timelines a gap. Redis keeps nothing for a node that does not
/// listen, and a node hands its subscriptions over only if another one takes its shards at once.
pub(super) fn may_interrupt_timelines(round: &[Window]) -> bool {
    !matches!(
        round,
        [Window {
            fault: Fault::Stop,
            ..
        }]
    )
}

#[test]
fn only_a_round_that_can_destroy_all_copies_may_lose() {
    use Fault::{Kill, LostDisk, Pause, Stop};
    let plan = Plan {
        has_witness: false,
        ..Plan::draw(0)
    };
    // In memory, and on disk.
    let losses = |faults: &[Fault]| {
        let round = Vec::from_iter(faults.iter().zip(NODES).map(|(fault, node)| Window {
            target: Target::Node(node),
            fault: *fault,
            after: Duration::ZERO,
            lasts: Duration::ZERO,
        }));
        [false, true].map(|is_durable| {
            plan.may_lose(
                &round,
                Namespace {
                    is_durable,
                    requires_standby: true,
                },
            )
        })
    };
    assert_eq!(losses(&[LostDisk]), [false; 2]);
    assert_eq!(losses(&[Stop, Stop, Pause]), [false; 2]);
    assert_eq!(losses(&[Kill, Pause]), [true, false]);
    assert_eq!(losses(&[LostDisk, Kill]), [true; 2]);
}
