//! The owner's part of a revocation: it changes a standing, sends it to the gateways that have a
//! lease, and reports when none of them can act on the earlier standing any more.
//!
//! A gateway takes a lease only together with all changes before it. So a change has to wait only for
//! the leases that were granted earlier: until their gateways confirm it, or until they end.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::GatewayRef;
use proto::message::{CopyStandings, KnownStandings, QueryAnswer, Refusal, Reply, StandingChanges};
use proto::namespace::Standby;
use proto::position::{Epoch, Offset, Position};
use proto::standing::{LEASE, Revocation};
use proto::time::{Timestamp, UnixTime};

use super::capacity::Capacity;
use super::effect::Decision;
use super::outcome::Outcome;
use super::record::{Record, STANDING_BYTES};
use super::replication::Replication;
use super::standings::{Entry, Standings};
use super::{Shard, Tenure};

/// For how long an owner counts a lease. Its clock may be 1% fast, and the gateway's 1% slow.
const GRANTED_FOR: Duration = LEASE.saturating_add(Duration::from_millis(70));

/// The gateways that have a lease, and the queries that wait for them.
#[derive(Debug, Default)]
pub(super) struct Copies {
    leases: BTreeMap<GatewayRef, Lease>,
    /// By gateway and id of the query. None waits for longer than a lease.
    queries: BTreeMap<(GatewayRef, u64), Option<Entry>>,
}

#[derive(Debug)]
struct Lease {
    until: Timestamp,
    /// The revision that the gateway has confirmed.
    applied: u64,
}

/// Performs one request about standings.
pub(super) struct Revoking<'a> {
    now: Timestamp,
    tenure: &'a Tenure,
    /// When this owner began to serve the shard.
    began: Option<Timestamp>,
    has_durable: bool,
    capacity: &'a Capacity,
    standings: &'a mut Standings,
    copies: &'a mut Copies,
    replication: &'a mut Replication,
    decisions: &'a mut Vec<Decision>,
}

impl Copies {
    pub(super) fn has_queries(&self) -> bool {
        !self.queries.is_empty()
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
            capacity: &shard.capacity,
            standings: &mut shard.standings,
            copies: &mut shard.copies,
            replication: &mut shard.replication,
            decisions,
        }
    }

    /// Changes the standing of a user, even if its app has no memory left. `standby` is the rule of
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
        if self.capacity.is_disk_full && self.has_durable {
            return Err(Refusal::DiskFull);
        }
        let changed = (self.standings).after((self.now, accepted_at), user, change);
        let changed = changed.ok_or(Refusal::StandingsFull)?;
        let before = self.standings.revision();
        self.standings.insert(self.now, [changed.clone()]);
        self.replication.log(|| Record::Standings(vec![changed]));
        let changes = self.changes(Some(before), None);
        self.end_leases();
        let push = |to: &GatewayRef| Decision::Reply {
            to: to.clone(),
            reply: Reply::Standings(changes.clone()),
        };
        self.decisions.extend(self.copies.leases.keys().map(push));
        // A standing has no place in the sequence of its channel.
        Ok(Outcome::Accepted(Position {
            epoch: Epoch(0),
            offset: Offset(self.standings.revision()),
        }))
    }

    /// Sends a gateway what it lacks, and grants it a lease. Under another fence, the gateway learns
    /// of this owner and asks again.
    pub(super) fn copy(mut self, from: &GatewayRef, request: CopyStandings) {
        let is_meant = self.tenure.check_fence(request.fence).is_ok();
        let since = match request.known {
            KnownStandings::Revision(revision) if is_meant => Some(revision),
            KnownStandings::Digest(digest) if is_meant && digest == self.standings.digest() => None,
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
        let reply = Reply::Standings(self.changes(since, Some(request.asked_at)));
        let to = from.clone();
        self.decisions.push(Decision::Reply { to, reply });
        self.answer_queries();
    }

    /// Takes the query for a standing. A repeated query keeps its place.
    pub(super) fn query(self, from: &GatewayRef, id: u64, user: &ChannelKey) {
        let query = self.copies.queries.entry((from.clone(), id));
        query.or_insert(self.standings.get(user));
        self.answer_queries();
    }

    /// Answers the queries whose standings all gateways act on. A new owner does not know the leases
    /// of earlier owners, and waits until they have ended.
    pub(super) fn answer_queries(self) {
        let now = self.now;
        let has_waited = |since: Timestamp| now.since(since) >= GRANTED_FOR;
        if !self.copies.has_queries() || !self.began.is_some_and(has_waited) {
            return;
        }
        let leases = self.copies.leases.values();
        let applied = leases.filter_map(|lease| (now < lease.until).then_some(lease.applied));
        let applied = applied.min().unwrap_or(u64::MAX);
        let is_due = |entry: Entry| entry.revision <= applied || has_waited(entry.changed_at);
        let queries = &mut self.copies.queries;
        for ((to, id), entry) in queries.extract_if(.., |_, entry| entry.is_none_or(is_due)) {
            let result = Ok(QueryAnswer::Standing {
                fence: self.tenure.fence,
                standing: entry.map(|entry| entry.standing).unwrap_or_default(),
            });
            let reply = Reply::Queried { id, result };
            self.decisions.push(Decision::Reply { to, reply });
        }
    }

    fn end_leases(&mut self) {
        self.copies.leases.retain(|_, lease| self.now < lease.until);
    }

    /// The changes after a revision, as far as they fit into a message.
    fn changes(&self, since: Option<u64>, asked_at: Option<u64>) -> StandingChanges {
        let latest = self.standings.revision();
        let mut changed = self.standings.since(self.now, since.unwrap_or(latest));
        let most = self.capacity.payload_limit.content() / STANDING_BYTES;
        let revision = changed.get(most).map_or(latest, |(next, _)| next - 1);
        changed.truncate(most);
        StandingChanges {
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
