//! `dunlin nodes`: lists, drains, removes and recovers nodes, and checks changes of them.

mod check;
mod remove;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use admin_core::routes;
use admin_core::wire::api::inspect::Nodes;
use check::Check;
use clap::{Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use node::Recovery;
use proto::id::NodeId;
use remove::Remove;

use super::inspect::{AdminTarget, print, print_nodes};
use crate::cli::url::Url;
use crate::terminal::json;

/// How often to check whether a draining node still owns shards.
const DRAIN_POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the nodes of the cluster, like `dunlin inspect nodes`.
    List {
        #[command(flatten)]
        at: AdminTarget,
    },
    /// Remove nodes from the cluster, after they were drained or if they will not come back.
    ///
    /// A node must not own any shards or be their standby. If it runs, it stops; with --wait-s, the
    /// command waits until it has stopped. If it is started again, it joins again. A name that does
    /// not belong to a member is reported, and is no error. Needs a token with the scope
    /// cluster:admin.
    ///
    /// With several names or --wait-s, the exit code is 65 if the cluster refuses to remove a node,
    /// and 69 if there is no decision. Otherwise it is 69 in both cases.
    Remove(Remove),
    /// Check that a change of a StatefulSet of nodes is safe, before it is applied.
    ///
    /// The exit code is 1 if the change would take the majority away, restart a node while
    /// others stop or are not ready, rename the cluster, or leave clients without a gateway; the message says what to do
    /// instead. It is 69 if the nodes cannot be asked. If no pod exists, every change is safe.
    Check(Check),
    /// Recover a cluster that has lost a majority of its nodes for good, from one remaining node.
    ///
    /// This is the last resort, and the only way to recover such a cluster: the remaining node then
    /// decides alone. Without --force the command changes nothing and shows what would be lost.
    Recover(Recover),
    /// Move all shards and standbys from a node to other nodes.
    ///
    /// The node gets no new ones until it is started again. A node that stops drains itself, so this
    /// is not needed before a restart. Needs a token with the scope cluster:admin.
    Drain {
        /// Name of the node.
        name: NodeId,
        /// Seconds to wait until the node owns no shards; 0 does not wait.
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        wait_s: u64,
        #[command(flatten)]
        at: AdminTarget,
    },
}

#[derive(Debug, Args)]
struct Recover {
    /// Data directory of the remaining node, which must not be running.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Recover. None of the other nodes may ever be started again with its old data directory.
    #[arg(long)]
    force: bool,
}

impl Recover {
    /// Recovers, or shows what would be lost. Returns a report for people.
    fn run(&self) -> Result<String, Failure> {
        let recovery = Recovery::open(&self.data).map_err(|error| Exit::Io.with(error))?;
        let mut text = format!(
            "node {} of cluster {}, last log entry {}\n",
            recovery.name, recovery.cluster, recovery.last
        );
        if recovery.is_alone {
            let _ = writeln!(text, "this node decides alone already; start it");
            return Ok(text);
        }
        for (name, address) in &recovery.others {
            let _ = writeln!(text, "other member: {name} ({address})");
        }
        if !self.force {
            print(&text)?;
            return Err(Exit::Usage.because(
                "nothing was changed. If you can start a majority of these nodes again, do that \
                 instead. If not, and none of them is running, --force lets this node decide \
                 alone. Of several survivors, choose the one with the highest last log entry. \
                 Decisions that the other nodes made without it are lost, shards that only they \
                 had start empty, and subscribers receive a gap. Never start one of the other \
                 nodes with its old data directory again: they would form a second cluster with \
                 the same name"
                    .to_owned(),
            ));
        }
        let name = recovery.name.clone();
        recovery.force().map_err(|error| Exit::Io.with(error))?;
        let _ = writeln!(
            text,
            "node {name} now decides alone. Stop all other nodes that still run: the cluster would wait for them. Start it, then start other nodes with empty data directories. Remove the nodes that \
             will not come back with `dunlin nodes remove`"
        );
        Ok(text)
    }
}

pub fn run(options: &Options) -> Result<(), Failure> {
    match &options.command {
        Command::List { at } => print(&at.ask(&Url::of(&routes::INSPECT_NODES), |nodes| {
            print_nodes(&nodes)
        })?),
        Command::Drain { name, wait_s, at } => {
            print(&at.drain(name, Duration::from_secs(*wait_s))?)
        }
        Command::Remove(remove) => remove.run(),
        Command::Check(check) => check.run(),
        Command::Recover(recover) => print(&recover.run()?),
    }
}

impl AdminTarget {
    /// Drains a node, and waits until it owns no shards.
    fn drain(&self, name: &NodeId, timeout: Duration) -> Result<String, Failure> {
        let text = self.change(Url::of(&routes::DRAIN_NODE).with("name", name).as_str())?;
        let runtime = super::runtime()?;
        let until = super::now() + timeout;
        loop {
            let nodes: Nodes = self.parse_answer(&self.read(routes::INSPECT_NODES.path())?)?;
            let left = nodes.nodes.iter().find(|node| node.name == name.as_str());
            let left = left.map_or(0, |node| node.shards);
            let has_time = super::now() < until;
            if left > 0 && has_time {
                runtime.block_on(super::wait(DRAIN_POLL));
                continue;
            }
            if self.json {
                return Ok(format!("{}\n", json(text.trim_end())));
            }
            if left > 0 && !timeout.is_zero() {
                return Err(Exit::Unavailable.because(format!(
                    "node {name} is draining and still owns {left} shards. Is there another node \
                     that can take them? `dunlin nodes list` shows the progress"
                )));
            }
            return Ok(format!(
                "node {name} is draining and owns {left} shards; it takes shards again after a restart\n"
            ));
        }
    }
}
