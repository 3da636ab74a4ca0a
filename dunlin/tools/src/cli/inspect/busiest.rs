//! `dunlin inspect busiest`.

use std::fmt::Write as _;

use admin_core::routes;
use admin_core::text::words::duration;
use admin_core::wire::api::inspect::{BusiestChannels, BusyChannel, rfc3339};
use admin_core::wire::api::inspect::{FanoutRow, ShardFanout};
use clap::Args;
use dunlin_config::exit::Failure;
use proto::id::NodeId;
use proto::time::UnixTime;

use super::AdminTarget;
use crate::cli::table::Table;
use crate::cli::url::Url;
use crate::terminal::one_line;

#[derive(Debug, Args)]
pub(super) struct Options {
    /// List only the channels of this node.
    #[arg(long, value_name = "NAME")]
    node: Option<NodeId>,
    /// List only the channels of this shard.
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u16>,
    /// The order [default: deliveries, and load with --json].
    #[arg(long, value_name = "ORDER", value_parser = ["deliveries", "load"])]
    by: Option<String>,
    #[command(flatten)]
    at: AdminTarget,
}

pub(super) fn ask(options: &Options) -> Result<String, Failure> {
    let Options {
        node,
        shard,
        by,
        at,
    } = options;
    let usual = if at.json { "load" } else { "deliveries" };
    let url = Url::of(&routes::INSPECT_BUSIEST)
        .with("by", by.as_deref().unwrap_or(usual))
        .with_optional("node", node.as_ref())
        .with_optional("shard", shard.as_ref());
    at.ask(&url, |mut answer| {
        // Version 0.2.0 ignores the shard.
        answer
            .channels
            .retain(|channel| shard.is_none_or(|shard| shard == channel.shard));
        if node.is_some() || shard.is_some() {
            answer.largest.clear();
        }
        print(&answer, shard.is_some())
    })
}

/// `is_of_shard`: the lists may have had no room for its channels.
pub(super) fn print(answer: &BusiestChannels, is_of_shard: bool) -> String {
    let mut nodes = answer.nodes.iter();
    let is_complete = nodes.all(|node| node.problem.is_none() && node.period_ms > 0);
    let mut text = match (answer.channels.is_empty(), is_complete) {
        (false, _) => channels(&answer.channels),
        (true, true) if is_of_shard => "no channel of this shard is among the busiest\n".to_owned(),
        (true, true) => "no publications in the last 10 s\n".to_owned(),
        (true, false) => "no publications are known\n".to_owned(),
    };
    for node in &answer.nodes {
        let name = one_line(&node.name);
        if let Some(problem) = &node.problem {
            let problem = one_line(problem);
            let _ = writeln!(text, "\nwithout the channels of node {name}: {problem}");
        } else if node.period_ms == 0 {
            let _ = writeln!(
                text,
                "\nwithout the channels of node {name}: it has just started; try again in 10 s"
            );
        }
    }
    for note in &answer.notes {
        let _ = writeln!(text, "\n{}", one_line(note));
    }
    if !answer.largest.is_empty() {
        let _ = write!(
            text,
            "\nLargest fan-outs of the last 15 minutes:\n{}",
            largest(&answer.largest)
        );
    }
    text
}

/// `?` if it is not known, and with `+` if it may be more.
fn figure(value: Option<impl ToString>, is_lower_bound: bool) -> String {
    let more = if is_lower_bound { "+" } else { "" };
    value.map_or("?".into(), |value| value.to_string() + more)
}

pub(super) fn channels(all: &[BusyChannel]) -> String {
    let mut table = Table::new(&[
        "channel",
        "app",
        "node",
        "per s",
        "gateways",
        "subscribers",
        "deliveries/s",
        "% of clients",
        "mean bytes",
        "link",
        "% of node",
        "reason",
    ]);
    for channel in all {
        let reason = match channel.reason.as_deref() {
            Some("publications") => "many publications",
            Some("gateways") => "many gateways",
            Some("size") => "large messages",
            Some("subscribers") => "many subscribers",
            Some("joins") => "many joins",
            Some(other) => other,
            None => "",
        };
        table.row([
            &channel.channel,
            &channel.app,
            &channel.node,
            &format_args!("{:.1}", channel.publications_per_s),
            &channel.gateways,
            &figure(channel.subscribers, channel.is_lower_bound),
            &figure(
                channel.deliveries_per_s.map(|rate| format!("{rate:.1}")),
                channel.is_lower_bound,
            ),
            &figure(
                channel.reach.map(|reach| format!("{:.1}", reach * 100.0)),
                false,
            ),
            &channel.mean_bytes,
            &channel.link,
            &format_args!("{:.1}", channel.load_ratio * 100.0),
            &reason,
        ]);
    }
    table.to_string()
}

fn largest(all: &[FanoutRow]) -> Table {
    let mut table = Table::new(&["channel", "app", "at", "recipients", "last write after"]);
    for row in all {
        table.row([
            &row.name.channel,
            &row.name.app,
            &rfc3339(UnixTime((row.at / 1_000).saturating_mul(1_000_000))),
            &figure(Some(row.recipients), row.is_lower_bound),
            &duration(row.lasted_us.into()),
        ]);
    }
    table
}

pub(super) fn fanout(shard: &ShardFanout) -> String {
    let each = shard.recipients_per_publication;
    format!(
        "{} publications and {} deliveries a second in the last minute{}",
        shard.publications_per_s,
        shard.deliveries_per_s,
        each.map(|each| format!(", {each} recipients for each"))
            .unwrap_or_default(),
    )
}
