//! Why an app is not served as its source has it.

use schemars::JsonSchema;
use serde::Serialize;

/// What is wrong with one app of a source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "AppSourceProblem")]
pub struct Problem {
    /// The id as the source has it, which may be invalid. `in row N` for a row without one.
    pub id: String,
    /// Where the app is defined.
    pub source: &'static str,
    /// What the problem means for the app.
    pub state: State,
    /// It contains no secret.
    pub reason: String,
}

/// What a problem means for its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AppSourceState")]
pub enum State {
    /// It is not served.
    Ignored,
    /// It is served as it was before it became invalid.
    Outdated,
    /// It is served without a webhook.
    Incomplete,
    /// The app of an earlier source is served instead.
    Overridden,
}
impl Problem {
    /// An app that cannot be read. `is_known`: its earlier settings are served.
    pub fn invalid(id: String, source: &'static str, reason: String, is_known: bool) -> Self {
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
}
