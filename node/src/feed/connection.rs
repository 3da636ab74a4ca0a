//! The two connections of a node to Redis: one for subscriptions, one for commands.

use std::time::Duration;
use std::{fmt, io};

use redis::aio::{MultiplexedConnection, PubSubSink, PubSubStream};
use redis::sentinel::{Sentinel, SentinelNodeConnectionInfo};
use redis::{
    AsyncCommands, AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo,
    IntoConnectionInfo, Msg, RedisResult,
};

use crate::core::feed::{Notice, REFRESH, Work};
use crate::core::wire;

/// Time without an answer after which Redis counts as gone.
const PATIENCE: Duration = Duration::from_secs(5);

/// Where Redis is.
#[derive(Clone)]
pub struct Address {
    /// With sentinels, only its credentials and its database count.
    server: ConnectionInfo,
    sentinels: Vec<ConnectionInfo>,
    master: String,
}

impl Address {
    /// Takes URLs. `master` is the name that the sentinels know, if there are any.
    ///
    /// # Errors
    /// A URL is not valid. The error does not contain it.
    pub fn new(server: &str, sentinels: &[String], master: &str) -> RedisResult<Self> {
        Ok(Self {
            server: server.into_connection_info()?,
            sentinels: sentinels
                .iter()
                .map(|it| it.as_str().into_connection_info())
                .collect::<Result<_, _>>()?,
            master: master.into(),
        })
    }

    async fn find(&self) -> RedisResult<Client> {
        if self.sentinels.is_empty() {
            return Client::open(self.server.clone());
        }
        let settings = SentinelNodeConnectionInfo::default()
            .set_redis_connection_info(self.server.redis_settings().clone());
        Sentinel::build(self.sentinels.clone())?
            .async_master_for(&self.master, Some(&settings))
            .await
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sentinels.first() {
            None => write!(f, "{}", self.server.addr()),
            Some(sentinel) => write!(f, "{} of sentinel {}", self.master, sentinel.addr()),
        }
    }
}

/// The channels for [`Notice`]s: one for all nodes, and one below it for each node.
#[derive(Clone)]
pub(super) struct Notices {
    all: String,
    me: u64,
}

impl Notices {
    pub(super) fn of(cluster: &str, me: u64) -> Self {
        // Users that may only use Mastodon's channels may use these too.
        Self {
            all: format!("timeline:dunlin:{cluster}"),
            me,
        }
    }

    pub(super) fn decode(&self, message: &Msg) -> Option<Notice> {
        let is_notice = message.get_channel_name().starts_with(&self.all);
        is_notice.then(|| wire::decode(message.get_payload_bytes()).ok())?
    }

    fn to(&self, node: u64) -> String {
        format!("{}:{node}", self.all)
    }
}

pub(super) struct Connection {
    address: Address,
    found: ConnectionAddr,
    notices: Option<Notices>,
    subscriber: PubSubSink,
    commands: MultiplexedConnection,
    /// Redis has refused the last keys, for example because it is full.
    lacks_keys: bool,
}

async fn in_time<T>(work: impl Future<Output = RedisResult<T>>) -> RedisResult<T> {
    tokio::time::timeout(PATIENCE, work)
        .await
        .map_err(io::Error::from)?
}

impl Connection {
    pub(super) async fn open(
        address: Address,
        notices: Option<Notices>,
    ) -> RedisResult<(Self, PubSubStream)> {
        let client = in_time(address.find()).await?;
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(PATIENCE))
            .set_response_timeout(Some(PATIENCE));
        let commands = client
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        let (mut subscriber, stream) = in_time(client.get_async_pubsub()).await?.split();
        // A missing password shows only with the first command.
        in_time(subscriber.ping::<()>()).await?;
        if let Some(notices) = &notices {
            in_time(subscriber.subscribe(&[&notices.all, &notices.to(notices.me)])).await?;
        }
        let found = client.get_connection_info().addr().clone();
        Ok((
            Self {
                address,
                found,
                notices,
                subscriber,
                commands,
                lacks_keys: false,
            },
            stream,
        ))
    }

    /// Returns how many nodes have received a claim, if there was one.
    pub(super) async fn perform(&mut self, work: Work, checks: bool) -> RedisResult<Option<usize>> {
        for channels in work.subscribe.chunks(1_024) {
            in_time(self.subscriber.subscribe(channels)).await?;
        }
        let mut receivers = None;
        for (notice, channels) in work.notices.iter().zip(self.notices.iter().cycle()) {
            let bytes = wire::encode(notice);
            match notice {
                Notice::Claim { .. } => {
                    receivers = Some(self.commands.publish(&channels.all, bytes).await?)
                }
                Notice::Answer { to, .. } => self.commands.publish(channels.to(*to), bytes).await?,
            }
        }
        for channels in work.unsubscribe.chunks(1_024) {
            in_time(self.subscriber.unsubscribe(channels)).await?;
        }
        for channels in Vec::from_iter(work.keys).chunks(1_024) {
            self.set_keys(channels).await?;
        }
        if checks {
            self.check().await?;
        }
        Ok(receivers)
    }

    async fn set_keys(&mut self, channels: &[String]) -> RedisResult<()> {
        let mut pipe = redis::pipe();
        for channel in channels {
            pipe.cmd("SET").arg((
                format!("subscribed:{channel}"),
                1,
                "EX",
                3 * REFRESH.as_secs(),
            ));
        }
        let result = pipe.exec_async(&mut self.commands).await;
        let lacked = std::mem::replace(&mut self.lacks_keys, result.is_err());
        match result {
            // After a failover, the address may lead to the new master.
            Err(error)
                if error.is_io_error() || error.to_string().to_lowercase().contains("readonly") =>
            {
                return Err(error);
            }
            Err(error) if !lacked => {
                tracing::error!(%error, "Redis refuses the keys subscribed:…, so Mastodon publishes no home timelines and notifications")
            }
            _ => {}
        }
        Ok(())
    }

    async fn check(&mut self) -> RedisResult<()> {
        in_time(self.subscriber.ping::<()>()).await?;
        self.commands.ping::<()>().await?;
        // A master that works is kept while no sentinel answers.
        match in_time(self.address.find()).await {
            Ok(master) if *master.get_connection_info().addr() != self.found => {
                Err(io::Error::other("the sentinels name another master").into())
            }
            _ => Ok(()),
        }
    }
}
