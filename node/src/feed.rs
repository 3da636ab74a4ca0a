//! Shell: drives the [`Feed`] between Mastodon's Redis and the shards.

mod address;
mod conditions;
mod connection;
mod health;
mod link;
mod login;
mod metrics;
mod sentinels;
mod socket;

use std::time::Duration;

use proto::mastodon::{self, Envelope};
use proto::pace::Pace;
use proto::time::{Timestamp, UnixTime};
use redis::Msg;
use runtime::conditions::{of_nodes, raise};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::core::feed::{Feed, FeedItem, Input, Message, Source, Work};
use crate::worker;
pub use address::{Address, Login, Place, Server};
use conditions::Outage;
use connection::{Connection, Messages, Notices};
use health::Health;
pub use link::{Error, Link};
pub use metrics::Metrics;
use sentinels::Sentinels;

/// The names that Mastodon uses in its Redis.
const REDIS: Source = Source {
    topic: mastodon::redis_name,
    has_key: |key| !mastodon::is_system(&key.channel),
    begins_within: mastodon::BEGINS_WITHIN,
};

/// Most messages that go to the shards together.
const ROUND: usize = 64;
/// How often Redis is pinged.
const TICK: Duration = Duration::from_secs(1);
/// How often a warning is repeated.
const WARN: Duration = Duration::from_secs(10);
/// How long a stopping node waits for the claims of the next owners.
const LAST_CLAIMS: Duration = Duration::from_secs(2);

/// The Redis of a Mastodon instance.
#[derive(Debug, Clone)]
pub struct Config {
    pub address: Address,
    pub metrics: Metrics,
}

pub(crate) type Mailbox = mpsc::UnboundedSender<Input>;

/// The task waits for workers, so they must not wait for it.
#[expect(
    clippy::disallowed_methods,
    reason = "bound: the changes of demand, and one round of dropped messages, while the task waits for room at a worker"
)]
pub(crate) fn mailbox() -> (Mailbox, mpsc::UnboundedReceiver<Input>) {
    mpsc::unbounded_channel()
}

/// The end of what the task does at Redis.
enum Completion {
    Connected(Box<Connection>, Messages),
    Worked(Box<Connection>, Option<usize>),
}

pub(crate) struct Driver {
    config: Config,
    feed: Feed,
    /// `None`: the node has no cluster.
    notices: Option<Notices>,
    mail: mpsc::UnboundedReceiver<Input>,
    workers: Vec<mpsc::Sender<worker::Mail>>,
    fed: Vec<FeedItem>,
    stream: Option<Messages>,
    /// The connection, unless `busy` has it.
    idle: Option<Box<Connection>>,
    busy: JoinSet<Result<Completion, Error>>,
    sentinels: Option<Sentinels>,
    health: Health,
    outage: Outage,
    message_warnings: Pace,
}

impl Driver {
    pub(crate) fn new(
        config: Config,
        cluster: Option<String>,
        mail: mpsc::UnboundedReceiver<Input>,
        workers: Vec<mpsc::Sender<worker::Mail>>,
    ) -> Self {
        let me = proto::random::number();
        Self {
            outage: Outage::new(format!("{:?}", config.address)),
            config,
            feed: Feed::new(me, REDIS),
            notices: cluster.map(|cluster| Notices::of(&cluster, me)),
            mail,
            workers,
            fed: Vec::new(),
            stream: None,
            idle: None,
            busy: JoinSet::new(),
            sentinels: None,
            health: Health::default(),

            message_warnings: Pace::new(WARN),
        }
    }

