//! The cluster node, which owns shards of channels.
//!
//! `core` decides, and the modules marked as shells act. For shards, `ingress` passes
//! messages from the bus to the workers, `worker` drives the shards, and `egress` sends
//! replies and links. [`start`] connects these parts; a [`View`] of the cluster shows them
//! which shards to serve.
//!
//! For the cluster, [`Membership`] joins, registers and leads, over `raft`, `peers` and
//! `gossip`. `core::cluster` makes the decisions.

mod addresses;
mod agreement;
#[expect(clippy::disallowed_methods, reason = "shell: owns the clock of beats")]
mod beats;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: reads the wall clock and files"
)]
mod checkpoint;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: writes the log from a thread"
)]
mod disk;
#[expect(clippy::disallowed_methods, reason = "shell: probes the disk")]
mod disk_probe;
#[expect(clippy::disallowed_methods, reason = "shell: listens to Redis")]
pub mod feed;
#[cfg(test)]
mod golden;
#[expect(clippy::disallowed_methods, reason = "shell: owns the clock of gossip")]
mod gossip;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: reads the clocks by which leases are counted"
)]
mod lease_clock;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: reports work at intervals"
)]
mod load;
mod memory;
mod metrics;
#[expect(clippy::disallowed_methods, reason = "shell: connects and answers")]
mod peers;
#[expect(clippy::disallowed_methods, reason = "shell: reads the clock")]
mod raft;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns the clock of leases and replicas"
)]
mod replicator;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: reads files and the clock"
)]
mod saved;
mod turn;
mod view;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: sends requests, with deadlines"
)]
mod webhooks;

mod egress;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns the clock of gateways and neighbours"
)]
mod ingress;
mod inspect;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: waits for other nodes, creates ids"
)]
pub mod membership;
#[expect(clippy::disallowed_methods, reason = "shell: owns the clock of shards")]
mod worker;

use std::sync::Arc;
use std::time::Duration;

pub use agreement::{MapSnapshot, MapWatch};
use futures_util::future::BoxFuture;
pub use inspect::Inspector;
pub use membership::recover::Recovery;
pub use membership::single::Single;
pub use membership::tenants::Tenants;
pub use membership::{MemberError, Membership, PlacedShard, PlacementError};
pub use metrics::{
    ClusterMetrics, MemoryMetrics, MemoryReading, Metrics, SHARD_FAMILIES, ShardTable,
};
pub use node_core as core;
pub use peers::tls;
use proto::id::{Incarnation, NodeId, NodeRef};
use proto::namespace::Namespaces;
use proto::subject::{Address, ClusterName, Subject};
pub use raft::store;
use runtime::BusHandle;
use runtime::directory;
pub use runtime::outgoing::http::Proxies;
pub use saved::SavedShards;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tracing::Instrument;
pub use view::View;

use crate::beats::{Beats, Progress};
use crate::core::cluster::gateways::Silence;
use crate::core::serving::checkpoint::{ShardCheckpoint, latest};
use crate::core::serving::shards::{Input, Part};
use crate::disk::Log;
use crate::disk::compactor::Compactor;
use crate::memory::Memory;
use crate::replicator::{Replicator, ShardAssignment};

/// The configuration of a running node.
#[derive(Debug, Clone)]
pub struct Config {
    /// The name of the cluster on the bus.
    pub cluster: ClusterName,
    /// This node with its incarnation.
    pub node: NodeRef,
    /// The history limits of channels.
    pub namespaces: Namespaces,
    /// Number of tasks that share the shards. Worker n modulo this number serves shard n.
    pub workers: usize,
    /// Most bytes of the state of all shards. `None`: there is no budget.
    pub memory_budget: Option<usize>,
    /// The proxies for webhooks.
    pub proxies: Proxies,
    /// The Redis of a Mastodon instance.
    pub feed: Option<feed::Config>,
}

/// Why a node stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bus refused a subscription.
    #[error("node {node} could not subscribe to {subject} on the bus: {error}")]
    Subscribe {
        /// The node.
        node: NodeId,
        /// The subject.
        subject: Subject,
        /// The error of the bus.
        error: runtime::Error,
    },
    /// A later incarnation of this node exists and serves its shards.
    #[error(
        "another process has started as node {node}, so this one has been replaced (its \
         incarnation is {})",
        newer.0
    )]
    Superseded {
        /// The node.
        node: NodeId,
        /// The later incarnation.
        newer: Incarnation,
    },
    /// The system could not create a thread.
    #[error(
        "node {node} could not create the thread for its beats: {problem}; raise the limit of threads"
    )]
    Thread {
        /// The node.
        node: NodeId,
        /// The error of the system.
        problem: String,
    },
    /// The log cannot be begun or deleted.
    #[error("could not prepare the folder `log` in the data directory: {0}")]
    Log(std::io::Error),
    /// Writing the log fails, and not for lack of room.
    #[error("could not write the log {0}; check the disk, and start again")]
    Disk(String),
    /// A task panicked, which is a bug. Its shards are no longer served, so the node stops.
    #[error("a task of the node panicked: {0}")]
    Panicked(tokio::task::JoinError),
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    /// Answers questions about the node.
    pub inspector: Inspector,
    /// The tasks that own its shards.
    pub workers: Workers,
    /// Its cluster, as soon as it has a map.
    pub own_cluster: watch::Receiver<proto::senders::OwnCluster>,
    tasks: JoinSet<Result<(), Error>>,
}

