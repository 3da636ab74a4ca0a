//! `dunlin bench publish`: latency, rate and CPU time of publishing, over HTTP or over the
//! bus like a gateway.

use gateway::core::uplink::Action;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use dunlin_config::app_argument::AppArgument;
use dunlin_config::exit::{Exit, Failure};
use gateway::core::drain::Pace;
use gateway::core::uplink::OwnerRequest;
use gateway::{Limits, OutboxLimits, Publisher};
use hdrhistogram::Histogram;
use hyper::StatusCode;
use proto::app::Apps;
use proto::channel::{ChannelKey, ChannelName};
use proto::content::Content;
use proto::id::{AppId, GatewayRef, Incarnation};
use proto::namespace::Namespaces;
use proto::time::UnixTime;
use runtime::BusHandle;
use tokio::sync::watch;
use tokio::task::{JoinSet, LocalSet};

use super::bus::BusOptions;
use super::own_server::{Features, OwnServer};
use super::payload::Payload;
use super::process::{Processes, now_ns};
use crate::cli::AppOption;
use crate::client::{Connection, Server, code, problem};
use crate::open_files::check_file_limit;

mod report;

use report::Report;

/// Maximum time to find a node on the bus.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of channels in one request.
const BATCH_MAX: i64 = 100;

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Number of channels.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    channels: u32,
    /// Number of concurrent requests.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4_096))]
    in_flight: u32,
    /// Channels in each request; only over HTTP.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=BATCH_MAX), conflicts_with = "bus")]
    batch: u32,
    /// Bytes of each publication's data.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(19..=100_000))]
    size: u32,
    /// Seconds of publishing.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Client address of the gateway to measure over HTTP. Without --url and --bus, the benchmark
    /// starts a `dunlin dev`.
    #[arg(long, conflicts_with = "bus")]
    url: Option<Server>,
    #[command(flatten)]
    bus: BusOptions,
    /// Process ids of the servers, separated by commas, if they run on this machine. Needed to
    /// measure the CPU time of each.
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    #[command(flatten)]
    app: AppOption,
}

pub(super) fn run(options: &Options) -> Result<Report, Failure> {
    if options.batch > options.channels {
        return Err(Exit::Usage.because("--batch must not be greater than --channels"));
    }
    check_file_limit(options.in_flight as usize).map_err(|problem| Exit::Usage.because(problem))?;
    let app = options.app.parse()?;
    let bus = options.bus.config()?;
    let unavailable = |error: anyhow::Error| Exit::Unavailable.with(error);
    let measuring = async {
        match bus {
            Some(bus) => {
                // Not the process id, which can be the same in several containers.
                let name = format!("bench-{:x}", now_ns());
                let connected = bus.connect(name.clone()).await?;
                let measured = over_bus(options, &app, &name, &bus, connected).await;
                measured.map_err(unavailable)
            }
            None => over_http(options, &app).await.map_err(unavailable),
        }
    };
    let runtime = crate::cli::runtime()?;
    LocalSet::new().block_on(&runtime, measuring)
}

async fn over_http(options: &Options, app: &AppArgument) -> anyhow::Result<Report> {
    let own_server = match &options.url {
        None => Some(OwnServer::start(app, Features::default())?),
        Some(_) => None,
    };
    let (server, pids) = match (&own_server, &options.url) {
        (Some(own), _) => (&own.address, vec![own.pid()]),
        (None, url) => (url.as_ref().context("a server")?, options.pid.clone()),
    };
    let mut publishers = Vec::new();
    for _ in 0..options.in_flight {
        publishers.push(Transport::Http {
            connection: server.connect().await?,
            app: app.clone(),
        });
    }
    measure(options, "http", &pids, publishers).await
}

