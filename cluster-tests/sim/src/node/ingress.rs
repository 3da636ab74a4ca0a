//! Messages from the bus to a node, and which of them it accepts.

use std::sync::Arc;

use node_core::cluster::gateways::{self, Silence};
use node_core::cluster::neighbours;
use node_core::serving::outbound;
use node_core::serving::routing::{Route, route};
use node_core::serving::shards::{GatewaysWithoutMembers, Input};
use node_core::shard::effect::ToEgress;
use proto::id::GatewayRef;
use proto::message::{GatewayBeat, NodeBeat, Reply, Request, Requests};
use proto::split::Split;
use proto::time::Timestamp;

use super::{Node, Outgoing, Superseded, WORKERS};
use crate::mistakes::Mistake;
use crate::trace::Trace;

impl Node {
    /// Half a second has passed for the ingress.
    pub fn tick_ingress(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        self.neighbours.differing(now);
        self.forget(now);
        let around = self.gateways.around(now);
        if around != *self.around {
            self.around = Arc::new(around);
            let around = Arc::clone(&self.around);
            self.send_to_all(|| Input::LiveGateways(Arc::clone(&around)));
        }
        self.run(now, trace, out);
    }

    /// Takes its side of a split bus.
    pub fn set_side(&mut self, now: Timestamp, split: &Split) {
        self.gateways.set_side(now, split);
    }

    /// Reports silent gateways.
    pub fn tick_report(&mut self, now: Timestamp) -> Option<Silence> {
        if self.mistake.is(Mistake::DeafJudges) {
            self.gateways.echo(now);
        }
        self.gateways.report(now)
    }

    pub(super) fn requests(&mut self, now: Timestamp, requests: Requests) {
        let Requests {
            from,
            map_version,
            requests,
        } = requests;
        let heard = self.gateways.asked(now, &from, map_version);
        if !self.met(now, &from, heard) {
            return;
        }
        let mut mail: [Vec<Input>; WORKERS] = Default::default();
        let mut answers = Vec::new();
        if let Some(request) = self.mistake.assumed_reading(&self.me) {
            let to = from.clone();
            answers.push(ToEgress::ReadShared { to, request });
        }
        for mut request in requests {
            match route(&self.map.sharding, &request) {
                Route::Shard(shard) => {
                    let mut from = from.clone();
                    self.mistake.request(&mut from, &mut request);
                    mail[usize::from(shard.0) % WORKERS].push(Input::Request {
                        from,
                        shard,
                        request,
                    });
                }
                Route::Node => {
                    if let Request::NoMembersExcept(greet) = &request {
                        let (vacant, answer) =
                            GatewaysWithoutMembers::from_message(&from, map_version, greet);
                        for mail in &mut mail {
                            mail.push(Input::WithoutMembers(Arc::clone(&vacant)));
                        }
                        answers.push(answer);
                    }
                    answers.extend(self.answer(&from, request));
                }
            }
        }
        self.send_mail(mail);
        self.effects.push_back(answers);
    }

    fn answer(&self, from: &GatewayRef, request: Request) -> Option<ToEgress> {
        let to = from.clone();
        match request {
            Request::Map { since } => {
                let update = outbound::update(&self.map, since)?;
                let namespaces = (*self.namespaces).clone();
                let reply = Reply::Map { update, namespaces };
                Some(ToEgress::Reply { to, reply })
            }
            Request::Repair(repair) => Some(ToEgress::Repair { to, repair }),
            Request::ReadShared(request) => Some(ToEgress::ReadShared { to, request }),
            _ => None,
        }
    }

    pub(super) fn gateway_beat(&mut self, now: Timestamp, beat: GatewayBeat) {
        if self.map.rows.is_empty() {
            return;
        }
        let heard = self.gateways.beat(now, self.map.cluster, &beat);
        if !self.met(now, &beat.from, heard) {
            return;
        }
        let mut mail: [Vec<Input>; WORKERS] = Default::default();
        for interest in beat.interest {
            let from = beat.from.clone();
            mail[usize::from(interest.shard.0) % WORKERS].push(Input::Beat { from, interest });
        }
        self.send_mail(mail);
    }

    pub(super) fn node_beat(&mut self, now: Timestamp, beat: &NodeBeat) -> Result<(), Superseded> {
        if self.map.rows.is_empty() {
            return Ok(());
        }
        match self.neighbours.beat(now, self.map.cluster, beat) {
            neighbours::BeatOutcome::Echo => {
                for at in self.mistake.echoes(now) {
                    self.gateways.echo(at);
                }
                self.gateways.echo(now);
            }
            neighbours::BeatOutcome::Superseded { .. } => return Err(Superseded),
            neighbours::BeatOutcome::Fine
            | neighbours::BeatOutcome::NamespacesDiffer
            | neighbours::BeatOutcome::Stranger { .. } => {}
        }
        Ok(())
    }

    fn met(&mut self, now: Timestamp, from: &GatewayRef, heard: gateways::SenderState) -> bool {
        match heard {
            gateways::SenderState::Known => true,
            gateways::SenderState::New => {
                self.send_to_all(|| Input::Met(from.clone()));
                self.forget(now);
                true
            }
            gateways::SenderState::Gone { newer } => {
                let reply = Reply::Gone { newer };
                let to = from.clone();
                self.effects.push_back(vec![ToEgress::Reply { to, reply }]);
                false
            }
            gateways::SenderState::DeclaredGone { through } => {
                let reply = Reply::DeclaredGone { through };
                let to = from.clone();
                self.effects.push_back(vec![ToEgress::Reply { to, reply }]);
                false
            }
            gateways::SenderState::Stranger { .. } => false,
        }
    }

    fn forget(&mut self, now: Timestamp) {
        while let Some(gateway) = self.gateways.forget(now) {
            self.send_to_all(|| Input::Forget(gateway.clone()));
        }
    }

    fn send_mail(&mut self, mail: [Vec<Input>; WORKERS]) {
        for (worker, inputs) in self.workers.iter_mut().zip(mail) {
            if !inputs.is_empty() {
                worker.mail.push_back(inputs);
            }
        }
    }

    fn send_to_all(&mut self, input: impl Fn() -> Input) {
        for worker in &mut self.workers {
            worker.mail.push_back(vec![input()]);
        }
    }
}
