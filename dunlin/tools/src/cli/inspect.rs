//! `dunlin inspect`: requests the state of a server or its cluster from an admin
//! address. Prints tables for people, or the JSON of the response with `--json`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{ErrorKind, Write};

use admin_core::routes;
use admin_core::wire::api::inspect::{
    Channel, Event, Events, Gateways, Nodes, ProcessRef, Shard, ShardDetails, Shards,
};
use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use dunlin_config::environment;
use dunlin_config::exit::{Exit, Failure};
use hyper::StatusCode;
use proto::error::ErrorCode;
use serde::de::DeserializeOwned;

use super::console::{self, ChannelChoice};
use super::table::Table;
use crate::cli::url::Url;
use crate::client::{Connection, Server, code, problem};
use crate::terminal::{json, one_line};

mod busiest;

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    question: Question,
}

#[derive(Debug, Subcommand)]
enum Question {
    /// Show the shards of each node, and how many have no standby or are moving.
    Shards {
        /// Print a row for each shard.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// Show one shard: its state, what it is waiting for, its fan-out, its standbys and its busiest channels.
    Shard {
        /// Number of the shard.
        number: u16,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// List the nodes of the cluster.
    Nodes {
        #[command(flatten)]
        at: AdminTarget,
    },
    /// List the gateways that nodes receive beats from.
    Gateways {
        #[command(flatten)]
        at: AdminTarget,
    },
    /// List events of nodes and shards since the queried node started, newest first.
    ///
    /// Events are starts, drains and losses of nodes, and moves and takeovers of shards.
    Events {
        #[command(flatten)]
        at: AdminTarget,
    },
    /// List the busiest channels of the last 10 s and why they are hot, and the largest fan-outs.
    ///
    /// The table is ordered by deliveries plus load. Each publication adds 1 to the load of its
    /// channel, 1 for each gateway that follows the channel, and 1 for each KiB.
    Busiest(busiest::Options),
    /// Show one channel: its owner, its position, its history, the gateways that follow it, and its rules.
    Channel {
        #[command(flatten)]
        channel: ChannelChoice,
        #[command(flatten)]
        at: AdminTarget,
    },
    #[command(flatten)]
    Console(console::Question),
}

/// The server to query, and the output format.
#[derive(Debug, Args)]
pub(super) struct AdminTarget {
    /// Admin address: HOST:PORT, or a URL. If it requires a token, set DUNLIN_ADMIN_TOKEN. Unless
    /// the command needs more, a gateway's address and the scope cluster:read are enough.
    #[arg(
        long,
        env = "DUNLIN_ADMIN_URL",
        value_name = "ADDRESS",
        default_value = "http://127.0.0.1:9601"
    )]
    admin: Server,
    /// Print the response as JSON.
    #[arg(long)]
    pub(super) json: bool,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let text = match &options.question {
        Question::Shards { all, at } => {
            let all = *all;
            at.ask(&Url::of(&routes::INSPECT_SHARDS), move |shards| {
                print_shards(&shards, all)
            })
        }
        Question::Shard { number, at } => at.ask(
            &Url::of(&routes::INSPECT_SHARD).with("number", number),
            |shard| print_shard(&shard),
        ),
        Question::Nodes { at } => at.ask(&Url::of(&routes::INSPECT_NODES), |nodes| {
            print_nodes(&nodes)
        }),
        Question::Gateways { at } => at.ask(&Url::of(&routes::INSPECT_GATEWAYS), |gateways| {
            print_gateways(&gateways)
        }),
        Question::Events { at } => at.ask(&Url::of(&routes::INSPECT_EVENTS), |events| {
            print_events(&events)
        }),
        Question::Busiest(options) => busiest::ask(options),
        Question::Console(question) => return console::inspect(question),
        Question::Channel { channel, at } => {
            let key = channel.key(at)?;
            let url = Url::of(&routes::INSPECT_CHANNEL).with("app", &key.app);
            at.ask(&url.with("name", &key.channel), |channel| {
                print_channel(&channel) + &console::rules(at, &key)
            })
        }
    };
    print(&text?)
}

/// Prints to stdout. A closed pipe, as from `head`, is not an error.
pub(super) fn print(text: &str) -> Result<(), Failure> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Exit::Io.because(format!("could not write to stdout: {error}")))
        }
        _ => Ok(()),
    }
}

impl AdminTarget {
    /// Requests a URL, and returns the text to print.
    pub(super) fn ask<T: DeserializeOwned>(
        &self,
        url: &Url<T>,
        print: impl FnOnce(T) -> String,
    ) -> Result<String, Failure> {
        let text = self.read(url.as_str())?;
        if self.json {
            return Ok(format!("{}\n", json(text.trim_end())));
        }
        Ok(print(self.parse_answer(&text)?))
    }

