//! Did anyone miss messages? Gateways count the gaps that they announce, and the journal
//! knows when shards have lost their state.

use std::time::Duration;

use proto::inspection::EventKind;

use super::{Answer, State, alerts, memory};
use crate::messages::Troubles;
use crate::seen::{Members, Seen};
use crate::words::{ago, channel, counted, list, shards};

const RECENT: Duration = Duration::from_secs(3_600);
/// Losses within this time count as one.
const TOGETHER: Duration = Duration::from_secs(30);

pub(super) fn missed(seen: &Seen<'_>, members: &Members) -> Answer {
    let recent = |kind| {
        let entries = seen.journal.iter().rev();
        entries.filter(move |entry| entry.is(kind) && seen.now.since(entry.at) < RECENT)
    };
    if let Some(latest) = recent(EventKind::StateLost).next() {
        let why = format!(
            "All copies of {} were lost {}. Subscribers received a gap.",
            shards(
                recent(EventKind::StateLost)
                    .filter(|entry| latest.at.since(entry.at) < TOGETHER)
                    .map(|entry| entry.shards())
                    .sum()
            ),
            ago(seen.now, latest.at),
        );
        return Answer::new(State::Bad, "Yes", why).like(alerts::HISTORY_LOST);
    }
    // A failover resets only the channels that are not replicated.
    let is_by_choice = recent(EventKind::FailedOver).next().is_some();
    let unexplained = |it: &Troubles| {
        it.gaps_expired
            .saturating_add(if is_by_choice { 0 } else { it.gaps_reset })
    };
    if let Some(gaps) = gaps(seen, unexplained) {
        return Answer::new(
            State::Bad,
            "Yes",
            format!("Subscribers have missed messages. {gaps}"),
        );
    }
    if let Some(answer) = memory::evicting(seen) {
        return answer;
    }
    let unheard = seen.unheard_gateways(members);
    if !unheard.is_empty() || !seen.has_bus {
        return Answer::without_vitals(seen, &unheard);
    }
    if let Some(gaps) = gaps(seen, |it| it.gaps_reset) {
        let why =
            format!("Channels with ack = \"owner\" were reset when their node failed. {gaps}");
        return Answer::new(State::Good, "Only by choice", why);
    }
    let gateways = seen.board.gateways.values();
    match gateways
        .map(|heard| u64::from(heard.vitals.last_hour.late_resumes))
        .sum()
    {
        0 => Answer::new(
            State::Good,
            "No",
            "No gateway has announced a gap in the last hour.",
        ),
        late => {
            let why = format!(
                "{} came back later than the history reaches, in the last hour.",
                counted(late, "subscriber")
            );
            Answer::new(State::Good, "Only by choice", why)
        }
    }
}

/// Which gateways have announced gaps of a kind, and an example.
fn gaps(seen: &Seen<'_>, count: impl Fn(&Troubles) -> u32) -> Option<String> {
    let (mut names, mut total, mut example) = (Vec::new(), 0, None);
    for (name, heard) in &seen.board.gateways {
        let gaps = count(&heard.vitals.last_hour);
        if gaps > 0 {
            names.push(name.as_str());
            total += u64::from(gaps);
            example = example.or(heard.vitals.gap_in.as_ref());
        }
    }
    let example = example.map(|key| format!(", for example in {}", channel(key)));
    let (names, gaps) = (list(&names), counted(total, "gap"));
    (total > 0).then(|| {
        format!(
            "{names} announced {gaps} in the last hour{}.",
            example.unwrap_or_default()
        )
    })
}
