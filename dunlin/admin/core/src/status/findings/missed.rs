//! Did anyone miss messages? Gateways count gaps, and the clients that they disconnect although
//! these cannot resume. The journal knows lost shards and ended gateways. Conditions know the rest.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::condition::Impact;
use proto::inspection::EventKind;

use super::gateways::{EndedGateway, ended};
use super::{Answer, State, alerts};
use crate::status::cluster_view::{ClusterView, Members};
use crate::status::problems::Problem;
use crate::text::words::{ago, channel, counted, list, names_or_count, shards};
use crate::wire::stats::ClientProblems;

pub(crate) const RECENT: Duration = Duration::from_secs(3_600);
/// Losses within this time count as one.
const TOGETHER: Duration = Duration::from_secs(30);
/// The time after the end of a gateway in which its clients try to connect to others. A stop counts
/// from its announcement, so this includes the drain.
const RETURNING: Duration = Duration::from_secs(300);

const DID: &str = "Yes";
const MAY_HAVE: &str = "Possibly";
const BY_CHOICE: &str = "Only by choice";
const RESET: &str = "Channels with ack = \"owner\" were reset when their node failed";
const UNKNOWN_EPOCH: &str = "Clients resumed with an unknown epoch. Their positions may be from before a loss of history, or from another installation";

/// Names all losses, the most urgent first. The answer is yes if any of them is certain.
pub(super) fn missed(seen: &ClusterView<'_>, members: &Members, problems: &[Problem]) -> Answer {
    let of = |impact, say| {
        let problems = problems
            .iter()
            .filter(move |problem| problem.impact == impact);
        problems.map(move |problem| Answer::of_problem(say, problem))
    };
    let ended = ended(seen, RECENT);
    let unheard = seen.gateways_owing_stats(members);
    let is_unknown = !unheard.is_empty() || !seen.has_bus;
    let explains_resets = explains_resets(seen, members);
    let state_lost = state_lost(seen);
    let [unexplained, unconfirmed, by_choice] = gaps(seen, explains_resets, state_lost.is_some());
    let [losses_of_ended, resets_of_ended] =
        gaps_of_ended(&ended, explains_resets, by_choice.is_some());
    let mut all: Vec<Answer> = state_lost
        .into_iter()
        .chain(of(Impact::Loss, DID))
        .collect();
    all.extend(unexplained);
    all.extend(of(Impact::PossibleLoss, MAY_HAVE));

    all.extend(locked_out(seen, &ended));
    all.extend(interrupted_clients(seen, &ended, true));
    all.extend(losses_of_ended);
    all.extend(is_unknown.then(|| Answer::without_stats(seen, &unheard)));
    all.extend(interrupted_clients(seen, &ended, false));
    // A phone without a network does this by itself, so nothing has to be done.
    all.extend(
        of_gateways(seen, |troubles| troubles.plain_slow).map(|(names, clients)| {
            let why = format!(
                "{} read too slowly and missed messages. They cannot resume, and {names} \
                 disconnected them in the last hour.",
                counted(clients, "client"),
            );
            Answer::new(State::Good, DID, why)
        }),
    );
    all.extend(
        of_gateways(seen, |troubles| troubles.plain_interrupted).map(|(names, clients)| {
            let clients = counted(clients, "client");
            let why =
                format!("{names} disconnected {clients} that cannot resume in the last hour.");
            Answer::new(State::Good, MAY_HAVE, why)
        }),
    );
    all.extend(unconfirmed.into_iter().chain(resume_gaps_of_ended(&ended)));
    all.extend(by_choice.into_iter().chain(resets_of_ended));
    all.extend(late_resumes(seen));

    let is_certain = all.iter().any(|answer| answer.say == DID);
    let together = |first: Answer, next: Answer| Answer {
        say: if is_certain { DID } else { first.say },
        why: format!("{} {}", first.why, next.why),
        ..first
    };
    all.into_iter().reduce(together).unwrap_or_else(|| {
        let why = "No gap was announced in the last hour, and no client that cannot resume was \
                   disconnected.";
        let limit = match members.standbys.is_empty() {
            true => {
                " What clients missed before or during the last restart of this server is not \
                 known."
            }
            false => "",
        };
        Answer::new(State::Good, "No", format!("{why}{limit}"))
    })
}

