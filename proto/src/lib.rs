//! The messages between gateways and nodes.
//!
//! A **channel** is a name in an **app**. A fixed hash assigns each channel to one of a
//! fixed number of **shards** ([`shard`]), and each shard has one **owner**, a node. The
//! owner gives each **publication** its **position** ([`position`]): an offset without
//! holes within an epoch.
//!
//! When a gateway gets its first subscriber for a channel, it sends the owner a `Join`
//! ([`message`]). From then on it receives everything published in the channel over a
//! **link** ([`link`]): a numbered sequence of batches on a **bus** (the crate
//! `runtime`), which may lose any of them. Offsets are the final check, not the link: a
//! gateway delivers offset n+1 of a channel only after offset n.
//!
//! Everything here is pure, except [`random`] and the functions that read clocks.
#![warn(missing_docs)]

pub mod app;
pub mod catalog;
pub mod channel;
pub mod codec;
mod compat;
pub mod condition;
pub mod console;
pub mod content;
pub mod deliveries;
pub mod error;
pub mod format;
pub mod id;
pub mod inspection;
pub mod link;
pub mod load;
pub mod mastodon;
pub mod message;
pub mod namespace;
pub mod node_state;
pub mod outcome;
pub mod pace;
pub mod parts;
pub mod payload;
pub mod position;
pub mod presence;
pub mod probe;
pub mod publication;
pub mod quota;
#[expect(
    clippy::disallowed_methods,
    reason = "the only place that reads random numbers"
)]
pub mod random;
pub mod recent;
pub mod revocation;
pub mod rules;
pub mod senders;
pub mod shard;
pub mod shared;
pub mod sketch;
pub mod split;
pub mod subject;
pub mod surrogates;
pub mod text;
pub mod time;
pub mod timing;
pub mod webhook;
