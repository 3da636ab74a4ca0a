//! Keeps the [journal](admin_core::events::journal) of a node: records the events of the cluster,
//! stores them in the data directory, and gets those of the node's absence from another node.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

pub use admin_core::events::journal::Absence;
use admin_core::events::journal::{GATEWAYS_HEARD, Journal, Observation, Recorder};
use admin_core::status::cluster_view::leads;
use admin_core::wire::entry::{Entry, EventDetails};
use admin_core::wire::messages::AdminMessage;
use node::Membership;
use proto::id::{NodeId, NodeRef};
use proto::inspection::{Answer, Question};
use proto::node_state::Liveness;
use proto::subject::Address;
use proto::time::UnixTime;
use runtime::conditions::{self, of_processes::EVENTS_NOT_STORED};
use runtime::permissions;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Admin;

const FILE: &str = "events.jsonl";
/// Time between two looks at the bus, and between two writes.
const PERIOD: Duration = Duration::from_secs(1);

/// Reads the journal of a node. The node works without it, so a problem is only logged.
pub fn load(data: &Path) -> Journal {
    let path = data.join(FILE);
    let bytes = permissions::read(&path).unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(file = %path.display(), %error, "could not read earlier events");
        }
        Vec::new()
    });
    let (journal, lines) = Journal::decode(&String::from_utf8_lossy(&bytes));
    if lines > 0 {
        tracing::warn!(file = %path.display(), lines, "skipped events that are damaged or of a later release");
    }
    journal
}

/// Writes the journal after each change or failure, and for the last time at shutdown.
pub async fn store(
    mut journal: watch::Receiver<Journal>,
    data: PathBuf,
    mut shutdown: watch::Receiver<bool>,
) {
    let (mut pause, mut has_failed) = (Duration::ZERO, false);
    loop {
        let is_last = tokio::select! {
            is_closed = async { sleep(pause).await; !has_failed && journal.changed().await.is_err() } => is_closed,
            _ = shutdown.wait_for(|stop| *stop) => true,
        };
        if is_last && !journal.borrow().has_changed() {
            return;
        }
        let (text, path) = (journal.borrow_and_update().encode(), data.join(FILE));
        let written = spawn_blocking(move || {
            replace(&path, &text).map_err(|error| permissions::explain(&path, error))
        })
        .await;
        let error = written.ok().and_then(Result::err);
        conditions::set(EVENTS_NOT_STORED, "", error.as_ref());
        (pause, has_failed) = (PERIOD, error.is_some());
    }
}

fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    let next = path.with_extension("new");
    let mut file = std::fs::File::create(&next)?;
    file.write_all(text.as_bytes())?;
    file.sync_data()?;
    std::fs::rename(next, path)
}

/// Records events from the registration of a node until its membership ends.
pub async fn record(admin: Admin, membership: Arc<Membership>, me: NodeRef, mut absence: Absence) {
    let mut snapshots = membership.view.snapshot.clone();
    let mut gone = Arc::clone(&snapshots.borrow().agreed.gone);
    let mut recorder = Recorder::new(me.id.clone());
    let started = UnixTime::now();
    let mut heard_since = Some(started);
    admin
        .journal
        .send_modify(|journal| journal.add(Entry::started(started, me.clone())));
    loop {
        let snapshot = Arc::clone(&snapshots.borrow_and_update());
        let has_bus = admin.relay.is_connected();
        if !has_bus {
            heard_since = heard_since.map(|_| UnixTime::now());
        } else if heard_since.is_some_and(|since| UnixTime::now().since(since) >= GATEWAYS_HEARD)
            && let Answer::Gateways(heard) = admin.inspector.ask(Question::Gateways).await
        {
            heard_since = None;
            (admin.journal).send_modify(|journal| journal.record_vanished(UnixTime::now(), &heard));
        }
        let others = snapshot
            .members
            .iter()
            .filter(|node| node.name != me.id && node.gossip == Liveness::Alive);
        if let Some(oldest) = others.min_by_key(|node| node.incarnation)
            && has_bus
            && let Some(order) = absence.request(UnixTime::now(), started, &me.id, &oldest.name)
        {
            admin.relay.send(Address::Orders, &order);
        }
        // With the bus, so that the other processes learn of it too.
        if has_bus && let shards @ 1.. = membership.take_partial_shards() {
            let entry = Entry::partial_copy(UnixTime::now(), me.clone(), shards);
            admin
                .journal
                .send_modify(|journal| journal.add(entry.clone()));
            admin
                .relay
                .send(Address::Orders, &AdminMessage::Record(entry));
        }
        let seen = Observation {
            events: &snapshot.events,
            leader: snapshot
                .members
                .iter()
                .find(|node| leads(node))
                .map(|node| node.name.clone()),
            one_copy: snapshot.agreed.one_copy(),
            gateways_gone: snapshot
                .agreed
                .gone
                .since(&gone)
                .filter_map(|gateway| {
                    admin
                        .roster
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .declare_dead(gateway)
                })
                .inspect(log_failed_gateway)
                .collect(),
            has_bus,
        };
        gone = Arc::clone(&snapshot.agreed.gone);
        let silence = |node: &NodeRef| membership.silence(node);
        admin
            .journal
            .send_if_modified(|journal| recorder.observe(UnixTime::now(), seen, silence, journal));
        if let Ok(Err(_)) = timeout(PERIOD, snapshots.changed()).await {
            return;
        }
    }
}

/// Only the roster can tell a gateway that has failed from one that has stopped as planned.
fn log_failed_gateway(event: &EventDetails) {
    if let EventDetails::Gateway { gateway, .. } = event {
        tracing::warn!(gateway = %gateway.id, "the gateway is silent, and has announced no stop: it is declared dead and its subscriptions are dropped; if it is alive, it continues with a new incarnation");
    }
}

/// Takes an order that concerns journals. `me` is the name of this process, if it is a node.
pub(super) fn receive(admin: &Admin, me: Option<&NodeId>, order: AdminMessage) {
    match order {
        AdminMessage::Record(entry) => admin.journal.send_modify(|journal| journal.add(entry)),
        AdminMessage::Recall {
            by,
            from,
            after,
            before,
            reads_notices,
            reads_fences,
        } if Some(&from) == me => {
            let entries =
                (admin.journal.borrow()).recall(after..before, reads_notices, reads_fences);
            admin
                .relay
                .send(Address::Orders, &AdminMessage::Recalled { to: by, entries });
        }
        AdminMessage::Recalled { to, entries } if Some(&to) == me => {
            admin.journal.send_modify(|journal| journal.merge(&entries));
        }
        _ => {}
    }
}
