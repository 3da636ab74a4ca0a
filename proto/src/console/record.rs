//! The recent refusals, gaps, unsubscribes and closes of a gateway, in less than 16 MiB.
//!
//! A *cause* is a kind of event with its operation and reason. One cause may fill a third of the
//! record, and then displaces only its own events, of the app that has most. If several causes fill
//! the record together, the largest gives way. The record remembers up to when it has dropped
//! events, because their absence then proves nothing.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Event, Kind, Operation, Subject};
use crate::channel::ChannelKey;
use crate::error::ErrorCode;
use crate::id::{AppId, ConnectionId};

/// Most bytes of events. The rest of the 16 MiB is for the tables.
pub(super) const BYTES_MAX: usize = 12 << 20;
const CAUSE_BYTES_MAX: usize = BYTES_MAX / 3;
/// What is dropped at once, so that the search for the largest queue is rare.
const EVICTED_BYTES: usize = 32 << 10;
/// Most apps with a queue of their own for one cause, and for all causes. Further apps share one.
const APPS_MAX: (usize, usize) = (1_024, 8_192);
/// Most examples of a group.
pub const EXAMPLES_MAX: usize = 3;

type Cause = (Kind, Option<Operation>, Option<Cow<'static, str>>);

/// The events of one gateway.
#[derive(Debug, Default)]
pub struct Record {
    causes: BTreeMap<Cause, Queues>,
    queues: usize,
    pub(super) bytes: usize,
}

#[derive(Debug, Default)]
struct Queues {
    by_app: BTreeMap<Option<AppId>, Queue>,
    bytes: usize,
    is_error: bool,
}

#[derive(Debug, Default)]
struct Queue {
    /// In boxes, so that unused capacity is small.
    events: VecDeque<Box<Event>>,
    bytes: usize,
    count: u64,
    first_at: u64,
    last_at: u64,
    dropped_until: Option<u64>,
}

/// The errors of one app that have one cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ErrorGroup")]
pub struct Group {
    /// `None`: the app is not known, or too many apps have errors.
    pub app: Option<AppId>,
    /// The kind of the events.
    pub kind: Kind,
    /// What was refused.
    pub operation: Option<Operation>,
    /// The reason of the events.
    pub reason: String,
    /// Includes the events that were dropped.
    pub count: u64,
    /// The time of the first event.
    pub first_at: u64,
    /// The time of the last event.
    pub last_at: u64,
    /// The newest first.
    pub examples: Vec<Event>,
}

/// The times of the newest events that were dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Horizon {
    /// Closes and unsubscribes.
    pub ends: Option<u64>,
    /// Refused subscriptions.
    pub refusals: Option<u64>,
}

impl Record {
    /// Whether events of a kind belong into the record.
    pub fn keeps(kind: Kind) -> bool {
        matches!(
            kind,
            Kind::Refusal | Kind::Gap | Kind::Unsubscribe | Kind::Close
        )
    }

    /// Adds an event, and drops old ones to make room.
    pub fn insert(&mut self, mut event: Box<Event>) {
        event.shorten();
        let cause = (event.kind, event.operation, event.reason.clone());
        let queues = self.causes.entry(cause).or_default();
        let has_room = queues.by_app.len() < APPS_MAX.0 && self.queues < APPS_MAX.1;
        let has_queue = has_room || queues.by_app.contains_key(&event.app);
        let app = event.app.clone().filter(|_| has_queue);
        let queue = queues.by_app.entry(app).or_default();
        if queue.count == 0 {
            self.queues += 1;
            (queue.first_at, queues.is_error) = (event.at, event.is_error());
        }
        let bytes = event.bytes();
        (queue.count, queue.last_at) = (queue.count + 1, event.at);
        queue.events.push_back(event);
        queue.bytes += bytes;
        queues.bytes += bytes;
        self.bytes += bytes;
        while queues.bytes > CAUSE_BYTES_MAX {
            self.bytes -= queues.evict();
        }
        while self.bytes > BYTES_MAX
            && let Some(largest) = self.causes.values_mut().max_by_key(|queues| queues.bytes)
        {
            self.bytes -= largest.evict();
        }
    }

    /// The events of a subject, the newest first. Includes what happened to its connections before
    /// they had a user. `open`: its open connections.
    pub fn find(&self, subject: &Subject, mut open: BTreeSet<ConnectionId>) -> Vec<&Event> {
        let own = self.events().filter(|event| subject.has(event));
        open.extend(own.filter_map(|event| event.connection));
        self.newest(|event| {
            let is_on_its_connection = event.connection.is_some_and(|id| open.contains(&id));
            subject.has(event) || is_on_its_connection && event.users.is_empty()
        })
    }

