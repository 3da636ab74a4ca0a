//! Shell of Mastodon's streaming API: its routes, its database, and the tasks that filter statuses
//! and check tokens again. A gateway serves either one instance or apps.

mod database;
mod filtering;
mod metrics;
mod rechecking;
mod routes;
mod tokens;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use futures_util::future::BoxFuture;
pub use gateway_core::protocol::mastodon::*;
use moka::future::Cache;
use proto::app::App;
use tokio::runtime::Handle;

use super::{Frontend, Opaque, Recipients};
use crate::context::Context;
use crate::core::broadcast::{Broadcast, Content};
use crate::core::memory::Shares;
use crate::core::worker::Count;
use crate::protocol::mastodon::message::Message;
use crate::protocol::mastodon::stream::{Answer, Question};
use crate::worker::Mailbox;
use database::Database;
use filtering::StatusFilter;
pub use metrics::Metrics;
use rechecking::TokenChecker;
use tokens::Tokens;

/// How long the owner of a list is cached. It never changes.
const LIST_AGE: Duration = Duration::from_secs(60);
/// How long settings are cached. Mastodon announces no change, so this only spares the database
/// during a storm of connections.
const SETTINGS_AGE: Duration = Duration::from_millis(100);

/// The settings of an instance.
#[derive(Clone)]
pub struct Config {
    pub database: crate::database::Server,
    /// Most connections to the database.
    pub pool: u32,
    /// Where clients connect instead of the gateway's address.
    pub socket: Option<PathBuf>,
}

/// Builds the page of metrics away from the threads that serve. `None`: the process stops.
pub type Exporter = Box<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// The database of an instance, with the tasks and caches in front of it.
pub struct Mastodon {
    /// Returns the body of `/metrics`.
    pub exporter: OnceLock<Exporter>,
    socket: Option<PathBuf>,
    app: Arc<App>,
    tokens: Tokens,
    rechecking: TokenChecker,
    metrics: Metrics,
    database: Database,
    filtering: StatusFilter,
    lists: Cache<Question, Answer>,
    settings: Cache<Question, Answer>,
    /// Owns the connections to the database.
    runtime: Handle,
}

impl Mastodon {
    /// Connects to the database when it is needed. The tasks end with the last reference.
    ///
    /// # Errors
    /// When no connection could ever be made.
    pub fn start(config: Config, shares: &Shares, metrics: Metrics) -> std::io::Result<Arc<Self>> {
        let database = Database::new(config.database, config.pool, metrics.clone())?;
        let cache = |age| {
            Cache::builder()
                .max_capacity(cache_entries(shares) as u64)
                .time_to_live(age)
                .build()
        };
        Ok(Arc::new(Self {
            exporter: OnceLock::new(),
            socket: config.socket,
            app: Arc::new(App::new(proto::mastodon::app(), "", "")),
            tokens: Tokens::start(database.clone(), metrics.clone()),
            rechecking: TokenChecker::start(database.clone(), metrics.clone()),
            filtering: StatusFilter::start(database.clone(), shares.queue_bytes, metrics.clone()),
            lists: cache(LIST_AGE),
            settings: cache(SETTINGS_AGE),
            runtime: Handle::current(),
            database,
            metrics,
        }))
    }

    /// Whether the last query has failed.
    pub fn lacks_database(&self) -> bool {
        self.database.is_away()
    }

    /// Asks the database about a stream, from any thread.
    fn ask(&self, question: Question) -> impl Future<Output = Answer> + use<> {
        let cache = if matches!(question, Question::List(..)) {
            &self.lists
        } else {
            &self.settings
        };
        let (cache, database) = (cache.clone(), self.database.clone());
        let asking = async move {
            // Boxed, because each task that only waits for the answer would have room for the query.
            let query = async {
                let query = Box::pin(database.answer(question));
                debug_assert!(size_of_val(&*query) <= Question::QUERY_BYTES);
                query.await.map(Ok)
            };
            let answer = cache.try_get_with(question, query);
            answer.await.unwrap_or_else(|refusal| Err(*refusal))
        };
        let task = self.runtime.spawn(asking);
        async { task.await.unwrap_or(Err(Refusal::UNEXPECTED)) }
    }
}

impl Frontend for Mastodon {
    fn routes(self: Arc<Self>, _: &Context) -> Router<Context> {
        Router::new().fallback(|State(context), request| routes::answer(context, self, request))
    }

    fn socket(&self) -> Option<&Path> {
        self.socket.as_deref()
    }

    fn needs_apps(&self) -> bool {
        false
    }

    fn start(&self, workers: &[Mailbox]) {
        self.rechecking.reach(workers.to_vec());
    }

    fn suspect_loss(&self) {
        self.rechecking.doubt();
    }

    fn look_up(&self, question: &Opaque) -> Option<BoxFuture<'static, Opaque>> {
        let answer = self.ask(*question.get::<Question>()?);
        Some(Box::pin(async { Opaque::new::<Answer>(answer.await) }))
    }

    fn report(&self, report: &Opaque) {
        match report.get::<Report>() {
            Some(Report::Stream(transport, change)) => {
                self.metrics.count_stream(*transport, change);
                if !change.shared.is_empty() {
                    self.filtering.send(filtering::Mail::Change(change.clone()));
                }
            }
            Some(Report::Recheck(input)) => self.rechecking.handle(*input),
            Some(Report::Reload) => self.metrics.reloads.inc(),
            None => {}
        }
    }

    fn count(&self, count: &Count) {
        self.metrics.record(count);
    }

    fn intercept(&self, broadcast: &Arc<Broadcast>, recipients: Recipients<'_>) -> bool {
        if proto::mastodon::is_shared(&broadcast.key.channel)
            && matches!(broadcast.content, Content::Publication(_))
        {
            return self
                .filtering
                .push(broadcast, recipients.iter().cloned().collect());
        }
        match Message::of_broadcast(broadcast) {
            Message::Lost if proto::mastodon::is_system(&broadcast.key.channel) => {
                self.rechecking.doubt()
            }
            Message::FiltersChanged(account) => self
                .filtering
                .send(filtering::Mail::FiltersChanged(*account)),
            _ => {}
        }
        false
    }
}

// The options of the database would show its password.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").finish_non_exhaustive()
    }
}

impl fmt::Debug for Mastodon {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mastodon").finish_non_exhaustive()
    }
}
