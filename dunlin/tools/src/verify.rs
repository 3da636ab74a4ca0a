//! `dunlin verify`: checks that a running cluster keeps its guarantees.
//!
//! Publishes through every gateway and subscribes at every gateway with each protocol.
//! The subscribers disconnect at random and resume, often at another gateway. The
//! `ledger` records everything and finds the errors.
//!
//! ```text
//! publishers ──► gateways ──► … ──► gateways ──► followers
//!     │ sent, answered               got, gap, attached │
//!     └───────────────────► ledger ◄────────────────────┘
//! ```

mod followers;
mod ledger;
mod publishers;
mod report;
mod wire;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::{ArgAction, Args};
use dunlin_config::app_argument::AppArgument;
use dunlin_config::exit::{Exit, Failure};
use indicatif::{ProgressBar, ProgressStyle};
use ledger::{Ledger, Nanos};
use proto::app::Secret;
use proto::channel::ChannelName;
use report::{Counts, Report};
use tokio::task::JoinSet;

use crate::cli::AppOption;
use crate::client::Server;
use crate::open_files::check_file_limit;

/// Maximum time until all clients have subscribed at the start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two checks of a condition.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Time between two removals of publications that all clients have received.
const COMPACT_EVERY: Duration = Duration::from_millis(500);
/// Wait for duplicates and late messages after everything has arrived.
const LINGER: Duration = Duration::from_secs(1);
/// Maximum number of publications in the ledger, about 100 bytes each. Publishers pause
/// when it is reached.
const OPEN_MAX: usize = 500_000;

#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Client addresses of the gateways, separated by commas. While one does not answer, its clients
    /// use the others.
    #[arg(
        long = "url",
        env = "DUNLIN_URL",
        value_name = "URL",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:6001"
    )]
    urls: Vec<Server>,
    #[command(flatten)]
    app: AppOption,
    /// How long to publish, such as 500ms, 30s, 5m or 1h.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    duration: Duration,
    /// Publications per second for all channels together; fewer if the server cannot keep up.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Number of channels.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    channels: u16,
    /// Prefix of the channel names.
    #[arg(long, value_name = "TEXT", default_value = "verify")]
    prefix: String,
    /// Use only the channel with this name.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["channels", "prefix"])]
    channel: Option<ChannelName>,
    /// Pusher clients at each gateway; each subscribes to all channels.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(0..=1_000))]
    sockets: u16,
    /// SSE clients at each gateway; each subscribes to all channels, with several streams if needed.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(0..=1_000))]
    streams: u16,
    /// Centrifuge clients at each gateway, with JSON and Protobuf in turn; each subscribes to all
    /// channels.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u16).range(0..=1_000))]
    centrifuge: u16,
    /// For an app from Centrifugo: the secret of its connection and subscription tokens.
    #[arg(long, env = "DUNLIN_CENTRIFUGE_SECRET", hide_env_values = true, value_name = "SECRET", requires = "centrifuge", value_parser = dunlin_config::values::by(|text| Ok::<_, String>(Secret::new(text))))]
    centrifuge_secret: Option<Secret>,
    /// Average time after which a client disconnects and resumes at a random gateway; 0s disables it.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    reconnect_every: Duration,
    /// Maximum wait for missing messages after the last publication.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    settle: Duration,
    /// Bytes of data in each publication; more if its identification needs them.
    #[arg(long, value_name = "BYTES", default_value_t = 128, value_parser = clap::value_parser!(u32).range(0..=400_000))]
    size: u32,
    /// Send an idempotency key with each publication, and repeat the publication if its outcome is
    /// unknown. With `false`, it is not repeated and counts as unknown.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
    idempotent: bool,
    /// Seed for the random times and gateways of reconnects.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
}

/// Reads a number with a unit, or a number of seconds.
fn duration(text: &str) -> Result<Duration, String> {
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let number = number.parse::<u32>().ok();
    let one = match unit {
        "ms" => Some(Duration::from_millis(1)),
        "s" | "" => Some(Duration::from_secs(1)),
        "m" => Some(Duration::from_secs(60)),
        "h" => Some(Duration::from_secs(3_600)),
        _ => None,
    };
    match (number, one) {
        (Some(number), Some(one)) => Ok(one * number),
        _ => Err("expected a number with the unit ms, s, m or h".into()),
    }
}

