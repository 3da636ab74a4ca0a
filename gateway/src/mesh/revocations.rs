//! Shell: passes the edge's snapshots of the revocations to routes, workers and operators.

use std::sync::Arc;
use std::time::Duration;

use proto::app::Apps;
use proto::time::{Timestamp, UnixTime};
use runtime::conditions;
use runtime::conditions::of_gateways::{REVOCATIONS_LOST, REVOCATIONS_UNKNOWN};
use tokio::sync::watch;

use crate::core::edge::Edge;
use crate::core::revocations::Revocations;
use crate::core::worker::Input;
use crate::metrics::Metrics;
use crate::worker::Mailbox;

/// For how long status reports lost revocations.
const LOSS_SHOWN_FOR: Duration = Duration::from_secs(3_600);

/// The readers of the revocations.
pub(super) struct RevocationsOutput {
    apps: watch::Receiver<Arc<Apps>>,
    has_revocable_app: bool,
    for_routes: watch::Sender<Arc<Revocations>>,
    at_workers: Arc<Revocations>,
    /// The number of shards without a lease that the condition names.
    lapsed: usize,
}

impl RevocationsOutput {
    pub(super) fn new(mut apps: watch::Receiver<Arc<Apps>>) -> Self {
        let has_revocable_app = has_revocable_app(&mut apps);
        Self {
            apps,
            has_revocable_app,
            for_routes: watch::Sender::default(),
            at_workers: Arc::default(),
            lapsed: 0,
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Revocations>> {
        self.for_routes.subscribe()
    }

    /// Tells the edge whether an app needs the revocations. The routes know the result at once, so that
    /// none of them accepts a token unchecked.
    pub(super) fn follow_apps(&mut self, edge: &mut Edge) {
        if self.apps.has_changed().unwrap_or(false) {
            self.has_revocable_app = has_revocable_app(&mut self.apps);
        }
        let now = Timestamp::now();
        edge.want_revocations(now, self.has_revocable_app);
        edge.set_clock(now, UnixTime::now);
        if !Arc::ptr_eq(&self.at_workers, edge.revocations()) {
            self.for_routes.send_replace(Arc::clone(edge.revocations()));
        }
    }

    /// Passes a new snapshot on. It must precede the effects of the same input.
    pub(super) async fn pass(&mut self, edge: &Edge, workers: &[Mailbox], metrics: &Metrics) {
        let revocations = edge.revocations();
        if Arc::ptr_eq(&self.at_workers, revocations) {
            return;
        }
        if revocations.lost() > self.at_workers.lost() {
            let cause = format!("affected users since its start: {}", revocations.lost());
            conditions::raise_for(LOSS_SHOWN_FOR, REVOCATIONS_LOST, "", cause);
        }
        self.at_workers = Arc::clone(revocations);
        self.for_routes.send_replace(Arc::clone(revocations));
        metrics.mesh.revocations.set(revocations.count() as i64);
        let lapsed = revocations.lapsed();
        if std::mem::replace(&mut self.lapsed, lapsed) != lapsed {
            let cause = format!(
                "the owners of {lapsed} of {} shards do not answer",
                edge.shards()
            );
            conditions::set(REVOCATIONS_UNKNOWN, "", (lapsed > 0).then_some(cause));
        }
        for mailbox in workers {
            mailbox
                .send(Input::Revocations(Arc::clone(revocations)))
                .await;
        }
    }
}

fn has_revocable_app(apps: &mut watch::Receiver<Arc<Apps>>) -> bool {
    let apps = apps.borrow_and_update();
    apps.iter().any(|app| app.revocable_for.is_some())
}
