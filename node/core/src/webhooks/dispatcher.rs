//! The jobs of all shards that a node owns, in one queue per endpoint. No queue waits for
//! another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::id::AppId;
use proto::shard::{Fence, ShardId, ShardMap};
use proto::time::Timestamp;
use proto::webhook::{EndpointInfo, JobAction, JobFilter, Jobs, Response};

use super::endpoints::{Endpoints, Target};
use super::queue::{self, Queue};
use super::{EndpointId, Event, Offer, Settlement};

/// Most bytes of jobs that wait in all queues.
const BYTES_MAX: usize = 4 * queue::BYTES_MAX;

/// What happens to a dispatcher.
#[derive(Debug)]
pub enum Input {
    /// The apps have other endpoints.
    Endpoints(Arc<Endpoints>),
    /// The map for which the node has its lease. The shards may not have learnt of it yet.
    Map(Arc<ShardMap>),
    /// A shard has a job.
    Offer(Offer),
    /// The node no longer serves a shard under the fence of its jobs.
    Stopped(ShardId),
    /// A request has ended.
    Ended(Request, Result<(), Response>),
    /// A request has failed, and the endpoint asks for no other during this time.
    Deferred(Request, Response, Duration),
}

/// What is to be done.
#[derive(Debug)]
pub enum Effect {
    /// Send a request, and report its end.
    Send(Request),
    /// Tell a shard what has become of a job.
    Settle(Settlement),
    /// Count a job that will not be delivered.
    Lost {
        app: AppId,
        endpoint: String,
        loss: Loss,
        answer: LastAnswer,
    },
}

/// Why a job is not delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// `retry_for_s` has passed.
    Expired,
    /// The endpoint keeps refusing it while it accepts others.
    Refused,
    /// The endpoint was removed.
    Removed,
    /// The queue was full. The job is not kept.
    Overflow,
}

impl Loss {
    pub const ALL: [Self; 4] = [Self::Expired, Self::Refused, Self::Removed, Self::Overflow];

    /// As metrics name it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Refused => "refused",
            Self::Removed => "removed",
            Self::Overflow => "overflow",
        }
    }
}

/// What an endpoint had last answered when a job was given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastAnswer {
    /// No request had failed, or the endpoint was removed.
    None,
    /// No connection, or no answer in time.
    Unreachable,
    /// 408, 429, or 502 to 504: the receiver is busy or away.
    Unavailable,
    /// 401 or 403, as for a wrong secret.
    Unauthorized,
    /// 404 or 410.
    Gone,
    /// 300 to 399.
    Redirect,
    /// Another status from 500.
    ServerError,
    /// Any other status.
    Rejected,
}

impl LastAnswer {
    pub const ALL: [Self; 8] = [
        Self::None,
        Self::Unreachable,
        Self::Unavailable,
        Self::Unauthorized,
        Self::Gone,
        Self::Redirect,
        Self::ServerError,
        Self::Rejected,
    ];

    pub(super) fn of(response: &Response) -> Self {
        match response.status {
            None => Self::Unreachable,
            Some(408 | 429 | 502..=504) => Self::Unavailable,
            Some(401 | 403) => Self::Unauthorized,
            Some(404 | 410) => Self::Gone,
            Some(300..=399) => Self::Redirect,
            Some(500..) => Self::ServerError,
            Some(_) => Self::Rejected,
        }
    }

    /// As metrics name it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Unreachable => "unreachable",
            Self::Unavailable => "unavailable",
            Self::Unauthorized => "unauthorized",
            Self::Gone => "gone",
            Self::Redirect => "redirect",
            Self::ServerError => "server_error",
            Self::Rejected => "rejected",
        }
    }
}

/// One attempt to deliver some events.
#[derive(Debug)]
pub struct Request {
    pub(super) number: u64,
    pub target: Arc<Target>,
    /// Which of the target's secrets signs.
    pub secret: usize,
    pub events: Vec<Arc<Event>>,
    /// The time of the oldest event.
    pub since: Timestamp,
}

/// Decides which requests are sent to endpoints, and when.
#[derive(Debug, Default)]
pub struct Dispatcher {
    endpoints: Arc<Endpoints>,
    queues: BTreeMap<EndpointId, Queue>,
    /// The fence of the jobs of each shard.
    fences: BTreeMap<ShardId, Fence>,
    map: Option<Arc<ShardMap>>,
    memory_budget: Option<usize>,
}

impl Dispatcher {
    /// A dispatcher whose jobs take at most a quarter of a memory budget: three sixteenths for
    /// those that wait, and one for those that were given up.
    pub fn within(memory_budget: Option<usize>) -> Self {
        Self {
            memory_budget,
            ..Self::default()
        }
    }

