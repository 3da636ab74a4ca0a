//! Publishes at a fixed rate, for a number of publications or until it is stopped.

use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};
use futures_util::future::try_join_all;
use hyper::StatusCode;
use tokio::time::Instant;

use super::crowd::channel;
use super::dialect::Publisher;
use super::process::now_ns;
use super::setup::Setup;
use crate::client::problem;
use crate::random::Random;

/// Number of connections to the API, so that a publication need not wait for the previous
/// acknowledgement.
const LANES: usize = 8;
/// The same if publications must not wait for each other. With 50 ms each, that is 10,000 a second.
const OPEN_LANES: usize = 512;
/// Connections that fill histories, and the bytes of their data.
const FILL_LANES: u64 = 32;
const FILL_SIZE: u32 = 128;

/// The load of the publishers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace<'a> {
    pub(super) run: &'a str,
    /// Number of channels, which take turns.
    pub(super) channels: u32,
    /// Publications per second for all channels together.
    pub(super) per_s: u32,
    /// Bytes of data.
    pub(super) size: u32,
    /// Maximum number of publications.
    pub(super) most: u64,
    /// Whether times and channels are random, like those of independent publishers.
    pub(super) is_random: bool,
}

/// The progress, readable from other threads.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Publications that the server accepted.
    pub(super) published: AtomicU64,
    /// Publications that the server refused temporarily, with status 429 or 503.
    pub(super) refused: AtomicU64,
    /// Stops the publishers.
    pub(super) enough: AtomicBool,
}

impl Progress {
    pub(super) fn published(&self) -> u64 {
        self.published.load(Ordering::Relaxed)
    }

    pub(super) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    pub(super) fn stop(&self) {
        self.enough.store(true, Ordering::Relaxed);
    }

    fn is_enough(&self) -> bool {
        self.enough.load(Ordering::Relaxed)
    }

    /// Publishes one message, and counts whether the server accepted it.
    pub(super) async fn publish(
        &self,
        setup: &Setup,
        connection: &mut Publisher,
        channel: &str,
        size: u32,
    ) -> anyhow::Result<()> {
        let data = setup.payload.data(now_ns(), size as usize);
        self.publish_data(setup, connection, channel, &data).await
    }

    async fn publish_data(
        &self,
        setup: &Setup,
        connection: &mut Publisher,
        channel: &str,
        data: &str,
    ) -> anyhow::Result<()> {
        let (status, body) = connection.publish(setup, channel, data).await?;
        match status {
            StatusCode::OK => self.published.fetch_add(1, Ordering::Relaxed),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                self.refused.fetch_add(1, Ordering::Relaxed)
            }
            _ => bail!(
                "the server refused a publication: {}",
                problem(status, &body)
            ),
        };
        Ok(())
    }
}

/// Whether the server slows the publishers down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loop {
    /// A few publishers wait for their acknowledgements, and catch up after a delay. A publication contains
    /// the time at which it was sent.
    Closed,
    /// Each publication contains the time for which it was planned, so its latency includes any backlog.
    Open,
}

impl Loop {
    pub(super) fn connections(self) -> usize {
        match self {
            Self::Closed => LANES,
            Self::Open => OPEN_LANES,
        }
    }
}

/// Publishes at the rate of `pace`, in a closed loop.
pub(super) async fn publish(
    setup: &Setup,
    pace: Pace<'_>,
    progress: &Progress,
    on_each: impl FnMut(u64),
) -> anyhow::Result<()> {
    publish_in(Loop::Closed, setup, pace, progress, on_each).await
}

pub(super) async fn publish_in(
    kind: Loop,
    setup: &Setup,
    pace: Pace<'_>,
    progress: &Progress,
    mut on_each: impl FnMut(u64),
) -> anyhow::Result<()> {
    let mut connections = Vec::new();
    for _ in 0..kind.connections() {
        connections.push(Publisher::connect(setup).await?);
    }
    let interval = Duration::from_secs(1) / pace.per_s;
    let (began, began_ns) = (Instant::now(), now_ns());
    let (next, next_due) = (Cell::new(0_u64), Cell::new(began));
    let random = RefCell::new(Random::new(now_ns(), 0));
    let on_each = RefCell::new(&mut on_each);
    let lane = async |mut connection| {
        loop {
            let number = next.get();
            if number >= pace.most || progress.is_enough() {
                return Ok(());
            }
            next.set(number + 1);
            let (pause, turn) = match (pace.is_random, &mut *random.borrow_mut()) {
                (true, random) => (
                    random.until(interval),
                    random.below(pace.channels as usize) as u64,
                ),
                (false, _) => (interval, number),
            };
            let due = next_due.replace(next_due.get() + pause);
            tokio::time::sleep_until(due).await;
            if progress.is_enough() {
                return Ok(());
            }
            let in_turn = (turn % u64::from(pace.channels)) as u32;
            let channel = channel(pace.run, in_turn);
            let at_ns = match kind {
                Loop::Closed => now_ns(),
                Loop::Open => began_ns + (due - began).as_nanos() as u64,
            };
            let data = setup.payload.data(at_ns, pace.size as usize);
            progress
                .publish_data(setup, &mut connection, &channel, &data)
                .await?;
            (on_each.borrow_mut())(progress.published());
        }
    };
    try_join_all(connections.into_iter().map(&lane))
        .await
        .map(drop)
}

/// Publishes `each` messages to every channel of a run, as fast as the server accepts them.
pub(super) fn fill(setup: &Setup, run: &str, channels: u32, each: u32) -> anyhow::Result<()> {
    let (progress, channels) = (Progress::default(), u64::from(channels));
    let lane = async |first| {
        let mut connection = Publisher::connect(setup).await?;
        for number in (first..channels * u64::from(each)).step_by(FILL_LANES as usize) {
            let channel = channel(run, (number % channels) as u32);
            progress
                .publish(setup, &mut connection, &channel, FILL_SIZE)
                .await?;
            ensure!(
                progress.refused() == 0,
                "could not fill a history: the server is overloaded, or limits publishes"
            );
        }
        Ok(())
    };
    block_on(try_join_all((0..FILL_LANES).map(&lane))).map(drop)
}

/// Runs publishers on this thread.
pub(super) fn block_on<T>(
    publishing: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(publishing)
}
