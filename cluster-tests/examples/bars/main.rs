//! The runner of all measurements: `make bars`, `make compare` and `make performance`.
//!
//! A [row](rows) is a load, the [variants](variant) that get it in [turns], and the bars of their
//! figures. `TESTED_BINARY`, `OLDER_BINARY` and `CENTRIFUGO` name the programs.
#![expect(clippy::disallowed_methods, reason = "shell: measures real processes")]

mod centrifugo;
mod counts;
mod http2;
mod loads;
mod paired;
mod performance;
mod rates;
mod room;
mod rows;
mod servers;
mod small_channels;
mod split;
mod turns;
mod variant;

use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use clap::builder::RangedU64ValueParser;

use crate::rows::Set;
use crate::turns::Row;
use crate::variant::{Program, Shape};

/// Measures loads, and compares their figures with bars.
#[derive(Debug, Parser)]
struct Arguments {
    #[arg(long, default_value = "delivery")]
    set: Set,
    /// Only the variants with this shape
    #[arg(long)]
    shape: Option<Shape>,
    /// Replaces the bars: no figure may be worse than with `OLDER_BINARY`
    #[arg(long)]
    compare: bool,
    /// Writes docs/performance.md from the reports of the last run
    #[arg(long, exclusive = true)]
    redraw: bool,
    /// How often each variant runs
    #[arg(long, value_parser = positive())]
    runs: Option<usize>,
    /// The number of clients
    #[arg(long, value_parser = positive())]
    clients: Option<usize>,
    /// The time of publishing, in loads that have one
    #[arg(long, value_parser = positive())]
    seconds: Option<usize>,
    /// Only the rows with these names
    scenarios: Vec<String>,
}

fn positive() -> RangedU64ValueParser<usize> {
    (1..1_000_000_000).into()
}

impl Arguments {
    fn select(&self) -> Result<Vec<Row>> {
        let is_fixed = matches!(
            self.set,
            Set::Delivery
                | Set::Cluster
                | Set::Channels
                | Set::Durable
                | Set::Rates
                | Set::Paired
                | Set::Counts
        );
        let is_ignored = is_fixed && self.clients.is_some();
        ensure!(!is_ignored, "this set has a fixed number of clients");
        let is_short = self.set == Set::Performance && self.seconds.is_some_and(|it| it < 3);
        ensure!(!is_short, "the floor needs at least 3 seconds");
        let mut rows = self.set.rows(self.clients, self.seconds, self.runs());
        let known = Vec::from_iter(rows.iter().map(|row| row.name));
        for name in &self.scenarios {
            let list = known.join(", ");
            ensure!(known.contains(&&**name), "no scenario {name} among {list}");
        }
        if !self.scenarios.is_empty() {
            rows.retain(|row| self.scenarios.iter().any(|name| name == row.name));
        }
        for row in &mut rows {
            row.variants
                .retain(|variant| self.shape.is_none_or(|shape| variant.shape == shape));
            // A pair compares the builds by itself.
            if self.compare && self.set != Set::Paired {
                row.compare_with_older();
            }
        }
        rows.retain(|row| !row.variants.is_empty());
        ensure!(!rows.is_empty(), "none of these scenarios has that shape");
        Ok(rows)
    }

    fn runs(&self) -> usize {
        self.runs.unwrap_or(match self.set {
            Set::Paired => 3,
            _ if self.compare => 5,
            Set::Delivery | Set::Durable | Set::Http2 | Set::Room | Set::Counts => 1,
            Set::Performance | Set::Split | Set::Rates => 3,
            Set::Wss
            | Set::Centrifuge
            | Set::History
            | Set::Cluster
            | Set::Channels
            | Set::Scrapes => 5,
        })
    }
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.redraw {
        return performance::draw().map(|()| ExitCode::SUCCESS);
    }
    let (rows, runs) = (arguments.select()?, arguments.runs());
    if arguments.compare {
        ensure!(Program::Older.path().is_some(), "OLDER_BINARY is not set");
        ensure!(runs >= 2, "a comparison needs two runs to see the noise");
    }
    for path in Program::ALL.into_iter().filter_map(Program::path) {
        ensure!(path.is_file(), "there is no program {}", path.display());
    }
    let measure = async {
        if arguments.set == Set::Performance && !arguments.compare {
            let is_complete = arguments.scenarios.is_empty() && arguments.shape.is_none();
            performance::run(&rows, runs, is_complete).await
        } else {
            turns::run(&rows, runs, "target/bars.json").await
        }
    };
    // Dropping the measurement ends its servers and deletes their files.
    tokio::select! {
        all_hold = measure => Ok(ExitCode::from(u8::from(!all_hold?))),
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}
