//! The messages and commands of gateways: when the owner refuses them, and how an idempotency key
//! makes a publish take effect once.

use std::sync::Arc;

use proto::channel::{ChannelKey, is_session_channel};
use proto::content::Content;
use proto::message::{Idempotency, Publish, Refusal};
use proto::namespace::Standby;
use proto::position::Position;
use proto::publication::{Body, Publication};
use proto::time::{Timestamp, UnixTime};

use super::Shard;
use super::appending::{Appended, Appender};
use super::capacity::{Capacity, Creator};
use super::change::{ChangeKind, ChannelChange};
use super::effect::{Count, Decision};
use super::idempotency::{Admission, FirstResult, Keys};
use super::outcome::Outcome;

/// Performs one request whose turn in the gateway's sequence has come.
pub(super) struct Publishing<'a> {
    appender: Appender<'a>,
    capacity: &'a Capacity,
    keys: &'a mut Keys,
    channel_changes: &'a mut Vec<ChannelChange>,
}

impl<'a> Publishing<'a> {
    pub(super) fn new(
        shard: &'a mut Shard,
        now: Timestamp,
        decisions: &'a mut Vec<Decision>,
    ) -> Self {
        Self {
            appender: Appender {
                now,
                tenure: &shard.tenure,
                census: &shard.gateways.census,
                channels: &mut shard.channels,
                replication: &mut shard.replication,
                work: &mut shard.work,
                decisions,
            },
            capacity: &shard.capacity,
            keys: &mut shard.keys,
            channel_changes: &mut shard.channel_changes,
        }
    }

    /// Publishes a message, once per idempotency key. `standby` is the rule of its channel.
    pub(super) fn publish(
        &mut self,
        publish: Publish,
        standby: Standby,
    ) -> Result<Outcome, Refusal> {
        let Publish {
            key,
            content,
            accepted_at,
            idempotency,
            ..
        } = publish;
        if let Some(idempotency) = &idempotency
            && let Some(first) = self.first_position(idempotency)?
        {
            return Ok(Outcome::Accepted(first));
        }
        if let Some(version) = &content.keeping().version
            && !content.keeping().is_transient
            && let Some(channel) = self.appender.channels.get(&key)
            && channel.has_version(version)
        {
            return Ok(Outcome::Accepted(channel.position()));
        }
        self.check_copies(&key, standby)?;
        if self.capacity.is_congested {
            return Err(Refusal::Overloaded);
        }
        let Appender {
            replication,
            decisions,
            ..
        } = &mut self.appender;
        let is_of_client = has_client_connection(&content);
        if key.channel.is_of_hashed_session() {
            self.capacity.check_commands(&key, decisions)?;
        } else if !(key.channel.user().is_some() && content.is_ending_order()) {
            let user = content.publisher().and_then(|it| it.user.as_deref());
            let creator = match is_of_client || is_session_channel(key.channel.as_str()) {
                true => Creator::client(user.is_some_and(|user| !user.is_empty())),
                false => Creator::Backend,
            };
            self.capacity
                .check_memory(&key, creator, replication, decisions)?;
            if idempotency.is_some() {
                self.capacity.check_key(&key, decisions)?;
            }
        }
        let appended = self.append(key, Body::Message(content), accepted_at)?;
        if is_of_client {
            let change = ChangeKind::ClientPublished(Arc::clone(&appended.publication));
            self.channel_changes.push(change.of(&appended.key));
        }
        if let Some(idempotency) = &idempotency {
            let first = FirstResult {
                position: appended.position,
                is_unreplicated: appended.is_unreplicated,
            };
            let app = appended.key.app.clone();
            self.keys
                .remember(self.appender.now, idempotency, first, Some(app));
        }
        Ok(Outcome::Appended(appended, idempotency))
    }

    /// Appends the entry of a command, even if its app has no memory left.
    pub(super) fn command(
        &mut self,
        key: ChannelKey,
        body: Body,
        accepted_at: UnixTime,
        standby: Standby,
    ) -> Result<Outcome, Refusal> {
        self.check_copies(&key, standby)?;
        let appended = self.append(key, body, accepted_at)?;
        Ok(Outcome::Appended(appended, None))
    }

    /// The position of the first publish with this key. `None`: the key is new.
    fn first_position(&mut self, idempotency: &Idempotency) -> Result<Option<Position>, Refusal> {
        let (count, result) = match self.keys.admit(self.appender.now, idempotency) {
            Admission::New => return Ok(None),
            Admission::Repeat(first) => (Count::PublishRepeated, Ok(Some(first.position))),
            Admission::Mismatch => (
                Count::KeyRefused { full: false },
                Err(Refusal::IdempotencyMismatch),
            ),
            Admission::Full => (
                Count::KeyRefused { full: true },
                Err(Refusal::IdempotencyFull),
            ),
        };
        self.appender.decisions.push(Decision::Count(count));
        result
    }

    /// Refuses a publication that would lack a copy which its namespace requires.
    fn check_copies(&self, key: &ChannelKey, standby: Standby) -> Result<(), Refusal> {
        if standby == Standby::Require && !self.appender.replication.is_protected() {
            return Err(Refusal::NoStandby);
        }
        if self.capacity.is_disk_full && self.appender.channels.namespaces.rules(key).is_durable {
            return Err(Refusal::DiskFull);
        }
        Ok(())
    }

    fn append(
        &mut self,
        key: ChannelKey,
        body: Body,
        accepted_at: UnixTime,
    ) -> Result<Appended, Refusal> {
        self.appender.append(key, |offset| Publication {
            offset,
            accepted_at,
            body,
        })
    }
}

fn has_client_connection(content: &Content) -> bool {
    content
        .publisher()
        .is_some_and(|publisher| publisher.connection.is_some())
}
