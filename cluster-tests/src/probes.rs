//! Measures how long publications take from one gateway to a client at another, while a
//! test does something to the cluster.

use std::time::Duration;

use anyhow::{Context, Result};
use proto::time::UnixTime;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::WAIT_TIMEOUT;
use crate::client::EventStream;
use crate::traffic::Publisher;

/// Pause between two publications in a channel.
const PAUSE: Duration = Duration::from_millis(10);

/// Times of one publication.
#[derive(Debug, Clone)]
pub struct PublicationTimes {
    /// Until the subscriber received it.
    pub received: Duration,
    /// Until it was acknowledged.
    pub acknowledged: Duration,
    /// When it was published, as UTC time of day, to find it in logs.
    pub at: String,
    pub channel: String,
}

/// One task per channel. Each publishes, waits until the publication has arrived, and
/// starts again.
#[derive(Debug)]
pub struct Probes {
    tasks: Vec<JoinHandle<Result<Vec<PublicationTimes>>>>,
    stop: watch::Sender<bool>,
}

impl Probes {
    /// Starts to publish at the gateway `from`, and to subscribe at the gateway `to`.
    pub async fn start(from: &str, to: &str, channels: Vec<String>) -> Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let mut tasks = Vec::new();
        for channel in channels {
            let mut stream = EventStream::open_at(to, &format!("channel={channel}"), "").await?;
            anyhow::ensure!(stream.block().await?.starts_with("id: "), "attached");
            let publisher = Publisher::connect(from).await?;
            tasks.push(tokio::spawn(probe(
                publisher,
                stream,
                channel,
                stopped.clone(),
            )));
        }
        Ok(Self { tasks, stop })
    }

    /// Stops. Returns the times of all publications, the slowest last. Fails if a publish
    /// failed or a publication did not arrive.
    pub async fn end(self) -> Result<Vec<PublicationTimes>> {
        self.stop.send_replace(true);
        let mut all = Vec::new();
        for task in self.tasks {
            all.extend(task.await??);
        }
        all.sort_unstable_by_key(|took: &PublicationTimes| took.received);
        Ok(all)
    }
}

async fn probe(
    mut publisher: Publisher,
    mut stream: EventStream,
    channel: String,
    stopped: watch::Receiver<bool>,
) -> Result<Vec<PublicationTimes>> {
    let mut took = Vec::new();
    while !*stopped.borrow() {
        let data = format!("probe {}.", took.len());
        let (at, began) = (time_of_day(), Instant::now());
        publisher.publish(&channel, &data).await?;
        let acknowledged = began.elapsed();
        let received = async {
            while !stream.block().await?.contains(&data) {}
            anyhow::Ok(())
        };
        let received = timeout(WAIT_TIMEOUT, received).await;
        received.with_context(|| format!("{data} into {channel} does not come"))??;
        took.push(PublicationTimes {
            received: began.elapsed(),
            acknowledged,
            at,
            channel: channel.clone(),
        });
        sleep(PAUSE).await;
    }
    Ok(took)
}

fn time_of_day() -> String {
    let ms = UnixTime::now().0 / 1_000 % 86_400_000;
    let (seconds, ms) = (ms / 1_000, ms % 1_000);
    let (minutes, s) = (seconds / 60, seconds % 60);
    format!("{:02}:{:02}:{s:02}.{ms:03}", minutes / 60, minutes % 60)
}
