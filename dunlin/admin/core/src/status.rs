//! What the cluster is like now, and what that means.

pub mod busiest;
pub mod channel;
pub mod cluster_view;
pub mod findings;
pub mod overview;
pub mod patch;
pub mod problems;
mod restarts;
pub mod upgrade;
