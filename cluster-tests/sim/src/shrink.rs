//! Shrinks a scenario: removes faults, features, clients and settings, and shortens the faults, as long
//! as the same promise is broken.

use std::time::Duration;

use proto::format::Format;

use crate::clock::Moment;
use crate::faults::Fault;
use crate::features::Feature;
use crate::rules::Settings;
use crate::scenario::Scenario;

/// Most scenarios that are tried.
const TRIES_MAX: usize = 600;
/// No fault is shortened below this.
const LENGTH_MIN: Duration = Duration::from_millis(100);

/// A scenario of which no single part can be removed. `fails` is true for the given one.
pub fn shrink(mut scenario: Scenario, mut fails: impl FnMut(&Scenario) -> bool) -> Scenario {
    let passes: [fn(&Scenario) -> Vec<Scenario>; 5] = [
        earlier_end,
        fewer_faults,
        fewer_parts,
        plainer_settings,
        shorter_faults,
    ];
    let mut tries = 0;
    loop {
        let before = scenario.clone();
        for pass in passes {
            let mut skipped = 0;
            while let Some(smaller) = pass(&scenario)
                .into_iter()
                .filter(|smaller| *smaller != scenario && smaller.check().is_ok())
                .nth(skipped)
            {
                tries += 1;
                if tries > TRIES_MAX {
                    return scenario;
                } else if fails(&smaller) {
                    scenario = smaller;
                } else {
                    skipped += 1;
                }
            }
        }
        if scenario == before {
            return scenario;
        }
    }
}

fn changed(scenario: &Scenario, change: impl FnOnce(&mut Scenario)) -> Scenario {
    let mut scenario = scenario.clone();
    change(&mut scenario);
    scenario
}

fn earlier_end(scenario: &Scenario) -> Vec<Scenario> {
    let ends = [2, 4, 6, 7]
        .map(|eighths| Moment::ms(scenario.faults_end.0 / 1_000_000 * eighths / 8 * 1_000));
    let cut = |end: Moment| {
        changed(scenario, |scenario| {
            scenario.faults_end = end;
            scenario.faults.retain(|window| window.from < end);
            scenario
                .faults
                .iter_mut()
                .for_each(|window| window.to = window.to.min(end));
        })
    };
    ends.into_iter()
        .filter(|end| *end >= Moment::ms(4_000))
        .map(cut)
        .collect()
}

/// First without all faults of one kind, then without single ones.
fn fewer_faults(scenario: &Scenario) -> Vec<Scenario> {
    let kind = |fault: Fault| <&str>::from(fault);
    let mut kinds: Vec<_> = scenario
        .faults
        .iter()
        .map(|window| kind(window.fault))
        .collect();
    kinds.sort_unstable();
    let several = kinds
        .chunk_by(|this, next| this == next)
        .filter(|same| same.len() > 1);
    let without_kind = several.map(|same| {
        changed(scenario, |scenario| {
            scenario
                .faults
                .retain(|window| kind(window.fault) != same[0])
        })
    });
    let without_one = (0..scenario.faults.len())
        .map(|index| changed(scenario, |scenario| _ = scenario.faults.remove(index)));
    without_kind.chain(without_one).collect()
}

fn fewer_parts(scenario: &Scenario) -> Vec<Scenario> {
    let features = Vec::<Feature>::from(scenario.features).into_iter();
    let features = features.map(|feature| {
        changed(scenario, |scenario| {
            scenario.features = scenario.features.without(feature)
        })
    });
    let clients = (0..scenario.clients.len())
        .map(|index| changed(scenario, |scenario| _ = scenario.clients.remove(index)));
    let changes: [fn(&mut Scenario); 9] = [
        |scenario| scenario.bus_kb_per_s = None,
        |scenario| scenario.tables = crate::rules::Tables::Equal,
        |scenario| scenario.paths.clear(),
        |scenario| scenario.budgets_mib.clear(),
        |scenario| scenario.zones.clear(),
        |scenario| scenario.format = Format::LATEST,
        |scenario| scenario.witnesses = 0,
        |scenario| scenario.gateways -= 1,
        |scenario| {
            scenario.nodes = scenario.nodes.saturating_sub(1).max(scenario.nodes.min(3));
            scenario.zones.truncate(scenario.nodes.into());
            scenario.budgets_mib.truncate(scenario.nodes.into());
            scenario
                .paths
                .retain(|path| path.nodes.iter().all(|node| *node < scenario.nodes));
        },
    ];
    changes
        .into_iter()
        .map(|change| changed(scenario, change))
        .chain(features)
        .chain(clients)
        .collect()
}

fn plainer_settings(scenario: &Scenario) -> Vec<Scenario> {
    let changes: [fn(Settings) -> Settings; 3] = [
        |_| Settings::default(),
        |settings| Settings {
            ack: settings.ack,
            ..Settings::default()
        },
        |settings| Settings {
            history: settings.history,
            ..Settings::default()
        },
    ];
    let change = |index: usize, change: fn(Settings) -> Settings| {
        changed(scenario, |scenario| {
            scenario.rules.0[index] = change(scenario.rules.0[index])
        })
    };
    (0..scenario.rules.0.len())
        .flat_map(|index| changes.map(|plainer| change(index, plainer)))
        .collect()
}

/// Each fault without its second half, or without its first.
fn shorter_faults(scenario: &Scenario) -> Vec<Scenario> {
    let long = scenario
        .faults
        .iter()
        .enumerate()
        .filter(|(_, window)| window.to.since(window.from) >= 2 * LENGTH_MIN);
    let halves = long.flat_map(|(index, window)| {
        let middle = Moment::ms((window.from.0 + window.to.0) / 2_000);
        [(window.from, middle), (middle, window.to)].map(|(from, to)| {
            changed(scenario, |scenario| {
                (scenario.faults[index].from, scenario.faults[index].to) = (from, to);
                scenario.faults.sort_by_key(|window| window.from);
            })
        })
    });
    halves.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Constraints;
    use crate::scenario::kinds::Kind;

    #[test]
    fn only_what_the_failure_needs_is_left() {
        let constraints = Constraints {
            features: vec![Feature::Tokens, Feature::Counts],
            kinds: vec![Kind::BusAway, Kind::Loss, Kind::Pause],
            ..Constraints::default()
        };
        let fails = |scenario: &Scenario| {
            scenario.features.has(Feature::Tokens)
                && scenario
                    .faults
                    .iter()
                    .any(|window| window.fault == Fault::BusAway)
        };
        for seed in 0..20 {
            let smallest = shrink(Scenario::draw(seed, &constraints), fails);
            assert_eq!(smallest.features, vec![Feature::Tokens].into());
            assert!(
                matches!(smallest.faults[..], [only] if only.to.since(only.from) < 2 * LENGTH_MIN),
                "{smallest}"
            );
            assert!(
                smallest.clients.is_empty() && smallest.gateways == 1,
                "{smallest}"
            );
        }
    }
}
