//! Sends the catalog of apps from the leader to the gateways, and stores the webhooks that
//! gateways declare.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use admin_core::wire::messages::AdminMessage;
use apps_core::{FromGateway, Page};
use node::Tenants;
use proto::id::AppId;
use proto::pace::Pace;
use proto::subject::Address;
use proto::time::Timestamp;
use proto::webhook::Webhooks;
use runtime::conditions::{self, of_gateways::WEBHOOKS_NOT_STORED};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::relay::Relay;

/// How often the version is announced, in case a gateway has lost the pages.
const ANNOUNCE: Duration = Duration::from_millis(500);
/// The pause after each page. Requests and changes meanwhile share the next pages.
const PAUSE: Duration = Duration::from_millis(5);

/// How long declarations are collected, so that those of one gateway are stored together.
const COLLECT: Duration = Duration::from_millis(10);
/// Most declarations that wait. Gateways repeat the others.
const DECLARED_MAX: usize = 65_536;
/// For how long a refusal is shown. Gateways repeat their declarations sooner.
const REFUSAL_SHOWN: Duration = Duration::from_secs(20);

/// The declarations that wait to be stored. The latest one of each app counts.
#[derive(Default)]
struct Declarations {
    by_app: Mutex<BTreeMap<AppId, Option<Webhooks>>>,
    arrived: Notify,
}

impl Declarations {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<AppId, Option<Webhooks>>> {
        self.by_app.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&self, id: AppId, webhooks: Option<Webhooks>) {
        let mut by_app = self.lock();
        if by_app.len() < DECLARED_MAX {
            by_app.insert(id, webhooks);
        }
        self.arrived.notify_one();
    }

    /// Waits for declarations, and takes them when no further app arrives.
    async fn take(&self) -> BTreeMap<AppId, Option<Webhooks>> {
        self.arrived.notified().await;
        loop {
            let before = self.lock().len();
            sleep(COLLECT).await;
            let mut by_app = self.lock();
            if by_app.len() == before {
                return std::mem::take(&mut by_app);
            }
        }
    }
}

/// Sends the catalog to the gateways, and stores the webhooks that they declare.
pub struct Announcer {
    wanted: Arc<Notify>,
    declarations: Arc<Declarations>,
}

impl Announcer {
    /// Runs until the process ends.
    pub fn start(tenants: Tenants, relay: Relay) -> Self {
        let (wanted, declarations) = (Arc::default(), Arc::default());
        tokio::spawn(announce(tenants.clone(), relay, Arc::clone(&wanted)));
        tokio::spawn(store(tenants, Arc::clone(&declarations)));
        Self {
            wanted,
            declarations,
        }
    }

    pub fn receive(&self, message: FromGateway) {
        match message {
            FromGateway::Wanted => self.wanted.notify_one(),
            FromGateway::Declare(id, webhooks) => self.declarations.insert(id, webhooks),
            FromGateway::Connections(..) => {}
        }
    }
}

async fn announce(tenants: Tenants, relay: Relay, wanted: Arc<Notify>) {
    let (mut snapshot, mut ticks, mut sent) = (
        tenants.view.snapshot.clone(),
        runtime::ticks::every(ANNOUNCE),
        None,
    );
    loop {
        let mut is_due = false;
        tokio::select! {
            () = wanted.notified() => sent = None,
            Ok(()) = snapshot.changed() => {}
            _ = ticks.tick() => is_due = true,
        }
        let Some(catalog) = tenants
            .catalog()
            .filter(|_| tenants.announces_catalog() && relay.is_connected())
        else {
            continue;
        };
        let pages = if sent.replace(catalog.version) != sent {
            Page::all(&catalog)
        } else {
            Vec::from_iter((is_due && catalog.version > 0).then(|| Page::empty(&catalog)))
        };
        for page in pages {
            relay.send(Address::Orders, &AdminMessage::Apps(page));
            sleep(PAUSE).await;
        }
    }
}

async fn store(tenants: Tenants, declarations: Arc<Declarations>) {
    let mut log = Pace::new(Duration::from_secs(30));
    loop {
        let declared = declarations.take().await;
        let catalog = tenants.catalog();
        let Some(catalog) = catalog.filter(|_| !declared.is_empty() && tenants.announces_catalog())
        else {
            continue;
        };
        let (changes, refused) = catalog.declare(declared);
        if let Some((app, why)) = refused.first() {
            let cause = format!("{why} (app {app}, and {} more)", refused.len() - 1);
            conditions::raise_for(REFUSAL_SHOWN, WEBHOOKS_NOT_STORED, "", cause);
        }
        let Some(app) = changes.first().map(|change| change.id.clone()) else {
            continue;
        };
        let apps = changes.len();
        match tenants.change_all(changes).await {
            Ok(true) => tracing::info!(%app, apps, "a gateway has changed the webhooks of an app"),
            Err(why) if log.allows(Timestamp::now()) => {
                tracing::warn!(%app, apps, %why, "could not store the webhooks of an app");
            }
            // The gateway repeats the declarations that are not stored.
            Ok(false) | Err(_) => {}
        }
    }
}
