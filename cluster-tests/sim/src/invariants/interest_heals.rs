//! Whenever a gateway and an owner disagree about the channels that the gateway follows,
//! they agree again within 10 s. This is checked after the faults have ended, and between
//! faults if there is enough time without any.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::trace::{Channel, Fact, Process, Trace};

/// Longest time that a difference may last.
const HEALS: Duration = Duration::from_secs(10);
/// The simulation looks for differences only now and then.
const SLACK: Duration = Duration::from_millis(500);
/// More time for the cluster to give shards back to a node that has just started.
const AGREEMENT: Duration = Duration::from_secs(3);

/// How long the gateways may take to follow a planned move.
const MOVE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Checker {
    differs: BTreeMap<(u8, Channel), Moment>,
    faults: usize,
    known: BTreeSet<Process>,
    running: BTreeSet<Process>,
    calm_since: Moment,
    moved_at: Option<Moment>,
}

impl Checker {
    /// A difference that has lasted too long.
    fn overdue(&self, now: Moment) -> Option<(u8, Channel)> {
        if self.faults > 0 || self.running.len() < self.known.len() {
            return None;
        }
        let too_long =
            |since: &Moment| now.since((*since).max(self.calm_since + AGREEMENT)) > HEALS + SLACK;
        let mut differs = self.differs.iter();
        differs
            .find(|(_, since)| too_long(since))
            .map(|(what, _)| *what)
    }
}

pub fn check(trace: &Trace) -> Verdict {
    let mut checker = Checker::default();
    for (entry, fact) in trace.facts() {
        let at = trace.entries[entry].at;
        if let Some((gateway, channel)) = checker.overdue(at) {
            return broken(
                entry,
                format!(
                    "g{gateway} and the owner of channel {channel} have disagreed for over 10 s"
                ),
            );
        }
        match fact {
            Fact::Differs {
                gateway, channel, ..
            } => {
                checker.differs.entry((*gateway, *channel)).or_insert(at);
            }
            Fact::Agrees { gateway, channel } => {
                checker.differs.remove(&(*gateway, *channel));
            }
            Fact::Begins(_) => checker.faults += 1,
            Fact::Ends(_) => {
                checker.faults = checker.faults.saturating_sub(1);
                checker.calm_since = at;
            }
            Fact::Started { process, .. } => {
                checker.known.insert(*process);
                checker.running.insert(*process);
                checker.calm_since = at;
            }
            Fact::Ended { process } => {
                checker.running.remove(process);
            }
            Fact::Row {
                change: Case::ShardMoved,
                ..
            } => checker.moved_at = Some(at),
            Fact::Settled => {
                // Shards move to a node ten seconds after its disk has recovered.
                let moves = checker
                    .moved_at
                    .is_some_and(|moved_at| at.since(moved_at) < MOVE);
                let is_old = |(_, since): &(_, &Moment)| {
                    !(moves && at.since(**since) < MOVE && trace.count(Case::ExcusedMovingShard))
                };
                if let Some(((gateway, channel), _)) = checker.differs.iter().find(is_old) {
                    return broken(
                        entry,
                        format!("g{gateway} and the owner of channel {channel} still disagree"),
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
    use super::*;
    use crate::faults::Fault;

    const DIFFERS: Fact = Fact::Differs {
        gateway: 0,
        channel: 3,
        wanted: true,
    };
    const AGREES: Fact = Fact::Agrees {
        gateway: 0,
        channel: 3,
    };

    #[test]
    fn a_difference_that_stays_is_noticed() {
        let healed = [(0, DIFFERS), (9_000, AGREES), (30_000, Fact::Settled)];
        assert_eq!(check(&Trace::timed(healed)), Ok(()));
        let late = [(5_000, DIFFERS), (30_000, AGREES)];
        assert_eq!(check(&Trace::timed(late)).unwrap_err().entry, 1);
        let never = [(0, DIFFERS), (9_000, Fact::Settled)];
        assert_eq!(check(&Trace::timed(never)).unwrap_err().entry, 1);
    }

    #[test]
    fn a_difference_may_stay_during_faults() {
        let fault = Fault::Loss(1);
        let facts = [
            (0, Fact::Begins(fault)),
            (1, DIFFERS),
            (30_000, Fact::Ends(fault)),
            (39_000, AGREES),
        ];
        assert_eq!(check(&Trace::timed(facts)), Ok(()));
    }
}
