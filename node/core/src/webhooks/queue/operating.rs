//! What operators see of a queue and do to it, and changes of its endpoint and shards.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use proto::shard::ShardId;
use proto::time::Timestamp;
use proto::webhook::{EndpointInfo, JobFilter, JobInfo, JobState, Jobs};

use super::{Queue, Retry, UNREACHABLE, settle};
use crate::webhooks::dispatcher::Effect;
use crate::webhooks::endpoints::{Endpoints, Target};
use crate::webhooks::{Fate, Job, Offer, payload};

/// A job, with the failed attempts if it is the first of its lane.
type Found<'a> = (ShardId, &'a Job, Option<&'a Retry>);

fn state((_, job, retry): &Found<'_>) -> JobState {
    match (&job.failure, retry) {
        (Some(_), _) => JobState::Failed,
        (None, Some(_)) => JobState::Retrying,
        (None, None) => JobState::Waiting,
    }
}

impl Queue {
    /// The endpoint has new settings, or was removed.
    pub(in crate::webhooks) fn retarget(
        &mut self,
        now: Timestamp,
        target: Option<Arc<Target>>,
        effects: &mut Vec<Effect>,
    ) {
        let urls = [&self.target, &target].map(|target| Some(&target.as_ref()?.endpoint.url));
        if urls[0] != urls[1] {
            self.deferred_until = now;
        }
        self.target = target;
        if let Some(target) = &self.target {
            return self.name.clone_from(&target.name);
        }
        self.trouble = None;
        for shard in self.lanes.keys().copied().collect::<Vec<_>>() {
            for offer in self.take(shard, |_, _| true) {
                self.push(now, offer, effects);
            }
        }
    }

    /// The node no longer serves a shard.
    pub(in crate::webhooks) fn forget(&mut self, shard: ShardId) {
        self.take(shard, |_, _| true);
        self.lanes.remove(&shard);
        self.take_failed(|offer| offer.shard == shard);
    }

    pub(in crate::webhooks) fn is_unused(&self) -> bool {
        self.target.is_none() && self.failed.is_empty() && self.requests.is_empty()
    }

    pub(in crate::webhooks) fn describe(&self, now: Timestamp) -> EndpointInfo {
        // Without jobs, nothing would show that the endpoint has returned.
        let trouble = self.trouble.as_ref();
        let silent_since = trouble
            .filter(|_| !self.lanes.is_empty())
            .and_then(|trouble| trouble.silent_since);
        EndpointInfo {
            app: self.app.clone(),
            name: self.name.clone(),
            waiting: self.lanes.values().map(|lane| lane.jobs.len() as u64).sum(),
            failed: self.failed.len() as u64,
            unreachable: silent_since.is_some_and(|since| now.since(since) >= UNREACHABLE),
            response: trouble.map(|trouble| trouble.response.clone()),
        }
    }

    /// The time of the oldest job that waits.
    pub(in crate::webhooks) fn oldest(&self) -> Option<Timestamp> {
        self.lanes
            .values()
            .filter_map(|lane| Some(lane.jobs.front()?.since))
            .min()
    }

