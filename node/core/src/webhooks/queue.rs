//! The jobs of one endpoint at one node.
//!
//! Each shard has a *lane*, which is in at most one request at a time. That keeps the order of
//! each channel. A request takes jobs from several lanes.
//!
//! ```text
//!   Ready ──▶ Sending ── failed ──▶ Paused ── 1, 2, 4 … 30 s ──▶ Ready
//!                └── accepted ──▶ Ready, or no lane
//! ```
//!
//! A job that has failed twice is sent alone, so that an event which the receiver cannot process
//! is found and given up. After several failures in a row, the endpoint gets one request at a
//! time. A retry is [smaller](batching) than the request that failed.

mod batching;
mod failures;
mod operating;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use proto::id::AppId;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;
use proto::webhook::Response;

use super::dispatcher::{Effect, LastAnswer, Loss, Request};
use super::endpoints::Target;
use super::{Failure, Fate, Job, Offer, Settlement};
use crate::cluster::lease::NODE_LEASE;
use batching::BatchSize;

/// Most requests at a time.
const REQUESTS_MAX: usize = 16;
/// A request takes no further events beyond this size. Express accepts 100 KB by default.
const REQUEST_BYTES: usize = 64 * 1_024;
/// Failures in a row after which the endpoint gets one request at a time.
const FAILURES: u32 = 5;
/// How often an endpoint may refuse a job, while it accepts others, until the job is given up.
const REFUSALS: u32 = 6;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The longest pause that an endpoint can ask for.
const DEFERRAL_MAX: Duration = Duration::from_secs(600);
/// Time without any answer after which the endpoint is marked as unreachable.
const UNREACHABLE: Duration = Duration::from_secs(60);
/// Most bytes of jobs that wait: about 300,000 changes of channels.
pub(super) const BYTES_MAX: usize = 64 * 1_024 * 1_024;
/// Most bytes of jobs that have failed.
const FAILED_BYTES_MAX: usize = 32 * 1_024 * 1_024;

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) app: AppId,
    pub(super) name: String,
    /// `None`: the endpoint was removed.
    pub(super) target: Option<Arc<Target>>,
    lanes: BTreeMap<ShardId, Lane>,
    /// The lanes that are not sending, by the time from which they may.
    ready: BTreeSet<(Timestamp, ShardId)>,
    /// When each request began, and its lanes.
    requests: BTreeMap<u64, (Timestamp, Vec<ShardId>)>,
    batch_size: BatchSize,
    failed: VecDeque<Offer>,
    pub(super) bytes: usize,
    pub(super) failed_bytes: usize,
    /// The number of the last request.
    requested: u64,
    /// How many requests were accepted.
    accepted: u64,
    /// Which secret signs. During a rotation, a refusal makes the queue try the other one.
    secret: usize,
    trouble: Option<Trouble>,
    /// The endpoint has asked for no request before this time.
    deferred_until: Timestamp,
}

#[derive(Debug)]
struct Lane {
    fence: Fence,
    jobs: VecDeque<Job>,
    due: Timestamp,
    /// The request that has the first jobs, and how many.
    sending: Option<(u64, usize)>,
    retry: Option<Retry>,
}

/// The failed attempts of a lane's first job.
#[derive(Debug)]
struct Retry {
    attempts: u32,
    refusals: u32,
    /// [`Queue::accepted`] at the last attempt.
    accepted: u64,
    response: Response,
}

/// The failures since the endpoint last accepted a request.
#[derive(Debug)]
struct Trouble {
    failures: u32,
    next_probe: Timestamp,
    silent_since: Option<Timestamp>,
    response: Response,
}

fn pause(attempts: u32) -> Duration {
    Duration::from_secs(1 << attempts.saturating_sub(1).min(8)).min(PAUSE_MAX)
}

fn settle(offer: &Offer, fate: Fate) -> Effect {
    Effect::Settle(Settlement {
        shard: offer.shard,
        fence: offer.fence,
        number: offer.job.number,
        fate,
    })
}

impl Queue {
    pub(super) fn new(app: AppId) -> Self {
        Self {
            app,
            name: "removed".into(),
            target: None,
            lanes: BTreeMap::new(),
            ready: BTreeSet::new(),
            requests: BTreeMap::new(),
            batch_size: BatchSize::default(),
            failed: VecDeque::new(),
            bytes: 0,
            failed_bytes: 0,
            requested: 0,
            accepted: 0,
            secret: 0,
            trouble: None,
            deferred_until: Timestamp(0),
        }
    }

