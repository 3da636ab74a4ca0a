//! Whether the user of a connection may have it: by the user's revocation state, and by the number of its
//! connections. The worker sees each token that a session receives, so no protocol can skip this.
//!
//! While the revocation state is not known, the connection is *suspended*: its commands and its output wait,
//! except keep-alives. If it ends in that state, what has waited is dropped.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::app::App;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::outcome::Operation;
use proto::revocation::KEPT_AFTER_END;
use proto::shard::ShardId;

use super::Clients;
use crate::admission::users::{TOO_MANY, UserCounts};
use crate::connection::Connection;
use crate::limits::Limiter;
use crate::protocol::{Close, CloseReason, RefusedRequest};
use crate::revocations::{Bar, Revocations, ShardRevocations};
use crate::workers::ConnectionIndex;

/// After a longer time without a lease, a revocation state may have come and gone.
const LAPSE_MAX: Duration = Duration::from_secs(KEPT_AFTER_END.as_secs() / 2);

/// What a worker knows about users.
#[derive(Debug, Default)]
pub(super) struct Users {
    revocations: Arc<Revocations>,
    /// Whether the edge does not know yet that these are applied.
    is_unreported: bool,
    /// Only for the connections that have a user, so that the others cost nothing.
    proofs: HashMap<ConnectionIndex, Proof>,
    /// The connections that depend on the revocations of a shard.
    by_shard: BTreeSet<(ShardId, ConnectionIndex)>,
    /// The shards of the further ids of a connection. Few have any.
    of_members: HashMap<ConnectionIndex, Vec<ShardId>>,
    counts: UserCounts,
}

/// Who ends the connections of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::worker) enum Caller {
    Backend,
    Operator,
}

/// What one connection has proved.
#[derive(Debug)]
struct Proof {
    /// The channel of its user. Only this one counts for the limit.
    user: Option<ChannelName>,
    /// The earliest `iat` of the tokens with a user that it has shown.
    issued_at: u64,
    /// The shard of its user's revocation state. `None`: it has no user, or its app is not revocable.
    shard: Option<ShardId>,
    is_counted: bool,
}

impl Default for Proof {
    fn default() -> Self {
        Self {
            user: None,
            issued_at: u64::MAX,
            shard: None,
            is_counted: false,
        }
    }
}

impl Users {
    /// Sets the shards of a connection's user and of its further ids. Returns whether it has more than before.
    fn set_shards(
        &mut self,
        index: ConnectionIndex,
        own: Option<ShardId>,
        further: Vec<ShardId>,
    ) -> bool {
        let Some(proof) = self.proofs.get_mut(&index) else {
            return false;
        };
        let own_before = std::mem::replace(&mut proof.shard, own);
        let further_before = self.of_members.remove(&index).unwrap_or_default();
        for shard in own_before.iter().chain(&further_before) {
            self.by_shard.remove(&(*shard, index));
        }
        let all = own.iter().chain(&further);
        self.by_shard.extend(all.map(|shard| (*shard, index)));
        let has_more = own_before.is_none() || further.len() > further_before.len();
        if !further.is_empty() {
            self.of_members.insert(index, further);
        }
        has_more
    }
}

impl<S: io::Write> Clients<S> {
    pub(in crate::worker) fn share_counts(&mut self, counts: UserCounts) {
        self.users.counts = counts;
    }

    /// Whether a client has shown a token or a signature.
    pub(in crate::worker) fn is_signed(&self, index: ConnectionIndex) -> bool {
        self.users.proofs.contains_key(&index) || self.observer.identity(index).is_signed
    }

    /// The ids by which a caller reaches a connection, with a disconnect and with a block. A signature can
    /// give a member any id, so a backend reaches members only if its app says that they are users.
    pub(in crate::worker) fn users_of(
        &self,
        index: ConnectionIndex,
        caller: Caller,
    ) -> &[Arc<str>] {
        let Some(connection) = self.connection(index) else {
            return &[];
        };
        let all = &*self.observer.identity(index).users;
        if caller == Caller::Operator || connection.app().members_are_users {
            return all;
        }
        let proof = self.users.proofs.get(&index);
        let user = proof.and_then(|proof| proof.user.as_ref()?.user());
        let own = all.iter().find(|id| Some(&***id) == user);
        own.map_or(&[], std::slice::from_ref)
    }

