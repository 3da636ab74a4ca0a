//! The [conditions](proto::condition) of all processes, with one entry for each kind.

use std::collections::{BTreeMap, BTreeSet};

use proto::condition::{Condition, Depth, Impact, NAMED_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::cluster_view::ClusterView;
use crate::text::words::{count, list, names_or_count};

/// Longest subject in a headline.
const SUBJECT_MAX: usize = 60;

/// One kind of condition in the whole cluster. The first fields are those of a [`Condition`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Condition")]
pub struct Problem {
    pub name: String,
    pub impact: Impact,
    pub depth: Depth,
    pub summary: String,
    pub step: String,
    pub alert: Option<String>,
    pub lasted_s: u64,
    /// The number of subjects, at least.
    pub count: usize,
    /// The summary with what it concerns, and the first step.
    pub headline: String,
    /// For some subjects: the subject, the processes and the cause.
    pub lines: Vec<String>,
}

impl Problem {
    /// All problems, the worst first.
    pub(crate) fn all(seen: &ClusterView<'_>) -> Vec<Self> {
        let nodes = seen.stats_cache.nodes.iter();
        let nodes =
            nodes.filter_map(|(name, heard)| Some((name.as_str(), &heard.fresh()?.conditions[..])));
        let gateways = seen.stats_cache.gateways.iter();
        let gateways = gateways
            .filter_map(|(name, heard)| Some((name.as_str(), &heard.fresh()?.conditions[..])));
        // Its own conditions come first, because they are the latest, and need no bus.
        let mut kinds: BTreeMap<&str, BTreeMap<&str, &Condition>> = BTreeMap::new();
        for (process, conditions) in [(seen.by, seen.conditions)]
            .into_iter()
            .chain(nodes)
            .chain(gateways)
        {
            for condition in conditions {
                let processes = kinds.entry(&condition.name).or_default();
                processes.entry(process).or_insert(condition);
            }
        }
        let mut all: Vec<_> = kinds.values().filter_map(Self::of).collect();
        all.sort_by_key(|problem| (problem.impact, problem.depth));
        all
    }

    fn of(processes: &BTreeMap<&str, &Condition>) -> Option<Self> {
        let oldest = processes
            .values()
            .max_by_key(|condition| condition.lasted_s)?;
        let mut causes: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
        for (process, condition) in processes {
            for (subject, cause) in &condition.causes {
                causes.entry((subject, cause)).or_default().push(process);
            }
        }
        let subjects: BTreeSet<_> = causes.keys().map(|(subject, _)| *subject).collect();
        let most = processes.values().map(|condition| condition.count).max();
        let number = subjects.len().max(most.unwrap_or(0));
        let names: Vec<_> = processes.keys().copied().collect();
        let concerns = match subjects.first() {
            _ if number > 1 => format!("{} in all", count(number as u64)),
            Some(subject) if (1..=SUBJECT_MAX).contains(&subject.len()) => match names[..] {
                [process] => format!("{} at {process}", named(subject)),
                _ => named(subject),
            },
            _ => format!("at {}", names_or_count(&names, "place")),
        };
        let line = |((subject, cause), processes): (&(&str, &str), &Vec<&str>)| match *subject {
            "" => format!("At {}: {cause}.", list(processes)),
            subject => format!("{}, at {}: {cause}.", named(subject), list(processes)),
        };
        let mut lines: Vec<_> = causes.iter().take(NAMED_MAX).map(line).collect();
        let more = causes.len().max(number) - lines.len();
        lines.extend((more > 0).then(|| format!("The logs name {} more.", count(more as u64))));
        Some(Self {
            name: oldest.name.clone(),
            impact: oldest.impact,
            depth: oldest.depth,
            summary: oldest.summary.clone(),
            step: oldest.step.clone(),
            alert: oldest.alert.clone(),
            lasted_s: oldest.lasted_s,
            count: number,
            headline: match oldest.depth {
                // It concerns the whole cluster.
                Depth::Root => format!("{}. {}", oldest.summary, oldest.step),
                Depth::Cause | Depth::Symptom => {
                    format!("{} ({concerns}). {}", oldest.summary, oldest.step)
                }
            },
            lines,
        })
    }

    /// The summary and the first cause.
    pub(crate) fn sentences(&self) -> String {
        let first = self.lines.first().map_or("", String::as_str);
        format!("{}. {first}", self.summary)
    }
}

/// A subject that is a number, such as the app `1`, must not look like a count.
fn named(subject: &str) -> String {
    match subject.parse::<u64>() {
        Ok(_) => format!("id {subject}"),
        Err(_) => subject.into(),
    }
}
