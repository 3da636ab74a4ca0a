//! Routes the requests of gateways to the parts of a shard. A request with a sequence number takes
//! effect once, in the order of its gateway's sequence.

use proto::id::GatewayRef;
use proto::message::{
    Command, CommandKind, Join, Joined, Leave, MissedPublications, Published, Query, QueryAnswer,
    QueryKind, Refusal, Reply, Request, SequenceNumber, Since,
};
use proto::namespace::Standby;
use proto::publication::Body;
use proto::quota::Quota;
use proto::time::Timestamp;

use super::Shard;
use super::appending::Appender;
use super::capacity::Creator;
use super::change::ChangeKind;
use super::effect::Decision;
use super::following::Following;
use super::outcome::{Outcome, commit};
use super::presence::Members;
use super::probing::Probing;
use super::publish_table::Admission;
use super::publishing::Publishing;
use super::queries::Queries;
use super::revoking::Revoking;

/// Most counts that a join sends. Ticks send the rest.
const COUNTS_MAX: usize = 16;

impl Shard {
    pub(super) fn answer(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        request: Request,
        decisions: &mut Vec<Decision>,
    ) {
        if let Err(newer) = Following::new(self, now).meet(from) {
            let (to, reply) = (from.clone(), Reply::Gone { newer });
            return decisions.push(Decision::Reply { to, reply });
        }
        self.work.count(&request);
        // A skip does not name its channel, so the default applies to it.
        let mut standby = Standby::Prefer;
        let reply =
            match request {
                Request::Publish(publish) => {
                    standby = self.channels.namespaces.rules(&publish.key).standby;
                    self.in_sequence(now, from, publish.place, decisions, |shard, decisions| {
                        Publishing::new(shard, now, decisions).publish(publish, standby)
                    })
                }
                Request::Command(Command {
                    place,
                    key,
                    kind,
                    accepted_at,
                }) => {
                    if matches!(kind, CommandKind::Probe(_)) {
                        // Otherwise each restart of a single server would add a table to its stored state.
                        self.gateways.drop_earlier_tables(from);
                    } else {
                        standby = self.channels.namespaces.rules(&key).standby;
                    }
                    self.in_sequence(now, from, place, decisions, |shard, decisions| match kind {
                        CommandKind::Probe(number) => {
                            Probing::new(shard).echo(from, number, decisions)
                        }
                        CommandKind::Disconnect => Publishing::new(shard, now, decisions).command(
                            key,
                            Body::Disconnect,
                            accepted_at,
                            standby,
                        ),
                        CommandKind::ClearHistory => Publishing::new(shard, now, decisions)
                            .command(key, Body::Clear, accepted_at, standby),
                        CommandKind::Revoke(change) => Revoking::new(shard, now, decisions).revoke(
                            key,
                            change,
                            accepted_at,
                            standby,
                        ),
                        CommandKind::CacheMiss => {
                            shard.channel_changes.push(ChangeKind::CacheMissed.of(&key));
                            Ok(Outcome::Skipped)
                        }
                    })
                }
                Request::Skip(place) => {
                    self.in_sequence(now, from, place, decisions, |_, _| Ok(Outcome::Skipped))
                }
                Request::Enter(enter) => {
                    self.in_sequence(now, from, enter.place, decisions, |shard, decisions| {
                        let rosters = &shard.channels.rosters;
                        let replaced = shard.presence.revive(&enter.key, &enter.member, rosters);
                        shard.remove_members(now, Vec::from_iter(replaced), decisions);
                        Members::new(shard, now, decisions).enter(from, enter)
                    })
                }
                Request::Exit(exit) => {
                    self.in_sequence(now, from, exit.place, decisions, |shard, decisions| {
                        Members::new(shard, now, decisions).exit(exit)
                    })
                }
                Request::MembersComplete(stated) => {
                    self.in_sequence(now, from, stated.place, decisions, |shard, decisions| {
                        // The members may have been stated to another owner.
                        if stated.to == shard.tenure.fence {
                            shard.gateways.met(from).has_stated_members = true;
                            shard.remove_members(
                                now,
                                shard.channels.rosters.unstated_by(from),
                                decisions,
                            );
                        }
                        Ok(Outcome::Skipped)
                    })
                }
                Request::Revocations(request) => {
                    return Revoking::new(self, now, decisions).copy(from, request);
                }
                Request::Query(Query {
                    id,
                    fence,
                    what: QueryKind::RevocationState { key },
                    ..
                }) if fence == self.tenure.fence => {
                    return Revoking::new(self, now, decisions).query(from, id, &key);
                }
                Request::Query(query) => Reply::Queried {
                    id: query.id,
                    result: self
                        .admit_query(now, &query, decisions)
                        .and_then(|()| Queries::new(self, now).answer(&query.what))
                        .and_then(|it| within(query.bytes_max, it, QueryAnswer::content_bytes)),
                },
                Request::Join(join) => {
                    let Some(result) = self.join(now, from, &join, decisions).transpose() else {
                        return;
                    };
                    Reply::Joined {
                        version: join.version,
                        result,
                    }
                }
                Request::Leave(leave) => {
                    let result = self.leave(now, from, &leave, decisions);
                    if leave.is_unanswered {
                        return;
                    }
                    Reply::Left {
                        version: leave.version,
                        result,
                    }
                }
                Request::RestateEnd(end) => {
                    return Following::new(self, now).end_restatement(from, end);
                }
                // The node answers these requests, not a shard.
                Request::Map { .. }
                | Request::Inspect { .. }
                | Request::Repair(_)
                | Request::Renew(_)
                | Request::NoMembersExcept(_)
                | Request::ReadShared(_) => return,
            };
        decisions.push(Decision::answer(from.clone(), reply, standby));
    }

