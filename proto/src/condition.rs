//! Conditions: problems that last and need a person.
//!
//! Each process has one [`Register`]. Status, the dashboard, `/readyz`, the log and the metric
//! `dunlin_conditions` all read it, so they agree. A condition has a [`Kind`], which is fixed, and
//! a subject, such as an app or a file. Its cause says what is wrong with that subject now.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Most subjects of one kind. Further ones are not recorded.
pub const SUBJECTS_MAX: usize = 10_000;
/// Most subjects of one kind that a [`Condition`] names.
pub const NAMED_MAX: usize = 20;
/// Most characters of a subject or a cause. They can contain the text of users.
const CHARACTERS_MAX: usize = 600;

/// What a condition means for users, the worst first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Impact {
    /// Clients or backends are not served.
    Outage,
    /// Messages or webhooks are lost.
    Loss,
    /// Messages or webhooks may be lost.
    PossibleLoss,
    /// Everything is served, but a person has to act. Also an impact of a later release.
    #[serde(other)]
    Risk,
}

impl Impact {
    /// The value of the label `impact`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::Loss => "loss",
            Self::PossibleLoss => "possible_loss",
            Self::Risk => "risk",
        }
    }
}

/// How well a condition explains a problem. Of several, status names the deepest.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Depth {
    /// It causes other conditions.
    Root,
    /// It names what is broken.
    Cause,
    /// It only shows that something is broken. Also a depth of a later release.
    #[serde(other)]
    Symptom,
}

/// What all conditions of one kind have in common.
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The value of the label `condition`. It never changes.
    pub name: &'static str,
    /// What it means for users.
    pub impact: Impact,
    /// What is wrong, as a short sentence without its full stop.
    pub summary: &'static str,
    /// What an operator does first, as a sentence.
    pub step: &'static str,
    /// The alert that fires for it. `None`: the general alert does.
    pub alert: Option<&'static str>,
    /// For how long it must last before it is shown. Shorter spells heal by themselves.
    pub grace: Duration,
    /// How well it explains a problem.
    pub depth: Depth,
    /// Whether its causes can have secrets or contents, so that a support bundle leaves them out.
    pub is_quoting: bool,
}

impl Kind {
    /// A kind whose causes have only Dunlin's own words, names and numbers. It is shown at once, and has
    /// the general alert.
    pub const fn plain(
        name: &'static str,
        impact: Impact,
        depth: Depth,
        summary: &'static str,
        step: &'static str,
    ) -> Self {
        Self {
            name,
            impact,
            summary,
            step,
            alert: None,
            grace: Duration::ZERO,
            depth,
            is_quoting: false,
        }
    }

    /// A kind whose causes can quote a file, a row of a table, an event or a backend's answer.
    pub const fn quoting(
        name: &'static str,
        impact: Impact,
        depth: Depth,
        summary: &'static str,
        step: &'static str,
    ) -> Self {
        Self {
            is_quoting: true,
            ..Self::plain(name, impact, depth, summary, step)
        }
    }

    /// Names the alert of this kind.
    pub const fn alert(self, alert: &'static str) -> Self {
        Self {
            alert: Some(alert),
            ..self
        }
    }

    /// Hides the condition until it has lasted for this many seconds.
    pub const fn grace_s(self, seconds: u64) -> Self {
        Self {
            grace: Duration::from_secs(seconds),
            ..self
        }
    }
}

/// The subjects of one kind at one process. It carries its texts, so that a process of another
/// release can show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// [`Kind::name`].
    pub name: String,
    /// [`Kind::impact`].
    pub impact: Impact,
    /// [`Kind::depth`].
    pub depth: Depth,
    /// [`Kind::summary`].
    pub summary: String,
    /// [`Kind::step`].
    pub step: String,
    /// [`Kind::alert`].
    pub alert: Option<String>,
    /// For how long the oldest subject has had it, in seconds.
    pub lasted_s: u64,
    /// The number of subjects.
    pub count: usize,
    /// The causes of the first [`NAMED_MAX`] subjects. The empty subject is the process itself.
    pub causes: BTreeMap<String, String>,
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}.", self.name, self.summary)?;
        for (subject, cause) in &self.causes {
            let colon = if subject.is_empty() { "" } else { ": " };
            write!(f, " {subject}{colon}{cause}.")?;
        }
        if self.count > self.causes.len() {
            write!(f, " The log names {} more.", self.count - self.causes.len())?;
        }
        write!(f, " {}", self.step)
    }
}

/// A condition has become visible for a subject, or has ended. For the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Its kind.
    pub kind: &'static Kind,
    /// Its subject.
    pub subject: String,
    /// `None`: it has ended.
    pub cause: Option<String>,
}

