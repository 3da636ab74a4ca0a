//! Token buckets, and the names of all limits.

use std::time::Duration;

use proto::app::Rate;
use proto::time::Timestamp;

/// A limit that was exceeded, as metrics name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limiter {
    /// Connections: of the gateway, of an app, or of an address.
    Connections,
    /// New connections from an address.
    ConnectIp,
    /// New connections of an app.
    ConnectApp,
    /// How often a connection subscribes.
    Subscribe,
    /// Channels of a connection.
    Subscriptions,
    /// Messages of a connection.
    Messages,
    /// Events that a client publishes.
    ClientEvents,
    /// Publications of an app.
    Publish,
    /// API requests of an app.
    Api,
    /// Bytes of a message or request.
    MessageSize,
    /// The room for requests, answers, proxy calls and kept bytes.
    Work,
}

impl Limiter {
    /// All of them.
    pub const ALL: [Self; 11] = [
        Self::Connections,
        Self::ConnectIp,
        Self::ConnectApp,
        Self::Subscribe,
        Self::Subscriptions,
        Self::Messages,
        Self::ClientEvents,
        Self::Publish,
        Self::Api,
        Self::MessageSize,
        Self::Work,
    ];

    /// Its name in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::ConnectIp => "connect_ip",
            Self::ConnectApp => "connect_app",
            Self::Subscribe => "subscribe",
            Self::Subscriptions => "subscriptions",
            Self::Messages => "messages",
            Self::ClientEvents => "client_events",
            Self::Publish => "publish",
            Self::Api => "api",
            Self::MessageSize => "message_size",
            Self::Work => "work",
        }
    }
}

/// A token bucket. It counts thousandths of tokens, because it refills every millisecond.
#[derive(Debug)]
pub struct Bucket {
    /// Negative after an operation that took more tokens than there were.
    left: i64,
    at: Timestamp,
}

const ONE: i64 = 1_000;

impl Bucket {
    /// A full bucket.
    pub fn full(rate: Rate, now: Timestamp) -> Self {
        Self {
            left: i64::from(rate.burst) * ONE,
            at: now,
        }
    }

    /// Takes one token, if there is one.
    pub fn take(&mut self, rate: Rate, now: Timestamp) -> bool {
        self.take_many(1, rate, now)
    }

    /// Takes `count` tokens, if there is at least one. The bucket can become negative: so no
    /// operation is too large, and the rate still holds in the long run.
    pub fn take_many(&mut self, count: u32, rate: Rate, now: Timestamp) -> bool {
        self.left = self.left_at(rate, now);
        self.at = now;
        let enough = self.left >= ONE;
        if enough {
            self.left -= i64::from(count) * ONE;
        }
        enough
    }

    /// Returns a token that was taken.
    pub fn give_back(&mut self) {
        self.left += ONE;
    }

    /// Whether the bucket is full again.
    pub fn is_full(&self, rate: Rate, now: Timestamp) -> bool {
        self.left_at(rate, now) == i64::from(rate.burst) * ONE
    }

    /// The time from the last operation until there is a token.
    pub fn wait(&self, rate: Rate) -> Duration {
        let lacking = (ONE - self.left).max(0) as u64;
        Duration::from_millis(lacking.div_ceil(u64::from(rate.per_s.max(1))))
    }

    fn left_at(&self, rate: Rate, now: Timestamp) -> i64 {
        let waited = now.since(self.at).as_millis();
        let gained = i64::try_from(waited.saturating_mul(rate.per_s.into())).unwrap_or(i64::MAX);
        let full = i64::from(rate.burst) * ONE;
        self.left.saturating_add(gained).min(full)
    }
}

/// A bucket with a fixed rate.
#[derive(Debug)]
pub struct Throttle {
    bucket: Bucket,
    rate: Rate,
}

impl Throttle {
    /// A full bucket.
    pub fn new(rate: Rate, now: Timestamp) -> Self {
        let bucket = Bucket::full(rate, now);
        Self { bucket, rate }
    }

    /// Takes one token.
    ///
    /// # Errors
    /// The number of operations per second, for the message to the client.
    pub fn take(&mut self, now: Timestamp) -> Result<(), u32> {
        match self.bucket.take(self.rate, now) {
            true => Ok(()),
            false => Err(self.rate.per_s),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// No period allows more than the burst and the refill. A client that always
        /// tries gets exactly that.
        #[test]
        fn the_rate_holds(
            burst in 1_u32..50, per_s in 1_u32..500,
            waits in prop::collection::vec(0_u64..200, 1..200),
        ) {
            let rate = Rate { burst, per_s };
            let mut bucket = Bucket::full(rate, Timestamp(0));
            let (mut now, mut taken) = (0, 0_u64);
            for wait in waits {
                now += wait;
                while bucket.take(rate, Timestamp(now)) {
                    taken += 1;
                }
                let most = u64::from(burst) + now * u64::from(per_s) / 1_000;
                prop_assert!(taken <= most, "{taken} of {most}");
            }
        }

        /// There is a token after the returned time, and not before.
        #[test]
        fn whoever_waits_as_long_as_is_said_is_served(
            burst in 1_u32..50, per_s in 1_u32..500,
            counts in prop::collection::vec(1_u32..300, 1..20),
        ) {
            let rate = Rate { burst, per_s };
            let mut bucket = Bucket::full(rate, Timestamp(0));
            let mut now = Timestamp(0);
            for count in counts {
                while bucket.take_many(count, rate, now) {}
                let wait = bucket.wait(rate);
                prop_assert!(wait > Duration::ZERO);
                prop_assert!(!bucket.take(rate, now + (wait - Duration::from_millis(1))));
                now = now + wait;
                prop_assert!(bucket.take_many(count, rate, now));
            }
        }
    }

    #[test]
    fn a_rest_fills_the_bucket_and_no_more() {
        let rate = Rate { burst: 3, per_s: 1 };
        let mut bucket = Bucket::full(rate, Timestamp(0));
        let mut takes = |at| (0..10).filter(|_| bucket.take(rate, Timestamp(at))).count();
        assert_eq!(takes(0), 3);
        assert_eq!(takes(999), 0);
        assert_eq!(takes(1_000), 1);
        assert_eq!(takes(1_000_000), 3);
        assert!(!bucket.is_full(rate, Timestamp(1_000_000)));
        assert!(bucket.is_full(rate, Timestamp(1_003_000)));
    }

    #[test]
    fn a_bucket_can_become_negative() {
        let rate = Rate {
            burst: 5,
            per_s: 10,
        };
        let mut bucket = Bucket::full(rate, Timestamp(0));
        assert!(bucket.take_many(25, rate, Timestamp(0)), "never too large");
        assert!(!bucket.take(rate, Timestamp(0)));
        assert_eq!(bucket.wait(rate), Duration::from_millis(2_100));
        assert!(bucket.take(rate, Timestamp(2_100)));
    }
}
