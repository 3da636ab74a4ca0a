//! The JSON of the admin address, which the server writes and the tools read. Members may be
//! added, but not removed or changed. The types are separate from the ones on the bus, which may
//! change with the protocol between processes.

pub mod apps;
pub mod channels;
pub mod console;
pub mod contents;
pub mod inspect;
pub mod jobs;
pub mod plan;
pub mod process;
pub mod revoking;
pub mod shards;
pub mod usage;

use schemars::JsonSchema;
use serde::Serialize;

/// The body of an error response.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct Error {
    /// Why access is refused.
    #[schemars(extend("enum" = ["token", "scope", "host", "origin"]))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<&'static str>,
    /// Set if the node to drain or remove is not a member of the cluster.
    #[schemars(extend("enum" = [NO_MEMBER]))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<&'static str>,
    /// For people.
    pub error: String,
    /// The present plan, if `expect` does not hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<Box<plan::Plan>>,
    pub status: u16,
}

impl From<(u16, String)> for Error {
    fn from((status, error): (u16, String)) -> Self {
        Self {
            error,
            status,
            ..Self::default()
        }
    }
}

/// The `code` of the error for a node that is not a member of the cluster.
pub const NO_MEMBER: &str = "no_member";
