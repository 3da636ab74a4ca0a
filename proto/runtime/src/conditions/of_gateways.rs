//! Conditions of gateways: their start, their port, their apps and their databases.

use proto::condition::{Depth, Impact, Kind};

kinds!(
    /// A starting gateway has found no node with a shard map.
    pub const NO_SHARD_MAP: &Kind = &Kind::plain(
        "no_shard_map",
        Impact::Outage,
        Depth::Cause,
        "A gateway has not found its cluster",
        "Check that the nodes are ready, use the same NATS, and have the same setting `cluster`.",
    );

    /// A starting gateway has the shard map, and waits for its apps.
    pub const WAITING_FOR_APPS: &Kind = &Kind::plain(
        "waiting_for_apps",
        Impact::Risk,
        Depth::Symptom,
        "A gateway is not ready, because it waits for its apps",
        "Check that the nodes have a leader, and that the table of apps can be read.",
    )
    .grace_s(5);

    /// The subject is the address of the key set. Earlier keys are still in use.
    pub const KEYS_STALE: &Kind = &Kind::plain(
        "keys_stale",
        Impact::Risk,
        Depth::Cause,
        "The keys of an issuer cannot be fetched, so tokens with a new key are not accepted",
        "Check that the gateways reach `jwks_url`. The present keys stay in use for 24 hours.",
    )
    .grace_s(30)
    .alert("DunlinKeysStale");

    /// The subject is the address of the key set.
    pub const KEYS_MISSING: &Kind = &Kind::plain(
        "keys_missing",
        Impact::Outage,
        Depth::Cause,
        "The keys of an issuer cannot be fetched, so none of its tokens is accepted",
        "Check `jwks_url`, that the gateways reach it, and that it lists a key.",
    );

    /// The gateway has no lease on the revocations of some shards.
    pub const REVOCATIONS_UNKNOWN: &Kind = &Kind::plain(
        "standings_unknown",
        Impact::Outage,
        Depth::Symptom,
        "A gateway cannot tell whether some users are revoked, so their clients receive nothing \
         and their tokens get errors",
        "Check that the gateway reaches NATS, and that all shards are served. Only apps with \
         `revocable_for_s` are affected.",
    )
    .grace_s(3);

    /// Owners answer, but the publications that the gateway has missed do not arrive.
    pub const CHANNELS_BEHIND: &Kind = &Kind::plain(
        "channels_behind",
        Impact::Outage,
        Depth::Symptom,
        "Subscribers wait for publications that their gateway has missed",
        "Check the network between NATS and this gateway for losses and for its rate. The \
         subscribers get the publications later, or a gap.",
    )
    .grace_s(1);

    /// It lasts for an hour.
    pub const REVOCATIONS_LOST: &Kind = &Kind::plain(
        "standings_lost",
        Impact::Risk,
        Depth::Cause,
        "Revocations or blocks were lost with the last copy of their shard, so those users have access again",
        "Repeat the revocations and blocks that are still needed.",
    );

    /// It lasts for an hour after the gateway has started again.
    pub const NODES_REPLACED: &Kind = &Kind::plain(
        "nodes_replaced",
        Impact::Risk,
        Depth::Cause,
        "The nodes were restored or founded again, so revocations, blocks, history and stored apps may be lost",
        "Repeat the revocations and blocks that are still needed, and check `dunlin apps list`.",
    );

    /// The subject is the app and the name of the proxy.
    pub const BACKEND_FAILS: &Kind = &Kind::quoting(
        "backend_fails",
        Impact::Risk,
        Depth::Cause,
        "Requests to a proxy of an app fail, so its Centrifuge clients get errors",
        "Check the app's backend, and the proxy's `url`, `timeout_ms` and `requests_max`.",
    );

    /// The subject is the id of their cluster.
    pub const FOREIGN_NODES: &Kind = &Kind::plain(
        "foreign_nodes",
        Impact::Risk,
        Depth::Cause,
        "A gateway receives messages from nodes that do not belong to its cluster",
        "If the nodes were founded again, the gateway starts again within a minute. Otherwise \
         give one of the clusters another name.",
    )
    .alert("DunlinClusterNameTaken");

    /// Accepting fails again and again.
    pub const ACCEPT_FAILS: &Kind = &Kind::plain(
        "accept_fails",
        Impact::Outage,
        Depth::Cause,
        "A gateway cannot accept connections",
        "Raise the limit of open files with LimitNOFILE or `ulimit -Hn`, or add gateways.",
    )
    .alert("DunlinErrors")
    .grace_s(3);

    /// Clients have filled the budget of a gateway lately.
    pub const BUDGET_EXCEEDED: &Kind = &Kind::plain(
        "gateway_memory_full",
        Impact::Risk,
        Depth::Cause,
        "A gateway has closed its largest connections, for lack of memory",
        "If ordinary clients were closed, raise its memory limit or add gateways. `dunlin inspect largest` lists the connections with the most channels.",
    );

    /// A channel has more than 10,000 members, and its app states no `listed_max`.
    pub const LIST_EXCEEDED: &Kind = &Kind::plain(
        "member_list_exceeded",
        Impact::Risk,
        Depth::Cause,
        "A channel has more members than its list",
        "Further members are only counted: lists and webhooks leave them out. Set listed_max for the app, such as 500. A short list also makes joins cheap.",
    );

    /// The limit allows fewer clients than `connections_max`.
    pub const FEW_OPEN_FILES: &Kind = &Kind::plain(
        "few_open_files",
        Impact::Risk,
        Depth::Cause,
        "The limit of open files is too low for connections_max",
        "Raise it with LimitNOFILE or `ulimit -Hn`, and restart the process.",
    );

    /// The kernel allows less than `send_buffer_bytes`.
    pub const SEND_BUFFER_CUT: &Kind = &Kind::plain(
        "send_buffer_cut",
        Impact::Risk,
        Depth::Cause,
        "The kernel cuts send_buffer_bytes",
        "Raise net.core.wmem_max with sysctl, and restart the process.",
    );

    /// It has expired, or is not valid yet. The subject is the file.
    pub const CLIENT_PORT_CERTIFICATE_INVALID: &Kind = &Kind::plain(
        "client_port_certificate_invalid",
        Impact::Outage,
        Depth::Cause,
        "Clients refuse the certificate of a gateway",
        "Replace the file, or correct the clock; no restart is needed.",
    )
    .alert("DunlinCertificateExpires");

    /// The files have changed since the start.
    pub const CLIENT_PORT_CERTIFICATE_REJECTED: &Kind = &Kind::plain(
        "client_port_certificate_rejected",
        Impact::Risk,
        Depth::Cause,
        "A renewed certificate of a gateway cannot be used",
        "Correct the files before the next restart, which would fail.",
    )
    .alert("DunlinCertificateRejected");

    /// No order has failed yet. The grace is the usual time of an order.
    pub const ACME_CERTIFICATE_PENDING: &Kind = &Kind::plain(
        "acme_certificate_pending",
        Impact::Outage,
        Depth::Cause,
        "The server waits for a valid certificate",
        "Wait for the result of the order, and check the clock of this machine.",
    )
    .grace_s(15);

    /// The order has failed, and a domain has no valid certificate.
    pub const ACME_CERTIFICATE_MISSING: &Kind = &Kind::plain(
        "acme_certificate_missing",
        Impact::Outage,
        Depth::Cause,
        "The server cannot get a certificate",
        "Remove the cause that the condition names. The server tries again by itself, and at once after a restart.",
    );

    /// The order has failed, but the previous certificate is still valid.
    pub const ACME_RENEWAL_FAILS: &Kind = &Kind::plain(
        "acme_renewal_fails",
        Impact::Risk,
        Depth::Cause,
        "The server cannot renew its certificate",
        "Remove the cause before the certificate expires. The server tries again by itself.",
    );

    /// It is used from memory. The subject is the file.
    pub const ACME_FILE_NOT_STORED: &Kind = &Kind::plain(
        "acme_file_not_stored",
        Impact::Risk,
        Depth::Cause,
        "The server cannot store its certificate or its account",
        "Make the folder writable, or free some space, before the next restart.",
    );

    /// No source has an app.
    pub const NO_APPS: &Kind = &Kind::plain(
        "no_apps",
        Impact::Risk,
        Depth::Cause,
        "There are no apps yet",
        "Run `dunlin apps add` or `dunlin import`, set --app ID:KEY:SECRET, or add [[apps]] to the configuration file.",
    );

    /// An app of a source is not served. The subject is the app.
    pub const APP_IGNORED: &Kind = &Kind::quoting(
        "app_ignored",
        Impact::Outage,
        Depth::Cause,
        "Apps are not served",
        "Correct them at their source; `dunlin apps list` at a gateway names all.",
    );

    /// An app has become invalid at its source. The subject is the app.
    pub const APP_OUTDATED: &Kind = &Kind::quoting(
        "app_outdated",
        Impact::Risk,
        Depth::Cause,
        "Changes of apps are ignored",
        "Correct them at their source, because a new gateway would not serve them.",
    );

    /// At the leader. The subject is the app, or empty for the namespaces in the gateways' files.
    pub const APPS_DIFFER: &Kind = &Kind::plain(
        "apps_differ",
        Impact::PossibleLoss,
        Depth::Cause,
        "Gateways have different settings",
        "Give all gateways the same apps and namespaces; compare the output of `dunlin config \
         gateway`.",
    )
    .grace_s(25);

    /// The subject is the app.
    pub const BARE_PATHS_CONTESTED: &Kind = &Kind::plain(
        "bare_paths_contested",
        Impact::Risk,
        Depth::Cause,
        "Several apps could have the paths without /app/KEY",
        "Set bare_paths = true for exactly one app, before the next start of a gateway.",
    );

    /// The requests keep coming. The subject is the app, if the request names one.
    pub const PATH_NOT_SERVED: &Kind = &Kind::plain(
        "path_not_served",
        Impact::Risk,
        Depth::Cause,
        "Centrifuge clients or backends use a path that is not served",
        "Change their address, or the setting that the cause names.",
    )
    .grace_s(25);

    /// An earlier source has the same id or key. The subject is the app.
    pub const APP_OVERRIDDEN: &Kind = &Kind::plain(
        "app_overridden",
        Impact::Risk,
        Depth::Cause,
        "Apps are in two sources",
        "Remove each of them from one source.",
    );

    /// The subject is the app.
    pub const APP_WEBHOOK_INVALID: &Kind = &Kind::quoting(
        "app_webhook_invalid",
        Impact::PossibleLoss,
        Depth::Cause,
        "Apps are served without a webhook that is not valid",
        "Correct the column `webhooks` in the table of apps.",
    );

    /// The table has not been read since the start. The subject is the database.
    pub const APPS_TABLE_NEVER_READ: &Kind = &Kind::plain(
        "apps_table_never_read",
        Impact::Outage,
        Depth::Cause,
        "The table of apps cannot be read, so its apps are not served",
        "Check the database, and the settings apps_database and apps_table.",
    );

    /// The table was read before. The subject is the database.
    pub const APPS_TABLE_AWAY: &Kind = &Kind::plain(
        "apps_table_away",
        Impact::Risk,
        Depth::Cause,
        "The table of apps cannot be read, so its apps stay as they are",
        "Check the database before a gateway restarts.",
    );

    /// A gateway serves apps whose webhooks the cluster has not stored.
    pub const WEBHOOKS_NOT_IN_FORCE: &Kind = &Kind::plain(
        "webhooks_not_in_force",
        Impact::PossibleLoss,
        Depth::Symptom,
        "Apps wait for their webhooks",
        "Check that the nodes have a leader, and read its conditions.",
    )
    .grace_s(3);

    /// At the leader: the catalog has no room for what a gateway declares.
    pub const WEBHOOKS_NOT_STORED: &Kind = &Kind::plain(
        "webhooks_not_stored",
        Impact::Risk,
        Depth::Cause,
        "The cluster refuses the webhooks of apps",
        "Remove apps or webhooks that are not needed.",
    );

    /// The last query to Mastodon's database has failed. The subject is the database.
    pub const POSTGRES_FAILS: &Kind = &Kind::plain(
        "postgres_fails",
        Impact::Outage,
        Depth::Cause,
        "Queries to PostgreSQL fail",
        "Check the database; until it answers, new clients get 500 and public statuses are \
         withheld.",
    )
    .alert("DunlinPostgresFails");

    /// A revocation that was not announced goes unnoticed.
    pub const TOKENS_UNCHECKED: &Kind = &Kind::plain(
        "tokens_unchecked",
        Impact::Risk,
        Depth::Cause,
        "The tokens of Mastodon's open connections cannot be checked",
        "Check that PostgreSQL answers, and that no table is locked.",
    );
);
