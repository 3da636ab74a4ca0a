//! What a node decides, without IO, clock or randomness.
//!
//! | part | decides |
//! |---|---|
//! | [`shard`] | what happens in the channels of one shard: offsets, history, interest, members |
//! | [`serving`] | which shards this node serves, and how standbys follow them |
//! | [`cluster`] | what all nodes agree on: members, owners, leases, dead processes |
//! | [`budget`] | what is evicted or refused when memory ends |
//! | [`disk`] | what is written to the log on disk, and what a start makes of it |
//! | [`webhooks`] | when an event is sent to an endpoint, sent again or given up |
//! | [`busiest`] | which channels cause most of the load |
//!
//! ```text
//!                       Input, now                       Effect
//!   bus ──▶ ingress ──────────────▶ Shards ──▶ Shard ──────────▶ egress ──▶ bus
//!              │                      ▲          │
//!              ├─ Gateways            │          ├─ Channel ── History, Interest
//!              ├─ Neighbours         map         ├─ PublishTable  (one per gateway)
//!              │                                 ├─ Keys          (idempotency)
//!              └─ route                          └─ InterestCheck (one per gateway)
//! ```
//!
//! Effects are performed in the order in which they come out: a publication goes to
//! the links before its publisher is answered.

pub mod budget;
pub mod busiest;
pub mod cluster;
mod compat;
pub mod disk;
pub mod feed;
#[cfg(test)]
mod golden;
pub mod serving;
pub mod shard;
pub mod sharing;
pub mod webhooks;
pub mod wire;
