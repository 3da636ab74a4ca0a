//! All cluster tests are one program, which is linked only once. Each file is a module:
//! `cargo test -p cluster-tests faults_nodes::` runs the tests of one file.
//!
//! Most tests wait more than they compute, so `make verify` runs four at a time. Those
//! in `alone` need the whole machine and run one after another.

mod alone;
mod apps;
mod bad_input;
mod bench;
mod bus;
mod cache;
mod clean_stops;
mod client_events;
mod clients;
mod cluster;
mod cluster_bus;
mod cluster_busiest;
mod cluster_growth;
mod cluster_metrics;
mod cluster_placing;
mod cluster_refusals;
mod cluster_restarts;
mod cluster_settings;
mod cluster_shards;
mod cluster_upkeep;
mod costs;
mod delivery;
mod docs;
mod frames;
mod http2;
mod idempotency;
mod leaving;
mod limits;
mod lints;
mod lossy_bus;
mod make_cluster;
mod mastodon;
mod monitoring;
mod moving;
mod one_server;
mod operations;
mod parsers;
mod publishing;
mod recovery;
mod reloading;
mod status;
mod stored_apps;
mod sub_resumes;
mod tidy;
mod tls;
mod tools;
mod verify;
mod webhooks;
mod wide;
