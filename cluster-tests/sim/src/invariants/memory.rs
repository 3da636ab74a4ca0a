//! The promises of the memory budget.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::trace::{Fact, Trace};

/// How long a node may exceed its budget with history: a second, and the time between reports.
const EXCESS_MAX: Duration = Duration::from_secs(2);

/// Samples further apart belong to a node that was paused or restarted in between.
const SAMPLES_APART: Duration = Duration::from_millis(600);

/// The counters equal a recount.
pub fn usage_is_exact(trace: &Trace) -> Verdict {
    for (entry, fact) in trace.facts() {
        if let Fact::Memory { node, sample } = fact
            && !sample.is_exact
        {
            return broken(
                entry,
                format!("the counters of n{node} differ from a recount"),
            );
        }
    }
    Ok(())
}

/// A node does not stay above its budget while more than a tenth of it can be evicted. Pinned bytes
/// exceed it only by shards that the node had to take.
pub fn within_budget(trace: &Trace) -> Verdict {
    // By node: the first and the last sample of an excess.
    let mut excess: BTreeMap<u8, (Moment, Moment)> = BTreeMap::new();
    for (entry, fact) in trace.facts() {
        let Fact::Memory { node, sample } = fact else {
            continue;
        };
        if sample.pinned > sample.budget
            && !(sample.is_disturbed && trace.count(Case::ExcusedTakenShards))
        {
            return broken(
                entry,
                format!("n{node} has pinned more than its budget: {sample:?}"),
            );
        }
        let (now, before) = (trace.entries[entry].at, excess.remove(node));
        // Reports are due after a sixty-fourth of the budget, in each of three tasks.
        let slack = sample.budget / 16;
        if sample.total > sample.budget + slack
            && sample.total - sample.pinned > sample.budget / 10 + slack
        {
            let before = before.filter(|(_, last)| now.since(*last) < SAMPLES_APART);
            let since = before.map_or(now, |(first, _)| first);
            if now.since(since) > EXCESS_MAX {
                return broken(entry, format!("n{node} stays above its budget: {sample:?}"));
            }
            excess.insert(*node, (since, now));
        }
    }
    Ok(())
}

/// The app of the clients loses no history to the flood of another app, and none of its requests is
/// refused before a node has to refuse all.
pub fn small_app_is_spared(trace: &Trace) -> Verdict {
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::AllRefused { .. } => break,
            Fact::SmallAppHit { node } => {
                return broken(
                    entry,
                    format!("n{node} makes the small app pay for the flood"),
                );
            }
            _ => {}
        }
    }
    Ok(())
}
