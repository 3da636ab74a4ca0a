//! What each admitted client has, whatever protocol it speaks: an id, an app, and rates.

use std::sync::Arc;
use std::time::Duration;

use proto::app::{App, Rate};
use proto::channel::{ChannelKey, ChannelName};
use proto::id::ConnectionId;
use proto::time::Timestamp;

use crate::access::DenyReason;
use crate::limits::{Bucket, Throttle};

/// Consecutive commands over the rate after which a client is disconnected.
const IGNORED_MAX: u32 = 1_000;

/// Limits of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Subscriptions.
    pub subscriptions_max: u32,
    /// New subscriptions.
    pub subscribes: Rate,
    /// Commands of all kinds.
    pub messages: Rate,
}

impl Limits {
    /// Bursts that are large enough for a page to subscribe to all its channels at once.
    pub fn new(subscriptions_max: u32, subscribes_per_s: u32, messages_per_s: u32) -> Self {
        Self {
            subscriptions_max,
            subscribes: Rate {
                burst: subscriptions_max,
                per_s: subscribes_per_s,
            },
            messages: Rate {
                burst: subscriptions_max.saturating_mul(2),
                per_s: messages_per_s,
            },
        }
    }
}

impl Default for Limits {
    /// More than people cause by hand.
    fn default() -> Self {
        Self::new(1_000, 50, 100)
    }
}

/// The identity and the rates of one client.
#[derive(Debug)]
pub struct Connection {
    id: ConnectionId,
    app: Arc<App>,
    opened_at: Timestamp,
    heard_at: Timestamp,
    messages: Bucket,
    /// Consecutive commands over the rate.
    ignored: u32,
    /// What the next command counts in addition to itself.
    surcharge: u32,
    subscribes: Throttle,
    /// `None`: unlimited.
    publishes: Option<Throttle>,
}

/// A command over the message rate. It is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Excess {
    /// The previous command was handled. The client receives an error.
    First,
    /// The client has received the error.
    Repeated,
    /// The client does not slow down, and is disconnected.
    Persistent,
}

impl Connection {
    pub(crate) fn new(id: ConnectionId, app: Arc<App>, limits: &Limits, now: Timestamp) -> Self {
        Self {
            id,
            publishes: app.client_event_rate.map(|rate| Throttle::new(rate, now)),
            app,
            opened_at: now,
            heard_at: now,
            messages: Bucket::full(limits.messages, now),
            ignored: 0,
            surcharge: 0,
            subscribes: Throttle::new(limits.subscribes, now),
        }
    }

    /// The id of the connection.
    pub fn id(&self) -> ConnectionId {
        self.id
    }

    /// The app of the client.
    pub fn app(&self) -> &Arc<App> {
        &self.app
    }

    /// A channel in the app of the client.
    pub fn key(&self, channel: ChannelName) -> ChannelKey {
        ChannelKey {
            app: self.app.id.clone(),
            channel,
        }
    }

    /// Counts a subscription against the rate.
    ///
    /// # Errors
    /// It exceeds the rate.
    pub fn admit_subscribe(&mut self, now: Timestamp) -> Result<(), DenyReason> {
        self.subscribes.take(now).map_err(DenyReason::SubscribeRate)
    }

    /// Counts a publish against the rate of the app.
    ///
    /// # Errors
    /// It exceeds the rate.
    pub fn admit_publish(&mut self, now: Timestamp) -> Result<(), DenyReason> {
        self.publishes
            .as_mut()
            .map_or(Ok(()), |publishes| publishes.take(now))
            .map_err(DenyReason::EventRate)
    }

    /// Counts a command against the message rate.
    pub(crate) fn admit_command(&mut self, rate: Rate, now: Timestamp) -> Result<(), Excess> {
        let count = 1 + std::mem::take(&mut self.surcharge);
        if self.messages.take_many(count, rate, now) {
            self.ignored = 0;
            return Ok(());
        }
        self.ignored += 1;
        Err(match self.ignored {
            1 => Excess::First,
            IGNORED_MAX.. => Excess::Persistent,
            _ => Excess::Repeated,
        })
    }

    /// The time until the rate allows the next command. `None`: it does now.
    pub(crate) fn delay(&mut self, rate: Rate, now: Timestamp) -> Option<Duration> {
        (!self.messages.take_many(0, rate, now)).then(|| self.messages.wait(rate))
    }

    /// Like [`Self::admit_command`], but a command within the rate is not counted yet.
    pub(crate) fn check_rate(&mut self, rate: Rate, now: Timestamp) -> Result<(), Excess> {
        self.admit_command(rate, now)?;
        self.messages.give_back();
        Ok(())
    }

    /// Makes the next command count as this many more, for the work of inflating it.
    pub(crate) fn surcharge(&mut self, commands: u32) {
        self.surcharge = commands;
    }

    /// The app has new settings. They apply from now on.
    pub(crate) fn set_app(&mut self, app: Arc<App>, now: Timestamp) {
        assert_eq!(
            app.id, self.app.id,
            "the channels of a client belong to one app"
        );
        if app.client_event_rate != self.app.client_event_rate {
            self.publishes = app.client_event_rate.map(|rate| Throttle::new(rate, now));
        }
        self.app = app;
    }

    /// Bytes have arrived from the client, perhaps only a part of a frame.
    pub(crate) fn heard(&mut self, now: Timestamp) {
        self.heard_at = now;
    }

    pub(crate) fn heard_at(&self) -> Timestamp {
        self.heard_at
    }

    pub(crate) fn opened_at(&self) -> Timestamp {
        self.opened_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Timestamp = Timestamp(0);

    fn connection() -> Connection {
        let app = Arc::new(App::new("a".parse().unwrap(), "key", "secret"));
        Connection::new("1.2".parse().unwrap(), app, &Limits::default(), START)
    }

    #[test]
    fn a_client_over_the_rate_is_warned_once_and_then_disconnected() {
        let (mut connection, rate) = (connection(), Limits::default().messages);
        let mut admit = || connection.admit_command(rate, START);
        for _ in 0..rate.burst {
            assert_eq!(admit(), Ok(()));
        }
        assert_eq!(admit(), Err(Excess::First));
        for _ in 2..IGNORED_MAX {
            assert_eq!(admit(), Err(Excess::Repeated));
        }
        assert_eq!(admit(), Err(Excess::Persistent));
    }

    #[test]
    fn a_client_that_slows_down_is_admitted_again() {
        let (mut connection, rate) = (connection(), Limits::default().messages);
        while connection.admit_command(rate, START).is_ok() {}
        assert_eq!(connection.admit_command(rate, Timestamp(1_000)), Ok(()));
    }

    #[test]
    fn a_new_rate_applies_to_a_connected_client() {
        let mut connection = connection();
        let mut app = App::clone(connection.app());
        assert!(connection.publishes.is_none());
        app.client_event_rate = Some(Rate { burst: 1, per_s: 1 });
        let app = Arc::new(app);
        connection.set_app(Arc::clone(&app), START);
        let mut publish = || connection.admit_publish(START);
        assert_eq!(
            (publish(), publish()),
            (Ok(()), Err(DenyReason::EventRate(1)))
        );
        connection.set_app(app, START);
        assert_eq!(
            connection.admit_publish(START),
            Err(DenyReason::EventRate(1)),
            "the same bucket"
        );
    }
}
