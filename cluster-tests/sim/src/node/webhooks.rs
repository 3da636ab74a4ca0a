//! The dispatcher of a node, and an endpoint that refuses some requests and answers others too
//! late.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node_core::serving::shards;
use node_core::webhooks::dispatcher::{Dispatcher, Effect, Input};
use node_core::webhooks::endpoints::Endpoints;
use node_core::webhooks::{ChannelEvent, Event, Offer};
use proto::catalog::{Catalog, Change, Entry};
use proto::shard::{ShardId, ShardMap};
use proto::time::Timestamp;
use proto::webhook::{self, Endpoint, Kind, Response};

use crate::random::Random;
use crate::trace::{Channel, Fact, Hook, Trace};
use crate::workload::channel_of;

#[derive(Debug)]
pub(super) struct Webhooks {
    pub(super) endpoints: Arc<Endpoints>,
    dispatcher: Dispatcher,
    /// Inputs of the dispatcher, and from when it has them.
    mail: Vec<(Timestamp, Input)>,
    random: Random,
}

impl Webhooks {
    pub(super) fn new(seed: u64) -> Self {
        let mut catalog = Catalog::default();
        catalog.apply(stored_app());
        let endpoints = Arc::new(Endpoints::of(&catalog));
        Self {
            mail: vec![(Timestamp(0), Input::Endpoints(Arc::clone(&endpoints)))],
            endpoints,
            dispatcher: Dispatcher::default(),
            random: Random::new(seed),
        }
    }

    pub(super) fn offer(&mut self, offer: Offer, trace: &mut Trace) {
        if !offer.is_inherited {
            let (channel, hook) = hook(&offer.job.event);
            trace.add(Fact::HookDecided { channel, hook });
        }
        self.mail.push((Timestamp(0), Input::Offer(offer)));
    }

    pub(super) fn stop(&mut self, shard: ShardId) {
        self.mail.push((Timestamp(0), Input::Stopped(shard)));
    }

    /// One round of the dispatcher. Returns inputs for shards.
    pub(super) fn run(
        &mut self,
        now: Timestamp,
        map: &Arc<ShardMap>,
        has_lease: bool,
        trace: &mut Trace,
    ) -> Vec<(ShardId, shards::Input)> {
        let (mut effects, mut inputs) = (Vec::new(), Vec::new());
        self.dispatcher
            .handle(now, Input::Map(Arc::clone(map)), &mut effects);
        for (_, input) in self.mail.extract_if(.., |(at, _)| *at <= now) {
            self.dispatcher.handle(now, input, &mut effects);
        }
        if has_lease {
            self.dispatcher.send(now, &mut effects);
        }
        for effect in effects {
            match effect {
                Effect::Settle(settlement) => {
                    inputs.push((settlement.shard, shards::Input::Settle(vec![settlement])))
                }
                Effect::Lost { loss, .. } => panic!("a job was given up: {loss:?}"),
                Effect::Send(request) => {
                    let fails = trace.now() < trace.faults_end && self.random.chance(100);
                    // A request can also fail after the endpoint has processed it.
                    if !fails || self.random.chance(500) {
                        for (channel, hook) in request.events.iter().map(|event| hook(event)) {
                            trace.add(Fact::HookReceived { channel, hook });
                        }
                    }
                    let failure = Response {
                        status: None,
                        text: String::new(),
                    };
                    let result = if fails { Err(failure) } else { Ok(()) };
                    let at = now + Duration::from_millis(self.random.below(900));
                    self.mail.push((at, Input::Ended(request, result)));
                }
            }
        }
        inputs
    }
}

fn hook(event: &Event) -> (Channel, Hook) {
    let user = |id: &str| id.parse().expect("our users are numbers");
    let hook = match &event.what {
        ChannelEvent::Occupied => Hook::Occupied,
        ChannelEvent::Vacated => Hook::Vacated,
        ChannelEvent::Added(id) => Hook::Added(user(id)),
        ChannelEvent::Removed(id) => Hook::Removed(user(id)),
        other => panic!("the endpoint has not asked for {other:?}"),
    };
    (channel_of(&event.key), hook)
}

/// The app of the clients with its endpoint, as the first change of a catalog.
pub(crate) fn stored_app() -> Change {
    let endpoint = Endpoint {
        name: "backend".into(),
        url: "".into(),
        headers: BTreeMap::new(),
        events: vec![
            Kind::ChannelOccupied,
            Kind::ChannelVacated,
            Kind::MemberAdded,
            Kind::MemberRemoved,
        ],
        channel_prefix: String::new(),
        channel_suffix: String::new(),
        channel_pattern: String::new(),
        batch_events_max: 3,
        batch_ms: 50,
        timeout_s: 1,
        retry_for_s: 3_600,
    };
    let webhooks = Some(webhook::Webhooks {
        key: "key".into(),
        secrets: vec!["secret".into()],
        endpoints: vec![endpoint],
    });
    let entry = Entry {
        webhooks,
        ..Entry::default()
    };
    Change {
        version: 0,
        id: "app".parse().expect("a valid id"),
        entry,
    }
}