/// A client that comes back too late has not chosen that if a gateway has left it behind for reading
/// too slowly. It can come back at any gateway.
fn late_resumes(seen: &ClusterView<'_>) -> Option<Answer> {
    let (_, late) = of_gateways(seen, |troubles| troubles.late_resumes)?;
    let late = counted(late, "subscriber");
    let why = format!("{late} came back later than the history reaches, in the last hour.");
    let cut_off = of_gateways(seen, |troubles| {
        troubles.slow_clients.saturating_sub(troubles.plain_slow)
    });
    Some(match cut_off {
        Some((names, clients)) => {
            let clients = counted(clients, "client");
            let why = format!("{clients} of {names} read too slowly, and {why}");
            Answer::new(State::Good, DID, why)
        }
        None => Answer::new(State::Good, BY_CHOICE, why),
    })
}

fn state_lost(seen: &ClusterView<'_>) -> Option<Answer> {
    let entries = seen.journal.iter().rev();
    let lost =
        entries.filter(|entry| entry.is(EventKind::StateLost) && seen.now.since(entry.at) < RECENT);
    let latest = lost.clone().next()?;
    let together = lost.filter(|entry| latest.at.since(entry.at) < TOGETHER);
    let is_partial = together.clone().all(|entry| entry.is_partial_copy());
    // After several crashes, the entries name the same shards again.
    let all = seen
        .members
        .map_or(usize::MAX, |members| members.map.sharding.count.into());
    let number = shards(all.min(together.map(|entry| entry.shards()).sum()));
    let ago = ago(seen.now, latest.at);
    let why = if is_partial {
        format!(
            "Only a partial copy of {number} was left {ago}. Subscribers of the lost channels received a gap."
        )
    } else {
        format!("All copies of {number} were lost {ago}. Subscribers received a gap.")
    };
    Some(Answer::new(State::Bad, DID, why).with_alert(alerts::HISTORY_LOST))
}

/// Whether the channels that are not replicated were reset by choice: in a failover, in a return from
/// disk, or in the start of a single server.
fn explains_resets(seen: &ClusterView<'_>, members: &Members) -> bool {
    let mut recent = (seen.journal.iter()).filter(|entry| seen.now.since(entry.at) < RECENT);
    let has_failover = recent
        .clone()
        .any(|entry| entry.is(EventKind::FailedOver) || entry.is(EventKind::Restored));
    // A failover to a partial copy also resets channels that are replicated.
    members.standbys.is_empty() || has_failover && !recent.any(|entry| entry.is_partial_copy())
}

/// The gaps that the configuration does not explain, those that rest only on the cursor of a client,
/// and those that the configuration explains. `has_lost_state`: a recorded loss confirms such cursors.
fn gaps(
    seen: &ClusterView<'_>,
    explains_resets: bool,
    has_lost_state: bool,
) -> [Option<Answer>; 3] {
    let by_choice = |troubles: &ClientProblems| troubles.gaps_reset * u32::from(explains_resets);
    let unexplained = |troubles: &ClientProblems| {
        (troubles.gaps_reset - by_choice(troubles)).saturating_add(troubles.gaps_expired)
    };
    let certain = |troubles: &ClientProblems| match has_lost_state {
        true => unexplained(troubles),
        false => unexplained(&troubles.without_unknown_epochs()),
    };
    let unconfirmed = |troubles: &ClientProblems| unexplained(troubles) - certain(troubles);
    let answer = |state, say, first: &str, count: &dyn Fn(&ClientProblems) -> u32| {
        let (names, gaps) = of_gateways(seen, count)?;
        let gateways = seen.stats_cache.gateways.values().map(|heard| &heard.stats);
        let mut affected = gateways.filter(|stats| count(&stats.last_hour) > 0);
        let example = affected.find_map(|stats| stats.gap_in.as_ref());
        let example = example.map(|key| format!(", for example in {}", channel(key)));
        let (gaps, example) = (counted(gaps, "gap"), example.unwrap_or_default());
        let why = format!("{first}. {names} announced {gaps} in the last hour{example}.");
        Some(Answer::new(state, say, why))
    };
    [
        answer(
            State::Bad,
            DID,
            "Subscribers have missed messages",
            &certain,
        ),
        answer(State::Good, MAY_HAVE, UNKNOWN_EPOCH, &unconfirmed),
        answer(State::Good, BY_CHOICE, RESET, &by_choice),
    ]
}

