//! The apps of a running gateway, from all their sources. An app is left out if an earlier
//! source has its id or its key: first the configuration, then the database, then the cluster.
#![expect(missing_debug_implementations, reason = "handles of tasks")]
#![expect(
    clippy::disallowed_methods,
    reason = "shell: follows the sources of apps"
)]

pub mod announcer;
mod database;
mod problems;
pub mod relay;
mod row;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use apps_core::quota::Quota;
use apps_core::{Envelope, FromGateway, Mirror, Page};
use config_core::import::Verdict;
use dunlin_config::Clients;
use dunlin_config::app::AppConfig;
use dunlin_config::reload::{AppsConfig, Source};
use proto::app::Apps;
use proto::app::centrifuge::TABLE_REMOVED;
use proto::app::changes::Changes;
use proto::format::Format;
use proto::id::{AppId, GatewayId};
use proto::subject::Address;
use proto::time::Timestamp;
use runtime::conditions;
use runtime::conditions::of_gateways::{BARE_PATHS_CONTESTED, NO_APPS, WEBHOOKS_NOT_IN_FORCE};
use serde::Serialize;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

pub use crate::problems::Problem;
use crate::relay::Relay;

/// How often a gateway shares its connections, and repeats requests while it does not serve.
const OFTEN: Duration = Duration::from_millis(100);
/// How often a serving gateway repeats requests.
const SELDOM: Duration = Duration::from_secs(2);
/// Declarations that are sent before other tasks run.
const DECLARATIONS_TOGETHER: usize = 256;
/// The time that the leader gets for each declaration before they are repeated.
const DECLARATION_TIME: Duration = Duration::from_micros(200);

/// An app with its source, for operators.
#[derive(Debug, Clone, Serialize)]
pub struct ListedApp {
    #[serde(flatten)]
    pub app: AppConfig,
    pub source: &'static str,
    /// The source whose app has the same id or key, and is served instead.
    pub overridden_by: Option<&'static str>,
}

/// The apps of all sources, for operators.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Listing {
    pub apps: Vec<ListedApp>,
    pub problems: Vec<Problem>,
}

/// What a [`Follower`] learns.
pub enum Mail {
    Configured(Vec<AppConfig>),
    Database(Vec<AppConfig>, Vec<Problem>),
    Page(Page),
    Connections(GatewayId, BTreeMap<AppId, u32>),
}

/// Combines the sources.
pub struct Follower {
    pub mailbox: mpsc::Sender<Mail>,
    pub apps: watch::Sender<Arc<Apps>>,
    pub listed: watch::Sender<Listing>,
    mail: mpsc::Receiver<Mail>,
    configured: Vec<AppConfig>,
    /// `None` until the database has answered.
    database: Option<Vec<AppConfig>>,
    stored: Vec<AppConfig>,
    alias: Option<AppId>,
    mirror: Mirror,
    /// The apps whose connections count for the cluster.
    counted: Vec<AppId>,
    /// Those of the database and of the cluster.
    problems: BTreeMap<&'static str, Vec<Problem>>,
    needs_apps: bool,
    /// Whether all sources have been known once. Until then, an app that appears is no change.
    has_been_whole: bool,
}

/// The gateway of a follower.
pub struct LocalGateway {
    pub name: GatewayId,
    pub admission: gateway::SharedAdmission,
    pub ready: watch::Receiver<bool>,
    pub format: watch::Receiver<Format>,
    pub metrics: Arc<gateway::Metrics>,
}

impl Follower {
    /// Begins with the apps of the configuration. `alias` is a second id for the first one.
    pub fn new(clients: &Clients, alias: Option<AppId>) -> Self {
        if clients.are_apps_replaced {
            tracing::warn!(
                "--app or DUNLIN_APPS replaces all [[apps]] of the configuration file, so their settings are ignored; use only one of the two"
            );
        }
        if clients.are_client_events_ignored {
            tracing::warn!(
                "--client-events or DUNLIN_CLIENT_EVENTS has no effect, because it is only for the apps of --app; other apps have the key client_events"
            );
        }
        for (name, (verdict, why)) in &clients.foreign {
            match verdict {
                Verdict::Taken | Verdict::NotNeeded => {
                    tracing::info!(%name, "variable {}: {why}", verdict.as_str())
                }
                _ => tracing::warn!(%name, "variable {}: {why}", verdict.as_str()),
            }
        }
        let (mailbox, mail) = mpsc::channel(1_024);
        if let Some(url) = clients.apps_database.clone() {
            tokio::spawn(database::follow(
                url,
                clients.sources.apps_table.clone(),
                mailbox.clone(),
            ));
        }
        let mut follower = Self {
            mailbox,
            apps: watch::Sender::default(),
            listed: watch::Sender::default(),
            mail,
            configured: clients.apps.clone(),
            database: clients.apps_database.is_none().then(Vec::new),
            stored: Vec::new(),
            alias,
            mirror: Mirror::default(),
            counted: Vec::new(),
            problems: BTreeMap::new(),
            needs_apps: !clients.sources.mastodon,
            has_been_whole: false,
        };
        let first = follower.combine();
        warn_about_changes(&Apps::default(), &first);
        follower.apps.send_replace(Arc::new(first));
        follower
    }

