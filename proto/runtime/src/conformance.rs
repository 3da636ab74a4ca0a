//! Tests that every implementation of a bus has to pass. Each rule names the sentence of
//! [`Bus`](super::Bus) that it checks, and panics if the bus breaks it.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;

use super::{BusHandle, Error, Subscription};
use proto::codec::PAYLOAD_BYTES_MAX;
use proto::subject::{Address, Subject};

/// Longest wait for a message that has to arrive. Far more than needed, because the machine
/// may be busy.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause before a message that a bus may drop is published again.
const PACE: Duration = Duration::from_millis(100);
/// Number of messages in the test of their order.
const MANY: u32 = 10_000;

/// Checks all rules, each with its own bus. `connect` returns a reachable bus without
/// messages from earlier rules.
pub async fn check<F, B>(connect: F)
where
    F: Fn() -> B,
    B: Future<Output = BusHandle>,
{
    a_message_reaches_every_subscriber_of_its_subject_and_no_other(&connect().await).await;
    the_order_of_one_publisher_is_kept(&connect().await).await;
    a_message_without_subscribers_is_no_error(&connect().await);
    a_payload_over_the_limit_is_refused(&connect().await).await;
    a_dropped_subscription_is_forgotten(&connect().await).await;
    a_slow_subscriber_loses_the_newest_and_is_counted(&connect().await).await;
}

fn subject(name: &str) -> Subject {
    Subject {
        cluster: "conformance".parse().expect("a valid name"),
        address: Address::Node(name.parse().expect("a valid name")),
    }
}

async fn next(subscription: &mut Subscription) -> Bytes {
    tokio::time::timeout(WAIT_TIMEOUT, subscription.next())
        .await
        .expect("the message arrives in time")
        .expect("the bus is open")
}

async fn a_message_reaches_every_subscriber_of_its_subject_and_no_other(bus: &BusHandle) {
    let mut first = bus.subscribe(subject("a")).await.expect("subscribed");
    let mut second = bus.subscribe(subject("a")).await.expect("subscribed");
    let mut other = bus.subscribe(subject("b")).await.expect("subscribed");
    bus.publish(&subject("a"), Bytes::from_static(b"for a"))
        .expect("published");
    bus.publish(&subject("b"), Bytes::from_static(b"for b"))
        .expect("published");
    assert_eq!(next(&mut first).await, "for a");
    assert_eq!(next(&mut second).await, "for a");
    assert_eq!(next(&mut other).await, "for b");
    assert_eq!(first.try_next(), None);
    assert_eq!(other.try_next(), None);
}

async fn the_order_of_one_publisher_is_kept(bus: &BusHandle) {
    let mut subscription = bus.subscribe(subject("a")).await.expect("subscribed");
    for i in 0..MANY {
        bus.publish(&subject("a"), Bytes::copy_from_slice(&i.to_le_bytes()))
            .expect("published");
    }
    for i in 0..MANY {
        assert_eq!(next(&mut subscription).await, i.to_le_bytes()[..]);
    }
}

fn a_message_without_subscribers_is_no_error(bus: &BusHandle) {
    assert_eq!(
        bus.publish(&subject("nobody"), Bytes::from_static(b"x")),
        Ok(())
    );
}

async fn a_payload_over_the_limit_is_refused(bus: &BusHandle) {
    let mut subscription = bus.subscribe(subject("a")).await.expect("subscribed");
    let fits = Bytes::from(vec![7; PAYLOAD_BYTES_MAX]);
    let over = Bytes::from(vec![7; PAYLOAD_BYTES_MAX + 1]);
    assert_eq!(
        bus.publish(&subject("a"), over),
        Err(Error::TooLarge(PAYLOAD_BYTES_MAX + 1))
    );
    bus.publish(&subject("a"), fits.clone()).expect("published");
    assert_eq!(next(&mut subscription).await, fits);
}

async fn a_dropped_subscription_is_forgotten(bus: &BusHandle) {
    let subscription = bus.subscribe(subject("a")).await.expect("subscribed");
    assert_eq!(bus.stats().subscriptions, 1);
    drop(subscription);
    bus.publish(&subject("a"), Bytes::from_static(b"x"))
        .expect("published");
    assert_eq!(bus.stats().subscriptions, 0);
}

/// Publishes until the subscriber loses messages, with pauses: a bus may also drop messages
/// at the publisher, which does not count as a slow subscriber.
async fn a_slow_subscriber_loses_the_newest_and_is_counted(bus: &BusHandle) {
    let mut slow = bus.subscribe(subject("a")).await.expect("subscribed");
    let mut quick = bus.subscribe(subject("b")).await.expect("subscribed");
    let filler = Bytes::from(vec![0; PAYLOAD_BYTES_MAX]);
    bus.publish(&subject("a"), Bytes::from_static(b"oldest"))
        .expect("published");
    let flood = async {
        while bus.stats().dropped == 0 {
            for _ in 0..2 {
                bus.publish(&subject("a"), filler.clone())
                    .expect("a full bus is not an error");
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, flood)
        .await
        .expect("the queue of a subscription is bounded, and the loss is counted");
    assert_eq!(publish_until_received(bus, &mut quick).await, "unharmed");
    assert_eq!(next(&mut slow).await, "oldest");
    // Messages that fitted into the queue arrive in order, followed by those that are
    // published from now on.
    let mut kept = 0;
    while let Some(payload) = slow.try_next() {
        assert_eq!(payload.len(), filler.len());
        kept += 1;
    }
    assert!(kept > 0, "only the newest are lost");
    bus.publish(&subject("a"), Bytes::from_static(b"newest"))
        .expect("published");
    while next(&mut slow).await != "newest" {}
}

/// Publishes to another subscriber until one message arrives. The bus may drop some while
/// earlier messages are waiting.
async fn publish_until_received(bus: &BusHandle, quick: &mut Subscription) -> Bytes {
    let unharmed = async {
        loop {
            bus.publish(&subject("b"), Bytes::from_static(b"unharmed"))
                .expect("published");
            if let Ok(payload) = tokio::time::timeout(PACE, quick.next()).await {
                return payload.expect("the bus is open");
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, unharmed)
        .await
        .expect("a slow subscriber does not delay others")
}
