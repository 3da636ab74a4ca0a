//! The decisions of a gateway, without IO, clock or randomness. There are two machines: the
//! edge, once per gateway, and the worker, once per core.
//!
//! ```text
//!  publish (API) ───┐                         ┌──▶ requests to owners (bus)
//!  replies, batches,├─▶ Edge::handle ─Effect──┼──▶ answers to publishers
//!  beats (bus) ─────┤    ├ Uplink     1/shard └──▶ Attached, Deliver, Gap
//!  follow, unfollow ┘    └ Attachment 1/channel          │  to workers
//!        ▲                                               ▼
//!        └───────────── Worker: Hub, Fanout, Outbox, Connection
//!                          ▲                               │
//!                 client commands                    frames to clients
//! ```
//!
//! The **edge** knows the owners of all shards, numbers publishes, joins channels and puts
//! their publications in order. A **worker** owns connections and delivers the publications
//! to them. It follows a channel when the first client subscribes, and unfollows it after the
//! last. Before all this, **discovery** requests the first shard map from a node.

pub mod access;
pub mod acme;
pub mod address;
pub mod admission;
pub mod attachment;
mod branches;
pub mod broadcast;
pub mod budget;
pub mod chunk;
pub mod connection;
pub mod database;
pub mod deliveries;
pub mod discovery;
pub mod edge;
pub mod fanout;
pub mod gaps;
pub mod history;
pub mod hub;
pub mod idempotency;

pub mod drain;
pub mod limits;
pub mod memory;
pub mod outbox;
mod output;
pub mod prober;
pub mod protocol;
pub mod rebalance;
pub mod requests;
pub mod retained;
pub mod revocations;
pub mod shortcut;
pub mod step;
pub mod token;
pub mod uplink;
pub mod watchlist;
pub mod websocket;
pub mod wheel;
pub mod work;
pub mod worker;
pub mod workers;
