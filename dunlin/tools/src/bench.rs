//! `dunlin bench`: a load generator. It compares the cost of the server with the cost of
//! the bare system calls, measured on the same machine in the same run.
//!
//! A scenario uses a `setup` (the measured server), `crowd`s (processes with many
//! subscribers) and a `pace` (the rate of publishing), and fills a `report`.

mod bus;
mod churn;
mod compare;
mod crowd;
mod dialect;
mod fanout;
mod flood;
mod floor;
mod frames;
mod handshake;
mod history;
mod idle;
mod own_server;
mod pace;
mod payload;
mod process;
mod publish;
mod reconnect;
mod report;
mod room;
mod saturation;
mod setup;
mod slow;
mod spread;
mod storm;
mod subscribers;
mod subscription;
mod victim;
mod wide;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use serde_json::Value;

use crate::terminal;

/// The JSON member that says whether the benchmark ran in a fully optimised build.
const OPTIMISED: &str = "optimised";

#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub struct Options {
    #[command(subcommand)]
    scenario: Option<Scenario>,
    /// Compare two files with the JSON output of earlier runs, one run per line.
    ///
    /// Prints each figure of both files and their ratio. If a file has several runs of a scenario, it
    /// uses the median.
    #[arg(long, num_args = 2, value_names = ["A.json", "B.json"])]
    compare: Option<Vec<PathBuf>>,
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// Measure latency and CPU time per delivery, with many subscribers in few channels.
    Fanout(fanout::Options),
    /// Measure CPU time per delivery, with many channels of few subscribers.
    Many(fanout::ManyOptions),
    /// Measure the maximum number of deliveries per second without losses.
    Flood(flood::Options),
    /// Measure how much a large channel delays the messages of small channels.
    Victim(victim::Options),
    /// Measure the memory of idle connections, how much is freed when they close, and the CPU time afterwards.
    Idle(idle::Options),
    /// Measure CPU time for Centrifuge clients that subscribe to new channels and leave them.
    ///
    /// It needs `--url` and a Centrifuge `--protocol`, and publishes nothing.
    Churn(churn::Options),
    /// Measure a live event in one channel with presence: what viewers miss, and whether they are counted.
    ///
    /// It needs `--url`, a Centrifuge `--protocol`, and Centrifugo or an app with `[apps.centrifuge]`,
    /// whose secret for tokens is `--centrifuge-secret`. Clients reconnect and recover like those of
    /// centrifuge-js, so servers can be stopped during the event.
    Room(Box<room::Options>),
    /// Measure reconnects after all connections were dropped at once.
    Storm(storm::Options),
    /// Measure reconnects of Centrifuge clients that recover what they have missed.
    Recover(reconnect::RecoverOptions),
    /// Measure reconnects of clients with private channels, with a token or with signatures.
    Private(reconnect::PrivateOptions),
    /// Measure reconnects of clients that all rewind one channel.
    Rewind(reconnect::RewindOptions),
    /// Measure the latency of reading a page of a history.
    History(history::Options),
    /// Measure how much subscribers that do not read delay the other subscribers.
    Slow(slow::Options),
    /// Measure latency, rate and CPU time of publishing, over HTTP or over the bus.
    Publish(Box<publish::Options>),
    /// Measure what a publication costs a node and the bus if many gateways follow its channel.
    Wide(Box<wide::Options>),
    /// The process of a crowd of subscribers.
    #[command(hide = true)]
    Subscribers(subscribers::Options),
    /// The process of some clients of a room.
    #[command(hide = true)]
    Audience(room::audience::Options),
    /// The receiving process of the floor measurement.
    #[command(hide = true)]
    Sink(floor::SinkOptions),
}

/// `is_optimised`: whether this program is a fully optimised build.
pub fn run(options: &Options, is_optimised: bool) -> Result<(), Failure> {
    if let Some(files) = &options.compare {
        return compare::run(files);
    }
    let report = match &options.scenario {
        Some(Scenario::Fanout(options)) => fanout::run(options)?,
        Some(Scenario::Many(options)) => fanout::run_many(options)?,
        Some(Scenario::Flood(options)) => flood::run(options)?,
        Some(Scenario::Victim(options)) => victim::run(options)?,
        Some(Scenario::Idle(options)) => idle::run(options)?,
        Some(Scenario::Churn(options)) => churn::run(options)?,
        Some(Scenario::Room(options)) => room::run(options)?,
        Some(Scenario::Storm(options)) => storm::run(options)?,
        Some(Scenario::Recover(options)) => reconnect::recover(options)?,
        Some(Scenario::Private(options)) => reconnect::private(options)?,
        Some(Scenario::Rewind(options)) => reconnect::rewind(options)?,
        Some(Scenario::History(options)) => history::run(options)?,
        Some(Scenario::Slow(options)) => slow::run(options)?,
        Some(Scenario::Wide(options)) => wide::run(options)?,
        Some(Scenario::Publish(options)) => {
            let report = publish::run(options)?;
            print(&report.table(), report.json(), is_optimised);
            return Ok(());
        }
        Some(Scenario::Subscribers(options)) => return subscribers::run(options),
        Some(Scenario::Audience(options)) => return room::audience::run(options),
        Some(Scenario::Sink(options)) => return floor::sink(options),
        None => return Err(Exit::Usage.because("expected a scenario, or --compare A.json B.json")),
    };
    print(&report.table(), report.json(), is_optimised);
    Ok(())
}

/// Prints the table to stderr for people, and the JSON to stdout for programs.
fn print(table: &str, mut json: Value, is_optimised: bool) {
    eprintln!("{table}");
    if !is_optimised {
        terminal::note(
            "this build is not fully optimised, so these figures are worse than those of a release. \
             Measure with a package, or with `cargo build --release`",
        );
    }
    json[OPTIMISED] = is_optimised.into();
    println!("{json}");
}