/// The queue of requests from the bus has at least this size. One event to many channels arrives
/// as several MiB at once.
const REQUESTS_BYTES_MIN: usize = 8 * 1_024 * 1_024;

/// Longest time in which a task must return its shards. Copying the largest takes far less.
const REST: Duration = Duration::from_secs(10);

/// Stops the tasks that own shards.
#[derive(Debug, Clone)]
pub struct Workers {
    mailboxes: Vec<mpsc::Sender<worker::Mail>>,
    to_standbys: Option<mpsc::Sender<Vec<replicator::Mail>>>,
    leaves: watch::Sender<bool>,
}

impl Workers {
    /// Announces that the node leaves, so that it gets no more shards, and stops serving.
    /// Returns the state of all shards that it served or was about to serve, for
    /// [`Membership::save_shards`].
    pub async fn rest(&self) -> Vec<ShardCheckpoint> {
        self.leaves.send_replace(true);
        let mut kept = Vec::new();
        let mut lost = 0;
        // First, so that shards that it has just released reach the workers before the next
        // step.
        if let Some(to_standbys) = &self.to_standbys {
            let ask = |answer| vec![replicator::Mail::Rest(answer)];
            match stop_task(to_standbys, ask).await {
                Some(coming) => kept.extend(coming),
                None => lost += 1,
            }
        }
        for mailbox in &self.mailboxes {
            match stop_task(mailbox, worker::Mail::Rest).await {
                Some(served) => kept.extend(served),
                None => lost += 1,
            }
        }
        if lost > 0 {
            tracing::error!(
                tasks = lost,
                "some tasks have ended or are blocked, so their shards are not in the checkpoint"
            );
        }
        latest(kept)
    }
}

/// Stops a task, and returns its shards; `None`: it does not answer.
async fn stop_task<T>(
    mailbox: &mpsc::Sender<T>,
    ask: impl FnOnce(oneshot::Sender<Vec<ShardCheckpoint>>) -> T,
) -> Option<Vec<ShardCheckpoint>> {
    let (answer, answered) = oneshot::channel();
    let asking = async {
        mailbox.send(ask(answer)).await.ok()?;
        answered.await.ok()
    };
    tokio::time::timeout(REST, asking).await.ok()?
}

/// Starts a node. It serves the shards that the view gives to it, until `shutdown` is true.
/// `saved` provides the state of shards that the node was given back for it.
///
/// # Errors
/// [`Error::Subscribe`].
pub fn start(
    config: Config,
    view: View,
    saved: SavedShards,
    bus: BusHandle,
    metrics: Arc<Metrics>,
    shutdown: watch::Receiver<bool>,
) -> BoxFuture<'static, Result<Node, Error>> {
    // A future is compiled in the crate that awaits or boxes it. The box keeps the tasks of the
    // node in this crate, so that its own level of optimisation applies to them.
    Box::pin(start_tasks(config, view, saved, bus, metrics, shutdown))
}

