//! The measured server: a running one, or a `dunlin dev` that is started for the run.

use clap::Args;
use dunlin_config::app_argument::AppArgument;
use dunlin_config::exit::{Exit, Failure};
use indicatif::{ProgressBar, ProgressStyle};

use super::dialect::Dialect;
use super::handshake::Script;
use super::own_server::{Features, OwnServer};
use super::payload::Payload;
use super::process::{Usage, open_files, usage_of_all};
use crate::cli::AppOption;
use crate::client::Server;

#[derive(Debug, Clone, Args)]
pub(super) struct ServerOptions {
    /// Client address of the server to measure. By default the benchmark starts a `dunlin dev`.
    ///
    /// With https:// or wss://, clients use TLS; subscribers make full handshakes with X25519. For a
    /// certificate authority that this machine does not trust, set SSL_CERT_FILE to its file.
    #[arg(long)]
    url: Option<Server>,
    /// Client address for the subscribers, to use another gateway of the same cluster.
    #[arg(long, requires = "url")]
    subscribe_url: Option<Server>,
    /// Process ids of the servers, separated by commas, if they run on this machine. Needed to
    /// measure their CPU time and memory, which are added up.
    #[arg(long, requires = "url", value_delimiter = ',')]
    pid: Vec<u32>,
    /// Protocol of the server. For Mastodon, its database needs the tokens `bench-0`, `bench-1` and so on.
    #[arg(long, requires = "url")]
    protocol: Option<Dialect>,
    /// Connect each Centrifuge client as a user of its own, with a token that is signed with this secret.
    #[arg(long, value_name = "SECRET")]
    centrifuge_secret: Option<String>,
    /// Redis of a Mastodon server, for publishing.
    #[arg(long, requires = "protocol", value_name = "URL")]
    redis: Option<String>,
    /// Start the `dunlin dev` with TLS, and a P-256 certificate that is made for the run.
    #[arg(long, conflicts_with = "url")]
    tls: bool,
    /// Offer permessage-deflate, and fail if the server declines it. A `dunlin dev` that the
    /// benchmark starts accepts it.
    #[arg(long)]
    compression: bool,
    /// Data of the publications. With --compression, the default is json.
    #[arg(
        long,
        default_value = "filler",
        default_value_if("compression", "true", "json")
    )]
    payload: Payload,
    #[command(flatten)]
    app: AppOption,
}

/// A running server.
pub(super) struct Setup {
    /// The address for publishing.
    pub(super) server: Server,
    /// The address for subscribers.
    pub(super) subscribe_at: Server,
    pub(super) app: AppArgument,
    pub(super) dialect: Dialect,
    pub(super) script: Script,
    pub(super) redis: Option<String>,
    /// Whether subscribers offer permessage-deflate.
    pub(super) compression: bool,
    pub(super) payload: Payload,
    pids: Vec<u32>,
    /// The server that was started for the run. It ends when this is dropped.
    _own: Option<OwnServer>,
}

impl ServerOptions {
    /// `what`: the scenario or flag that needs this protocol.
    pub(super) fn require_centrifuge(&self, what: &str) -> Result<(), Failure> {
        let why = format!("{what} needs --protocol centrifugo or centrifugo-protobuf");
        self.protocol
            .and_then(Dialect::centrifuge)
            .map(drop)
            .ok_or_else(|| Exit::Usage.because(why))
    }

    /// The setup of a scenario that has no other protocol.
    pub(super) fn setup_for_pusher(&self, scenario: &str) -> Result<Setup, Failure> {
        match self.protocol {
            None | Some(Dialect::Pusher) => self.setup(),
            Some(_) => Err(Exit::Usage.because(format!("{scenario} needs --protocol pusher"))),
        }
    }

    pub(super) fn setup(&self) -> Result<Setup, Failure> {
        if self.centrifuge_secret.is_some() {
            self.require_centrifuge("--centrifuge-secret")?;
        }
        let app = self.app.parse()?;
        let (server, pids, own) = match &self.url {
            Some(url) => (url.clone(), self.pid.clone(), None),
            None => {
                let features = Features {
                    tls: self.tls,
                    compression: self.compression,
                };
                let own = OwnServer::start(&app, features);
                let own = own.map_err(|error| Exit::Unavailable.with(error))?;
                (own.address.clone(), vec![own.pid()], Some(own))
            }
        };
        Ok(Setup {
            subscribe_at: self.subscribe_url.clone().unwrap_or_else(|| server.clone()),
            server,
            app,
            dialect: self.protocol.unwrap_or(Dialect::Pusher),
            script: Script {
                centrifuge_secret: self.centrifuge_secret.clone(),
                ..Script::default()
            },
            redis: self.redis.clone(),
            compression: self.compression,
            payload: self.payload,
            pids,
            _own: own,
        })
    }
}

impl Setup {
    /// CPU time and memory of the server, or `None` if its process ids are unknown.
    pub(super) fn usage(&self) -> anyhow::Result<Option<Usage>> {
        usage_of_all(&self.pids)
    }

    /// The open files of the server, or `None` if they cannot be counted.
    pub(super) fn open_files(&self) -> Option<usize> {
        let counts = self.pids.iter().map(|pid| open_files(*pid));
        counts.reduce(|sum, count| Some(sum? + count?))?
    }
}

/// A progress bar.
pub(super) fn progress(what: &str, length: u64) -> ProgressBar {
    let bar = ProgressBar::new(length).with_message(what.to_owned());
    // The template is a valid constant, so the fallback is never used.
    let style = ProgressStyle::with_template("{msg:8} [{bar:40}] {pos}/{len} {elapsed}");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar
}
