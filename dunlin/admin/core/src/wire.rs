//! What is sent or stored.

pub mod api;
pub mod entry;
pub mod errand;
pub mod messages;
pub mod vitals;
