//! The owner's part of a revocation: it changes a revocation state, sends it to the gateways that have a
//! lease, and reports when none of them can act on the earlier revocation state any more.
//!
//! A gateway takes a lease only together with all changes before it. So a change has to wait only for
//! the leases that were granted earlier: until their gateways confirm it, or until they end.
//!
//! The answer also waits until the change would survive a crash of all nodes. The change itself does not.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::GatewayRef;
use proto::message::{
    CopyRevocations, KnownRevocations, QueryAnswer, Refusal, RenewedLeases, Reply,
    RevocationChanges,
};
use proto::namespace::Standby;
use proto::position::{Epoch, Offset, Position};
use proto::revocation::{LEASE, Revocation};
use proto::time::{Timestamp, UnixTime};

use super::capacity::Capacity;
use super::effect::Decision;
use super::outcome::Outcome;
use super::record::{REVOCATION_BYTES, Record};
use super::replication::{PendingSync, Replication};
use super::revocations::{Entry, Revocations};
use super::{Shard, Tenure};

/// For how long an owner counts a lease. Its clock may be 1% fast, and the gateway's 1% slow.
const GRANTED_FOR: Duration = LEASE.saturating_add(Duration::from_millis(70));

/// After this time no gateway waits for the answer to a query.
const QUERY_AGE_MAX: Duration = Duration::from_secs(10);

/// The gateways that have a lease, and the queries that wait for them.
#[derive(Debug, Default)]
pub(super) struct Copies {
    leases: BTreeMap<GatewayRef, Lease>,
    /// By gateway and id of the query.
    queries: BTreeMap<(GatewayRef, u64), PendingQuery>,
    /// Whether the leader would not wait for the logs of crashed nodes yet.
    pub(super) are_logs_ignored: bool,
}

#[derive(Debug)]
struct PendingQuery {
    entry: Option<Entry>,
    asked_at: Timestamp,
    /// `None`: every answer of the shard waits for the disks.
    sync: Option<PendingSync>,
}

#[derive(Debug)]
struct Lease {
    until: Timestamp,
    /// The revision that the gateway has confirmed.
    applied: u64,
}

/// Performs one request about revocations.
pub(super) struct Revoking<'a> {
    now: Timestamp,
    tenure: &'a Tenure,
    /// When this owner began to serve the shard.
    began: Option<Timestamp>,
    has_durable: bool,
    asks_for_syncs: bool,
    capacity: &'a Capacity,
    revocations: &'a mut Revocations,
    copies: &'a mut Copies,
    replication: &'a mut Replication,
    decisions: &'a mut Vec<Decision>,
}

impl Copies {
    pub(super) fn has_queries(&self) -> bool {
        !self.queries.is_empty()
    }
}

impl Shard {
    /// Whether a user of the shard is revoked or blocked, so that the shard needs the log.
    pub fn has_revocations(&self) -> bool {
        !self.revocations.is_empty()
    }

    /// Whether standbys are asked to sync. With durable channels they confirm nothing before that.
    pub(super) fn asks_for_syncs(&self) -> bool {
        self.channels.format >= Format::Four && !self.channels.namespaces.has_durable()
    }
}

impl<'a> Revoking<'a> {
    pub(super) fn new(
        shard: &'a mut Shard,
        now: Timestamp,
        decisions: &'a mut Vec<Decision>,
    ) -> Self {
        Self {
            now,
            tenure: &shard.tenure,
            began: shard.gateways.census.began,
            has_durable: shard.channels.namespaces.has_durable(),
            asks_for_syncs: shard.asks_for_syncs(),
            capacity: &shard.capacity,
            revocations: &mut shard.revocations,
            copies: &mut shard.copies,
            replication: &mut shard.replication,
            decisions,
        }
    }

    /// Changes the revocation state of a user, even if its app has no memory left, or the disk is full. `standby` is the rule of
    /// the user's channel.
    pub(super) fn revoke(
        mut self,
        user: ChannelKey,
        change: Revocation,
        accepted_at: UnixTime,
        standby: Standby,
    ) -> Result<Outcome, Refusal> {
        if standby == Standby::Require && !self.replication.is_protected() {
            return Err(Refusal::NoStandby);
        }
        let changed = (self.revocations).after(self.now, accepted_at, user, change);
        let changed = changed.ok_or(Refusal::RevocationsFull)?;
        let before = self.revocations.revision();
        self.revocations.insert(self.now, [changed.clone()]);
        self.replication.log(|| Record::Revocations(vec![changed]));
        let changes = self.changes(Some(before), None);
        self.end_leases();
        let push = |to: &GatewayRef| Decision::Reply {
            to: to.clone(),
            reply: Reply::Revocations(changes.clone()),
        };
        self.decisions.extend(self.copies.leases.keys().map(push));
        // A revocation state has no place in the sequence of its channel.
        Ok(Outcome::Accepted(Position {
            epoch: Epoch(0),
            offset: Offset(self.revocations.revision()),
        }))
    }