    pub(in crate::webhooks) fn list(&self, now: Timestamp, filter: &JobFilter) -> Jobs {
        let mut all = self.find(filter);
        let found = all.len() as u64;
        if all.len() > Jobs::LISTED_MAX {
            all.select_nth_unstable_by_key(Jobs::LISTED_MAX, |(_, job, _)| job.since);
            all.truncate(Jobs::LISTED_MAX);
        }
        let describe = |found @ (shard, job, retry): Found<'_>| {
            let failure = job
                .failure
                .as_ref()
                .map(|failure| (failure.attempts, &failure.response));
            let last = failure.or(retry.map(|retry| (retry.attempts, &retry.response)));
            let next = retry.map(|_| self.lanes[&shard].due.max(self.due().unwrap_or(now)));
            JobInfo {
                id: format!("{shard}-{}", job.number),
                state: state(&found),
                app: self.app.clone(),
                endpoint: self.name.clone(),
                event: job.event.what.kind(),
                channel: job.event.key.channel.to_string(),
                age_ms: now.since(job.since).as_millis() as u64,
                attempts: last.map_or(0, |(attempts, _)| attempts),
                next_attempt_ms: next.map(|next| next.since(now).as_millis() as u64),
                response: last.map(|(_, response)| response.clone()),
                body: filter.id.as_ref().map(|_| payload::event(&job.event)),
            }
        };
        Jobs {
            found,
            jobs: all.into_iter().map(describe).collect(),
            endpoints: vec![self.describe(now)],
        }
    }

    pub(in crate::webhooks) fn delete(&mut self, filter: &JobFilter, effects: &mut Vec<Effect>) {
        let (jobs, shards) = self.select(filter);
        let mut deleted = self.take_failed(|offer| jobs.contains(&(offer.shard, offer.job.number)));
        for shard in shards {
            deleted.extend(self.take(shard, |_, job| jobs.contains(&(shard, job.number))));
        }
        effects.extend(deleted.iter().map(|offer| settle(offer, Fate::Removed)));
    }

    /// Ends pauses, and returns failed jobs to be queued again. Those of a removed endpoint go
    /// to the first one that wants them now.
    pub(in crate::webhooks) fn retry(
        &mut self,
        now: Timestamp,
        filter: &JobFilter,
        endpoints: &Endpoints,
        effects: &mut Vec<Effect>,
    ) -> VecDeque<Offer> {
        let (jobs, shards) = self.select(filter);
        self.hurry(now, |shard| shards.contains(shard));
        if let Some(trouble) = self.trouble.as_mut().filter(|_| !jobs.is_empty()) {
            trouble.next_probe = now;
        }
        if !jobs.is_empty() {
            self.deferred_until = now;
        }
        let mut revived = self.take_failed(|offer| jobs.contains(&(offer.shard, offer.job.number)));
        for offer in &mut revived {
            let job = &mut offer.job;
            if self.target.is_none() {
                let first = endpoints
                    .wanting(&job.event.key, &[job.event.what.kind()])
                    .next();
                job.endpoint = first.unwrap_or(job.endpoint);
            }
            (job.since, job.failure, offer.is_inherited) = (now, None, false);
            effects.push(settle(offer, Fate::Revived(offer.job.endpoint)));
        }
        revived
    }

    fn select(&self, filter: &JobFilter) -> (BTreeSet<(ShardId, u64)>, BTreeSet<ShardId>) {
        self.find(filter)
            .into_iter()
            .map(|(shard, job, _)| ((shard, job.number), shard))
            .unzip()
    }

    fn find(&self, filter: &JobFilter) -> Vec<Found<'_>> {
        // The name without masking is accepted too.
        let unmasked = self.target.as_ref().map(|target| &target.endpoint.name);
        let is_other = |name: &String| *name != self.name && Some(name) != unmasked;
        if filter.app.as_ref().is_some_and(|app| *app != self.app)
            || filter.endpoint.as_ref().is_some_and(is_other)
        {
            return Vec::new();
        }
        let id = filter.id.as_ref().map(|id| {
            let (shard, number) = id.split_once('-')?;
            Some((ShardId(shard.parse().ok()?), number.parse::<u64>().ok()?))
        });
        let queued = self.lanes.iter().flat_map(|(shard, lane)| {
            let jobs = lane.jobs.iter().enumerate();
            jobs.map(|(place, job)| (*shard, job, lane.retry.as_ref().filter(|_| place == 0)))
        });
        let matches = |found @ (shard, job, _): &Found<'_>| {
            id.is_none_or(|id| id == Some((*shard, job.number)))
                && filter.state.is_none_or(|wanted| wanted == state(found))
                && filter
                    .channel
                    .as_ref()
                    .is_none_or(|channel| channel == job.event.key.channel.as_str())
        };
        queued
            .chain(
                self.failed
                    .iter()
                    .map(|offer| (offer.shard, &offer.job, None)),
            )
            .filter(matches)
            .collect()
    }

    fn take_failed(&mut self, is_selected: impl Fn(&Offer) -> bool) -> VecDeque<Offer> {
        let taken: VecDeque<Offer>;
        (taken, self.failed) = std::mem::take(&mut self.failed)
            .into_iter()
            .partition(is_selected);
        self.failed_bytes -= taken.iter().map(|offer| offer.job.bytes()).sum::<usize>();
        taken
    }
}