/// The state of a run, shared by its tasks, which all run on one thread.
struct Run {
    options: Options,
    app: AppArgument,
    /// Identifies the publications of this run.
    id: u64,
    channels: Vec<String>,
    began: Instant,
    ledger: RefCell<Ledger>,
    counts: RefCell<Counts>,
    /// Whether clients no longer disconnect on purpose.
    quiet: Cell<bool>,
    /// Whether publishers no longer begin new publications.
    ended: Cell<bool>,
    /// The second of the run in which a failing publication was last reported.
    noted_second: Cell<u64>,
    /// For each address, whether no attempt to connect has had a result yet.
    untried: RefCell<Vec<bool>>,
    /// An error that ends the run.
    failed: RefCell<Option<anyhow::Error>>,
}

impl Run {
    fn now(&self) -> Nanos {
        self.began.elapsed().as_nanos() as Nanos
    }

    fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.counts.borrow_mut());
    }

    /// Takes the result of an attempt to connect to a gateway, and tells if the first one has failed.
    fn tried(&self, gateway: usize, error: Option<&anyhow::Error>) {
        let is_first = std::mem::take(&mut self.untried.borrow_mut()[gateway]);
        if let Some(error) = error.filter(|_| is_first) {
            let why = crate::terminal::one_line(&format!("{error:#}"));
            let url = &self.options.urls[gateway];
            crate::terminal::note(format!("skipping {url} until it answers: {why}"));
        }
    }

    /// Ends the run, because the server refuses what the test needs.
    fn fail(&self, error: anyhow::Error) {
        self.failed.borrow_mut().get_or_insert(error);
    }

    fn check(&self) -> Result<(), Failure> {
        match self.failed.borrow_mut().take() {
            Some(error) => Err(Exit::Unavailable.with(error)),
            None => Ok(()),
        }
    }
}

pub fn run(options: &Options) -> Result<(), Failure> {
    if options.sockets == 0 && options.streams == 0 && options.centrifuge == 0 {
        return Err(Exit::Usage.because("--sockets, --streams or --centrifuge must be at least 1"));
    }
    let app = options.app.parse()?;
    let mut random = [0; 4];
    proto::random::fill(&mut random).map_err(|error| Exit::Io.with(error))?;
    let id = u32::from_le_bytes(random);
    let channels = channel_names(options, id)?;
    let run = Rc::new(Run {
        options: options.clone(),
        app,
        id: id.into(),
        ledger: RefCell::new(Ledger::new(channels.iter().cloned()).sparse(options.centrifuge > 0)),
        channels,
        began: Instant::now(),
        counts: RefCell::default(),
        quiet: Cell::new(false),
        ended: Cell::new(false),
        noted_second: Cell::new(0),
        untried: RefCell::new(vec![true; options.urls.len()]),
        failed: RefCell::default(),
    });
    let runtime = crate::cli::runtime()?;
    let local = tokio::task::LocalSet::new();
    let report = local.block_on(&runtime, verify(&run))?;
    if options.json {
        println!("{}", crate::terminal::json(report.json()));
    } else {
        print!("{}", report.table());
    }
    report.verdict()
}

fn channel_names(options: &Options, run: u32) -> Result<Vec<String>, Failure> {
    if let Some(name) = &options.channel {
        return Ok(vec![name.to_string()]);
    }
    let name = |number| {
        let name = format!("{}-{run:08x}-{number}", options.prefix);
        match name.parse::<ChannelName>() {
            Ok(_) => Ok(name),
            Err(_) => {
                Err(Exit::Usage.because(format!("--prefix: {name} is not a valid channel name")))
            }
        }
    };
    (0..options.channels).map(name).collect()
}

