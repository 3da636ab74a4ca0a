//! Answers the questions of an operator in words: is everything served, can a node be
//! restarted, did anyone miss messages, is anything slow. The dashboard and `dunlin status`
//! show the same sentences, and alerts have the first one as their summary.
//!
//! An answer is good only if everything that it depends on is known.

use std::time::Duration;

use proto::inspection::EventKind;
use serde::{Deserialize, Serialize};

use crate::seen::Seen;
use crate::words::{ago, list};
use alerts::Alert;

mod alerts;
mod memory;
mod missed;
mod services;
mod serving;
pub(crate) mod slow;

/// For how long the headline mentions a dead node that others have replaced.
const NEWS: Duration = Duration::from_secs(900);

/// A question of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The most important fact.
    pub headline: String,
    /// One answer for each question.
    pub answers: Vec<Finding>,
    /// What is left to do of an upgrade. It is no problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<String>,
}

impl Findings {
    /// Answers all questions.
    pub fn of(seen: &Seen<'_>) -> Self {
        let questions = [
            Question::Served,
            Question::Restart,
            Question::Missed,
            Question::Slow,
        ];
        let answers = match seen.members {
            Ok(members) => {
                let served = serving::served(seen, members);
                let restart = serving::restart(seen, members, &served);
                [
                    services::mastodon(seen, members)
                        .or_else(|| memory::refusing(seen))
                        .filter(|_| served.state == State::Good)
                        .unwrap_or(served),
                    restart,
                    missed::missed(seen, members),
                    slow::slow(seen, members),
                ]
            }
            Err(_) if !seen.has_bus => questions.map(|_| Answer::without_bus(seen)),
            Err(why) => questions.map(|_| Answer::unknown(format!("No node has answered: {why}."))),
        };
        let answers = answers.into_iter().zip(questions);
        let answers: Vec<_> = answers
            .map(|(answer, question)| answer.about(question))
            .collect();
        Self {
            headline: headline(seen, &answers),
            upgrade: crate::upgrade::Upgrade::of(seen)
                .ok()
                .and_then(|upgrade| upgrade.next_step()),
            answers,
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

/// An answer without its question.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Answer {
    state: State,
    say: &'static str,
    why: String,
    alert: Option<Alert>,
}

impl Answer {
    fn new(state: State, say: &'static str, why: impl Into<String>) -> Self {
        let why = why.into();
        Self {
            state,
            say,
            why,
            alert: None,
        }
    }

    fn unknown(why: impl Into<String>) -> Self {
        Self::new(State::Unknown, "Not known", why)
    }

    fn without_bus(seen: &Seen<'_>) -> Self {
        let why = format!(
            "{} is not connected. If NATS is down, nothing is delivered.",
            seen.by
        );
        Self::unknown(why).like(alerts::BUS_DISCONNECTED)
    }

    /// An answer that depends on the vitals of these processes.
    fn without_vitals(seen: &Seen<'_>, names: &[&str]) -> Self {
        if !seen.has_bus {
            return Self::unknown("No figures arrive without NATS.");
        }
        Self::unknown(format!(
            "No figures arrive from {}. If this lasts, check the version and the permissions at NATS.",
            list(names)
        ))
    }

    /// Begins the reason with the summary of an alert.
    fn like(self, alert: Alert) -> Self {
        Self {
            why: format!("{}. {}", alert.summary, self.why),
            alert: Some(alert),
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
            alert: self.alert.map(|alert| alert.name.into()),
        }
    }
}

/// The first sentence of the most important answer, or the death of a node.
fn headline(seen: &Seen<'_>, answers: &[Finding]) -> String {
    let first_sentence = |answer: &Finding| {
        let sentence = answer.why.split_inclusive(". ").next();
        sentence.unwrap_or_default().trim_end().to_owned()
    };
    if let Some(served) = answers.first().filter(|served| served.state != State::Good) {
        return first_sentence(served);
    }
    // A single server can never be restarted without a pause, which is no news.
    let is_alone = seen.members.is_ok_and(|members| members.nodes.len() == 1);
    let find = |wanted: &dyn Fn(&Finding) -> bool| {
        answers
            .iter()
            .find(|answer| wanted(answer))
            .map(first_sentence)
    };
    let bad = |question| find(&|answer| answer.state == State::Bad && answer.question == question);
    // A channel can be slow for days, and must not hide the death of a node.
    let slow_or_dead = || match (bad(Question::Slow), died(seen)) {
        (Some(slow), Some(died)) => Some(format!("{slow} {died}")),
        (slow, died) => slow.or(died),
    };
    bad(Question::Missed)
        .or_else(slow_or_dead)
        .or_else(|| {
            find(&|answer| {
                answer.state != State::Good && !(is_alone && answer.question == Question::Restart)
            })
        })
        .or_else(|| services::webhooks(seen))
        .unwrap_or_else(|| "Nothing needs attention.".into())
}

/// The node that has died lately and is not back, or the nodes that do not respond.
fn died(seen: &Seen<'_>) -> Option<String> {
    let members = seen.members.ok()?;
    let silent = seen.silent(members);
    let without_shards = members.names(|node| node.shards == 0);
    let recent = seen
        .journal
        .iter()
        .rev()
        .take_while(|entry| seen.now.since(entry.at) < NEWS);
    let mut failures = recent.filter(|entry| entry.is(EventKind::FailedOver));
    if let Some(failure) = failures.find(|entry| without_shards.contains(&entry.subject())) {
        let (name, ago) = (failure.subject(), ago(seen.now, failure.at));
        return Some(format!(
            "{name} failed {ago}. Other nodes serve its shards."
        ));
    }
    let verb = if silent.len() == 1 { "does" } else { "do" };
    let text = format!(
        "{} {verb} not respond. Other nodes serve all shards.",
        list(&silent)
    );
    (!silent.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests;