    /// Performs a request if its turn has come, or repeats its first result.
    fn in_sequence(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        mut place: SequenceNumber,
        decisions: &mut Vec<Decision>,
        perform: impl FnOnce(&mut Self, &mut Vec<Decision>) -> Result<Outcome, Refusal>,
    ) -> Reply {
        place.low_mark = place.low_mark.min(place.sequence);
        let SequenceNumber {
            shard,
            sequence,
            low_mark,
            ..
        } = place;
        let result = self.tenure.check_fence(place.fence).and_then(|()| {
            match self
                .gateways
                .table(from, low_mark)
                .admit(sequence, low_mark)
            {
                Admission::Next => {
                    let outcome = perform(self, decisions);
                    self.emit_webhooks(now, decisions);
                    let result = commit(
                        outcome,
                        from,
                        place,
                        self.channels.format,
                        &mut self.replication,
                    );
                    self.gateways.table(from, low_mark).record(result.clone());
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
        });
        Reply::Published {
            shard,
            sequence,
            result,
        }
    }

    /// A read creates its channel, because the reader will subscribe from the position that it gets.
    fn admit_query(
        &mut self,
        now: Timestamp,
        query: &Query,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        self.tenure.check_fence(query.fence)?;
        if let QueryKind::Read(read) = &query.what
            && self.channels.get(&read.key).is_none()
        {
            self.capacity.check_memory(
                &read.key,
                Creator::Anonymous,
                &self.replication,
                decisions,
            )?;
            self.channels
                .open(&read.key, &self.tenure, &mut self.replication)?;
            self.channels.schedule(now, &read.key);
        }
        Ok(())
    }

    fn leave(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        leave: &Leave,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        // A gateway also leaves the channels that were refused, and they must not be created now. If an
        // older join arrives later after all, the digest of the interest finds it.
        if self.channels.get(&leave.key).is_none()
            && self
                .capacity
                .is_full(&leave.key, Creator::Anonymous, &self.replication)
        {
            return self.tenure.check_fence(leave.fence);
        }
        let verdict = Following::new(self, now).leave(from, leave)?;
        self.emit_webhooks(now, decisions);
        decisions.extend(verdict.decision(&self.tenure, from));
        Ok(())
    }

    /// `None`: the join is out of date, and is not answered.
    fn join(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        join: &Join,
        decisions: &mut Vec<Decision>,
    ) -> Result<Option<Joined>, Refusal> {
        let key = &join.key;
        self.tenure.check_fence(join.fence)?;
        // A gateway that has delivered something has clients that are subscribed already.
        if !matches!(join.since, Since::Delivered(_)) {
            if self.channels.get(key).is_none() {
                self.capacity.check_memory(
                    key,
                    Creator::client(join.is_signed),
                    &self.replication,
                    decisions,
                )?;
            }
            Appender::new(self, now, decisions).branch_before_join(key, from)?;
        }
        let Some(verdict) = Following::new(self, now).join(from, join)? else {
            return Ok(None);
        };
        self.emit_webhooks(now, decisions);
        decisions.extend(verdict.decision(&self.tenure, from));
        if join.is_counted {
            self.send_counts(now, &mut Quota(COUNTS_MAX), decisions);
        }
        let Some(mut joined) = Queries::new(self, now).joined(key, join.since) else {
            return Ok(None);
        };
        // A gateway that continues without a gap keeps its cached event, so a quiet channel has no content.
        if let (Since::Delivered(_), MissedPublications::Publications(_), Some(_)) =
            (join.since, &joined.missed, join.bytes_max)
        {
            joined.cached = None;
        }
        within(join.bytes_max, joined, Joined::content_bytes).map(Some)
    }
}

/// An answer, unless it has more content than its request allows.
fn within<T>(bytes_max: Option<u32>, answer: T, content: fn(&T) -> usize) -> Result<T, Refusal> {
    let bytes = || u32::try_from(content(&answer)).unwrap_or(u32::MAX);
    match bytes_max.map(|most| (bytes(), most)) {
        Some((bytes, most)) if bytes > most => Err(Refusal::TooLarge { bytes }),
        _ => Ok(answer),
    }
}
