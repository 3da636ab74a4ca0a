//! The process of a crowd: many subscribers in one thread. It prints the figures of opening
//! them when all have subscribed, and then answers each line on stdin with one line.

use std::cell::{Cell, RefCell};
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use futures_util::{SinkExt, StreamExt, stream};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

use super::dialect::{Dialect, Redirect};
use super::frames::{Frames, channel, published_ns};
use super::process::{check_file_limit, now_ns};
use crate::cli::{ServerArguments, Target};
use crate::client::CONNECT_TIMEOUT;

/// Number of connections that are opened concurrently.
const OPENING: usize = 128;
/// Maximum time for one client to subscribe.
const PATIENCE: Duration = Duration::from_secs(20);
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
    #[arg(long)]
    stalled: bool,
    #[arg(long, default_value = "pusher")]
    protocol: Dialect,
    #[command(flatten)]
    server: ServerArguments,
}

/// Stalled subscribers connect from the network `127.0.2.0/24`, all others from
/// `127.0.1.0/24`.
pub(super) const STALLED_NETWORK: u8 = 2;
const NETWORK: u8 = 1;
/// Connections from one address, which has about 28,000 ports.
const PER_ADDRESS: usize = 1_000;
/// Receive buffer of a stalled subscriber, in bytes.
const STALLED_RECEIVE_BUFFER: u32 = 4_096;

/// The deliveries to all subscribers together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct DeliveryTotals {
    pub(super) deliveries: u64,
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

/// Figures of opening all connections.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct OpeningTotals {
    /// Time until the last client had subscribed.
    pub(super) seconds: f64,
    /// Number of repeated attempts.
    pub(super) retried: u64,
}

struct Tally {
    received: DeliveryTotals,
    /// Microseconds.
    latencies: Histogram<u64>,
    buffer: Vec<u8>,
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
    let latencies =
        Histogram::new_with_bounds(1, 60_000_000, 3).context("could not create a histogram")?;
    let tally = Rc::new(RefCell::new(Tally {
        received: DeliveryTotals::default(),
        latencies,
        buffer: vec![0; READ_BYTES],
    }));
    let mut readers = JoinSet::new();
    let opened = open_all(options, target, &tally, &mut readers).await?;
    println!("{}", serde_json::to_string(&opened)?);
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await.context("could not read stdin")? {
        let answer = match line.as_str() {
            "count" => tally.borrow().received.deliveries.to_string(),
            "reset" => {
                tally.borrow_mut().reset();
                "done".to_owned()
            }
            "drop" => {
                readers.shutdown().await;
                "done".to_owned()
            }
            "open" => {
                let opened = open_all(options, target, &tally, &mut readers).await?;
                serde_json::to_string(&opened)?
            }
            _ => serde_json::to_string(&tally.borrow().report())?,
        };
        println!("{answer}");
    }
    Ok(())
}

/// Opens all connections, and starts to read them.
async fn open_all(
    options: &Options,
    target: &Target,
    tally: &Rc<RefCell<Tally>>,
    readers: &mut JoinSet<()>,
) -> anyhow::Result<OpeningTotals> {
    let began = now_ns();
    let address = target.url.address().await?;
    let retried = Cell::new(0);
    let mut opening = stream::iter(0..options.count)
        .map(|number| {
            let channel = channel(&options.run, number as u32 % options.channels);
            open_at_last(
                options.protocol,
                options.protocol.opening(&target.app.key, &channel, number),
                target,
                address,
                source(options, address, number),
                &retried,
            )
        })
        .buffer_unordered(OPENING);
    while let Some(stream) = opening.next().await {
        let stream = stream?;
        let tally = Rc::clone(tally);
        if options.stalled {
            readers.spawn_local(async move {
                // Keep the connection without reading.
                let _stream = stream;
                std::future::pending().await
            });
        } else {
            readers.spawn_local(receive(stream, tally));
        }
    }
    Ok(OpeningTotals {
        seconds: (now_ns() - began) as f64 / 1e9,
        retried: retried.get(),
    })
}

/// The local side of a connection.
#[derive(Debug, Clone, Copy)]
struct Source {
    /// `None` lets the kernel choose.
    address: Option<SocketAddr>,
    stalled: bool,
}

/// Distributes connections over loopback addresses, so that there are enough ports.
fn source(options: &Options, server: SocketAddr, number: usize) -> Source {
    let network = if options.stalled {
        STALLED_NETWORK
    } else {
        NETWORK
    };
    let last = 1 + (number / PER_ADDRESS % 250) as u8;
    let address = SocketAddr::from((Ipv4Addr::new(127, 0, network, last), 0));
    Source {
        address: (server.is_ipv4() && server.ip().is_loopback()).then_some(address),
        stalled: options.stalled,
    }
}