    pub(super) fn push(&mut self, now: Timestamp, offer: Offer, effects: &mut Vec<Effect>) {
        if offer.job.failure.is_some() {
            return self.keep_failed(offer, effects);
        }
        let Some(target) = &self.target else {
            let response = Response {
                status: None,
                text: "the endpoint was removed".into(),
            };
            return self.give_up(
                offer,
                Arc::new(Failure {
                    attempts: 0,
                    response,
                }),
                Loss::Removed,
                effects,
            );
        };
        // A request of the previous owner must not arrive after later events.
        let overlap = NODE_LEASE + Duration::from_secs(target.endpoint.timeout_s.into());
        let due = if offer.is_inherited {
            now + overlap
        } else {
            now
        };
        self.bytes += offer.job.event.bytes();
        let lane = self.lanes.entry(offer.shard).or_insert_with(|| {
            self.ready.insert((due, offer.shard));
            Lane {
                fence: offer.fence,
                jobs: VecDeque::new(),
                due,
                sending: None,
                retry: None,
            }
        });
        lane.jobs.push_back(offer.job);
    }

    /// Drops the oldest jobs of the longest lane. The latest state of a channel matters most.
    pub(super) fn shed(&mut self, effects: &mut Vec<Effect>) {
        let Some((&shard, lane)) = self.lanes.iter().max_by_key(|(_, lane)| lane.jobs.len()) else {
            return;
        };
        let count = lane.jobs.len().div_ceil(16);
        for offer in self.take(shard, |place, _| place < count) {
            let response = self.trouble.as_ref().map(|trouble| &trouble.response);
            let lost = self.lost(Loss::Overflow, response);
            effects.extend([settle(&offer, Fate::Removed), lost]);
        }
    }

    /// Pauses all lanes, as the endpoint has asked.
    pub(super) fn defer(&mut self, now: Timestamp, wait: Duration) {
        self.deferred_until = self.deferred_until.max(now + wait.min(DEFERRAL_MAX));
    }

    /// When the next request may begin.
    pub(super) fn due(&self) -> Option<Timestamp> {
        Some(self.due_by_own_rules()?.max(self.deferred_until))
    }

    fn due_by_own_rules(&self) -> Option<Timestamp> {
        let ((first, shard), endpoint) = (self.ready.first()?, &self.target.as_ref()?.endpoint);
        if let Some(trouble) = self
            .trouble
            .as_ref()
            .filter(|trouble| trouble.failures >= FAILURES)
        {
            return self
                .requests
                .is_empty()
                .then(|| trouble.next_probe.max(*first));
        }
        let jobs = &self.lanes[shard].jobs;
        let gathered = jobs.front()?.since + Duration::from_millis(endpoint.batch_ms.into());
        let is_full = jobs.len().max(self.ready.len()) >= endpoint.batch_events_max as usize;
        (self.requests.len() < REQUESTS_MAX).then(|| {
            if is_full {
                *first
            } else {
                gathered.max(*first)
            }
        })
    }

