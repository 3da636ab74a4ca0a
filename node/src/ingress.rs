//! Shell: passes messages from the bus to the workers, and answers requests that concern
//! the whole node.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::codec;
use proto::format::Format;
use proto::id::{ClusterUuid, NodeId, NodeRef};
use proto::inspection::{Answer, Question};
use proto::message::{Message, Reply};
use proto::namespace::Namespaces;
use proto::senders::{OwnCluster, Senders};
use proto::shard::ShardMap;
use proto::split::Split;
use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};
use runtime::{BusHandle, Subscription, Switcher, ticks};
use tokio::sync::{mpsc, watch};

use crate::core::busiest;
use crate::core::cluster::gateways::Silence;
use crate::core::cluster::gateways::connections::{Figures, Missing};
use crate::core::cluster::gone::Gone;
use crate::core::cluster::inspection;
use crate::core::serving::ingress::{self, Effect, Input};
use crate::core::shard::effect::ToEgress;
use crate::metrics::Metrics;
use crate::turn::Turn;
use crate::{Config, Error, View, inspect, worker};

/// How often gateways and neighbours are checked for silence.
const TICK: Duration = Duration::from_millis(500);
/// How often silent gateways are reported to the leader.
const REPORT: Duration = Duration::from_millis(250);
/// Time after the first map in which the first echo may still be on its way.
const FIRST_ECHO: Duration = Duration::from_secs(3);
/// For how long a process of another cluster is reported. The report is repeated every 10 s.
const STRANGER_LASTS: Duration = Duration::from_secs(25);

/// The receivers of the ingress.
pub(crate) struct Inboxes {
    pub(crate) requests: Subscription,
    pub(crate) gateway_beats: Subscription,
    pub(crate) node_beats: Subscription,
    pub(crate) questions: mpsc::Receiver<inspect::Mail>,
}

/// The task that receives the messages of the bus, and routes them to the workers.
pub(crate) struct Ingress {
    config: Arc<Config>,
    view: View,
    core: ingress::Ingress,
    senders: Senders,
    /// For the tasks that exchange messages for operators.
    pub(crate) own_cluster: watch::Sender<OwnCluster>,
    /// Empty between inputs, and reused.
    effects: Vec<Effect>,
    /// The clients of the whole cluster, for the admin address.
    pub(crate) connections: watch::Sender<Result<Figures, Missing>>,
    /// `None`: the node has no cluster, so no other node can be missing.
    switcher: Option<Switcher>,
    bus: Option<BusHandle>,
    /// Since when this node has a map, without which it recognises no beats.
    mapped_at: Option<Timestamp>,
    workers: Vec<mpsc::Sender<worker::Mail>>,
    /// The busiest channels of each worker.
    busiest: Vec<watch::Receiver<Arc<busiest::Period>>>,
    egress: mpsc::Sender<Vec<ToEgress>>,
    /// `None`: the node has no cluster that could declare gateways dead.
    silences: Option<watch::Sender<Option<Silence>>>,
    metrics: Arc<Metrics>,
}

enum Wakeup {
    Tick,
    Report,
    Snapshot,
    /// `None`: the bus is closed.
    Payload(Option<Bytes>),
    Question(inspect::Mail),
}

/// Why the ingress ends.
enum End {
    /// The node stops, and a receiver has ended before.
    Stopped,
    Failed(Error),
}

