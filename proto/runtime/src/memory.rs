//! The bus within one process, for `dunlin dev` and tests. Like any bus, it drops messages
//! without a subscriber, and messages that do not fit into the queue of a slow one.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::queue::{self, Feed, FeedOutcome, Subscription};
use super::{Bus, Error, Stats};
use proto::codec::PAYLOAD_BYTES_MAX;
use proto::subject::Subject;

/// A bus in memory. Clones share their subscriptions.
#[derive(Debug, Clone, Default)]
pub struct MemoryBus {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    feeds: RwLock<HashMap<Subject, Vec<Feed>>>,
    dropped: AtomicU64,
}

impl Bus for MemoryBus {
    fn publish(&self, subject: &Subject, payload: Bytes) -> Result<(), Error> {
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(Error::TooLarge(payload.len()));
        }
        let mut gone = false;
        {
            let feeds = self
                .inner
                .feeds
                .read()
                .unwrap_or_else(PoisonError::into_inner);
            for feed in feeds.get(subject).into_iter().flatten() {
                gone |= feed.feed(payload.clone(), &self.inner.dropped) == FeedOutcome::Gone;
            }
        }
        if gone {
            self.prune();
        }
        Ok(())
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, Error>> {
        let (feed, subscription) = queue::queue();
        let mut feeds = self
            .inner
            .feeds
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        feeds.entry(subject).or_default().push(feed);
        drop(feeds);
        Box::pin(std::future::ready(Ok(subscription)))
    }

    fn name(&self) -> &'static str {
        "memory"
    }

    fn stats(&self) -> Stats {
        self.prune();
        let feeds = self
            .inner
            .feeds
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        Stats {
            subscriptions: feeds.values().map(|feeds| feeds.len() as u64).sum(),
            dropped: self.inner.dropped.load(Ordering::Relaxed),
            unsent: 0,
            connected: true,
            is_leaving: false,
            reconnects: 0,
            switches: 0,
            refused: 0,
            hindered: false,
        }
    }
}

impl MemoryBus {
    /// Removes subscriptions that have no reader.
    fn prune(&self) {
        let mut feeds = self
            .inner
            .feeds
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        feeds.retain(|_, feeds| {
            feeds.retain(|feed| !feed.is_gone());
            !feeds.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance;

    #[tokio::test]
    async fn conforms() {
        conformance::check(|| async { Arc::new(MemoryBus::default()) as super::super::BusHandle })
            .await;
    }
}
