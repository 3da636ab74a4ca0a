//! Whether [probes](proto::probe) show that every gateway and every owner serves.

use std::collections::BTreeSet;

use proto::probe::{Evidence, RECENT};

use super::Answer;
use crate::status::cluster_view::{ClusterView, Members};
use crate::text::words::list;

/// The answer to "Is everything served?" if evidence is lacking. Probes that fail are a condition.
pub(super) fn missing_evidence(seen: &ClusterView<'_>, members: &Members) -> Option<Answer> {
    let (mut reports, mut has_older) = (Vec::new(), false);
    for (name, heard) in &seen.stats_cache.gateways {
        match heard.fresh().map(|stats| &stats.probes) {
            Some(Some(evidence)) => reports.push((name.as_str(), evidence)),
            Some(None) => has_older = true,
            None => {}
        }
    }

    let within = format!("in the last {} s", RECENT.as_secs());
    let lacking = reports
        .iter()
        .filter(|(_, evidence)| !evidence.is_starting && evidence.reached.is_empty());
    let gateways: Vec<_> = lacking.map(|(name, _)| *name).collect();
    if !gateways.is_empty() {
        return Some(Answer::unknown(format!(
            "No probe has come back to {} {within}. If this lasts, read the gateway's log.",
            list(&gateways)
        )));
    }
    // A gateway of 0.1.0 has a share of the nodes, and does not probe it.
    let nodes = unprobed_owners(&reports, members);
    (!has_older && !nodes.is_empty()).then(|| {
        Answer::unknown(format!(
            "No probe has come back from {} {within}. If this lasts, check that a gateway serves.",
            list(&nodes)
        ))
    })
}

/// The owners that no gateway has reached, except those that have only just got their shards.
fn unprobed_owners<'m>(reports: &[(&str, &Evidence)], members: &'m Members) -> Vec<&'m str> {
    let all = reports.iter().map(|(_, evidence)| evidence);
    let working = all.filter(|evidence| !evidence.reached.is_empty());
    let settled = working.clone().map(|evidence| evidence.map_version).max();
    let reached: BTreeSet<_> = working.flat_map(|evidence| &evidence.reached).collect();
    let rows = members.map.rows.iter().map(|(_, row)| row);
    let owners: BTreeSet<_> = rows
        .filter(|row| settled.is_none_or(|version| row.fence.0 <= version))
        .filter_map(|row| members.map.owner(row))
        .map(|owner| &owner.id)
        .collect();
    owners
        .into_iter()
        .filter(|node| !reached.contains(node))
        .map(|node| node.as_str())
        .collect()
}

#[cfg(test)]
mod tests {
    use proto::shard::Fence;

    use super::*;
    use crate::world::World;

    fn probes<'w>(world: &'w mut World, gateway: &str) -> &'w mut Evidence {
        world.gateway(gateway).probes.as_mut().unwrap()
    }

    /// The state and the first sentence.
    fn said(world: &World) -> Option<String> {
        let Answer { state, why, .. } = missing_evidence(&world.seen(), &world.members)?;
        Some(format!("{state:?}: {}", why.split(". ").next()?))
    }

    #[test]
    fn one_gateway_is_enough_for_a_node_and_one_node_for_a_gateway() {
        let mut world = World::new(3, 2);
        probes(&mut world, "g1").reached.truncate(1);
        probes(&mut world, "g2").reached.remove(0);
        assert_eq!(said(&world), None);
    }

    #[test]
    fn a_gateway_without_evidence_is_not_known_unless_it_starts() {
        let mut world = World::new(3, 2);
        probes(&mut world, "g2").reached.clear();
        assert_eq!(
            said(&world).unwrap(),
            "Unknown: No probe has come back to g2 in the last 10 s"
        );
        probes(&mut world, "g2").is_starting = true;
        assert_eq!(said(&world), None);
    }

    #[test]
    fn an_owner_without_evidence_is_not_known_unless_its_shards_are_new() {
        let mut world = World::new(3, 1);
        probes(&mut world, "g1").reached.truncate(2);
        assert_eq!(
            said(&world).unwrap(),
            "Unknown: No probe has come back from n3 in the last 10 s"
        );
        for (_, row) in &mut world.members.map.rows {
            row.fence = Fence(if row.owner == 2 { 2 } else { 1 });
        }
        assert_eq!(said(&world), None);
    }

    #[test]
    fn there_is_no_evidence_without_a_gateway_that_has_probed() {
        let mut starting = World::new(2, 1);
        *probes(&mut starting, "g1") = Evidence {
            is_starting: true,
            ..Evidence::default()
        };
        for world in [World::new(2, 0), starting] {
            assert_eq!(
                said(&world).unwrap(),
                "Unknown: No probe has come back from n1 and n2 in the last 10 s"
            );
        }
    }

    #[test]
    fn gateways_without_probes_need_no_evidence() {
        let mut world = World::new(3, 2);
        world.gateway("g1").probes = None;
        probes(&mut world, "g2").reached.truncate(1);
        assert_eq!(said(&world), None);
    }
}
