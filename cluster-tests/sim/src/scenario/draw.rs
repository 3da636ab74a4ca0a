//! Draws a scenario. Each choice has a draw of its own, so every pair of choices occurs. Some worlds
//! have few features and kinds of faults, and many faults of each kind: this is *swarm testing*.

use std::time::Duration;

use proto::format::Format;
use strum::VariantArray;

use super::kinds::{self, Kind};
use super::{CLIENTS_MAX, Path, Replacement, SHARDS_MAX, Scenario};
use crate::clock::Moment;
use crate::faults::{Fault, Window};
use crate::features::Feature;
use crate::mistakes::Mistake;
use crate::random::Random;
use crate::rules::{Ack, History, NAMES, Rules, Settings, Tables};

/// When the faults of a drawn scenario end.
const FAULTS_END: Moment = Moment::ms(46_000);

/// Choices that are not left to the seed.
#[derive(Debug, Clone, Default)]
pub struct Constraints {
    pub nodes: Option<u8>,
    pub gateways: Option<u8>,
    pub mistake: Option<Mistake>,
    /// Features that every world has.
    pub features: Vec<Feature>,
    /// Kinds of faults that every world has, if they are possible in it.
    pub kinds: Vec<Kind>,
}

impl Scenario {
    /// The scenario of a seed.
    pub fn draw(seed: u64, constraints: &Constraints) -> Self {
        // The run has other random numbers than this draw.
        let random = &mut Random::new(Random::new(!seed).draw());
        let nodes = *random.pick(&[1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 7]);
        let nodes = constraints.nodes.unwrap_or(nodes);
        let gateways = *random.pick(&[1, 2, 2, 2, 2, 2, 3, 5]);
        let features = draw_features(&mut random.fork(), constraints);
        let mut scenario = Self {
            reaches: None,
            seed,
            mistake: constraints.mistake,
            replaces: None,
            nodes,
            witnesses: u8::from(random.chance(200) && nodes > 2),
            gateways: constraints.gateways.unwrap_or(gateways),
            shards: *random.pick(&[4, 8, 8, SHARDS_MAX]),
            zones: draw_zones(&mut random.fork(), nodes),
            format: match random.below(1_000) {
                ..200 => Format::One,
                200..350 => Format::Three,
                _ => Format::LATEST,
            },
            features: features.into(),
            rules: Rules::default(),
            tables: Tables::Equal,
            budgets_mib: draw_budgets(&mut random.fork(), nodes, constraints),
            paths: draw_paths(&mut random.fork(), nodes),
            bus_kb_per_s: None,
            clients: (0..random.between(3, u64::from(CLIENTS_MAX) + 1) as u8).collect(),
            publish_every_ms: random.between(20, 200),
            faults_end: FAULTS_END,
            faults: Vec::new(),
        };
        scenario.rules = draw_rules(&mut random.fork(), &scenario);
        scenario.faults = kinds::draw(random, &scenario, &constraints.kinds);
        let replacement = *random.pick(&[
            Replacement::Founded,
            Replacement::FoundedAlike,
            Replacement::Restored,
        ]);
        // Planted mistakes are found sooner if clients can connect from the beginning.
        scenario.replaces =
            Some(replacement).filter(|_| random.chance(80) && constraints.mistake.is_none());
        if scenario.format >= Format::Three {
            use Tables::{AtGateways, AtNodes, Equal};
            scenario.tables = *random.pick(&[Equal, Equal, AtNodes, AtNodes, AtGateways]);
        }
        // They make runs longer, and reveal only their own mistakes.
        if constraints.mistake.is_none_or(Mistake::concerns_crowds) {
            scenario.bus_kb_per_s = *random.pick(&[None, Some(12_500), Some(1_000), Some(1_000)]);
            let crowd = draw_crowd(&mut random.fork(), &scenario);
            scenario.faults.extend(crowd);
            scenario.faults.sort_by_key(|window| window.from);
        }
        scenario
    }
}

