//! The [probes](proto::probe) of a gateway, and when they count as failing. `schedule` decides
//! which owner gets the next one.
//!
//! An owner is *awaited* from a probe until any probe to it comes back. Meanwhile it gets the next
//! one whenever the last one has ended, always in the same shard. If that shard moves away,
//! another one takes its place, so a planned move fails nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::error::ErrorCode;
use proto::id::NodeId;
use proto::probe::{Echo, Rank};
use proto::shard::ShardId;
use proto::time::Timestamp;

use crate::uplink::DEADLINE;

mod record;
mod schedule;

pub use record::{Cause, Outcome, Record};

/// The pace of the walk, and the shortest time between two probes to an owner.
const PACE: Duration = Duration::from_secs(1);

/// After this time an awaited owner fails if no other probe has come back either. Otherwise it
/// fails after [`DEADLINE`], like a real publish.
const ALL_OWNERS_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout before any probe has come back. Owners of a starting cluster wait for leases.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time that a gateway gets for its first evidence, and for that of a new owner.
const SETTLE: Duration = Duration::from_secs(3);

/// Probes take turns in so many shards of an owner, to reach its workers and standbys. Each of
/// these shards keeps a publish table for the gateway.
const SHARDS_MAX: usize = 16;
/// An owner is slow if its last probes have all taken this long, and three times as long as the
/// last one of another owner.
const SLOW: Duration = Duration::from_millis(250);
const SLOW_PROBES: usize = 3;

/// What the prober wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send the probe with this number to the owner of a shard.
    Send(u64, ShardId),
    /// Count: a probe has ended.
    Ended(Outcome),
    /// The record has changed.
    Record(Record),
}

/// The answer of an owner to a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// An echo is on its way.
    Accepted,
    /// The owner does not know probes, and sends no echo.
    Skipped,
    /// The owner has refused it, or has not answered.
    Failed(ErrorCode),
}

/// The probes of one gateway.
#[derive(Debug)]
pub struct Prober {
    owners: BTreeMap<NodeId, Owner>,
    /// The probes that have not ended, by number.
    flights: BTreeMap<u64, Flight>,
    sent: u64,
    /// `None`: no probe has come back.
    rank: Option<Rank>,
    walked_at: Option<Timestamp>,
    ticked_at: Timestamp,
    /// When any probe last came back.
    returned_at: Option<Timestamp>,
    /// The next value of [`Record::map_version`], and when it was first seen.
    settling: Option<(u64, Timestamp)>,
    record: Record,
    is_changed: bool,
}

#[derive(Debug)]
struct Owner {
    /// Not empty. The next probe goes to the first one.
    shards: Vec<ShardId>,
    sent_at: Option<Timestamp>,
    awaited: Option<Awaited>,
    /// How long its last probes have taken, the latest first.
    times: [Option<Duration>; SLOW_PROBES],
}

#[derive(Debug)]
struct Awaited {
    since: Timestamp,
    /// The probe whose answer has not arrived.
    unanswered: Option<u64>,
    cause: Cause,
}

#[derive(Debug)]
struct Flight {
    node: NodeId,
    sent_at: Timestamp,
}

impl Prober {
    /// A prober without owners.
    pub fn new(now: Timestamp, map_version: u64) -> Self {
        Self {
            owners: BTreeMap::new(),
            flights: BTreeMap::new(),
            sent: 0,
            rank: None,
            walked_at: None,
            ticked_at: now,
            returned_at: None,
            settling: None,
            record: Record {
                began_at: Some(now),
                map_version,
                ..Record::default()
            },
            is_changed: true,
        }
    }

