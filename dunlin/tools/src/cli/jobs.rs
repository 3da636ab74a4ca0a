//! `dunlin jobs`: webhook deliveries that wait or have failed.

use admin_core::routes;
use admin_core::wire::api::jobs::{JobChange, JobList};
use clap::{Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::{app_argument, values};
use proto::webhook::{Jobs, Response};
use serde_json::{Value, json};

use super::inspect::{AdminTarget, print};
use super::table::Table;
use crate::cli::url::Url;
use crate::terminal::{self, note, printable};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    list: Filter,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the endpoints and the oldest jobs. With an id, also show the body and the last answer.
    List(Filter),
    /// Send jobs again now.
    Retry(Filter),
    /// Delete jobs without sending them.
    Delete(Filter),
}

#[derive(Debug, Args)]
struct Filter {
    /// Only the job with this id.
    id: Option<String>,
    /// Only jobs in this state.
    #[arg(long, value_parser = ["waiting", "retrying", "failed"])]
    state: Option<String>,
    /// Only jobs of the app with this id.
    #[arg(long, value_name = "ID", value_parser = values::by(|text| app_argument::id(text).map(|id| id.to_string())))]
    app: Option<String>,
    /// Only jobs for the endpoint with this name.
    #[arg(long)]
    endpoint: Option<String>,
    /// Only jobs of this channel.
    #[arg(long)]
    channel: Option<String>,
    /// Retry or delete without a filter.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    match &options.command {
        None => options.list.list(),
        Some(Command::List(filter)) => filter.list(),
        Some(Command::Retry(filter)) => filter.change(&routes::RETRY_JOBS, "retry", "retried"),
        Some(Command::Delete(filter)) => filter.change(&routes::DELETE_JOBS, "delete", "deleted"),
    }
}

impl Filter {
    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = [
            ("id", &self.id),
            ("state", &self.state),
            ("app", &self.app),
            ("endpoint", &self.endpoint),
            ("channel", &self.channel),
        ];
        all.into_iter()
            .filter_map(|(key, value)| Some((key, value.as_deref()?.trim())))
    }

    fn list(&self) -> Result<(), Failure> {
        let url = Url::of(&routes::LIST_JOBS);
        let url = self
            .pairs()
            .fold(url, |url, (name, value)| url.with(name, value));
        let text = self.at.read(url.as_str())?;
        let JobList { jobs, silent } = self.at.parse_answer(&text)?;
        for node in silent {
            note(format_args!(
                "node {node} does not answer, so its jobs are missing"
            ));
        }
        print(&if self.at.json {
            format!("{}\n", terminal::json(text))
        } else {
            tables(&jobs, self.id.is_some())
        })
    }

    fn change(
        &self,
        route: &routes::Route<JobChange>,
        verb: &str,
        done: &str,
    ) -> Result<(), Failure> {
        if self.pairs().next().is_none() && !self.all {
            return Err(Exit::Usage.because(format!(
                "name the jobs to {verb}: an id, a filter such as --state failed, or --all"
            )));
        }
        let filter: Value = self.pairs().collect();
        let answer = self.at.submit(route.path(), &json!({ "filter": filter }))?;
        print(&if self.at.json {
            format!("{answer}\n")
        } else {
            format!("jobs {done}: {}\n", answer["found"])
        })?;
        match answer["silent"][0].as_str() {
            Some(node) => Err(Exit::Unavailable.because(format!(
                "node {node} has not answered, so its jobs may be unchanged"
            ))),
            None => Ok(()),
        }
    }
}

fn brief(response: Option<&Response>) -> String {
    response.map(Response::brief).unwrap_or_default()
}

fn tables(
    Jobs {
        found,
        jobs,
        endpoints,
    }: &Jobs,
    in_detail: bool,
) -> String {
    let mut first = Table::new(&[
        "app",
        "endpoint",
        "state",
        "waiting",
        "failed",
        "last answer",
    ]);
    for endpoint in endpoints {
        let state = match (endpoint.unreachable, &endpoint.response) {
            (true, _) => "unreachable",
            (_, Some(_)) => "failing",
            _ => "well",
        };
        first.row([
            &endpoint.app,
            &endpoint.name,
            &state,
            &endpoint.waiting,
            &endpoint.failed,
            &brief(endpoint.response.as_ref()),
        ]);
    }
    let Some(oldest) = jobs.first() else {
        return format!("{first}\nno jobs found\n");
    };
    let mut second = Table::new(&[
        "job",
        "state",
        "endpoint",
        "event",
        "channel",
        "age",
        "attempts",
        "next in",
        "last answer",
    ]);
    let seconds = |ms: u64| format!("{} s", ms / 1_000);
    for job in jobs {
        let (state, next) = (
            format!("{:?}", job.state).to_lowercase(),
            job.next_attempt_ms.map(seconds).unwrap_or_default(),
        );
        second.row([
            &job.id,
            &state,
            &job.endpoint,
            &job.event.as_str(),
            &job.channel,
            &seconds(job.age_ms),
            &job.attempts,
            &next,
            &brief(job.response.as_ref()),
        ]);
    }
    if !in_detail {
        return format!("{first}\n{second}\n{} of {found} shown\n", jobs.len());
    }
    let body = oldest
        .body
        .as_deref()
        .unwrap_or("needs a token with the scope content:read");
    let answer = oldest
        .response
        .as_ref()
        .map_or("", |response| &response.text);
    printable(&format!("{second}\nbody    {body}\nanswer  {answer}\n"))
}