/// It comes when the cluster has to serve beside a lasting fault, and may leave before it is served.
fn draw_crowd(random: &mut Random, scenario: &Scenario) -> Option<Window> {
    let fault = Fault::Crowd {
        gateway: random.below(scenario.gateways.into()) as u8,
        channels: *random.pick(&[12, 40]),
    };
    let from = Moment::ms(random.between(18_000, 30_000));
    let to = from + Duration::from_millis(random.between(3_000, 14_000));
    (random.chance(200) && fault.lacks(scenario).is_none()).then_some(Window { from, to, fault })
}

fn draw_features(random: &mut Random, constraints: &Constraints) -> Vec<Feature> {
    let mut is_on = |feature: &Feature| {
        let permille = match feature {
            Feature::Members | Feature::SharedLinks => 650,
            Feature::BareShards | Feature::Mastodon | Feature::Machines => 250,
            Feature::ShortDiskWait => 150,
            // It makes runs longer, and reveals only its own mistakes.
            Feature::Revocation
                if constraints
                    .mistake
                    .is_some_and(|it| !it.concerns_revocations()) =>
            {
                0
            }
            _ => 400,
        };
        random.chance(permille) || constraints.features.contains(feature)
    };
    Feature::VARIANTS
        .iter()
        .copied()
        .filter(|feature| is_on(feature))
        .collect()
}

/// Three zones of unequal size.
fn draw_zones(random: &mut Random, nodes: u8) -> Vec<u8> {
    if nodes < 3 || random.chance(if nodes == 3 { 700 } else { 333 }) {
        return Vec::new();
    }
    let others = (3..nodes).map(|_| *random.pick(&[0, 0, 0, 1, 2]));
    [0].into_iter().chain(others).chain([1, 2]).collect()
}

/// Small and unequal, so that a flood exceeds them several times.
fn draw_budgets(random: &mut Random, nodes: u8, constraints: &Constraints) -> Vec<usize> {
    let has_budgets = random.chance(350) || constraints.kinds.contains(&Kind::Flood);
    (0..nodes)
        .filter(|_| has_budgets)
        .map(|_| *random.pick(&[6, 6, 8, 14]))
        .collect()
}

/// Up to the round trips between the regions of one continent.
fn draw_paths(random: &mut Random, nodes: u8) -> Vec<Path> {
    let delays =
        *random.pick::<&[u64]>(&[&[0], &[0], &[0], &[1, 2], &[0, 1, 10, 20], &[1, 20, 45]]);
    let bandwidths =
        *random.pick::<&[Option<u64>]>(&[&[None], &[None], &[None, Some(100_000), Some(12_000)]]);
    let pairs = (0..nodes).flat_map(|first| (first + 1..nodes).map(move |second| [first, second]));
    let paths = pairs.map(|nodes| Path {
        nodes,
        delay_ms: *random.pick(delays),
        kb_per_s: *random.pick(bandwidths),
    });
    paths
        .filter(|path| path.delay_ms > 0 || path.kb_per_s.is_some())
        .collect()
}

fn draw_rules(random: &mut Random, scenario: &Scenario) -> Rules {
    use Ack::{Disk, Owner, Standby};
    // By chance alone, few worlds would have no durable channel, or only such channels.
    let acks = *random.pick::<&[Ack]>(&[
        &[Owner, Standby, Standby, Standby],
        &[Owner, Standby, Standby, Standby],
        &[Owner, Standby, Standby, Disk, Disk],
        &[Owner, Standby, Standby, Disk, Disk],
        &[Owner, Disk, Disk, Disk],
    ]);
    let has_standbys = scenario.owners().len() > 1 && !scenario.features.has(Feature::BareShards);
    Rules(std::array::from_fn(|index| {
        let (ack, has_members) = (*random.pick(acks), index == NAMES.len() - 1);
        Settings {
            ack,
            history: *random.pick(&[
                History::Long,
                History::Long,
                History::Long,
                History::Brief,
                History::Off,
            ]),
            requires_standby: random.chance(120) && has_standbys && ack != Owner,
            keeps_slow_clients: random.chance(500),
            is_closed: random.chance(100),
            counts_members: random.chance(200) && has_members,
        }
    }))
}
