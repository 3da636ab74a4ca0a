//! Measures the delays of single channels while an operator looks at them. Metrics cannot,
//! because their labels are never a channel. Without an operator, a publication costs one
//! read of a flag.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::time::UnixTime;
use proto::timing::Timing;

use crate::core::broadcast::Content;
use crate::core::fanout::Slice;

/// The timings of the channels that operators look at.
#[derive(Debug, Default)]
pub struct Tracer {
    is_active: AtomicBool,
    channels: RwLock<HashMap<ChannelKey, Mutex<Timing>>>,
}

impl Tracer {
    /// Returns the timings since the last call, and measures `next` from now on.
    pub fn exchange(&self, next: Vec<ChannelKey>) -> Vec<(ChannelKey, Timing)> {
        self.is_active.store(!next.is_empty(), Ordering::Relaxed);
        let next = next
            .into_iter()
            .map(|key| (key, Mutex::default()))
            .collect();
        let channels = self.channels.write();
        let measured =
            std::mem::replace(&mut *channels.unwrap_or_else(PoisonError::into_inner), next);
        let timings = measured.into_iter();
        timings
            .filter_map(|(key, timing)| Some((key, timing.into_inner().ok()?)))
            .collect()
    }

    /// A publication has arrived from its owner.
    pub(crate) fn arrived(&self, key: &ChannelKey, accepted_at: UnixTime, now: fn() -> UnixTime) {
        if was_accepted(accepted_at) {
            self.update(key, |timing| timing.arrive(now().since(accepted_at)));
        }
    }

    /// A worker has written the publications of a slice to its last subscriber.
    pub(crate) fn swept(&self, slice: &Slice, writing: Duration, now: UnixTime) {
        let Some(first) = slice.broadcasts.first() else {
            return;
        };
        self.update(&first.key, |timing| {
            for broadcast in &*slice.broadcasts {
                if let Content::Publication(publication) = &broadcast.content
                    && was_accepted(publication.accepted_at)
                {
                    timing.sweep(now.since(publication.accepted_at), writing, slice.slots.end);
                }
            }
        });
    }

    fn update(&self, key: &ChannelKey, update: impl FnOnce(&mut Timing)) {
        if !self.is_active.load(Ordering::Relaxed) {
            return;
        }
        let channels = self.channels.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(timing) = channels.get(key) {
            update(&mut timing.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }
}

/// What an owner makes itself, such as a change of members, has no time, and so no delay.
fn was_accepted(at: UnixTime) -> bool {
    at != UnixTime(0)
}