async fn verify(run: &Rc<Run>) -> Result<Report, Failure> {
    let options = &run.options;
    let mut following = followers::start(run);
    check_file_limit(following.len() + publishers::count(run))
        .map_err(|problem| Exit::Usage.because(problem))?;
    attach(run).await?;
    crate::terminal::note("all clients have subscribed; publishing");

    let bar = progress("publish", options.duration);
    let mut publishing = publishers::start(run);
    let began = Instant::now();
    let mut interrupts = crate::signals::handle(tokio::signal::unix::SignalKind::interrupt())?;
    tokio::select! {
        done = watch(run, &bar, options.duration) => done?,
        _ = interrupts.recv() => {}
    }
    run.ended.set(true);
    run.quiet.set(true);
    let published_for = began.elapsed();
    bar.finish_and_clear();

    let bar = progress("settle", options.settle);
    let settling = Instant::now();
    settle(run, &bar, &mut publishing, settling).await?;
    watch(run, &bar, LINGER).await?;
    // A gateway may have moved a client to another one meanwhile.
    settle(run, &bar, &mut publishing, settling).await?;
    let settled_for = settling.elapsed();
    bar.finish_and_clear();
    following.shutdown().await;

    let ledger = run.ledger.replace(Ledger::new([]));
    let unreachable = ledger
        .unreachable()
        .into_iter()
        .map(str::to_owned)
        .collect();
    let (findings, delays) = ledger.finish();
    Ok(Report {
        gateways: options.urls.len(),
        channels: run.channels.len(),
        published_for,
        settled_for,
        counts: run.counts.take(),
        findings,
        delays,
        unreachable,
    })
}

/// Waits until all clients are connected and have all messages, or `--settle` has passed since
/// `began`.
async fn settle(
    run: &Run,
    bar: &ProgressBar,
    publishing: &mut Tasks,
    began: Instant,
) -> Result<(), Failure> {
    loop {
        watch(run, bar, LOOK_EVERY.min(run.options.settle)).await?;
        while publishing.try_join_next().is_some() {}
        bar.set_position(millis(began.elapsed()));
        let has_waited = began.elapsed() >= run.options.settle;
        // Publishers end by themselves, at the latest when their last attempt times out.
        if publishing.is_empty() && (has_waited || run.ledger.borrow().is_complete()) {
            return Ok(());
        }
    }
}

/// Waits until every client has subscribed to its channels.
async fn attach(run: &Run) -> Result<(), Failure> {
    let began = Instant::now();
    let bar = ProgressBar::new_spinner().with_message("attach");
    while !run.ledger.borrow().all_attached() {
        if began.elapsed() > START_TIMEOUT {
            let why = run.counts.borrow().last_failure.clone();
            let why = why.unwrap_or_else(|| "no response to some subscriptions".into());
            return Err(Exit::Unavailable.because(format!(
                "not all clients could subscribe within {} s: {why}",
                START_TIMEOUT.as_secs()
            )));
        }
        watch(run, &bar, LOOK_EVERY).await?;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Waits for some time, and keeps the ledger small meanwhile.
async fn watch(run: &Run, bar: &ProgressBar, time: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    let mut compacted = began;
    loop {
        run.check()?;
        let left = time.saturating_sub(began.elapsed());
        if left.is_zero() {
            run.ledger.borrow_mut().compact();
            return Ok(());
        }
        tokio::time::sleep(left.min(LOOK_EVERY)).await;
        if compacted.elapsed() >= COMPACT_EVERY {
            run.ledger.borrow_mut().compact();
            compacted = Instant::now();
        }
        if time > LOOK_EVERY {
            bar.set_position(millis(began.elapsed()));
        }
        bar.set_message(status(run));
    }
}

/// The text of the progress bar.
fn status(run: &Run) -> String {
    let ledger = run.ledger.borrow();
    let findings = ledger.findings();
    format!(
        "{} acknowledged, {} open, {} deliveries, {} errors",
        findings.accepted,
        ledger.open(),
        findings.deliveries,
        findings.breaches()
    )
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

fn progress(what: &str, time: Duration) -> ProgressBar {
    let bar = ProgressBar::new(millis(time)).with_prefix(what.to_owned());
    // The template is a valid constant, so the fallback is never used.
    let style = ProgressStyle::with_template("{prefix:8} [{bar:30}] {elapsed} {msg}");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar
}

/// Tasks on the thread of the run.
type Tasks = JoinSet<()>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("7"), Ok(Duration::from_secs(7)));
        assert_eq!(duration("0s"), Ok(Duration::ZERO));
        assert_eq!(duration("5m"), Ok(Duration::from_secs(300)));
        assert_eq!(duration("1h"), Ok(Duration::from_secs(3_600)));
        for text in ["", "s", "1d", "-1s", "1.5s", "99999999999s"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
