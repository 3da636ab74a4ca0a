//! Publishing: each request takes effect once, in the order of its gateway's
//! sequence, and once per idempotency key.

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::id::GatewayRef;
use proto::message::{
    Command, CommandKind, Entry, Idempotency, Publish, PublishResult, Published, Refusal, Sequenced,
};
use proto::namespace::Standby;
use proto::position::{Epoch, Offset, Position};
use proto::publication::{Body, Publication};
use proto::time::{Timestamp, UnixTime};

use super::effect::{Count, Decision};
use super::idempotency;
use super::publish_table::{Admission, PublishTable};
use super::record::{Performed, Record};
use super::{OpenChannel, Shard, Tenure};
use crate::webhooks::ChannelEvent;

/// What a request has changed, for the standbys.
pub(super) enum Done {
    /// A channel that is replicated.
    Replicated {
        key: ChannelKey,
        epoch: Epoch,
        publication: Arc<Publication>,
        idempotency: Option<Idempotency>,
    },
    /// A channel that is not replicated. The standbys receive only the result and the
    /// idempotency key, and no decision waits for their confirmation.
    Alone(Option<Idempotency>),
}

/// An entry that a gateway wants appended.
struct Draft {
    key: ChannelKey,
    body: Body,
    accepted_at: UnixTime,
    idempotency: Option<Idempotency>,
}

impl Shard {
    /// Performs a request exactly once, in the order of the gateway's sequence.
    pub(super) fn sequenced(
        &mut self,
        from: &GatewayRef,
        place: Sequenced,
        perform: impl FnOnce(&mut Self, &mut Option<Done>) -> PublishResult,
    ) -> PublishResult {
        self.check_fence(place.fence)?;
        let low_mark = place.low_mark.min(place.sequence);
        match self.table(from, low_mark).admit(place.sequence, low_mark) {
            Admission::Next => {
                let mut done = None;
                let result = perform(self, &mut done);
                self.table(from, low_mark).record(result.clone());
                self.log_publish(from, place.sequence, low_mark, done, &result);
                result
            }
            // A repeated request is answered under the present fence.
            Admission::Repeat(mut result) => {
                if let Ok(Published::Accepted { fence, .. }) = &mut result {
                    *fence = self.tenure.fence;
                }
                result
            }
            Admission::OutOfSequence { expected } => Err(Refusal::OutOfSequence { expected }),
            Admission::Forgotten => Err(Refusal::Forgotten),
        }
    }

    fn log_publish(
        &mut self,
        from: &GatewayRef,
        sequence: u64,
        low_mark: u64,
        done: Option<Done>,
        result: &PublishResult,
    ) {
        let closed = |idempotency| Record::Close {
            from: from.clone(),
            sequence,
            low_mark,
            result: result.clone(),
            idempotency,
        };
        match done {
            None => self.replication.log(|| closed(None)),
            Some(Done::Alone(key)) => self.replication.mention(|| closed(key)),
            Some(Done::Replicated {
                key,
                epoch,
                publication,
                idempotency,
            }) => self.replication.log(|| {
                let is_unfollowed = !self.format.is_one()
                    && self
                        .channels
                        .get(&key)
                        .is_some_and(|channel| channel.is_unfollowed);
                Record::Publish(Box::new(Performed {
                    is_unfollowed,
                    from: from.clone(),
                    sequence,
                    low_mark,
                    key,
                    epoch,
                    publication,
                    idempotency,
                }))
            }),
        }
    }

    pub(super) fn table(&mut self, from: &GatewayRef, low_mark: u64) -> &mut PublishTable {
        let gateway = self
            .gateways
            .get_mut(&from.id)
            .expect("meet() has added it");
        let silent = &mut self.silent;
        gateway.publishes.get_or_insert_with(|| {
            let known = silent.iter().position(|(known, _)| known == from);
            known
                .and_then(|at| silent.remove(at))
                .map_or_else(|| PublishTable::starting_at(low_mark), |(_, table)| table)
        })
    }

    /// Publishes once per idempotency key, if the request has one.
    pub(super) fn publish_once(
        &mut self,
        now: Timestamp,
        publish: Publish,
        standby: Standby,
        done: &mut Option<Done>,
        decisions: &mut Vec<Decision>,
    ) -> PublishResult {
        let publish = Draft {
            key: publish.key,
            body: Body::Message(publish.content),
            accepted_at: publish.accepted_at,
            idempotency: publish.idempotency,
        };
        let Some(idempotency) = publish.idempotency else {
            return self.publish(now, publish, standby, done, decisions);
        };
        match self.keys.admit(now, &idempotency) {
            idempotency::Admission::New => {}
            idempotency::Admission::Repeat(first) => {
                decisions.push(Decision::Count(Count::PublishRepeated));
                return Ok(Published::Accepted {
                    fence: self.tenure.fence,
                    position: first.position,
                    copies: 1,
                });
            }
            idempotency::Admission::Mismatch => {
                decisions.push(Decision::Count(Count::KeyRefused { full: false }));
                return Err(Refusal::IdempotencyMismatch);
            }
            idempotency::Admission::Full => {
                decisions.push(Decision::Count(Count::KeyRefused { full: true }));
                return Err(Refusal::IdempotencyFull);
            }
        }
        let app = publish.key.app.clone();
        let result = self.publish(now, publish, standby, done, decisions)?;
        if let Published::Accepted { position, .. } = result {
            let is_alone = matches!(done, Some(Done::Alone(_)));
            let first = idempotency::FirstResult { position, is_alone };
            self.keys.remember(now, &idempotency, first, Some(app));
        }
        Ok(result)
    }

