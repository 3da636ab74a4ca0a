//! Which events of the record are in the log too. A developer reads the terminal, and not the console.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use proto::console::{Event, Kind, NO_EFFECT};
use proto::time::Timestamp;

/// The time in which a message is not repeated. Libraries try again in a loop.
const PAUSE: Duration = Duration::from_secs(10);
/// Most different messages in that time.
const MESSAGES_MAX: usize = 32;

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
