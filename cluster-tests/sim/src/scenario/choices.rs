//! The choices that a scenario has made, and the pairs of them that no scenario can have.

use std::collections::BTreeSet;

use strum::VariantArray;

use super::Scenario;
use crate::faults::{Fault, Window};
use crate::features::Feature;
use crate::rules::Ack;
use crate::trace::Process;

/// Pairs of choices that cannot meet: each of the first with each of the second, and the reason.
/// Two values of one setting, such as `nodes=1` and `nodes=2`, are not listed.
pub const IMPOSSIBLE: &[(&[&str], &[&str], &str)] = &[
    (
        &["nodes=1", "nodes=2"],
        &["witness=true", "zones=true", "ZoneDeath"],
        "a witness and three zones need three nodes",
    ),
    (
        &["nodes=1", "nodes=2"],
        &["a lost disk"],
        "Raft does not survive the loss of half of the disks",
    ),
    (
        &["nodes=1", "nodes=2"],
        &["Removal"],
        "Raft keeps the vote of a removed founder until there are three other members",
    ),
    (
        &["nodes=1"],
        &["delay=short", "delay=long", "bandwidth=true", "PeerCut"],
        "a path needs two nodes",
    ),
    (&["zones=false"], &["ZoneDeath"], "there is no zone"),
    (
        &["nodes=1", "BareShards=true"],
        &["a required standby"],
        "a channel that never has its required standby serves nothing",
    ),
    (&["format=4"], &["Upgrade"], "there is no later format"),
    (
        &["budgets=false"],
        &["Flood"],
        "the memory of the simulation would have no limit",
    ),
    (
        &["Crowd"],
        &["format=1", "format=3", "Upgrade"],
        "before format 4, each repetition brings its whole answer",
    ),
    (
        &["Crowd"],
        &["budgets=true", "Flood"],
        "with these budgets a crowd is a flood",
    ),
    (&["Mastodon=false"], &["RedisCut"], "there is no Redis"),
    (
        &["log=none"],
        &[
            "LostEnd",
            "FailingDisk",
            "Compaction",
            "ack Disk",
            "Webhooks=true",
            "Revocation=true",
        ],
        "these need a log, or begin one",
    ),
    (
        &["log=no channel"],
        &["ack Disk"],
        "this log has only webhooks and revocations",
    ),
    (
        &["log=all"],
        &["ack Standby"],
        "this log has all replicated channels",
    ),
];

impl Scenario {
    /// The choices, by name. A name with `=` is a setting with one value in each scenario.
    pub fn choices(&self) -> BTreeSet<String> {
        let delay = match self.paths.iter().map(|path| path.delay_ms).max() {
            None | Some(0) => "none",
            Some(1..10) => "short",
            Some(10..) => "long",
        };
        let log = match (self.rules.has(Ack::Disk), self.rules.has(Ack::Standby)) {
            (true, true) => "some",
            (true, false) => "all",
            (false, _) if self.has_log() => "no channel",
            (false, _) => "none",
        };
        let mut choices = BTreeSet::from([
            format!("nodes={}", self.nodes),
            format!("witness={}", self.witnesses > 0),
            format!("gateways={}", self.gateways),
            format!("shards={}", self.shards),
            format!("zones={}", !self.zones.is_empty()),
            format!("format={}", self.format),
            format!("budgets={}", !self.budgets_mib.is_empty()),
            format!("delay={delay}"),
            format!(
                "bandwidth={}",
                self.paths.iter().any(|path| path.kb_per_s.is_some())
            ),
            format!("bus={:?}", self.bus_kb_per_s),
            format!("log={log}"),
        ]);
        choices.extend(
            Feature::VARIANTS
                .iter()
                .map(|feature| format!("{feature:?}={}", self.features.has(*feature))),
        );
        for settings in self.rules.0 {
            choices.extend([
                format!("ack {:?}", settings.ack),
                format!("history {:?}", settings.history),
            ]);
            let flags = [
                (settings.requires_standby, "a required standby"),
                (settings.keeps_slow_clients, "gaps for slow clients"),
                (settings.is_closed, "a closed history"),
                (settings.counts_members, "counted members"),
            ];
            choices.extend(
                flags
                    .into_iter()
                    .filter(|(is_on, _)| *is_on)
                    .map(|(_, name)| name.to_owned()),
            );
        }
        choices.extend(self.replaces.map(|_| "a replaced cluster".into()));
        for window in &self.faults {
            choices.insert(<&str>::from(window.fault).into());
            choices.extend(detail(window).map(str::to_owned));
        }
        choices
    }
}

fn detail(Window { from, to, fault }: &Window) -> Option<&'static str> {
    let ms = to.since(*from).as_millis();
    match fault {
        Fault::Crash {
            process: Process::Gateway(_),
            ..
        } => Some("a dead gateway"),
        Fault::Crash {
            keeps_disk: false, ..
        } => Some("a lost disk"),
        Fault::Crash { .. } if ms < 400 => Some("a restart before the failover"),
        Fault::Crash { .. } if ms < 2_800 => Some("a restart within a lease"),
        Fault::Crash { .. } => Some("a late restart"),
        Fault::Pause { machine: true, .. } => Some("a paused machine"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use strum::VariantNames;

    use super::*;
    use crate::scenario::Constraints;

    const SCENARIOS: u64 = 5_000;

    #[test]
    fn every_possible_pair_of_choices_is_drawn() {
        let mut seeds: HashMap<String, BTreeSet<u64>> = HashMap::new();
        for seed in 0..SCENARIOS {
            for choice in Scenario::draw(seed, &Constraints::default()).choices() {
                seeds.entry(choice).or_default().insert(seed);
            }
        }
        let listed = IMPOSSIBLE
            .iter()
            .flat_map(|(these, those, _)| these.iter().chain(*those));
        for name in Fault::VARIANTS.iter().chain(listed) {
            assert!(seeds.contains_key(*name), "no scenario has {name}");
        }
        let is_listed = |this: &str, that: &str| {
            IMPOSSIBLE
                .iter()
                .any(|(these, those, _)| these.contains(&this) && those.contains(&that))
        };
        let mut wrong = BTreeSet::new();
        for (this, with_this) in &seeds {
            for (that, with_that) in seeds.iter().filter(|(that, _)| this < *that) {
                let is_one_setting = this.split('=').next() == that.split('=').next();
                let is_impossible =
                    is_one_setting || is_listed(this, that) || is_listed(that, this);
                if with_this.is_disjoint(with_that) != is_impossible {
                    wrong.insert((
                        this,
                        that,
                        if is_impossible {
                            "is listed, and occurs"
                        } else {
                            "never occurs"
                        },
                    ));
                }
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}
