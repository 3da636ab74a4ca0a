//! Messages from the bus to a node: which of them it accepts, and which worker receives them.

use std::sync::Arc;

use proto::deliveries::{DeliveryDetails, GatewayDeliveries};
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeId, NodeRef};
use proto::inspection::Question;
use proto::message::{
    CopyRevocations, GatewayBeat, KnownRevocations, NodeBeat, RenewLeases, Reply, Request,
    Requests, ShardCounts,
};
use proto::namespace::Namespaces;
use proto::payload::PayloadLimit;
use proto::shard::{Fence, ShardId, ShardMap};
use proto::time::Timestamp;

use super::outbound;
use super::routing::{Route, route};
use super::shards::{self, GatewaysWithoutMembers};
use crate::cluster::gateways::{Gateways, LiveGateways, SenderState};
use crate::cluster::neighbours::{BeatOutcome, Neighbours};
use crate::shard::effect::ToEgress;

/// An input of the ingress.
#[derive(Debug)]
pub enum Input {
    /// Requests of a gateway.
    Requests(Requests),
    /// The beat of a gateway.
    GatewayBeat(GatewayBeat),
    /// What a gateway has delivered.
    Deliveries(GatewayDeliveries),
    /// The beat of a node, which may be this one.
    NodeBeat(NodeBeat),
    /// The size of messages that the bus takes.
    PayloadLimit(PayloadLimit),
    /// Half a second has passed.
    Tick,
}

/// An effect of the ingress. Those for one worker have to keep their order.
#[derive(Debug)]
pub enum Effect {
    /// Inputs for the worker with this index.
    Worker(usize, Vec<shards::Input>),
    /// What a gateway reports about the shards of the worker with this index.
    Counts(usize, GatewayRef, Vec<ShardCounts>, Vec<DeliveryDetails>),
    /// Answers for gateways.
    Egress(Vec<ToEgress>),
    /// A gateway asks a question about the node or the cluster, with this id.
    Inspect(GatewayRef, u64, Question),
    /// A gateway has been silent for too long, and its subscriptions are dropped.
    Forgotten(GatewayRef),
    /// A process of another cluster uses the name of this one.
    Stranger {
        /// Whether it is a node. Otherwise it is a gateway.
        is_node: bool,
        /// Its name and cluster, if it is time to report them.
        report: Option<(String, ClusterUuid)>,
    },
    /// This node has begun to differ from another one in its namespaces.
    NamespacesDiffer(NodeId),
    /// A later incarnation of this node runs, so this one has to end.
    Superseded(Incarnation),
}

/// The processes that a node receives messages from.
#[derive(Debug)]
pub struct Ingress {
    namespaces: Arc<Namespaces>,
    workers: usize,
    limit: PayloadLimit,
    /// The gateways.
    pub gateways: Gateways,
    /// The other nodes.
    pub neighbours: Neighbours,
    /// The live gateways, as the workers know them.
    live_gateways: Arc<LiveGateways>,
    /// The inputs of each worker from the present message.
    mail: Vec<Vec<shards::Input>>,
}

impl Ingress {
    /// For a node with this number of workers.
    pub fn new(me: NodeRef, namespaces: Arc<Namespaces>, workers: usize) -> Self {
        Self {
            neighbours: Neighbours::new(me, namespaces.digests()),
            gateways: Gateways::default(),
            live_gateways: Arc::default(),
            mail: (0..workers).map(|_| Vec::new()).collect(),
            namespaces,
            workers,
            limit: PayloadLimit::default(),
        }
    }

    /// The index of the worker that has a shard.
    pub fn worker_of(&self, shard: ShardId) -> usize {
        usize::from(shard.0) % self.workers
    }

    /// Handles an input.
    pub fn handle(
        &mut self,
        now: Timestamp,
        map: &ShardMap,
        input: Input,
        effects: &mut Vec<Effect>,
    ) {
        match input {
            Input::Requests(requests) => self.requests(now, map, requests, effects),
            // Without a map, this node cannot recognise processes of other clusters.
            Input::GatewayBeat(_) | Input::NodeBeat(_) if map.rows.is_empty() => {}
            Input::GatewayBeat(beat) => self.gateway_beat(now, map, beat, effects),
            Input::NodeBeat(beat) => self.node_beat(now, map, &beat, effects),
            Input::Deliveries(report) => self.deliveries(map, report, effects),
            Input::PayloadLimit(limit) => {
                if std::mem::replace(&mut self.limit, limit) != limit {
                    self.send_to_all(|| shards::Input::PayloadLimit(limit), effects);
                }
            }
            Input::Tick => self.tick(now, effects),
        }
    }

