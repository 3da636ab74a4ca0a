//! The responses of `/admin/shards`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /admin/shards`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Placements")]
pub struct Shards {
    pub shards: Vec<Shard>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Placement")]
pub struct Shard {
    pub shard: u16,
    /// `null` if the shard has no owner.
    pub owner: Option<String>,
    /// Names of the standbys that are in sync.
    pub standbys: Vec<String>,
    /// The next owner, if the shard is moving.
    pub moves_to: Option<String>,
    /// The node at which the shard is pinned.
    pub pinned: Option<String>,
}

/// The response to a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Moves {
    /// The shards that move to another owner, or are there already. Empty after `unpin`.
    pub moves: Vec<Move>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Move {
    pub shard: u16,
    pub to: String,
}