    /// Follows the configuration file and the other sources until the process ends.
    pub fn start<C: AppsConfig>(self, source: Source<C>, relay: Relay, served: LocalGateway) {
        tokio::spawn(follow_file(
            source,
            self.mailbox.clone(),
            Arc::clone(&served.metrics),
        ));
        tokio::spawn(self.run(relay, served));
    }

    async fn run(mut self, relay: Relay, served: LocalGateway) {
        let send = |message: FromGateway| {
            let envelope = Envelope::new(*served.format.borrow(), message);
            relay
                .is_connected()
                .then(|| relay.send(Address::Watch, &envelope))
        };
        let mut quota = Quota::default();
        let (mut ask_at, mut share_at) = (Instant::now(), Instant::now());
        let (mut declare_at, mut waiting) = (Instant::now(), 0);
        loop {
            // A gateway that does not serve yet loses no events.
            let undeclared = if *served.ready.borrow() {
                self.apps.borrow().undeclared
            } else {
                0
            };
            if std::mem::replace(&mut waiting, undeclared) != undeclared {
                let cause = format!(
                    "the cluster has not stored the webhooks of {waiting} apps, so their endpoints miss events"
                );
                conditions::set(WEBHOOKS_NOT_IN_FORCE, "", (waiting > 0).then_some(cause));
            }

            let asks = self.mirror.is_behind() || self.mirror.declarations().next().is_some();
            tokio::select! {
                Some(mail) = self.mail.recv() => match mail {
                    Mail::Connections(from, _) if from == served.name => {}
                    Mail::Connections(from, counts) => quota.receive(Timestamp::now(), from, counts),
                    mail => if self.take(mail) {
                        self.publish(&served);
                        served.admission.share(quota.elsewhere(Timestamp::now(), &self.counted));
                        ask_at = Instant::now();
                    } else if !asks {
                        // The other pages are probably on their way.
                        ask_at = Instant::now() + OFTEN;
                    }
                },
                () = sleep_until(ask_at), if asks => {
                    ask_at = Instant::now() + if *served.ready.borrow() { SELDOM } else { OFTEN };
                    if self.mirror.is_behind() {
                        send(FromGateway::Wanted);
                    }
                    if Instant::now() < declare_at {
                        ask_at = ask_at.min(declare_at);
                    } else {
                        declare_at = declare(&self.mirror, &send).await;
                    }
                }
                () = sleep_until(share_at), if !self.counted.is_empty() => {
                    share_at = Instant::now() + OFTEN;
                    let mut here = served.admission.share(quota.elsewhere(Timestamp::now(), &self.counted));
                    // The clients of a stopping gateway need room at the others.
                    here.retain(|_, _| *served.ready.borrow());
                    if quota.is_due(Timestamp::now(), &here) {
                        send(FromGateway::Connections(served.name.clone(), here));
                    }
                }
            }
        }
    }

    /// Returns whether a source has changed.
    fn take(&mut self, mail: Mail) -> bool {
        match mail {
            Mail::Configured(apps) => self.configured = apps,
            Mail::Database(apps, problems) => {
                self.database = Some(apps);
                self.problems.insert(DATABASE, problems);
            }
            Mail::Connections(..) => return false,
            Mail::Page(page) => {
                if !self.mirror.receive(page) {
                    return false;
                }
                let apps = self
                    .mirror
                    .catalog()
                    .into_iter()
                    .flat_map(AppConfig::stored);
                let mut problems = Vec::new();
                let apps =
                    apps.filter_map(|(id, app)| {
                        app.map_or_else(|why| {
let known = self.stored.iter().find(|known| known.id == *id);
let reason = format!("this gateway cannot use the stored settings, so upgrade it: {why}");
problems.push(Problem::invalid(id.to_string(), CLUSTER, reason, known.is_some()));
known.cloned()
}, Some)
                    });
                self.stored = apps.collect();
                self.problems.insert(CLUSTER, problems);
            }
        }
        true
    }