async fn over_bus(
    options: &Options,
    app: &AppArgument,
    name: &str,
    bus: &dunlin_config::Bus,
    connected: BusHandle,
) -> anyhow::Result<Report> {
    let (stop, shutdown) = watch::channel(false);
    let joining = join(name, bus, connected, shutdown);
    let publisher = tokio::time::timeout(DISCOVERY_TIMEOUT, joining)
        .await
        .map_err(|_| {
            let (secs, cluster) = (DISCOVERY_TIMEOUT.as_secs(), &bus.cluster);
            anyhow!(
                "found no node of cluster {cluster} on the bus at {} within {secs} s; is the name \
                 of the cluster correct?",
                bus.servers
            )
        })??;
    let publisher = Rc::new(publisher);
    let app: AppId = app.id.parse().context("--app: its id")?;
    let way = || Transport::Bus {
        publisher: Rc::clone(&publisher),
        app: app.clone(),
    };
    let ways = (0..options.in_flight).map(|_| way()).collect();
    let report = measure(options, "bus", &options.pid, ways).await;
    let _ = stop.send(true);
    if let Ok(publisher) = Rc::try_unwrap(publisher) {
        publisher.ended().await?;
    }
    report
}

async fn join(
    name: &str,
    config: &dunlin_config::Bus,
    bus: BusHandle,
    shutdown: watch::Receiver<bool>,
) -> anyhow::Result<Publisher> {
    let apps = Arc::new(Apps::new([]));
    let metrics = gateway::Metrics::register(&prometheus::Registry::new(), bus.name(), &apps)?;
    let config = gateway::Config {
        mastodon: None,
        proxies: Default::default(),
        cluster: config.cluster.clone(),
        gateway: GatewayRef {
            id: name.parse()?,
            incarnation: Incarnation(UnixTime::now().0),
        },
        // It has no clients.
        listen: ([127, 0, 0, 1], 0).into(),
        api_listen: None,
        apps: watch::Sender::new(apps).subscribe(),
        workers: 0,
        activity_timeout: Duration::ZERO,
        http_idle_timeout: Duration::from_secs(620),
        tls: None,
        http2: gateway::Http2::All,
        compression: false,
        limits: Limits::default(),
        outbox: OutboxLimits::default(),
        namespaces: Namespaces::default(),
        drain_delay: Duration::ZERO,
        leaving: Pace::AT_ONCE,
        rebalance: None,
        playground: None,
        mode: gateway::Mode::Gateway,
    };
    let publisher = Publisher::join(config, bus, Arc::new(metrics), shutdown).await?;
    publisher.context("stopped before a node was found")
}

/// A way to publish.
enum Transport {
    Http {
        connection: Connection,
        app: AppArgument,
    },
    Bus {
        publisher: Rc<Publisher>,
        app: AppId,
    },
}

/// The outcome of a request.
enum Outcome {
    /// Acknowledged; over the bus with the number of copies.
    Acked(Option<u8>),
    /// Refused with this error code.
    Refused(&'static str),
}

impl Transport {
    async fn publish(
        &mut self,
        channels: &[ChannelName],
        data: &Arc<str>,
    ) -> anyhow::Result<Outcome> {
        match self {
            Self::Http { connection, app } => {
                let channels: Vec<&str> = channels.iter().map(ChannelName::as_str).collect();
                let body =
                    serde_json::json!({ "name": "b", "channels": channels, "data": &**data });
                let (status, text) = connection.post_event(app, &body, None).await?;
                match code(&text) {
                    _ if status == StatusCode::OK => Ok(Outcome::Acked(None)),
                    Some(code) if status.is_server_error() => Ok(Outcome::Refused(code.as_str())),
                    // The next request would fail as well.
                    _ => bail!("the gateway refused to publish: {}", problem(status, &text)),
                }
            }
            Self::Bus { publisher, app } => {
                let channel = channels.first().context("a channel")?;
                let order = OwnerRequest::unchecked(
                    ChannelKey {
                        app: app.clone(),
                        channel: channel.clone(),
                    },
                    Action::Publish(Content::new("b", Arc::clone(data))),
                    UnixTime::now(),
                );
                match publisher.publish(order).await {
                    Ok(accepted) => Ok(Outcome::Acked(Some(accepted.copies))),
                    Err(code) => {
                        // Some refusals return immediately; let other tasks run.
                        tokio::task::yield_now().await;
                        Ok(Outcome::Refused(code.as_str()))
                    }
                }
            }
        }
    }
}

/// The results of all publishers.
#[derive(Debug)]
struct Tally {
    acks: u64,
    copies: BTreeMap<u8, u64>,
    refused: BTreeMap<&'static str, u64>,
    /// Microseconds.
    latencies: Histogram<u64>,
}

impl Tally {
    fn new() -> anyhow::Result<Self> {
        Ok(Self {
            acks: 0,
            copies: BTreeMap::new(),
            refused: BTreeMap::new(),
            latencies: Histogram::new_with_bounds(1, 60_000_000, 3).context("a histogram")?,
        })
    }

