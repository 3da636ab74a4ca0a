//! Conditions of what processes depend on: the bus, apps, databases, files and certificates.

use proto::condition::{Impact, Kind};

kinds! {
    /// An app of a source is not served. The subject is the app.
    APP_IGNORED = Kind::new(
        "app_ignored",
        Impact::Outage,
        "Apps are not served",
        "Correct the app at its source.",
    );
}