    fn publish(&mut self, served: &LocalGateway) {
        let (new, old) = (self.combine(), Arc::clone(&self.apps.borrow()));
        let changes = Changes::between(&old, &new);
        if changes != Changes::default() {
            tracing::info!("changes of apps: {changes}");
        }
        if *old != new {
            warn_about_changes(&old, &new);
            served.metrics.add_apps(&new);
            self.apps.send_replace(Arc::new(new));
        }
    }

    fn combine(&mut self) -> Apps {
        let database = self.database.as_deref().unwrap_or_default();
        let listed = list([
            ("configuration", &self.configured),
            (DATABASE, database),
            (CLUSTER, &self.stored),
        ]);
        let served = || {
            listed
                .iter()
                .filter(|listed| listed.overridden_by.is_none())
        };
        if self.database.is_some() {
            let own = |listed: &ListedApp| {
                (
                    listed.app.id.clone(),
                    listed.app.webhooks().filter(|_| listed.source != CLUSTER),
                )
            };
            self.mirror.want(served().map(own).collect());
        }
        self.counted = served()
            .filter(|listed| listed.app.counts_for_cluster())
            .map(|listed| listed.app.id.clone())
            .collect();
        let catalog = self.mirror.catalog();
        let mut apps = Apps::new(served().map(|listed| listed.app.app()));
        if self.has_been_whole {
            apps = apps.keeping_bare_paths(&self.apps.borrow());
        }
        self.has_been_whole |= catalog.is_some() && self.database.is_some();
        let conflicts = apps.bare_path_conflicts();
        let conflicts = conflicts.map(|(id, why)| (id.to_string(), why)).collect();
        conditions::replace(BARE_PATHS_CONTESTED, &conflicts);
        apps.is_partial = catalog.is_none()
            || self.database.is_none()
            || self.mirror.declarations().next().is_some();
        apps.undeclared = self.mirror.undeclared();
        let duplicates = listed.iter().filter_map(problems::of_duplicate);
        let problems: Vec<_> = self
            .problems
            .values()
            .flatten()
            .cloned()
            .chain(duplicates)
            .collect();
        problems::raise(&problems);
        let has_none = self.needs_apps && listed.is_empty() && !apps.is_partial;
        conditions::set(NO_APPS, "", has_none.then_some("every client is refused"));
        self.listed.send_replace(Listing {
            apps: listed,
            problems,
        });
        self.alias.iter().cloned().fold(apps, Apps::with_alias)
    }
}

/// Sends all open declarations. Returns when they may be repeated.
async fn declare(mirror: &Mirror, send: impl Fn(FromGateway) -> Option<()>) -> Instant {
    let mut count = 0;
    for message in mirror.declarations() {
        send(message);
        count += 1;
        if count % DECLARATIONS_TOGETHER == 0 {
            tokio::task::yield_now().await;
        }
    }
    Instant::now() + DECLARATION_TIME * count as u32
}

/// Sends the apps of the configuration file whenever it changes.
async fn follow_file<C: AppsConfig>(
    mut source: Source<C>,
    mailbox: mpsc::Sender<Mail>,
    metrics: Arc<gateway::Metrics>,
) {
    loop {
        let apps = source.changed().await;
        metrics.count_config_reload(apps.is_some());
        if let Some(apps) = apps {
            let _ = mailbox.send(Mail::Configured(apps)).await;
        }
    }
}

/// The source of the apps that `dunlin apps` stores.
pub const CLUSTER: &str = "cluster";
/// The source of the apps in a table.
const DATABASE: &str = "database";

/// The apps of these sources, of which the first has precedence.
pub fn list<const N: usize>(sources: [(&'static str, &[AppConfig]); N]) -> Vec<ListedApp> {
    let (mut ids, mut keys, mut listed) = (HashMap::new(), HashMap::new(), Vec::new());
    for (source, apps) in sources {
        for app in apps {
            let overridden_by = ids.get(&app.id).or(keys.get(&app.key)).copied();
            if overridden_by.is_none() {
                ids.insert(&app.id, source);
                keys.insert(&app.key, source);
            }
            listed.push(ListedApp {
                app: app.clone(),
                source,
                overridden_by,
            });
        }
    }
    listed
}

/// Warns when an app gets settings that are valid, and probably not meant.
fn warn_about_changes(old: &Apps, new: &Apps) {
    for app in new.iter() {
        let was = old.by_id(app.id.as_str());
        if was.is_some_and(|was| was.centrifugo().is_some()) && app.centrifugo().is_none() {
            tracing::warn!(app = %app.id, "{TABLE_REMOVED}");
        }
        let warnings = app.warnings();
        let known = was.filter(|_| !warnings.is_empty());
        let known = known.map(|known| known.warnings()).unwrap_or_default();
        for warning in warnings {
            if !known.contains(&warning) {
                tracing::warn!(app = %app.id, "{warning}");
            }
        }
    }
}
