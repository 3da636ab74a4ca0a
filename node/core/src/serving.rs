//! How a node serves its shards: as their owner, as a standby, and while they move.
//!
//! ```text
//!   owner's node                                       standby's node
//!   Shards ── Shard ──▶ Pairs ══ batches ══▶ Replicas ── Shard::replay
//!      ▲                  │  ◀════ acks ════     │
//!      └── leases ────────┘                      └─▶ Begin: the standby becomes the owner
//! ```
//!
//! [`shards`] holds the shards of one worker and gives each its input; [`outbound`]
//! turns effects into messages for gateways; [`handoff`] moves a shard to another node;
//! [`replicator`] drives `Pairs` and `Replicas`.

pub mod checkpoint;
pub mod handoff;
pub mod ingress;
pub mod outbound;
pub mod pairs;
pub mod replicas;
pub mod replicator;
pub mod reports;
pub mod routing;
pub mod shards;
pub mod wake;
