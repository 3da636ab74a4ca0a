//! The process of a crowd: many subscribers in one thread. It prints the figures of opening
//! them when all have subscribed, and then answers each line on stdin with one line.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, ready};
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use futures_util::{StreamExt, TryFutureExt, stream};
use gateway::protocol::centrifuge::messages::StreamPosition;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader, ReadBuf};
use tokio::task::JoinSet;

use super::dialect::{Dialect, Redirect};
use super::frames::{Inflater, Message};
use super::handshake::{Client, Handshake, Script};
use super::payload::Checker;
use super::process::now_ns;
use super::subscription::{Opener, Subscription};
use crate::cli::{ServerArguments, Target};
use crate::client::is_permanent;
use crate::open_files::check_file_limit;
use crate::wire::centrifuge::Encoding;

/// Number of connections that are opened concurrently.
const OPENING: usize = 128;
const READ_BYTES: usize = 64 * 1_024;
/// Maximum attempts for each connection.
const ATTEMPTS: u32 = 5;
/// Maximum attempts if a gateway sends the client on. It admits at least every second one.
const ATTEMPTS_IF_SENT_ON: u32 = 30;
/// Pause after the first failed attempt, multiplied by the number of attempts.
const RETRY_AFTER: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[arg(long)]
    run: String,
    #[arg(long)]
    channels: u32,
    #[arg(long)]
    count: usize,
    #[arg(long, default_value_t = 0)]
    first: usize,
    #[arg(long)]
    stalled: bool,
    #[arg(long)]
    compression: bool,
    #[arg(long, default_value = "pusher")]
    protocol: Dialect,
    #[arg(long, env = "DUNLIN_BENCH_SCRIPT", default_value = "{}", value_parser = dunlin_config::values::by(|json| serde_json::from_str::<Script>(json)))]
    script: Script,
    #[command(flatten)]
    server: ServerArguments,
}

/// Stalled subscribers connect from the network `127.0.2.0/24`, all others from
/// `127.0.1.0/24`.
pub(super) const STALLED_NETWORK: u8 = 2;
const NETWORK: u8 = 1;
/// Connections from one address, which has about 28,000 ports.
const PER_ADDRESS: usize = 1_000;

/// The deliveries to all subscribers together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct DeliveryTotals {
    pub(super) deliveries: u64,
    /// Deliveries in compressed messages.
    pub(super) compressed: u64,
    /// Bytes that TCP has carried since all clients subscribed.
    pub(super) wire_bytes: u64,
    /// What was wrong with the first invalid message.
    pub(super) problem: Option<String>,
    /// Lost connections.
    pub(super) lost: u64,
    /// Time of the last delivery, on the monotonic clock.
    pub(super) last_ns: u64,
    pub(super) p50_us: u64,
    pub(super) p90_us: u64,
    pub(super) p99_us: u64,
    pub(super) p999_us: u64,
    pub(super) max_us: u64,
}

impl DeliveryTotals {
    /// `None` without deliveries.
    pub(super) fn wire_bytes_each(&self) -> Option<f64> {
        (self.deliveries > 0).then(|| self.wire_bytes as f64 / self.deliveries as f64)
    }

    pub(super) fn with_percentiles(self, latencies: &Histogram<u64>) -> Self {
        let at = |quantile| latencies.value_at_quantile(quantile);
        Self {
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: latencies.max(),
            ..self
        }
    }
}

/// An empty histogram of microseconds, up to a minute.
pub(super) fn latency_histogram() -> anyhow::Result<Histogram<u64>> {
    Histogram::new_with_bounds(1, 60_000_000, 3).context("could not create a histogram")
}

/// Figures of opening all connections.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct OpeningTotals {
    /// Time until the last client had subscribed.
    pub(super) seconds: f64,
    /// Number of repeated attempts.
    pub(super) retried: u64,
}

/// What the readers of all connections share.
struct Shared {
    tally: RefCell<Tally>,
    buffer: RefCell<Vec<u8>>,
    inflater: RefCell<Inflater>,
    wire_bytes: Arc<AtomicU64>,
    /// The position from which each client recovers.
    positions: RefCell<Vec<Option<StreamPosition>>>,
}

