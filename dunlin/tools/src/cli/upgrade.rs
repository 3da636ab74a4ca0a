//! `dunlin upgrade`: lists the format of each process, and raises that of the cluster.

use std::time::Duration;

use admin_core::routes;
use admin_core::status::upgrade::Upgrade;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use proto::format::Format;

use super::inspect::{AdminTarget, print};
use super::table::Table;
use crate::terminal::{json, note, printable};

#[derive(Debug, Args)]
pub struct Options {
    /// Switch the cluster or server to the latest format. Earlier versions cannot run in it
    /// afterwards. Needs the admin address of a node, and the scope cluster:admin.
    #[arg(long)]
    finish: bool,
    /// Do not ask for a confirmation.
    #[arg(long, requires = "finish")]
    yes: bool,
    /// Wait this long until the server answers and all processes run this version. Needs --yes.
    #[arg(long, value_name = "SECONDS", requires = "yes")]
    wait_s: Option<u64>,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let timeout = Duration::from_secs(options.wait_s.unwrap_or_default());
    super::repeat(timeout, || attempt(options))
}

fn attempt(options: &Options) -> Result<(), Failure> {
    let at = &options.at;
    let mut text = at.read(routes::UPGRADE.path())?;
    let upgrade: Upgrade = at.parse_answer(&text)?;
    // During a rollout, the server that answers may be of an earlier version, which knows no later format.
    if options.wait_s.is_some() && upgrade.latest < Format::LATEST.into() {
        return Err(Exit::Unavailable.because(
            "the upgrade cannot be finished: the server that answers runs an earlier version",
        ));
    }
    if options.finish && upgrade.is_pending() {
        if let Some(why) = &upgrade.blocked {
            return Err(Exit::Unavailable.because(format!(
                "the upgrade cannot be finished: {why}. Start these processes with this version, \
                 or remove them"
            )));
        }
        upgrade.effects.iter().for_each(note);
        if !options.yes {
            confirm(&upgrade)?;
        }
        text = at.change(routes::FINISH_UPGRADE.path())?;
    }
    if at.json {
        return print(&format!("{}\n", json(text.trim_end())));
    }
    print(&describe(&at.parse_answer(&text)?))
}

fn confirm(upgrade: &Upgrade) -> Result<(), Failure> {
    note(format_args!(
        "this raises the format from {} to {}. There is no way back: earlier versions can then neither join the cluster nor open its data directories. Continue? [y/N]",
        upgrade.format, upgrade.latest
    ));
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| Exit::Io.because(format!("could not read the answer: {error}")))?;
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        return Ok(());
    }
    Err(Exit::Usage.because("nothing was changed; answer `yes`, or add --yes"))
}

fn describe(upgrade: &Upgrade) -> String {
    let mut table = Table::new(&["NAME", "ROLE", "VERSION", "FORMAT"]);
    for process in &upgrade.processes {
        let version = process.version.clone().unwrap_or_default();
        let format = process.format.map(|format| format.to_string());
        table.row([
            &process.name,
            &process.role,
            &version,
            &format.unwrap_or_default(),
        ]);
    }
    let finished = || format!("The format is {}. The upgrade is finished.", upgrade.format);
    let mut text = format!(
        "{table}\n{}\n",
        upgrade.next_step().unwrap_or_else(finished)
    );
    if upgrade.is_pending() && !upgrade.effects.is_empty() {
        text += "This then takes effect:\n";
        text.extend(
            upgrade
                .effects
                .iter()
                .map(|effect| format!("  {}\n", printable(effect))),
        );
    }
    if let Some(why) = &upgrade.blocked {
        text += &format!("Not yet: {}.\n", printable(why));
    }
    text
}
