//! `dunlin bench fanout` and `many`: deliveries to many subscribers, through one gateway or
//! from one gateway to others.

use std::time::Duration;

use clap::Args;
use dunlin_config::exit::{Exit, Failure};

use super::crowd::Followers;
use super::floor::{self, Rounds};
use super::pace::{self, Loop, Pace, Progress};
use super::process::now_ns;
use super::report::Report;
use super::saturation::{Group, Saturation};
use super::setup::{ServerOptions, progress};
use super::spread::Crowds;
use crate::client::Server;
use crate::open_files::check_file_limit;

/// Pause before the memory is measured.
const REST: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Number of subscribers of all channels together.
    #[arg(long, default_value_t = 1_000)]
    subscribers: usize,
    /// Number of channels; each subscriber is in one of them.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    channels: u32,
    /// Publications per second for all channels together.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    #[command(flatten)]
    common: CommonOptions,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ManyOptions {
    /// Number of channels.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    channels: u32,
    /// Subscribers of each channel.
    #[arg(long, default_value_t = 10)]
    followers: usize,
    /// Publications per second for all channels together.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Publish at random times to random channels, instead of evenly and in turns.
    #[arg(long)]
    random: bool,
    /// Keep the rate however slowly the server answers, and count each latency from the planned time.
    #[arg(long, conflicts_with_all = ["in_flight", "broadcast", "batch"])]
    open_loop: bool,
    /// Publish as fast as the server acknowledges, with this many concurrent requests. There is no floor.
    #[arg(long, value_name = "REQUESTS", value_parser = clap::value_parser!(u32).range(1..=4_096), conflicts_with_all = ["rate", "random"])]
    in_flight: Option<u32>,
    /// Make each request a Centrifuge `broadcast` to this many channels. It needs `--in-flight`, `--url` and a Centrifuge `--protocol`.
    #[arg(long, value_name = "CHANNELS", value_parser = clap::value_parser!(u32).range(1..=10_000), requires = "in_flight", conflicts_with_all = ["rate", "random"])]
    broadcast: Option<u32>,
    /// Make each request a parallel Centrifuge `batch` of this many publishes. It needs the same flags as `--broadcast`.
    #[arg(long, value_name = "COMMANDS", value_parser = clap::value_parser!(u32).range(1..=10_000), requires = "in_flight", conflicts_with_all = ["rate", "random", "broadcast"])]
    batch: Option<u32>,
    /// Leave `parallel` out of each batch, so that its commands run one after another.
    #[arg(long, requires = "batch", conflicts_with_all = ["rate", "random", "broadcast"])]
    in_order: bool,
    #[command(flatten)]
    common: CommonOptions,
}

#[derive(Debug, Clone, Args)]
struct CommonOptions {
    /// Bytes of each publication's data.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(19..=400_000))]
    size: u32,
    /// Seconds of publishing.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    #[command(flatten)]
    server: ServerOptions,
    /// Skip the floor, the cost of bare send(2) calls.
    #[arg(long)]
    no_floor: bool,
    /// Client addresses of gateways of one cluster, separated by commas. The subscribers are divided
    /// among them, with one process for each address. Needs --no-floor.
    #[arg(long, value_name = "URLS", value_delimiter = ',', requires_all = ["url", "no_floor"], conflicts_with = "subscribe_url")]
    spread: Vec<Server>,
}

struct Load<'a> {
    bench: &'static str,
    subscribers: usize,
    channels: u32,
    rate: u32,
    is_random: bool,
    kind: Loop,
    /// Replaces the rate.
    saturation: Option<Saturation>,
    common: &'a CommonOptions,
}

pub(super) fn run(options: &Options) -> Result<Report, Failure> {
    if options.subscribers == 0 {
        return Err(Exit::Usage.because("--subscribers must be at least 1"));
    }
    if !options
        .subscribers
        .is_multiple_of(options.channels as usize)
    {
        return Err(Exit::Usage.because("--subscribers must be a multiple of --channels"));
    }
    start(&Load {
        bench: "fanout",
        subscribers: options.subscribers,
        channels: options.channels,
        rate: options.rate,
        is_random: false,
        kind: Loop::Closed,
        saturation: None,
        common: &options.common,
    })
}

pub(super) fn run_many(options: &ManyOptions) -> Result<Report, Failure> {
    if options.followers == 0 {
        return Err(Exit::Usage.because("--followers must be at least 1"));
    }
    if options.broadcast > Some(options.channels) {
        return Err(Exit::Usage.because("--broadcast must be at most --channels"));
    }
    let group = options
        .broadcast
        .map(Group::Broadcast)
        .or(options.batch.map(if options.in_order {
            Group::OrderedBatch
        } else {
            Group::ParallelBatch
        }));
    if group.is_some() {
        options
            .common
            .server
            .require_centrifuge("--broadcast or --batch")?;
    }
    let kind = if options.open_loop {
        Loop::Open
    } else {
        Loop::Closed
    };
    let in_flight = options
        .in_flight
        .map_or(kind.connections(), |requests| requests as usize);
    check_file_limit(in_flight).map_err(|problem| Exit::Usage.because(problem))?;
    start(&Load {
        bench: "many",
        is_random: options.random,
        kind,
        saturation: options
            .in_flight
            .map(|in_flight| Saturation { in_flight, group }),
        subscribers: options.followers * options.channels as usize,
        channels: options.channels,
        rate: options.rate,
        common: &options.common,
    })
}