struct Tally {
    dialect: Dialect,
    received: DeliveryTotals,
    /// Microseconds.
    latencies: Histogram<u64>,
    /// The times of publishing whose deliveries count for the latencies.
    timed_ns: Range<u64>,
    checker: Checker,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    check_file_limit(options.count).map_err(|problem| Exit::Usage.because(problem))?;
    let target = options.server.target()?;
    let runtime = crate::cli::runtime()?;
    let local = tokio::task::LocalSet::new();
    local
        .block_on(&runtime, serve(options, &target))
        .map_err(|error| Exit::Unavailable.with(error))
}

async fn serve(options: &Options, target: &Target) -> anyhow::Result<()> {
    let latencies = latency_histogram()?;
    let shared = Rc::new(Shared {
        tally: RefCell::new(Tally {
            dialect: options.protocol,
            received: DeliveryTotals::default(),
            latencies,
            timed_ns: 0..u64::MAX,
            checker: Checker::default(),
        }),
        buffer: RefCell::new(vec![0; READ_BYTES]),
        inflater: RefCell::default(),
        wire_bytes: Arc::default(),
        positions: RefCell::new(vec![None; options.count]),
    });
    let tally = &shared.tally;
    let mut readers = JoinSet::new();
    let opened = open_all(options, target, &shared, &mut readers).await?;
    println!("{}", serde_json::to_string(&opened)?);
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await.context("could not read stdin")? {
        let answer = match line.as_str() {
            "count" => tally.borrow().received.deliveries.to_string(),
            "latencies" => serde_json::to_string(&tally.borrow().latency_counts())?,
            "reset" => {
                tally.borrow_mut().reset();
                shared.wire_bytes.store(0, Ordering::Relaxed);
                "done".to_owned()
            }
            "pause" => {
                tally.borrow_mut().timed_ns.end = now_ns();
                "done".to_owned()
            }
            "resume" => {
                tally.borrow_mut().timed_ns = now_ns()..u64::MAX;
                "done".to_owned()
            }
            "drop" => {
                readers.shutdown().await;
                "done".to_owned()
            }
            "open" => {
                let opened = open_all(options, target, &shared, &mut readers).await?;
                serde_json::to_string(&opened)?
            }
            _ => {
                let wire_bytes = shared.wire_bytes.load(Ordering::Relaxed);
                serde_json::to_string(&tally.borrow().report(wire_bytes))?
            }
        };
        println!("{answer}");
    }
    Ok(())
}

/// Opens all connections, and starts to read them.
async fn open_all(
    options: &Options,
    target: &Target,
    shared: &Rc<Shared>,
    readers: &mut JoinSet<()>,
) -> anyhow::Result<OpeningTotals> {
    let began = now_ns();
    let opener = Opener {
        server: &target.url,
        address: target.url.address().await?,
        dialect: options.protocol,
        offers_compression: options.compression,
        is_stalled: options.stalled,
        inflater: &shared.inflater,
        wire_bytes: &shared.wire_bytes,
    };
    let retried = Cell::new(0);
    let mut opening = stream::iter(0..options.count)
        .map(|number| {
            let client = Client {
                dialect: options.protocol,
                script: &options.script,
                app: &target.app,
                run: &options.run,
                channels: options.channels,
                number: options.first + number,
            };
            let handshake = Handshake::new(client, shared.positions.borrow_mut()[number].take());
            open_at_last(&opener, source(&opener, client.number), handshake, &retried)
                .map_ok(move |subscription| (number, subscription))
        })
        .buffer_unordered(OPENING);
    while let Some(subscription) = opening.next().await {
        let (number, mut subscription) = subscription?;
        shared.positions.borrow_mut()[number] = subscription.position.take();
        if options.stalled {
            readers.spawn_local(async move {
                // Keep the connection without reading.
                let _subscription = subscription;
                std::future::pending().await
            });
        } else {
            readers.spawn_local(receive(subscription, Rc::clone(shared)));
        }
    }
    shared.wire_bytes.store(0, Ordering::Relaxed);
    Ok(OpeningTotals {
        seconds: (now_ns() - began) as f64 / 1e9,
        retried: retried.get(),
    })
}

