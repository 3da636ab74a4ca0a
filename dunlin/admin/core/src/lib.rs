//! What the dashboard, `dunlin status` and `dunlin top` show, decided without IO or clock.
//!
//! ```text
//!   each process                   the process with an open dashboard
//!
//!   metrics ─▶ meter ── vitals ──▶ board ───┐          ┌─▶ findings ──┐
//!                                  map ─────┼─▶ Seen ──┼─▶ incidents ─┼─▶ overview ─▶ patch
//!                                  journal ─┘          ├─▶ channel ───┘
//!                                                      └─▶ plans
//! ```

pub mod api;
pub mod app_plan;
pub mod board;
pub mod bundle;
pub mod capacity;
pub mod channel;
pub mod console;
mod delays;
pub mod deliveries;
pub mod differences;
pub mod errand;
pub mod escape;
pub mod findings;
#[cfg(test)]
mod golden;
pub mod hot;
pub mod incidents;
pub mod journal;
pub mod messages;
pub mod meter;
pub mod notices;
pub mod outages;
pub mod outcomes;
pub mod overview;
pub mod patch;
pub mod plans;
pub mod problems;
mod restarts;
pub mod revoking;
pub mod rollout;
pub mod roster;
pub mod rules;
pub mod seen;
pub mod upgrade;
pub mod words;
#[cfg(test)]
mod world;