/// The running gateways that have had a trouble, and how often.
fn of_gateways(
    seen: &ClusterView<'_>,
    count: impl Fn(&ClientProblems) -> u32,
) -> Option<(String, u64)> {
    let gateways = seen.stats_cache.gateways.iter();
    let counts =
        gateways.map(|(name, heard)| (name.as_str(), u64::from(count(&heard.stats.last_hour))));
    let (names, counts): (Vec<_>, Vec<_>) = counts.filter(|(_, count)| *count > 0).unzip();
    (!names.is_empty()).then(|| (list(&names), counts.iter().sum()))
}

/// The clients that cannot resume, of gateways that have failed, or were stopped. Such a client
/// misses whatever is published while it reconnects.
fn interrupted_clients(
    seen: &ClusterView<'_>,
    ended: &[EndedGateway<'_>],
    has_failed: bool,
) -> Option<Answer> {
    let ended = ended
        .iter()
        .filter(|gateway| gateway.has_failed == has_failed && gateway.clients.plain > 0);
    let ago = ago(seen.now, ended.clone().next()?.at);
    let clients = ended
        .clone()
        .map(|gateway| u64::from(gateway.clients.plain))
        .sum();
    let names: BTreeSet<_> = ended.map(|gateway| gateway.name).collect();
    let (state, end) = if has_failed {
        (State::Bad, "failure")
    } else {
        (State::Good, "stop")
    };
    let why = format!(
        "{} may have missed messages at the {end} of {}, {ago}. They cannot resume, so they did not receive what was published while they reconnected.",
        counted(clients, "client"),
        names_or_count(&Vec::from_iter(names), "gateway"),
    );
    Some(Answer::new(state, MAY_HAVE, why).step("Find the cause in the log there."))
}

/// The clients of gateways that have ended, if other gateways or their app were full when these clients came.
fn locked_out(seen: &ClusterView<'_>, ended: &[EndedGateway<'_>]) -> Option<Answer> {
    let stats = seen.stats_cache.gateways.values().map(|heard| &heard.stats);
    let periods = stats.flat_map(|stats| &stats.full_periods);
    let met_full_gateways = |gateway: &&EndedGateway<'_>| {
        let age_s = seen.now.since(gateway.at).as_secs();
        let overlaps = |&(first_s, last_s): &(u32, u32)| {
            u64::from(last_s) <= age_s && age_s <= u64::from(first_s) + RETURNING.as_secs()
        };
        gateway.clients.all > 0 && periods.clone().any(overlaps)
    };
    let ended = ended.iter().filter(met_full_gateways);
    let ago = ago(seen.now, ended.clone().next()?.at);
    let names: BTreeSet<_> = ended.map(|gateway| gateway.name).collect();
    let why = format!(
        "Clients lost {} {ago}, and other gateways then refused clients for lack of room. Those that stayed outside have missed messages, and an EventSource does not try again after a refusal.",
        names_or_count(&Vec::from_iter(names), "gateway"),
    );
    Some(Answer::new(State::Wait, MAY_HAVE, why))
}

/// Their notices do not say whether these clients were late, or had an unknown epoch.
fn resume_gaps_of_ended(ended: &[EndedGateway<'_>]) -> Option<Answer> {
    let gaps: u64 = ended
        .iter()
        .map(|gateway| u64::from(gateway.clients.resume_gaps))
        .sum();
    (gaps > 0).then(|| {
        let why = format!(
            "{} resumed with a gap, at gateways that have ended.",
            counted(gaps, "subscriber")
        );
        Answer::new(State::Good, MAY_HAVE, why)
    })
}

/// Like [`gaps`], for the gateways that have ended. `has_named_reset`: that answer gives the cause already.
fn gaps_of_ended(
    ended: &[EndedGateway<'_>],
    explains_resets: bool,
    has_named_reset: bool,
) -> [Option<Answer>; 2] {
    let (mut losses, mut resets) = (0, 0);
    for clients in ended.iter().map(|gateway| gateway.clients) {
        let by_choice = clients.resets * u32::from(explains_resets);
        losses += u64::from(clients.losses.saturating_sub(by_choice));
        resets += u64::from(by_choice);
    }
    [
        (losses > 0).then(|| {
            let times = match losses {
                1 => "once".into(),
                _ => counted(losses, "time"),
            };
            let why = format!("Clients missed messages {times}, at gateways that have ended.");
            Answer::new(State::Wait, DID, why)
        }),
        (resets > 0).then(|| {
            let gaps = counted(resets, "gap");
            let count = format!("Gateways that have ended since announced {gaps}.");
            let why = match has_named_reset {
                true => count,
                false => format!("{RESET}. {count}"),
            };
            Answer::new(State::Good, BY_CHOICE, why)
        }),
    ]
}
