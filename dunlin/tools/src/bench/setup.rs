//! The measured server: a running one, or a `dunlin dev` that is started for the run.

use anyhow::Context;
use clap::Args;
use dunlin_config::app_argument::AppArgument;
use dunlin_config::exit::{Exit, Failure};
use indicatif::{ProgressBar, ProgressStyle};

use super::dialect::Dialect;
use super::process::{Helper, Usage};
use crate::cli::AppOption;
use crate::client::Server;

#[derive(Debug, Clone, Args)]
pub(super) struct ServerOptions {
    /// Client address of the server to measure. By
    /// default the benchmark starts a `dunlin dev`.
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
    /// Redis of a Mastodon server, for publishing.
    #[arg(long, requires = "protocol", value_name = "URL")]
    redis: Option<String>,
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
    pub(super) redis: Option<String>,
    pids: Vec<u32>,
    /// The server that was started for the run. It ends when this is dropped.
    _own: Option<Helper>,
}

impl ServerOptions {
    pub(super) fn setup(&self) -> Result<Setup, Failure> {
        let app = self.app.parse()?;
        let (dialect, redis) = (self.protocol.unwrap_or(Dialect::Pusher), self.redis.clone());
        let Some(server) = self.url.clone() else {
            let started = start_server(&app);
            let (own, server) = started.map_err(|error| Exit::Unavailable.with(error))?;
            return Ok(Setup {
                dialect,
                redis,
                subscribe_at: server.clone(),
                server,
                app,
                pids: vec![own.pid()],
                _own: Some(own),
            });
        };
        Ok(Setup {
            dialect,
            redis,
            subscribe_at: self.subscribe_url.clone().unwrap_or_else(|| server.clone()),
            server,
            app,
            pids: self.pid.clone(),
            _own: None,
        })
    }
}

impl Setup {
    /// CPU time and memory of the server, or `None` if its process ids are unknown.
    pub(super) fn usage(&self) -> anyhow::Result<Option<Usage>> {
        Usage::of_all(&self.pids)
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.pids.clone()
    }
}

/// Starts a `dunlin dev` with this app on free ports. Returns its client address.
pub(super) fn start_server(app: &AppArgument) -> anyhow::Result<(Helper, Server)> {
    let arguments = ["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let AppArgument { id, key, secret } = app;
    let apps = ("DUNLIN_APPS", format!("{id}:{key}:{}", secret.expose()));
    let mut helper = Helper::start(&arguments.map(str::to_owned), [apps])?;
    loop {
        let line = helper
            .line()
            .context("could not start a server to measure")?;
        if let Some(url) = line
            .trim_start()
            .strip_prefix("clients")
            .and_then(|rest| rest.split_whitespace().next())
        {
            let server = url.parse().map_err(anyhow::Error::msg)?;
            return Ok((helper, server));
        }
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
