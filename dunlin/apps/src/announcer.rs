//! Sends the catalog of apps from the leader to the gateways, and stores the webhooks that
//! gateways declare.

use std::sync::Arc;
use std::time::Duration;

use admin_core::messages::Order;
use apps_core::{FromGateway, Page};
use node::Tenants;
use proto::id::AppId;
use proto::pace::Pace;
use proto::subject::Address;
use proto::time::Timestamp;
use proto::webhook::Webhooks;
use tokio::sync::{Notify, mpsc};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::relay::Relay;

/// How often the version is announced, in case a gateway has lost the pages.
const ANNOUNCE: Duration = Duration::from_millis(500);
/// The pause after each page. Requests and changes meanwhile share the next pages.
const PAUSE: Duration = Duration::from_millis(5);

type Declaration = (AppId, Option<Webhooks>);

/// See the [module](self).
pub struct Announcer {
    wanted: Arc<Notify>,
    declarations: mpsc::Sender<Declaration>,
}

impl Announcer {
    /// Runs until the process ends.
    pub fn start(tenants: Tenants, relay: Relay) -> Self {
        let (wanted, (declarations, declared)) = (Arc::default(), mpsc::channel(64));
        tokio::spawn(announce(tenants.clone(), relay, Arc::clone(&wanted)));
        tokio::spawn(store(tenants, declared));
        Self {
            wanted,
            declarations,
        }
    }

    pub fn receive(&self, message: FromGateway) {
        match message {
            FromGateway::Wanted => self.wanted.notify_one(),
            // The gateway repeats it if there is no room.
            FromGateway::Declare(id, webhooks) => drop(self.declarations.try_send((id, webhooks))),
            FromGateway::Connections(..) => {}
        }
    }
}

async fn announce(tenants: Tenants, relay: Relay, wanted: Arc<Notify>) {
    let (mut snapshot, mut ticks, mut sent) =
        (tenants.view.snapshot.clone(), interval(ANNOUNCE), None);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let mut is_due = false;
        tokio::select! {
            () = wanted.notified() => sent = None,
            Ok(()) = snapshot.changed() => {}
            _ = ticks.tick() => is_due = true,
        }
        let Some(catalog) = tenants
            .catalog()
            .filter(|_| tenants.speaks() && relay.is_connected())
        else {
            continue;
        };
        let pages = if sent.replace(catalog.version) != sent {
            Page::all(&catalog)
        } else {
            Vec::from_iter((is_due && catalog.version > 0).then(|| Page::empty(&catalog)))
        };
        for page in pages {
            relay.send(Address::Orders, &Order::Apps(page));
            sleep(PAUSE).await;
        }
    }
}

async fn store(tenants: Tenants, mut declared: mpsc::Receiver<Declaration>) {
    let mut log = Pace::new(Duration::from_secs(30));
    while let Some((id, webhooks)) = declared.recv().await {
        let Some(catalog) = tenants.catalog().filter(|_| tenants.speaks()) else {
            continue;
        };
        if catalog.entries.get(&id).and_then(|it| it.declared.as_ref()) == webhooks.as_ref() {
            continue;
        }
        let stored = async {
            tenants
                .change(catalog.edit(&id, |entry| entry.declared = webhooks)?)
                .await
        };
        match stored.await {
            Ok(true) => tracing::info!(app = %id, "a gateway has changed the webhooks of an app"),
            Err(why) if log.allows(Timestamp::now()) => {
                tracing::warn!(app = %id, %why, "the webhooks of an app are not in force yet")
            }
            _ => {}
        }
    }
}
