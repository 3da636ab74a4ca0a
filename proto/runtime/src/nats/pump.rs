//! The task of a subscription: it moves messages from the client library to the queue of
//! the subscription, and subscribes again after the server has refused permission, or
//! after a switch to another server.

use std::pin::pin;
use std::sync::{Arc, Weak};

use async_nats::{Client, SubscribeError, Subscriber};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::task::coop::unconstrained;

use super::Counters;
use super::connection::CurrentConnection;
use crate::queue::{Feed, FeedOutcome};

/// The task of a subscription.
#[derive(Debug)]
pub(super) struct Pump {
    /// Only the task has a strong reference, so that the subscription ends with it.
    pub(super) feed: Weak<Feed>,
    pub(super) task: AbortHandle,
    pub(super) subject: String,
    /// Makes the task subscribe again.
    pub(super) again: Arc<Notify>,
}

pub(super) type SubscribeFuture = BoxFuture<'static, Result<Subscriber, SubscribeError>>;

pub(super) fn subscribing(client: Client, subject: String) -> SubscribeFuture {
    Box::pin(async move { client.subscribe(subject).await })
}

/// Repeats a subscription.
pub(super) struct Source {
    pub(super) current: Arc<CurrentConnection>,
    pub(super) subject: String,
    pub(super) again: Arc<Notify>,
}

/// Moves messages to the queue of a subscription, until the subscription is dropped.
pub(super) async fn run(
    mut subscribing: SubscribeFuture,
    source: Source,
    feed: Arc<Feed>,
    counters: Arc<Counters>,
) {
    loop {
        let mut subscriber = tokio::select! {
            subscriber = subscribing => match subscriber {
                Ok(subscriber) => subscriber,
                Err(_) => return,
            },
            () = feed.gone() => return,
        };
        // Outside the loop, because each takes a lock when it begins to wait.
        let (mut again, mut gone) = (pin!(source.again.notified()), pin!(feed.gone()));
        loop {
            let message = tokio::select! {
                biased;
                // The connection reads more messages in one turn than a task's budget allows.
                message = unconstrained(subscriber.next()) => message,
                () = &mut again => break,
                () = &mut gone => return,
            };
            let Some(message) = message else { return };
            if feed.feed(message.payload, &counters.dropped) == FeedOutcome::Gone {
                return;
            }
        }
        let client = source.current.get().client.clone();
        subscribing = self::subscribing(client, source.subject.clone());
    }
}