/// The conditions of one process.
#[derive(Debug, Default)]
pub struct Register(BTreeMap<&'static str, (&'static Kind, BTreeMap<String, ActiveCondition>)>);

#[derive(Debug)]
struct ActiveCondition {
    cause: String,
    since: Timestamp,
    until: Option<Timestamp>,
    is_shown: bool,
}

fn shortened(text: &str) -> String {
    text.chars().take(CHARACTERS_MAX).collect()
}

impl Register {
    /// A register without conditions.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Raises a condition, or replaces its cause. With `lasts` it ends by itself, unless it is
    /// raised again in that time.
    pub fn raise(
        &mut self,
        now: Timestamp,
        kind: &'static Kind,
        subject: &str,
        cause: &str,
        lasts: Option<Duration>,
    ) -> Option<Change> {
        let (_, subjects) = self.0.entry(kind.name).or_insert((kind, BTreeMap::new()));
        let subject = shortened(subject);
        if subjects.len() >= SUBJECTS_MAX && !subjects.contains_key(&subject) {
            return None;
        }
        let raised = subjects.entry(subject.clone()).or_insert(ActiveCondition {
            cause: String::new(),
            since: now,
            until: None,
            is_shown: false,
        });
        (raised.cause, raised.until) = (shortened(cause), lasts.map(|lasts| now + lasts));
        raised.show(now, kind, &subject)
    }

    /// Ends a condition.
    pub fn clear(&mut self, kind: &'static Kind, subject: &str) -> Option<Change> {
        let (_, subjects) = self.0.get_mut(kind.name)?;
        let (subject, raised) = subjects.remove_entry(&shortened(subject))?;
        raised.is_shown.then_some(Change {
            kind,
            subject,
            cause: None,
        })
    }

    /// Makes these the subjects of a kind, with their causes.
    pub fn replace(
        &mut self,
        now: Timestamp,
        kind: &'static Kind,
        causes: &BTreeMap<String, String>,
    ) -> Vec<Change> {
        let causes: BTreeMap<_, _> = causes
            .iter()
            .map(|(subject, cause)| (shortened(subject), cause))
            .collect();
        let known = self
            .0
            .get(kind.name)
            .into_iter()
            .flat_map(|(_, subjects)| subjects.keys());
        let ended: Vec<_> = known
            .filter(|subject| !causes.contains_key(*subject))
            .cloned()
            .collect();
        let mut changes: Vec<_> = ended
            .iter()
            .filter_map(|subject| self.clear(kind, subject))
            .collect();
        for (subject, cause) in causes {
            changes.extend(self.raise(now, kind, &subject, cause, None));
        }
        changes
    }

    /// Ends the conditions whose time is over, and shows those whose grace is.
    pub fn tick(&mut self, now: Timestamp) -> Vec<Change> {
        let mut changes = Vec::new();
        for (kind, subjects) in self.0.values_mut() {
            subjects.retain(|subject, raised| {
                let lasts = raised.until.is_none_or(|until| now < until);
                if lasts {
                    changes.extend(raised.show(now, kind, subject));
                } else if raised.is_shown {
                    changes.push(Change {
                        kind,
                        subject: subject.clone(),
                        cause: None,
                    });
                }
                lasts
            });
        }
        changes
    }

    /// The conditions that are shown, the worst first.
    pub fn conditions(&self, now: Timestamp) -> Vec<Condition> {
        let of_kind = |(kind, subjects): &(&Kind, BTreeMap<String, ActiveCondition>)| {
            let shown = subjects.iter().filter(|(_, raised)| raised.is_shown);
            let since = shown.clone().map(|(_, raised)| raised.since).min()?;
            let named = shown.clone().take(NAMED_MAX);
            Some(Condition {
                name: kind.name.into(),
                impact: kind.impact,
                depth: kind.depth,
                summary: kind.summary.into(),
                step: kind.step.into(),
                alert: kind.alert.map(Into::into),
                lasted_s: now.since(since).as_secs(),
                count: shown.count(),
                causes: named
                    .map(|(subject, raised)| (subject.clone(), raised.cause.clone()))
                    .collect(),
            })
        };
        let mut conditions: Vec<_> = self.0.values().filter_map(of_kind).collect();
        conditions.sort_by_key(|condition| (condition.impact, condition.depth));
        conditions
    }
}

impl ActiveCondition {
    fn show(&mut self, now: Timestamp, kind: &'static Kind, subject: &str) -> Option<Change> {
        if self.is_shown || now.since(self.since) < kind.grace {
            return None;
        }
        self.is_shown = true;
        Some(Change {
            kind,
            subject: subject.into(),
            cause: Some(self.cause.clone()),
        })
    }
}

#[cfg(test)]
mod tests;
