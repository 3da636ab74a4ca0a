//! The responses about one process, and about the token of a request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Name, version and addresses of a process.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Status {
    /// The command, such as `node`.
    pub mode: String,
    pub name: String,
    pub version: String,
    pub commit: String,
    /// The id of the cluster, in a single process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus: Option<String>,
    /// The address for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<String>,
    /// The address for other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
}

/// The sender of a request.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Caller {
    pub name: String,
    /// Of `metrics:read`, `cluster:read`, `cluster:admin` and `content:read`.
    pub scopes: Vec<String>,
    /// Whether the process has a token file.
    pub tokens: bool,
}

/// The load of the whole cluster.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Connections {
    /// WebSockets and event streams.
    pub connections: u64,
    /// Gateways that are alive.
    pub gateways: usize,
}

/// The node that is drained or removed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct NodeChange {
    pub incarnation: u64,
    pub node: String,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct Draining {
    /// Always true.
    pub draining: bool,
}