    /// The events of a channel that could concern any user, the newest first: gaps of the whole
    /// gateway, and refusals of clients without a user.
    pub fn anonymous(&self, key: &ChannelKey) -> Vec<&Event> {
        self.newest(|event| {
            let is_anonymous = match event.kind {
                Kind::Gap => event.connection.is_none(),
                Kind::Refusal => event.users.is_empty() && !is_refused_publish(event),
                _ => false,
            };
            is_anonymous && event.is_in(key)
        })
    }

    /// The ends of subscriptions to a channel by clients without a user, the newest first.
    pub fn unidentified(&self, key: &ChannelKey) -> Vec<&Event> {
        self.newest(|event| {
            let has_ended = matches!(event.kind, Kind::Close | Kind::Unsubscribe);
            has_ended && event.users.is_empty() && event.is_in(key)
        })
    }

    /// The refused publishes to a channel, and those of its app that name no single channel, the
    /// newest first.
    pub fn refused_publishes(&self, key: &ChannelKey) -> Vec<&Event> {
        self.newest(|event| {
            let may_be_its = event.channel.is_none() && event.app.as_ref() == Some(&key.app);
            is_refused_publish(event) && (may_be_its || event.is_in(key))
        })
    }

    /// The refused tokens and origins of connections to an app that have no user, the newest first.
    pub fn refused_access(&self, app: &AppId) -> Vec<&Event> {
        use ErrorCode::{BadToken, ExpiredToken, ForbiddenOrigin};
        let reasons = [BadToken, ExpiredToken, ForbiddenOrigin].map(|code| Some(code.as_str()));
        self.newest(|event| {
            matches!(
                event.operation,
                Some(Operation::Connect | Operation::SignIn)
            ) && reasons.contains(&event.reason.as_deref())
                && event.users.is_empty()
                && event.channel.is_none()
                && event.app.as_ref() == Some(app)
        })
    }

    /// What was dropped of the events of an app.
    pub fn horizon(&self, app: &AppId) -> Horizon {
        let mut horizon = Horizon::default();
        for (cause, queues) in &self.causes {
            let until = match cause {
                (Kind::Close | Kind::Unsubscribe, ..) => &mut horizon.ends,
                (_, Some(Operation::Subscribe), _) => &mut horizon.refusals,
                _ => continue,
            };
            for app in [Some(app.clone()), None] {
                let queue = queues.by_app.get(&app);
                *until = (*until).max(queue.and_then(|queue| queue.dropped_until));
            }
        }
        horizon
    }

    /// The `most` latest groups of errors, of one app or of all, and the number of further ones.
    pub fn errors(&self, only: Option<&AppId>, most: usize) -> (Vec<Group>, usize) {
        let causes = self.causes.iter().filter(|(_, queues)| queues.is_error);
        let mut all: Vec<_> = causes
            .flat_map(|(cause, queues)| queues.by_app.iter().map(move |entry| (cause, entry)))
            .filter(|(_, (app, _))| only.is_none() || only == app.as_ref())
            .collect();
        all.sort_by_key(|(_, (_, queue))| std::cmp::Reverse(queue.last_at));
        let groups = all.iter().take(most).map(|&(cause, (app, queue))| {
            let examples = queue.events.iter().rev().take(EXAMPLES_MAX);
            Group {
                app: app.clone(),
                kind: cause.0,
                operation: cause.1,
                reason: cause.2.as_deref().unwrap_or_default().into(),
                count: queue.count,
                first_at: queue.first_at,
                last_at: queue.last_at,
                examples: examples.map(|event| Event::clone(event)).collect(),
            }
        });
        (groups.collect(), all.len().saturating_sub(most))
    }

    fn newest(&self, is_wanted: impl Fn(&Event) -> bool) -> Vec<&Event> {
        let mut events: Vec<_> = self.events().filter(|event| is_wanted(event)).collect();
        events.sort_by_key(|event| event.at);
        events.reverse();
        events
    }

    fn events(&self) -> impl Iterator<Item = &Event> {
        let queues = self
            .causes
            .values()
            .flat_map(|queues| queues.by_app.values());
        queues.flat_map(|queue| &queue.events).map(Box::as_ref)
    }
}

fn is_refused_publish(event: &Event) -> bool {
    event.operation == Some(Operation::Publish)
}

impl Queues {
    /// Drops the oldest events of the largest queue. Returns their bytes.
    fn evict(&mut self) -> usize {
        let largest = self.by_app.values_mut().max_by_key(|queue| queue.bytes);
        let queue = largest.expect("a cause with bytes has a queue");
        let mut bytes = 0;
        while bytes < EVICTED_BYTES.min(queue.bytes / 2)
            && let Some(event) = queue.events.pop_front()
        {
            bytes += event.bytes();
            queue.dropped_until = queue.dropped_until.max(Some(event.at));
        }
        queue.events.shrink_to(2 * queue.events.len());
        queue.bytes -= bytes;
        self.bytes -= bytes;
        bytes
    }
}
