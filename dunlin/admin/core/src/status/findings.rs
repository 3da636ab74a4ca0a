//! Answers the questions of an operator in words: is everything served, can a node be
//! restarted, did anyone miss messages, is anything slow. The dashboard and `dunlin status`
//! show the same sentences, and alerts have the first one as their summary.
//!
//! An answer is good only if everything that it depends on is known. In particular, "everything is
//! served" needs evidence: a ready gateway with room, probes that return, and no failing requests.

use std::time::Duration;

use proto::condition::{Depth, Impact};
use proto::inspection::EventKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::cluster_view::{ClusterView, Members, is_stalled};
use crate::status::problems::Problem;
use crate::text::words::{ago, names_or_count, omitted_names};
use crate::wire::entry::Entry;
use alerts::Alert;

mod alerts;
mod evidence;
pub(crate) mod gateways;
mod memory;
pub(crate) mod missed;
mod serving;
pub(crate) mod slow;

/// For how long the headline mentions a dead node that others have replaced.
const NEWS: Duration = Duration::from_secs(900);

/// A question of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Is everything served?
    Served,
    /// Can a node be restarted?
    Restart,
    /// Did anyone miss messages?
    Missed,
    /// Is anything slow?
    Slow,
}

/// What an answer means for the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FindingState")]
pub enum State {
    /// Nothing has to be done.
    Good,
    /// It will be good without an action.
    Wait,
    /// It needs an action.
    Bad,
    /// Something that the answer depends on is unknown.
    Unknown,
}

/// The answer to one question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The question.
    pub question: Question,
    /// What the answer means.
    pub state: State,
    /// The question in words.
    pub ask: String,
    /// The answer in one to three words.
    pub say: String,
    /// The reason, and what to do.
    pub why: String,
    /// The alert that fires if this lasts.
    pub alert: Option<String>,
}

/// The answers to all questions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Findings {
    /// The most important fact, and what to do about it.
    pub headline: String,
    /// One answer for each question.
    pub answers: Vec<Finding>,
    /// The conditions of all processes, the worst first.
    #[serde(default)]
    pub conditions: Vec<Problem>,
    /// What is left to do of an upgrade. It is no problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<String>,
}

impl Findings {
    /// Answers all questions.
    pub fn of(seen: &ClusterView<'_>) -> Self {
        let questions = [
            Question::Served,
            Question::Restart,
            Question::Missed,
            Question::Slow,
        ];
        let conditions = Problem::all(seen);
        let answers = match seen.members {
            Ok(members) => {
                let shards = serving::served(seen, members);
                let restart = serving::restart(seen, members, &shards);
                [
                    served(seen, members, shards, &conditions),
                    restart,
                    missed::missed(seen, members, &conditions),
                    slow::slow(seen, members, &conditions),
                ]
            }
            Err(why) => questions.map(|question| match outage(&conditions) {
                Some(problem) if question == Question::Served => Answer::of_problem("No", problem),
                _ if !seen.has_bus => Answer::without_bus(seen),
                _ => Answer::unknown(format!("No node has answered: {why}.")),
            }),
        };
        Self {
            headline: headline(seen, &answers, &conditions),
            answers: (answers.into_iter().zip(questions))
                .map(|(answer, question)| answer.about(question))
                .collect(),
            conditions,
            upgrade: crate::status::upgrade::Upgrade::of(seen)
                .ok()
                .and_then(|upgrade| upgrade.next_step()),
        }
    }

    /// The answer to one question.
    pub fn answer(&self, question: Question) -> Option<&Finding> {
        self.answers
            .iter()
            .find(|answer| answer.question == question)
    }
}

impl Question {
    const fn ask(self) -> &'static str {
        match self {
            Self::Served => "Is everything served?",
            Self::Restart => "Can I restart a node?",
            Self::Missed => "Did anyone miss messages?",
            Self::Slow => "Is anything slow?",
        }
    }
}

/// The condition that explains best why something is not served.
fn outage(problems: &[Problem]) -> Option<&Problem> {
    problems
        .first()
        .filter(|problem| problem.impact == Impact::Outage)
}

