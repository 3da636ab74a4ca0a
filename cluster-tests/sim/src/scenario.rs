//! A world as data. A scenario is drawn from a seed, and can be printed, saved and read again. The
//! same scenario always gives exactly the same run.
//!
//! Every choice has its own draw. A test requires every pair of choices, except for a list of
//! impossible ones.

pub mod choices;
mod draw;
pub mod kinds;

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use proto::format::Format;
use serde::{Deserialize, Serialize};

use crate::clock::Moment;
use crate::coverage::Case;
use crate::faults::{Fault, Window};
use crate::features::{Feature, Features};
use crate::mistakes::Mistake;
use crate::rules::{Ack, Rules, Tables};
pub use draw::Constraints;

/// Most clients, apart from those of Mastodon.
pub const CLIENTS_MAX: u8 = 8;
/// Most shards.
pub const SHARDS_MAX: u16 = 16;

/// Everything that determines a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The case for which the scenario was saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reaches: Option<Case>,
    /// Decides what happens in detail: delays, losses, clocks, and the actions of clients.
    pub seed: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mistake: Option<Mistake>,
    /// The gateways still run from an earlier cluster, which the nodes have replaced in this way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Replacement>,
    /// The number of nodes, with the witnesses.
    pub nodes: u8,
    /// How many of the last nodes are witnesses.
    pub witnesses: u8,
    pub gateways: u8,
    pub shards: u16,
    /// The zone of each node. Empty: there are no zones.
    pub zones: Vec<u8>,
    /// The format with which the cluster is founded.
    pub format: Format,
    pub features: Features,
    pub rules: Rules,
    /// Before format 3, all processes need the whole table.
    #[serde(default)]
    pub tables: Tables,
    /// The memory budget of each node. Empty: memory is not counted.
    pub budgets_mib: Vec<usize>,
    /// The paths between nodes that are worse than a local network.
    pub paths: Vec<Path>,
    /// The rate of the bus to each gateway. `None`: unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bus_kb_per_s: Option<u64>,
    /// The numbers of the clients. A client's number and the features determine its protocol.
    pub clients: Vec<u8>,
    /// The mean time between publishes.
    pub publish_every_ms: u64,
    /// When clients and faults stop, and the cluster has to heal.
    pub faults_end: Moment,
    pub faults: Vec<Window>,
}

/// How nodes replace a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replacement {
    /// They found a new one.
    Founded,
    /// They found a new one, with the same shards, incarnations and fences.
    FoundedAlike,
    /// They return to its first state.
    Restored,
}

/// The network between two nodes, in each direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Path {
    pub nodes: [u8; 2],
    /// Half of the round trip.
    pub delay_ms: u64,
    /// `None`: unlimited.
    pub kb_per_s: Option<u64>,
}

impl Scenario {
    /// How many joins and leaves a history keeps, in a world with small limits.
    pub fn uncounted_max(&self) -> Option<u32> {
        let is_small = self.features.has(Feature::SmallLimits) && self.format >= Format::Four;
        is_small.then_some((self.seed % 6) as u32)
    }

    /// The places in the lists of such a world. The checks do not follow Centrifuge clients into a list.
    pub fn listed_max(&self) -> Option<u32> {
        let is_small = self.uncounted_max().is_some() && !self.features.has(Feature::Centrifuge);
        is_small.then_some((self.seed / 6 % 6) as u32)
    }

    /// The nodes that can own shards.
    pub fn owners(&self) -> Range<u8> {
        0..self.nodes - self.witnesses
    }

    /// Whether the nodes write a log.
    pub fn has_log(&self) -> bool {
        self.rules.has(Ack::Disk)
            || self.features.has(Feature::Webhooks)
            || self.features.has(Feature::Revocation)
    }

    /// Whether a crowd comes.
    pub fn has_crowd(&self) -> bool {
        let mut windows = self.faults.iter();
        windows.any(|window| matches!(window.fault, Fault::Crowd { .. }))
    }

    /// Whether a fault happens again and again.
    pub fn repeats(&self, fault: Fault) -> bool {
        self.faults
            .iter()
            .filter(|window| window.fault == fault)
            .count()
            > 3
    }