    /// The next request, if one is due.
    pub(super) fn request(&mut self, now: Timestamp) -> Option<Request> {
        self.due().filter(|due| *due <= now)?;
        let target = Arc::clone(self.target.as_ref()?);
        let most = self.batch_size.events_max(now, &target.endpoint);
        self.requested += 1;
        let (mut events, mut shards, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut since = now;
        while let Some(&(_, shard)) = self.ready.first().filter(|(due, _)| *due <= now)
            && events.len() < most
            && bytes < REQUEST_BYTES
        {
            let lane = self.lanes.get_mut(&shard).expect("a ready lane exists");
            let is_only_job = lane.retry.as_ref().is_some_and(|retry| retry.attempts >= 2);
            if is_only_job && !events.is_empty() {
                break;
            }
            let before = events.len();
            for job in lane.jobs.iter().take(most - before) {
                events.push(Arc::clone(&job.event));
                since = since.min(job.since);
                bytes += if is_only_job {
                    REQUEST_BYTES
                } else {
                    job.event.bytes()
                };
                if bytes >= REQUEST_BYTES {
                    break;
                }
            }
            lane.sending = Some((self.requested, events.len() - before));
            self.ready.pop_first();
            shards.push(shard);
        }
        self.requests.insert(self.requested, (now, shards));
        let secret = self.secret % target.secrets.len();
        Some(Request {
            number: self.requested,
            target,
            secret,
            events,
            since,
        })
    }

    /// A request has ended.
    pub(super) fn ended(
        &mut self,
        now: Timestamp,
        request: &Request,
        result: Result<(), Response>,
        effects: &mut Vec<Effect>,
    ) {
        let begun = self.requests.remove(&request.number);
        let (began, mut shards) = begun.unwrap_or((now, Vec::new()));
        // Others have left this node meanwhile.
        shards.retain(|shard| {
            self.lanes
                .get(shard)
                .and_then(|lane| lane.sending)
                .is_some_and(|(its, _)| its == request.number)
        });
        let (events, endpoint) = (request.events.len(), &request.target.endpoint);
        match result {
            Ok(()) => {
                self.batch_size.accepted(events, now.since(began), endpoint);
                self.accept(now, &shards, effects);
            }
            Err(response) => {
                self.batch_size.failed(now, events);
                self.secret = request.secret + usize::from(response.status.is_some());
                self.note_failure(now, &shards, &response);
                for shard in shards {
                    self.retry_later(now, shard, &response, effects);
                }
                self.expire(
                    now,
                    Duration::from_secs(request.target.endpoint.retry_for_s.into()),
                    &response,
                    effects,
                );
            }
        }
    }

    fn accept(&mut self, now: Timestamp, shards: &[ShardId], effects: &mut Vec<Effect>) {
        self.accepted += 1;
        for &shard in shards {
            let lane = self.lanes.get_mut(&shard).expect("it is sending");
            let (fence, (_, count)) = (lane.fence, lane.sending.take().expect("it is sending"));
            for Job { number, event, .. } in lane.jobs.drain(..count) {
                self.bytes -= event.bytes();
                effects.push(Effect::Settle(Settlement {
                    shard,
                    fence,
                    number,
                    fate: Fate::Removed,
                }));
            }
            lane.retry = None;
            self.schedule(shard, now);
        }
        if self
            .trouble
            .take()
            .is_some_and(|trouble| trouble.failures >= FAILURES)
        {
            self.hurry(now, |_| true);
        }
    }

    /// Sets when a lane that is not sending may send. Removes an empty one.
    fn schedule(&mut self, shard: ShardId, due: Timestamp) {
        let Some(lane) = self
            .lanes
            .get_mut(&shard)
            .filter(|lane| lane.sending.is_none())
        else {
            return;
        };
        self.ready
            .remove(&(std::mem::replace(&mut lane.due, due), shard));
        if lane.jobs.is_empty() {
            self.lanes.remove(&shard);
        } else {
            self.ready.insert((due, shard));
        }
        debug_assert!(
            self.ready.len() <= self.lanes.len(),
            "each ready lane is listed once"
        );
        debug_assert!(
            !self.lanes.is_empty() || self.bytes == 0,
            "only the bytes of waiting jobs are counted"
        );
    }

    /// Ends the pauses of these lanes.
    fn hurry(&mut self, now: Timestamp, is_meant: impl Fn(&ShardId) -> bool) {
        let paused = self
            .lanes
            .iter()
            .filter(|(shard, lane)| lane.retry.is_some() && is_meant(shard));
        for shard in paused.map(|(shard, _)| *shard).collect::<Vec<_>>() {
            self.schedule(shard, now);
        }
    }

    /// Takes jobs out of a lane, by their place in it.
    fn take(&mut self, shard: ShardId, is_selected: impl Fn(usize, &Job) -> bool) -> Vec<Offer> {
        let Some(lane) = self.lanes.get_mut(&shard) else {
            return Vec::new();
        };
        let (mut taken, sent) = (Vec::new(), lane.sending.map_or(0, |(_, count)| count));
        for (place, job) in std::mem::take(&mut lane.jobs).into_iter().enumerate() {
            if !is_selected(place, &job) {
                lane.jobs.push_back(job);
                continue;
            }
            if let Some((_, count)) = lane.sending.as_mut().filter(|_| place < sent) {
                *count -= 1;
            }
            lane.retry.take_if(|_| place == 0);
            self.bytes -= job.event.bytes();
            taken.push(Offer {
                shard,
                fence: lane.fence,
                job,
                is_inherited: false,
            });
        }
        let due = lane.due;
        self.schedule(shard, due);
        taken
    }

    fn lost(&self, loss: Loss, response: Option<&Response>) -> Effect {
        Effect::Lost {
            app: self.app.clone(),
            endpoint: self.name.clone(),
            loss,
            answer: response.map_or(LastAnswer::None, LastAnswer::of),
        }
    }
}
