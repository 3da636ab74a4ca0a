//! Queries to owners: member lists of followed channels, and queries of backends. Each goes
//! to one owner, and is repeated until it is answered or has timed out.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::id::{ConnectionId, GatewayRef, NodeRef};
use proto::message::{Query, QueryAnswer, QueryKind, Refusal, Request};
use proto::presence::RosterPage;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::{Edge, Effect, SOON, Timer};
use crate::attachment::{Ask, Turn};
use crate::uplink::{DEADLINE, Ticket};

/// How soon an owner is asked again that does not know all members yet.
const AGAIN: Duration = Duration::from_millis(250);
/// After how long without an answer a query is repeated. Queries change nothing, so
/// repeating them is harmless.
const RETRY: Duration = Duration::from_millis(500);
/// Unanswered queries of backends at most. Beyond this, queries are refused.
const ASKED_MAX: usize = 65_536;

/// An unanswered query.
#[derive(Debug)]
pub(super) struct Asking {
    shard: ShardId,
    wanted: Wanted,
    due: Timestamp,
}

#[derive(Debug)]
enum Wanted {
    /// The next page of the member list of a followed channel.
    Roster(ChannelKey),
    /// The number of members of a followed channel that has no list.
    Total(ChannelKey),
    /// A query of a backend.
    Told {
        ticket: Ticket,
        what: QueryKind,
        deadline: Timestamp,
    },
}

impl Edge {
    /// A backend queries the owner of a shard.
    pub(super) fn query(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        shard: Option<ShardId>,
        what: QueryKind,
        effects: &mut Vec<Effect>,
    ) {
        let of_channel = |key| self.sharding.shard_of(key);
        let shard = shard.or(what.key().map(of_channel));
        let refused = |code| Effect::QueryReply {
            ticket,
            result: Err(code),
        };
        let is_there = |shard: &ShardId| usize::from(shard.0) < self.shards.len();
        let Some(shard) = shard.filter(is_there) else {
            return effects.push(refused(ErrorCode::Unavailable));
        };
        if self.asking.len() >= ASKED_MAX {
            return effects.push(refused(ErrorCode::Overloaded));
        }
        let deadline = now + DEADLINE;
        let wanted = Wanted::Told {
            ticket,
            what,
            deadline,
        };
        self.open_query(now, shard, wanted, effects);
    }

    /// Asks the owner for a page of a member list or for the number of members, if one of
    /// them is needed.
    pub(super) fn ask_roster(
        &mut self,
        now: Timestamp,
        id: ShardId,
        key: &ChannelKey,
        effects: &mut Vec<Effect>,
    ) {
        let query = self.queries + 1;
        let shard = &mut self.shards[usize::from(id.0)];
        let Some(attachment) = shard.channels.get_mut(key) else {
            return;
        };
        match attachment.turn(now, || random(&self.me, query)) {
            Turn::Now if attachment.ask_roster(query).is_some() => {
                self.open_query(now, id, Wanted::Roster(key.clone()), effects);
            }
            Turn::Now if attachment.ask_total(query) => {
                self.open_query(now, id, Wanted::Total(key.clone()), effects);
            }
            Turn::At(end) => self.timers.set(end, Timer::Roster(id, key.clone())),
            Turn::Now | Turn::Later => {}
        }
    }

    fn open_query(
        &mut self,
        now: Timestamp,
        shard: ShardId,
        wanted: Wanted,
        effects: &mut Vec<Effect>,
    ) {
        self.queries += 1;
        let asking = Asking {
            shard,
            wanted,
            due: now,
        };
        self.asking.insert(self.queries, asking);
        self.send_query(now, self.queries, effects);
    }

    pub(super) fn query_again(&mut self, now: Timestamp, query: u64, effects: &mut Vec<Effect>) {
        if self
            .asking
            .get(&query)
            .is_some_and(|asking| asking.due <= now)
        {
            self.send_query(now, query, effects);
        }
    }

