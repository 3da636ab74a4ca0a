//! Conditions of nodes: disks, memory, membership, webhooks and Redis.

use proto::condition::{Impact, Kind};

kinds! {
    /// The log of durable channels cannot be written. The subject is the data directory.
    LOG_UNWRITABLE = Kind::new(
        "log_unwritable",
        Impact::Outage,
        "A disk is full or fails",
        "Free space on the disk, or replace it.",
    )
    .alert("DunlinLogFull");
}
