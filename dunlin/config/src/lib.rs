//! The configuration. Flags override the environment, which overrides the file, which
//! overrides the defaults. No other crate reads configuration.
//!
//! Each key is declared once, in `keys/` or, for apps, in [`app`] and the files of its tables; `key.rs` says
//! how. [`flags`] replaces values of the [`mod@file`]. Then each command takes the keys that it uses, adds
//! its defaults and checks the result.
#![expect(missing_debug_implementations, reason = "some types hold secrets")]

#[cfg(test)]
mod access_table;
mod acme;
mod address;
pub mod advice;
pub mod app;
pub mod app_argument;
mod centrifuge;
mod clients;
mod commands;
pub mod content_token;
pub mod database;
pub mod early_log;
pub mod environment;
pub mod exit;
pub mod file;
pub mod flags;
pub mod foreign;
pub mod host_name;
mod indirect;
mod issuer;
mod key;
mod keys;
mod mastodon;
mod memory;
pub mod metric_names;
pub mod node_name;
pub mod open_files;
pub mod outgoing;
mod process;
pub mod reference;
pub mod reload;
#[cfg(test)]
mod tests;
#[expect(clippy::disallowed_methods, reason = "shell: creates random tokens")]
pub mod tokens;
pub mod values;
pub mod webhook;

pub use address::{BusServers, HostPort, InvalidServers, admin as admin_address};
pub use clients::Clients;
pub use commands::{Dev, Gateway, Node, Single};
use exit::{Exit, Failure};
pub use keys::bus::{Bus, BusAccess};
pub use keys::resources::{threads, threads_beside_workers, workers};
pub use mastodon::redis::redis_server;
pub use memory::{Memory, read_limit as memory_limit};
pub use process::Server;

/// The configuration as TOML. Secrets are masked by their serialisation.
pub fn to_toml(config: &impl serde::Serialize) -> Result<String, Failure> {
    toml::to_string(config).map_err(|error| Exit::Software.with(error))
}
