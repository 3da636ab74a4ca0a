//! A snapshot of the gateway's copy of all [revocations](proto::revocation), and the one comparison of a
//! user's credentials with it. The edge makes snapshots; routes and workers read them.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::app::App;
use proto::channel::ChannelKey;
use proto::revocation::RevocationState;
use proto::shard::{ShardId, Sharding};
use proto::time::{Timestamp, UnixTime};

use crate::token::{self, Grant};

/// What a gateway knows about revoked and blocked users.
#[derive(Debug, Clone, Default)]
pub struct Revocations {
    /// Rises with each change.
    pub(crate) number: u64,
    /// `None`: the cluster's format has no revocations, so no user has one.
    pub(crate) sharding: Option<Sharding>,
    /// By shard. Empty while the gateway has no revocable app.
    pub(crate) shards: Vec<ShardRevocations>,
    /// The revocations that a new owner has lacked while they still had an effect.
    pub(crate) lost: usize,
    /// One moment by both clocks.
    pub(crate) clock: Option<(Timestamp, UnixTime)>,
}

/// The copy of one shard.
#[derive(Debug, Clone)]
pub(crate) struct ShardRevocations {
    pub(crate) users: Arc<BTreeMap<ChannelKey, RevocationState>>,
    /// The end of the lease.
    pub(crate) until: Timestamp,
    /// Whether the edge has noticed that end.
    pub(crate) has_lapsed: bool,
}

/// Why a user is not served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bar {
    /// The token was issued too early.
    Revoked,
    /// The user is blocked.
    Blocked,
    /// The gateway has no lease, so it may have missed a revocation.
    Unknown,
}

/// Whether a known revocation state admits a token with this `iat`.
///
/// # Errors
/// The reason why it does not.
pub fn compare(
    revocation_state: RevocationState,
    issued_at: u64,
    now: UnixTime,
) -> Result<(), Bar> {
    if revocation_state.is_blocked(now) {
        Err(Bar::Blocked)
    } else if issued_at < revocation_state.issued_before {
        Err(Bar::Revoked)
    } else {
        Ok(())
    }
}

impl Revocations {
    /// Whether a user of a revocable app may be served. `issued_at`: the `iat` of its token, or
    /// [`u64::MAX`] without one.
    ///
    /// # Errors
    /// The reason why it may not.
    pub fn judge(&self, user: &ChannelKey, issued_at: u64, now: Timestamp) -> Result<(), Bar> {
        let Some(shard) = self.shard_of(user) else {
            return Ok(());
        };
        if !self.is_known(shard, now) {
            return Err(Bar::Unknown);
        }
        compare(self.of(user).unwrap_or_default(), issued_at, self.wall(now))
    }

    /// Checks a token whose signature and claims are valid.
    ///
    /// # Errors
    /// The revocation state of its user bars it, or is not known.
    pub fn admit(&self, app: &App, grant: &Grant, now: Timestamp) -> Result<(), token::Error> {
        let channel = app.revocable_for.and_then(|_| grant.user_channel());
        let (Some(channel), Some(user)) = (channel, &grant.user) else {
            return Ok(());
        };
        let judged = self.judge(&app.channel(channel), grant.issued_at, now);
        judged.map_err(|bar| match bar {
            Bar::Revoked => token::Error::Revoked(Arc::clone(&user.id)),
            Bar::Blocked => token::Error::Blocked(Arc::clone(&user.id)),
            Bar::Unknown => token::Error::RevocationUnknown,
        })
    }

    /// The last known revocation state of a user.
    pub fn of(&self, user: &ChannelKey) -> Option<RevocationState> {
        self.shard(self.shard_of(user)?)?.users.get(user).copied()
    }

    /// The number of revocations.
    pub fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.users.len()).sum()
    }

    /// The number of revocations that were lost with the state of their shards, since the start.
    pub fn lost(&self) -> usize {
        self.lost
    }

    /// The number of shards without a lease.
    pub fn lapsed(&self) -> usize {
        self.shards.iter().filter(|shard| shard.has_lapsed).count()
    }

    pub(crate) fn shard_of(&self, user: &ChannelKey) -> Option<ShardId> {
        Some(self.sharding?.shard_of(user))
    }

    pub(crate) fn shard(&self, shard: ShardId) -> Option<&ShardRevocations> {
        self.shards.get(usize::from(shard.0))
    }

    /// Whether the gateway has a lease on a shard.
    pub(crate) fn is_known(&self, shard: ShardId, now: Timestamp) -> bool {
        self.shard(shard)
            .is_some_and(|shard| !shard.has_lapsed && now < shard.until)
    }

    /// The wall clock of the gateway.
    pub(crate) fn wall(&self, now: Timestamp) -> UnixTime {
        let (at, wall) = self.clock.unwrap_or((now, UnixTime(0)));
        UnixTime(wall.0 + now.since(at).as_micros() as u64)
    }
}