    /// Requests the state below any path.
    pub(super) fn read(&self, path: &str) -> Result<String, Failure> {
        let (status, text) = super::runtime()?
            .block_on(self.get(path))
            .map_err(|error| Exit::Unavailable.with(error))?;
        if status != StatusCode::OK {
            return Err(Exit::Unavailable.because(self.refused(status, &text)));
        }
        Ok(text)
    }

    pub(super) fn parse_answer<T: DeserializeOwned>(&self, text: &str) -> Result<T, Failure> {
        let answer = serde_json::from_str(text).with_context(|| {
            format!(
                "could not read the response of {}; does it have another version?",
                self.admin
            )
        });
        answer.map_err(|error| Exit::Unavailable.with(error))
    }

    pub(super) async fn get(&self, path: &str) -> anyhow::Result<(StatusCode, String)> {
        let token = environment::admin_token();
        let mut connection = self.connect().await?;
        connection.get_with_token(path, token.as_ref()).await
    }

    /// Requests a change, and returns the response.
    pub(super) fn change(&self, path: &str) -> Result<String, Failure> {
        let (status, text) = self.post(path)?;
        if !status.is_success() {
            return Err(Exit::Unavailable.because(self.refused(status, &text)));
        }
        Ok(text)
    }

    /// Requests a change, and returns the response with its status.
    pub(super) fn post(&self, path: &str) -> Result<(StatusCode, String), Failure> {
        self.post_body(path, String::new())
    }

    /// Requests a change with a body, and returns the answer to its success.
    pub(super) fn submit(
        &self,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<serde_json::Value, Failure> {
        let (status, text) = self.post_body(path, body.to_string())?;
        match status {
            StatusCode::OK => self.parse_answer(&text),
            StatusCode::BAD_REQUEST => Err(Exit::Usage.because(problem(status, &text))),
            _ => Err(Exit::Unavailable.because(self.refused(status, &text))),
        }
    }

    fn post_body(&self, path: &str, body: String) -> Result<(StatusCode, String), Failure> {
        let changing = async {
            let token = environment::admin_token();
            let mut connection = self.connect().await?;
            connection.post_with_token(path, token.as_ref(), body).await
        };
        let changed = super::runtime()?.block_on(changing);
        changed.map_err(|error: anyhow::Error| Exit::Unavailable.with(error))
    }

    pub(super) async fn connect(&self) -> anyhow::Result<Connection> {
        self.admin.connect().await.map_err(|error| {
            anyhow!(
                "{error:#}; is a server running there? Set its admin address with --admin or DUNLIN_ADMIN_URL"
            )
        })
    }

    /// Describes an error response.
    pub(super) fn refused(&self, status: StatusCode, text: &str) -> String {
        let server = &self.admin;
        let why = problem(status, text);
        let body: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
        match status {
            _ if body["cause"] == "host" => format!("{server} refused the request: {why}"),
            StatusCode::UNAUTHORIZED => format!(
                "{server} requires a valid token in the environment variable DUNLIN_ADMIN_TOKEN; \
                 for a token file, `dunlin token admin --scope cluster:read` creates one: {why}"
            ),
            StatusCode::FORBIDDEN if body["cause"] != "scope" => {
                format!("{server} refused the request: {why}")
            }
            StatusCode::FORBIDDEN => {
                format!("{server} does not allow this with the token in DUNLIN_ADMIN_TOKEN: {why}")
            }
            StatusCode::NOT_FOUND
                if !text.starts_with('{') || code(text) == Some(ErrorCode::UnknownRoute) =>
            {
                format!(
                    "{server} cannot answer this request: is it the admin address of a Dunlin server with this version?"
                )
            }
            StatusCode::CONFLICT => format!("{server} refused the request: {why}"),
            _ => format!("{server} returned an error: {why}"),
        }
    }
}

fn print_shards(answer: &Shards, all: bool) -> String {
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

fn print_events(answer: &Events) -> String {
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

pub(super) fn print_nodes(answer: &Nodes) -> String {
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

pub(super) fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

fn print_gateways(answer: &Gateways) -> String {
    let mut table = Table::new(&["gateway", "heard ms ago", "connections"]);
    for gateway in &answer.gateways {
        table.row([&gateway.name, &gateway.heard_ms, &gateway.connections]);
    }
    table.to_string()
}

fn print_shard(answer: &ShardDetails) -> String {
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
pub(super) fn labelled(lines: Vec<(&str, String)>) -> String {
    let mut text = String::new();
    for (name, value) in lines {
        let _ = writeln!(text, "{name:<8} {}", one_line(&value));
    }
    text
}

fn process(process: &ProcessRef) -> String {
    format!("{} (incarnation {})", process.id, process.incarnation)
}

fn print_channel(answer: &Channel) -> String {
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

#[cfg(test)]
mod tests;