    /// Performs a command that is not a probe.
    pub(super) fn command(
        &mut self,
        now: Timestamp,
        command: Command,
        standby: Standby,
        done: &mut Option<Done>,
        decisions: &mut Vec<Decision>,
    ) -> PublishResult {
        if command.kind != CommandKind::Disconnect {
            self.tell_miss(now, &command.key, decisions);
            return Ok(Published::Skipped);
        }
        let draft = Draft {
            key: command.key,
            body: Body::Disconnect,
            accepted_at: command.accepted_at,
            idempotency: None,
        };
        self.publish(now, draft, standby, done, decisions)
    }

    /// Delivers the publication and returns the result that acknowledges it. Both
    /// wait together until the standbys have confirmed the publication.
    fn publish(
        &mut self,
        now: Timestamp,
        publish: Draft,
        standby: Standby,
        done: &mut Option<Done>,
        decisions: &mut Vec<Decision>,
    ) -> PublishResult {
        let key = publish.key;
        if standby == Standby::Require && !self.replication.is_protected() {
            return Err(Refusal::NoStandby);
        }
        if self.is_disk_full && self.namespaces.is_durable(&key) {
            return Err(Refusal::DiskFull);
        }
        if !matches!(publish.body, Body::Disconnect) {
            self.check_room(&key.app, decisions)?;
        }
        let idempotency = publish.idempotency;
        let (position, publication) = self.append(now, &key, decisions, |offset| Publication {
            offset,
            accepted_at: publish.accepted_at,
            body: publish.body,
        })?;
        self.set_check(now, &key);
        let publisher = publication
            .content()
            .and_then(|content| content.publisher());
        if publisher.is_some_and(|publisher| publisher.connection.is_some()) {
            self.tell(
                now,
                &key,
                ChannelEvent::Client(Arc::clone(&publication)),
                decisions,
            );
        }
        *done = match standby {
            Standby::None => Some(Done::Alone(idempotency)),
            _ => self.replication.is_recorded().then_some(Done::Replicated {
                key,
                epoch: position.epoch,
                publication,
                idempotency,
            }),
        };
        Ok(Published::Accepted {
            fence: self.tenure.fence,
            position,
            copies: 1,
        })
    }

    /// Adds a publication to a channel and delivers it. The publication gets its
    /// offset here.
    pub(super) fn append(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
        make: impl FnOnce(Offset) -> Publication,
    ) -> Result<(Position, Arc<Publication>), Refusal> {
        self.branch_if_closed(now, key, decisions)?;
        self.append_entry(now, key, decisions, make)
    }

    /// Appends in the present epoch of the channel, even if it is closed.
    pub(super) fn append_entry(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
        make: impl FnOnce(Offset) -> Publication,
    ) -> Result<(Position, Arc<Publication>), Refusal> {
        let Tenure { shard, fence, .. } = self.tenure;
        let sharing = self.sharing;
        let clock = self.replication.clock(now);
        // What waits for the gate takes memory, whoever follows it.
        let is_waiting = self.replication.is_stalled(now);
        let knows_followers = self.counts(now);
        let OpenChannel {
            channel,
            limits,
            usage,
        } = self.channel(key)?;
        let publication = channel.change(key, usage, |channel| {
            let is_known = channel.is_unfollowed || knows_followers;
            channel.is_unfollowed = is_known && channel.interest.is_empty() && !is_waiting;
            channel.append(clock, limits, make)
        });
        let position = channel.position();
        let to = channel.interest.recipients();
        let is_wide = to.are_many(sharing);
        if is_wide {
            self.work.shared_copy(publication.data().len());
        } else {
            self.work.direct_copies(to.len(), publication.data().len());
        }
        decisions.push(Decision::Deliver {
            is_wide,
            to,
            entry: Entry {
                shard,
                fence,
                key: key.clone(),
                epoch: position.epoch,
                publication: Arc::clone(&publication),
            },
        });
        self.caches.keep(now, key, &publication);
        let bytes = publication.bytes();
        self.repair.push(clock, key.clone(), position.offset, bytes);
        self.release_repaired(now);
        Ok((position, publication))
    }
}
