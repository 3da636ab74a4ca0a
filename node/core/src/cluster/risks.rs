//! What the members of a cluster mean for an operator: which of them lack the bus, and whether one
//! place has too many voters. No decision depends on it.

use std::collections::{BTreeMap, BTreeSet};

/// What a node knows about the bus of a member, without using the bus.
#[derive(Debug, Clone, Copy)]
pub struct BusAccess<'a> {
    /// The name of the member.
    pub name: &'a str,
    /// Whether gossip has not given it up.
    pub is_alive: bool,
    /// Its own word. `None`: its report has none, as in format 1.
    pub has_bus: Option<bool>,
    /// Whether the cluster has agreed that it is off the bus.
    pub is_off_bus: bool,
}

/// The living members that lack the bus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BusLoss<'a> {
    /// At most half of the members, so they give their shards away.
    Few(Vec<&'a str>),
    /// So many that moving shards does not help.
    Most(Vec<&'a str>),
}

/// Compares the members, as the node `me` knows them.
pub fn bus_loss<'a>(me: &str, members: &[BusAccess<'a>]) -> BusLoss<'a> {
    // The leader declares a node off the bus unless most others lack the bus too.
    let seems_general = members
        .iter()
        .any(|member| member.name == me && member.has_bus == Some(false) && !member.is_off_bus);
    let lacking = members.iter().filter(|member| {
        member.is_alive
            && !member
                .has_bus
                .unwrap_or(!member.is_off_bus && !seems_general)
    });
    let names: Vec<_> = lacking.map(|member| member.name).collect();
    if 2 * names.len() > members.len() {
        BusLoss::Most(names)
    } else {
        BusLoss::Few(names)
    }
}

/// Where a member runs.
#[derive(Debug, Clone, Copy)]
pub struct Location<'a> {
    /// The name of the member.
    pub name: &'a str,
    /// Empty if it has none.
    pub zone: &'a str,
    /// `HOST:PORT`.
    pub address: &'a str,
    /// Whether it is a voter.
    pub votes: bool,
}

impl<'a> Location<'a> {
    fn host(&self) -> &'a str {
        self.address
            .rsplit_once(':')
            .map_or(self.address, |(host, _)| host)
    }
}

/// The zones and machines whose loss leaves no majority, each with its voters. A cluster that is
/// completely in one zone or on one machine is not meant to survive that loss, and neither is one
/// with fewer than three voters.
pub fn concentrations<'a>(members: &[Location<'a>]) -> BTreeMap<String, Vec<&'a str>> {
    let zones = majorities(members, |member| member.zone);
    let mut machines = majorities(members, Location::host);
    machines.retain(|_, voters| !zones.values().any(|of_zone| of_zone == voters));
    let zones = zones
        .into_iter()
        .map(|(zone, voters)| (format!("zone {zone}"), voters));
    let machines = machines
        .into_iter()
        .map(|(host, voters)| (format!("machine {host}"), voters));
    zones.chain(machines).collect()
}

fn majorities<'a>(
    members: &[Location<'a>],
    place: impl Fn(&Location<'a>) -> &'a str,
) -> BTreeMap<&'a str, Vec<&'a str>> {
    let places: BTreeSet<_> = members.iter().map(&place).collect();
    let voters = members.iter().filter(|member| member.votes);
    let all = voters.clone().count();
    let mut by_place: BTreeMap<_, Vec<_>> = BTreeMap::new();
    if places.len() > 1 && all >= 3 {
        for voter in voters {
            by_place.entry(place(voter)).or_default().push(voter.name);
        }
    }
    by_place.retain(|place, voters| !place.is_empty() && 2 * voters.len() >= all);
    by_place
}

#[cfg(test)]
mod tests {
    use super::BusLoss::{Few, Most};
    use super::*;

    const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];

    /// One letter for each member: it `h`as or `l`acks the bus, its word is `u`nknown, or it is `d`ead.
    /// A capital letter is agreed to be off the bus.
    fn seen_by_n1(states: &str) -> BusLoss<'static> {
        let members = states.chars().zip(NAMES).map(|(state, name)| BusAccess {
            name,
            is_alive: state != 'd',
            has_bus: (!"uU".contains(state)).then_some("hH".contains(state)),
            is_off_bus: state.is_uppercase(),
        });
        bus_loss("n1", &members.collect::<Vec<_>>())
    }

    #[test]
    fn the_bus_is_down_when_most_members_report_its_loss() {
        assert_eq!(seen_by_n1("hhH"), Few(vec![]));
        assert_eq!(seen_by_n1("hhl"), Few(vec!["n3"]));
        assert_eq!(seen_by_n1("llhh"), Few(vec!["n1", "n2"]));
        assert_eq!(seen_by_n1("hlL"), Most(vec!["n2", "n3"]));
        assert_eq!(seen_by_n1("lld"), Most(vec!["n1", "n2"]));
        assert_eq!(seen_by_n1("ldd"), Few(vec!["n1"]), "it may be cut off");
    }

    #[test]
    fn without_reports_the_decisions_of_the_leader_count() {
        assert_eq!(seen_by_n1("huu"), Few(vec![]));
        assert_eq!(seen_by_n1("huU"), Few(vec!["n3"]));
        assert_eq!(seen_by_n1("Luu"), Few(vec!["n1"]));
        assert_eq!(seen_by_n1("luu"), Most(vec!["n1", "n2", "n3"]));
    }

    /// The first three members vote.
    fn places(members: &[(&'static str, &'static str)]) -> Vec<String> {
        let members = members
            .iter()
            .zip(NAMES)
            .map(|(&(zone, address), name)| Location {
                name,
                zone,
                address,
                votes: name != "n4",
            });
        let found = concentrations(&members.collect::<Vec<_>>());
        found
            .iter()
            .map(|(place, voters)| format!("{place}: {}", voters.join(" ")))
            .collect()
    }

    #[test]
    fn a_place_with_most_voters_is_named_if_the_cluster_has_another() {
        assert_eq!(
            places(&[("a", "x:1"), ("a", "x:2"), ("b", "y:1")]),
            ["zone a: n1 n2"]
        );
        assert_eq!(
            places(&[("", "[::1]:1"), ("", "y:1"), ("", "[::1]:2")]),
            ["machine [::1]: n1 n3"]
        );
        assert_eq!(
            places(&[("a", "x:1"), ("a", "x:2"), ("a", "x:3"), ("b", "x:4")]),
            ["zone a: n1 n2 n3"]
        );
        for harmless in [
            &[("a", "x:1"), ("b", "x:2"), ("c", "x:3"), ("a", "x:4")][..],
            &[("a", "x:1"), ("a", "y:1"), ("a", "z:1")],
            &[("", "x:1"), ("", "y:1"), ("b", "z:1")],
            &[("a", "x:1"), ("b", "y:1")],
        ] {
            assert!(places(harmless).is_empty(), "{harmless:?}");
        }
    }
}
