//! The `dunlin` binary: the servers (`dev`, `server`, `mastodon`, `gateway`, `node`) and the tools.

mod allocator;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: creates identities, starts the components"
)]
mod combined;
mod dev;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: creates a new incarnation at each start, starts the components"
)]
mod gateway;
mod help;
mod invocation;
mod mastodon;
#[expect(clippy::disallowed_methods, reason = "shell: starts the components")]
mod node;
mod output;
mod private_files;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: waits for signals, with a timeout"
)]
mod process;
mod reference;
#[expect(clippy::disallowed_methods, reason = "shell: starts the admin address")]
mod roles;
mod server;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use dunlin_config::environment::Variables;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::flags::{self, Flags};
use dunlin_config::{Dev, Gateway, Node, Single};
use dunlin_tools::{bench, cli, verify};

/// The commit of this build, or `unknown`.
const COMMIT: &str = env!("DUNLIN_COMMIT");
/// Version, commit, and the formats that it reads and writes.
const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (commit ",
    env!("DUNLIN_COMMIT"),
    ", wire version 1 to 4)"
);

/// Dunlin: a clustered pub/sub server. Messages arrive in order, and lost messages are reported.
#[derive(Debug, Parser)]
#[command(name = "dunlin", version = VERSION, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a gateway and a node in one process without a disk, for development.
    Dev(Flags<Dev>),
    /// Write a first configuration file, with a new key and secret.
    Init(cli::init::Options),
    /// Run a gateway and a node in one process, for production on one machine.
    Server(Flags<Single>),
    /// Run Mastodon's streaming server, for production on one machine.
    #[command(mut_arg("mastodon", flags::implied))]
    Mastodon(Flags<Dev>),
    /// Run a gateway: it serves clients and reaches the nodes over the bus.
    Gateway(Flags<Gateway>),
    /// Run a node: it owns channels, with their order, history and members.
    Node(Flags<Node>),
    /// Publish a message, or the lines of stdin in order.
    Pub(cli::publish::Options),
    /// Subscribe to channels and print their messages.
    Sub(cli::subscribe::Options),
    /// Print or clear the history of a channel.
    History(cli::history::Options),
    /// List the channels that have subscribers.
    Channels(cli::channels::Options),
    /// Check a running cluster for lost, duplicated or reordered messages.
    Verify(verify::Options),
    /// Run load benchmarks.
    Bench(bench::Options),
    /// Show whether everything is served, and whether a node can be restarted.
    Status(cli::status::Options),
    /// Show nodes, gateways and hot channels, refreshed each second.
    Top(cli::top::Options),
    /// Show the state of a running server or of its cluster.
    Inspect(cli::inspect::Options),
    /// Print what happens to a user, a connection or a channel, as it happens.
    Trace(cli::console::trace::Options),
    /// Say whether a message was written to a user's socket, or why not.
    Explain(cli::console::explain::Options),
    /// Publish one event without the secret of its app.
    ///
    /// Needs cluster:admin.
    TestEvent(cli::console::test_event::Options),
    /// Close all connections of a user, in all protocols.
    ///
    /// Needs cluster:admin, and the admin address of a node or a server.
    Disconnect(cli::console::disconnect::Options),
    /// Revoke the tokens of a user, or block the user.
    ///
    /// Needs cluster:admin, and the admin address of a node or a server.
    Revoke(cli::console::revoke::Options),
    /// Archive the state and settings of all processes, without secrets and content.
    SupportBundle(cli::console::bundle::Options),
    /// List, drain, remove or recover the nodes of a cluster, or check a change of them.
    Nodes(cli::nodes::Options),
    /// List, move or pin the shards of a cluster.
    Shards(cli::shards::Options),
    /// Show the format of each process, or finish an upgrade.
    Upgrade(cli::upgrade::Options),
    /// List, add or change the apps that are stored in a cluster or a single server.
    Apps(cli::apps::Options),
    /// List, retry or delete webhook deliveries.
    Jobs(cli::jobs::Options),
    /// Convert the settings of Soketi, Sockudo, Reverb or Centrifugo, and explain each.
    Import(cli::import::Options),
    /// Create the certificates with which nodes authenticate each other.
    Certs(cli::certs::Options),
    /// Create tokens for the admin address or for an app, or check one.
    Token(cli::token::Options),
    /// Check and print the configuration that results from file, variables and flags.
    Config(cli::config::Options),
    /// Print a shell completion script.
    Completions(cli::completions::Options),
    /// Print a page of docs/reference.
    #[command(hide = true)]
    Reference(reference::Options),
    /// Leave the replicas of a Deployment to its autoscaler; a hook of the Helm chart.
    #[command(hide = true)]
    DisownReplicas(cli::disown::Options),
    /// Pass connections to the admin address of a node that answers; the dashboard of the Helm chart.
    #[command(hide = true)]
    AdminProxy(cli::admin_proxy::Options),
}

