//! The responses of `/admin/jobs`.

use proto::id::NodeId;
use proto::webhook::Jobs;
use serde::{Deserialize, Serialize};

/// The answer to a request about jobs.
#[derive(Debug, Serialize, Deserialize)]
pub struct JobList {
    #[serde(flatten)]
    pub jobs: Jobs,
    /// The nodes that have not answered. Their jobs are missing.
    pub silent: Vec<NodeId>,
}
