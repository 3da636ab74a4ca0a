//! The process of some clients of a room, in one thread. It answers each line on stdin with its totals.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Poll, ready};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use proto::app::Secret;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader, ReadBuf};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::viewer::{Totals, Viewer};
use crate::bench::dialect::Dialect;
use crate::bench::frames::{Frames, Inflater};
use crate::bench::subscribers::source;
use crate::bench::subscription::{Opener, SUBSCRIBE_TIMEOUT, framed, send};
use crate::client::{Server, Stream, is_permanent};
use crate::open_files::check_file_limit;
use crate::random::Random;
use crate::wire::centrifuge::Encoding;

pub(super) const VISIT_S: u32 = 5;
const TYPES_EVERY: Duration = Duration::from_secs(10);
/// The pauses of centrifuge-js before a reconnect, in milliseconds.
const PAUSE_MS: Range<usize> = 500..20_000;
const READ_BYTES: usize = 64 * 1_024;

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[arg(long)]
    protocol: Dialect,
    #[arg(long, env = "DUNLIN_BENCH_PLAN", hide_env_values = true, value_parser = dunlin_config::values::by(|json| serde_json::from_str::<Plan>(json)))]
    plan: Plan,
}

/// The share of one process.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Plan {
    pub(super) gateways: Vec<String>,
    pub(super) compression: bool,
    pub(super) secret: String,
    pub(super) channel: String,
    pub(super) viewers: Range<u32>,
    pub(super) typists: usize,
    pub(super) visits_per_s: u32,
    pub(super) arrival_s: u32,
    pub(super) seconds: u32,
}

/// What all clients share.
struct Audience {
    plan: Plan,
    dialect: Dialect,
    encoding: Encoding,
    gateways: Vec<(Server, SocketAddr)>,
    totals: RefCell<Totals>,
    random: RefCell<Random>,
    buffer: RefCell<Vec<u8>>,
    inflater: RefCell<Inflater>,
    wire_bytes: Arc<AtomicU64>,
}

struct Client<'a> {
    viewer: Viewer<'a>,
    /// Decides the address from which it connects.
    number: u32,
    user: String,
    types_at: Option<Instant>,
    lost_at: Option<Instant>,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let files = options.plan.viewers.len() + (options.plan.visits_per_s * VISIT_S) as usize;
    check_file_limit(files).map_err(|problem| Exit::Usage.because(problem))?;
    LocalSet::new()
        .block_on(&crate::cli::runtime()?, serve(options))
        .map_err(|error| Exit::Unavailable.with(error))
}

async fn serve(options: &Options) -> anyhow::Result<()> {
    let (plan, mut gateways) = (&options.plan, Vec::new());
    for url in &plan.gateways {
        let server: Server = url.parse().map_err(anyhow::Error::msg)?;
        let address = server.address().await?;
        gateways.push((server, address));
    }
    let audience = Rc::new(Audience {
        plan: plan.clone(),
        dialect: options.protocol,
        encoding: (options.protocol.centrifuge()).context("a Centrifuge protocol")?,
        gateways,
        totals: RefCell::default(),
        random: RefCell::new(Random::new(proto::random::number(), 0)),
        buffer: RefCell::new(vec![0; READ_BYTES]),
        inflater: RefCell::default(),
        wire_bytes: Arc::default(),
    });
    spawn_local(Rc::clone(&audience).let_viewers_in());
    spawn_local(Rc::clone(&audience).let_visitors_in());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while lines.next_line().await?.is_some() {
        println!("{}", serde_json::to_string(&*audience.totals.borrow())?);
    }
    Ok(())
}

impl Audience {
    async fn let_viewers_in(self: Rc<Self>) {
        let (began, viewers) = (Instant::now(), self.plan.viewers.clone());
        let pause = Duration::from_secs(self.plan.arrival_s.into()) / viewers.len().max(1) as u32;
        for (turn, number) in viewers.enumerate() {
            sleep_until(began + pause * turn as u32).await;
            let (this, types) = (Rc::clone(&self), turn < self.plan.typists);
            spawn_local(async move {
                let mut client = this.client(number, format!("viewer-{number}"), true);
                let first = TYPES_EVERY.mul_f64(this.below(1_000) as f64 / 1e3);
                client.types_at = types.then(|| Instant::now() + first);
                this.watch(&mut client).await;
            });
        }
    }

    /// The last visitor leaves when the event ends.
    async fn let_visitors_in(self: Rc<Self>) {
        let (began, per_s, first) = (
            Instant::now(),
            self.plan.visits_per_s,
            self.plan.viewers.start,
        );
        let seconds = (self.plan.arrival_s + self.plan.seconds).saturating_sub(VISIT_S);
        for turn in 0..per_s * seconds {
            sleep_until(began + Duration::from_secs(turn.into()) / per_s).await;
            self.totals.borrow_mut().visits += 1;
            let this = Rc::clone(&self);
            spawn_local(async move {
                let mut client =
                    this.client(first + turn, format!("visitor-{first}-{turn}"), false);
                let _ = timeout(Duration::from_secs(VISIT_S.into()), this.watch(&mut client)).await;
            });
        }
    }

