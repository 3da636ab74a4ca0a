//! What time brings: pings, timeouts, reports to the edge, and the end of the worker.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::channels::index;
use super::client::Wire;
use super::closing::{CLIENT_GONE, TOKEN_EXPIRED};
use super::mastodon::ACTIVITY_TIMEOUT;
use super::{Effect, Worker, edge};
use crate::deliveries::Deliveries;
use crate::leaving::{Leaving, Pace};
use crate::protocol::{Close, CloseCode, sse};
use crate::wheel::Second;

/// How long a client may take to read the reason for its end.
const CLOSE_PATIENCE: Duration = Duration::from_secs(3);
/// How long the head of an event stream waits for its channels. Proxies and browsers give up
/// on a response that does not begin.
const HEAD_PATIENCE: Duration = Duration::from_secs(5);
/// How long a subscription may wait for the channel's owner. Clients do not repeat a
/// subscription that is not acknowledged, but they reconnect.
const PENDING_PATIENCE: Duration = Duration::from_secs(15);
/// How often a client for which data waits is checked.
const SLOW_CHECK: Duration = Duration::from_secs(1);
/// After how long without a write an event stream receives a comment.
const KEEP_ALIVE: Duration = Duration::from_secs(25);
/// Connections for which memory is kept in any case.
const KEPT_CONNECTIONS: usize = 1_024;

impl<S: io::Write> Worker<S> {
    /// Looks after the clients that are due, but at most `most` of them. Returns whether there
    /// are more. To be called about once per second.
    pub fn tick(&mut self, now: Timestamp, most: usize, effects: &mut Vec<Effect>) -> bool {
        self.now = now;
        for _ in 0..most {
            let Some((client, second)) = self.wheel.due(now) else {
                self.reports = true;
                self.budget.look_again();
                self.shrink();
                effects.append(&mut self.effects);
                return false;
            };
            let client = client as usize;
            let it = self.clients.get_mut(client);
            if let Some(it) = it.filter(|it| it.looked_at == second) {
                it.looked_at = Second::NEVER;
                self.look_after(client);
                self.schedule(client);
            }
        }
        effects.append(&mut self.effects);
        true
    }

    fn look_after(&mut self, client: usize) {
        let now = self.now;
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        it.outbox.shrink();
        if let Some(since) = it.closing_since {
            if now.since(since) >= CLOSE_PATIENCE {
                self.forget(client, CLIENT_GONE);
            }
            return;
        }
        if !it.is_held() {
            let age = it.outbox.mark(now);
            if age >= self.config.outbox_age_max {
                let age = age.as_secs();
                self.cut_off(
                    client,
                    format!("reading too slowly: data waited for {age} s"),
                );
                return;
            }
        }
        let Some(session) = &mut it.session else {
            return;
        };
        match &it.wire {
            Wire::EventStream(stream) if stream.expires_at.is_some_and(|at| now >= at) => {
                let message = "the token has expired".to_owned();
                let code = CloseCode::Unauthorized;
                self.end(client, Close { code, message }, TOKEN_EXPIRED);
            }
            Wire::EventStream(_) if it.reader.is_some() => {
                it.begin();
                self.mark_dirty(client);
                self.heartbeat(client);
            }
            Wire::EventStream(_) => {
                let late = it.is_held() && now.since(it.opened_at) >= HEAD_PATIENCE;
                if late || now.since(it.written_at) >= KEEP_ALIVE {
                    it.begin();
                    self.put(client, Bytes::from_static(sse::KEEP_ALIVE.as_bytes()));
                }
            }
            Wire::WebSocket(_) => {
                let mut commands = std::mem::take(&mut self.commands);
                let timeout = it
                    .reader
                    .as_ref()
                    .map_or(self.config.activity_timeout, |_| ACTIVITY_TIMEOUT);
                session
                    .connection
                    .tick(now, it.written_at, timeout, &mut commands);
                for command in commands.drain(..) {
                    self.perform(client, command);
                }
                self.commands = commands;
                self.check_pending(client);
            }
        }
    }

    /// Disconnects a client whose subscription has waited too long.
    fn check_pending(&mut self, client: usize) {
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        let Some(since) = it.pending_since else {
            return;
        };
        if !self.hub.is_pending(index(client)) {
            it.pending_since = None;
        } else if self.now.since(since) >= PENDING_PATIENCE {
            let seconds = PENDING_PATIENCE.as_secs();
            let message = format!(
                "a subscription was not acknowledged within {seconds} s, because the owner of the channel cannot be reached; connect again"
            );
            let code = CloseCode::Unacknowledged;
            self.refuse(client, Close { code, message });
        }
    }