    /// A session receives a valid token with a user. It may have been revoked since it was verified.
    pub(in crate::worker) fn show_token(&mut self, index: ConnectionIndex, issued_at: u64) {
        if self.connection(index).is_some() {
            let proof = self.users.proofs.entry(index).or_default();
            proof.issued_at = proof.issued_at.min(issued_at);
            self.judge(index);
        }
    }

    /// A client has proved to be a user.
    pub(super) fn set_user(&mut self, index: ConnectionIndex, user: &ChannelName) {
        let Some(app) = self.connection(index).map(|it| Arc::clone(it.app())) else {
            return;
        };
        let earlier = self.users.proofs.entry(index).or_default();
        if earlier.user.as_ref() == Some(user) {
            return;
        }
        let proof = Proof {
            user: Some(user.clone()),
            issued_at: earlier.issued_at,
            ..Proof::default()
        };
        self.end_user(index, &app);
        self.users.proofs.insert(index, proof);
        self.judge(index);
        if !self.count_user(index, self.users.counts.max_of(&app)) {
            let outcome = ErrorCode::UserLimit.into();
            let refused = RefusedRequest {
                limiter: Some(Limiter::Connections),
                ..RefusedRequest::new(self.operation(index), outcome, TOO_MANY)
            };
            self.refuse(index, refused);
            self.close(index, &Close::new(CloseReason::UserLimit, TOO_MANY));
        }
    }

    /// A client becomes a member. If members are users, its first id names a client without a user.
    pub(super) fn set_member(&mut self, index: ConnectionIndex, id: &str) {
        if !(self.users_of(index, Caller::Backend).iter()).any(|known| **known == *id) {
            return;
        }
        if (self.users.proofs.get(&index)).is_some_and(|proof| proof.user.is_some()) {
            self.judge(index);
        } else if let Ok(user) = ChannelName::of_user(id) {
            self.set_user(index, &user);
        }
    }

    /// The app of a client has new settings. A new limit ends no connection that exists.
    pub(super) fn review_user(&mut self, index: ConnectionIndex) {
        let app = self.connection(index).map(Connection::app);
        let most = app.and_then(|app| self.users.counts.max_of(app));
        self.count_user(index, most.map(|_| u32::MAX));
        self.judge(index);
    }

    /// Suspends a connection whose lease has ended by the worker's own clock. It precedes each command
    /// and each answer to one, which do not pass the edge in order with the revocations.
    pub(in crate::worker) fn check_lease(&mut self, index: ConnectionIndex) {
        if self.users.by_shard.is_empty() {
            return;
        }
        let shard = self.users.proofs.get(&index).and_then(|proof| proof.shard);
        let further = self.users.of_members.get(&index).into_iter().flatten();
        let is_unknown = |shard: &ShardId| !self.users.revocations.is_known(*shard, self.now);
        if shard.iter().chain(further).any(is_unknown) {
            self.set_suspended(index, true);
        }
    }

    /// Judges the connections again whose shards have changed.
    pub(in crate::worker) fn set_revocations(&mut self, revocations: Arc<Revocations>) {
        let (now, new) = (self.now, Arc::clone(&revocations));
        let old = std::mem::replace(&mut self.users.revocations, revocations);
        self.users.is_unreported = true;
        if (old.sharding, old.shards.len()) != (new.sharding, new.shards.len()) {
            let all = Vec::from_iter(self.staying());
            return all.into_iter().for_each(|index| self.judge(index));
        }
        let shards = (0..).map(ShardId).zip(old.shards.iter().zip(&new.shards));
        for (shard, (old, new)) in shards {
            let is_back = !new.has_lapsed && (old.has_lapsed || old.until <= now);
            if !is_back && old.has_lapsed == new.has_lapsed && Arc::ptr_eq(&old.users, &new.users) {
                continue;
            }
            let all = (shard, ConnectionIndex(0))..=(shard, ConnectionIndex(u32::MAX));
            let all = Vec::from_iter(self.users.by_shard.range(all).map(|(_, index)| *index));
            for index in all {
                if is_back {
                    self.check_lapse(index, old);
                }
                self.judge(index);
            }
        }
    }

    pub(in crate::worker) fn has_applied_revocations(&self) -> bool {
        self.users.is_unreported
    }

    /// The number of the revocations that are applied, unless the edge knows it.
    pub(in crate::worker) fn take_applied_revocations(&mut self) -> Option<u64> {
        std::mem::take(&mut self.users.is_unreported).then_some(self.users.revocations.number)
    }

