//! `dunlin node`: a member of the cluster. It first joins the other nodes, and serves
//! shards once it is registered.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dunlin_admin::reporter::Parts;
use dunlin_admin::{Admin, Inspect, Nodes, PlacementResult, Readiness, Role, journal};
use dunlin_apps::relay::Relay;
use dunlin_config::Node;
use dunlin_config::environment::Variables;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::flags::Flags;
use dunlin_config::reload::Source;
use dunlin_config::tokens::Tokens;
use futures_util::future::BoxFuture;
use node::core::cluster::gateways::connections::{Figures, Missing};
use node::core::cluster::placement::requests::{PlacementRefusal, PlacementRequest};
use node::core::cluster::stopping::Stage;
use node::core::serving::checkpoint::ShardCheckpoint;
use node::{MemberError, Membership, PlacedShard, membership};
use proto::id::{NodeId, NodeRef};
use proto::inspection::{Answer, Question};
use proto::senders::OwnCluster;
use proto::shard::ShardId;
use runtime::BusHandle;
use runtime::conditions::{self, of_nodes};
use tokio::sync::{mpsc, watch};

use crate::process::{self, Signals, report_end};
use crate::roles::Host;
use crate::roles::node::{PreparedNode, cluster_metrics, failed};
use admin_core::wire::api::process::Status;

/// What happens to the shards that a stopping node has not handed over.
const REMAINING_SHARDS: &str = "standbys take over the remaining shards; those that only this node has go into its checkpoint, and the cluster waits a minute for it to return";

pub(crate) fn run(flags: &Flags<Node>, variables: &Variables) -> Result<(), Failure> {
    let (config, source) = Source::open(flags)?;
    let threads = dunlin_config::threads(config.server.resources.workers);
    process::run(&config.server.clone(), threads, variables, |tokens| {
        serve(config, source, tokens)
    })
}

async fn serve(
    config: Node,
    source: Source<Node>,
    tokens: Option<Arc<Tokens>>,
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let (stop, shutdown) = watch::channel(false);
    let (stop_membership, membership_shutdown) = watch::channel(false);
    crate::private_files::restrict(&config.data);
    let bus = config.bus.connect(format!("node {}", config.name)).await?;
    let relay = Relay::new(Arc::clone(&bus), config.bus.cluster.clone());
    let workers = dunlin_config::workers(config.server.resources.workers);
    let host = Host::open(&config.server, tokens, relay, &[("node", workers)]).await?;
    tokio::spawn(source.report_changes());
    let admin_address = host.admin_address;
    let membership = Membership::open(
        membership_config(&config),
        cluster_metrics(&host)?,
        membership_shutdown,
    );
    let membership = Arc::new(membership.map_err(failed)?);
    crate::output::greet(&format!(
        "Dunlin {}: node {} of cluster {}.\n\n  quic      {}\n  admin     http://{admin_address}\n",
        env!("CARGO_PKG_VERSION"),
        config.name,
        config.bus.cluster,
        membership.address,
    ));
    let member = Member {
        membership: Arc::clone(&membership),
        node: Arc::default(),
        stopping: watch::Sender::new(None),
    };
    let tenants = node::Tenants::of(&membership);
    // Status and the dashboard have to work before the node is registered.
    host.relay.join(OwnCluster {
        uuid: membership.cluster(),
        format: tenants.format(),
        has_strangers: false,
    });
    let prepared = PreparedNode::new(
        &host,
        tenants.clone(),
        config.namespaces(),
        workers,
        &config.memory,
    )?;
    let status = Status {
        mode: "node".into(),
        name: config.name.to_string(),
        cluster_name: Some(config.bus.cluster.to_string()),
        bus: Some(config.bus.servers.to_string()),
        quic: Some(membership.address.to_string()),
        machine: Some(config.cluster.machine.clone()),
        revision: Some(config.cluster.revision.clone()),
        ..Status::default()
    };
    let ready = readiness(&member, bus, shutdown.clone());
    let events = journal::load(&config.data);
    let absence = journal::Absence::after(&events);
    let mut admin = Admin {
        nodes: Some(Arc::new(member.clone())),
        journal: watch::Sender::new(events),
        tenants: Some(tenants),
        ..host.admin(Role::Node, status, ready, Arc::new(member.clone()))
    };
    admin.offer_content_token(&config.data);
    admin.admin_requests.set_configuration(&config);
    let parts = Parts {
        node: Some(prepared.part(config.name.clone())),
        gateway: None,
    };
    let stored = tokio::spawn(journal::store(
        admin.journal.subscribe(),
        config.data.clone(),
        shutdown.clone(),
    ));
    let serving = host.serve(admin.clone(), parts, shutdown.clone());
    let lived = tokio::select! {
        _ = signals.next() => Ok(None),
        registered = membership.registered() => registered.map(Some),
    };
    let (ended, mut first_ended) = mpsc::channel::<()>(1);
    let mut running = None;
    let lived = match lived {
        Ok(None) => Ok(true),
        Err(error) => Err(failed(error)),
        Ok(Some(me)) => {
            tokio::spawn(journal::record(
                admin,
                Arc::clone(&membership),
                me.clone(),
                absence,
            ));
            let kept = membership.take_saved().map_err(failed)?;
            match prepared.start(me.clone(), kept, shutdown).await {
                Err(failure) => Err(failure),
                Ok(node) => {
                    member.serve(node.inspector.clone());
                    let workers = node.workers.clone();
                    running = Some(tokio::spawn(report_end(node.join(), ended)));
                    let lived = tokio::select! {
                        by_signal = signals.or_first_end(&mut first_ended) => Ok(by_signal),
                        error = membership.failed() => Err(failed(error)),
                    };
                    if matches!(lived, Ok(true)) {
                        tokio::select! {
                            () = member.drain(&me, config.stopping.drain_timeout(), &mut signals) => {}
                            // A node that has failed cannot hand over its shards.
                            _ = first_ended.recv() => {}
                        }
                        tokio::select! {
                            () = async { member.save_shards(workers.rest().await).await } => {}
                            _ = signals.next() => tracing::error!(
                                "second signal: ending without saving the shards that no other \
                                 node has"
                            ),
                        }
                    }
                    lived
                }
            }
        }
    };
    tracing::info!("shutting down");
    let _ = stop.send(true);
    let by_signal = lived.as_ref().is_ok_and(|by_signal| *by_signal);
    let rest = async {
        let ended = match running {
            Some(node) => node.await,
            None => Ok(Ok(())),
        };
        // Last, because it announces the end of this node to the others.
        let _ = stop_membership.send(true);
        let _ = tokio::join!(serving, stored);
        membership.ended().await;
        lived?;
        let ended = ended.map_err(|error| Exit::Software.with(error))?;
        ended.map_err(|error| match error {
            node::Error::Panicked(_) => Exit::Software.with(error),
            node::Error::Disk(_) => Exit::Io.with(error),
            _ => Exit::Unavailable.with(error),
        })
    };
    signals.end(by_signal, rest).await
}

