//! Conditions that a gateway derives from its probes.

use proto::condition::{Depth, Impact, Kind};

kinds! {
    /// The probes of a gateway to an owner keep failing. The subject is the node.
    PROBES_FAIL = Kind::new(
        "probes_fail",
        Impact::Outage,
        "Probes do not come back from a node",
        "Check that the node runs, that it and the gateway reach NATS, and that its disk works.",
    )
    .depth(Depth::Symptom);
}
