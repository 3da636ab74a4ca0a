//! `dunlin bench room`: a live event in one channel with presence. Viewers arrive and stay, visitors
//! come and go, and the backend publishes numbered messages. Servers may fail meanwhile.

pub(super) mod audience;
mod viewer;

use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use self::audience::Plan;
use self::viewer::{Totals, message};
use super::crowd::channel;
use super::dialect::Publisher;
use super::pace;
use super::process::{Helper, now_ns};
use super::report::Report;
use super::setup::{ServerOptions, Setup};
use crate::client::{RequestError, Server, problem};
use crate::open_files::check_file_limit;
use crate::terminal::one_line;

/// The viewers of one process, which must be allowed to open a file for each.
const VIEWERS_PER_PROCESS: u32 = 10_000;
/// Longest wait for an accepted message, and at the end for all viewers and for the right count.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Clients that stay until the end. Each asks once for the count and the last 20 messages.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    viewers: u32,
    /// Seconds in which the viewers arrive.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    arrival: u32,
    /// Seconds of the event after that.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Further clients in a second. Each asks the same, and leaves after 5 s.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(..=1_000))]
    visits: u32,
    /// Milliseconds between two messages of the backend.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(10..=60_000))]
    message_every: u32,
    /// Viewers that publish a sign of typing every 10 s.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(..=10_000))]
    typists: u32,
    /// The room; by default a new `presence-` channel. Its namespace needs presence and recovery, and
    /// must let subscribers publish, and ask for presence and history.
    #[arg(long)]
    channel: Option<String>,
    /// Client addresses of gateways of one cluster, separated by commas. Each connection chooses one at
    /// random. The gateway of --url must stay.
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        requires = "url",
        conflicts_with = "subscribe_url"
    )]
    spread: Vec<Server>,
    #[command(flatten)]
    server: ServerOptions,
}

pub(super) fn run(options: &Options) -> Result<Report, Failure> {
    options.server.require_centrifuge("room")?;
    let files = options.viewers.min(VIEWERS_PER_PROCESS) + options.visits * audience::VISIT_S;
    check_file_limit(files as usize).map_err(|problem| Exit::Usage.because(problem))?;
    let setup = options.server.setup()?;
    let Some(secret) = &setup.script.centrifuge_secret else {
        return Err(
            Exit::Usage.because("room needs --centrifuge-secret, because members are users")
        );
    };
    pace::block_on(measure(options, &setup, secret)).map_err(|error| Exit::Unavailable.with(error))
}

async fn measure(options: &Options, setup: &Setup, secret: &str) -> anyhow::Result<Report> {
    let new = || format!("presence-{}", channel(&now_ns().to_string(), 0));
    let channel = options.channel.clone().unwrap_or_else(new);
    let mut backend = Backend {
        setup,
        channel: &channel,
        publisher: Publisher::connect(setup).await?,
        messages: 0,
    };
    backend.publish().await?;
    let before = setup.usage()?;
    let mut audiences = start(options, setup, secret, &channel)?;
    let (began, every) = (Instant::now(), options.message_every);
    for turn in 1..=((options.arrival + options.seconds) * 1_000).div_ceil(every) {
        sleep_until(began + Duration::from_millis(every.into()) * turn).await;
        backend.publish().await?;
        let totals = totals(&mut audiences)?;
        if let (0, Some(problem)) = (totals.subscriptions, totals.problem) {
            bail!("no viewer could subscribe: {problem}");
        }
    }
    let usage = before.zip(setup.usage()?);

    let (viewers, last) = (u64::from(options.viewers), backend.messages);
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let (totals, counted) = loop {
        let (totals, counted) = (totals(&mut audiences)?, backend.count().await);
        let is_right = totals.having(last) == viewers && counted.as_ref().ok() == Some(&viewers);
        if is_right || Instant::now() >= deadline {
            break (totals, counted?);
        }
        sleep(RETRY_AFTER).await;
    };

    let mut report = Report::of_clients("room", setup);
    report.count("viewers", "viewers", viewers);
    report.count("visits", "visits", totals.visits);
    report.count("messages", "messages", last);
    report.count("reconnects", "reconnects", totals.reconnects);
    let absence_s = Some(totals.longest_absence.as_secs_f64());
    report.figure("longest_absence_s", "  longest absence", absence_s, "s");
    report.count("gaps", "  not recovered", totals.gaps);
    report.count("skipped", "messages skipped", totals.skipped);
    report.count("retried", "repeated attempts", totals.retried);
    report.count("refused", "refused for good", totals.refused);
    report.count("failed_commands", "failed commands", totals.failed_commands);
    let behind = viewers - totals.having(last);
    report.count("behind", "viewers without the last message", behind);
    report.count("counted", "members counted at the end", counted);
    let cpu = usage.map(|(before, after)| after.cpu_since(&before));
    report.figure("server_cpu_s", "server CPU", cpu, "s");
    if let Some(problem) = totals.problem {
        report.note("first error", problem);
    }
    Ok(report)
}

