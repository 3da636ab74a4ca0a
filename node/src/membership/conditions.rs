//! Sets the conditions that follow from the agreed state, gossip and the disk of Raft. Those of the
//! whole cluster are set at every node, because an operator must see them without the bus.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};

use super::driver::Observation;
use super::host::Host;
use crate::core::cluster::Member;
use crate::core::cluster::detection::stalls::StallCause;
use crate::core::cluster::lease::ROUND_TRIP_MAX;
use crate::core::cluster::risks::{self, BusAccess, BusLoss, Location};

/// How often they are set.
pub(super) const PERIOD: Duration = Duration::from_millis(500);

/// `hang` is the age of a write of Raft that hangs.
pub(super) fn observe(host: &Host, sight: &Observation, hang: Option<Duration>) {
    of_disk(host, sight, hang);
    of_stalls(host, sight);
    of_bus(host, sight);
    of_voters(sight);
}

fn of_disk(host: &Host, sight: &Observation, hang: Option<Duration>) {
    let (me, data) = (&host.config.name, host.config.data.to_string_lossy());
    let member = sight.cluster.members().get(me);
    let cause = member
        .filter(|member| member.is_stalled)
        .and_then(|member| host.monitor.lock().stalls.cause(&member.node()));
    let is_stalled = hang.is_none() && cause == Some(StallCause::Disk);
    let hang = hang.map(|age| {
        format!(
            "a write of {me} has not finished for {} s, so it cannot lead or follow decisions",
            age.as_secs()
        )
    });
    conditions::set(of_nodes::DISK_HANGS, &data, hang);
    let stall = is_stalled.then(|| {
        format!("{me} gets shards again when its disk has had room and fast syncs for 10 s")
    });
    conditions::set(of_nodes::DISK_STALLED, &data, stall);
}

/// Only the leader sets these, because it has made the decisions. A node reports its own disk.
fn of_stalls(host: &Host, sight: &Observation) {
    let (mut stalled, mut failing) = (BTreeMap::new(), BTreeMap::new());
    if sight.status.leads {
        let named = host
            .monitor
            .lock()
            .stalls
            .named(Timestamp::now(), &sight.cluster);
        for (node, cause) in named {
            let (nodes, text) = match cause {
                StallCause::Disk => continue,
                StallCause::Pairs => (
                    &mut stalled,
                    format!(
                        "most other nodes cannot keep a lease with it, which needs a round trip of at most {} ms",
                        ROUND_TRIP_MAX.as_millis()
                    ),
                ),
                StallCause::Lease => (
                    &mut stalled,
                    "it gets no lease from the leader, or does not apply its decisions".into(),
                ),
                StallCause::Failures => (
                    &mut failing,
                    "it has died or been cut off at least three times, less than 15 s apart".into(),
                ),
            };
            nodes.insert(node.to_string(), text);
        }
    }
    conditions::replace(of_nodes::NODE_STALLED, &stalled);
    conditions::replace(of_nodes::NODE_KEEPS_FAILING, &failing);
}

fn of_bus(host: &Host, sight: &Observation) {
    let members = sight.cluster.members().values();
    let members: Vec<_> = members
        .map(|member| bus_access(host, sight, member))
        .collect();
    let (down, off_bus) = match risks::bus_loss(host.config.name.as_str(), &members) {
        BusLoss::Few(names) => (None, names),
        BusLoss::Most(names) => {
            let (count, all, names) = (names.len(), members.len(), names.join(", "));
            let cause = format!(
                "{count} of {all} nodes cannot use it ({names}), so nothing is published or delivered there"
            );
            (Some(cause), Vec::new())
        }
    };
    conditions::set(of_nodes::BUS_DOWN, "", down);
    let off_bus = off_bus.into_iter().map(|name| {
        let cause = format!(
            "{name} is off the bus, so gateways cannot reach it, and its shards move to other nodes"
        );
        (name.to_owned(), cause)
    });
    conditions::replace(of_nodes::NODE_OFF_BUS, &off_bus.collect());
}

fn bus_access<'a>(host: &Host, sight: &Observation, member: &'a Member) -> BusAccess<'a> {
    let raft_id = member.registration.raft_id;
    let state = sight.gossip.get(&raft_id);
    let report = state.and_then(|state| state.report.as_ref());
    let report = report.filter(|report| report.incarnation == member.incarnation);
    BusAccess {
        name: member.registration.name.as_str(),
        is_alive: state.is_some_and(|state| state.is_seen()),
        has_bus: if raft_id == host.raft_id() {
            Some(host.has_bus())
        } else {
            report.and_then(|report| report.has_bus)
        },
        is_off_bus: member.off_bus,
    }
}

fn of_voters(sight: &Observation) {
    let voters = &sight.status.voters;
    let members = sight.cluster.members().values().map(|member| Location {
        name: member.registration.name.as_str(),
        zone: &member.registration.zone,
        address: &member.registration.address,
        votes: voters.contains(&member.registration.raft_id),
    });
    let members: Vec<_> = members.collect();
    let places = risks::concentrations(&members)
        .into_iter()
        .map(|(place, names)| {
            let (count, all, names) = (names.len(), voters.len(), names.join(", "));
            (
                place,
                format!(
                    "it has {count} of the {all} voters ({names}), so the others are no majority"
                ),
            )
        });
    let places: BTreeMap<_, _> = places.collect();
    conditions::replace(of_nodes::VOTERS_CONCENTRATED, &places);
    // A third voter is a founder that has not registered yet.
    let are_two = members.len() == 2 && voters.len() < 3;
    let cause = are_two.then_some("if either fails, nothing is served until it is back");
    conditions::set(of_nodes::TWO_NODES, "", cause);
}
