//! The log of the bus: when the connection is made or lost, why servers cannot be reached,
//! and which errors they report. Each cause is logged once, because the client library
//! tries several times a second.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::cause::Cause;
use super::permissions::Action;

/// How often to look for the cause while no server can be reached. After a loss, the first
/// search waits this long too, because a restart of the server needs no explanation.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How often a cause is logged again while it persists.
const REMIND_EVERY: Duration = Duration::from_secs(600);
/// Most causes that are remembered.
const CAUSES_MAX: usize = 64;

/// Writes the log of one bus.
#[derive(Debug)]
pub(super) struct Reporter {
    /// The servers, without secrets.
    servers: String,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether there was a connection since the start.
    reached: bool,
    connected: bool,
    /// When to look for the cause of a failure; `None` before the first attempt.
    look_at: Option<Instant>,
    /// Why no server could be used at the last look. Empty before that.
    reasons: String,
    logged: BTreeMap<String, Instant>,
}

impl Reporter {
    pub(super) fn new(servers: String) -> Self {
        Self {
            servers,
            state: Mutex::default(),
        }
    }

    pub(super) fn servers(&self) -> &str {
        &self.servers
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn connected(&self) {
        let again = {
            let mut state = self.state();
            state.connected = true;
            state.logged.clear();
            state.reasons.clear();
            std::mem::replace(&mut state.reached, true)
        };
        if again {
            tracing::info!(servers = %self.servers, "reconnected to the bus: messages that were lost in the meantime are requested again");
        } else {
            tracing::info!(servers = %self.servers, "connected to the bus");
        }
    }

    pub(super) fn disconnected(&self) {
        let mut state = self.state();
        state.connected = false;
        state.look_at = Some(Instant::now() + LOOK_EVERY);
        drop(state);
        tracing::warn!(
            servers = %self.servers,
            "the bus is away: messages to other processes are dropped and counted. Reconnecting \
             is tried at once, and then several times a second"
        );
    }

    /// A new round over all servers begins. Returns whether to find out why the last one
    /// failed.
    pub(super) fn should_diagnose(&self) -> bool {
        self.state().should_diagnose(Instant::now())
    }

    /// Logs new reasons why servers cannot be used.
    pub(super) fn unreachable(&self, causes: Vec<(String, Cause)>) {
        let now = Instant::now();
        let mut state = self.state();
        if state.connected {
            return;
        }
        let all = causes
            .iter()
            .map(|(server, cause)| format!("{server}: {}", cause.text));
        state.reasons = all.collect::<Vec<_>>().join("; ");
        let mut is_mistake = false;
        let mut reasons = Vec::new();
        for (server, cause) in causes {
            let reason = format!("{server}: {}", cause.text);
            if state.is_new(&reason, now) {
                is_mistake |= cause.is_mistake;
                reasons.push(reason);
            }
        }
        let since = if state.reached {
            "still away"
        } else {
            "not reached"
        };
        drop(state);
        let reasons = reasons.join("; ");
        if reasons.is_empty() {
            return;
        }
        if is_mistake {
            tracing::error!(servers = %self.servers, "the bus is {since}: {reasons}");
        } else {
            tracing::warn!(servers = %self.servers, "the bus is {since}: {reasons}. It is tried again several times a second");
        }
    }

    /// Why there is no connection, as far as it is known.
    pub(super) fn absence(&self) -> String {
        match self.state().reasons.as_str() {
            "" => format!("no connection to {}", self.servers),
            reasons => reasons.into(),
        }
    }

    /// A refused subject works again.
    pub(super) fn permitted(&self, action: Action, subject: &str) {
        let action = action.as_str();
        tracing::info!("the bus grants permission now: {action} to {subject} works");
    }

    /// The server reports any other error.
    pub(super) fn refused(&self, text: &str) {
        if self.is_new(text) {
            tracing::warn!(refusal = text, "the bus server reports an error");
        }
    }

    pub(super) fn slow_consumer(&self) {
        if self.is_new("slow consumer") {
            tracing::warn!(
                "messages from the bus arrive faster than this process reads them: the newest are dropped and counted"
            );
        }
    }

    pub(super) fn leaving(&self) {
        tracing::info!(servers = %self.servers, "the bus server is about to shut down");
    }

    fn is_new(&self, text: &str) -> bool {
        self.state().is_new(text, Instant::now())
    }
}

impl State {
    fn should_diagnose(&mut self, now: Instant) -> bool {
        let Some(look_at) = self.look_at else {
            // Nothing is known before the first round.
            self.look_at = Some(now);
            return false;
        };
        if self.connected || now < look_at {
            return false;
        }
        self.look_at = Some(now + LOOK_EVERY);
        true
    }

    /// Whether this has not been logged recently.
    fn is_new(&mut self, text: &str, now: Instant) -> bool {
        let logged = self.logged.get(text);
        if logged.is_some_and(|at| now.saturating_duration_since(*at) < REMIND_EVERY) {
            return false;
        }
        if self.logged.len() >= CAUSES_MAX {
            self.logged.clear();
        }
        self.logged.insert(text.to_owned(), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_diagnosed_periodically() {
        let start = Instant::now();
        let mut state = State::default();
        assert!(!state.should_diagnose(start), "there was no attempt yet");
        assert!(state.should_diagnose(start), "the first round has failed");
        assert!(!state.should_diagnose(start + LOOK_EVERY / 2));
        assert!(state.should_diagnose(start + LOOK_EVERY));
        state.connected = true;
        assert!(
            !state.should_diagnose(start + LOOK_EVERY * 3),
            "it is there"
        );
    }

    #[test]
    fn only_new_messages_are_logged() {
        let start = Instant::now();
        let mut state = State::default();
        assert!(state.is_new("a", start));
        assert!(!state.is_new("a", start + REMIND_EVERY / 2));
        assert!(state.is_new("b", start + REMIND_EVERY / 2));
        assert!(state.is_new("a", start + REMIND_EVERY));
        for i in 0..1_000 {
            assert!(state.is_new(&i.to_string(), start));
            assert!(state.logged.len() <= CAUSES_MAX, "bounded");
        }
    }
}