/// Names a cause before its symptoms. `shards`: whether all shards have an owner that serves.
fn served(
    seen: &ClusterView<'_>,
    members: &Members,
    shards: Answer,
    problems: &[Problem],
) -> Answer {
    let outage = outage(problems).map(|problem| (problem.depth, Answer::of_problem("No", problem)));
    let (cause, symptom) = match outage {
        Some((Depth::Symptom, answer)) => (None, Some(answer)),
        other => (other.map(|(_, answer)| answer), None),
    };
    let no_room = || {
        seen.has_bus
            .then(|| gateways::without_room(seen, members))?
    };
    (shards.state == State::Bad)
        .then(|| shards.clone())
        .or(cause)
        .or_else(no_room)
        .or_else(|| (shards.state == State::Wait).then(|| shards.clone()))
        .or(symptom)
        .or_else(|| gateways::all_refused(seen))
        .or_else(|| (shards.state == State::Unknown).then(|| shards.clone()))
        .or_else(|| gateways::silent(seen))
        .or_else(|| gateways::unheard(seen, members))
        .or_else(|| gateways::without_current_stats(seen, members))
        .or_else(|| evidence::missing_evidence(seen, members))
        .unwrap_or(shards)
}

/// An answer without its question.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Answer {
    state: State,
    say: &'static str,
    why: String,
    alert: Option<String>,
    /// `None`: the first sentence of `why`.
    headline: Option<String>,
}

impl Answer {
    fn new(state: State, say: &'static str, why: impl Into<String>) -> Self {
        let why = why.into();
        Self {
            state,
            say,
            why,
            alert: None,
            headline: None,
        }
    }

    fn of_problem(say: &'static str, problem: &Problem) -> Self {
        Self {
            alert: problem.alert.clone(),
            headline: Some(problem.headline.clone()),
            ..Self::new(State::Bad, say, problem.sentences())
        }
    }

    fn headline(&self) -> String {
        let first_sentence = self.why.split_inclusive(". ").next().unwrap_or_default();
        self.headline
            .clone()
            .unwrap_or_else(|| first_sentence.trim_end().into())
    }

    /// Adds what to do first to the headline.
    fn step(self, step: &str) -> Self {
        Self {
            headline: Some(format!("{} {step}", self.headline())),
            ..self
        }
    }

    fn unknown(why: impl Into<String>) -> Self {
        Self::new(State::Unknown, "Not known", why)
    }

    fn without_bus(seen: &ClusterView<'_>) -> Self {
        let why = format!(
            "{} is not connected. If NATS is down, nothing is delivered.",
            seen.by
        );
        Self::unknown(why).with_alert(alerts::BUS_DISCONNECTED)
    }

    /// An answer that depends on the stats of these processes.
    fn without_stats(seen: &ClusterView<'_>, names: &[&str]) -> Self {
        if !seen.has_bus {
            return Self::unknown("No figures arrive without NATS.");
        }
        Self::unknown(format!(
            "No figures arrive from {}. If this lasts, check the version and the permissions at NATS.{}",
            names_or_count(names, "place"),
            omitted_names(names)
        ))
    }

    /// Begins the reason with the summary of an alert.
    fn with_alert(self, alert: Alert) -> Self {
        Self {
            why: format!("{}. {}", alert.summary, self.why),
            alert: Some(alert.name.into()),
            ..self
        }
    }

    fn about(self, question: Question) -> Finding {
        Finding {
            question,
            state: self.state,
            ask: question.ask().into(),
            say: self.say.into(),
            why: self.why,
            alert: self.alert,
        }
    }
}

