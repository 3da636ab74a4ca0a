//! The keys that almost every server sets.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Arg, ArgAction};

use crate::address::{Listen, ListenOrVariable};
use crate::app_argument::AppText;
use crate::key::prelude::*;

table!(
    /// Basics.
    pub(crate) struct Basics {
        /// Configuration file (TOML); `dunlin init` writes one, and docs/reference/config.md has all keys.
        #[key(OnlyFlagOf(ALL), FilePath, default = None)]
        pub(crate) config: Option<PathBuf>,
        /// Address for clients and backends [default: 0.0.0.0:6001; of `dev` 127.0.0.1:6001].
        ///
        /// A port alone keeps the default IP address, and `:PORT` means all IPv4 addresses. In place of the port, `$PORT` names a variable, also without a shell; the file also takes `{ env = "PORT" }`. Port 0 takes any free port. With `acme`, the default port is 443.
        #[key(Of(WITH_CLIENTS), ListenOrVariable, default = None)]
        pub(crate) listen: Option<Listen>,
        /// An app; replaces the apps of the configuration file.
        ///
        /// Can be repeated, or contain several apps with commas or line ends between them. They win over apps of a database or of the cluster with the same id or key. `dunlin dev` has a default app.
        #[key(OnlyFlagOf(WITH_CLIENTS), AppTexts, default = Vec::new())]
        pub(crate) app: Vec<AppText>,
        /// Let the clients of the apps of `--app` publish in private and presence channels.
        ///
        /// A token needs the claim `client_events` for that. Other apps have the key `client_events`.
        #[key(OnlyFlagOf(WITH_CLIENTS), Boolean, default = false)]
        pub(crate) client_events: bool,
        /// Directory for the state that must survive a restart, used by this process only. Required.
        #[key(Of(WITH_DATA), FilePath, value_name = "DIR", default = None)]
        pub(crate) data: Option<PathBuf>,
        /// Acknowledge a publication only when it is on disk, so that it survives a crash or a power cut.
        ///
        /// The same as `ack = "disk"` for all channels, except those with `ack = "owner"`. Give all nodes of a cluster the same value.
        #[key(Of(WITH_DATA), Boolean, default = false)]
        pub(crate) durable: bool,
    }
);

impl Basics {
    /// Sets the address for clients. A port alone gets the IP address of the default.
    pub(crate) fn listen_or(&mut self, default: SocketAddr) -> Result<SocketAddr, String> {
        let listen = self.listen.as_ref();
        let listen = listen.map_or(Ok(default), |listen| listen.or_at(default.ip()));
        let listen = listen.map_err(|why| format!("listen: {why}"))?;
        self.listen = Some(Listen::Address(listen));
        Ok(listen)
    }

    pub(crate) fn data(&self, role: &str) -> Result<PathBuf, String> {
        let data = self.data.clone();
        data.filter(|path| !path.as_os_str().is_empty())
            .ok_or_else(|| {
                format!(
                    "a {role} needs its own directory for data that must survive a restart: set \
                     it with --data DIR, or name your configuration file with --config FILE"
                )
            })
    }
}

/// The values of `--app`. They are parsed later, because clap would print an invalid one with its secret.
struct AppTexts;

impl Syntax<Vec<AppText>> for AppTexts {
    const VALUE_NAME: &'static str = "ID:KEY:SECRET";

    fn parse(text: &str) -> Result<Vec<AppText>, String> {
        Ok(vec![Text::parse(text)?])
    }

    fn flag(flag: Arg) -> Arg {
        secret(flag).env("DUNLIN_APPS").action(ArgAction::Append)
    }

    fn join(first: Vec<AppText>, second: Vec<AppText>) -> Vec<AppText> {
        [first, second].concat()
    }
}
