//! What the dashboard, `dunlin status` and `dunlin top` show, decided without IO or clock.
//!
//! ```text
//!   each process                   the process with an open dashboard
//!
//!   metrics ─▶ meter ── stats ──▶ cache ───┐          ┌─▶ findings ──┐
//!                                  map ─────┼─▶ Seen ──┼─▶ incidents ─┼─▶ overview ─▶ patch
//!                                  journal ─┘          ├─▶ channel ───┘
//!                                                      └─▶ plans
//! ```
//!
//! Each layer uses only those before it: [`text`], [`wire`], [`stats`], [`events`], [`status`], [`console`],
//! [`actions`], [`routes`].

pub mod actions;
pub mod console;
pub mod events;
#[cfg(test)]
mod golden;
pub mod routes;
pub mod stats;
pub mod status;
pub mod text;
pub mod wire;
#[cfg(test)]
mod world;
