//! The command-line tools, one file each, and the arguments that they share.

use clap::Args;

#[expect(
    clippy::disallowed_methods,
    reason = "shell: checks nodes at intervals, with a task for each connection"
)]
pub mod admin_proxy;
pub mod apps;
mod backend;
pub mod certs;
pub mod channels;
pub mod completions;
pub mod config;
pub mod console;
pub mod disown;
pub mod history;
pub mod import;
pub mod init;
pub mod inspect;
pub mod jobs;
pub mod nodes;
pub mod publish;
pub mod shards;
pub mod status;
pub mod subscribe;
mod table;
pub mod token;
pub mod top;
pub mod upgrade;
mod url;

use dunlin_config::app_argument::{AppArgument, AppText};
use dunlin_config::exit::{Exit, Failure};
use proto::channel::{Alphabet, ChannelName, InvalidChannelName};

use crate::client::Server;
use crate::terminal::note;

/// A runtime for one tool.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.map_err(|error| Exit::Software.with(error))
}

#[expect(clippy::disallowed_methods, reason = "shell: tools have deadlines")]
pub fn now() -> proto::time::Timestamp {
    proto::time::Timestamp::now()
}

#[expect(clippy::disallowed_methods, reason = "shell: tools wait for servers")]
pub(crate) async fn wait(duration: std::time::Duration) {
    tokio::time::sleep(duration).await;
}

/// Repeats an attempt each second until it succeeds or `timeout` is over. Notes the first failure.
fn repeat<T>(
    timeout: std::time::Duration,
    mut attempt: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (until, mut has_noted) = (now() + timeout, false);
    loop {
        match attempt() {
            Err(failure) if now() < until => {
                if !std::mem::replace(&mut has_noted, true) {
                    let (seconds, why) = (timeout.as_secs(), failure.error);
                    note(format_args!("waiting for up to {seconds} s: {why:#}"));
                }
                runtime()?.block_on(wait(std::time::Duration::from_secs(1)));
            }
            result => return result,
        }
    }
}

/// The app whose credentials a tool uses.
#[derive(Debug, Clone, Args)]
pub(crate) struct AppOption {
    /// Credentials of the app to use.
    #[arg(
        long,
        env = "DUNLIN_APP",
        value_name = "ID:KEY:SECRET",
        default_value = "app-id:app-key:app-secret",
        hide_env_values = true
    )]
    app: AppText,
}

impl AppOption {
    /// See [`AppText::parse`]. Warns about white space around the app: other programs
    /// that read the same variable may treat it as a part of the id.
    pub(crate) fn parse(&self) -> Result<AppArgument, Failure> {
        if self.app.is_padded() {
            note("ignoring white space around the value of --app or DUNLIN_APP");
        }
        self.app.parse()
    }
}

/// The server that a tool connects to, and the app.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServerArguments {
    /// Client address of the server: http://HOST:PORT, https://HOST:PORT or HOST:PORT. For a
    /// certificate authority that this machine does not trust, set SSL_CERT_FILE to its file.
    #[arg(
        long,
        env = "DUNLIN_URL",
        value_name = "URL",
        default_value = "http://127.0.0.1:6001"
    )]
    url: Server,
    #[command(flatten)]
    app: AppOption,
}

/// A server and an app that it serves.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) url: Server,
    pub(crate) app: AppArgument,
}

impl ServerArguments {
    pub(crate) fn target(&self) -> Result<Target, Failure> {
        Ok(Target {
            url: self.url.clone(),
            app: self.app.parse()?,
        })
    }
}

/// Reads any name that a server takes.
fn channel_name(text: &str) -> Result<ChannelName, InvalidChannelName> {
    ChannelName::new(text, Alphabet::Wide)
}
