//! Conditions that a gateway derives from what happens to clients and backends.

use proto::condition::{Impact, Kind};

kinds! {
    /// Requests fail, and the cluster is at fault. The subject is the operation.
    REQUESTS_FAIL = Kind::new(
        "requests_fail",
        Impact::Outage,
        "Requests of clients or backends fail",
        "Look up the reason in the reference of errors, and read the other conditions.",
    );
}
