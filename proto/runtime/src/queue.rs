//! The queue of a subscription, limited in messages and bytes. When it is full, the newest
//! message is dropped and counted, as NATS does. A slow reader therefore loses messages,
//! and notices it by their numbers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::mpsc;

/// Most messages in the queue of one subscription.
const MESSAGES_MAX: usize = 65_536;
/// Most bytes in the queue of one subscription.
const BYTES_MAX: usize = 64 * 1_024 * 1_024;

/// The receiving end.
#[derive(Debug)]
pub struct Subscription {
    receiver: mpsc::Receiver<Bytes>,
    bytes_max: Arc<AtomicUsize>,
    queued_bytes: Arc<AtomicUsize>,
}

/// The sending end.
#[derive(Debug)]
pub(super) struct Feed {
    sender: mpsc::Sender<Bytes>,
    bytes_max: Arc<AtomicUsize>,
    queued_bytes: Arc<AtomicUsize>,
}

/// What happened to a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FeedOutcome {
    Queued,
    Dropped,
    /// The subscription has ended.
    Gone,
}

pub(super) fn queue() -> (Feed, Subscription) {
    let (sender, receiver) = mpsc::channel(MESSAGES_MAX);
    let queued_bytes = Arc::new(AtomicUsize::new(0));
    let bytes_max = Arc::new(AtomicUsize::new(BYTES_MAX));
    let feed = Feed {
        sender,
        bytes_max: Arc::clone(&bytes_max),
        queued_bytes: Arc::clone(&queued_bytes),
    };
    (
        feed,
        Subscription {
            receiver,
            bytes_max,
            queued_bytes,
        },
    )
}

impl Feed {
    pub(super) fn is_gone(&self) -> bool {
        self.sender.is_closed()
    }

    /// Waits until the subscription has ended.
    pub(super) async fn gone(&self) {
        self.sender.closed().await;
    }

    pub(super) fn feed(&self, payload: Bytes, dropped: &AtomicU64) -> FeedOutcome {
        let bytes = payload.len();
        if self.queued_bytes.load(Ordering::Relaxed) + bytes
            > self.bytes_max.load(Ordering::Relaxed)
        {
            dropped.fetch_add(1, Ordering::Relaxed);
            return FeedOutcome::Dropped;
        }
        // Added before sending, so that the reader never subtracts first.
        self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        match self.sender.try_send(payload) {
            Ok(()) => FeedOutcome::Queued,
            Err(error) => {
                self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                if matches!(error, mpsc::error::TrySendError::Closed(_)) {
                    return FeedOutcome::Gone;
                }
                dropped.fetch_add(1, Ordering::Relaxed);
                FeedOutcome::Dropped
            }
        }
    }
}

impl Subscription {
    /// Lowers the limit of queued bytes, for a process with little memory.
    pub fn limit_to(&self, bytes: usize) {
        self.bytes_max.fetch_min(bytes, Ordering::Relaxed);
    }

    /// The next message; `None` when the bus is closed. Safe to cancel.
    pub async fn next(&mut self) -> Option<Bytes> {
        let payload = self.receiver.recv().await?;
        self.queued_bytes
            .fetch_sub(payload.len(), Ordering::Relaxed);
        Some(payload)
    }

    /// Whether a message has arrived that is not taken yet.
    pub fn has_more(&self) -> bool {
        !self.receiver.is_empty()
    }

    /// The next message, if one has already arrived.
    pub fn try_next(&mut self) -> Option<Bytes> {
        let payload = self.receiver.try_recv().ok()?;
        self.queued_bytes
            .fetch_sub(payload.len(), Ordering::Relaxed);
        Some(payload)
    }
}
