//! The plan of a change. It is shown first, and its confirmation is refused if the cluster has changed.

use std::hash::{DefaultHasher, Hash, Hasher};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What an action would do now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    pub says: Vec<String>,
    /// Why the plan cannot be confirmed.
    pub blocked: Option<String>,
    /// Stands for the state that the plan depends on.
    pub expect: String,
}

impl Plan {
    /// A plan with these sentences, or blocked for this reason. It holds while `state` is the same.
    pub fn of(says: Result<Vec<String>, String>, state: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        Self {
            blocked: says.as_ref().err().cloned(),
            says: says.unwrap_or_default(),
            expect: format!("{:016x}", hasher.finish()),
        }
    }

    /// Why the confirmation of an earlier plan is refused.
    pub fn refusal(&self, expect: &str) -> Option<&str> {
        let changed = "The cluster has changed since the plan was made.";
        self.blocked
            .as_deref()
            .or((self.expect != expect).then_some(changed))
    }
}
