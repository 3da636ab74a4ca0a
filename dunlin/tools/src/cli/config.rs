//! `dunlin config`: prints the effective configuration of a server command.

use clap::{Args, Subcommand};
use dunlin_config::exit::Failure;
use dunlin_config::flags::{self, Config, Flags};
use dunlin_config::{Dev, Gateway, Node, Single, to_toml};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    dev: Flags<Dev>,
}

/// The server command; `dev` by default.
#[derive(Debug, Subcommand)]
enum Command {
    /// Print the configuration of `dunlin dev`.
    Dev(Flags<Dev>),
    /// Print the configuration of `dunlin server`.
    Server(Flags<Single>),
    /// Print the configuration of `dunlin mastodon`.
    #[command(mut_arg("mastodon", flags::implied))]
    Mastodon(Flags<Dev>),
    /// Print the configuration of `dunlin gateway`.
    Gateway(Flags<Gateway>),
    /// Print the configuration of `dunlin node`.
    Node(Flags<Node>),
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let text = match &options.command {
        None => to_toml(&Dev::resolve(&options.dev)?),
        Some(Command::Dev(options) | Command::Mastodon(options)) => {
            to_toml(&Dev::resolve(options)?)
        }
        Some(Command::Server(options)) => to_toml(&Single::resolve(options)?),
        Some(Command::Gateway(options)) => to_toml(&Gateway::resolve(options)?),
        Some(Command::Node(options)) => to_toml(&Node::resolve(options)?),
    };
    print!("{}", text?);
    Ok(())
}
