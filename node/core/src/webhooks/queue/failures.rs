//! Requests that have failed: pauses, retries, and the jobs that are given up.

use std::sync::Arc;
use std::time::Duration;

use proto::shard::ShardId;
use proto::time::Timestamp;
use proto::webhook::Response;

use super::{FAILED_BYTES_MAX, FAILURES, Queue, REFUSALS, Retry, Trouble, pause, settle};
use crate::webhooks::dispatcher::{Effect, LastAnswer, Loss};
use crate::webhooks::{Failure, Fate, Job, Offer};

impl Queue {
    pub(super) fn note_failure(&mut self, now: Timestamp, shards: &[ShardId], response: &Response) {
        let before = self.trouble.take();
        let failures = before.as_ref().map_or(0, |trouble| trouble.failures);
        // The same job refused again says nothing new about the endpoint.
        let is_new = response.status.is_none()
            || shards.iter().any(|shard| self.lanes[shard].retry.is_none());
        // Requests that fail together count as one probe.
        let counts = if failures < FAILURES {
            is_new
        } else {
            self.requests.is_empty()
        };
        let failures = failures + u32::from(counts);
        self.trouble = Some(Trouble {
            failures,
            next_probe: now + pause(failures.saturating_sub(FAILURES)),
            silent_since: response.status.is_none().then(|| {
                before
                    .and_then(|trouble| trouble.silent_since)
                    .unwrap_or(now)
            }),
            response: response.clone(),
        });
    }

    pub(super) fn retry_later(
        &mut self,
        now: Timestamp,
        shard: ShardId,
        response: &Response,
        effects: &mut Vec<Effect>,
    ) {
        let lane = self.lanes.get_mut(&shard).expect("it is sending");
        let (attempts, refusals, accepted) = lane.retry.take().map_or((0, 0, 0), |retry| {
            (retry.attempts, retry.refusals, retry.accepted)
        });
        let is_refused = !matches!(
            LastAnswer::of(response),
            LastAnswer::Unreachable | LastAnswer::Unavailable
        );
        let refusals =
            refusals + u32::from(is_refused && attempts >= 2 && accepted < self.accepted);
        let (attempts, response) = (attempts + 1, response.clone());
        lane.sending = None;
        if refusals < REFUSALS {
            lane.retry = Some(Retry {
                attempts,
                refusals,
                accepted: self.accepted,
                response,
            });
            return self.schedule(shard, now + pause(attempts));
        }
        self.schedule(shard, now);
        if let Some(offer) = self.take(shard, |place, _| place == 0).pop() {
            self.give_up(
                offer,
                Arc::new(Failure { attempts, response }),
                Loss::Refused,
                effects,
            );
        }
    }

    pub(super) fn expire(
        &mut self,
        now: Timestamp,
        age: Duration,
        response: &Response,
        effects: &mut Vec<Effect>,
    ) {
        let is_old = |job: &Job| now.since(job.since) >= age;
        let is_down = self
            .trouble
            .as_ref()
            .is_some_and(|trouble| trouble.failures >= FAILURES);
        let old = self.lanes.iter().filter(|(_, lane)| {
            (is_down || lane.retry.is_some())
                && lane.sending.is_none()
                && lane.jobs.front().is_some_and(is_old)
        });
        let old: Vec<_> = old
            .map(|(shard, lane)| {
                (
                    *shard,
                    lane.retry.as_ref().map_or(0, |retry| retry.attempts),
                )
            })
            .collect();
        for (shard, attempts) in old {
            let failure = Arc::new(Failure {
                attempts,
                response: response.clone(),
            });
            for offer in self.take(shard, |_, job| is_old(job)) {
                self.give_up(offer, Arc::clone(&failure), Loss::Expired, effects);
            }
        }
    }

    pub(super) fn give_up(
        &mut self,
        mut offer: Offer,
        failure: Arc<Failure>,
        loss: Loss,
        effects: &mut Vec<Effect>,
    ) {
        effects.extend([
            settle(&offer, Fate::Failed(Arc::clone(&failure))),
            self.lost(
                loss,
                Some(&failure.response).filter(|_| loss != Loss::Removed),
            ),
        ]);
        offer.job.failure = Some(failure);
        self.keep_failed(offer, effects);
    }

    pub(super) fn keep_failed(&mut self, offer: Offer, effects: &mut Vec<Effect>) {
        self.failed_bytes += offer.job.bytes();
        self.failed.push_back(offer);
        self.shrink_failed(FAILED_BYTES_MAX, effects);
    }

    /// Removes the oldest failed jobs until the others take at most this many bytes.
    pub(in crate::webhooks) fn shrink_failed(
        &mut self,
        bytes_max: usize,
        effects: &mut Vec<Effect>,
    ) {
        while self.failed_bytes > bytes_max
            && let Some(oldest) = self.failed.pop_front()
        {
            self.failed_bytes -= oldest.job.bytes();
            effects.push(settle(&oldest, Fate::Removed));
        }
    }
}
