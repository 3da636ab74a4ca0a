//! Whether the format of a cluster can be raised: the response of `/admin/upgrade`.
//!
//! A process that cannot read the new format would stop working. So every member and every
//! live gateway has to report that it reads it. A process without current stats blocks the
//! step too, because it may return with any version.

use std::collections::BTreeSet;

use proto::format::Format;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::stats::cache::LastStats;
use crate::status::cluster_view::ClusterView;
use crate::text::words::counted;
use crate::wire::stats::Process;
use crate::wire::stats::{KEYS_MAX, PendingSettings};

/// The formats of a cluster and its processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Upgrade {
    /// The format in which the cluster writes.
    pub format: u8,
    /// The format after `dunlin upgrade --finish`.
    pub latest: u8,
    pub processes: Vec<ProcessFormat>,
    /// Why the upgrade cannot be finished now.
    pub blocked: Option<String>,
    /// What changes for clients when it is finished, as sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
}

/// A node or a gateway. Version and format are `None` without current stats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessFormat {
    /// `node` or `gateway`.
    pub role: String,
    pub name: String,
    pub version: Option<String>,
    /// The highest format that it reads.
    pub format: Option<u8>,
}

impl Upgrade {
    /// Compares the formats of all processes.
    ///
    /// # Errors
    /// Why the members are unknown.
    pub fn of(seen: &ClusterView<'_>) -> Result<Self, String> {
        let members = seen
            .members
            .map_err(|why| format!("no node has answered: {why}"))?;
        let nodes = members.nodes.iter().map(|node| {
            let stats = seen
                .stats_cache
                .nodes
                .get(&node.name)
                .and_then(LastStats::fresh);
            ProcessFormat::new(
                "node",
                node.name.as_str(),
                stats.map(|stats| &stats.process),
            )
        });
        // A gateway that has just started sends stats before its first beat.
        let heard = seen
            .stats_cache
            .gateways
            .iter()
            .filter(|(_, heard)| heard.fresh().is_some());
        let mut gateways: BTreeSet<_> = heard.map(|(name, _)| name).collect();
        gateways.extend(members.gateways.iter().map(|gateway| &gateway.name));
        let gateways = gateways.into_iter().map(|name| {
            let stats = seen
                .stats_cache
                .gateways
                .get(name)
                .and_then(LastStats::fresh);
            ProcessFormat::new("gateway", name.as_str(), stats.map(|stats| &stats.process))
        });
        let processes: Vec<_> = nodes.chain(gateways).collect();
        let is_pending = members.format < Format::LATEST;
        let reasons: Vec<_> = processes
            .iter()
            .filter_map(ProcessFormat::objection)
            .chain(seen.stats_cache.nodes.iter().filter_map(|(name, last)| {
                let why = last.fresh()?.process.pending.as_ref()?.objection.as_ref()?;
                Some(format!("at node {name}, {why}"))
            }))
            .collect();
        Ok(Self {
            format: members.format.into(),
            latest: Format::LATEST.into(),
            blocked: (is_pending && !reasons.is_empty()).then(|| reasons.join("; ")),
            effects: if is_pending {
                effects(seen)
            } else {
                Vec::new()
            },
            processes,
        })
    }

    /// Whether the cluster does not have the latest format yet.
    pub fn is_pending(&self) -> bool {
        self.format < self.latest
    }

    /// What an operator does next. `None`: the upgrade is finished.
    pub fn next_step(&self) -> Option<String> {
        let Self { format, latest, .. } = self;
        self.is_pending().then(|| match self.blocked {
            Some(_) => format!(
                "The format is still {format}. When all processes run this version, `dunlin \
                 upgrade --finish` raises it to {latest}."
            ),
            None => format!(
                "The format is still {format}, and all processes can read {latest}. `dunlin \
                 upgrade --finish` raises it."
            ),
        })
    }
}

