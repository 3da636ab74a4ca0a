//! `dunlin trace`: prints what happens to a user, a connection or a channel, one event on each line.

use std::time::Duration;

use admin_core::routes;
use admin_core::text::words::length;
use admin_core::wire::api::console::Trace;
use clap::{ArgGroup, Args};
use dunlin_config::exit::Failure;
use dunlin_config::values;
use proto::id::ConnectionId;
use serde_json::json;

use super::{AdminTarget, AppChoice, text};
use crate::cli::backend::print;
use crate::cli::url::Url;
use crate::cli::{now, runtime, wait};
use crate::terminal::{self, note, one_line};

/// Time between two requests.
const PAUSE: Duration = Duration::from_millis(300);

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("subject").required(true).args(["user", "connection", "channel", "all"]))]
pub struct Options {
    /// Follow this user. Needs content:read.
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    user: Option<String>,
    /// Follow this connection.
    #[arg(long, value_name = "ID", conflicts_with = "app")]
    connection: Option<ConnectionId>,
    /// Follow this channel.
    #[arg(long, value_name = "NAME")]
    channel: Option<String>,
    /// Follow everything. Only `dunlin dev` allows this.
    #[arg(long, conflicts_with = "app")]
    all: bool,
    #[command(flatten)]
    app: AppChoice,
    /// Stop after this time, such as 30s. The server ends each trace after 15 minutes.
    #[arg(long = "for", value_name = "TIME", value_parser = values::within(values::seconds::<u32>, 1..=900))]
    seconds: Option<u32>,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let (route, at) = (options.route()?, &options.at);
    let mut trace: Trace = route.get(at)?;
    let seconds = options.seconds.map(u64::from);
    let until = seconds.map(|seconds| now() + Duration::from_secs(seconds));
    note(format_args!(
        "tracing for {}; Ctrl-C stops earlier",
        length(seconds.unwrap_or(trace.ends_in_s))
    ));
    let mut lasting = Vec::new();
    while report(&trace, &mut lasting, at.json)? && until.is_none_or(|until| now() < until) {
        if trace.ended {
            note("the server has ended the trace");
            break;
        }
        runtime()?.block_on(wait(PAUSE));
        trace = route.with("cursor", &trace.cursor).get(at)?;
    }
    Ok(())
}

impl Options {
    fn route(&self) -> Result<Url<Trace>, Failure> {
        let route = Url::of(&routes::TRACE);
        Ok(match (&self.user, &self.connection, &self.channel) {
            (Some(user), ..) => route.with("app", &self.app.id(&self.at)).with("user", user),
            (_, Some(id), _) => route.with("connection", id),
            (.., Some(name)) => {
                let key = self.app.key(name, &self.at)?;
                route.with("app", &key.app).with("channel", &key.channel)
            }
            _ => route.with("all", &self.all),
        })
    }
}

/// Prints the events, and what is missing. `lasting` has the remarks of the previous response, which
/// are not repeated. Returns whether stdout is still open.
fn report(trace: &Trace, lasting: &mut Vec<String>, is_json: bool) -> Result<bool, Failure> {
    let silent = trace
        .unanswered
        .iter()
        .map(|one| text::lacks(&one.name, &one.why));
    let mut remarks: Vec<_> = trace.notes.iter().cloned().chain(silent).collect();
    let previous = std::mem::replace(lasting, remarks.clone());
    remarks.retain(|remark| !previous.contains(remark));
    if trace.left_out > 0 {
        remarks.push(format!(
            "{} events were left out, because a trace has a limited rate",
            trace.left_out
        ));
    }
    let lines = trace.events.iter().map(|event| match is_json {
        true => terminal::json(json!(event)),
        false => text::event(event),
    });
    // A script that reads only stdout must also learn what is missing.
    let omission = json!({ "kind": "omission", "left_out": trace.left_out, "notes": remarks });
    let omission = (is_json && !remarks.is_empty()).then(|| terminal::json(omission));
    for line in lines.chain(omission) {
        if !print(line)? {
            return Ok(false);
        }
    }
    for remark in remarks {
        note(one_line(&remark));
    }
    Ok(true)
}
