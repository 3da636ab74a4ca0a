//! Shell: passes messages from the bus to the workers, and answers requests that concern
//! the whole node.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::codec;
use proto::deliveries::GatewayDeliveries;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, NodeId, NodeRef};
use proto::inspection::{Answer, Question};
use proto::message::{GatewayBeat, Message, NodeBeat, Reply, Request, Requests};
use proto::namespace::Namespaces;
use proto::shard::{ShardId, ShardMap};
use proto::split::Split;
use proto::time::Timestamp;
use proto_bus::conditions::{self, of_nodes};
use proto_bus::{BusHandle, Subscription, Switcher, ticks};
use tokio::sync::{mpsc, watch};

use crate::core::busiest;
use crate::core::cluster::gateways::LiveGateways;
use crate::core::cluster::gateways::connections::{Connections, Missing};
use crate::core::cluster::gateways::{self, Gateways, Silence};
use crate::core::cluster::gone::Gone;
use crate::core::cluster::inspection;
use crate::core::cluster::neighbours::{self, Neighbours};
use crate::core::serving::outbound;
use crate::core::serving::routing::{Route, route};
use crate::core::serving::shards::{GatewaysWithoutMembers, Input};
use crate::core::shard::effect::ToEgress;
use crate::metrics::Metrics;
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
    namespaces: Arc<Namespaces>,
    view: View,
    gateways: Gateways,
    /// The live gateways, as the workers know them.
    live_gateways: Arc<LiveGateways>,
    /// The clients of the whole cluster, for the admin address.
    pub(crate) connections: watch::Sender<Result<Connections, Missing>>,
    neighbours: Neighbours,
    /// `None`: the node has no cluster, so no other node can be missing.
    switcher: Option<Switcher>,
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
            neighbours: Neighbours::new(config.node.clone(), namespaces.digest()),
            gateways: Gateways::default(),
            switcher: None,
            mapped_at: None,
            live_gateways: Arc::default(),
            connections: watch::Sender::new(Err(Missing::Bus)),
            config,
            namespaces,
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
        let switcher = Switcher::new(split, bus, self.config.cluster.clone());
        let switcher = self.view.agreement.is_some().then_some(switcher);
        Self { switcher, ..self }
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
        self.gateways.lose(&gone);
        let mut stopped = pin!(async { drop(shutdown.wait_for(|stop| *stop).await) });
        loop {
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
        match codec::decode(&payload) {
            Ok(Message::Requests(requests)) => {
                if proto::probe::are_probes(&requests.requests) {
                    self.metrics.bus.beats_heard.inc();
                } else {
                    self.metrics.bus.requests.inc();
                    ticks::mark_busy();
                }
                self.requests(requests).await
            }
            Ok(Message::GatewayBeat(beat)) => {
                self.metrics.bus.beats_heard.inc();
                self.gateway_beat(beat).await
            }
            Ok(Message::GatewayCounts(counts)) => {
                self.metrics.bus.beats_heard.inc();
                self.deliveries(counts.into()).await
            }
            Ok(Message::GatewayDeliveries(report)) => {
                self.metrics.bus.beats_heard.inc();
                self.deliveries(report).await
            }
            Ok(Message::NodeBeat(beat)) => {
                self.metrics.bus.beats_heard.inc();
                self.node_beat(&beat)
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

    async fn requests(&mut self, requests: Requests) -> Result<(), End> {
        let Requests {
            from,
            map_version,
            requests,
        } = requests;
        let now = Timestamp::now();
        let heard = self.gateways.asked(now, &from, map_version);
        if !self.admit(now, &from, heard).await? {
            return Ok(());
        }
        let map = self.map();
        let mut mail: Vec<Vec<Input>> = self.workers.iter().map(|_| Vec::new()).collect();
        let mut answers = Vec::new();
        for request in requests {
            match route(&map.sharding, &request) {
                Route::Shard(shard) => mail[self.worker(shard)].push(Input::Request {
                    from: from.clone(),
                    shard,
                    request,
                }),
                Route::Node => {
                    if let Request::NoMembersExcept(greet) = &request {
                        let (without_members, answer) =
                            GatewaysWithoutMembers::from_message(&from, map_version, greet);
                        for mail in &mut mail {
                            mail.push(Input::WithoutMembers(Arc::clone(&without_members)));
                        }
                        answers.push(answer);
                    }
                    answers.extend(self.answer(now, &map, &from, request));
                }
            }
        }
        self.send_to_worker(mail).await?;
        self.send(answers).await
    }

    async fn gateway_beat(&mut self, beat: GatewayBeat) -> Result<(), End> {
        let map = self.map();
        if map.rows.is_empty() {
            // Without a map, this node cannot recognise gateways of other clusters.
            return Ok(());
        }
        let now = Timestamp::now();
        let heard = self.gateways.beat(now, map.cluster, &beat);
        if let gateways::SenderState::Stranger { log } = heard {
            self.metrics.stranger_gateways.inc();
            if log {
                self.report_stranger(&format!("gateway {}", beat.from.id), beat.cluster);
            }
        }
        if !self.admit(now, &beat.from, heard).await? {
            return Ok(());
        }
        let mut mail: Vec<Vec<Input>> = self.workers.iter().map(|_| Vec::new()).collect();
        for interest in beat.interest {
            let from = beat.from.clone();
            mail[self.worker(interest.shard)].push(Input::Beat { from, interest });
        }
        self.send_to_worker(mail).await
    }

    async fn deliveries(&self, report: GatewayDeliveries) -> Result<(), End> {
        // A gateway is known by its beats, and they also reveal gateways of other clusters.
        let is_ours = report.cluster == self.map().cluster;
        if !is_ours || !self.gateways.knows(&report.from) {
            return Ok(());
        }
        let mut mail = vec![(Vec::new(), Vec::new()); self.workers.len()];
        for counts in report.counts {
            mail[self.worker(counts.shard)].0.push(counts);
        }
        for details in report.details {
            mail[self.worker(details.shard)].1.push(details);
        }
        for (worker, (counts, details)) in self.workers.iter().zip(mail) {
            if !counts.is_empty() {
                let mail = worker::Mail::Counts(report.from.clone(), counts, details);
                worker.send(mail).await.map_err(|_| End::Stopped)?;
            }
        }
        Ok(())
    }

    /// Acts on what the registry knows about a gateway. Returns whether to process its
    /// message.
    async fn admit(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        heard: gateways::SenderState,
    ) -> Result<bool, End> {
        match heard {
            gateways::SenderState::Known => Ok(true),
            gateways::SenderState::New => {
                self.send_to_workers(|| Input::Met(from.clone())).await?;
                self.forget(now).await?;
                Ok(true)
            }
            gateways::SenderState::Gone { newer } => {
                let reply = Reply::Gone { newer };
                let to = from.clone();
                self.send(vec![ToEgress::Reply { to, reply }]).await?;
                Ok(false)
            }
            gateways::SenderState::DeclaredGone { through } => {
                let reply = Reply::DeclaredGone { through };
                let to = from.clone();
                self.send(vec![ToEgress::Reply { to, reply }]).await?;
                Ok(false)
            }
            gateways::SenderState::Stranger { .. } => Ok(false),
        }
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
            self.gateways.set_side(now, switcher.split());
        }
        let silence = self.gateways.report(now);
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
        for gateway in self.gateways.lose(gone) {
            self.metrics.gateways_gone.inc();
            tracing::info!(gateway = %gateway.id, incarnation = gateway.incarnation.0, "gateway declared dead by the cluster; dropping its subscriptions");
        }
    }

    fn node_beat(&mut self, beat: &NodeBeat) -> Result<(), End> {
        let map = self.map();
        if map.rows.is_empty() {
            return Ok(());
        }
        let now = Timestamp::now();
        let node = &beat.from.id;
        if let Some(switcher) = &mut self.switcher {
            switcher.beat(now, Some(map.cluster), beat);
        }
        match self.neighbours.beat(now, map.cluster, beat) {
            neighbours::BeatOutcome::Fine => {}
            neighbours::BeatOutcome::Echo => self.gateways.echo(now),
            neighbours::BeatOutcome::NamespacesDiffer => {
                tracing::warn!(%node, "this node and the named one have DIFFERENT NAMESPACES, so the history of a channel depends on its owner; give all nodes the same configuration");
            }
            neighbours::BeatOutcome::Stranger { log } => {
                self.metrics.stranger_nodes.inc();
                if log {
                    self.report_stranger(&format!("node {node}"), beat.cluster);
                }
            }
            neighbours::BeatOutcome::Superseded { newer } => {
                let node = self.config.node.id.clone();
                return Err(End::Failed(Error::Superseded { node, newer }));
            }
        }
        Ok(())
    }

    async fn tick(&mut self) -> Result<(), End> {
        let now = Timestamp::now();
        let metrics = &self.metrics;
        metrics.gateways.set(self.gateways.present(now) as i64);
        let differing = self.neighbours.differing(now);
        metrics.namespaces_differ.set(differing as i64);
        let cause = (differing > 0).then(|| {
            format!("{differing} of the other nodes differ from this one, and its log names them")
        });
        conditions::set(of_nodes::NAMESPACES_DIFFER, "", cause);
        let (format, latest) = (self.view.snapshot.borrow().agreed.format, Format::LATEST);
        let cause = (format < latest)
            .then(|| format!("the format is still {format}, and this version has {latest}"));
        conditions::set(of_nodes::UPGRADE_PENDING, "", cause);
        self.forget(now).await?;
        let _ = self
            .connections
            .send_replace(self.gateways.connections(now));
        let live = self.gateways.around(now);
        if live != *self.live_gateways {
            self.live_gateways = Arc::new(live);
            let live = Arc::clone(&self.live_gateways);
            self.send_to_workers(|| Input::LiveGateways(Arc::clone(&live)))
                .await?;
        }
        Ok(())
    }

    async fn forget(&mut self, now: Timestamp) -> Result<(), End> {
        while let Some(gateway) = self.gateways.forget(now) {
            tracing::info!(gateway = %gateway.id, "gateway silent for too long; dropping its subscriptions");
            self.send_to_workers(|| Input::Forget(gateway.clone()))
                .await?;
        }
        Ok(())
    }

    /// Answers a request that does not concern one shard.
    fn answer(
        &self,
        now: Timestamp,
        map: &ShardMap,
        from: &GatewayRef,
        request: Request,
    ) -> Option<ToEgress> {
        let to = from.clone();
        let reply = match request {
            Request::Map { since } => {
                let update = outbound::update(map, since)?;
                let namespaces = (*self.namespaces).clone();
                Reply::Map { update, namespaces }
            }
            Request::Inspect { id, question } => {
                let answer = self.inspect(now, map, &question);
                Reply::Inspected { id, answer }
            }
            Request::Repair(repair) => return Some(ToEgress::Repair { to, repair }),
            Request::ReadShared(request) => return Some(ToEgress::ReadShared { to, request }),
            _ => return None,
        };
        Some(ToEgress::Reply { to, reply })
    }

    fn inspect(&self, now: Timestamp, map: &ShardMap, question: &Question) -> Answer {
        match question {
            Question::Nodes => inspection::nodes(&self.view.snapshot.borrow().members),
            Question::Gateways => Answer::Gateways(self.gateways.describe(now)),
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
        match question {
            Question::Channel { key } if map.sharding.count > 0 => {
                let worker = &self.workers[self.worker(map.sharding.shard_of(&key))];
                let mail = worker::Mail::Describe(key, answer);
                worker.send(mail).await.map_err(|_| End::Stopped)
            }
            Question::Latest { key } if map.sharding.count > 0 => {
                let worker = &self.workers[self.worker(map.sharding.shard_of(&key))];
                let mail = worker::Mail::Latest(key, answer);
                worker.send(mail).await.map_err(|_| End::Stopped)
            }
            Question::Shard { shard } if shard.0 < map.sharding.count => {
                let worker = &self.workers[self.worker(shard)];
                let mail = worker::Mail::DescribeShard(shard, answer);
                worker.send(mail).await.map_err(|_| End::Stopped)
            }
            question => {
                // The receiver may have given up.
                let _ = answer.send(self.inspect(Timestamp::now(), &map, &question));
                Ok(())
            }
        }
    }

    fn map(&self) -> Arc<ShardMap> {
        Arc::clone(self.view.snapshot.borrow().map())
    }

    fn worker(&self, shard: ShardId) -> usize {
        usize::from(shard.0) % self.workers.len()
    }

    /// Keeps the order per worker, and so per shard.
    async fn send_to_worker(&self, mail: Vec<Vec<Input>>) -> Result<(), End> {
        for (worker, inputs) in self.workers.iter().zip(mail) {
            if !inputs.is_empty() {
                let mail = worker::Mail::Inputs(inputs);
                worker.send(mail).await.map_err(|_| End::Stopped)?;
            }
        }
        Ok(())
    }

    async fn send_to_workers(&self, input: impl Fn() -> Input) -> Result<(), End> {
        self.send_to_worker(self.workers.iter().map(|_| vec![input()]).collect())
            .await
    }

    async fn send(&self, effects: Vec<ToEgress>) -> Result<(), End> {
        if effects.is_empty() {
            return Ok(());
        }
        self.egress.send(effects).await.map_err(|_| End::Stopped)
    }
}
