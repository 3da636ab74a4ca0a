//! What `dunlin status` says agrees with what users have suffered.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use proto::outcome::{Outcome, Verdict as Fault};

use super::served_during_fault::Readers;
use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::rules::Ack;
use crate::trace::{Answer, Channel, Connection, Fact, Missed, Process, Trace};

/// After users have failed for this long, status does not say that everything is served.
const FAILED_FOR: Duration = Duration::from_secs(15);
/// Users fail if at least one of this many publishes does, in each third of that time.
const ONE_IN: usize = 10;

/// "Is everything served?" is not answered with yes once publishers have failed for 15 s, or a
/// subscriber has waited for an acknowledged publication for as long.
pub fn status_sees_failures(trace: &Trace) -> Verdict {
    let (mut answers, mut gateways) = (Vec::new(), HashMap::new());
    let (mut readers, mut first_requests, mut received) =
        (Readers::default(), HashMap::new(), HashSet::new());
    // Since when each subscription has received nothing, although a publication was acknowledged.
    let mut waiting: BTreeMap<(Channel, Connection), Moment> = BTreeMap::new();
    // A repetition can overtake the first request, if that waits in a paused gateway.
    let mut published = HashSet::new();
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        readers.see(fact);
        if let Fact::PublishRequested { order, gateway, .. } = *fact {
            gateways.insert(order, gateway);
        }
        match *fact {
            Fact::PublishRequested {
                order,
                channel,
                repeats: None,
                ..
            } if !published.contains(&order) => {
                first_requests.insert(order, (channel, Vec::from_iter(readers.of(channel))));
            }
            Fact::Published { order, .. } => {
                published.insert(order);
            }
            Fact::Answered {
                order,
                answer: Answer::Failed(code),
            } => {
                answers.push((
                    now,
                    gateways[&order],
                    Outcome::from(code).verdict == Fault::Failed,
                ));
            }
            Fact::Answered { order, .. } => {
                answers.push((now, gateways[&order], false));
                let (channel, subscribers) = first_requests.remove(&order).unwrap_or_default();
                for (connection, _) in subscribers {
                    if readers.has(channel, connection) && !received.contains(&(connection, order))
                    {
                        waiting.entry((channel, connection)).or_insert(now);
                    }
                }
            }
            Fact::Delivered {
                connection,
                channel,
                order,
                ..
            } => {
                received.insert((connection, order));
                waiting.remove(&(channel, connection));
            }
            Fact::Gap {
                connection,
                channel,
                ..
            }
            | Fact::Attached {
                connection,
                channel,
                ..
            }
            | Fact::Unsubscribed {
                connection,
                channel,
            } => {
                waiting.remove(&(channel, connection));
                for (_, subscribers) in first_requests.values_mut().filter(|(of, _)| *of == channel)
                {
                    subscribers.retain(|(other, _)| *other != connection);
                }
            }
            // Its publishers have gone elsewhere, or to its successor.
            Fact::Ended {
                process: Process::Gateway(ended),
            } => answers.retain(|(_, gateway, _)| *gateway != ended),
            Fact::Status { is_served, .. } => {
                waiting.retain(|(channel, connection), _| readers.has(*channel, *connection));
                let waits = waiting
                    .iter()
                    .find(|(_, since)| now.since(**since) >= FAILED_FOR);
                let suffering = match waits {
                    Some(((channel, connection), _)) => {
                        format!("connection {connection} has received nothing of channel {channel}")
                    }
                    None if have_failed(now, &answers)
                        && (!is_served || still_fail(trace, now)) =>
                    {
                        "publishes have failed".into()
                    }
                    None => continue,
                };
                trace.count(Case::UsersFailForLong);
                if is_served {
                    return broken(
                        entry,
                        format!("status says that everything is served, but {suffering} for 15 s"),
                    );
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// A publish fails at its deadline, when its cause may have ended. So one of the last second, or a
/// later one, has to fail as well.
fn still_fail(trace: &Trace, now: Moment) -> bool {
    let mut recent = HashSet::new();
    trace.facts().any(|(entry, fact)| match *fact {
        Fact::PublishRequested { order, .. } => {
            recent.extend((now.since(trace.entries[entry].at).as_secs() < 1).then_some(order));
            false
        }
        Fact::Answered {
            order,
            answer: Answer::Failed(_),
        } => recent.contains(&order),
        _ => false,
    })
}

fn have_failed(now: Moment, answers: &[(Moment, u8, bool)]) -> bool {
    let mut thirds = [(0, 0); 3];
    for (at, _, has_failed) in answers
        .iter()
        .rev()
        .take_while(|(at, ..)| now.since(*at) < FAILED_FOR)
    {
        let (failed, all) =
            &mut thirds[now.since(*at).div_duration_f32(FAILED_FOR / 3).min(2.0) as usize];
        (*failed, *all) = (*failed + usize::from(*has_failed), *all + 1);
    }
    thirds
        .iter()
        .all(|(failed, all)| *failed > 0 && failed * ONE_IN >= *all)
}

/// After the cluster has healed, "Did anyone miss messages?" is answered neither with "No" nor with
/// "Only by choice" if a replicated channel has lost acknowledged publications. It is not answered
/// with "No" if a client has received a gap from a gateway that still runs.
pub fn status_sees_losses(trace: &Trace) -> Verdict {
    let (mut gateways, mut gaps) = (HashMap::new(), BTreeMap::new());
    let (mut acknowledged, mut epochs, mut emptied) =
        (HashSet::new(), HashMap::new(), HashMap::new());
    let (mut lost, mut is_settled) = (None, false);
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Connected {
                connection,
                gateway,
                ..
            } => drop(gateways.insert(connection, gateway)),
            Fact::Gap {
                connection,
                channel,
                ..
            } if !is_settled && !trace.rules.of(channel).is_closed => {
                gaps.insert(gateways[&connection], connection);
            }
            Fact::Ended {
                process: Process::Gateway(gateway),
            } => drop(gaps.remove(&gateway)),
            Fact::Answered {
                answer: Answer::Accepted(position),
                ..
            } => drop(acknowledged.insert(position.epoch)),
            Fact::StartedEmpty { shard, fence } | Fact::StartedPartial { shard, fence } => {
                _ = emptied.insert(shard, fence);
            }
            Fact::Published {
                channel,
                position,
                fence,
                ..
            } if trace.rules.of(channel).ack != Ack::Owner => {
                if let Some((epoch, under)) = epochs.insert(channel, (position.epoch, fence))
                    && epoch != position.epoch
                    && acknowledged.contains(&epoch)
                    && emptied.get(&trace.shards[usize::from(channel)]) > Some(&under)
                {
                    lost = Some(channel);
                }
            }
            Fact::Settled => is_settled = true,
            Fact::Status { missed, .. } if is_settled => {
                if let Some(channel) =
                    lost.filter(|_| trace.count(Case::AcknowledgedLost) && missed != Missed::Other)
                {
                    return broken(
                        entry,
                        format!(
                            "channel {channel} has lost its publications, and status says {missed:?}"
                        ),
                    );
                }
                if let Some(connection) = gaps.values().next().filter(|_| missed == Missed::No) {
                    return broken(
                        entry,
                        format!("connection {connection} has received a gap, and status says No"),
                    );
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proto::error::ErrorCode;

    use super::super::testing::{accepted, asked, attached, connected, gap, published};
    use super::*;

    fn status(is_served: bool, missed: Missed) -> Fact {
        Fact::Status {
            node: 0,
            is_served,
            missed,
        }
    }

    #[test]
    fn served_is_wrong_after_publishes_have_failed_for_15_s() {
        let holds = |times: &[u64], last_at: u64, is_served| {
            let failed = |order| Fact::Answered {
                order,
                answer: Answer::Failed(ErrorCode::Unavailable),
            };
            let mut facts = vec![(0, asked(1)), (last_at, asked(2))];
            facts.extend(times.iter().map(|ms| (*ms, failed(1))));
            facts.extend([(15_000, status(is_served, Missed::No)), (19_000, failed(2))]);
            facts.sort_by_key(|(ms, _)| *ms);
            status_sees_failures(&Trace::timed(facts)).is_ok()
        };
        assert!(!holds(&[1_000, 7_000, 14_000], 14_500, true));
        assert!(holds(&[1_000, 7_000, 14_000], 14_500, false));
        assert!(holds(&[7_000, 14_000], 14_500, true));
        assert!(holds(&[1_000, 7_000, 14_000], 14_000, true));
    }

    #[test]
    fn served_is_wrong_after_a_subscriber_has_waited_for_15_s() {
        let holds = |ms| {
            let facts =
                [connected(), attached(1, 0), asked(1), accepted(1, 1, 1)].map(|fact| (0, fact));
            status_sees_failures(&Trace::timed(
                facts.into_iter().chain([(ms, status(true, Missed::No))]),
            ))
            .is_ok()
        };
        assert!(holds(14_999) && !holds(15_000));
    }

    #[test]
    fn a_loss_is_no_choice_and_a_gap_is_not_nothing() {
        let holds = |facts: &[Fact], missed| {
            let mut trace = Trace::of(
                facts
                    .iter()
                    .copied()
                    .chain([Fact::Settled, status(true, missed)]),
            );
            trace.shards = vec![0];
            status_sees_losses(&trace).is_ok()
        };
        let lost = [
            published(1, 1, 1),
            accepted(1, 1, 1),
            Fact::StartedEmpty { shard: 0, fence: 2 },
            published(2, 1, 2),
        ];
        let answers = [Missed::No, Missed::OnlyByChoice, Missed::Other];
        assert_eq!(
            answers.map(|missed| holds(&lost, missed)),
            [false, false, true]
        );
        assert_eq!(
            answers.map(|missed| holds(&[connected(), gap(1, 1)], missed)),
            [false, true, true]
        );
    }
}