/// The keys of nodes that some gateway lacks, and the apps that gain a protocol.
fn effects(seen: &ClusterView<'_>) -> Vec<String> {
    let nodes = seen.stats_cache.nodes.values().filter_map(LastStats::fresh);
    let of_nodes = nodes.filter_map(|stats| stats.process.pending.as_ref());
    let gateways = seen
        .stats_cache
        .gateways
        .values()
        .filter_map(LastStats::fresh);
    let of_gateways = Vec::from_iter(gateways.map(|stats| stats.process.pending.as_ref()));
    let is_in_force = |key: &&String| {
        let has_key =
            |own: &Option<&PendingSettings>| own.is_some_and(|own| own.keys.contains(key));
        !of_gateways.is_empty() && of_gateways.iter().all(has_key)
    };
    let keys = of_nodes.clone().flat_map(|pending| &pending.keys);
    let keys = BTreeSet::from_iter(keys.filter(|key| !is_in_force(key)));
    let mut effects = Vec::from_iter(
        keys.iter()
            .map(|key| format!("All gateways apply {key}, from the nodes' file.")),
    );
    if of_nodes
        .clone()
        .any(|pending| pending.keys.len() == KEYS_MAX)
    {
        effects.push(format!(
            "Only the first {KEYS_MAX} such keys of a node were compared."
        ));
    }
    let apps = of_gateways.iter().flatten().map(|own| own.plain_apps).max();
    effects.extend(apps.filter(|apps| *apps > 0).map(|apps| {
        format!(
            "Gateways serve the Centrifuge protocol for {} without [apps.centrifuge], with the \
             same rules as the other protocols. `centrifuge = false` turns it off; a stored app \
             takes that only afterwards.",
            counted(apps as u64, "app")
        )
    }));
    effects
}

impl ProcessFormat {
    fn new(role: &str, name: &str, process: Option<&Process>) -> Self {
        Self {
            role: role.into(),
            name: name.into(),
            version: process.map(|process| process.version.clone()),
            format: process.map(|process| process.format),
        }
    }

    /// Why this process prevents the latest format.
    fn objection(&self) -> Option<String> {
        let Self { role, name, .. } = self;
        match self.format {
            Some(format) if format >= u8::from(Format::LATEST) => None,
            Some(format) => Some(format!("{role} {name} reads only format {format}")),
            None => Some(format!("{role} {name} has not reported its format")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::findings::Findings;
    use crate::world::World;

    /// A cluster in format 1 whose processes read the latest format.
    fn restarted() -> World {
        let mut world = World::new(2, 2);
        world.members.format = Format::One;
        for (node, gateway) in [("n1", "g1"), ("n2", "g2")] {
            world.node(node).process.format = Format::LATEST.into();
            world.gateway(gateway).process.format = Format::LATEST.into();
        }
        world
    }

    fn blocked(world: &World) -> Option<String> {
        Upgrade::of(&world.seen()).unwrap().blocked
    }

    #[test]
    fn earlier_and_silent_processes_block_the_upgrade_by_name() {
        let mut world = restarted();
        world.node("n1").process.format = u8::from(Format::LATEST) + 1;
        assert_eq!(blocked(&world), None);
        world.gateway("g2").process.format = 1;
        world.members.gateways.pop();
        world.kill(1);
        world.pass(3, "n2");
        assert_eq!(
            blocked(&world).unwrap(),
            "node n2 has not reported its format; gateway g2 reads only format 1"
        );
    }

    #[test]
    fn a_pending_upgrade_is_mentioned_and_changes_no_answer() {
        let mut world = restarted();
        let pending = Findings::of(&world.seen());
        world.members.format = Format::LATEST;
        let finished = Findings::of(&world.seen());
        assert!(pending.upgrade.unwrap().contains("dunlin upgrade --finish"));
        assert_eq!(finished.upgrade, None);
        assert_eq!(pending.answers, finished.answers);
    }
}
