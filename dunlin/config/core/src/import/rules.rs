//! The settings of each server, except those inside an app. A row has the names of a setting as
//! a variable and in a file; case and separators do not matter. `*` matches any rest.

use super::Verdict::{self, Different, NotNeeded, NotSupported};
use super::{Server, plain};
use Rule::{Apps, Explained, Number, OfAllApps, Part};

#[derive(Clone)]
pub(super) enum Rule {
    /// A part of something, and the key to which it contributes.
    Part(&'static str, &'static str),
    /// A key, and the factor to its unit.
    Number(&'static str, f64),
    /// The list of apps.
    Apps,
    OfFirstApp(String),
    OfAllApps(&'static str),
    Explained(Verdict, &'static str),
    /// With a similar name.
    Unknown(Option<String>),
}

type Table = &'static [(&'static str, Rule)];

const PREFIX: Rule = Explained(
    NotSupported,
    "let the proxy remove the prefix; Pusher's SDK for PHP signs without it",
);
const NO_STORE: Rule = Explained(
    NotNeeded,
    "nodes keep channels, caches and webhook jobs themselves",
);
const SCALING: Rule = Explained(
    Different,
    "several processes form a cluster over NATS; see docs/operating/first-cluster.md",
);
const OF_CLIENTS: Rule = Explained(NotNeeded, "your application reads it, not the server");
const RATES: Rule = Explained(
    Different,
    "each gateway counts rates by itself, per second; see docs/operating/limits.md",
);

const PUSHER_LIKE: Table = &[
    ("HOST", Part("host", "listen")),
    ("PORT", Part("port", "listen")),
    ("PATH_PREFIX", PREFIX),
    (
        "MODE",
        Explained(
            NotNeeded,
            "nodes send the webhooks, so there are no separate workers",
        ),
    ),
    (
        "DEBUG DEBUG_MODE",
        Explained(Different, "set RUST_LOG=debug"),
    ),
    ("SSL_CERT SSL_CERT_PATH", Part("tls_cert", "tls_cert")),
    ("SSL_KEY SSL_KEY_PATH", Part("tls_key", "tls_key")),
    (
        "SSL_PASS SSL_PASSPHRASE",
        Explained(NotSupported, "decrypt the key with `openssl pkey`"),
    ),
    (
        "SSL_CA SSL_CA_PATH",
        Explained(
            Different,
            "append the intermediate certificates to tls_cert",
        ),
    ),
    (
        "METRICS_ENABLED",
        Part("metrics", "metrics_listen, metrics_names"),
    ),
    ("METRICS_HOST", Part("metrics_host", "metrics_listen")),
    (
        "METRICS_SERVER_PORT METRICS_PORT",
        Part("metrics_port", "metrics_listen"),
    ),
    (
        "METRICS_DRIVER",
        Explained(NotNeeded, "metrics are for Prometheus"),
    ),
    (
        "METRICS_PROMETHEUS_PREFIX",
        Explained(
            Different,
            "the default prefix is served; rename metrics in Prometheus for another",
        ),
    ),
    ("APP_MANAGER_ARRAY_APPS", Apps),
    ("APP_MANAGER_DRIVER", Part("store", "apps or apps_database")),
    (
        "APP_MANAGER_CACHE_*",
        Explained(NotNeeded, "all apps are always in memory"),
    ),
    (
        "APP_MANAGER_DYNAMODB_*",
        Explained(NotSupported, "add the apps with `dunlin apps add`"),
    ),
    (
        "USER_AUTHENTICATION_TIMEOUT",
        OfAllApps("authentication_timeout"),
    ),
    (
        "WEBHOOKS_BATCHING WEBHOOKS_BATCHING_ENABLED WEBHOOK_BATCHING_ENABLED",
        OfAllApps("batching"),
    ),
    (
        "WEBHOOKS_BATCHING_DURATION WEBHOOK_BATCHING_DURATION",
        OfAllApps("batch_ms"),
    ),
    (
        "WEBHOOKS_BATCHING_SIZE WEBHOOK_BATCHING_SIZE",
        OfAllApps("batch_size"),
    ),
    (
        "WEBHOOKS_*",
        Explained(Different, "set timeout_s and retry_for_s for each webhook"),
    ),
    (
        "CHANNEL_CACHE_TTL CHANNEL_LIMITS_CACHE_TTL",
        Explained(Different, "cache channels keep their event for 30 minutes"),
    ),
    (
        "HTTP_ACCEPT_TRAFFIC_* HTTP_API_ACCEPT_TRAFFIC_*",
        Explained(
            Different,
            "/accept-traffic depends on limits.connections_max, not on memory",
        ),
    ),
    (
        "HTTP_MAX_REQUEST_SIZE HTTP_API_REQUEST_LIMIT_IN_MB",
        Explained(Different, "the limit follows from payload_bytes_max"),
    ),
    (
        "CORS_*",
        Explained(Different, "set allowed_origins for each app"),
    ),
    (
        "INSTANCE_*",
        Explained(Different, "give each process of a cluster its own name"),
    ),
    ("ADAPTER_* CLUSTER_* NATS_*", SCALING),
    ("RATE_LIMITER_*", RATES),
    (
        "CACHE_* QUEUE_* DB_REDIS_* DATABASE_REDIS_* REDIS_*",
        NO_STORE,
    ),
    (
        "DB_POOLING_* DATABASE_POOL_* DATABASE_CONNECTION_POOL_SIZE",
        Explained(NotNeeded, "no client waits for a database"),
    ),
];

const DATABASE: &str = "apps_database, if this driver is chosen";

const SOKETI: Table = &[
    ("SHUTDOWN_GRACE_PERIOD", Number("drain_window_s", 0.001)),
    (
        "EVENT_MAX_SIZE_IN_KB EVENT_LIMITS_MAX_PAYLOAD_IN_KB",
        OfAllApps("max_event_payload_in_kb"),
    ),
    (
        "EVENT_MAX_CHANNELS_AT_ONCE EVENT_LIMITS_MAX_CHANNELS_AT_ONCE",
        OfAllApps("max_event_channels_at_once"),
    ),
    (
        "EVENT_MAX_NAME_LENGTH EVENT_LIMITS_MAX_NAME_LENGTH",
        OfAllApps("max_event_name_length"),
    ),
    (
        "EVENT_MAX_BATCH_SIZE EVENT_LIMITS_MAX_BATCH_SIZE",
        OfAllApps("max_event_batch_size"),
    ),
    (
        "CHANNEL_LIMITS_MAX_NAME_LENGTH",
        OfAllApps("max_channel_name_length"),
    ),
    (
        "PRESENCE_MAX_MEMBERS PRESENCE_MAX_MEMBERS_PER_CHANNEL",
        OfAllApps("max_presence_members_per_channel"),
    ),
    (
        "PRESENCE_MAX_MEMBER_SIZE PRESENCE_MAX_MEMBER_SIZE_IN_KB",
        OfAllApps("max_presence_member_size_in_kb"),
    ),
    ("APP_MANAGER_MYSQL_TABLE", Part("mysql_table", "apps_table")),
    (
        "APP_MANAGER_POSTGRES_TABLE",
        Part("postgres_table", "apps_table"),
    ),
    (
        "APP_MANAGER_MYSQL_* APP_MANAGER_POSTGRES_*",
        Explained(NotNeeded, "the version is detected"),
    ),
    (
        "DB_MYSQL_HOST DATABASE_MYSQL_HOST",
        Part("mysql_host", DATABASE),
    ),
    (
        "DB_MYSQL_PORT DATABASE_MYSQL_PORT",
        Part("mysql_port", DATABASE),
    ),
    (
        "DB_MYSQL_USERNAME DATABASE_MYSQL_USER",
        Part("mysql_user", DATABASE),
    ),
    (
        "DB_MYSQL_PASSWORD DATABASE_MYSQL_PASSWORD",
        Part("mysql_password", DATABASE),
    ),
    (
        "DB_MYSQL_DATABASE DATABASE_MYSQL_DATABASE",
        Part("mysql_database", DATABASE),
    ),
    (
        "DB_POSTGRES_HOST DATABASE_POSTGRES_HOST",
        Part("postgres_host", DATABASE),
    ),
    (
        "DB_POSTGRES_PORT DATABASE_POSTGRES_PORT",
        Part("postgres_port", DATABASE),
    ),
    (
        "DB_POSTGRES_USERNAME DATABASE_POSTGRES_USER",
        Part("postgres_user", DATABASE),
    ),
    (
        "DB_POSTGRES_PASSWORD DATABASE_POSTGRES_PASSWORD",
        Part("postgres_password", DATABASE),
    ),
    (
        "DB_POSTGRES_DATABASE DATABASE_POSTGRES_DATABASE",
        Part("postgres_database", DATABASE),
    ),
    (
        "DEFAULT_APP_MAX_CONNECTIONS",
        Explained(
            NotNeeded,
            "Soketi ignores it; its name is SOKETI_DEFAULT_APP_MAX_CONNS",
        ),
    ),
    (
        "DEFAULT_APP_ENABLE_USER_AUTHENTICATION",
        Explained(
            NotNeeded,
            "Soketi ignores it; its name is SOKETI_DEFAULT_APP_USER_AUTHENTICATION",
        ),
    ),
    (
        "APP_ID APP_KEY APP_SECRET",
        Explained(
            NotNeeded,
            "Soketi ignores it, and reads SOKETI_DEFAULT_APP_ID, _KEY and _SECRET",
        ),
    ),
];

const SOCKUDO: Table = &[
    ("SHUTDOWN_GRACE_PERIOD", Number("drain_window_s", 1.0)),
    ("ACTIVITY_TIMEOUT", Number("activity_timeout_s", 1.0)),
    ("MAX_CONNECTIONS", Number("limits.connections_max", 1.0)),
    (
        "ENABLE_CLIENT_MESSAGES",
        OfAllApps("enable_client_messages"),
    ),
    ("SSL_ENABLED", Part("tls", "tls_cert, tls_key")),
    (
        "SSL_REDIRECT_HTTP SSL_HTTP_PORT UNIX_SOCKET_*",
        Explained(
            NotSupported,
            "Dunlin listens on one TCP address; use a proxy",
        ),
    ),
    (
        "LOG_* RUST_LOG",
        Explained(Different, "set log = \"json\" or \"text\", and RUST_LOG"),
    ),
    (
        "WEBSOCKET_MAX_PAYLOAD_KB",
        Explained(Different, "messages of clients have up to 64 KiB"),
    ),
    (
        "WEBSOCKET_*",
        Explained(
            Different,
            "outbox_bytes_max and outbox_age_max_s limit slow clients",
        ),
    ),
    (
        "HTTP_API_USAGE_ENABLED",
        Explained(NotSupported, "use the metrics or the dashboard"),
    ),
    (
        "PATH_PREFIX EVENT_LIMITS_* CHANNEL_LIMITS_* PRESENCE_MAX_* PROMETHEUS_*",
        Explained(NotNeeded, "it has no effect in Sockudo"),
    ),
    (
        "HEALTH_CHECK_* CLEANUP_* SKIP_INLINE_APPS SERVER_ROLE HTTP_API_* ENVIRONMENT CONFIG_FILE",
        Explained(NotNeeded, "it concerns the internals of Sockudo"),
    ),
    (
        "DATABASE_MYSQL_* DATABASE_POSTGRES_* DATABASE_DYNAMODB_* DATABASE_SCYLLADB_* DATABASE_SURREALDB_* SCYLLADB_*",
        Explained(
            NotSupported,
            "Sockudo's tables are not read; add the apps with `dunlin apps add`",
        ),
    ),
    (
        "HISTORY_* CONNECTION_RECOVERY_* IDEMPOTENCY_*",
        Explained(Different, "Dunlin has its own; see docs/protocol/pusher.md"),
    ),
    (
        "PUSH_* ABLY_COMPAT_* PRESENCE_UPDATE_* PRESENCE_UNGRACEFUL_* PRESENCE_V2_* DELTA_* TAG_FILTERING_* PRESENCE_HISTORY_* VERSIONED_* ANNOTATIONS_* AI_TRANSPORT_* MCP_* EPHEMERAL_* ECHO_CONTROL_* EVENT_NAME_FILTERING_*",
        Explained(NotSupported, "it is not part of the Pusher protocol"),
    ),
];

const REVERB: Table = &[
    ("SERVER_HOST SERVERS_REVERB_HOST", Part("host", "listen")),
    ("SERVER_PORT SERVERS_REVERB_PORT", Part("port", "listen")),
    ("SERVER_PATH SERVERS_REVERB_PATH", PREFIX),
    (
        "TLS_CERT SERVERS_REVERB_OPTIONS_TLS_LOCAL_CERT",
        Part("tls_cert", "tls_cert"),
    ),
    (
        "TLS_KEY SERVERS_REVERB_OPTIONS_TLS_LOCAL_PK",
        Part("tls_key", "tls_key"),
    ),
    ("ALLOWED_ORIGINS", OfAllApps("allowed_origins")),
    (
        "HOST PORT SCHEME SERVER DEFAULT SERVERS_REVERB_HOSTNAME",
        OF_CLIENTS,
    ),
    (
        "MAX_REQUEST_SIZE SERVERS_REVERB_MAX_REQUEST_SIZE",
        OfAllApps("max_request_size"),
    ),
    ("SCALING_* SERVERS_REVERB_SCALING_*", SCALING),
    (
        "SERVERS_REVERB_OPTIONS_*",
        Explained(NotNeeded, "TLS needs only tls_cert and tls_key"),
    ),
    (
        "PULSE_* TELESCOPE_* SERVERS_REVERB_PULSE_* SERVERS_REVERB_TELESCOPE_*",
        Explained(NotSupported, "use Dunlin's dashboard and metrics"),
    ),
    ("APPS_PROVIDER", Part("store", "apps")),
    ("APPS_APPS", Apps),
];

/// The rule for a setting. `None`: it is a variable of another program.
pub(super) fn find(server: Server, name: &str, is_in_file: bool) -> Option<Rule> {
    let prefix = server.prefix();
    let (of_app, tables) = match server {
        Server::Soketi => ("DEFAULT_APP_", [SOKETI, PUSHER_LIKE]),
        Server::Sockudo => ("DEFAULT_APP_", [SOCKUDO, PUSHER_LIKE]),
        Server::Reverb => ("APP_", [REVERB, &[]]),
        // Its settings have their own reader.
        Server::Centrifugo => return name.starts_with(prefix).then_some(Rule::Unknown(None)),
    };
    if let Some(field @ ("ID" | "KEY" | "SECRET")) = name.strip_prefix("PUSHER_APP_") {
        return Some(Rule::OfFirstApp(plain(field)));
    }
    if ["PUSHER_", "VITE_PUSHER_", "VITE_REVERB_"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
    {
        return Some(OF_CLIENTS);
    }
    let own = name.strip_prefix(prefix).or(is_in_file.then_some(name));
    // Most variables of Sockudo have no prefix.
    let short = own.or((server == Server::Sockudo).then_some(name))?;
    let rows = || {
        tables
            .into_iter()
            .flatten()
            .flat_map(|(names, rule)| names.split(' ').map(move |name| (name, rule)))
    };
    let wanted = plain(short);
    if let Some((_, rule)) =
        rows().find(|(pattern, _)| proto::namespace::matches(&plain(pattern), &wanted))
    {
        return Some(rule.clone());
    }
    if let Some(field) = own?
        .strip_prefix(of_app)
        .or(name.strip_prefix("appManager.array.apps.0."))
    {
        return Some(Rule::OfFirstApp(plain(field)));
    }
    let nearest = rows()
        .map(|(known, _)| (strsim::levenshtein(&plain(known), &wanted), known))
        .min();
    let nearest = nearest.filter(|(distance, _)| *distance <= wanted.len() / 3);
    Some(Rule::Unknown(nearest.map(|(_, known)| {
        format!(
            "{}{known}",
            if server == Server::Sockudo {
                ""
            } else {
                prefix
            }
        )
    })))
}
