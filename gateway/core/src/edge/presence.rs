//! The members of this gateway: joins and exits for the owners, and restatements to new
//! owners.
//!
//! All of them go through the uplink of the shard, in one order, so a restatement cannot
//! contradict a later exit. A restatement sends a few hundred members at a time, when the
//! earlier ones have been answered, and only members that still exist.
//!
//! In a namespace that only counts members, owners receive the number of subscribers, and
//! nothing about each member.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::{NoMembersExcept, Request};
use proto::position::Position;
use proto::presence::{Member, User};
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::{Edge, Effect, Shard, Timer};
use crate::attachment::{Ask, Place, Step};
use crate::uplink::Statement;

/// Unanswered statements of a shard, up to which a restatement continues.
const TOGETHER: usize = 256;

/// A member of this gateway.
#[derive(Debug)]
pub(super) struct Present {
    place: Place,
    user: User,
    users_max: Option<u32>,
    /// An owner may have received it.
    stated: bool,
}

/// A restatement that is running or waiting. It continues after the last stated member.
#[derive(Debug, Default)]
pub(super) struct Stating {
    last: Option<(ChannelKey, ConnectionId)>,
}

impl Edge {
    /// A client becomes a member of a channel that its worker follows. `cursor`: it resumes
    /// from there.
    pub(super) fn enter(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        (member, users_max): (Member, Option<u32>),
        (place, cursor): (Place, Option<Position>),
        effects: &mut Vec<Effect>,
    ) {
        let id = self.sharding.shard_of(key);
        let Member { connection, user } = member.clone();
        self.change(now, id, key, effects, |attachment, _| {
            attachment.enter(connection, place, Arc::clone(&user.id), cursor);
            Ask::No
        });
        let shard = self.shard(id);
        // A restatement sends the first member, because it also reports that all members
        // are known.
        let is_first = !shard.has_stated;
        let present = Present {
            place,
            user,
            users_max,
            stated: !is_first,
        };
        shard.members.insert((key.clone(), connection), present);
        if is_first {
            self.state_all(now, id, effects);
        } else {
            let statement = Statement::Enter(key.clone(), member, users_max);
            self.state(now, id, statement, effects);
        }
    }

    /// A client becomes a member of a channel whose members are only counted.
    pub(super) fn attend(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        Member { connection, user }: Member,
        (place, cursor): (Place, Option<Position>),
        effects: &mut Vec<Effect>,
    ) {
        let id = self.sharding.shard_of(key);
        self.change(now, id, key, effects, |attachment, steps| {
            attachment.attend(connection, place, user, cursor, steps);
            Ask::No
        });
    }

    /// A client watches the members of a channel that its worker follows.
    pub(super) fn watch(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        connection: ConnectionId,
        place: Place,
        effects: &mut Vec<Effect>,
    ) {
        let id = self.sharding.shard_of(key);
        self.change(now, id, key, effects, |attachment, steps| {
            attachment.watch(connection, place, steps);
            Ask::No
        });
    }

    /// A client is no longer a member.
    pub(super) fn exit(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        connection: ConnectionId,
        effects: &mut Vec<Effect>,
    ) {
        let id = self.sharding.shard_of(key);
        let shard = self.shard(id);
        if let Some(attachment) = shard.channels.get_mut(key) {
            attachment.exit(connection);
        }
        let present = shard.members.remove(&(key.clone(), connection));
        if present.is_some_and(|present| present.stated) {
            self.state(now, id, Statement::Exit(key.clone(), connection), effects);
        }
    }

    /// A client has lost its connection, and may reconnect in a moment.
    pub(super) fn linger(
        &mut self,
        now: Timestamp,
        key: ChannelKey,
        connection: ConnectionId,
        grace: Duration,
    ) {
        self.timers.set(now + grace, Timer::Exit(key, connection));
    }

    fn state(
        &mut self,
        now: Timestamp,
        id: ShardId,
        statement: Statement,
        effects: &mut Vec<Effect>,
    ) {
        let shard = self.shard(id);
        shard.uplink.state(statement);
        shard.send(now, effects);
        self.busy.insert(id);
    }

    /// The owner has answered the join of a member.
    pub(super) fn entered(
        &mut self,
        now: Timestamp,
        id: ShardId,
        key: &ChannelKey,
        connection: ConnectionId,
        result: Result<Position, ErrorCode>,
        effects: &mut Vec<Effect>,
    ) {
        let shard = self.shard(id);
        let Some(present) = shard.members.get(&(key.clone(), connection)) else {
            return;
        };
        let (place, user, users_max) = (present.place, present.user.clone(), present.users_max);
        match result {
            Ok(position) => {
                self.change(now, id, key, effects, |attachment, steps| {
                    attachment.entered(connection, position, steps);
                    Ask::No
                });
            }
            // The owner no longer has the result. Repeating the join is harmless.
            Err(ErrorCode::UnknownOutcome) => {
                let member = Member { connection, user };
                let statement = Statement::Enter(key.clone(), member, users_max);
                self.state(now, id, statement, effects);
            }
            Err(code) => {
                shard.members.remove(&(key.clone(), connection));
                if let Some(attachment) = shard.channels.get_mut(key) {
                    attachment.exit(connection);
                }
                let key = key.clone();
                let step = Step::Refused {
                    place,
                    connection,
                    code,
                };
                effects.push(Effect::Step { key, step });
            }
        }
    }

    /// Informs nodes about shards without members.
    pub(super) fn tick_greetings(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        for node in self.nodes.greet(now) {
            let stated = self.shards.iter().filter(|shard| shard.has_stated);
            let except = stated.map(|shard| shard.id).collect();
            let request = Request::NoMembersExcept(NoMembersExcept { except });
            effects.push(Effect::Request { node, request });
        }
    }

    /// There is a new owner, or this gateway has a new incarnation: states all members of a
    /// shard.
    pub(super) fn state_all(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        self.shard(id).stating = Some(Stating::default());
        self.go_on_stating(id);
        self.shard(id).send(now, effects);
        self.busy.insert(id);
    }

    /// States more members, if the earlier ones have been answered.
    pub(super) fn go_on_stating(&mut self, id: ShardId) {
        let Shard {
            uplink,
            members,
            stating,
            has_stated,
            fence,
            ..
        } = self.shard(id);
        let room = TOGETHER.saturating_sub(uplink.statements());
        let Some(Stating { last }) = stating.as_mut().filter(|_| room > 0) else {
            return;
        };
        *has_stated = true;
        let from = last.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = members.range_mut((from, Bound::Unbounded));
        for (key, present) in rest.by_ref().take(room) {
            let (channel, connection) = key.clone();
            let user = present.user.clone();
            present.stated = true;
            let member = Member { connection, user };
            uplink.state(Statement::Enter(channel, member, present.users_max));
            *last = Some(key.clone());
        }
        if rest.next().is_none() {
            uplink.state(Statement::All(*fence));
            *stating = None;
        }
    }
}