    /// Plans when to look after a client next.
    pub(super) fn schedule(&mut self, client: usize) {
        let now = self.now;
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        let until =
            |begin: Timestamp, patience: Duration| patience.saturating_sub(now.since(begin));
        let after = match (it.closing_since, &it.session, &it.wire) {
            (Some(since), ..) => until(since, CLOSE_PATIENCE),
            _ if it.is_held() => until(it.opened_at, HEAD_PATIENCE),
            // The age of what waits must be measured.
            _ if !it.outbox.is_empty() => SLOW_CHECK,
            (None, None, _) => CLOSE_PATIENCE,
            (None, Some(_), Wire::EventStream(_)) => match &it.reader {
                Some(reader) => reader.heartbeat_at.since(now),
                None => until(it.written_at, KEEP_ALIVE),
            },
            (None, Some(session), Wire::WebSocket(_)) => {
                let timeout = it
                    .reader
                    .as_ref()
                    .map_or(self.config.activity_timeout, |_| ACTIVITY_TIMEOUT);
                let due = session.connection.due(now, it.written_at, timeout);
                let pending = it.pending_since;
                pending.map_or(due, |since| due.min(until(since, PENDING_PATIENCE)))
            }
        };
        let expires_at = match &it.wire {
            Wire::EventStream(stream) if it.closing_since.is_none() => stream.expires_at,
            Wire::EventStream(_) | Wire::WebSocket(_) => None,
        };
        let after = expires_at.map_or(after, |at| after.min(at.since(now)));
        if self.wheel.is_before(now, after, it.looked_at) {
            it.looked_at = self.wheel.put(now, after, client as u32);
        }
    }

    /// Begins to disconnect all clients at this pace. `workers`: the number of workers that
    /// share the pace.
    pub fn begin_to_leave(&mut self, now: Timestamp, pace: Pace, workers: usize) {
        let leaving = Leaving::begin(now, self.staying().count(), pace, workers);
        self.leaving = Some(leaving);
    }

    /// Disconnects the clients that are due. Returns whether none is left.
    pub fn leave_on(&mut self, now: Timestamp, effects: &mut Vec<Effect>) -> bool {
        self.now = now;
        let staying = self.staying().count();
        let due = match &mut self.leaving {
            Some(leaving) => leaving.due(now, staying),
            None => 0,
        };
        self.send_away(due, CloseCode::GoingAway);
        effects.append(&mut self.effects);
        staying == due
    }

    /// Disconnects all clients at once.
    pub fn leave_now(&mut self, now: Timestamp, code: CloseCode, effects: &mut Vec<Effect>) {
        self.now = now;
        self.send_away(usize::MAX, code);
        effects.append(&mut self.effects);
    }

    /// Adds to the deliveries of a shard. A higher fence starts from zero: the earlier owner
    /// does not need its numbers any more.
    pub(super) fn add_deliveries(&mut self, shard: ShardId, fence: Fence, added: Deliveries) {
        let at = usize::from(shard.0);
        if self.deliveries.len() <= at {
            let none = || (Fence(0), Deliveries::default());
            self.deliveries.resize_with(at + 1, none);
        }
        let (known, total) = &mut self.deliveries[at];
        if added == Deliveries::default() || fence < *known {
            return;
        }
        if *total == Deliveries::default() {
            self.delivered_in.push(shard);
        }
        if fence > *known {
            (*known, *total) = (fence, added);
        } else {
            total.add(added);
        }
    }

    /// The deliveries since the last report.
    pub(super) fn report_deliveries(&mut self) -> Option<edge::Input> {
        if self.delivered_in.is_empty() {
            return None;
        }
        let deliveries = &mut self.deliveries;
        let shards = self.delivered_in.drain(..);
        let all = shards.map(|shard| {
            let (fence, total) = &mut deliveries[usize::from(shard.0)];
            (shard, *fence, std::mem::take(total))
        });
        Some(edge::Input::Delivered {
            worker: self.id,
            shards: all.collect(),
        })
    }

    /// Frees memory after most clients have left.
    fn shrink(&mut self) {
        let room = self.clients.capacity();
        if room > KEPT_CONNECTIONS && self.clients.len() < room / 4 {
            self.clients.shrink_to_fit();
            self.hub.shrink();
        }
    }
}
