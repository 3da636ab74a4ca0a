//! The [register](proto::condition) of this process. Like the log, it can be reached from
//! everywhere. It logs when a condition begins and ends, so callers do not.
//!
//! A subject names what is affected, such as an app or a file, and is empty for the process
//! itself. A cause is a phrase for the operator, without secrets. Each call takes a lock, so
//! none belongs on the path of a publication.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use proto::condition::{Change, Condition, Impact, Kind, Register};
use proto::time::Timestamp;

/// Declares kinds as constants, and `ALL` as their list.
macro_rules! kinds {
    ($($(#[$doc:meta])* pub const $name:ident: &Kind = $kind:expr;)*) => {
        $($(#[$doc])* pub const $name: &Kind = $kind;)*
        pub(super) const ALL: &[&Kind] = &[$($name),*];
    };
}

pub mod of_clients;
pub mod of_gateways;
pub mod of_nodes;
pub mod of_probes;
pub mod of_processes;

static REGISTER: Mutex<Register> = Mutex::new(Register::new());

/// All kinds.
pub fn kinds() -> impl Iterator<Item = &'static Kind> {
    [
        of_clients::ALL,
        of_gateways::ALL,
        of_nodes::ALL,
        of_probes::ALL,
        of_processes::ALL,
    ]
    .into_iter()
    .flatten()
    .copied()
}

/// Whether the causes of a condition can have secrets or contents. A kind of a later release may.
pub fn is_quoting(name: &str) -> bool {
    kinds()
        .find(|kind| kind.name == name)
        .is_none_or(|kind| kind.is_quoting)
}

/// Raises a condition until it is cleared, or replaces its cause.
pub fn raise(kind: &'static Kind, subject: &str, cause: impl Display) {
    let cause = cause.to_string();
    change(|register, now| register.raise(now, kind, subject, &cause, None));
}

/// Raises a condition for some time: for a problem that repeats, and whose end nothing reports.
pub fn raise_for(lasts: Duration, kind: &'static Kind, subject: &str, cause: impl Display) {
    let cause = cause.to_string();
    change(|register, now| register.raise(now, kind, subject, &cause, Some(lasts)));
}

/// Like [`raise`], but begins the condition again, so that the log has the new cause too.
pub fn raise_again(kind: &'static Kind, subject: &str, cause: impl Display) {
    let cause = cause.to_string();
    change(|register, now| {
        register.clear(kind, subject);
        register.raise(now, kind, subject, &cause, None)
    });
}

/// Ends a condition, if it is raised.
pub fn clear(kind: &'static Kind, subject: &str) {
    change(|register, _| register.clear(kind, subject));
}

/// Raises a condition if there is a cause, and ends it otherwise.
pub fn set(kind: &'static Kind, subject: &str, cause: Option<impl Display>) {
    match cause {
        Some(cause) => raise(kind, subject, cause),
        None => clear(kind, subject),
    }
}

/// Raises a kind for these subjects with their causes, and ends it for all others.
pub fn replace(kind: &'static Kind, causes: &BTreeMap<String, String>) {
    change(|register, now| register.replace(now, kind, causes));
}

/// The conditions of this process, the worst first. It must be called about once a second,
/// because it also ends graces and timed conditions.
pub fn current() -> Vec<Condition> {
    let mut conditions = Vec::new();
    change(|register, now| {
        let changes = register.tick(now);
        conditions = register.conditions(now);
        changes
    });
    conditions
}

/// Logs after the lock is released, because a log can block.
fn change<I: IntoIterator<Item = Change>>(apply: impl FnOnce(&mut Register, Timestamp) -> I) {
    let mut register = REGISTER.lock().unwrap_or_else(PoisonError::into_inner);
    let changes = apply(&mut register, Timestamp::now());
    drop(register);
    changes.into_iter().for_each(log);
}

fn log(
    Change {
        kind,
        subject,
        cause,
    }: Change,
) {
    let Kind {
        name: condition,
        summary,
        step,
        ..
    } = *kind;
    let subject = Some(subject.as_str()).filter(|subject| !subject.is_empty());
    match (cause, kind.impact) {
        (None, _) => tracing::info!(condition, subject, "the condition has ended"),
        (Some(cause), Impact::Risk | Impact::PossibleLoss) => {
            tracing::warn!(condition, subject, "{summary}: {cause}. {step}");
        }
        (Some(cause), Impact::Outage | Impact::Loss) => {
            tracing::error!(condition, subject, "{summary}: {cause}. {step}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn kinds_have_distinct_names_and_whole_sentences() {
        let mut names = BTreeSet::new();
        for kind in super::kinds() {
            assert!(names.insert(kind.name), "{kind:?}");
            assert!(
                !kind.summary.contains(". ") && !kind.summary.ends_with('.'),
                "{kind:?}"
            );
            assert!(kind.step.ends_with('.'), "{kind:?}");
        }
    }
}
