//! Conditions that a gateway derives from the [outcomes](proto::outcome) of requests. The subject
//! is the app, and empty for requests whose app is not known.

use proto::condition::{Depth, Impact, Kind};

kinds!(
    /// Requests fail, and the cluster is at fault.
    pub const REQUESTS_FAIL: &Kind = &Kind::plain(
        "requests_fail",
        Impact::Outage,
        Depth::Symptom,
        "Requests of clients or backends fail",
        "Look up the reason in docs/reference/errors.md.",
    );
    /// Another gateway has room, but clients do not get there. The subject is empty.
    pub const CLIENTS_STUCK: &Kind = &Kind::plain(
        "clients_stuck",
        Impact::Risk,
        Depth::Cause,
        "Clients wait at a full gateway",
        "Let the load balancer reach all gateways, without sticky sessions.",
    )
    .grace_s(15);
    /// Many requests exceed a limit of their app or their address.
    pub const REQUESTS_LIMITED: &Kind = &Kind::plain(
        "requests_limited",
        Impact::Risk,
        Depth::Cause,
        "Many requests exceed a limit",
        "`dunlin inspect errors` names the limit. Raise it, or find the caller that exceeds it.",
    );
    /// No request of one kind succeeds.
    pub const REQUESTS_ALL_REFUSED: &Kind = &Kind::plain(
        "requests_all_refused",
        Impact::Outage,
        Depth::Symptom,
        "All recent requests of one kind are refused",
        "`dunlin inspect errors` has the reasons. If they are about access, check the app's secrets, tokens, proxies and allowed_origins.",
    );
    /// Many requests are wrong.
    pub const REQUESTS_REFUSED: &Kind = &Kind::plain(
        "requests_refused",
        Impact::Risk,
        Depth::Cause,
        "Many requests are refused as wrong",
        "`dunlin inspect errors` says for each reason what is wrong.",
    );
);
