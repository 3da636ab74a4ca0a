//! Is anything slow? [`delays`](crate::stats::delays) has the rule.

use super::gateways::without_beats;
use super::{Answer, State, alerts};
use crate::stats::delays::{LASTING, stands_out};
use crate::stats::meter::PERIOD;
use crate::status::cluster_view::{ClusterView, Members, is_off_bus};
use crate::status::problems::Problem;
use crate::text::words::{are, channel, counted, duration, list, names_or_count, omitted_names};
use crate::wire::stats::Trend;

/// A gateway that has been silent for longer is reported, in milliseconds.
pub(crate) const SILENT_MS: u64 = 2_000;
/// The conditions that name a node which delays all gateways: those of the leader, and that of probes.
const NODE_TROUBLES: [&str; 2] = ["node_stalled", "node_keeps_failing"];
const PROBES_SLOW: &str = "probes_slow";
const RUNTIME_LAG: &str = "runtime_lag";

/// The names whose last points all stand out, and the longest of their delays.
fn outliers<'a>(trends: impl Iterator<Item = (&'a str, &'a Trend)>) -> (Vec<&'a str>, u64) {
    let trends: Vec<_> = trends.collect();
    let points = |back: u64| -> Vec<Option<u32>> {
        let point = |trend: &Trend| trend.iter().rev().nth(back as usize).copied();
        trends
            .iter()
            .map(|(_, trend)| point(trend).filter(|delay| *delay > 0))
            .collect()
    };
    let moments: Vec<_> = (0..LASTING.as_secs() / PERIOD.as_secs())
        .map(points)
        .collect();
    let slow =
        (0..trends.len()).filter(|place| moments.iter().all(|delays| stands_out(delays, *place)));
    let longest = slow.clone().filter_map(|place| moments[0][place]).max();
    (
        slow.map(|place| trends[place].0).collect(),
        longest.unwrap_or(0).into(),
    )
}

/// The slow gateways, and their longest delay.
pub(crate) fn gateways<'a>(seen: &ClusterView<'a>) -> (Vec<&'a str>, u64) {
    let all = seen.stats_cache.gateways.iter();
    outliers(all.filter_map(|(name, heard)| Some((name.as_str(), &heard.fresh()?.delay_trend))))
}

/// The nodes whose standbys are slow, and their longest delay.
pub(crate) fn nodes<'a>(seen: &ClusterView<'a>) -> (Vec<&'a str>, u64) {
    let all = seen.stats_cache.nodes.iter();
    outliers(all.filter_map(|(name, heard)| Some((name.as_str(), &heard.fresh()?.standby_trend))))
}

pub(super) fn slow(seen: &ClusterView<'_>, members: &Members, problems: &[Problem]) -> Answer {
    let bad = |names: &[&str], (one, some), why: String| {
        Answer::new(State::Bad, if names.len() == 1 { one } else { some }, why)
    };
    let (of_nodes, of_gateways) = (("One node", "Some nodes"), ("One gateway", "Some gateways"));
    if !seen.has_bus {
        return Answer::without_stats(seen, &[]);
    }
    let off_bus = members.names(is_off_bus);
    if !off_bus.is_empty() {
        let why = format!("Other nodes take over from {}.", list(&off_bus));
        return bad(&off_bus, of_nodes, why).with_alert(alerts::BUS_DISCONNECTED);
    }
    let of_condition = |names: &[&str]| {
        let problem = problems
            .iter()
            .find(|problem| names.contains(&problem.name.as_str()))?;
        let (one, some) = of_nodes;
        Some(Answer::of_problem(
            if problem.count == 1 { one } else { some },
            problem,
        ))
    };
    if let Some(answer) = of_condition(&NODE_TROUBLES) {
        return answer;
    }
    if let Some(problem) = problems.iter().find(|problem| problem.name == RUNTIME_LAG) {
        return Answer::of_problem("Yes", problem);
    }
    if let Some((silent, why)) = without_beats(seen, members) {
        return bad(&silent, of_gateways, why);
    }
    let (names, delay) = nodes(seen);
    if !names.is_empty() {
        let why = format!(
            "Publications of {} wait up to {}.",
            list(&names),
            duration(delay)
        );
        return bad(&names, of_nodes, why).with_alert(alerts::REPLICATION_SLOW);
    }
    if let Some(answer) = of_condition(&[PROBES_SLOW]) {
        return answer;
    }
    let takes = |names: &[&str], noun, delay| {
        format!(
            "{} {} slow. Deliveries take up to {}.{}",
            names_or_count(names, noun),
            are(names.len()),
            duration(delay),
            omitted_names(names)
        )
    };
    let traces = seen
        .stats_cache
        .traces
        .iter()
        .filter(|(_, trace)| trace.slowness.is_slow());
    if let Some(delay) = traces
        .clone()
        .filter_map(|(_, trace)| trace.delay_us())
        .max()
    {
        let names: Vec<_> = traces.map(|(key, _)| channel(key)).collect();
        return bad(
            &names,
            ("One channel", "Some channels"),
            takes(&names, "channel", delay.into()),
        );
    }
    let (names, delay) = gateways(seen);
    if !names.is_empty() {
        let why = takes(&names, "gateway", delay) + " Check the CPU there, or add gateways.";
        return bad(&names, of_gateways, why);
    }
    let unheard = seen.owing_stats(members);
    if !unheard.is_empty() {
        return Answer::without_stats(seen, &unheard);
    }
    let delays = seen
        .stats_cache
        .gateways
        .values()
        .filter_map(|heard| heard.fresh()?.delay_p99_us);
    let delay = delays.max();
    let is_long = delay.is_some_and(|delay| stands_out(&[Some(delay)], 0));
    let mut why = match delay {
        Some(delay) if is_long => format!(
            "Deliveries took up to {} in the last 10 seconds. That has not lasted.",
            duration(delay.into())
        ),
        Some(delay) => format!(
            "99% of the deliveries take less than {}.",
            duration(delay.into())
        ),
        None => "Nothing was delivered in the last 10 seconds.".to_owned(),
    };
    let gateways = seen.stats_cache.gateways.iter();
    let (names, clients): (Vec<_>, Vec<_>) = gateways
        .map(|(name, heard)| (name.as_str(), u64::from(heard.stats.last_hour.slow_clients)))
        .filter(|(_, clients)| *clients > 0)
        .unzip();
    if !names.is_empty() {
        why += &format!(
            " {} of {} read too slowly in the last hour; the log there has the channels of those that were disconnected.",
            counted(clients.iter().sum(), "client"),
            list(&names)
        );
    }
    Answer::new(State::Good, if is_long { "Briefly" } else { "No" }, why)
}