    fn requests(
        &mut self,
        now: Timestamp,
        map: &ShardMap,
        requests: Requests,
        effects: &mut Vec<Effect>,
    ) {
        let Requests {
            from,
            map_version,
            requests,
        } = requests;
        let state = self.gateways.asked(now, &from, map_version);
        if !self.admit(now, &from, state, effects) {
            return;
        }
        let (mut mail, mut answers) = (std::mem::take(&mut self.mail), Vec::new());
        for request in requests {
            let from = from.clone();
            if let Route::Shard(shard) = route(&map.sharding, &request) {
                mail[self.worker_of(shard)].push(shards::Input::Request {
                    from,
                    shard,
                    request,
                });
                continue;
            }
            match request {
                Request::NoMembersExcept(except) => {
                    let (without, answer) =
                        GatewaysWithoutMembers::from_message(&from, map_version, &except);
                    for inputs in &mut mail {
                        inputs.push(shards::Input::WithoutMembers(Arc::clone(&without)));
                    }
                    answers.push(answer);
                }
                Request::Renew(RenewLeases { shards, asked_at }) => {
                    for shard in shards.iter().take_while(|it| it.0 < map.sharding.count) {
                        let request = Request::Revocations(CopyRevocations {
                            shard,
                            fence: Fence(0),
                            known: KnownRevocations::Confirmed,
                            applied: 0,
                            asked_at,
                        });
                        mail[self.worker_of(shard)].push(shards::Input::Request {
                            from: from.clone(),
                            shard,
                            request,
                        });
                    }
                }
                Request::Map { since } => {
                    answers.extend(outbound::update(map, since).map(|update| {
                        let namespaces = (*self.namespaces).clone();
                        ToEgress::Reply {
                            to: from,
                            reply: Reply::Map { update, namespaces },
                        }
                    }))
                }
                Request::Inspect { id, question } => {
                    effects.push(Effect::Inspect(from, id, question))
                }
                Request::Repair(repair) => answers.push(ToEgress::Repair { to: from, repair }),
                Request::ReadShared(request) => {
                    answers.push(ToEgress::ReadShared { to: from, request })
                }
                _ => {}
            }
        }
        self.send_mail(mail, effects);
        effects.extend((!answers.is_empty()).then_some(Effect::Egress(answers)));
    }

    fn gateway_beat(
        &mut self,
        now: Timestamp,
        map: &ShardMap,
        beat: GatewayBeat,
        effects: &mut Vec<Effect>,
    ) {
        let state = self.gateways.beat(now, map.cluster, &beat);
        if let SenderState::Stranger { log } = state {
            let report = log.then(|| (beat.from.id.to_string(), beat.cluster));
            effects.push(Effect::Stranger {
                is_node: false,
                report,
            });
        }
        if !self.admit(now, &beat.from, state, effects) {
            return;
        }
        let mut mail = std::mem::take(&mut self.mail);
        for interest in beat.interest {
            let from = beat.from.clone();
            mail[self.worker_of(interest.shard)].push(shards::Input::Beat { from, interest });
        }
        self.send_mail(mail, effects);
    }

    fn deliveries(&self, map: &ShardMap, report: GatewayDeliveries, effects: &mut Vec<Effect>) {
        // A gateway is known by its beats, and they also reveal gateways of other clusters.
        if report.cluster != map.cluster || !self.gateways.knows(&report.from) {
            return;
        }
        let mut mail = vec![(Vec::new(), Vec::new()); self.workers];
        for counts in report.counts {
            mail[self.worker_of(counts.shard)].0.push(counts);
        }
        for details in report.details {
            mail[self.worker_of(details.shard)].1.push(details);
        }
        for (worker, (counts, details)) in mail.into_iter().enumerate() {
            if !counts.is_empty() {
                effects.push(Effect::Counts(worker, report.from.clone(), counts, details));
            }
        }
    }

    fn node_beat(
        &mut self,
        now: Timestamp,
        map: &ShardMap,
        beat: &NodeBeat,
        effects: &mut Vec<Effect>,
    ) {
        match self.neighbours.beat(now, map.cluster, beat) {
            BeatOutcome::Fine => {}
            BeatOutcome::Echo => self.gateways.echo(now),
            BeatOutcome::NamespacesDiffer => {
                effects.push(Effect::NamespacesDiffer(beat.from.id.clone()))
            }
            BeatOutcome::Stranger { log } => {
                let report = log.then(|| (beat.from.id.to_string(), beat.cluster));
                effects.push(Effect::Stranger {
                    is_node: true,
                    report,
                });
            }
            BeatOutcome::Superseded { newer } => effects.push(Effect::Superseded(newer)),
        }
    }

    fn tick(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        self.forget(now, effects);
        let live = self.gateways.around(now);
        if live != *self.live_gateways {
            self.live_gateways = Arc::new(live);
            self.send_to_all(
                || shards::Input::LiveGateways(Arc::clone(&self.live_gateways)),
                effects,
            );
        }
    }

    /// Acts on what is known about a gateway. Returns whether to process its message.
    fn admit(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        state: SenderState,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let reply = match state {
            SenderState::Known => return true,
            SenderState::New => {
                self.send_to_all(|| shards::Input::Met(from.clone()), effects);
                self.forget(now, effects);
                return true;
            }
            SenderState::Stranger { .. } => return false,
            SenderState::Gone { newer } => Reply::Gone { newer },
            SenderState::DeclaredGone { through } => Reply::DeclaredGone { through },
        };
        effects.push(Effect::Egress(vec![ToEgress::Reply {
            to: from.clone(),
            reply,
        }]));
        false
    }

    fn forget(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        while let Some(gateway) = self.gateways.forget(now) {
            self.send_to_all(|| shards::Input::Forget(gateway.clone()), effects);
            effects.push(Effect::Forgotten(gateway));
        }
    }

    /// Sends the inputs of each worker, and keeps the list for the next message.
    fn send_mail(&mut self, mut mail: Vec<Vec<shards::Input>>, effects: &mut Vec<Effect>) {
        let filled = mail
            .iter_mut()
            .enumerate()
            .filter(|(_, inputs)| !inputs.is_empty());
        effects
            .extend(filled.map(|(worker, inputs)| Effect::Worker(worker, std::mem::take(inputs))));
        self.mail = mail;
    }

    fn send_to_all(&self, input: impl Fn() -> shards::Input, effects: &mut Vec<Effect>) {
        effects.extend((0..self.workers).map(|worker| Effect::Worker(worker, vec![input()])));
    }
}
