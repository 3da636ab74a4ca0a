//! Which events of the record are in the log too. A developer reads the terminal, and not the console.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use proto::channel::{Alphabet, ChannelName};
use proto::console::{Event, Kind, NO_EFFECT, Operation};
use proto::time::Timestamp;
use tracing::Level;

/// The time in which a message is not repeated. Libraries try again in a loop.
const PAUSE: Duration = Duration::from_secs(10);
/// Most different messages in that time.
const MESSAGES_MAX: usize = 32;

/// Whether [`client_event`] logs anything.
pub(crate) fn shows_clients() -> bool {
    tracing::enabled!(Level::DEBUG)
}

/// Logs what happens to a connection. Its data and its message can have contents, and are left out.
pub(super) fn client_event(event: &Event) {
    let what = match event.kind {
        Kind::Publication | Kind::Delivery | Kind::Webhook => return,
        // A client over its rate would fill the log. `RefusalLog` shows these without repeating them.
        Kind::Refusal if event.operation == Some(Operation::Publish) => return,
        Kind::Connect => "a client has connected",
        Kind::Identify => "a client has proved to be a user",
        Kind::Subscribe => "a subscription has begun",
        Kind::Unsubscribe => "a subscription has ended",
        Kind::Refusal => "a request has got an error",
        Kind::Gap => "subscribers have got a gap",
        Kind::Close => "a connection has ended",
    };
    let _span = tracing::debug_span!(
        "client",
        app = event.app.as_ref().map(display),
        connection = event.connection.map(display),
    )
    .entered();
    for subscription in &event.channels {
        tracing::debug!(channel = &*subscription.name, "a subscription has ended");
    }
    // What is not the name of a channel can be anything, also a token in the wrong place.
    let is_name = |text: &&str| {
        ChannelName::new(text, Alphabet::Wide).is_ok()
            && event.reason.as_deref() != Some("invalid_channel")
    };
    tracing::debug!(
        user = event.users.last().map(display),
        address = event.address.map(display),
        channel = event.channel.as_deref().filter(is_name),
        position = event.position.map(display),
        operation = event.operation.map(debug),
        reason = event.reason.as_deref(),
        "{what}"
    );
}

#[derive(Debug, Default)]
pub(super) struct RefusalLog {
    /// Whether all refusals are logged, and not only requests without an effect.
    pub(super) has_all: AtomicBool,
    logged: Mutex<HashMap<Arc<str>, Timestamp>>,
}

impl RefusalLog {
    pub(super) fn offer(&self, event: &Event, now: Timestamp) {
        let has_no_effect = event.reason.as_deref() == Some(NO_EFFECT);
        if event.kind == Kind::Refusal
            && (has_no_effect || self.has_all.load(Ordering::Relaxed))
            && let Some(why) = event.message.as_ref().filter(|it| self.is_new(it, now))
        {
            let (app, why) = (event.app.as_ref().map(|app| app.as_str()), &**why);
            match has_no_effect {
                true => tracing::warn!(app, why, "a request of a client has no effect"),
                false => {
                    let channel = event.channel.as_deref();
                    tracing::warn!(app, channel, why, "a request was refused");
                }
            }
        }
    }

    fn is_new(&self, message: &Arc<str>, now: Timestamp) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, at| now.since(*at) < PAUSE);
        let is_new = logged.len() < MESSAGES_MAX && !logged.contains_key(message);
        if is_new {
            logged.insert(Arc::clone(message), now);
            if logged.len() == MESSAGES_MAX {
                tracing::warn!(
                    "further refusals are left out for up to {PAUSE:?}; the console has them"
                );
            }
        }
        is_new
    }
}
