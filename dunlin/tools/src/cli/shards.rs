//! `dunlin shards`: lists, moves and pins single shards.

use std::fmt::Write as _;
use std::time::Duration;

use admin_core::routes;
use admin_core::wire::api::inspect::ShardDetails;
use admin_core::wire::api::shards::{Moves, Shard, Shards};
use clap::{Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use proto::id::NodeId;

use super::inspect::{AdminTarget, print};
use super::table::Table;
use crate::cli::url::Url;
use crate::terminal::json;

/// How often to check whether a shard has arrived.
const POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the shards with their owner, standbys, next owner and pin.
    ///
    /// Needs the admin address of a node. The metric dunlin_shard_work_total shows which shards are
    /// busy.
    List {
        /// List only pinned shards.
        #[arg(long)]
        pinned: bool,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// Move a shard to a node once.
    ///
    /// If that node has as many shards, one of them moves back in exchange. The leader may move both
    /// again after an hour, or when a node stops. Needs the admin address of a node, and a token with
    /// the scope cluster:admin.
    Move {
        /// Number of the shard.
        number: u16,
        /// Name of the node.
        node: NodeId,
        #[command(flatten)]
        wait: Wait,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// Keep a shard at a node, until it is unpinned.
    ///
    /// The shard moves to the node whenever the node can have it. While the node is away, another one
    /// owns the shard. Needs the admin address of a node, and a token with the scope cluster:admin.
    Pin {
        /// Number of the shard.
        number: u16,
        /// Name of the node.
        node: NodeId,
        #[command(flatten)]
        wait: Wait,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// Let a pinned shard move to other nodes again.
    ///
    /// Needs the admin address of a node, and a token with the scope cluster:admin.
    Unpin {
        /// Number of the shard.
        number: u16,
        #[command(flatten)]
        at: AdminTarget,
    },
}

#[derive(Debug, Args)]
struct Wait {
    /// Seconds to wait until the node owns the shard; 0 does not wait.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait_s: u64,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let text = match &options.command {
        Command::List { pinned, at } => at.list(*pinned),
        Command::Move {
            number,
            node,
            wait,
            at,
        } => at.place(&routes::MOVE_SHARD, *number, node, wait),
        Command::Pin {
            number,
            node,
            wait,
            at,
        } => at.place(&routes::PIN_SHARD, *number, node, wait),
        Command::Unpin { number, at } => at.unpin(*number),
    };
    print(&text?)
}

impl AdminTarget {
    fn list(&self, pinned: bool) -> Result<String, Failure> {
        let text = self.read(routes::LIST_SHARDS.path())?;
        if self.json && !pinned {
            return Ok(format!("{}\n", json(text.trim_end())));
        }
        let mut shards: Shards = self.parse_answer(&text)?;
        shards
            .shards
            .retain(|shard| !pinned || shard.pinned.is_some());
        if self.json {
            let text =
                serde_json::to_string(&shards).map_err(|error| Exit::Software.with(error))?;
            return Ok(format!("{text}\n"));
        }
        Ok(table(&shards.shards))
    }

    fn unpin(&self, number: u16) -> Result<String, Failure> {
        let text = self.change(
            Url::of(&routes::UNPIN_SHARD)
                .with("number", &number)
                .as_str(),
        )?;
        if self.json {
            return Ok(format!("{}\n", json(text.trim_end())));
        }
        Ok(format!("shard {number} is not pinned any more\n"))
    }

    /// Moves or pins a shard, and waits until the node owns it.
    fn place(
        &self,
        route: &'static routes::Route<Moves>,
        number: u16,
        node: &NodeId,
        wait: &Wait,
    ) -> Result<String, Failure> {
        let url = Url::of(route).with("number", &number).with("node", node);
        let text = self.change(url.as_str())?;
        let moves: Moves = self.parse_answer(&text)?;
        let timeout = Duration::from_secs(wait.wait_s);
        let is_there = self.waits_for(number, node, timeout)?;
        if !is_there && !timeout.is_zero() {
            return Err(Exit::Unavailable.because(format!(
                "shard {number} is not at node {node} yet. It moves when every shard has its \
                 standby; `dunlin shards list` shows its next owner"
            )));
        }
        if self.json {
            return Ok(format!("{}\n", json(text.trim_end())));
        }
        let mut text = if is_there {
            format!("node {node} owns shard {number}\n")
        } else {
            format!("shard {number} moves to node {node}\n")
        };
        for other in moves.moves.iter().filter(|other| other.shard != number) {
            let _ = writeln!(
                text,
                "in exchange, shard {} moves to node {}",
                other.shard, other.to
            );
        }
        Ok(text)
    }

    /// Whether a node owns a shard within this time.
    fn waits_for(&self, number: u16, node: &NodeId, timeout: Duration) -> Result<bool, Failure> {
        let runtime = super::runtime()?;
        let until = super::now() + timeout;
        loop {
            // While the shard moves, there may be no answer.
            let text = self.read(
                Url::of(&routes::INSPECT_SHARD)
                    .with("number", &number)
                    .as_str(),
            );
            let shard = text.and_then(|text| self.parse_answer::<ShardDetails>(&text));
            if shard.is_ok_and(|shard| shard.owner.id == node.as_str()) {
                return Ok(true);
            }
            if super::now() >= until {
                return Ok(false);
            }
            runtime.block_on(super::wait(POLL));
        }
    }
}

fn table(shards: &[Shard]) -> String {
    let mut table = Table::new(&["shard", "node", "standbys", "moves to", "pinned to"]);
    for shard in shards {
        let name = |node: &Option<String>| node.clone().unwrap_or_default();
        table.row([
            &shard.shard,
            &name(&shard.owner),
            &shard.standbys.join(" "),
            &name(&shard.moves_to),
            &name(&shard.pinned),
        ]);
    }
    table.to_string()
}
