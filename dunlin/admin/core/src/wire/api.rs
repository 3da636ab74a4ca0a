//! The JSON of the admin address, which the server writes and the tools read. Members may be
//! added, but not removed or changed. The types are separate from the ones on the bus, which may
//! change with the protocol between processes.

pub mod channels;
pub mod console;
pub mod contents;
pub mod inspect;
pub mod jobs;
pub mod plan;
pub mod revoking;
pub mod shards;
pub mod usage;

/// The `code` of the error for a node that is not a member of the cluster.
pub const NO_MEMBER: &str = "no_member";