    fn send_query(&mut self, now: Timestamp, query: u64, effects: &mut Vec<Effect>) {
        let Some(asking) = self.asking.get_mut(&query) else {
            return;
        };
        let shard = &mut self.shards[usize::from(asking.shard.0)];
        let what = match &asking.wanted {
            Wanted::Roster(key) => {
                let attachment = shard.channels.get(key);
                let after = attachment.and_then(|it| it.asks_roster(query));
                let key = key.clone();
                after.map(|after| QueryKind::Roster { key, after })
            }
            Wanted::Total(key) => {
                let attachment = shard.channels.get_mut(key);
                let asks = attachment.is_some_and(|it| it.ask_total(query));
                let key = key.clone();
                asks.then_some(QueryKind::Channel { key })
            }
            Wanted::Told { what, deadline, .. } => (*deadline > now).then(|| what.clone()),
        };
        let Some(what) = what else {
            if let Some(Asking {
                wanted: Wanted::Told { ticket, .. },
                ..
            }) = self.asking.remove(&query)
            {
                let result = Err(ErrorCode::Unavailable);
                effects.push(Effect::QueryReply { ticket, result });
            }
            return;
        };
        effects.push(Effect::Request {
            node: shard.owner.id.clone(),
            request: Request::Query(Query {
                id: query,
                shard: asking.shard,
                fence: shard.fence,
                what,
            }),
        });
        asking.due = now + RETRY;
        self.timers.set(asking.due, Timer::Query(query));
    }

    /// An owner has answered, or a node that is not the owner.
    pub(super) fn queried(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        query: u64,
        result: Result<QueryAnswer, Refusal>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Asking { shard: id, .. }) = self.asking.get(&query) else {
            return;
        };
        let id = *id;
        match result {
            Ok(told) => self.told(now, from, query, told, effects),
            Err(Refusal::NotOwner { owner, fence }) => {
                let before = self.shard(id).fence;
                self.reroute(now, id, owner, fence, effects);
                if self.shard(id).fence > before {
                    self.send_query(now, query, effects);
                } else if let Some(asking) = self.asking.get_mut(&query) {
                    asking.due = now + SOON;
                    self.timers.set(asking.due, Timer::Query(query));
                }
            }
            // The timer repeats it.
            Err(_) => {}
        }
    }

    fn told(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        query: u64,
        told: QueryAnswer,
        effects: &mut Vec<Effect>,
    ) {
        let fence = told.fence();
        let Some(Asking { shard: id, .. }) = self.asking.get(&query) else {
            return;
        };
        let id = *id;
        if fence < self.shard(id).floor {
            return;
        }
        let Some(Asking { wanted, .. }) = self.asking.remove(&query) else {
            return;
        };
        self.heard_from_owner(now, id, from, fence, None, effects);
        match (wanted, told) {
            (Wanted::Told { ticket, .. }, told) => {
                let result = Ok(told);
                effects.push(Effect::QueryReply { ticket, result });
            }
            (Wanted::Roster(key), QueryAnswer::Roster(page)) => {
                self.take_page(now, id, key, query, page, effects);
            }
            (Wanted::Total(key), QueryAnswer::Channel(counts)) => {
                self.change(now, id, &key, effects, |attachment, steps| {
                    attachment.set_total(counts.subscribers, steps);
                    Ask::No
                });
            }
            (Wanted::Roster(_) | Wanted::Total(_), _) => effects.push(Effect::Malformed),
        }
    }

    fn take_page(
        &mut self,
        now: Timestamp,
        id: ShardId,
        key: ChannelKey,
        query: u64,
        page: RosterPage,
        effects: &mut Vec<Effect>,
    ) {
        let mut is_early = false;
        if let Some(attachment) = self.shard(id).channels.get_mut(&key) {
            is_early = attachment.take_page(query, page);
        }
        if is_early {
            self.timers.set(now + AGAIN, Timer::Roster(id, key));
        } else {
            self.change(now, id, &key, effects, |attachment, steps| {
                attachment.look_at_roster(steps);
                Ask::No
            });
        }
    }
}

/// A number that differs between gateways and between their queries.
fn random(gateway: &GatewayRef, query: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (ConnectionId::gateway_half(gateway), query).hash(&mut hasher);
    hasher.finish()
}
