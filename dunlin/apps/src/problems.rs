//! Why apps are not served as their sources have them. Status and `dunlin apps list` name each
//! one.

use std::collections::BTreeMap;

use proto::condition::Kind;
use proto_bus::conditions::{self, of_gateways};
use serde::Serialize;

use crate::ListedApp;

/// What is wrong with one app of a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// The id as the source has it, which may be invalid. `in row N` for a row without one.
    pub(crate) id: String,
    pub(crate) source: &'static str,
    pub(crate) state: State,
    /// It contains no secret.
    pub(crate) reason: String,
}

/// What a problem means for its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// It is not served.
    Ignored,
    /// It is served as it was before it became invalid.
    Outdated,
    /// It is served without a webhook.
    Incomplete,
    /// The app of an earlier source is served instead.
    Overridden,
}

const KINDS: [(State, &Kind); 4] = [
    (State::Ignored, of_gateways::APP_IGNORED),
    (State::Outdated, of_gateways::APP_OUTDATED),
    (State::Incomplete, of_gateways::APP_WEBHOOK_INVALID),
    (State::Overridden, of_gateways::APP_OVERRIDDEN),
];

impl Problem {
    /// An app that cannot be read. `is_known`: its earlier settings are served.
    pub(crate) fn invalid(
        id: String,
        source: &'static str,
        reason: String,
        is_known: bool,
    ) -> Self {
        let state = if is_known {
            State::Outdated
        } else {
            State::Ignored
        };
        Self {
            id,
            source,
            state,
            reason,
        }
    }

    /// The problem of an app whose id or key another one has.
    pub(crate) fn of_duplicate(listed: &ListedApp) -> Option<Self> {
        let (state, reason) = match listed.overridden_by? {
            source if source == listed.source => (
                State::Ignored,
                "another app there has the same id or key".into(),
            ),
            source => (
                State::Overridden,
                format!("the {source} has an app with the same id or key, and wins"),
            ),
        };
        Some(Self {
            id: listed.app.id.to_string(),
            source: listed.source,
            state,
            reason,
        })
    }
}

/// Makes these problems the conditions of apps.
pub(crate) fn raise(problems: &[Problem]) {
    for (state, kind) in KINDS {
        let mut causes = BTreeMap::<String, String>::new();
        for problem in problems.iter().filter(|problem| problem.state == state) {
            let subject = format!("app {} of the {}", problem.id, problem.source);
            causes
                .entry(subject)
                .and_modify(|cause| *cause += &format!("; {}", problem.reason))
                .or_insert_with(|| problem.reason.clone());
        }
        conditions::replace(kind, &causes);
    }
}
