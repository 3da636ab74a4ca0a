//! What has happened in the cluster.

pub mod incidents;
pub mod journal;
pub mod notices;
pub mod outages;
pub mod roster;
