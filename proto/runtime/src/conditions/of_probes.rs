//! Conditions that a gateway derives from its probes.

use proto::condition::{Depth, Impact, Kind};

kinds!(
    /// The probes of a gateway to an owner keep failing. The subject is the node.
    pub const PROBES_FAIL: &Kind = &Kind::plain(
        "probes_fail",
        Impact::Outage,
        Depth::Symptom,
        "Probes do not come back from a node",
        "Check that the node runs, that it and the gateway reach NATS, and that its disk works.",
    );
    /// The probes to an owner take much longer than those to another one. The subject is the node.
    pub const PROBES_SLOW: &Kind = &Kind::plain(
        "probes_slow",
        Impact::Risk,
        Depth::Cause,
        "A node answers slowly",
        "Check its way to NATS, its CPU and its disk.",
    )
    .grace_s(5);
);
