//! The rates of commands that clients send by HTTP to their sessions. These are checked before the
//! commands are published, because the gateway that takes them knows nothing else about the session.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use proto::app::Rate;
use proto::id::AppId;
use proto::time::Timestamp;

use crate::address::Origin;
use crate::limits::Bucket;

const KIB: usize = 1_024;
/// In KiB, like the next. Each request counts as at least one.
const OF_SESSION: Rate = Rate {
    burst: 256,
    per_s: 256,
};
const OF_ADDRESS: Rate = Rate {
    burst: 1_024,
    per_s: 1_024,
};
/// The rate of an app is the bytes of publishes in flight divided by this, and at least that of an address.
const APP_SHARE: usize = 16;
/// Buckets that are kept before the full ones are forgotten.
const KEPT_MIN: usize = 1_024;

/// The rates at one gateway.
#[derive(Debug)]
pub struct EmulationRates {
    messages: Buckets<Box<str>>,
    sessions: Buckets<Box<str>>,
    addresses: Buckets<Origin>,
    apps: Buckets<AppId>,
}

/// The name of the rate that a request exceeds, and how long its client should wait.
pub type Excess = (&'static str, Duration);

#[derive(Debug)]
struct Buckets<K> {
    rate: Rate,
    by_key: HashMap<K, Bucket>,
    forget_at: usize,
}

impl<K: Hash + Eq> Buckets<K> {
    fn new(rate: Rate) -> Self {
        Self {
            rate,
            by_key: HashMap::new(),
            forget_at: KEPT_MIN,
        }
    }

    fn take(&mut self, key: K, count: u32, now: Timestamp) -> Result<(), Duration> {
        let rate = self.rate;
        if self.by_key.len() >= self.forget_at {
            self.by_key.retain(|_, bucket| !bucket.is_full(rate, now));
            self.forget_at = KEPT_MIN.max(2 * self.by_key.len());
        }
        let bucket = self
            .by_key
            .entry(key)
            .or_insert_with(|| Bucket::full(rate, now));
        bucket
            .take_many(count, rate, now)
            .then_some(())
            .ok_or_else(|| bucket.wait(rate))
    }
}

impl EmulationRates {
    /// `messages`: the rate of commands of a connection.
    pub fn new(messages: Rate, in_flight_bytes: usize) -> Self {
        let of_app = OF_ADDRESS
            .per_s
            .max((in_flight_bytes / APP_SHARE / KIB) as u32);
        Self {
            messages: Buckets::new(messages),
            sessions: Buckets::new(OF_SESSION),
            addresses: Buckets::new(OF_ADDRESS),
            apps: Buckets::new(Rate {
                burst: of_app,
                per_s: of_app,
            }),
        }
    }

    /// Counts a request. One that its session or address may not send costs its app nothing.
    ///
    /// # Errors
    /// It exceeds a rate.
    pub fn admit(
        &mut self,
        app: &AppId,
        session: &str,
        from: Option<Origin>,
        bytes: usize,
        now: Timestamp,
    ) -> Result<(), Excess> {
        let kib = bytes.div_ceil(KIB).max(1) as u32;
        let named = |name| move |wait| (name, wait);
        self.messages
            .take(session.into(), 1, now)
            .map_err(named("messages_per_s"))?;
        self.sessions
            .take(session.into(), kib, now)
            .map_err(named("256 KiB per second for a session"))?;
        if let Some(origin) = from {
            self.addresses
                .take(origin, kib, now)
                .map_err(named("1 MiB per second for an address"))?;
        }
        self.apps
            .take(app.clone(), kib, now)
            .map_err(named("the bytes per second for an app"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The KiB that are admitted in ten seconds, if each session tries 16 KiB every 10 ms.
    fn admitted(sessions: usize, from: Option<&str>) -> usize {
        let mut rates = EmulationRates::new(
            Rate {
                burst: 100,
                per_s: 100,
            },
            32 * KIB * KIB,
        );
        let (app, from) = (
            "a".parse().unwrap(),
            from.map(|address| Origin::of(address.parse().unwrap())),
        );
        let requests = (0..1_000)
            .flat_map(|tick| (0..sessions).map(move |session| (Timestamp(tick * 10), session)));
        16 * requests
            .filter(|(now, session)| {
                rates
                    .admit(&app, &session.to_string(), from, 16 * KIB, *now)
                    .is_ok()
            })
            .count()
    }

    #[test]
    fn a_session_an_address_and_an_app_each_have_a_rate_and_one_second_of_burst() {
        for (sessions, from, per_s) in [
            (1, None, 256),
            (20, Some("192.0.2.1"), 1_024),
            (20, None, 2_048),
        ] {
            let admitted = admitted(sessions, from);
            assert!(
                (10 * per_s..=11 * per_s + 16).contains(&admitted),
                "{admitted} of {per_s}"
            );
        }
    }
}
