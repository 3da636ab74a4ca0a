//! Shell: verifies tokens by the wall clock, with the key sets that this gateway has fetched. A token
//! with an unknown key waits for the next fetch, so the rotation of a key refuses no client. One of
//! a revocable app waits until the revocation state of its user is known.

mod fetching;
pub mod pem;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::app::App;
use proto::console::Event;
use proto::outcome::Operation;
use proto::time::{Timestamp, UnixTime};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::timeout;

use crate::core::revocations::Revocations;
use crate::core::token::key_set::{KEY_TIMEOUT, KeySet};
use crate::core::token::{self, Error, Grant, MissingKey, Purpose, Verified, Verify};
use crate::metrics::Metrics;
use crate::protocol::Opaque;
pub use fetching::fetch;

/// Most tokens that wait for each key set. Anyone can send tokens with invented keys.
const WAITING_MAX: usize = 1_024;

/// How long a token waits for the revocation state of its user. Centrifuge's SDKs give up after 5 s.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The key sets of all apps. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Tokens {
    sources: watch::Sender<HashMap<Arc<str>, Arc<Source>>>,
    revocations: watch::Receiver<Arc<Revocations>>,
    metrics: Arc<Metrics>,
}

/// The key set at one URL.
#[derive(Debug)]
struct Source {
    /// `None`: no fetch has succeeded lately.
    set: watch::Sender<Option<Arc<KeySet>>>,
    /// A token has named a key that the set lacks.
    wanted: Notify,
    waiting: Semaphore,
}

impl Default for Source {
    fn default() -> Self {
        Self {
            set: watch::Sender::default(),
            wanted: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }
}

impl Tokens {
    pub(crate) fn new(
        revocations: watch::Receiver<Arc<Revocations>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            sources: watch::Sender::default(),
            revocations,
            metrics,
        }
    }

    /// Checks a token. Returns at once, unless its key or the revocation state of its user is unknown.
    pub(crate) async fn verify(
        &self,
        purpose: Purpose,
        app: &App,
        token: &str,
    ) -> Result<Grant, Error> {
        let grant = self.read_grant(purpose, app, token).await?;
        self.admit(app, &grant).await?;
        Ok(grant)
    }

    /// Checks that a valid token is not revoked, and that its user is not blocked.
    pub(crate) async fn admit(&self, app: &App, grant: &Grant) -> Result<(), Error> {
        let admit = |revocations: &Revocations| revocations.admit(app, grant, Timestamp::now());
        if app.revocable_for.is_none() {
            return Ok(());
        }
        let mut admitted = admit(&self.revocations.borrow());
        if admitted == Err(Error::RevocationUnknown) {
            let mut revocations = self.revocations.clone();
            let known = revocations.wait_for(|revocations| {
                admitted = admit(revocations);
                admitted != Err(Error::RevocationUnknown)
            });
            // Boxed, so that tokens that do not wait have no room for the timer.
            drop(Box::pin(timeout(REVOCATION_TIMEOUT, known)).await);
        }
        admitted
    }

    async fn read_grant(&self, purpose: Purpose, app: &App, token: &str) -> Result<Grant, Error> {
        let sets = |url: &str| self.sources.borrow().get(url)?.set.borrow().clone();
        let verify = || {
            self.metrics.token_checks.inc();
            let grant = token::verify_for(purpose, app, &sets, token, UnixTime::now())?;
            if grant.has_invalid_user {
                let event = Event::refusal(Operation::SignIn, "invalid_user", Grant::INVALID_USER);
                self.metrics.recorder.observe(Box::new(Event {
                    app: Some(app.id.clone()),
                    ..event
                }));
            }
            Ok(grant)
        };
        let missing = match verify() {
            Err(Error::UnknownKey(missing)) => missing,
            verified => return verified,
        };

        let verified = timeout(KEY_TIMEOUT, self.await_key(&missing, verify)).await;
        verified
            .ok()
            .flatten()
            .unwrap_or(Err(Error::KeysUnavailable))
    }

    /// Answers the question of a session, if it is a [`Verify`].
    pub(crate) fn look_up(&self, question: &Opaque) -> Option<BoxFuture<'static, Opaque>> {
        let &Verify {
            ref app,
            ref token,
            purpose,
        } = question.get()?;
        let (tokens, app, token) = (self.clone(), Arc::clone(app), token.clone());
        Some(Box::pin(async move {
            Opaque::new::<Verified>(tokens.verify(purpose, &app, &token).await.map(Arc::new))
        }))
    }

    /// Verifies again with each new set, until one has the key or excludes it.
    async fn await_key(
        &self,
        missing: &MissingKey,
        verify: impl Fn() -> Result<Grant, Error>,
    ) -> Option<Result<Grant, Error>> {
        let arrived_at = UnixTime::now();
        // The app may be newer than the list of sources.
        let mut sources = self.sources.subscribe();
        let has_source = |sources: &HashMap<_, _>| sources.contains_key(&missing.url);
        let source = Arc::clone(&sources.wait_for(has_source).await.ok()?[&missing.url]);
        let Ok(_permit) = source.waiting.try_acquire() else {
            source.wanted.notify_one();
            return None;
        };
        let mut sets = source.set.subscribe();
        loop {
            let set = sets.borrow_and_update().clone();
            let is_excluded = set.is_some_and(|set| set.excludes(missing, arrived_at));
            match verify() {
                Err(Error::UnknownKey(_)) if !is_excluded => source.wanted.notify_one(),
                verified => return Some(verified),
            }
            sets.changed().await.ok()?;
        }
    }
}