async fn start_tasks(
    config: Config,
    view: View,
    mut saved: SavedShards,
    bus: BusHandle,
    metrics: Arc<Metrics>,
    shutdown: watch::Receiver<bool>,
) -> Result<Node, Error> {
    let (asks, questions) = mpsc::channel(inspect::MAILBOX);
    let ears = ingress::Inboxes {
        requests: subscribe(&config, &bus, Address::Node(config.node.id.clone())).await?,
        gateway_beats: subscribe(&config, &bus, Address::GatewayBeats).await?,
        node_beats: subscribe(&config, &bus, Address::NodeBeats).await?,
        questions,
    };
    if let Some(budget) = config.memory_budget {
        ears.requests.limit_to((budget / 4).max(REQUESTS_BYTES_MIN));
    }
    let config = Arc::new(config);
    let namespaces = Arc::new(config.namespaces.clone());
    let mut tasks = JoinSet::new();
    let (out, effects) = mpsc::channel(egress::MAILBOX);
    let of = config.workers.max(1);
    let (pairs, news): (Vec<_>, Vec<_>) = (0..of).map(|_| worker::news()).unzip();
    let turned: Vec<Progress> = (0..of).map(|_| Progress::default()).collect();
    let (leaves, has_left) = watch::channel(false);
    let (silence, silences) = watch::channel(None);
    let silence = view.agreement.is_some().then_some(silence);
    let (has_lost_end, is_copy) = (saved.has_lost_end(), saved.is_copy);
    let log = start_log(&config, &view, &mut saved, &metrics).map_err(Error::Log)?;
    if let Some(log) = log.as_ref().filter(|_| has_lost_end) {
        if saved.has_revocations || view.snapshot.borrow().cluster.has_revocations {
            worker::report_lost_revocations("the log has lost its end");
        }
        let format = view.snapshot.borrow().agreed.format;
        saved
            .replace_epochs(log, format)
            .await
            .map_err(Error::Log)?;
    }
    let memory = Memory::new(config.memory_budget, Arc::clone(&metrics.memory));
    let mut restored = Vec::new();
    let (to_standbys, duty) = if let Some(agreement) = &view.agreement {
        let (replicator, duty) = Replicator::new(
            config.node.clone(),
            Arc::clone(&namespaces),
            agreement.clone(),
            replicator::Storage {
                saved,
                log: log.clone(),
            },
            pairs.clone(),
            Arc::clone(&metrics),
            memory.reporter(),
        );
        let (to_standbys, mail) = mpsc::channel(replicator::MAILBOX);
        let span = tracing::debug_span!("replicator", node = %config.node.id);
        tasks.spawn(without_failure(
            replicator.run(mail, shutdown.clone()).instrument(span),
        ));
        let beats = Beats {
            me: config.node.clone(),
            agreement: agreement.clone(),
            workers: turned.clone(),
            duty: duty.clone(),
            log: log.clone().filter(|log| log.is_awaited),
        };
        let beating = beats
            .spawn(shutdown.clone(), has_left)
            .map_err(|error| Error::Thread {
                node: config.node.id.clone(),
                problem: error.to_string(),
            })?;
        let (me, agreement) = (config.node.clone(), agreement.clone());
        tasks.spawn(without_failure(report(
            me,
            agreement,
            silences,
            shutdown.clone(),
        )));
        // The node has stopped only after it has announced this.
        tasks.spawn_blocking(move || {
            // The thread panics only because of a bug. Other nodes then notice its silence.
            let _ = beating.join();
            Ok(())
        });
        (Some(to_standbys), duty)
    } else {
        let mut snapshot = view.snapshot.clone();
        let first = ShardAssignment::alone(Arc::clone(&snapshot.borrow_and_update()));
        restored = saved.successions(&config.node, &first.snapshot.agreed, &namespaces);
        let (alone, duty) = watch::channel(first);
        let following = follow_snapshot(snapshot, alone, shutdown.clone());
        tasks.spawn(without_failure(following));
        (None, duty)
    };
    let (jobs, mail) = webhooks::mailbox();
    let webhooks = webhooks::Webhooks {
        mail,
        assignment: duty.clone(),
        workers: pairs.clone(),
        memory_budget: config.memory_budget,
        proxies: config.proxies.clone(),
        metrics: Arc::clone(&metrics),
    };
    tasks.spawn(without_failure(webhooks.run(shutdown.clone())));
    let (to_feed, demands) = feed::mailbox();
    let (mut mailboxes, mut busiest) = (Vec::new(), Vec::new());
    for ((index, turned), news) in turned.into_iter().enumerate().zip(news) {
        let (mailbox, mail) = mpsc::channel(worker::MAILBOX);
        mailboxes.push(mailbox);
        let (duty, namespaces) = (duty.clone(), Arc::clone(&namespaces));
        let part = Part { index, of };
        let mut worker = worker::Worker::new(
            &config,
            part,
            namespaces,
            duty,
            jobs.clone(),
            Arc::clone(&metrics),
            memory.reporter(),
        );
        if is_copy {
            worker.note_copied_directory();
        }
        worker.feed = config.feed.is_some().then(|| to_feed.clone());
        let own = restored.extract_if(.., |succession| {
            usize::from(succession.tenure.shard.0) % of == index
        });
        let disk = log.clone().map(|log| (log, pairs[index].clone()));
        worker.begin(
            disk,
            own.map(|succession| Input::Begin(Box::new(succession))),
        );
        busiest.push(worker.busiest());
        let ears = worker::Inboxes { mail, news, turned };
        let mouths = worker::Outputs {
            egress: out.clone(),
            replicator: to_standbys.clone(),
        };
        let running = worker.run(ears, mouths, shutdown.clone());
        let span = tracing::debug_span!("worker", node = %config.node.id);
        tasks.spawn(without_failure(running.instrument(span)));
    }
    if let Some(agreement) = &view.agreement {
        let (me, agreement) = (config.node.clone(), agreement.clone());
        let reporting = load::report(me, agreement, mailboxes.clone(), shutdown.clone());
        tasks.spawn(without_failure(reporting));
    }
    if let Some(feed) = config.feed.clone() {
        let cluster = view
            .agreement
            .is_some()
            .then(|| view.snapshot.borrow().map().cluster.to_string());
        let driver = feed::Driver::new(feed, cluster, demands, mailboxes.clone());
        tasks.spawn(without_failure(driver.run(shutdown.clone())));
    }
    let sending = egress::run(
        Arc::clone(&config),
        duty,
        Arc::clone(&bus),
        egress::Channels {
            mailbox: effects,
            replicator: to_standbys.clone(),
        },
        Arc::clone(&metrics),
        shutdown.clone(),
    );
    tasks.spawn(without_failure(sending));
    let node = config.node.id.clone();
    let workers = Workers {
        mailboxes: mailboxes.clone(),
        to_standbys,
        leaves,
    };
    if let Some(log) = log {
        tasks.spawn(log.clone().watch(shutdown.clone()));
        let (monitor, mut stop) = (disk::monitor::run(log.clone()), shutdown.clone());
        tasks.spawn(without_failure(async move {
            tokio::select! {
                () = monitor => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        }));
        let compactor = Compactor {
            log,
            workers: workers.clone(),
            snapshot: view.snapshot.clone(),
            metrics: Arc::clone(&metrics.disk),
        };
        tasks.spawn(without_failure(compactor.run(shutdown.clone())));
    }
    let ingress = ingress::Ingress::new(config, namespaces, view, mailboxes, out, silence, metrics)
        .with_busiest(busiest)
        .with_bus(bus);
    let inspector = Inspector::new(asks, jobs, ingress.connections.subscribe());
    let own_cluster = ingress.own_cluster.subscribe();
    tasks.spawn(ingress.run(ears, shutdown));
    tracing::info!(%node, "node serves its shards");
    Ok(Node {
        inspector,
        workers,
        own_cluster,
        tasks,
    })
}

/// Starts the writer. Deletes a log that would become outdated, because nothing waits for it.
fn start_log(
    config: &Config,
    view: &View,
    saved: &mut SavedShards,
    metrics: &Metrics,
) -> std::io::Result<Option<Log>> {
    let Some(mut segments) = saved.log.take() else {
        return Ok(None);
    };
    let is_needed = view.snapshot.borrow().needs_log();
    let is_continued = is_needed && !saved.has_other_rules || saved.has_revocations;
    if !config.namespaces.has_durable() && !is_continued {
        saved
            .recovered
            .iter_mut()
            .for_each(|recovered| recovered.is_on_disk = false);
        segments
            .discard()
            .map_err(|error| runtime::permissions::explain(segments.folder(), error))?;
    }
    Log::start(
        segments,
        saved.has_revocations,
        config,
        view.snapshot.clone(),
        Arc::clone(&metrics.disk),
    )
    .map(Some)
}

/// The assignment of a node without a cluster: the snapshot, without leases.
async fn follow_snapshot(
    mut snapshot: watch::Receiver<Arc<MapSnapshot>>,
    duty: watch::Sender<ShardAssignment>,
    mut shutdown: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => return,
            () = View::changed(&mut snapshot) => {
                let snapshot = Arc::clone(&snapshot.borrow_and_update());
                duty.send_replace(ShardAssignment::alone(snapshot));
            }
        }
    }
}