fn membership_config(config: &Node) -> membership::Config {
    membership::Config {
        cluster: config.bus.cluster.clone(),
        name: config.name.clone(),
        data: config.data.clone(),
        quic: config.cluster.quic,
        advertise: config
            .cluster
            .quic_advertise
            .as_ref()
            .map(ToString::to_string),
        join: config
            .cluster
            .join
            .iter()
            .map(ToString::to_string)
            .collect(),
        bootstrap_expect: config.cluster.bootstrap_expect.map(u16::from),
        zone: config.cluster.effective_zone().to_owned(),
        machine: config.cluster.machine.clone(),
        witness: config.cluster.witness,
        certs: config.certs.clone(),
        namespaces: config.namespaces(),
        disk_wait: Duration::from_secs(config.cluster.disk_wait_s.into()),
        first_format: dunlin_config::environment::first_format(),
        shards: dunlin_config::environment::shards(),
        version: env!("CARGO_PKG_VERSION"),
    }
}

/// Answers questions about the state of the cluster: from this node, or from the owner
/// of a shard.
#[derive(Clone)]
struct Member {
    membership: Arc<Membership>,
    /// Set when the node starts to serve.
    node: Arc<OnceLock<node::Inspector>>,
    /// Set when the node starts to stop.
    stopping: watch::Sender<Option<Stage>>,
}

impl Member {
    /// Starts to answer questions, also from other nodes.
    fn serve(&self, inspector: node::Inspector) {
        let _ = self.node.set(inspector.clone());
        self.membership.answer_with(move |question| {
            let inspector = inspector.clone();
            Box::pin(async move { inspector.ask(question).await })
        });
    }

    /// Saves the shards that no other node has. The node loads them at its next start.
    async fn save_shards(&self, shards: Vec<ShardCheckpoint>) {
        if let Err(why) = self.membership.save_shards(shards).await {
            tracing::error!(%why, "could not save the shards that no other node has: their channels lose their history, and subscribers receive a gap");
        }
    }

