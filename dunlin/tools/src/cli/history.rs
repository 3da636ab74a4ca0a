//! `dunlin history`: prints or clears the history of a channel.

use std::io::IsTerminal;

use clap::{ArgGroup, Args};
use dunlin_config::exit::Failure;
use dunlin_config::values;
use gateway::protocol::pusher::auth::ALL_NAMES;
use hyper::Method;
use proto::channel::ChannelName;
use proto::message::PAGE_MESSAGES_MAX;
use proto::position::Position;
use serde_json::Value;

use super::ServerArguments;
use super::backend::{Backend, print};
use crate::client::in_path;
use crate::terminal::{json, note, printable};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("part").args(["last", "after", "all", "clear"]))]
pub struct Options {
    /// Name of the channel.
    #[arg(value_parser = super::channel_name)]
    channel: ChannelName,
    /// Print this number of the newest messages [default: 100].
    #[arg(long, value_name = "N", value_parser = values::within(values::count::<u32>, 1..=u32::MAX))]
    last: Option<u32>,
    /// Print the messages after this position.
    #[arg(long, value_name = "POSITION")]
    after: Option<Position>,
    /// Print all messages that are kept.
    #[arg(long)]
    all: bool,
    /// Clear the history, and print the position of the channel.
    #[arg(long)]
    clear: bool,
    /// Print each message as a JSON object with position, event, data and time.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: ServerArguments,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let target = options.server.target()?;
    super::runtime()?.block_on(async {
        let mut backend = Backend::connect(target).await?;
        match options.after {
            Some(position) => options.forwards(&mut backend, position.to_string()).await,
            None if options.all => options.forwards(&mut backend, "start".into()).await,
            None if options.clear => options.clear(&mut backend).await,
            None => options.backwards(&mut backend).await,
        }
    })
}

impl Options {
    async fn clear(&self, backend: &mut Backend) -> Result<(), Failure> {
        let answer = backend
            .ask(Method::POST, &self.path("clear_history"), &[ALL_NAMES])
            .await?;
        let position = answer["position"].as_str().unwrap_or_default();
        print(if self.json {
            json(&answer)
        } else {
            printable(position)
        })
        .map(drop)
    }

    /// Ends at the first page that reaches the head, so also in a busy channel.
    async fn forwards(&self, backend: &mut Backend, mut after: String) -> Result<(), Failure> {
        loop {
            let page = self
                .page(backend, Some(("after", &after)), usize::MAX)
                .await?;
            if let Some(reason) = page["gap"]["reason"].as_str() {
                note(format_args!("messages after {after} are missing: {reason}"));
            }
            match (self.print(&page)?, page["next"].as_str()) {
                (true, Some(next)) => after = next.to_owned(),
                _ => return Ok(()),
            }
        }
    }

    async fn backwards(&self, backend: &mut Backend) -> Result<(), Failure> {
        let mut wanted = self.last.unwrap_or(100) as usize;
        let mut pages: Vec<Value> = Vec::new();
        while wanted > 0 {
            let before = match pages.last().map(|page| page["next"].as_str()) {
                Some(None) => break,
                next => next.flatten().map(|next| ("before", next)),
            };
            let page = self.page(backend, before, wanted).await?;
            wanted = wanted.saturating_sub(messages(&page).len());
            if let Some(reason) = page["gap"]["reason"].as_str().filter(|_| wanted > 0) {
                note(format_args!("earlier messages are missing: {reason}"));
            }
            pages.push(page);
        }
        for page in pages.iter().rev() {
            if !self.print(page)? {
                break;
            }
        }
        Ok(())
    }

    async fn page(
        &self,
        backend: &mut Backend,
        from: Option<(&str, &str)>,
        wanted: usize,
    ) -> Result<Value, Failure> {
        let limit = wanted.min(PAGE_MESSAGES_MAX.into()).to_string();
        let parameters = Vec::from_iter(from.into_iter().chain([("limit", &*limit), ALL_NAMES]));
        backend
            .ask(Method::GET, &self.path("history"), &parameters)
            .await
    }

    fn path(&self, action: &str) -> String {
        format!("channels/{}/{action}", in_path(self.channel.as_str()))
    }

    /// `false`: the reader has closed the pipe.
    fn print(&self, page: &Value) -> Result<bool, Failure> {
        let is_terminal = std::io::stdout().is_terminal();
        for message in messages(page) {
            let data = message["data"].as_str().unwrap_or_default();
            let is_read = match (self.json, is_terminal) {
                (true, _) => print(json(message))?,
                (false, true) => print(printable(data))?,
                (false, false) => print(data)?,
            };
            if !is_read {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn messages(page: &Value) -> &[Value] {
    page["publications"].as_array().map_or(&[], Vec::as_slice)
}