    fn client(&self, number: u32, user: String, stays: bool) -> Client<'_> {
        Client {
            viewer: Viewer::new(&self.plan.channel, stays),
            number,
            user,
            types_at: None,
            lost_at: None,
        }
    }

    fn below(&self, bound: usize) -> usize {
        self.random.borrow_mut().below(bound)
    }

    /// Stays connected, until the server refuses the client for good.
    async fn watch(&self, client: &mut Client<'_>) {
        let mut failures = 0;
        loop {
            let Err(error) = self.connect(client).await;
            if is_permanent(&error) {
                let mut totals = self.totals.borrow_mut();
                totals.refused += 1;
                totals.problem.get_or_insert_with(|| format!("{error:#}"));
                return;
            } else if std::mem::take(&mut client.viewer.is_subscribed) {
                (client.lost_at, failures) = (Some(Instant::now()), 0);
            } else {
                let mut totals = self.totals.borrow_mut();
                totals.retried += 1;
                totals.problem.get_or_insert_with(|| format!("{error:#}"));
                failures += 1;
            }
            let spread = (PAUSE_MS.start << failures.min(6)).min(PAUSE_MS.end);
            let pause = (PAUSE_MS.start + self.below(spread)).min(PAUSE_MS.end);
            sleep(Duration::from_millis(pause as u64)).await;
        }
    }

    /// The life of one connection.
    async fn connect(&self, client: &mut Client<'_>) -> anyhow::Result<Infallible> {
        let deadline = Instant::now() + SUBSCRIBE_TIMEOUT;
        let opened = timeout_at(deadline, Box::pin(self.open(client.number))).await;
        let (mut stream, mut frames) = opened.context("no answer to the handshake")??;
        let secret = Secret::new(&self.plan.secret);
        client.viewer.connect(&secret, &client.user);
        loop {
            let commands = self
                .encoding
                .write(&std::mem::take(&mut client.viewer.unsent));
            send(&mut stream, &framed(vec![commands], self.dialect)?).await?;
            while client.viewer.unsent.is_empty() {
                let was_subscribed = client.viewer.is_subscribed;
                let due = if was_subscribed {
                    client.types_at
                } else {
                    Some(deadline)
                };
                let reading = poll_fn(|context| {
                    let mut buffer = self.buffer.borrow_mut();
                    let mut buffer = ReadBuf::new(&mut buffer);
                    ready!(Pin::new(&mut stream).poll_read(context, &mut buffer))?;
                    Poll::Ready(self.feed(client, &mut frames, buffer.filled()))
                });
                match due {
                    None => reading.await?,
                    Some(due) => match timeout_at(due, reading).await {
                        Ok(read) => read?,
                        Err(_) => {
                            ensure!(was_subscribed, "no answer to the subscription");
                            client.types_at = Some(Instant::now() + TYPES_EVERY);
                            client.viewer.types();
                        }
                    },
                }
            }
        }
    }

    /// Like a load balancer, it tries the next gateway if one does not listen.
    async fn open(&self, number: u32) -> anyhow::Result<(Box<dyn Stream>, Frames)> {
        let mut untried = Vec::from_iter(&self.gateways);
        loop {
            let (server, address) = untried.swap_remove(self.below(untried.len()));
            let opener = Opener {
                server,
                address: *address,
                dialect: self.dialect,
                offers_compression: self.plan.compression,
                is_stalled: false,
                inflater: &self.inflater,
                wire_bytes: &self.wire_bytes,
            };
            let source = source(&opener, number as usize);
            // The server sends nothing before the first command.
            match opener
                .open_socket(source, self.encoding.path(), &mut Vec::new())
                .await
            {
                Err(error) if !untried.is_empty() && !is_permanent(&error) => {}
                opened => return opened,
            }
        }
    }

    fn feed(
        &self,
        client: &mut Client<'_>,
        frames: &mut Frames,
        bytes: &[u8],
    ) -> anyhow::Result<()> {
        let mut totals = self.totals.borrow_mut();
        frames.feed(bytes, &mut self.inflater.borrow_mut(), |message| {
            let mut replies = self.encoding.read(message.bytes);
            replies.try_for_each(|reply| client.viewer.receive(reply?, &mut totals))
        })?;
        if let Some(lost_at) = client.lost_at.take_if(|_| client.viewer.is_subscribed) {
            totals.longest_absence = totals.longest_absence.max(lost_at.elapsed());
        }
        ensure!(
            !bytes.is_empty() && !frames.is_closed,
            "the server closed a connection"
        );
        Ok(())
    }
}
