//! Mastodon's part of a round: Rails numbers its events, and readers keep a ledger of them.
//!
//! Mastodon's clients cannot resume. Each connection must receive consecutive numbers, or be closed,
//! which makes the client reload its timeline.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::client::Pusher;
use cluster_tests::{SETTLES, pace};
use futures_util::StreamExt;
use redis::aio::MultiplexedConnection;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

use crate::protocols::mastodon::losses::rails;
use crate::protocols::mastodon::{Instance, listened};

/// Each has a reader at two gateways.
const ACCOUNTS: usize = 6;
const EVERY: Duration = Duration::from_millis(50);
/// A reader tries another gateway after this time.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);
/// More than any round needs.
const EVENTS_MAX: u64 = 20_000;

/// What readers have seen.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) delivered: u64,
    /// Connections that were closed because events were lost.
    pub(super) gaps: u64,
}

#[derive(Debug)]
struct Numbers {
    published: AtomicU64,
    /// A reader ends when it receives this event, on a connection that has missed nothing.
    last: AtomicU64,
}

pub(super) struct Timelines {
    numbers: Arc<Numbers>,
    rails: JoinSet<Result<()>>,
    readers: JoinSet<Result<Ledger>>,
}

impl Timelines {
    /// Returns when nodes listen to all timelines. `gateways` are their addresses.
    pub(super) async fn start(
        instance: &Instance,
        gateways: &[String],
        round: usize,
    ) -> Result<Self> {
        let accounts = Vec::from_iter((1..=ACCOUNTS).map(|account| round * ACCOUNTS + account));
        let numbers = Arc::new(Numbers {
            published: 0.into(),
            last: u64::MAX.into(),
        });
        let (mut publisher, mut readers) = (JoinSet::new(), JoinSet::new());
        for &account in &accounts {
            for first in [account, account + 1] {
                let mut gateways = gateways.to_vec();
                let first = first % gateways.len();
                gateways.rotate_left(first);
                readers.spawn(read(account, gateways, Arc::clone(&numbers)));
            }
            listened(&instance.redis, &account.to_string()).await;
        }
        publisher.spawn(publish(
            rails(instance).await?,
            accounts,
            Arc::clone(&numbers),
        ));
        Ok(Self {
            numbers,
            rails: publisher,
            readers,
        })
    }

    /// Waits until every reader receives events again. All faults must have ended.
    pub(super) async fn judge(mut self) -> Result<Ledger> {
        let published = self.numbers.published.load(Ordering::SeqCst);
        self.numbers.last.store(published + 1, Ordering::SeqCst);
        let ledgers = tokio::select! {
            ledgers = timeout(SETTLES, self.readers.join_all()) => ledgers,
            ended = self.rails.join_next() => bail!("Rails has ended: {ended:?}"),
        };
        let ledgers = ledgers
            .context("a reader receives nothing, or has missed events and stays connected")?;
        ledgers
            .into_iter()
            .try_fold(Ledger::default(), |sum, ledger| {
                let Ledger { delivered, gaps } = ledger?;
                Ok(Ledger {
                    delivered: sum.delivered + delivered,
                    gaps: sum.gaps + gaps,
                })
            })
    }
}

async fn publish(
    mut redis: MultiplexedConnection,
    accounts: Vec<usize>,
    numbers: Arc<Numbers>,
) -> Result<()> {
    for number in 1..=EVENTS_MAX {
        let (mut pipe, event) = (redis::pipe(), json!({ "event": "n", "payload": number }));
        for account in &accounts {
            pipe.publish(format!("timeline:{account}"), event.to_string());
        }
        numbers.published.store(number, Ordering::SeqCst);
        pipe.exec_async(&mut redis).await?;
        pace(EVERY).await;
    }
    Ok(())
}

async fn read(account: usize, gateways: Vec<String>, numbers: Arc<Numbers>) -> Result<Ledger> {
    let path = format!("/api/v1/streaming?access_token=bench-{account}&stream=user");
    let mut ledger = Ledger::default();
    for gateway in gateways.iter().cycle().take(EVENTS_MAX as usize) {
        let Ok(Ok(client)) = timeout(CONNECTS_WITHIN, Pusher::open_at(gateway, &path)).await else {
            pace(EVERY).await;
            continue;
        };
        let (mut socket, mut before, mut has_missed) = (client.into_socket(), None, false);
        while let Some(Ok(message)) = socket.next().await {
            let frame: Value = match message {
                Message::Text(text) => text.parse()?,
                Message::Close(Some(close)) => {
                    ledger.gaps += u64::from(close.reason.contains("events were lost"));
                    break;
                }
                _ => continue,
            };
            let number = frame["payload"]
                .as_u64()
                .with_context(|| format!("{frame} is no event"))?;
            ensure!(
                before < Some(number),
                "account {account} receives {number} after {before:?}"
            );
            if before
                .replace(number)
                .is_some_and(|before| before + 1 != number)
            {
                println!("account {account} misses the events before {number} at {gateway}");
                has_missed = true;
            }
            ledger.delivered += 1;
            if !has_missed && number >= numbers.last.load(Ordering::SeqCst) {
                return Ok(ledger);
            }
        }
    }
    bail!("account {account} has found no gateway")
}
