//! Queries to owners: member lists of followed channels, and queries of backends. Each goes
//! to one owner, and is repeated until it is answered or has timed out. One whose answer has
//! content waits for an [allowance](super::allowances).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use proto::error::ErrorCode;
use proto::id::{AppId, ConnectionId, GatewayRef};
use proto::message::{Query, QueryKind, Request};
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::channels::Channels;
use super::context::{ChannelAddress, Context, Timer};
use super::effect::Effect;
use crate::attachment::{Attachment, Turn};
use crate::uplink::{DEADLINE, Ticket};

/// After how long without an answer a query is repeated.
const RETRY: Duration = Duration::from_millis(500);
/// Unanswered queries at most. Beyond this, queries of backends are refused.
const PENDING_MAX: usize = 65_536;

/// The unanswered queries, by id.
#[derive(Debug, Default)]
pub(super) struct Queries {
    last_id: u64,
    pending: BTreeMap<u64, PendingQuery>,
}

#[derive(Debug)]
struct PendingQuery {
    shard: ShardId,
    subject: Subject,
    /// The id by which its subject knows it. It gets another one with each allowance.
    first_id: u64,
    /// The fence of the owner for whose content it waits. It is not sent meanwhile.
    deferred_under: Option<Fence>,
    /// When it is sent again. Timers that expire earlier are outdated.
    due: Timestamp,
}

/// What a query is for.
#[derive(Debug)]
pub(super) enum Subject {
    /// The next page of the member list of a followed channel.
    Roster(ChannelAddress),
    /// The number of members of a followed channel that has no list.
    Total(ChannelAddress),
    /// A query of a backend.
    Backend {
        ticket: Ticket,
        what: QueryKind,
        deadline: Timestamp,
    },
}

impl Queries {
    pub(super) fn shard(&self, id: u64) -> Option<ShardId> {
        self.pending.get(&id).map(|query| query.shard)
    }

    /// A backend queries the owner of a shard; `None`: of the channel in the query.
    pub(super) fn ask_for_backend(
        &mut self,
        context: &mut Context<'_>,
        channels: &mut Channels,
        ticket: Ticket,
        shard: Option<ShardId>,
        what: QueryKind,
    ) {
        let route = match shard {
            Some(shard) => context.owners.get(shard),
            None => what.key().map(|key| context.owners.of(key)),
        };
        let Some(route) = route else {
            return context
                .effects
                .push(refusal(ticket, ErrorCode::Unavailable));
        };
        if self.pending.len() >= PENDING_MAX {
            return context.effects.push(refusal(ticket, ErrorCode::Overloaded));
        }
        let deadline = context.now + DEADLINE;
        self.begin(
            context,
            channels,
            route.shard,
            Subject::Backend {
                ticket,
                what,
                deadline,
            },
        );
    }

    /// Asks the owner for a page of a member list or for the number of members, if one of
    /// them is needed.
    pub(super) fn ask_for_members(
        &mut self,
        context: &mut Context<'_>,
        channels: &mut Channels,
        channel: &ChannelAddress,
    ) {
        let Some(presence) = channels.get_mut(channel).and_then(Attachment::presence) else {
            return;
        };
        let id = self.last_id + 1;
        let subject = match presence.roster.turn(context.now, || random(context.me, id)) {
            Turn::Now if presence.roster.ask(id) => Subject::Roster(channel.clone()),
            Turn::Now if presence.ask_total(id) => Subject::Total(channel.clone()),
            Turn::At(end) => return context.timers.set(end, Timer::Roster(channel.clone())),
            Turn::Now | Turn::Later => return,
        };
        self.begin(context, channels, channel.shard, subject);
    }

    /// The timer of a query has expired.
    pub(super) fn repeat(&mut self, context: &mut Context<'_>, channels: &mut Channels, id: u64) {
        if self
            .pending
            .get(&id)
            .is_some_and(|query| query.due <= context.now)
        {
            self.send(context, channels, id);
        }
    }

    /// Plans the next repetition.
    pub(super) fn repeat_after(&mut self, context: &mut Context<'_>, id: u64, pause: Duration) {
        if let Some(query) = self.pending.get_mut(&id) {
            query.due = context.now + pause;
            context.timers.set(query.due, Timer::Query(id));
        }
    }

    /// The answer to a query has content. Returns its app if that is news.
    pub(super) fn defer(&mut self, id: u64, fence: Fence) -> Option<&AppId> {
        let query = self.pending.get_mut(&id)?;
        let is_news = query.deferred_under.replace(fence).is_none();
        is_news.then(|| query.subject.app())?
    }

