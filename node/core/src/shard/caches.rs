//! The last event of each cache channel, which new subscribers receive: the last
//! publication of a backend, for half an hour, whatever the history keeps. Standbys
//! derive it from the same records as the owner, so it needs no other store.
//!
//! It is separate from the channels, because few of them are cache channels and their
//! state should stay small.
//!
//! An external store could answer with an event that is older or newer than the position at which a
//! subscriber begins.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::channel::{CACHE_AGE, ChannelKey};
use proto::message::CachedEvent;
use proto::publication::Publication;
use proto::time::Timestamp;

use super::history::memory;
use crate::budget::{Account, Kind, Usage};

/// The last event of each channel, and when it was published.
#[derive(Debug, Default)]
pub struct Caches {
    events: BTreeMap<ChannelKey, (Timestamp, Arc<Publication>)>,
    /// An event also counts here while it is in the history.
    usage: Usage,
}

fn account(publication: &Publication) -> Account {
    Account::of(Kind::Cache, memory(publication) + 128)
}

impl Caches {
    /// Takes a publication of a cache channel, if a backend has published it. Clearing the history
    /// removes the event.
    pub fn keep(&mut self, now: Timestamp, key: &ChannelKey, publication: &Arc<Publication>) {
        if publication.is_cached() {
            self.insert(key.clone(), now, Arc::clone(publication));
        } else if publication.is_clear() {
            self.remove(key);
        }
    }

    /// Takes an event from another process.
    pub fn restore(&mut self, now: Timestamp, key: ChannelKey, cached: CachedEvent) {
        let since = Timestamp(now.0.saturating_sub(cached.age_ms));
        self.insert(key, since, cached.publication);
    }

    fn insert(&mut self, key: ChannelKey, since: Timestamp, publication: Arc<Publication>) {
        let (app, after) = (key.app.clone(), account(&publication));
        let before = self.events.insert(key, (since, publication));
        let before = before
            .map(|(_, before)| account(&before))
            .unwrap_or_default();
        self.usage.change(Some(&app), &before, &after);
    }

    /// The memory of all events.
    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    /// The memory of all events, without trusting any counter.
    pub fn recount(&self, usage: &mut Usage) {
        for (key, (_, publication)) in &self.events {
            usage.add(Some(&key.app), &account(publication));
        }
    }

    /// The last event of a channel, unless it is too old.
    pub fn get(&self, now: Timestamp, key: &ChannelKey) -> Option<CachedEvent> {
        let (since, publication) = self.events.get(key)?;
        let age = now.since(*since);
        (age < CACHE_AGE).then(|| CachedEvent {
            age_ms: age.as_millis() as u64,
            publication: Arc::clone(publication),
        })
    }

    /// Whether there is an event, even if it is too old.
    pub fn contains(&self, key: &ChannelKey) -> bool {
        self.events.contains_key(key)
    }

    /// When the event becomes too old.
    pub fn expires_at(&self, key: &ChannelKey) -> Option<Timestamp> {
        let (since, _) = self.events.get(key)?;
        Some(*since + CACHE_AGE)
    }

    /// Removes the event if it is too old.
    pub fn expire(&mut self, now: Timestamp, key: &ChannelKey) {
        if self.expires_at(key).is_some_and(|at| at <= now) {
            self.remove(key);
        }
    }

    /// Removes the event, because the channel has gone.
    pub fn remove(&mut self, key: &ChannelKey) {
        if let Some((_, publication)) = self.events.remove(key) {
            self.usage
                .change(Some(&key.app), &account(&publication), &Account::default());
        }
    }
}