impl Ingress {
    pub(crate) fn new(
        config: Arc<Config>,
        namespaces: Arc<Namespaces>,
        view: View,
        workers: Vec<mpsc::Sender<worker::Mail>>,
        egress: mpsc::Sender<Vec<ToEgress>>,
        silences: Option<watch::Sender<Option<Silence>>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            core: ingress::Ingress::new(config.node.clone(), namespaces, workers.len()),
            senders: Senders::default(),
            own_cluster: watch::Sender::default(),
            effects: Vec::new(),
            switcher: None,
            bus: None,
            mapped_at: None,
            connections: watch::Sender::new(Err(Missing::Bus)),
            config,
            view,
            workers,
            busiest: Vec::new(),
            egress,
            silences,
            metrics,
        }
    }

    pub(crate) fn with_busiest(self, busiest: Vec<watch::Receiver<Arc<busiest::Period>>>) -> Self {
        Self { busiest, ..self }
    }

    /// Lets the node switch to another server of this bus when it is split.
    pub(crate) fn with_bus(self, bus: BusHandle) -> Self {
        let split = Split::of_node(self.config.node.id.clone());
        let switcher = Switcher::new(split, bus.clone(), self.config.cluster.clone());
        let switcher = self.view.agreement.is_some().then_some(switcher);
        Self {
            switcher,
            bus: Some(bus),
            ..self
        }
    }

    /// Runs until shutdown. If a worker is full, this waits. The queue of the bus then fills
    /// up and drops messages, and gateways repeat requests without an answer.
    pub(crate) async fn run(
        mut self,
        mut inboxes: Inboxes,
        mut shutdown: watch::Receiver<bool>,
    ) -> Result<(), Error> {
        let mut tick = ticks::every(TICK);
        let mut report = ticks::every(REPORT);
        let mut snapshot = self.view.snapshot.clone();
        // Gateways that were dead before this node started are neither counted nor logged.
        let gone = Arc::clone(&snapshot.borrow_and_update().agreed.gone);
        self.core.gateways.lose(&gone);
        self.show_cluster(Timestamp::now());
        let mut stopped = pin!(async { drop(shutdown.wait_for(|stop| *stop).await) });
        let mut turn = Turn::default();
        loop {
            turn.end_round(inboxes.requests.has_more()).await;
            let next = tokio::select! {
                () = &mut stopped => return Ok(()),
                _ = tick.tick() => Wakeup::Tick,
                _ = report.tick() => Wakeup::Report,
                () = View::changed(&mut snapshot) => Wakeup::Snapshot,
                payload = inboxes.requests.next() => Wakeup::Payload(payload),
                payload = inboxes.gateway_beats.next() => Wakeup::Payload(payload),
                payload = inboxes.node_beats.next() => Wakeup::Payload(payload),
                Some(mail) = inboxes.questions.recv() => Wakeup::Question(mail),
            };
            let done = match next {
                Wakeup::Tick => self.tick().await,
                Wakeup::Report => {
                    self.report();
                    Ok(())
                }
                Wakeup::Snapshot => {
                    let gone = Arc::clone(&snapshot.borrow_and_update().agreed.gone);
                    self.remove_dead_gateways(&gone);
                    Ok(())
                }
                Wakeup::Payload(payload) => self.receive(payload).await,
                Wakeup::Question(mail) => self.question(mail).await,
            };
            match done {
                Ok(()) => {}
                Err(End::Stopped) => return Ok(()),
                Err(End::Failed(error)) => return Err(error),
            }
        }
    }

    async fn receive(&mut self, payload: Option<Bytes>) -> Result<(), End> {
        let payload = payload.ok_or(End::Stopped)?;
        let decoded = codec::decode_named(&payload);
        if let Ok((named, message)) = &decoded
            && !self.admit(*named, message)
        {
            return Ok(());
        }
        match decoded.map(|(_, message)| message) {
            Ok(Message::Requests(requests)) => {
                if proto::probe::are_probes(&requests.requests) {
                    self.metrics.bus.beats_heard.inc();
                } else {
                    self.metrics.bus.requests.inc();
                    ticks::mark_traffic();
                }
                self.handle(Input::Requests(requests)).await
            }
            Ok(Message::GatewayBeat(beat)) => {
                self.metrics.bus.beats_heard.inc();
                self.handle(Input::GatewayBeat(beat)).await
            }
            Ok(Message::GatewayCounts(counts)) => {
                self.metrics.bus.beats_heard.inc();
                self.handle(Input::Deliveries(counts.into())).await
            }
            Ok(Message::GatewayDeliveries(report)) => {
                self.metrics.bus.beats_heard.inc();
                self.handle(Input::Deliveries(report)).await
            }
            Ok(Message::NodeBeat(beat)) => {
                self.metrics.bus.beats_heard.inc();
                let map = self.map();
                if let Some(switcher) = self.switcher.as_mut().filter(|_| !map.rows.is_empty()) {
                    switcher.beat(Timestamp::now(), Some(map.cluster), &beat);
                }
                self.handle(Input::NodeBeat(beat)).await
            }
            Ok(
                Message::Replies(_)
                | Message::Batch(_)
                | Message::Repair(_)
                | Message::Shared(_)
                | Message::SharedRepair(_)
                | Message::Map(_),
            ) => {
                self.metrics.malformed.inc();
                Ok(())
            }
            Err(error) => {
                self.metrics.malformed.inc();
                tracing::warn!(node = %self.config.node.id, %error, "dropped a message from the bus");
                Ok(())
            }
        }
    }

    /// Whether a message is of this cluster. The beats of other clusters are reported.
    fn admit(&mut self, named: Option<ClusterUuid>, message: &Message) -> bool {
        let (now, ours) = (Timestamp::now(), self.cluster());
        let is_admitted = self.senders.admit(now, ours, named, message);
        if matches!(message, Message::NodeBeat(_) | Message::GatewayBeat(_)) {
            self.show_cluster(now);
        }
        is_admitted
    }

    /// `None` without a map.
    fn cluster(&self) -> Option<ClusterUuid> {
        let snapshot = self.view.snapshot.borrow();
        let map = snapshot.map();
        (!map.rows.is_empty()).then_some(map.cluster)
    }

    fn show_cluster(&self, now: Timestamp) {
        if let Some(uuid) = self.cluster() {
            let format = self.view.snapshot.borrow().agreed.format;
            let own = self.senders.own_cluster(now, uuid, format);
            self.own_cluster
                .send_if_modified(|shown| std::mem::replace(shown, own) != own);
        }
    }

    async fn handle(&mut self, input: Input) -> Result<(), End> {
        let (now, map, mut effects) = (
            Timestamp::now(),
            self.map(),
            std::mem::take(&mut self.effects),
        );
        self.core.handle(now, &map, input, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Worker(worker, inputs) => {
                    self.send_to_worker(worker, worker::Mail::Inputs(inputs))
                        .await?
                }
                Effect::Counts(worker, from, counts, details) => {
                    self.send_to_worker(worker, worker::Mail::Counts(from, counts, details))
                        .await?;
                }
                Effect::Egress(answers) => self.send(answers).await?,
                Effect::Inspect(to, id, question) => {
                    let reply = Reply::Inspected {
                        id,
                        answer: self.inspect(now, &map, &question),
                    };
                    self.send(vec![ToEgress::Reply { to, reply }]).await?;
                }
                Effect::Forgotten(gateway) => {
                    tracing::info!(gateway = %gateway.id, "gateway silent for too long; dropping its subscriptions");
                }
                Effect::Stranger { is_node, report } => {
                    let (role, counter) = match is_node {
                        true => ("node", &self.metrics.stranger_nodes),
                        false => ("gateway", &self.metrics.stranger_gateways),
                    };
                    counter.inc();
                    if let Some((name, cluster)) = report {
                        self.report_stranger(&format!("{role} {name}"), cluster);
                    }
                }
                Effect::NamespacesDiffer(node) => {
                    tracing::warn!(%node, "this node and the named one have DIFFERENT NAMESPACES, so the history of a channel depends on its owner; give all nodes the same configuration");
                }
                Effect::Superseded(newer) => {
                    let node = self.config.node.id.clone();
                    return Err(End::Failed(Error::Superseded { node, newer }));
                }
            }
        }
        self.effects = effects;
        Ok(())
    }

    fn report_stranger(&self, process: &str, theirs: ClusterUuid) {
        let (name, ours) = (&self.config.cluster, self.map().cluster);
        let cause = format!(
            "{process} of cluster {theirs} uses the name {name} of this cluster, {ours}, and is ignored"
        );
        conditions::raise_for(STRANGER_LASTS, of_nodes::STRANGERS, "", cause);
    }

    /// Checks for a split of the bus, and reports silent gateways to the leader.
    fn report(&mut self) {
        let (now, ours) = (Timestamp::now(), self.map().cluster);
        if let (Some(switcher), Some(agreement)) = (&mut self.switcher, &self.view.agreement) {
            switcher.tick(now, Some(ours), || {
                agreement.expected_on_bus(&self.config.node)
            });
            self.core.gateways.set_side(now, switcher.split());
        }
        let silence = self.core.gateways.report(now);
        if let Some(agreement) = &self.view.agreement
            && !self.map().rows.is_empty()
        {
            let is_starting = now.since(*self.mapped_at.get_or_insert(now)) < FIRST_ECHO;
            agreement.set_has_bus(
                is_starting || silence.as_ref().is_none_or(|silence| silence.hears_echo),
            );
        }
        if let Some(silences) = self.silences.as_ref().filter(|_| silence.is_some()) {
            silences.send_replace(silence);
        }
    }

    /// Removes gateways that the cluster has declared dead. Workers do this themselves.
    fn remove_dead_gateways(&mut self, gone: &Arc<Gone>) {
        for gateway in self.core.gateways.lose(gone) {
            self.metrics.gateways_gone.inc();
            tracing::info!(gateway = %gateway.id, incarnation = gateway.incarnation.0, "gateway declared dead by the cluster; dropping its subscriptions");
        }
    }

    async fn tick(&mut self) -> Result<(), End> {
        let now = Timestamp::now();
        self.show_cluster(now);
        let metrics = &self.metrics;
        metrics.gateways.set(self.core.gateways.present(now) as i64);
        let differing = self.core.neighbours.differing(now);
        metrics.namespaces_differ.set(differing as i64);
        let cause = (differing > 0).then(|| {
            format!("{differing} of the other nodes differ from this one, and its log names them")
        });
        conditions::set(of_nodes::NAMESPACES_DIFFER, "", cause);
        let (format, latest) = (self.view.snapshot.borrow().agreed.format, Format::LATEST);
        let cause = (format < latest)
            .then(|| format!("the format is still {format}, and this version has {latest}"));
        conditions::set(of_nodes::UPGRADE_PENDING, "", cause);
        if let Some(limit) = self.bus.as_ref().map(|bus| bus.payload_limit()) {
            self.handle(Input::PayloadLimit(limit)).await?;
        }
        self.handle(Input::Tick).await?;
        let _ = self
            .connections
            .send_replace(self.core.gateways.connections(now));
        Ok(())
    }

    fn inspect(&self, now: Timestamp, map: &ShardMap, question: &Question) -> Answer {
        match question {
            Question::Nodes => inspection::nodes(&self.view.snapshot.borrow().members),
            Question::Gateways => Answer::Gateways(self.core.gateways.describe(now)),
            Question::Shards => Answer::Shards(map.since(0)),
            Question::Standbys => match &self.view.agreement {
                None => Answer::Standbys(Vec::new()),
                Some(_) => {
                    let known = self.view.snapshot.borrow();
                    inspection::standbys(&known.cluster, &known.targets)
                }
            },
            Question::Events => inspection::events(&self.view.snapshot.borrow().events),
            Question::Jobs { .. } => Answer::Unavailable("ask the admin address of a node".into()),
            Question::Busiest { node } => self.list_busiest(map, node),
            Question::Shard { .. } if map.sharding.count > 0 => {
                Answer::Unavailable(format!("there are shards 0 to {}", map.sharding.count - 1))
            }
            // Without a map, the shard of a channel is unknown.
            Question::Channel { .. } | Question::Latest { .. } | Question::Shard { .. } => {
                Answer::Unavailable("this node has no shard map yet".into())
            }
        }
    }

    fn list_busiest(&self, map: &ShardMap, node: &NodeId) -> Answer {
        let me = &self.config.node;
        if *node == me.id {
            let periods: Vec<_> = self
                .busiest
                .iter()
                .map(|period| period.borrow().clone())
                .collect();
            let owns = |shard| map.owner(shard).is_some_and(|(owner, _)| owner == me);
            return busiest::answer(me.clone(), periods.iter().map(Arc::as_ref), owns);
        }
        let members = &self.view.snapshot.borrow().members;
        let member = members.iter().find(|member| member.name == *node);
        let incarnation = member.and_then(|member| member.incarnation);
        match incarnation {
            Some(incarnation) => Answer::NotOwner {
                owner: NodeRef {
                    id: node.clone(),
                    incarnation,
                },
            },
            None => Answer::Unavailable(format!("node {node} is not a member of the cluster")),
        }
    }

    async fn question(&mut self, (question, answer): inspect::Mail) -> Result<(), End> {
        let map = self.map();
        let (shard, mail) = match question {
            Question::Channel { key } if map.sharding.count > 0 => (
                map.sharding.shard_of(&key),
                worker::Mail::Describe(key, answer),
            ),
            Question::Latest { key } if map.sharding.count > 0 => (
                map.sharding.shard_of(&key),
                worker::Mail::Latest(key, answer),
            ),
            Question::Shard { shard } if shard.0 < map.sharding.count => {
                (shard, worker::Mail::DescribeShard(shard, answer))
            }
            question => {
                // The receiver may have given up.
                let _ = answer.send(self.inspect(Timestamp::now(), &map, &question));
                return Ok(());
            }
        };
        self.send_to_worker(self.core.worker_of(shard), mail).await
    }

    fn map(&self) -> Arc<ShardMap> {
        Arc::clone(self.view.snapshot.borrow().map())
    }

    async fn send_to_worker(&self, worker: usize, mail: worker::Mail) -> Result<(), End> {
        self.workers[worker]
            .send(mail)
            .await
            .map_err(|_| End::Stopped)
    }

    async fn send(&self, effects: Vec<ToEgress>) -> Result<(), End> {
        self.egress.send(effects).await.map_err(|_| End::Stopped)
    }
}