    /// Sends a deferred query with a new id and an allowance. Returns that id, if it is still wanted.
    pub(super) fn send_with_allowance(
        &mut self,
        context: &mut Context<'_>,
        channels: &mut Channels,
        id: u64,
        allowance: u32,
    ) -> Option<u64> {
        self.pending.get_mut(&id)?.deferred_under.take()?;
        let query = self.pending.remove(&id)?;
        self.last_id += 1;
        self.pending.insert(self.last_id, query);
        self.send_within(context, channels, self.last_id, allowance);
        self.pending
            .contains_key(&self.last_id)
            .then_some(self.last_id)
    }

    /// Sends a query, or ends it if its answer is no longer wanted.
    pub(super) fn send(&mut self, context: &mut Context<'_>, channels: &mut Channels, id: u64) {
        self.send_within(context, channels, id, 0);
    }

    fn send_within(
        &mut self,
        context: &mut Context<'_>,
        channels: &mut Channels,
        id: u64,
        allowance: u32,
    ) {
        let Some(query) = self.pending.get_mut(&id) else {
            return;
        };
        let (shard, fence) = (query.shard, context.owners[query.shard].fence);
        query.deferred_under.take_if(|known| *known != fence);
        let is_deferred = query.deferred_under.is_some();
        let Some(what) = query
            .subject
            .question(context.now, channels, query.first_id)
        else {
            let code = match is_deferred {
                true => ErrorCode::Overloaded,
                false => ErrorCode::Unavailable,
            };
            context.effects.extend(self.refuse(id, code));
            self.end(id);
            return;
        };
        if !is_deferred {
            let bytes_max = context.bytes_max(allowance);
            let query = Query {
                id,
                shard,
                fence,
                what,
                bytes_max,
            };
            context.send(shard, Request::Query(query));
        }
        self.repeat_after(context, id, RETRY);
    }

    /// The owner has refused a query. Only backends get this answer; other queries are repeated.
    pub(super) fn refuse(&mut self, id: u64, code: ErrorCode) -> Option<Effect> {
        let Subject::Backend { ticket, .. } = self.pending.get(&id)?.subject else {
            return None;
        };
        self.end(id);
        Some(refusal(ticket, code))
    }

    /// Returns the subject, and the id by which that knows the query.
    pub(super) fn end(&mut self, id: u64) -> Option<(u64, Subject)> {
        let query = self.pending.remove(&id)?;
        Some((query.first_id, query.subject))
    }

    fn begin(
        &mut self,
        context: &mut Context<'_>,
        channels: &mut Channels,
        shard: ShardId,
        subject: Subject,
    ) {
        self.last_id += 1;
        let due = context.now;
        self.pending.insert(
            self.last_id,
            PendingQuery {
                shard,
                subject,
                first_id: self.last_id,
                deferred_under: None,
                due,
            },
        );
        self.send(context, channels, self.last_id);
    }
}

impl Subject {
    fn app(&self) -> Option<&AppId> {
        match self {
            Self::Roster(channel) | Self::Total(channel) => Some(&channel.key.app),
            Self::Backend {
                what: QueryKind::Channels { app, .. },
                ..
            } => Some(app),
            Self::Backend { what, .. } => what.key().map(|key| &key.app),
        }
    }

    /// What the query with this id asks; `None`: its answer is no longer wanted.
    fn question(&self, now: Timestamp, channels: &mut Channels, id: u64) -> Option<QueryKind> {
        match self {
            Self::Roster(channel) => {
                let roster = &channels.get_mut(channel)?.presence()?.roster;
                let (key, after) = (channel.key.clone(), roster.last_fetched());
                roster
                    .awaits(id)
                    .then_some(QueryKind::Roster { key, after })
            }
            Self::Total(channel) => {
                let presence = channels.get_mut(channel)?.presence()?;
                let key = channel.key.clone();
                presence.ask_total(id).then_some(QueryKind::Channel { key })
            }
            Self::Backend { what, deadline, .. } => (*deadline > now).then(|| what.clone()),
        }
    }
}

pub(super) fn refusal(ticket: Ticket, code: ErrorCode) -> Effect {
    Effect::QueryReply {
        ticket,
        result: Err(code),
    }
}

/// A number that differs between gateways and between their queries.
fn random(gateway: &GatewayRef, query: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (ConnectionId::gateway_half(gateway), query).hash(&mut hasher);
    hasher.finish()
}