/// Opens a connection with several attempts, because a busy server may refuse it.
async fn open_at_last(
    dialect: Dialect,
    opening: (String, Option<String>),
    target: &Target,
    server: SocketAddr,
    source: Source,
    retried: &Cell<u64>,
) -> anyhow::Result<TcpStream> {
    let (mut failed, mut sent_on) = (0, 0);
    loop {
        let error = match open(dialect, &opening, target, server, source).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        if error.is::<Redirect>() {
            sent_on += 1;
        } else {
            failed += 1;
        }
        if failed == ATTEMPTS || sent_on == ATTEMPTS_IF_SENT_ON {
            return Err(error);
        }
        retried.set(retried.get() + 1);
        tokio::time::sleep(RETRY_AFTER * failed).await;
    }
}

async fn connect(server: SocketAddr, source: Source) -> anyhow::Result<TcpStream> {
    let socket = match server {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if source.stalled {
        socket.set_recv_buffer_size(STALLED_RECEIVE_BUFFER)?;
    }
    if let Some(address) = source.address {
        socket.bind(address)?;
    }
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(server)).await;
    let stream = connected.map_err(|_| anyhow!("no answer from {server}"))??;
    stream.set_nodelay(true)?;
    // Close with a reset, so that no ports stay in TIME_WAIT for the next run.
    stream.set_zero_linger()?;
    Ok(stream)
}

/// Connects and subscribes with the WebSocket library. Afterwards the benchmark reads the
/// socket itself, which is cheaper and leaves more CPU time to the server.
async fn open(
    dialect: Dialect,
    (path, subscribe): &(String, Option<String>),
    target: &Target,
    server: SocketAddr,
    source: Source,
) -> anyhow::Result<TcpStream> {
    let stream = connect(server, source).await?;
    let url = target.url.websocket(path);
    // A small buffer, because data after the confirmation would be dropped with it.
    let config = WebSocketConfig::default()
        .read_buffer_size(1_024)
        .write_buffer_size(0);
    let opening = async {
        let (mut socket, _) =
            tokio_tungstenite::client_async_with_config(url, stream, Some(config)).await?;
        let Some(subscribe) = subscribe else {
            return Ok(socket.into_inner());
        };
        socket.send(Message::text(subscribe)).await?;
        loop {
            let Message::Text(text) = socket
                .next()
                .await
                .context("the server closed a connection before the subscription")??
            else {
                continue;
            };
            if dialect.confirms(&text)? {
                return Ok(socket.into_inner());
            }
        }
    };
    tokio::time::timeout(PATIENCE, opening).await.map_err(|_| {
        anyhow!(
            "no confirmation of a subscription within {} s",
            PATIENCE.as_secs()
        )
    })?
}

async fn receive(stream: TcpStream, tally: Rc<RefCell<Tally>>) {
    let mut frames = Frames::default();
    while stream.readable().await.is_ok() {
        if tally.borrow_mut().read(&stream, &mut frames).is_err() {
            break;
        }
    }
    tally.borrow_mut().received.lost += 1;
}

impl Tally {
    fn read(&mut self, stream: &TcpStream, frames: &mut Frames) -> Result<(), ()> {
        let Self {
            received,
            latencies,
            buffer,
        } = self;
        let count = match stream.try_read(buffer) {
            Ok(0) => return Err(()),
            Ok(count) => count,
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(()),
            Err(_) => return Err(()),
        };
        let now = now_ns();
        let result = frames.feed(&buffer[..count], |payload| {
            // Centrifugo puts several publications into one frame.
            let most = if payload.starts_with(b"{\"push\"") {
                usize::MAX
            } else {
                1
            };
            for published in payload
                .splitn(most, |byte| *byte == b'\n')
                .filter_map(published_ns)
            {
                received.deliveries += 1;
                received.last_ns = now;
                latencies.saturating_record(now.saturating_sub(published) / 1_000);
            }
        });
        result.map_err(|_| ())
    }

    fn reset(&mut self) {
        self.received.deliveries = 0;
        self.latencies.reset();
    }

    fn report(&self) -> DeliveryTotals {
        let at = |quantile| self.latencies.value_at_quantile(quantile);
        DeliveryTotals {
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: self.latencies.max(),
            ..self.received.clone()
        }
    }
}