    /// A session has ended, or has another user.
    pub(super) fn end_user(&mut self, index: ConnectionIndex, app: &App) {
        self.deadlines.remove(index);
        self.users.set_shards(index, None, Vec::new());
        let proof = self.users.proofs.remove(&index).unwrap_or_default();
        if let Some(user) = proof.user.filter(|_| proof.is_counted) {
            self.users.counts.leave(&app.channel(user));
        }
    }

    /// Counts a connection for its user once, if there is a limit. `false`: it has no room.
    fn count_user(&mut self, index: ConnectionIndex, most: Option<u32>) -> bool {
        let open = self.table.get_mut(index.0 as usize);
        let open = open.and_then(|client| client.open_mut());
        if let Some((open, most)) = open.zip(most)
            && let Some(proof) = self.users.proofs.get_mut(&index)
            && let Some(user) = proof.user.clone().filter(|_| !proof.is_counted)
        {
            proof.is_counted = self.users.counts.enter(open.connection.key(user), most);
            return proof.is_counted;
        }
        true
    }

    /// Closes, suspends or resumes a connection, by the revocations of all its ids.
    fn judge(&mut self, index: ConnectionIndex) {
        let Some((connection, proof)) = self.connection(index).zip(self.users.proofs.get(&index))
        else {
            return;
        };
        let (revocations, is_revocable) = (
            &self.users.revocations,
            connection.app().revocable_for.is_some(),
        );
        let user = proof.user.as_ref().filter(|_| is_revocable);
        let ids = user.map_or(&[][..], |_| self.users_of(index, Caller::Backend));
        let further = ids
            .iter()
            .filter(|id| user.and_then(ChannelName::user) != Some(id));
        let further = further.filter_map(|id| Some(connection.key(ChannelName::of_user(id).ok()?)));
        let (user, further) = (
            user.map(|it| connection.key(it.clone())),
            Vec::from_iter(further),
        );
        // A member has shown no token, so only a block concerns it.
        let issued = user.iter().map(|key| (key, proof.issued_at));
        let issued = issued.chain(further.iter().map(|key| (key, u64::MAX)));
        let bars = issued.filter_map(|(key, at)| revocations.judge(key, at, self.now).err());
        let judged = bars
            .min_by_key(|bar| *bar == Bar::Unknown)
            .map_or(Ok(()), Err);
        let shard = user.as_ref().and_then(|key| revocations.shard_of(key));
        let further = further.iter().filter_map(|key| revocations.shard_of(key));
        let further = further.collect();
        let is_new = self.users.set_shards(index, shard, further);
        let (reason, code, message) = match judged {
            Ok(()) => return self.set_suspended(index, false),
            Err(Bar::Unknown) => return self.set_suspended(index, true),
            Err(Bar::Revoked) => (
                CloseReason::TokenRevoked,
                ErrorCode::RevokedToken,
                "a token is revoked; connect again with a new one",
            ),
            Err(Bar::Blocked) => (
                CloseReason::Blocked,
                ErrorCode::BlockedUser,
                "the user is blocked",
            ),
        };
        // The client has only just named its user.
        if is_new {
            let refused = RefusedRequest::new(self.operation(index), code.into(), message);
            self.refuse(index, refused);
        }
        self.close(index, &Close::new(reason, message));
    }

    /// A backend can extend a connection beyond the life of its token, and so beyond a revocation state that
    /// the gateway has never seen.
    fn check_lapse(&mut self, index: ConnectionIndex, before: &ShardRevocations) {
        let (now, wall) = (self.now, self.users.revocations.wall(self.now));
        if let Some(proof) = self.users.proofs.get(&index)
            && let Some(life_max) = self.connection(index).and_then(|it| it.app().revocable_for)
            && now.since(before.until) > LAPSE_MAX
            && proof.issued_at.saturating_add(life_max.as_secs()) <= wall.secs()
        {
            self.close(index, &Close::standing_unknown());
        }
    }

    fn set_suspended(&mut self, index: ConnectionIndex, is_suspended: bool) {
        let Some(client) = self.get_mut(index) else {
            return;
        };
        if client.output.set_suspended(is_suspended) {
            // The client is not to blame for what has waited.
            client.output.outbox.owe();
            self.mark_dirty(index);
            self.review_account(index);
        }
    }

    /// The request by which a client names its user.
    fn operation(&self, index: ConnectionIndex) -> Operation {
        match self.observer.is_accepted(index) {
            true => Operation::SignIn,
            false => Operation::Connect,
        }
    }
}
