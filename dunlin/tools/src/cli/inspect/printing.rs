//! Prints the answers of `dunlin inspect` for people.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use admin_core::wire::api::inspect::{
    Channel, Event, Events, Gateways, Nodes, ProcessRef, Shard, ShardDetails, Shards,
};

use super::busiest;
use crate::cli::table::Table;
use crate::terminal::one_line;

pub(super) fn print_shards(answer: &Shards, all: bool) -> String {
    let mut text = format!(
        "cluster {}, {} shards\n\n",
        one_line(&answer.cluster),
        answer.shards.len()
    );
    let no_owner = ProcessRef {
        id: String::new(),
        incarnation: 0,
    };
    if all {
        let mut table = Table::new(&["shard", "node", "standbys", "moves to"]);
        for shard in &answer.shards {
            let owner = shard.owner.as_ref().unwrap_or(&no_owner);
            let standbys = match &shard.standbys {
                Some(standbys) => standbys.join(" "),
                None => "?".into(),
            };
            let moves_to = shard.moves_to.as_deref().unwrap_or_default();
            table.row([&shard.shard, &owner.id, &standbys, &moves_to]);
        }
        let _ = write!(text, "{table}");
        return text;
    }
    let mut owned: BTreeMap<&ProcessRef, Vec<&Shard>> = BTreeMap::new();
    for shard in &answer.shards {
        let owner = shard.owner.as_ref().unwrap_or(&no_owner);
        owned.entry(owner).or_default().push(shard);
    }
    let mut table = Table::new(&["node", "shards", "without standby", "to another owner"]);
    for (owner, shards) in owned {
        let is_bare = |shard: &&&Shard| shard.standbys.as_ref().is_some_and(Vec::is_empty);
        let moves = |shard: &&&Shard| shard.moves_to.is_some();
        table.row([
            &owner.id,
            &shards.len(),
            &shards.iter().filter(is_bare).count(),
            &shards.iter().filter(moves).count(),
        ]);
    }
    let _ = write!(text, "{table}");
    text
}

/// Shards move in small batches. Adds up the moves between two nodes until something else happens.
fn sum_up_moves(events: &[Event]) -> Vec<Event> {
    let mut rows: Vec<Event> = Vec::new();
    for event in events {
        let earlier = rows.iter_mut().rev();
        let mut moves = earlier.take_while(|row| row.kind == "moved" && event.kind == "moved");
        match moves.find(|row| row.from == event.from && row.to == event.to) {
            Some(row) => row.shards += event.shards,
            None => rows.push(event.clone()),
        }
    }
    rows
}

pub(super) fn print_events(answer: &Events) -> String {
    let mut table = Table::new(&["at", "what", "from", "to", "shards"]);
    for event in &sum_up_moves(&answer.events) {
        let node = |node: &Option<ProcessRef>| {
            let node = node.as_ref();
            node.map(|node| format!("{} ({})", node.id, node.incarnation))
                .unwrap_or_default()
        };
        let shards = match event.shards {
            0 => String::new(),
            shards => shards.to_string(),
        };
        let what = match event.kind.as_str() {
            "struck" => "removed".into(),
            kind => kind.replace('_', " "),
        };
        table.row([
            &event.at,
            &what,
            &node(&event.from),
            &node(&event.to),
            &shards,
        ]);
    }
    table.to_string()
}

pub(in crate::cli) fn print_nodes(answer: &Nodes) -> String {
    let mut table = Table::new(&[
        "node",
        "incarnation",
        "address",
        "zone",
        "role",
        "witness",
        "gossip",
        "shards",
        "version",
    ]);
    for node in &answer.nodes {
        let incarnation = node.incarnation.map(|n| n.to_string()).unwrap_or_default();
        table.row([
            &node.name,
            &incarnation,
            &node.address,
            &node.zone,
            &node.role,
            &yes_or_no(node.witness),
            &node.gossip,
            &node.shards,
            &node.version,
        ]);
    }
    table.to_string()
}

pub(in crate::cli) fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

pub(super) fn print_gateways(answer: &Gateways) -> String {
    let mut table = Table::new(&["gateway", "heard ms ago", "connections"]);
    for gateway in &answer.gateways {
        table.row([&gateway.name, &gateway.heard_ms, &gateway.connections]);
    }
    table.to_string()
}

pub(super) fn print_shard(answer: &ShardDetails) -> String {
    let mut lines = vec![
        ("shard", answer.shard.to_string()),
        ("owner", process(&answer.owner)),
        ("fence", answer.fence.to_string()),
        ("state", answer.state.clone()),
    ];
    if let Some(waits_for) = &answer.waits_for {
        let waits = format!(
            "for {waits_for}, since {} ms, with {} effects held back",
            answer.waits_ms, answer.held
        );
        lines.push(("waits", waits));
    }
    lines.push((
        "lease",
        match answer.node_lease_ms {
            None => "not needed: this is the only node".into(),
            Some(0) => "expired".into(),
            Some(left) => format!("valid for another {left} ms"),
        },
    ));
    if let Some(moves_to) = &answer.moves_to {
        lines.push(("moves to", moves_to.clone()));
    }
    lines.push((
        "channels",
        format!(
            "{}, followed by gateways {} times",
            answer.channels, answer.interest
        ),
    ));
    lines.extend(
        answer
            .fanout
            .map(|fanout| ("fan-out", busiest::fanout(&fanout))),
    );
    let mut text = labelled(lines) + &print_standbys(answer);
    if !answer.busiest.is_empty() {
        let _ = write!(text, "\n{}", busiest::channels(&answer.busiest));
    }
    text
}

fn print_standbys(answer: &ShardDetails) -> String {
    if answer.standbys.is_empty() {
        return "standbys none\n".into();
    }
    let mut table = Table::new(&[
        "standby",
        "incarnation",
        "state",
        "lag records",
        "lag ms",
        "lease ms",
    ]);
    for standby in &answer.standbys {
        let lag_ms = standby.lag_ms.map_or("?".into(), |ms| ms.to_string());
        let state = standby.state.replace('_', " ");
        table.row([
            &standby.node.id,
            &standby.node.incarnation,
            &state,
            &standby.lag_records,
            &lag_ms,
            &standby.lease_ms,
        ]);
    }
    format!("\n{table}")
}

/// One line for each name and value.
pub(in crate::cli) fn labelled(lines: Vec<(&str, String)>) -> String {
    let mut text = String::new();
    for (name, value) in lines {
        let _ = writeln!(text, "{name:<8} {}", one_line(&value));
    }
    text
}

fn process(process: &ProcessRef) -> String {
    format!("{} (incarnation {})", process.id, process.incarnation)
}

pub(super) fn print_channel(answer: &Channel) -> String {
    let mut lines = vec![
        ("channel", answer.channel.clone()),
        ("app", answer.app.clone()),
        ("shard", answer.shard.to_string()),
        ("owner", answer.owner.id.clone()),
    ];
    if let Some(state) = &answer.state {
        lines.extend([
            ("epoch", state.epoch.clone()),
            ("offset", state.offset.to_string()),
            (
                "kept",
                format!(
                    "{} entries (messages, joins, leaves, new epochs), from offset {}",
                    state.kept, state.earliest
                ),
            ),
        ]);
    } else {
        let none = "none: the channel has no subscribers and no history in this app; --app selects another";
        lines.push(("state", none.to_owned()));
    }
    if let Some(members) = &answer.members {
        let (listed, counted) = (members.listed, members.counted);
        lines.push((
            "members",
            format!("{listed} listed, {counted} more counted"),
        ));
    }
    labelled(lines)
}
