//! Figures over time, of one process and of all.

pub mod cache;
mod callers;
pub(crate) mod delays;
pub mod deliveries;
pub mod hot;
pub mod meter;
pub mod outcomes;