/// The most important answer or condition, or the death of a process.
fn headline(seen: &ClusterView<'_>, answers: &[Answer; 4], problems: &[Problem]) -> String {
    let [served, restart, missed, slow] = answers;
    let bad = |answer: &Answer| (answer.state == State::Bad).then(|| answer.headline());
    let not_good = |answer: &Answer| (answer.state != State::Good).then(|| answer.headline());
    // A single server can never be restarted without a pause, which is no news.
    let is_alone = seen.members.is_ok_and(|members| members.nodes.len() == 1);
    let planned = || {
        let members = seen.members.ok().filter(|_| restart.state != State::Bad)?;
        match members.names(|node| seen.restarts(node)) {
            names if names.is_empty() => seen
                .handover(members)
                .filter(|_| restart.state == State::Wait),
            names => Some(format!(
                "{} Other nodes serve all shards.",
                serving::restart_of(&names)
            )),
        }
    };
    let lost_gateways = || {
        let (names, ago) = gateways::missing(seen, NEWS)?;
        Some(format!(
            "{} crashed or lost NATS {ago}. Other gateways serve.",
            names_or_count(&names, "gateway")
        ))
    };
    // Kubernetes also gives the new file to the pods that it has yet to replace.
    let is_expected =
        |problem: &&Problem| problem.name == "restart_needed" && seen.is_rolling_out();
    let (expected, unexpected): (Vec<_>, Vec<_>) = problems.iter().partition(is_expected);
    let rollout = || {
        expected
            .first()
            .map(|_| "Processes restart. Some still have the earlier settings.".into())
    };
    // A loss is reported for an hour, and a channel can be slow for days. Neither may hide a new fault.
    let harm_and_fault = || {
        let mut parts: Vec<String> = [bad(missed), bad(slow)].into_iter().flatten().collect();
        let fault = dead_nodes(seen).or_else(|| {
            let mut conditions = unexpected.iter().map(|problem| problem.headline.clone());
            conditions.find(|headline| !parts.contains(headline))
        });
        parts.extend(fault);
        parts.dedup();
        (!parts.is_empty()).then(|| parts.join(" "))
    };
    not_good(served)
        .map(|headline| headline + &nodes_lost_too(seen, served).unwrap_or_default())
        .or_else(harm_and_fault)
        .or_else(planned)
        .or_else(|| not_good(restart).filter(|_| !is_alone))
        .or_else(|| not_good(missed))
        .or_else(|| not_good(slow))
        .or_else(lost_gateways)
        .or_else(rollout)
        .unwrap_or_else(|| "Nothing needs attention.".into())
}

/// A lost machine takes a node and a gateway, and the doubt about the gateway can last for minutes.
fn nodes_lost_too(seen: &ClusterView<'_>, served: &Answer) -> Option<String> {
    gateways::missing(seen, NEWS).filter(|_| served.state == State::Unknown)?;
    let silent = seen
        .members
        .ok()?
        .names(|node| !seen.responds(node) && !seen.restarts(node));
    (!silent.is_empty()).then(|| format!(" {} fell silent too.", names_or_count(&silent, "node")))
}

/// The node that has died lately and is not back, or the nodes that do not respond.
fn dead_nodes(seen: &ClusterView<'_>) -> Option<String> {
    let members = seen.members.ok()?;
    let silent = members.names(|node| !seen.responds(node) && !seen.restarts(node));
    let without_shards = members.names(|node| node.shards == 0 && !is_stalled(node));
    let recent = seen
        .journal
        .iter()
        .rev()
        .take_while(|entry| seen.now.since(entry.at) < NEWS);
    // A node that has stopped as planned since then had recovered.
    let has_stopped_since = |failure: &Entry| {
        let mut later = recent.clone().take_while(|entry| entry.at > failure.at);
        later.any(|entry| entry.is(EventKind::Drains) && entry.subject() == failure.subject())
    };
    let mut failures = recent
        .clone()
        .filter(|entry| entry.is(EventKind::FailedOver) && !has_stopped_since(entry));
    if let Some(failure) = failures.find(|entry| without_shards.contains(&entry.subject())) {
        let (name, ago) = (failure.subject(), ago(seen.now, failure.at));
        return Some(format!(
            "{name} failed {ago}. Other nodes serve its shards."
        ));
    }
    let verb = if silent.len() == 1 { "does" } else { "do" };
    let text = format!(
        "{} {verb} not respond. Other nodes serve all shards.",
        names_or_count(&silent, "node")
    );
    (!silent.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests;