    /// Sends a gateway what it lacks, and grants it a lease. Under another fence, the gateway learns
    /// of this owner and asks again.
    pub(super) fn copy(mut self, from: &GatewayRef, request: CopyRevocations) {
        if request.known == KnownRevocations::Confirmed {
            return self.renew(from, request.asked_at);
        }
        let is_meant = self.tenure.check_fence(request.fence).is_ok();
        let since = match request.known {
            KnownRevocations::Revision(revision) if is_meant => Some(revision),
            KnownRevocations::Digest(digest) if is_meant && digest == self.revocations.digest() => {
                None
            }
            _ => Some(0),
        };
        let lease = Lease {
            until: self.now + GRANTED_FOR,
            applied: if is_meant { request.applied } else { 0 },
        };
        if let Some(known) = self.copies.leases.get_mut(from) {
            (known.until, known.applied) = (lease.until, lease.applied.max(known.applied));
        } else {
            self.end_leases();
            self.copies.leases.insert(from.clone(), lease);
        }
        let reply = Reply::Revocations(self.changes(since, Some(request.asked_at)));
        let to = from.clone();
        self.decisions.push(Decision::Reply { to, reply });
    }

    /// Renews the lease of a gateway that has confirmed all changes.
    fn renew(self, from: &GatewayRef, asked_at: u64) {
        let lease = self.copies.leases.get_mut(from);
        if let Some(lease) = lease.filter(|it| it.applied == self.revocations.revision()) {
            lease.until = self.now + GRANTED_FOR;
            let renewed = RenewedLeases::of(asked_at, [(self.tenure.shard, self.tenure.fence)]);
            let (to, reply) = (from.clone(), Reply::Renewed(renewed));
            self.decisions.push(Decision::Reply { to, reply });
        }
    }

    /// Takes the query for a revocation state. A repeated query keeps its place.
    pub(super) fn query(self, from: &GatewayRef, id: u64, user: &ChannelKey) {
        let query = self.copies.queries.entry((from.clone(), id));
        query.or_insert_with(|| PendingQuery {
            entry: self.revocations.get(user),
            asked_at: self.now,
            sync: (!self.has_durable).then(|| self.replication.sync(self.asks_for_syncs)),
        });
    }

    /// Answers the queries whose revocations all gateways act on, and all disks have. A new owner does not know the leases
    /// of earlier owners, and waits until they have ended.
    pub(super) fn answer_queries(self) {
        let now = self.now;
        let has_waited = |since: Timestamp| now.since(since) >= GRANTED_FOR;
        if !self.began.is_some_and(has_waited) {
            return;
        }
        let leases = self.copies.leases.values();
        let applied = leases.filter_map(|lease| (now < lease.until).then_some(lease.applied));
        let applied = applied.min().unwrap_or(u64::MAX);
        let is_due = |entry: Entry| entry.revision <= applied || has_waited(entry.changed_at);
        let is_written = |query: &PendingQuery| match query.sync {
            Some(_) if self.copies.are_logs_ignored && query.entry.is_some() => None,
            Some(sync) => self.replication.is_synced(sync),
            None => Some(!self.capacity.is_disk_full),
        };
        let is_over = |_: &_, query: &mut PendingQuery| {
            query.entry.is_none_or(is_due) && is_written(query).is_some()
        };
        let queries = &mut self.copies.queries;
        queries.retain(|_, query| now.since(query.asked_at) < QUERY_AGE_MAX);
        for ((to, id), query) in queries.extract_if(.., is_over) {
            let answer = QueryAnswer::RevocationState {
                fence: self.tenure.fence,
                revocation_state: query
                    .entry
                    .map(|entry| entry.revocation_state)
                    .unwrap_or_default(),
            };
            let result = match is_written(&query) {
                Some(true) => Ok(answer),
                _ => Err(Refusal::DiskFull),
            };
            let reply = Reply::Queried { id, result };
            self.decisions.push(Decision::Reply { to, reply });
        }
    }

    fn end_leases(&mut self) {
        self.copies.leases.retain(|_, lease| self.now < lease.until);
    }

    /// The changes after a revision, as far as they fit into a message.
    fn changes(&self, since: Option<u64>, asked_at: Option<u64>) -> RevocationChanges {
        let latest = self.revocations.revision();
        let mut changed = self.revocations.since(self.now, since.unwrap_or(latest));
        let most = self.capacity.payload_limit.content() / REVOCATION_BYTES;
        let revision = changed.get(most).map_or(latest, |(next, _)| next - 1);
        changed.truncate(most);
        RevocationChanges {
            shard: self.tenure.shard,
            fence: self.tenure.fence,
            since,
            revision,
            users: changed.into_iter().map(|(_, user)| user).collect(),
            has_more: revision < latest,
            asked_at,
        }
    }
}