fn start(load: &Load<'_>) -> Result<Report, Failure> {
    let spread = &load.common.spread;
    if spread
        .iter()
        .any(|gateway| gateway.is_tls != spread[0].is_tls)
    {
        return Err(Exit::Usage.because("--spread needs TLS for all addresses or for none"));
    }
    let per_process = load.subscribers.div_ceil(spread.len().max(1));
    check_file_limit(per_process).map_err(|problem| Exit::Usage.because(problem))?;
    measure(load)
}

fn measure(load: &Load<'_>) -> Result<Report, Failure> {
    let mut setup = load.common.server.setup()?;
    let mut gateways = load.common.spread.clone();
    match gateways.first() {
        Some(first) => setup.subscribe_at.clone_from(first),
        None => gateways.push(setup.subscribe_at.clone()),
    }
    let measuring = || -> anyhow::Result<Report> {
        let common = load.common;
        let run = now_ns().to_string();
        let publications = u64::from(load.rate) * u64::from(common.seconds);

        let bar = progress("connect", 1);
        let (before, files_before) = (setup.usage()?, setup.open_files());
        let followers = Followers {
            run: &run,
            channels: load.channels,
            count: load.subscribers,
            stalled: false,
        };
        let mut crowds = Crowds::start(&setup, &gateways, followers)?;
        std::thread::sleep(REST);
        let (idle, files) = (setup.usage()?, setup.open_files());
        bar.finish_and_clear();

        let bar = progress("publish", publications);
        let pace = Pace {
            run: &run,
            channels: load.channels,
            per_s: load.rate,
            size: common.size,
            most: publications,
            is_random: load.is_random,
        };
        let published = Progress::default();
        let began_ns = now_ns();
        match load.saturation {
            Some(saturation) => {
                pace::block_on(saturation.publish(&setup, pace, common.seconds, &published))?
            }
            None => pace::block_on(pace::publish_in(
                load.kind,
                &setup,
                pace,
                &published,
                |done| bar.set_position(done),
            ))?,
        }
        let each = load.subscribers as u64 / u64::from(load.channels);
        let expected = published.published() * each;
        let received = crowds.wait_for(expected)?;
        let loaded = setup.usage()?;
        bar.finish_and_clear();
        let mut report = Report::of_clients(load.bench, &setup);
        drop(crowds);
        drop(setup);

        let floor = if common.no_floor || load.saturation.is_some() {
            None
        } else {
            let bar = progress("floor", publications);
            let rounds = Rounds {
                sockets: load.subscribers,
                groups: load.channels as usize,
                size: received.wire_bytes_each().unwrap_or_default() as usize,
                rounds: publications,
                interval: Duration::from_secs(1) / load.rate,
            };
            let floor = floor::measure(rounds, |done| bar.set_position(done))?;
            bar.finish_and_clear();
            Some(floor)
        };

        report.count("subscribers", "subscribers", load.subscribers as u64);
        report.count("channels", "channels", load.channels.into());
        let pace = match load.saturation {
            Some(Saturation { in_flight, group }) => {
                let each = group.map_or(1, Group::publications);
                report.value("in_flight", in_flight);
                report.value("publications_per_request", each);
                let kind = match group {
                    None => "requests",
                    Some(Group::Broadcast(_)) => "broadcasts",
                    Some(Group::ParallelBatch(_)) => "parallel batches",
                    Some(Group::OrderedBatch(_)) => "ordered batches",
                };
                format!("{in_flight} {kind} in flight, each with {each}")
            }
            None => {
                report.value("rate", load.rate);
                report.value("random", load.is_random);
                report.value("open_loop", load.kind == Loop::Open);
                let arrivals = if load.is_random { " at random" } else { "" };
                let kind = if load.kind == Loop::Open {
                    " in an open loop"
                } else {
                    ""
                };
                format!("{}/s{arrivals}{kind}", load.rate)
            }
        };
        report.value("size_bytes", common.size);
        report.value("seconds", common.seconds);
        let (size, seconds) = (common.size, common.seconds);
        report.note(
            "publications",
            format!("{pace} of {size} B for {seconds} s"),
        );
        report.count("refused", "  refused", published.refused());
        report.deliveries(&received, expected);
        let elapsed_s = received.last_ns.saturating_sub(began_ns) as f64 / 1e9;
        let per_s = if elapsed_s > 0.0 {
            received.deliveries as f64 / elapsed_s
        } else {
            0.0
        };
        report.per_s("deliveries_per_s", "deliveries/s", per_s);
        report.latencies(&received);
        report.traffic(&received);
        report.cpu(idle, loaded, received.deliveries);
        report.cpu_each(
            "server_cpu_us_per_publication",
            "server CPU per publication",
            idle.zip(loaded),
            published.published(),
        );
        report.floor(floor);
        let grown = before.zip(idle).map(|(before, idle)| {
            (idle.rss_bytes as f64 - before.rss_bytes as f64) / load.subscribers as f64
        });
        let label = "server RSS per idle connection";
        report.bytes("server_rss_bytes_per_connection", label, grown);
        let rss = loaded.map(|loaded| loaded.rss_bytes as f64);
        report.bytes("server_rss_bytes_loaded", "server RSS after the load", rss);
        report.files(files_before, files, load.subscribers);
        report.count("connections_lost", "connections lost", received.lost);
        Ok(report)
    };
    measuring().map_err(|error| Exit::Unavailable.with(error))
}