    fn count(&mut self, outcome: &Outcome, publications: u64, took_ns: u64) {
        match outcome {
            Outcome::Acked(copies) => {
                self.acks += publications;
                self.latencies.saturating_record(took_ns / 1_000);
                if let Some(copies) = copies {
                    *self.copies.entry(*copies).or_default() += publications;
                }
            }
            Outcome::Refused(code) => *self.refused.entry(code).or_default() += publications,
        }
    }
}

/// The state that the publishers share.
struct Work {
    channels: Vec<ChannelName>,
    data: Arc<str>,
    batch: usize,
    /// Index of the next channel.
    next: usize,
    /// Number of channels until the end, or `None` to end at `ends_ns`.
    left: Option<usize>,
    ends_ns: u64,
    tally: Tally,
}

impl Work {
    /// The channels of the next request.
    fn take(&mut self) -> Option<Vec<ChannelName>> {
        let count = match &mut self.left {
            Some(left) => {
                let count = self.batch.min(*left);
                *left -= count;
                count
            }
            None if now_ns() < self.ends_ns => self.batch,
            None => 0,
        };
        let start = self.next;
        self.next = (start + count) % self.channels.len();
        let in_turn = self.channels.iter().cycle().skip(start).take(count);
        (count > 0).then(|| in_turn.cloned().collect())
    }
}

async fn measure(
    options: &Options,
    via: &'static str,
    pids: &[u32],
    mut ways: Vec<Transport>,
) -> anyhow::Result<Report> {
    let run = now_ns();
    let channels = (0..options.channels).map(|number| format!("bench-{run}-{number}").parse());
    let work = Rc::new(RefCell::new(Work {
        channels: channels.collect::<Result<_, _>>()?,
        data: Payload::Filler.data(run, options.size as usize).into(),
        batch: options.batch as usize,
        next: 0,
        left: Some(options.channels as usize),
        ends_ns: 0,
        tally: Tally::new()?,
    }));
    // The first publication creates a channel, and is not measured.
    ways = all(&work, ways).await?;
    let before = Processes::of(pids)?;
    let began = now_ns();
    {
        let mut work = work.borrow_mut();
        work.left = None;
        work.ends_ns = began + u64::from(options.seconds) * 1_000_000_000;
        work.tally = Tally::new()?;
    }
    all(&work, ways).await?;
    let elapsed_s = (now_ns() - began) as f64 / 1e9;
    let cpu_s = before.cpu_until_now()?;
    let tally = std::mem::replace(&mut work.borrow_mut().tally, Tally::new()?);
    if tally.acks == 0 {
        bail!("no publication was acknowledged: {:?}", tally.refused);
    }
    Ok(Report {
        via,
        channels: options.channels,
        in_flight: options.in_flight,
        batch: options.batch,
        size: options.size,
        elapsed_s,
        tally,
        cpu_s,
    })
}

/// Publishes until the work is done.
async fn all(work: &Rc<RefCell<Work>>, ways: Vec<Transport>) -> anyhow::Result<Vec<Transport>> {
    let mut publishers = JoinSet::new();
    for mut way in ways {
        let work = Rc::clone(work);
        let data = Arc::clone(&work.borrow().data);
        publishers.spawn_local(async move {
            loop {
                let next = work.borrow_mut().take();
                let Some(channels) = next else {
                    return anyhow::Ok(way);
                };
                let began = now_ns();
                let outcome = way.publish(&channels, &data).await?;
                let took = now_ns() - began;
                let tally = &mut work.borrow_mut().tally;
                tally.count(&outcome, channels.len() as u64, took);
            }
        });
    }
    let mut ways = Vec::new();
    while let Some(ended) = publishers.join_next().await {
        ways.push(ended??);
    }
    Ok(ways)
}
