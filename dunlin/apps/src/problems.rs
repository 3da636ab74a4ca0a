//! Why apps are not served as their sources have them. Status and `dunlin apps list` name each
//! one.

use std::collections::BTreeMap;

pub use apps_core::problem::Problem;
pub(crate) use apps_core::problem::State;
use proto::condition::Kind;
use runtime::conditions::{self, of_gateways};

use crate::ListedApp;

const KINDS: [(State, &Kind); 4] = [
    (State::Ignored, of_gateways::APP_IGNORED),
    (State::Outdated, of_gateways::APP_OUTDATED),
    (State::Incomplete, of_gateways::APP_WEBHOOK_INVALID),
    (State::Overridden, of_gateways::APP_OVERRIDDEN),
];

/// The problem of an app whose id or key another one has.
pub(crate) fn of_duplicate(listed: &ListedApp) -> Option<Problem> {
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
    Some(Problem {
        id: listed.app.id.to_string(),
        source: listed.source,
        state,
        reason,
    })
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