    /// Sets the owners of all shards.
    pub fn set_owners<'a>(&mut self, all: impl Iterator<Item = (ShardId, &'a NodeId)>) {
        let mut by_node: BTreeMap<&NodeId, Vec<ShardId>> = BTreeMap::new();
        for (shard, node) in all {
            by_node.entry(node).or_default().push(shard);
        }
        let mut before = std::mem::take(&mut self.owners);
        for (node, all) in by_node {
            let mut owner = before.remove(node).unwrap_or(Owner {
                shards: Vec::new(),
                sent_at: None,
                awaited: None,
                times: [None; SLOW_PROBES],
            });
            let mut shards: Vec<_> = all.iter().copied().take(SHARDS_MAX).collect();
            if let Some(next) = owner.shards.first().filter(|next| all.contains(next)) {
                shards.retain(|shard| shard != next);
                shards.insert(0, *next);
            } else if let Some(awaited) = &mut owner.awaited {
                (awaited.unanswered, owner.sent_at) = (None, None);
            }
            owner.shards = shards;
            self.owners.insert(node.clone(), owner);
        }
        for node in before.keys() {
            self.record.returned.remove(node);
            self.record.failing.remove(node);
            self.record.slow.remove(node);
            self.is_changed = true;
        }
    }

    /// Takes the answer to a probe.
    pub fn answered(
        &mut self,
        now: Timestamp,
        number: u64,
        answer: Answer,
        effects: &mut Vec<Effect>,
    ) {
        match answer {
            Answer::Accepted => self.note(number, Cause::NotDelivered),
            Answer::Skipped => {
                if let Some(Flight { node, .. }) = self.flights.remove(&number) {
                    effects.push(Effect::Ended(Outcome::Acknowledged));
                    self.rank.get_or_insert(Rank { index: 0, of: 1 });
                    self.succeed(now, node);
                }
            }
            Answer::Failed(ErrorCode::UnknownOutcome | ErrorCode::Unavailable) => {
                self.note(number, Cause::NoAnswer);
                self.end(number, Outcome::TimedOut, effects);
            }
            Answer::Failed(code) => {
                self.note(number, Cause::Refused(code));
                self.end(number, Outcome::Refused, effects);
            }
        }
    }

    /// Takes an echo. One that is later than [`DEADLINE`] is no evidence.
    pub fn returned(
        &mut self,
        now: Timestamp,
        from: &NodeId,
        echo: Echo,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(flight) = self.flights.remove(&echo.number) {
            self.compare_times(from, now.since(flight.sent_at));
            effects.push(Effect::Ended(Outcome::Delivered));
            self.rank = Some(echo.rank);
            self.succeed(now, from.clone());
        }
    }

    /// Sends the probes that are due, and judges. To be called regularly, and after each input.
    pub fn tick(
        &mut self,
        now: Timestamp,
        map_version: u64,
        is_silent: impl Fn(&NodeId) -> bool,
        effects: &mut Vec<Effect>,
    ) {
        // The gateway itself was paused, and answers may be in its queues.
        if now.since(std::mem::replace(&mut self.ticked_at, now)) >= PACE {
            self.wait_again(now);
        }
        while let Some((&number, flight)) = self.flights.first_key_value()
            && now.since(flight.sent_at) >= DEADLINE
        {
            self.answered(
                now,
                number,
                Answer::Failed(ErrorCode::UnknownOutcome),
                effects,
            );
        }
        for node in self.due(now) {
            self.send(now, node, effects);
        }
        if let Some(node) = self.next_of_walk(now, is_silent) {
            self.walked_at = Some(now);
            self.send(now, node, effects);
        }
        self.judge(now);
        self.settle(now, map_version);
        if std::mem::take(&mut self.is_changed) {
            effects.push(Effect::Record(self.record.clone()));
        }
    }

    fn send(&mut self, now: Timestamp, node: NodeId, effects: &mut Vec<Effect>) {
        let owner = self.owners.get_mut(&node).expect("only owners are chosen");
        self.sent += 1;
        owner.sent_at = Some(now);
        let awaited = owner.awaited.get_or_insert(Awaited {
            since: now,
            unanswered: None,
            cause: Cause::NoAnswer,
        });
        awaited.unanswered = Some(self.sent);
        effects.push(Effect::Send(self.sent, owner.shards[0]));
        let flight = Flight { node, sent_at: now };
        self.flights.insert(self.sent, flight);
    }

    /// The latest probe to an owner has an answer that is no evidence.
    fn note(&mut self, number: u64, cause: Cause) {
        let flight = self.flights.get(&number);
        let owner = flight.and_then(|flight| self.owners.get_mut(&flight.node));
        if let Some(awaited) = owner.and_then(|owner| owner.awaited.as_mut())
            && awaited.unanswered == Some(number)
        {
            (awaited.unanswered, awaited.cause) = (None, cause);
        }
    }

    fn end(&mut self, number: u64, outcome: Outcome, effects: &mut Vec<Effect>) {
        if self.flights.remove(&number).is_some() {
            effects.push(Effect::Ended(outcome));
        }
    }

    fn succeed(&mut self, now: Timestamp, node: NodeId) {
        if self.returned_at.replace(now).is_none() {
            // The longer timeout of the start ends, and must not fail the other owners at once.
            self.wait_again(now);
        }
        if let Some(owner) = self.owners.get_mut(&node) {
            owner.awaited = None;
            owner.shards.rotate_left(1);
            self.record.failing.remove(&node);
            self.record.returned.insert(node, now);
            self.is_changed = true;
        }
    }

    fn compare_times(&mut self, node: &NodeId, time: Duration) {
        if let Some(owner) = self.owners.get_mut(node) {
            owner.times.rotate_right(1);
            owner.times[0] = Some(time);
        }
        let fastest = self
            .owners
            .values()
            .filter_map(|owner| owner.times[0])
            .min();
        let limit = SLOW.max(3 * fastest.unwrap_or_default());
        let slow = |(node, owner): (&NodeId, &Owner)| {
            let shortest = owner
                .times
                .into_iter()
                .min()?
                .filter(|time| *time >= limit)?;
            Some((node.clone(), shortest))
        };
        self.record.slow = self.owners.iter().filter_map(slow).collect();
    }

    fn wait_again(&mut self, now: Timestamp) {
        let owners = self.owners.values_mut();
        for awaited in owners.filter_map(|owner| owner.awaited.as_mut()) {
            awaited.since = now;
        }
    }

    /// An owner that fails does so until a probe comes back, or until it owns nothing.
    fn judge(&mut self, now: Timestamp) {
        for (node, owner) in &self.owners {
            let Some(Awaited { since, cause, .. }) = owner.awaited else {
                continue;
            };
            let timeout = match self.returned_at {
                None => FIRST_PROBE_TIMEOUT,
                Some(returned_at) if returned_at <= since => ALL_OWNERS_TIMEOUT,
                Some(_) => DEADLINE,
            };
            let known = self.record.failing.get(node);
            if known.map_or(now.since(since) >= timeout, |known| *known != cause) {
                self.record.failing.insert(node.clone(), cause);
                self.is_changed = true;
            }
        }
    }

    fn settle(&mut self, now: Timestamp, map_version: u64) {
        if let Some((version, _)) = self.settling.take_if(|(_, at)| now.since(*at) >= SETTLE) {
            (self.record.map_version, self.is_changed) = (version, true);
        }
        if map_version > self.record.map_version {
            self.settling.get_or_insert((map_version, now));
        }
    }
}

#[cfg(test)]
mod tests;
