//! The keys for what operators see of a process.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use crate::address::{AdminAddress, ListenAddress};
use crate::host_name::HostName;
use crate::key::prelude::*;
use crate::metric_names::Names;
use crate::values::LogFormat;

table!(
    /// Dashboard, logs and metrics.
    pub struct Operations {
        /// Address for health checks, metrics and administration [default: 127.0.0.1:9601; of a node 127.0.0.1:9611].
        ///
        /// A port alone means this port on 127.0.0.1. Any address that is not a loopback address needs `admin_token_file`, or else one token in the variable `DUNLIN_ADMIN_TOKEN`, which then has all scopes.
        #[key(Of(ALL), AdminAddress, default = None)]
        pub(crate) admin: Option<SocketAddr>,
        /// File with the tokens that the admin address accepts, one per line; `dunlin token admin` creates them.
        ///
        /// In place of the hash, a line can have `env:NAME` or `file:PATH` with the token itself. The files are read again when they change.
        #[key(Of(ALL), FilePath, default = None)]
        pub admin_token_file: Option<PathBuf>,
        /// Host names under which a proxy serves an admin address without tokens, such as `ops.example.com`.
        ///
        /// Other names are refused, as a protection against DNS rebinding. IP addresses and `localhost` are always accepted, and with `admin_token_file` every name is.
        #[key(Of(ALL), List, value_name = "NAMES", default = Vec::new())]
        pub admin_hosts: Vec<HostName>,
        /// Log format: `text` or `json`; the variable `RUST_LOG` sets the level, such as `debug`.
        #[key(Of(ALL), Choice<LogFormat>, value_name = "FORMAT", default = LogFormat::Text)]
        pub log: LogFormat,
        /// Another address for metrics and health checks, which needs no token [default: not set].
        ///
        /// If it has the port 9601, the default port of `admin` is 9602.
        #[key(Of(WITH_CLIENTS), ListenAddress, default = None)]
        pub metrics_listen: Option<SocketAddr>,
        /// Servers whose metric names are served beside Dunlin's: `soketi`, `sockudo`.
        #[key(Of(WITH_CLIENTS), List, value_name = "NAMES", default = Vec::new())]
        pub metrics_names: Vec<Names>,
        /// Export one sum over the shards of this process instead of 15 series for each shard.
        ///
        /// A cluster then has about 15,000 series fewer. The sums have the label `shard="all"`. A gateway has no shards, so this does not change its metrics.
        #[key(Of(ALL), Boolean, default = false)]
        pub metrics_sum_shards: bool,
    }
);

impl Operations {
    /// Gives `admin` its default: this port, or the next one if `metrics_listen` has it.
    pub(crate) fn admin_or(&mut self, port: u16) -> SocketAddr {
        let is_taken = self
            .metrics_listen
            .is_some_and(|address| address.port() == port);
        *self
            .admin
            .get_or_insert((Ipv4Addr::LOCALHOST, port + u16::from(is_taken)).into())
    }
}
