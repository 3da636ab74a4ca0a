//! Whether clients can be served by a gateway, and what the end of a gateway has cost them.

use std::collections::BTreeSet;
use std::iter::repeat;
use std::time::Duration;

use proto::time::UnixTime;

use super::slow::SILENT_MS;
use super::{Answer, State};
use crate::stats::meter::PERIOD;
use crate::stats::outcomes;
use crate::status::cluster_view::{ClusterView, Members};
use crate::text::words::{ago, counted, names_or_count, omitted_names};
use crate::wire::entry::GatewayEvent;
use crate::wire::messages::Clients;
use crate::wire::stats::GatewayStats;

/// For how long a gateway that has fallen silent may still have clients that wait for it.
const DOUBT: Duration = Duration::from_secs(20);
/// The same, if its clients have not arrived at other gateways.
const DOUBT_WITH_CLIENTS: Duration = Duration::from_secs(600);
/// The time before its end with which the clients of the other gateways are compared.
const BEFORE: Duration = Duration::from_secs(60);

/// A gateway that has ended, and has not come back with its clients.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EndedGateway<'a> {
    pub(crate) at: UnixTime,
    pub(crate) name: &'a str,
    pub(crate) has_failed: bool,
    /// Whether a new process has taken its name.
    pub(crate) is_replaced: bool,
    pub(crate) clients: Clients,
}

/// The gateways that have ended within some time, the latest first.
pub(crate) fn ended<'a>(seen: &ClusterView<'a>, within: Duration) -> Vec<EndedGateway<'a>> {
    let (mut ended, mut returned, mut started) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let latest_first = seen.journal.iter().rev();
    for entry in latest_first.take_while(|entry| seen.now.since(entry.at) < within) {
        match entry.of_gateway() {
            Some((GatewayEvent::Returned, gateway, _)) => drop(returned.insert(gateway)),
            Some((GatewayEvent::Started, gateway, _)) => drop(started.insert(&gateway.id)),
            Some((GatewayEvent::Failed, gateway, _)) if returned.remove(gateway) => {}
            Some((event, gateway, clients)) => ended.push(EndedGateway {
                at: entry.at,
                name: gateway.id.as_str(),
                has_failed: event == GatewayEvent::Failed,
                is_replaced: started.contains(&gateway.id),
                clients,
            }),
            None => {}
        }
    }
    ended
}

/// The gateways that have failed within some time and are missing, and when the latest did.
pub(super) fn missing<'a>(
    seen: &ClusterView<'a>,
    within: Duration,
) -> Option<(Vec<&'a str>, String)> {
    let mut failed = ended(seen, within);
    failed.retain(|gateway| gateway.has_failed && !gateway.is_replaced);
    let ago = ago(seen.now, failed.first()?.at);
    Some((sorted_names(&failed), ago))
}

/// The gateways of a lost zone are declared dead in any order.
fn sorted_names<'a>(gateways: &[EndedGateway<'a>]) -> Vec<&'a str> {
    let names: BTreeSet<_> = gateways.iter().map(|gateway| gateway.name).collect();
    Vec::from_iter(names)
}

/// Why no gateway can take a client.
pub(super) fn without_room(seen: &ClusterView<'_>, members: &Members) -> Option<Answer> {
    let no = |why: String, step| Some(Answer::new(State::Bad, "No", why).step(step));
    let running = members
        .gateways
        .iter()
        .filter(|gateway| gateway.heard_ms < SILENT_MS);
    if running.clone().next().is_none() {
        let why = "No gateway is running. Clients and backends cannot connect.";
        return no(why.into(), "Start one, or check that it reaches NATS.");
    }
    // A gateway without stats is not known to be ready, nor to be unready.
    let stats: Option<Vec<_>> = running
        .map(|gateway| Some((&gateway.name, seen.stats_cache.gateway(&gateway.name)?)))
        .collect();
    let stats = stats?;
    let mut ready = stats
        .iter()
        .filter(|(_, stats)| !stats.drains && stats.not_ready.is_none());
    if ready.clone().next().is_none() {
        let (name, stats) = stats.first()?;
        let cause = stats.not_ready.as_deref().unwrap_or("it is stopping");
        return no(
            format!("No gateway is ready. {name}: {cause}."),
            "Start another one, or read its log.",
        );
    }
    if ready.all(|(_, stats)| stats.is_full) {
        let why = "All gateways are full. New clients are refused.";
        return no(why.into(), "Add a gateway, or raise connections_max.");
    }
    None
}