    /// Applies one input.
    pub fn handle(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Endpoints(endpoints) if Arc::ptr_eq(&endpoints, &self.endpoints) => {}
            Input::Endpoints(endpoints) => {
                let mut targets = BTreeMap::new();
                for target in endpoints.all() {
                    self.queue(target.id, &target.app);
                    targets.insert(target.id, Arc::clone(target));
                }
                for (id, queue) in &mut self.queues {
                    queue.retarget(now, targets.remove(id), effects);
                }
                self.endpoints = endpoints;
            }
            Input::Map(map)
                if self
                    .map
                    .as_ref()
                    .is_some_and(|known| Arc::ptr_eq(known, &map)) => {}
            Input::Map(map) => {
                self.map = Some(map);
                let lost = self
                    .fences
                    .iter()
                    .filter(|(shard, fence)| self.has_later_owner(**shard, **fence));
                for shard in Vec::from_iter(lost.map(|(shard, _)| *shard)) {
                    self.fences.remove(&shard);
                    self.handle(now, Input::Stopped(shard), effects);
                }
            }
            Input::Offer(offer) if self.has_later_owner(offer.shard, offer.fence) => {}
            Input::Offer(offer) => {
                // A shard that begins again under another fence offers all its jobs again.
                if self
                    .fences
                    .insert(offer.shard, offer.fence)
                    .is_some_and(|known| known != offer.fence)
                {
                    self.handle(now, Input::Stopped(offer.shard), effects);
                }
                let queue = self.queue(offer.job.endpoint, &offer.job.event.key.app);
                queue.push(now, offer, effects);
                while queue.bytes > queue::BYTES_MAX {
                    queue.shed(effects);
                }
            }
            Input::Stopped(shard) => self
                .queues
                .values_mut()
                .for_each(|queue| queue.forget(shard)),
            Input::Deferred(request, response, wait) => {
                if let Some(queue) = self.queues.get_mut(&request.target.id) {
                    queue.defer(now, wait);
                    queue.ended(now, &request, Err(response), effects);
                }
            }
            Input::Ended(request, result) => {
                if let Some(queue) = self.queues.get_mut(&request.target.id) {
                    queue.ended(now, &request, result, effects);
                }
            }
        }
    }

    /// Begins the requests that are due. To be called only while the node has its lease.
    pub fn send(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        self.queues.retain(|_, queue| !queue.is_unused());
        let sixteenth = self.memory_budget.unwrap_or(usize::MAX) / 16;
        let mut failed: usize = self.queues.values().map(|queue| queue.failed_bytes).sum();
        while failed > sixteenth
            && let Some(largest) = self
                .queues
                .values_mut()
                .max_by_key(|queue| queue.failed_bytes)
        {
            failed -= largest.failed_bytes;
            largest.shrink_failed(largest.failed_bytes / 8 * 7, effects);
            failed += largest.failed_bytes;
        }
        let bytes_max = BYTES_MAX.min(3 * sixteenth);
        while self.queues.values().map(|queue| queue.bytes).sum::<usize>() > bytes_max
            && let Some(largest) = self.queues.values_mut().max_by_key(|queue| queue.bytes)
        {
            largest.shed(effects);
        }
        for queue in self.queues.values_mut() {
            effects.extend(std::iter::from_fn(|| queue.request(now)).map(Effect::Send));
        }
    }

    /// When [`Self::send`] has something to do.
    pub fn due(&self) -> Option<Timestamp> {
        self.queues.values().filter_map(Queue::due).min()
    }

    /// Does what an operator asks for. Returns the jobs as they were before.
    pub fn operate(
        &mut self,
        now: Timestamp,
        action: JobAction,
        filter: &JobFilter,
        effects: &mut Vec<Effect>,
    ) -> Jobs {
        let (mut jobs, mut revived) = (Jobs::default(), Vec::new());
        for queue in self.queues.values_mut() {
            jobs.merge(queue.list(now, filter));
            match action {
                JobAction::List => {}
                JobAction::Delete => queue.delete(filter, effects),
                JobAction::Retry => {
                    revived.extend(queue.retry(now, filter, &self.endpoints, effects))
                }
            }
        }
        for offer in revived {
            self.handle(now, Input::Offer(offer), effects);
        }
        jobs
    }

    /// The endpoints, each with the age of its oldest job that waits.
    pub fn describe(&self, now: Timestamp) -> impl Iterator<Item = (EndpointInfo, Duration)> {
        self.queues.values().map(move |queue| {
            (
                queue.describe(now),
                now.since(queue.oldest().unwrap_or(now)),
            )
        })
    }

    fn has_later_owner(&self, shard: ShardId, fence: Fence) -> bool {
        let owner = self.map.as_ref().and_then(|map| map.owner(shard));
        owner.is_some_and(|(_, latest)| latest > fence)
    }

    fn queue(&mut self, id: EndpointId, app: &AppId) -> &mut Queue {
        self.queues
            .entry(id)
            .or_insert_with(|| Queue::new(app.clone()))
    }
}
