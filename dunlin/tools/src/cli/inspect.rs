//! `dunlin inspect`: requests the state of a server or its cluster from an admin
//! address. Prints tables for people, or the JSON of the response with `--json`.

use std::io::{ErrorKind, Write};

use admin_core::routes;
use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use dunlin_config::environment;
use dunlin_config::exit::{Exit, Failure};
use hyper::StatusCode;
use proto::error::ErrorCode;
use serde::de::DeserializeOwned;

use super::console::{self, ChannelChoice};
use crate::cli::url::Url;
use crate::client::{Connection, Server, code, problem};
use crate::terminal::json;
pub(super) use printing::{labelled, print_nodes, yes_or_no};
use printing::{print_channel, print_events, print_gateways, print_shard, print_shards};

mod busiest;
mod printing;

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
                "{error:#}; is a server running there? Set its admin address with --admin or \
                 DUNLIN_ADMIN_URL"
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

#[cfg(test)]
mod tests;
