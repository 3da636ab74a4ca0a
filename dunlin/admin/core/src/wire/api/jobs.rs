//! The responses of `/admin/jobs`.

use proto::id::NodeId;
use proto::webhook::Jobs;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The answer to a request about jobs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobList {
    #[serde(flatten)]
    pub jobs: Jobs,
    /// The nodes that have not answered. Their jobs are missing.
    pub silent: Vec<NodeId>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct JobChange {
    /// Jobs that match the filter.
    pub found: u64,
    /// The nodes that have not answered.
    pub silent: Vec<NodeId>,
}