/// Nodes cannot tell a gateway that has crashed from one that has lost NATS and keeps its clients.
pub(super) fn silent(seen: &ClusterView<'_>) -> Option<Answer> {
    let mut failed = ended(seen, DOUBT_WITH_CLIENTS);
    failed.retain(|gateway| gateway.has_failed && !gateway.is_replaced);
    let clients: u64 = failed
        .iter()
        .map(|gateway| u64::from(gateway.clients.all))
        .sum();
    let since = seen.now.since(failed.last()?.at);
    // Some clients leave for good.
    let are_back = 2 * arrived_clients(seen, since) >= clients;
    failed.retain(|gateway| {
        seen.now.since(gateway.at) < DOUBT || !are_back && gateway.clients.all > 0
    });
    let ago = ago(seen.now, failed.first()?.at);
    let names = sorted_names(&failed);
    let with = if are_back {
        String::new()
    } else {
        format!(", with {}", counted(clients, "client"))
    };
    let why = format!(
        "{} fell silent {ago}{with}. A gateway that still runs without NATS serves none of its clients.{}",
        names_or_count(&names, "gateway"),
        omitted_names(&names),
    );
    Some(Answer::unknown(why).step(match names.len() {
        1 => "Check whether it has crashed or lost NATS.",
        _ => "Check whether they have crashed or lost NATS.",
    }))
}

/// A node that has just started knows only from the journal which gateways it should hear.
pub(super) fn unheard(seen: &ClusterView<'_>, members: &Members) -> Option<Answer> {
    let names = seen.unheard_gateways(members);
    (!names.is_empty()).then(|| {
        Answer::unknown(format!(
            "No beats have arrived from {} since a node has started.{}",
            names_or_count(&names, "gateway"),
            omitted_names(&names)
        ))
    })
}

/// By how many clients the running gateways have grown in this time. Clients also come and go, so this
/// compares the most since then with the fewest in the minute before.
fn arrived_clients(seen: &ClusterView<'_>, time: Duration) -> u64 {
    let points = |time: Duration| (time.as_secs() / PERIOD.as_secs()) as usize;
    let arrived = |stats: &GatewayStats| {
        // Before its start, a gateway had no clients.
        let trend = stats.clients_trend.iter().rev().chain(repeat(&0));
        let since = trend.clone().take(points(time));
        let most = since.copied().fold(stats.clients, u32::max);
        let before = trend.skip(points(time) + 1).take(points(BEFORE)).min();
        u64::from(most.saturating_sub(before.copied().unwrap_or(0)))
    };
    let running = seen
        .stats_cache
        .gateways
        .values()
        .filter_map(|heard| heard.fresh());
    running.map(arrived).sum()
}

/// The gateways whose beats have ended without an announcement, and what that means for their clients.
pub(super) fn without_beats<'m>(
    seen: &ClusterView<'_>,
    members: &'m Members,
) -> Option<(Vec<&'m str>, String)> {
    let listed = members.gateways.iter();
    let silent = listed.filter(|gateway| gateway.heard_ms >= SILENT_MS && !seen.stops(gateway));
    let names: Vec<_> = silent.map(|gateway| gateway.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        let why = format!(
            "No beats arrive from {}. Clients there receive nothing.{}",
            names_or_count(&names, "gateway"),
            omitted_names(&names)
        );
        (names, why)
    })
}

/// A gateway without stats gives no evidence, whether or not it sends beats.
pub(super) fn without_current_stats(seen: &ClusterView<'_>, members: &Members) -> Option<Answer> {
    let names = seen.gateways_owing_stats(members);
    (!names.is_empty()).then(|| match without_beats(seen, members) {
        Some((_, cause)) => Answer::unknown(cause),
        None => Answer::without_stats(seen, &names),
    })
}

/// An app whose recent requests all gateways together have refused. That is no reason against a restart.
pub(super) fn all_refused(seen: &ClusterView<'_>) -> Option<Answer> {
    let gateways = seen
        .stats_cache
        .gateways
        .values()
        .filter_map(|heard| heard.fresh());
    let (app, cause) = outcomes::all_refused_in(gateways).pop_first()?;
    let answer = Answer::new(State::Bad, "No", format!("In the app \"{app}\", {cause}."));
    Some(answer.step("`dunlin inspect errors` has the reasons."))
}
