//! The replicated part of webhooks: the jobs of a shard, and what was reported to receivers
//! about its channels. Owner and standbys change it by the same records.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::webhooks::{ChannelEvent, EndpointId, Event, Failure, Fate, Job};

/// A change of an outbox, or a piece of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HookRecord {
    /// An event, the number of its first job, and the endpoint of each job.
    Event(Arc<Event>, u64, Vec<EndpointId>),
    /// What has become of a job.
    Settled(u64, Fate),
    /// A job that exists already.
    Job {
        number: u64,
        endpoint: EndpointId,
        event: Arc<Event>,
        age_ms: u64,
        failure: Option<Arc<Failure>>,
    },
}

/// The jobs of a shard, and the state of its channels as receivers know it.
#[derive(Debug, Default)]
pub(in crate::shard) struct Outbox {
    /// The channels that receivers know as occupied, with their members.
    pub(super) reported: HashMap<ChannelKey, BTreeSet<Arc<str>>>,
    pub(super) jobs: BTreeMap<u64, Job>,
    /// The number of the next job.
    pub(super) next: u64,
}

impl HookRecord {
    /// The approximate size, in bytes.
    pub(in crate::shard) fn bytes(&self) -> usize {
        let text = |failure: &Arc<Failure>| failure.response.text.len();
        match self {
            Self::Event(event, ..) => event.bytes(),
            Self::Job { event, failure, .. } => event.bytes() + failure.as_ref().map_or(0, text),
            Self::Settled(_, Fate::Failed(failure)) => text(failure),
            Self::Settled(..) => 0,
        }
    }
}

impl Outbox {
    pub(in crate::shard) fn apply(&mut self, now: Timestamp, record: &HookRecord) {
        match record {
            HookRecord::Event(event, first, endpoints) => {
                self.track(event);
                for (number, &endpoint) in (*first..u64::MAX).zip(endpoints) {
                    self.add(Job {
                        number,
                        endpoint,
                        event: Arc::clone(event),
                        since: now,
                        failure: None,
                    });
                }
            }
            HookRecord::Job {
                number,
                endpoint,
                event,
                age_ms,
                failure,
            } => self.add(Job {
                number: *number,
                endpoint: *endpoint,
                event: Arc::clone(event),
                since: Timestamp(now.0.saturating_sub(*age_ms)),
                failure: failure.clone(),
            }),
            HookRecord::Settled(number, fate) => match (fate, self.jobs.get_mut(number)) {
                (Fate::Failed(failure), Some(job)) => job.failure = Some(Arc::clone(failure)),
                (Fate::Revived(endpoint), Some(job)) => {
                    (job.endpoint, job.since, job.failure) = (*endpoint, now, None)
                }
                _ => drop(self.jobs.remove(number)),
            },
        }
    }

    /// The whole state.
    pub(in crate::shard) fn pieces(&self, now: Timestamp) -> impl Iterator<Item = HookRecord> {
        let reported: BTreeMap<_, _> = self.reported.iter().collect();
        let reported = reported.into_iter().flat_map(|(key, users)| {
            let all = [ChannelEvent::Occupied]
                .into_iter()
                .chain(users.iter().cloned().map(ChannelEvent::Added));
            all.map(|what| {
                HookRecord::Event(
                    Arc::new(Event {
                        key: key.clone(),
                        what,
                    }),
                    0,
                    Vec::new(),
                )
            })
        });
        reported.chain(self.jobs.values().cloned().map(
            move |Job {
                      number,
                      endpoint,
                      event,
                      since,
                      failure,
                  }| {
                HookRecord::Job {
                    number,
                    endpoint,
                    event,
                    age_ms: now.since(since).as_millis() as u64,
                    failure,
                }
            },
        ))
    }

    fn add(&mut self, job: Job) {
        self.next = self.next.max(job.number.saturating_add(1));
        self.jobs.insert(job.number, job);
    }

    fn track(&mut self, Event { key, what }: &Event) {
        match (what, self.reported.get_mut(key)) {
            (ChannelEvent::Occupied, None) => {
                drop(self.reported.insert(key.clone(), BTreeSet::new()))
            }
            (ChannelEvent::Vacated, _) => drop(self.reported.remove(key)),
            (ChannelEvent::Added(user), Some(users)) => drop(users.insert(Arc::clone(user))),
            (ChannelEvent::Removed(user), Some(users)) => drop(users.remove(user)),
            _ => {}
        }
    }
}