fn main() -> ExitCode {
    let _last_lines = output::begin();
    let mut parser = dunlin_config::environment::without_empty_variables(command_line());
    let line = Vec::from_iter(std::env::args_os());
    let parsed = parser.try_get_matches_from_mut(&line);
    let cli = match parsed.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(mut error) => {
            help::mistakes::add_remedy(&parser, &line, &mut error);
            let origin = help::mistakes::variable(&parser, &line, &error)
                .map(|name| format!("\nThe value comes from the environment variable {name}.\n"));
            let origin = origin.unwrap_or_default();
            if error.use_stderr() && output::is_json() {
                output::fail(&format!("{error}{origin}"));
            } else {
                // Best effort: there is nowhere to report that stderr is closed.
                let _ = error.print();
                eprint!("{origin}");
            }
            return match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
                _ => Exit::Usage.into(),
            };
        }
    };
    let prepared = shift_clock().and_then(|()| dunlin_tools::signals::end_like_other_processes());
    match prepared.and_then(|()| run(cli.command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { exit, error }) => {
            output::fail(&format!("{error:#}"));
            exit.into()
        }
    }
}

fn command_line() -> clap::Command {
    help::extend(Cli::command())
}

/// In debug builds, `DUNLIN_TEST_CLOCK_OFFSET_S` shifts the wall clock for tests.
fn shift_clock() -> Result<(), Failure> {
    #[cfg(debug_assertions)]
    if let Some(secs) = dunlin_config::environment::clock_offset_s()
        .map_err(|problem| Exit::Config.because(problem))?
    {
        proto::time::UnixTime::shift_clock(secs);
    }
    Ok(())
}

fn run(command: Command) -> Result<(), Failure> {
    let variables = || Variables::of(&Cli::command());
    match command {
        Command::Dev(options) => dev::run(&options, &variables()),
        Command::Init(options) => cli::init::run(&options),
        Command::Server(options) => server::run(&options, &variables()),
        Command::Mastodon(options) => mastodon::run(&options, &variables()),
        Command::Gateway(options) => gateway::run(&options, &variables()),
        Command::Node(options) => node::run(&options, &variables()),
        Command::Pub(options) => cli::publish::run(&options),
        Command::Sub(options) => cli::subscribe::run(&options),
        Command::History(options) => cli::history::run(&options),
        Command::Channels(options) => cli::channels::run(&options),
        Command::Verify(options) => verify::run(&options),
        Command::Bench(options) => bench::run(&options, cfg!(optimised)),
        Command::Status(options) => cli::status::run(&options),
        Command::Top(options) => cli::top::run(&options),
        Command::Inspect(options) => cli::inspect::run(&options),
        Command::Trace(options) => cli::console::trace::run(&options),
        Command::Explain(options) => cli::console::explain::run(&options),
        Command::TestEvent(options) => cli::console::test_event::run(&options),
        Command::Disconnect(options) => cli::console::disconnect::run(&options),
        Command::Revoke(options) => cli::console::revoke::run(&options),
        Command::SupportBundle(options) => cli::console::bundle::run(&options),
        Command::Nodes(options) => cli::nodes::run(&options),
        Command::Shards(options) => cli::shards::run(&options),
        Command::Upgrade(options) => cli::upgrade::run(&options),
        Command::Apps(options) => cli::apps::run(&options),
        Command::Jobs(options) => cli::jobs::run(&options),
        Command::Import(options) => cli::import::run(&options),
        Command::Certs(options) => cli::certs::run(&options),
        Command::Token(options) => cli::token::run(&options),
        Command::Config(options) => cli::config::run(&options),
        Command::Completions(options) => cli::completions::run(&options, &mut Cli::command()),
        Command::Reference(options) => reference::run(&options, command_line()),
        Command::DisownReplicas(options) => cli::disown::run(&options),
        Command::AdminProxy(options) => cli::admin_proxy::run(&options),
    }
}