/// Reports silent gateways to the leader.
async fn report(
    me: NodeRef,
    agreement: MapWatch,
    mut silences: watch::Receiver<Option<Silence>>,
    mut shutdown: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => return,
            () = View::changed(&mut silences) => {}
        }
        let silence = silences.borrow_and_update().clone();
        if let Some(silence) = silence {
            agreement.report(me.clone(), silence).await;
        }
    }
}

async fn without_failure(task: impl Future<Output = ()>) -> Result<(), Error> {
    task.await;
    Ok(())
}

async fn subscribe(
    config: &Config,
    bus: &BusHandle,
    address: Address,
) -> Result<runtime::Subscription, Error> {
    let cluster = config.cluster.clone();
    let subject = Subject { cluster, address };
    let subscribed = bus.subscribe(subject.clone()).await;
    subscribed.map_err(|error| Error::Subscribe {
        node: config.node.id.clone(),
        subject,
        error,
    })
}

impl Node {
    /// Returns when all tasks have ended after a shutdown, or after the first failure.
    /// Nothing of the node is running then.
    ///
    /// # Errors
    /// [`Error::Superseded`], [`Error::Disk`], [`Error::Panicked`].
    pub async fn join(mut self) -> Result<(), Error> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.map_err(Error::Panicked)??;
        }
        Ok(())
    }
}