    /// The nodes in a zone.
    pub fn nodes_in(&self, zone: u8) -> impl Iterator<Item = u8> {
        (0..)
            .zip(&self.zones)
            .filter(move |(_, of)| **of == zone)
            .map(|(node, _)| node)
    }

    /// Checks that the parts fit together.
    ///
    /// # Errors
    /// The first part that does not.
    pub fn check(&self) -> Result<(), String> {
        let nodes = usize::from(self.nodes);
        let require =
            |is_valid: bool, rule: &str| is_valid.then_some(()).ok_or_else(|| rule.to_owned());
        require(
            (1..=16).contains(&self.nodes),
            "there must be 1 to 16 nodes",
        )?;
        require(
            (1..=16).contains(&self.gateways),
            "there must be 1 to 16 gateways",
        )?;
        require(
            self.witnesses < self.nodes,
            "at least one node must not be a witness",
        )?;
        require(
            (1..=SHARDS_MAX).contains(&self.shards),
            "there must be 1 to 16 shards",
        )?;
        require(
            [0, nodes].contains(&self.zones.len()),
            "zones must be empty, or have one entry for each node",
        )?;
        require(
            [0, nodes].contains(&self.budgets_mib.len()),
            "budgets_mib must be empty, or have one entry for each node",
        )?;
        require(
            self.clients.iter().all(|client| *client < CLIENTS_MAX),
            "clients have the numbers 0 to 7",
        )?;
        require(
            self.bus_kb_per_s != Some(0),
            "bus_kb_per_s must be at least 1",
        )?;
        require(
            self.publish_every_ms > 0,
            "publish_every_ms must be at least 1",
        )?;
        require(
            self.faults_end <= Moment::ms(600_000),
            "faults_end must be at most 600000",
        )?;
        require(
            self.budgets_mib
                .iter()
                .all(|mib| (1..=1 << 20).contains(mib)),
            "a budget must be 1 to 1048576 MiB",
        )?;
        require(
            self.rules
                .0
                .iter()
                .rev()
                .skip(1)
                .all(|settings| !settings.counts_members),
            "only the last namespace has members to count",
        )?;
        for path in &self.paths {
            let is_valid =
                path.nodes.iter().all(|node| *node < self.nodes) && path.kb_per_s != Some(0);
            require(
                is_valid,
                &format!("{path:?} has a missing node or no bandwidth"),
            )?;
        }
        for Window { from, to, fault } in &self.faults {
            require(
                from < to && *to <= self.faults_end,
                &format!("{fault:?} must end after it begins, and by faults_end"),
            )?;
            fault
                .lacks(self)
                .map_or(Ok(()), |needed| Err(format!("{fault:?} needs {needed}")))?;
        }
        Ok(())
    }
}

/// JSON, with a line for each member, and for each object in a list.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let json = serde_json::to_string(self).map_err(|_| fmt::Error)?;
        let (mut depth, mut previous) = (0, ' ');
        for character in json.chars() {
            match (character, depth) {
                ('"', 1) if matches!(previous, '{' | ',') => f.write_str("\n  ")?,
                ('{', 2) => f.write_str("\n    ")?,
                (']', 2) if previous == '}' => f.write_str("\n  ")?,
                ('}', 1) => f.write_str("\n")?,
                _ if matches!(previous, ':' | ',') => f.write_str(" ")?,
                _ => {}
            }
            depth += i32::from(matches!(character, '{' | '['))
                - i32::from(matches!(character, '}' | ']'));
            write!(f, "{character}")?;
            previous = character;
        }
        Ok(())
    }
}

impl FromStr for Scenario {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let scenario: Self = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| error.to_string())?;
        scenario.check().map(|()| scenario)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_scenario_is_read_again_unchanged() {
        for seed in 0..300 {
            let scenario = Scenario::draw(seed, &Constraints::default());
            assert_eq!(scenario.to_string().parse(), Ok(scenario));
        }
    }

    #[test]
    fn a_fault_of_a_missing_node_is_refused() {
        let mut scenario = Scenario::draw(0, &Constraints::default());
        let fault = Fault::Lag(scenario.nodes);
        scenario.faults = vec![Window {
            from: Moment(0),
            to: Moment::ms(1),
            fault,
        }];
        let error = scenario.to_string().parse::<Scenario>().unwrap_err();
        assert!(error.contains("needs that node"), "{error}");
    }
}
