//! What is sent or stored.

pub mod admin_request;
pub mod api;
pub mod entry;
pub mod messages;
pub mod stats;
