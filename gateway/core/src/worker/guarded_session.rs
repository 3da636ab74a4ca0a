//! The only way into a [`Session`]. A panic there is a bug, but it must end only one connection, and
//! not the thread that serves all apps.
//!
//! After a panic, the session gets no further call except its end, and queries return harmless
//! values. The worker closes the connection before it returns to its driver.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::time::Timestamp;

use crate::protocol::{Activity, Close, Context, Farewell, Frame, Opaque, Profile, Session};

/// The close code of WebSockets for an error of the server.
const INTERNAL_ERROR: u16 = 1011;

/// The panics of all sessions. It only tells workers when to search their clients, so that queries
/// need no access to the worker, and a session no pointer to it.
static PANICS: AtomicU64 = AtomicU64::new(0);

/// A session whose panics are caught.
#[derive(Debug)]
pub struct GuardedSession {
    session: Box<dyn Session>,
    profile: Profile,
    has_panicked: Cell<bool>,
}

/// Notices panics that have happened since it was last asked.
#[derive(Debug, Default)]
pub(super) struct PanicWatch(u64);

impl PanicWatch {
    pub(super) fn has_news(&mut self) -> bool {
        let panics = PANICS.load(Ordering::Relaxed);
        std::mem::replace(&mut self.0, panics) != panics
    }
}

impl From<Box<dyn Session>> for GuardedSession {
    fn from(session: Box<dyn Session>) -> Self {
        let has_panicked = Cell::new(false);
        let profile = guard(&has_panicked, || session.profile());
        Self {
            session,
            profile: profile.unwrap_or(Profile::WEBSOCKET),
            has_panicked,
        }
    }
}

impl GuardedSession {
    /// Whether any call has panicked.
    pub fn has_panicked(&self) -> bool {
        self.has_panicked.get()
    }

    /// See [`Session::profile`].
    pub fn profile(&self) -> Profile {
        self.profile
    }

    /// See [`Session::farewell`].
    pub fn farewell(&self, close: &Close) -> Farewell {
        let farewell = self.ask(|session| session.farewell(close));
        farewell.unwrap_or_else(|| Farewell::WebSocket {
            last: Bytes::new(),
            close: Some((INTERNAL_ERROR, String::new())),
        })
    }

    /// Calls a method that takes a context. `None`: the session has panicked, and its actions are
    /// discarded.
    pub(super) fn call<R>(
        &mut self,
        context: &mut Context<'_>,
        act: impl FnOnce(&mut dyn Session, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let result = guard(&self.has_panicked, || act(&mut *self.session, context));
        if result.is_none() {
            context.actions.clear();
        }
        result
    }

    pub(super) fn protocol(&self) -> &'static str {
        self.ask(|session| session.protocol()).unwrap_or("unknown")
    }

    pub(super) fn withholds(&self, channel: &ChannelName) -> bool {
        self.ask(|session| session.withholds(channel)) == Some(true)
    }

    pub(super) fn is_keepalive(&self, frame: Frame<'_>) -> bool {
        self.ask(|session| session.is_keepalive(frame)) == Some(true)
    }

    pub(super) fn bytes(&self) -> usize {
        self.ask(|session| session.bytes()).unwrap_or(0)
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.ask(|session| session.held_bytes()).unwrap_or(0)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.ask(|session| session.is_waiting()) == Some(true)
    }

    pub(super) fn due(&self, activity: &Activity) -> Duration {
        self.ask(|session| session.due(activity))
            .unwrap_or_default()
    }

    pub(super) fn expires_at(&self, opened_at: Timestamp) -> Option<Timestamp> {
        self.ask(|session| session.expires_at(opened_at))?
    }

    pub(super) fn awaits_token(&self, now: Timestamp) -> bool {
        self.ask(|session| session.awaits_token(now)) == Some(true)
    }

    pub(super) fn resumes(&self) -> bool {
        self.ask(|session| session.resumes()) == Some(true)
    }

    /// Ends and drops the session, also after a panic, because its shell may hold something for it.
    /// Returns its last reports, and whether it has ever panicked.
    pub(super) fn end(self) -> (Vec<Opaque>, bool) {
        let reports = catch_unwind(AssertUnwindSafe(|| self.session.end())).ok();
        let has_panicked = self.has_panicked.get() || reports.is_none();
        (reports.unwrap_or_default(), has_panicked)
    }

    fn ask<R>(&self, query: impl FnOnce(&dyn Session) -> R) -> Option<R> {
        guard(&self.has_panicked, || query(&*self.session))
    }
}

fn guard<R>(has_panicked: &Cell<bool>, call: impl FnOnce() -> R) -> Option<R> {
    if has_panicked.get() {
        return None;
    }
    let result = catch_unwind(AssertUnwindSafe(call)).ok();
    if result.is_none() {
        has_panicked.set(true);
        PANICS.fetch_add(1, Ordering::Relaxed);
    }
    result
}
