//! `dunlin top`: the overview of the dashboard in a terminal, refreshed each second.

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use admin_core::routes;
use admin_core::status::overview::Overview;
use admin_core::wire::stats::Process;
use clap::Args;
use dunlin_config::exit::Failure;

use super::inspect::{AdminTarget, print};
use super::table::Table;
use crate::terminal::{json, one_line};

const PERIOD: Duration = Duration::from_secs(1);
/// Lines that are not rows of a table: answers, headings and empty lines.
const FRAME_LINES: usize = 16;

#[derive(Debug, Args)]
pub struct Options {
    /// Print the overview once. This is the default if stdout is not a terminal.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let at = &options.at;
    if at.json {
        return print(&format!("{}\n", json(at.read(routes::OVERVIEW.path())?)));
    }
    let ask = || at.parse_answer::<Overview>(&at.read(routes::OVERVIEW.path())?);
    let mut overview = ask()?;
    if options.once || !stdout().is_terminal() {
        return print(&text(&overview, usize::MAX));
    }
    let (runtime, mut warning, mut answered_at) = (super::runtime()?, String::new(), super::now());
    loop {
        let size = rustix::termios::tcgetwinsize(stdout())
            .ok()
            .filter(|size| size.ws_row > 0);
        let (columns, lines) =
            size.map_or((80, 24), |size| (size.ws_col.into(), size.ws_row.into()));
        let rows_max = (usize::saturating_sub(lines, FRAME_LINES) / 3).max(3);
        print(&screen(
            &(warning + &text(&overview, rows_max)),
            columns,
            lines,
        ))?;
        runtime.block_on(super::wait(PERIOD));
        warning = match ask() {
            Ok(next) => {
                (overview, answered_at) = (next, super::now());
                String::new()
            }
            Err(failure) => {
                let age = super::now().since(answered_at).as_secs();
                format!(
                    "This is {age} s old: {}\n",
                    one_line(&format!("{:#}", failure.error))
                )
            }
        };
    }
}

/// Overwrites the screen line by line, which does not flicker. It changes no mode of the
/// terminal, so Ctrl-C has nothing to restore.
fn screen(text: &str, columns: usize, lines: usize) -> String {
    let cut = |line: &str| {
        line.chars()
            .take(columns.saturating_sub(1))
            .collect::<String>()
            + "\x1b[K\n"
    };
    let visible: String = text
        .lines()
        .take(lines.saturating_sub(1))
        .map(cut)
        .collect();
    format!("\x1b[H{visible}\x1b[J")
}

/// In each table, the rows that need attention come first.
fn text(overview: &Overview, rows_max: usize) -> String {
    let findings = &overview.findings;
    let mut text = format!("{}\n\n", one_line(&findings.headline));
    for answer in &findings.answers {
        text += &one_line(&format!(
            "{:<26} {:<15} {}",
            answer.ask, answer.say, answer.why
        ));
        text.push('\n');
    }
    for problem in findings.conditions.iter().take(rows_max) {
        text += &format!("{}\n", one_line(&problem.headline));
    }
    let mut nodes = Table::new(&[
        "node",
        "role",
        "shards",
        "published/s",
        "standby ms",
        "cpu %",
        "note",
    ]);
    let mut rows: Vec<_> = overview.nodes.iter().collect();
    rows.sort_by_key(|(_, row)| row.note.is_empty());
    for (name, row) in rows.into_iter().take(rows_max) {
        nodes.row([
            name,
            &row.role,
            &row.shards,
            &cell(row.published_per_s),
            &ms(row.standby_us),
            &cpu(&row.process),
            &note(&row.note, row.age_s),
        ]);
    }
    let mut gateways = Table::new(&[
        "gateway",
        "clients",
        "failed",
        "refused",
        "delivered/s",
        "p99 ms",
        "cpu %",
        "note",
    ]);
    let mut rows: Vec<_> = overview.gateways.iter().collect();
    rows.sort_by_key(|(_, row)| row.note.is_empty());
    for (name, row) in rows.into_iter().take(rows_max) {
        gateways.row([
            name,
            &row.clients,
            &cell(row.failed),
            &cell(row.refused),
            &cell(row.delivered_per_s),
            &ms(row.delay_us),
            &cpu(&row.process),
            &note(&row.note, row.age_s),
        ]);
    }
    let mut channels = Table::new(&[
        "channel",
        "app",
        "published/s",
        "subscribers",
        "deliveries/s",
        "mean ms",
        "why",
    ]);
    let mut rows: Vec<_> = overview.hot.values().collect();
    rows.sort_by_key(|row| row.rank);
    for row in rows.into_iter().take(rows_max) {
        channels.row([
            &row.channel,
            &row.app,
            &row.published_per_s,
            &cell(row.subscribers),
            &cell(row.deliveries_per_s),
            &ms(row.delay_us),
            &row.why,
        ]);
    }
    text += &format!("\n{nodes}\n{gateways}\n{channels}\n");
    for event in overview.events.iter().take(3) {
        let [now, at] =
            [overview.at, event.at].map(|ms| proto::time::UnixTime(ms.saturating_mul(1_000)));
        let line = format!(
            "{:>11}  {} {}",
            admin_core::text::words::ago(now, at),
            event.text,
            event.more
        );
        text += &format!("{}\n", one_line(line.trim_end()));
    }
    text
}

fn cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn ms(micros: Option<u32>) -> String {
    cell(micros.map(|micros| format!("{:.1}", f64::from(micros) / 1e3)))
}

fn cpu(process: &Option<Process>) -> String {
    cell(process.as_ref().map(|process| process.cpu_percent))
}

fn note(note: &str, age_s: Option<u64>) -> String {
    let age = cell(age_s.map(|age| format!("(figures {age} s old)")));
    format!("{note} {age}").trim().to_owned()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_screen_neither_wraps_nor_scrolls() {
        let drawn = super::screen("äbcdef\n\nthird\n", 4, 3);
        assert_eq!(drawn, "\x1b[Häbc\x1b[K\n\x1b[K\n\x1b[J");
    }
}