    /// Runs until shutdown.
    pub(crate) async fn run(mut self, mut shutdown: watch::Receiver<bool>) {
        let (mut tick, mut ends_at) = (interval(TICK), None);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let warnings = &self.config.address.warnings;
        if !warnings.is_empty() {
            raise(of_nodes::REDIS_SETTINGS, "", warnings.join("; "));
        }
        self.sentinels = Sentinels::start(&self.config.address);
        self.connect(Duration::ZERO);
        while ends_at.is_none_or(|at| Timestamp::now() < at && self.is_needed()) {
            let (mut first, mut checks) = (None, false);
            let stream = self.stream.as_mut();
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop), if ends_at.is_none() => ends_at = Some(Timestamp::now() + LAST_CLAIMS),
                Some(input) = self.mail.recv() => self.handle(input),
                Some(Ok(done)) = self.busy.join_next() => self.finish(done),
                Some(next) = async { Some(stream?.recv().await) } => first = next.or(Some(Err(Error::Closed))),
                _ = tick.tick() => {
                    checks = true;
                    if self.stream.is_some() {
                        self.health.tick();
                    }
                    self.handle(Input::Tick);
                }
            }
            self.read(first).await;
            self.work(checks);
            let answers = self.stream.is_some() && !self.health.is_stalled();
            self.config.metrics.observe(answers, &mut self.feed);
        }
    }

    fn is_needed(&self) -> bool {
        self.stream.is_some()
            && self.notices.is_some()
            && (self.feed.is_handing_over() || self.idle.is_none())
    }

    fn handle(&mut self, input: Input) {
        self.outage.observe(&input);
        if self.notices.is_some() || !matches!(input, Input::Started(_)) {
            self.feed.handle(Timestamp::now(), input, &mut self.fed);
        }
    }

    /// Takes a message and those that are queued behind it.
    async fn read(&mut self, mut first: Option<Result<Msg, Error>>) {
        for _ in 0..ROUND {
            let message = match first
                .take()
                .or_else(|| self.stream.as_mut()?.try_recv().ok())
            {
                Some(Ok(message)) => message,
                Some(Err(error)) => {
                    // What has arrived belongs before the end of its connection.
                    self.publish().await;
                    self.reconnect(&error.to_string());
                    break;
                }
                None => break,
            };
            self.health.heard();
            if let Some(notice) = self
                .notices
                .as_ref()
                .and_then(|notices| notices.decode(&message))
            {
                self.publish().await;
                self.handle(Input::Notice(notice));
                continue;
            }
            self.config.metrics.received.inc();
            let channel = message.get_channel_name();
            match Envelope::parse(message.get_payload_bytes()) {
                Ok(Envelope { event, payload }) => {
                    let message = Message {
                        event,
                        payload,
                        received_at: UnixTime::now(),
                    };
                    self.handle(Input::Message(channel.into(), message));
                }
                Err(reason) => {
                    self.config.metrics.count_dropped(reason, 1);
                    if self.message_warnings.allows(Timestamp::now()) {
                        tracing::warn!(channel, reason, "dropped a message from Redis");
                    }
                }
            }
        }
        self.publish().await;
    }

    /// Returns when the shards have taken or returned all messages, and their news is applied.
    async fn publish(&mut self) {
        loop {
            let mut answers = Vec::new();
            for (index, worker) in self.workers.iter().enumerate() {
                let own: Vec<FeedItem> = self
                    .fed
                    .extract_if(.., |item| {
                        usize::from(item.shard.0) % self.workers.len() == index
                    })
                    .collect();
                if !own.is_empty() {
                    let (answer, answered) = oneshot::channel();
                    // The worker has ended if the node stops.
                    let _ = worker.send(worker::Mail::Feed(own, answer)).await;
                    answers.push(answered);
                }
            }
            for answered in answers {
                let returned = answered.await.unwrap_or_default();
                self.handle(Input::Returned(returned));
            }
            let Ok(input) = self.mail.try_recv() else {
                return;
            };
            self.handle(input);
        }
    }

    fn work(&mut self, checks: bool) {
        let Some(mut connection) = self.idle.take() else {
            return;
        };
        let work = self.feed.work(Timestamp::now());
        if !checks && work == Work::default() {
            self.idle = Some(connection);
            return;
        }
        self.busy.spawn(async move {
            let receivers = connection.perform(work, checks).await?;
            Ok(Completion::Worked(connection, receivers))
        });
    }

    fn finish(&mut self, done: Result<Completion, Error>) {
        match done {
            Ok(Completion::Connected(connection, stream)) => {
                tracing::info!(redis = ?self.config.address, channels = self.feed.channels(), "connected to Redis");
                self.config.metrics.connects.inc();
                (self.idle, self.stream) = (Some(connection), Some(stream));
                self.handle(Input::Connected);
            }
            Ok(Completion::Worked(connection, receivers)) => {
                self.health.worked();
                self.outage.clear();
                self.idle = Some(connection);
                receivers
                    .into_iter()
                    .for_each(|receivers| self.handle(Input::Claimed(receivers)));
                self.handle(Input::Worked);
            }
            Err(error) => self.reconnect(&error.to_string()),
        }
    }

    fn reconnect(&mut self, why: &str) {
        self.outage.raise(why, self.feed.channels());
        // This empties the list of changes, which would grow during an outage.
        self.handle(Input::Connected);
        let pause = self.health.failed();
        self.connect(pause);
    }

    fn connect(&mut self, after: Duration) {
        (self.idle, self.stream, self.busy) = (None, None, JoinSet::new());
        let (server, notices) = (self.config.address.server.clone(), self.notices.clone());
        let sentinels = self.sentinels.clone();
        self.busy.spawn(async move {
            sleep(after).await;
            let (connection, stream) = Connection::open(server, sentinels, notices).await?;
            Ok(Completion::Connected(Box::new(connection), stream))
        });
    }
}
