//! All cluster tests are one program, which is linked only once. Each file is a module:
//! `make only TESTS=faults_nodes::` runs the tests of one file, and `TESTS=storage::` those of a
//! folder. `.config/nextest.toml` says which tests may run at the same time.

mod alone;

/// NATS, and what happens when it loses messages or is away.
mod bus {
    mod absence;
    mod losses;
    pub(crate) mod nats;
    mod shared_link;
    mod split;
}

/// Order, history, recovery and the other promises of channels.
mod channels {
    mod batches;
    mod cache;
    mod client_events;
    mod crowds;
    mod delivery;
    mod history;
    mod idempotency;
    mod memory;
    mod publishing;
    mod recovery;
    pub(crate) mod rooms;
    mod sub_resumes;
    pub(crate) mod webhooks;
}

/// Nodes and gateways that start, stop and move.
mod cluster {
    mod clean_stops;
    mod gateway_drain;
    mod growth;
    mod machines;
    mod placing;
    mod rebalance;
    pub(crate) mod refusals;
    mod restarts;
    mod rollouts;
    mod serving;
    mod settings;
    mod strangers;
    mod unserved;
    mod upkeep;
}

/// The command line.
mod commands {
    mod bench;
    mod busiest;
    pub(crate) mod centrifuge_tools;
    pub(crate) mod containers;
    mod first_steps;
    mod make_cluster;
    mod operations;
    mod server_process;
    mod shards;
    mod tools;
    mod verify;
}

/// Settings, secrets and the sources of apps.
mod configuration {
    mod admin_token;
    mod apps;
    mod databases;
    mod dotenv;
    mod import;
    mod many_apps;
    mod migration;
    mod permissions;
    mod reloading;
    mod secrets;
    pub(crate) mod stored_apps;
    mod unused_settings;
}

/// What operators see: status, metrics, logs and the console.
mod observation {
    mod admin_proxy;
    mod connection_count;
    pub(crate) mod console;
    mod console_page;
    mod console_tools;
    mod dashboard_address;
    mod debug_log;
    mod evidence;
    mod json_logs;
    mod memory_status;
    mod metrics;
    mod monitoring;
    pub(crate) mod node_conditions;
    pub(crate) mod process_conditions;
    mod stalled_log;
    mod status;
    mod status_gateways;
    mod status_restarts;
    mod summed_shards;
}

/// The protocols of clients, with real libraries and with invalid input.
mod protocols {
    mod access;
    mod bad_input;
    mod centrifuge;
    pub(crate) mod clients;
    mod frames;
    mod history_clients;
    mod limits;
    pub(crate) mod mastodon;
    mod parsers;
    pub(crate) mod token_clients;
}

/// The manual, the scripts and the rules of the code.
mod repository {
    mod docs;
    mod guarantees;
    mod prerequisites;
    pub(crate) mod tidy;
    mod tiers;
}

/// Data directories and their formats.
mod storage {
    mod bans;
    mod expired_history;
    mod lost_ends;
    mod one_server;
    mod releases;
    pub(crate) mod upgrade;
}

/// TLS, HTTP/2, compression and outgoing connections.
mod transports {
    mod acme;
    mod compression;
    pub(crate) mod http2;
    mod outgoing;
    pub(crate) mod tls;
}
