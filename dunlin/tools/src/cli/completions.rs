//! `dunlin completions SHELL`.

use clap::{Args, Command};
use clap_complete::Shell;
use dunlin_config::exit::Failure;

#[derive(Debug, Args)]
pub struct Options {
    /// Name of the shell.
    shell: Shell,
}

pub fn run(options: &Options, command: &mut Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, command, "dunlin", &mut script);
    // clap writes valid UTF-8.
    super::inspect::print(&String::from_utf8_lossy(&script))
}
