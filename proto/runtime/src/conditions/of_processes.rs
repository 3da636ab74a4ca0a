//! Conditions of what any process depends on: the bus, files, certificates and the machine.

use proto::condition::{Depth, Impact, Kind};

kinds!(
    /// The subject is the key and its entry.
    pub const NAMESPACE_IGNORED: &Kind = &Kind::plain(
        "namespace_ignored",
        Impact::Risk,
        Depth::Cause,
        "Settings in [[namespaces]] have no effect",
        "Do what the cause says. The nodes' file needs every entry, with narrow patterns before \
         wide ones.",
    )
    .grace_s(5);

    /// No server of the bus can be used. A restart of one server fits into the grace.
    pub const BUS_AWAY: &Kind = &Kind::plain(
        "bus_away",
        Impact::Outage,
        Depth::Cause,
        "A process has lost NATS",
        "Check that nats-server runs, and compare its configuration with the setting `bus`.",
    )
    .alert("DunlinBusDisconnected")
    .grace_s(2);

    /// The subject is the action with its subject on the bus.
    pub const BUS_PERMISSION_REFUSED: &Kind = &Kind::plain(
        "bus_permission_refused",
        Impact::Outage,
        Depth::Cause,
        "NATS refuses permissions that a process needs",
        "Grant them as in docs/operating/bus.md, and reload nats-server.",
    )
    .alert("DunlinBusPermission");

    /// Clients are served without it. The subject is the action with its subject on the bus.
    pub const BUS_PERMISSION_MISSING: &Kind = &Kind::plain(
        "bus_permission_missing",
        Impact::Risk,
        Depth::Cause,
        "NATS refuses a permission that a process should have",
        "Grant it as in docs/operating/bus.md, and reload nats-server.",
    )
    .alert("DunlinBusPermission");

    /// The server would refuse the largest messages.
    pub const BUS_PAYLOAD_SMALL: &Kind = &Kind::plain(
        "bus_payload_small",
        Impact::Risk,
        Depth::Cause,
        "NATS accepts only small messages",
        "Set max_payload of nats-server, and of the account, to 1MB, its default.",
    );

    /// Messages are dropped again and again.
    pub const BUS_OVERRUN: &Kind = &Kind::plain(
        "bus_overrun",
        Impact::Risk,
        Depth::Cause,
        "A process is too slow for its messages",
        "Give it more CPU, or add processes.",
    )
    .alert("DunlinBusOverrun")
    .grace_s(15);

    /// New work waits for a thread again and again, as [`lag`](crate::lag) measures it.
    pub const RUNTIME_LAG: &Kind = &Kind::plain(
        "runtime_lag",
        Impact::Risk,
        Depth::Cause,
        "A process is short of CPU",
        "Raise its CPU limit, find what else uses the CPU, or add processes.",
    )
    .alert("DunlinRuntimeLag")
    .grace_s(5);

    /// The process has switched to another server lately. It cannot see the repair of the route.
    pub const BUS_SPLIT: &Kind = &Kind::plain(
        "bus_split",
        Impact::Risk,
        Depth::Cause,
        "A route between NATS servers was missing",
        "Check the routes between the servers: port 6222, and the route passwords.",
    );

    /// The subject is the node. A failover fits into the grace.
    pub const BEATS_MISSING: &Kind = &Kind::plain(
        "beats_missing",
        Impact::Risk,
        Depth::Symptom,
        "The beats of nodes do not arrive",
        "If these nodes run, check the routes between the NATS servers, and list all servers in \
         the setting `bus`.",
    )
    .grace_s(8);

    /// Clients are served meanwhile.
    pub const OUTPUT_STALLED: &Kind = &Kind::plain(
        "output_stalled",
        Impact::Risk,
        Depth::Cause,
        "The log of a process is not read in time, so its lines wait or are dropped",
        "Check what reads its stderr: journald, the log driver of the container, or a collector.",
    );

    /// The subject is the file.
    pub const CERTIFICATE_EXPIRES_SOON: &Kind = &Kind::plain(
        "certificate_expires_soon",
        Impact::Risk,
        Depth::Cause,
        "A certificate has to be renewed",
        "Replace the file; no restart is needed.",
    )
    .alert("DunlinCertificateExpires");

    /// Authorities, a client certificate or credentials. The subject is the file.
    pub const OUTGOING_FILE_REJECTED: &Kind = &Kind::plain(
        "outgoing_file_rejected",
        Impact::Risk,
        Depth::Cause,
        "A file for outgoing connections cannot be used",
        "Correct the file; no restart is needed.",
    );

    /// The file has changed since the start.
    pub const CONFIG_REJECTED: &Kind = &Kind::quoting(
        "config_rejected",
        Impact::Risk,
        Depth::Cause,
        "A changed configuration file is not valid",
        "Correct the file before the next restart, which would fail.",
    )
    .alert("DunlinConfigRejected");

    /// The file has changed in settings that are read only at the start.
    pub const RESTART_NEEDED: &Kind = &Kind::plain(
        "restart_needed",
        Impact::Risk,
        Depth::Cause,
        "Changed settings are not in force",
        "Restart the process, or undo the change.",
    );

    /// The file has changed since the start.
    pub const TOKEN_FILE_REJECTED: &Kind = &Kind::quoting(
        "token_file_rejected",
        Impact::Risk,
        Depth::Cause,
        "A changed file of admin tokens is not valid",
        "Correct the file before the next restart, which would fail.",
    );

    /// The subject is the file.
    pub const FILE_NOT_PRIVATE: &Kind = &Kind::plain(
        "file_not_private",
        Impact::Risk,
        Depth::Cause,
        "All users of the machine can read stored data",
        "Run `chmod go=` on it, and restart the process.",
    );

    /// The history of events cannot be written to the data directory.
    pub const EVENTS_NOT_STORED: &Kind = &Kind::plain(
        "events_not_stored",
        Impact::Risk,
        Depth::Cause,
        "The events of the dashboard are not stored",
        "Check the free space and the permissions of the data directory.",
    );

    /// The kernel may kill the process before its node evicts anything.
    pub const MEMORY_BUDGET_TOO_HIGH: &Kind = &Kind::plain(
        "memory_budget_too_high",
        Impact::Risk,
        Depth::Cause,
        "The memory budget is above the memory limit",
        "Lower memory_budget, or leave it out.",
    );

    /// The budget and the limits of a process are derived once, at its start.
    pub const MEMORY_LIMIT_LOWERED: &Kind = &Kind::plain(
        "memory_limit_lowered",
        Impact::Risk,
        Depth::Cause,
        "The memory limit of a process was lowered while it ran",
        "Restart the process, so that its budget and its limits fit, or raise the limit again.",
    );

    /// The resident memory of the process is near the limit of its cgroup or machine.
    pub const MEMORY_NEAR_LIMIT: &Kind = &Kind::plain(
        "memory_near_limit",
        Impact::Risk,
        Depth::Cause,
        "A process is close to its memory limit",
        "Raise the limit, or add processes, before the kernel kills this one.",
    )
    .grace_s(10);
);