    /// Hands the shards to other nodes before this node stops, and stays while its vote is
    /// needed, until the timeout or a second signal.
    async fn drain(&self, me: &NodeRef, time_limit: Duration, signals: &mut Signals) {
        self.stopping.send_replace(Some(Stage::HandingOver));
        if time_limit.is_zero() {
            return;
        }
        let report = |stage| {
            self.stopping.send_replace(Some(stage));
            match stage {
                Stage::HandingOver => tracing::info!("this node has shards to hand over again"),
                Stage::VoteNeeded => tracing::warn!(
                    "the vote of this node is needed: without it the other nodes have no majority, so it stays until another voter is back, until the drain limit, or until a second signal"
                ),
                Stage::Done => {
                    tracing::info!("all shards that other nodes can take are handed over")
                }
                Stage::NoMajority => {
                    tracing::warn!("there is no leader, so no shards can be moved away")
                }
            }
        };
        let seconds = time_limit.as_secs();
        tokio::select! {
            drained = tokio::time::timeout(time_limit, self.membership.drain(me, report)) => {
                match (drained, *self.stopping.borrow()) {
                    (Ok(()), _) => {}
                    (Err(_), Some(Stage::VoteNeeded)) => tracing::warn!(
                        seconds,
                        "stopping at the drain limit although the vote of this node is needed; \
                         nothing is served until a majority of the voters runs again"
                    ),
                    (Err(_), _) => tracing::warn!(
                        seconds,
                        "not all shards were handed over in time; {REMAINING_SHARDS}"
                    ),
                }
            }
            _ = signals.next() => tracing::warn!("second signal: stopping now; {REMAINING_SHARDS}"),
            // The shards cannot be handed over any more.
            _ = self.membership.failed() => {}
        }
    }
}

impl Nodes for Member {
    fn drain(&self, name: NodeId) -> BoxFuture<'_, Result<NodeRef, MemberError>> {
        Box::pin(async move { self.membership.drain_member(&name).await })
    }

    fn remove(&self, name: NodeId) -> BoxFuture<'_, Result<NodeRef, MemberError>> {
        Box::pin(async move { self.membership.remove_member(&name).await })
    }

    fn protection(&self) -> Result<(), String> {
        let protection = self.membership.protection();
        protection.map_err(|why| why.to_string())
    }

    fn connections(&self) -> Result<Figures, Missing> {
        let node = self.node.get().ok_or(Missing::Bus)?;
        node.connections()
    }

    fn shards(&self) -> Vec<PlacedShard> {
        self.membership.placed_shards()
    }

    fn would_place(
        &self,
        shard: ShardId,
        request: &PlacementRequest,
    ) -> Result<Vec<(ShardId, NodeId)>, PlacementRefusal> {
        self.membership.would_place(shard, request)
    }

    fn place(&self, shard: ShardId, request: PlacementRequest) -> BoxFuture<'_, PlacementResult> {
        Box::pin(async move { self.membership.place(shard, request).await })
    }
}

impl Inspect for Member {
    fn ask(&self, question: Question) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            let Some(node) = self.node.get() else {
                let why = self.membership.readiness().err();
                return Answer::Unavailable(why.unwrap_or_else(|| "the node is starting".into()));
            };
            match node.ask(question.clone()).await {
                Answer::NotOwner { owner } => self.membership.ask(&owner.id, question).await,
                answer => answer,
            }
        })
    }
}

/// Why the disk of this node cannot be used.
fn disk_failure() -> Option<String> {
    let kinds = [
        of_nodes::LOG_UNWRITABLE,
        of_nodes::LOG_HANGS,
        of_nodes::DISK_HANGS,
    ];
    let mut current = conditions::current().into_iter();
    let failure = current.find(|condition| kinds.iter().any(|kind| kind.name == condition.name))?;
    Some(failure.summary.to_lowercase())
}

/// A node is ready while it is connected to the bus, can use its disk, knows a leader and serves
/// shards.
fn readiness(member: &Member, bus: BusHandle, shutdown: watch::Receiver<bool>) -> Readiness {
    let member = member.clone();
    Arc::new(move || {
        if *shutdown.borrow() {
            return Err("shutting down".into());
        }
        if !bus.stats().connected {
            return Err("not connected to the bus".into());
        }
        if bus.stats().hindered {
            return Err(
                "the bus refuses permissions that this process needs (the log names them)".into(),
            );
        }
        if let Some(why) = disk_failure() {
            return Err(why);
        }
        member.membership.readiness()?;
        match *member.stopping.borrow() {
            None => {}
            Some(Stage::VoteNeeded) => {
                return Err("the node is stopping, but stays because its vote is needed".into());
            }
            Some(_) => {
                return Err("the node is stopping and hands its shards to other nodes".into());
            }
        }
        match member.node.get() {
            Some(_) => Ok(()),
            None => Err("the node has registered and is starting".into()),
        }
    })
}
