//! The two connections of a node to Redis: one for subscriptions, one for commands.

use redis::{Msg, Value, cmd};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::ROUND;
use super::address::Server;
use super::link::{Error, Link, OPENING, Role, within};
use super::sentinels::Sentinels;
use crate::core::feed::{Notice, REFRESH, Work};
use crate::core::wire;

/// Channels in one request. It must fit into the socket of a stalled Redis, because TCP ends a
/// connection whose data is not taken.
const CHUNK: usize = 256;

/// The messages of the subscriptions, and at last the reason why they end.
pub(super) type Messages = mpsc::Receiver<Result<Msg, Error>>;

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
    notices: Option<Notices>,
    subscriber: Link,
    commands: Link,
    /// Ends the messages when the sentinels name another master.
    _failover: JoinSet<()>,
}

impl Connection {
    pub(super) async fn open(
        mut server: Server,
        sentinels: Option<Sentinels>,
        notices: Option<Notices>,
    ) -> Result<(Self, Messages), Error> {
        let (inbox, messages) = mpsc::channel(ROUND);
        let mut failover = JoinSet::new();
        let commands = match sentinels {
            None => Link::open(&server).await?,
            Some(mut sentinels) => {
                let mut useless = Vec::new();
                let mut found = Err(Error::Closed);
                for place in sentinels.masters().await? {
                    server.place = place;
                    found = open_master(&server).await;
                    if found.is_ok() {
                        break;
                    }
                    useless.push(server.place.clone());
                }
                let link = found
                    .map_err(|why| Error::Failed(format!("master {}: {why}", server.place)))?;
                let (replaced, inbox) = (
                    sentinels.replaced(server.place.clone(), useless),
                    inbox.clone(),
                );
                failover.spawn(async move { drop(inbox.send(Err(replaced.await)).await) });
                link
            }
        };
        let mut subscriber = Link::open_as(Role::Subscriber(inbox), &server).await?;
        if let Some(notices) = &notices {
            let channels = [notices.all.clone(), notices.to(notices.me)];
            within(OPENING, subscriber.change("SUBSCRIBE", &channels)).await?;
        }
        let connection = Self {
            notices,
            subscriber,
            commands,
            _failover: failover,
        };
        Ok((connection, messages))
    }

    /// Returns how many nodes have received a claim, if there was one.
    pub(super) async fn perform(
        &mut self,
        work: Work,
        checks: bool,
    ) -> Result<Option<usize>, Error> {
        for channels in work.subscribe.chunks(CHUNK) {
            self.subscriber.change("SUBSCRIBE", channels).await?;
        }
        let mut receivers = None;
        for (notice, channels) in work.notices.iter().zip(self.notices.iter().cycle()) {
            let bytes = wire::encode(notice);
            match notice {
                Notice::Claim { .. } => {
                    receivers = Some(self.commands.publish(&channels.all, &bytes).await?)
                }
                Notice::Answer { to, .. } => {
                    self.commands.publish(&channels.to(*to), &bytes).await?;
                }
            }
        }
        for channels in work.unsubscribe.chunks(CHUNK) {
            self.subscriber.change("UNSUBSCRIBE", channels).await?;
        }
        for channels in Vec::from_iter(work.keys).chunks(CHUNK) {
            self.set_keys(channels).await?;
        }
        if checks {
            self.subscriber.ping().await?;
            self.commands.ping().await?;
        }
        Ok(receivers)
    }

    async fn set_keys(&mut self, channels: &[String]) -> Result<(), Error> {
        let mut pipe = redis::pipe();
        for channel in channels {
            pipe.cmd("SET").arg((
                format!("subscribed:{channel}"),
                1,
                "EX",
                3 * REFRESH.as_secs(),
            ));
        }
        match self.commands.run(&pipe).await {
            // After a failover, the address may lead to the new master, so `READONLY` ends the connection.
            Err(error @ Error::Refused { .. }) if !error.is_one_of(&["READONLY"]) => {
                super::conditions::keys_refused(error);
                Ok(())
            }
            result => result,
        }
    }
}

/// A sentinel that is behind may name a replica. For a user that may not ask, its word counts.
async fn open_master(server: &Server) -> Result<Link, Error> {
    let mut link = Link::open(server).await?;
    match within(OPENING, link.ask::<Vec<Value>>(&cmd("ROLE"))).await {
        Ok(role) if role.first() == Some(&Value::BulkString(b"master".into())) => Ok(link),
        Ok(_) => Err(Error::Failed("it is a replica".into())),
        Err(Error::Refused { .. }) => Ok(link),
        Err(error) => Err(error),
    }
}