/// Distributes connections over loopback addresses, so that there are enough ports.
pub(super) fn source(opener: &Opener<'_>, number: usize) -> Option<SocketAddr> {
    let network = if opener.is_stalled {
        STALLED_NETWORK
    } else {
        NETWORK
    };
    let last = 1 + (number / PER_ADDRESS % 250) as u8;
    let address = SocketAddr::from((Ipv4Addr::new(127, 0, network, last), 0));
    let is_local = opener.address.is_ipv4() && opener.address.ip().is_loopback();
    (is_local && runtime::system::HAS_LOOPBACK_NETWORK).then_some(address)
}

/// Opens a connection with several attempts, because a busy server may refuse it.
async fn open_at_last(
    opener: &Opener<'_>,
    source: Option<SocketAddr>,
    handshake: Handshake<'_>,
    retried: &Cell<u64>,
) -> anyhow::Result<Subscription> {
    let (mut failed, mut sent_on) = (0, 0);
    loop {
        let error = match opener.open(source, handshake.clone()).await {
            Ok(subscription) => return Ok(subscription),
            Err(error) => error,
        };
        if error.is::<Redirect>() {
            sent_on += 1;
        } else {
            failed += 1;
        }
        if is_permanent(&error) || failed == ATTEMPTS || sent_on == ATTEMPTS_IF_SENT_ON {
            return Err(error);
        }
        retried.set(retried.get() + 1);
        tokio::time::sleep(RETRY_AFTER * failed).await;
    }
}

async fn receive(
    Subscription {
        mut stream,
        mut frames,
        ..
    }: Subscription,
    shared: Rc<Shared>,
) {
    let reading = poll_fn(|context| {
        let (mut buffer, mut tally) = (shared.buffer.borrow_mut(), shared.tally.borrow_mut());
        loop {
            let mut buffer = ReadBuf::new(&mut buffer);
            let read = ready!(Pin::new(&mut stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(anyhow::Ok(()));
            }
            let (now, mut inflater) = (now_ns(), shared.inflater.borrow_mut());
            frames.feed(buffer.filled(), &mut inflater, |message| {
                tally.count(now, message)
            })?;
        }
    });
    let ended = reading.await;
    let received = &mut shared.tally.borrow_mut().received;
    received.lost += 1;
    if let Err(problem) = ended {
        received
            .problem
            .get_or_insert_with(|| format!("{problem:#}"));
    }
}

impl Tally {
    fn count(&mut self, now_ns: u64, message: Message<'_>) -> anyhow::Result<()> {
        // Centrifugo puts several publications into one message.
        match self.dialect.centrifuge() {
            None => {
                let published_ns = self.checker.published_ns(message.bytes)?;
                self.record(now_ns, published_ns, message);
            }
            Some(Encoding::Json) => {
                for line in message.bytes.split(|byte| *byte == b'\n') {
                    let published_ns = self.checker.published_ns(line)?;
                    self.record(now_ns, published_ns, message);
                }
            }
            Some(Encoding::Protobuf) => {
                for reply in Encoding::Protobuf.read(message.bytes) {
                    if let Some(publication) = reply?.push.and_then(|push| push.r#pub) {
                        let published_ns = self.checker.published_ns_of_data(&publication.data)?;
                        self.record(now_ns, published_ns, message);
                    }
                }
            }
        }
        Ok(())
    }

    /// Counts a delivery, if it has a time of publishing.
    fn record(&mut self, now_ns: u64, published_ns: Option<u64>, message: Message<'_>) {
        let Some(published_ns) = published_ns else {
            return;
        };
        self.received.deliveries += 1;
        self.received.compressed += u64::from(message.was_compressed);
        self.received.last_ns = now_ns;
        if self.timed_ns.contains(&published_ns) {
            let latency_us = now_ns.saturating_sub(published_ns) / 1_000;
            self.latencies.saturating_record(latency_us);
        }
    }

    fn reset(&mut self) {
        self.received.deliveries = 0;
        self.received.compressed = 0;
        self.latencies.reset();
    }

    fn report(&self, wire_bytes: u64) -> DeliveryTotals {
        DeliveryTotals {
            wire_bytes,
            ..self.received.clone().with_percentiles(&self.latencies)
        }
    }

    fn latency_counts(&self) -> Vec<(u64, u64)> {
        let steps = self.latencies.iter_recorded();
        steps
            .map(|step| (step.value_iterated_to(), step.count_at_value()))
            .collect()
    }
}
