//! Controls a process with many subscribers.

use std::time::{Duration, Instant};

use anyhow::Context;
use dunlin_config::app_argument::AppArgument;

use super::process::Helper;
use super::setup::Setup;
use super::subscribers::{DeliveryTotals, OpeningTotals};
use crate::client::Server;

/// Maximum wait for deliveries after the last publication.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two reads of the delivery count.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// The subscribers of a crowd.
#[derive(Debug, Clone, Copy)]
pub(super) struct Followers<'a> {
    /// A part of the channel names.
    pub(super) run: &'a str,
    pub(super) channels: u32,
    /// Number of subscribers of all channels together; each subscribes to one.
    pub(super) count: usize,
    /// Whether the subscribers stop reading after they have subscribed.
    pub(super) stalled: bool,
}

/// The name of a channel of a run.
pub(super) fn channel(run: &str, number: u32) -> String {
    format!("bench-{run}-{number}")
}

/// A process with subscribers, whose connections close when this is dropped.
pub(super) struct Crowd {
    helper: Helper,
    /// Figures of opening the first connections.
    pub(super) opened: OpeningTotals,
}

impl Crowd {
    /// Starts the process, and waits until all clients have subscribed.
    pub(super) fn start(setup: &Setup, followers: Followers<'_>) -> anyhow::Result<Self> {
        Self::start_at(setup, &setup.subscribe_at, 0, followers)
    }

    /// `first`: the number of the first client. It decides channel, user and source address.
    pub(super) fn start_at(
        setup: &Setup,
        gateway: &Server,
        first: usize,
        followers: Followers<'_>,
    ) -> anyhow::Result<Self> {
        let AppArgument { id, key, secret } = &setup.app;
        let mut arguments = [
            "bench",
            "subscribers",
            "--protocol",
            &setup.dialect.name(),
            "--run",
            followers.run,
            "--channels",
            &followers.channels.to_string(),
            "--count",
            &followers.count.to_string(),
            "--url",
            &gateway.to_string(),
            "--first",
            &first.to_string(),
        ]
        .map(str::to_owned)
        .to_vec();
        if followers.stalled {
            arguments.push("--stalled".into());
        }
        if setup.compression {
            arguments.push("--compression".into());
        }
        // In the environment, because every user of the machine can read arguments.
        let app = ("DUNLIN_APP", format!("{id}:{key}:{}", secret.expose()));
        let script = ("DUNLIN_BENCH_SCRIPT", serde_json::to_string(&setup.script)?);
        let trusted = gateway.trusted.as_ref();
        let trusted = trusted.map(|file| ("SSL_CERT_FILE", file.display().to_string()));
        let mut helper = Helper::start(&arguments, [app, script].into_iter().chain(trusted))?;
        let opened = serde_json::from_str(&helper.line()?);
        Ok(Self {
            helper,
            opened: opened.context("the subscribers did not start")?,
        })
    }

    fn ask(&mut self, what: &str) -> anyhow::Result<String> {
        self.helper.ask(what)?;
        self.helper.line()
    }

    /// The figures so far. Fails if a subscriber has received something invalid.
    pub(super) fn received(&mut self) -> anyhow::Result<DeliveryTotals> {
        let received: DeliveryTotals = serde_json::from_str(&self.ask("report")?)?;
        match received.problem {
            Some(problem) => Err(anyhow::Error::msg(problem)),
            None => Ok(received),
        }
    }

    /// The number of deliveries so far, which is cheaper than all figures.
    pub(super) fn count(&mut self) -> anyhow::Result<u64> {
        Ok(self.ask("count")?.parse()?)
    }

    /// Each latency in microseconds, with the number of deliveries that had it.
    pub(super) fn latencies(&mut self) -> anyhow::Result<Vec<(u64, u64)>> {
        Ok(serde_json::from_str(&self.ask("latencies")?)?)
    }

    /// Resets the figures.
    pub(super) fn reset(&mut self) -> anyhow::Result<()> {
        self.ask("reset").map(drop)
    }

    /// Leaves what is published from now on out of the latencies.
    pub(super) fn pause_latencies(&mut self) -> anyhow::Result<()> {
        self.ask("pause").map(drop)
    }

    /// Ends a pause.
    pub(super) fn resume_latencies(&mut self) -> anyhow::Result<()> {
        self.ask("resume").map(drop)
    }

    /// Resets all connections at once.
    pub(super) fn drop_all(&mut self) -> anyhow::Result<()> {
        self.ask("drop").map(drop)
    }

    /// Opens all connections again, and waits until the clients have subscribed.
    pub(super) fn open_all(&mut self) -> anyhow::Result<OpeningTotals> {
        Ok(serde_json::from_str(&self.ask("open")?)?)
    }

    /// Waits until all expected messages have arrived, or for [`DELIVERY_TIMEOUT`].
    pub(super) fn wait_for(&mut self, expected: u64) -> anyhow::Result<DeliveryTotals> {
        wait_for_count(expected, || self.count())?;
        self.received()
    }
}

/// Waits until `count` reaches `expected`, or for [`DELIVERY_TIMEOUT`].
pub(super) fn wait_for_count(
    expected: u64,
    mut count: impl FnMut() -> anyhow::Result<u64>,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    while count()? < expected && Instant::now() < deadline {
        std::thread::sleep(ASK_EVERY);
    }
    Ok(())
}