/// Starts the processes, among which all clients are divided.
fn start(
    options: &Options,
    setup: &Setup,
    secret: &str,
    channel: &str,
) -> anyhow::Result<Vec<Helper>> {
    let gateways = match options.spread.as_slice() {
        [] => std::slice::from_ref(&setup.subscribe_at),
        spread => spread,
    };
    let processes = options.viewers.div_ceil(VIEWERS_PER_PROCESS);
    let start = |process: u32| {
        let share = |all: u32| all * process / processes..all * (process + 1) / processes;
        let plan = Plan {
            gateways: Vec::from_iter(gateways.iter().map(Server::to_string)),
            compression: setup.compression,
            secret: secret.into(),
            channel: channel.into(),
            viewers: share(options.viewers),
            typists: share(options.typists).len(),
            visits_per_s: share(options.visits).len() as u32,
            arrival_s: options.arrival,
            seconds: options.seconds,
        };
        let arguments = ["bench", "audience", "--protocol", &setup.dialect.name()];
        // In the environment, because every user of the machine can read arguments.
        let plan = ("DUNLIN_BENCH_PLAN", serde_json::to_string(&plan)?);
        Helper::start(&arguments.map(str::to_owned), [plan])
    };
    (0..processes).map(start).collect()
}

fn totals(audiences: &mut [Helper]) -> anyhow::Result<Totals> {
    audiences.iter_mut().try_for_each(|it| it.ask("report"))?;
    audiences.iter_mut().try_fold(Totals::default(), |sum, it| {
        Ok(sum.plus(serde_json::from_str(&it.line()?)?))
    })
}

struct Backend<'a> {
    setup: &'a Setup,
    channel: &'a str,
    publisher: Publisher,
    /// The number of the last accepted message.
    messages: u64,
}

impl Backend<'_> {
    /// Repeats the next message until it is accepted, so viewers may get it twice.
    async fn publish(&mut self) -> anyhow::Result<()> {
        let (data, deadline) = (message(self.messages + 1), Instant::now() + SETTLE_TIMEOUT);
        loop {
            let publishing = self.publisher.publish(self.setup, self.channel, &data);
            let why = match publishing.await {
                Ok((StatusCode::OK, _)) => break,
                Ok((status, body)) if status.is_server_error() => problem(status, &body),
                Ok((status, body)) => bail!(
                    "the server refused a publication: {}",
                    problem(status, &body)
                ),
                Err(error) if error.is::<RequestError>() => {
                    self.publisher = Publisher::connect(self.setup).await?;
                    error.to_string()
                }
                Err(error) => return Err(error),
            };
            if Instant::now() >= deadline {
                bail!("the server accepts no publication: {why}");
            }
            sleep(RETRY_AFTER).await;
        }
        self.messages += 1;
        Ok(())
    }

    async fn count(&self) -> anyhow::Result<u64> {
        let (path, key) = ("/api/presence_stats", &self.setup.app.secret);
        let request = json!({ "channel": self.channel }).to_string();
        let mut connection = self.setup.server.connect().await?;
        let (_, body) = connection.post_with_api_key(path, key, request).await?;
        let answer: Value = serde_json::from_str(&body).unwrap_or_default();
        let result = answer["result"].as_object();
        let result =
            result.with_context(|| format!("the server gave no count: {}", one_line(&body)))?;
        Ok(result
            .get("num_clients")
            .and_then(Value::as_u64)
            .unwrap_or(0))
    }
}
