//! Shell: a gateway that has subscribed on the bus and looks for the shard map. Drives
//! [`Discovery`].

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::codec;
use proto::format::Format;
use proto::inspection::Answer;
use proto::message::Message;
use proto::rules::NamespaceRules;
use proto::senders::{OwnCluster, Senders};
use proto::split::Split;
use proto::subject::{Address, Subject};
use proto::time::Timestamp;
use runtime::conditions::{self, of_gateways::NO_SHARD_MAP};
use runtime::{BusHandle, Subscription, Switcher};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::callers::Callers;
use super::handle::{Caller, Handle, Mail};
use super::revocations::RevocationsOutput;
use super::{Inboxes, Mesh, Output, TICK};
use crate::admission::SharedAdmission;
use crate::budget::Budget;
use crate::config::{Config, Mode};
use crate::core::discovery::{Discovery, Effect, Found, Input, Trouble};
use crate::core::edge::Edge;
use crate::core::revocations::Revocations;
use crate::core::shortcut::Shortcut;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::protocol::Frontends;

/// A gateway without a shard map.
pub(crate) struct Seeker {
    pub(crate) admission: SharedAdmission,
    config: Config,
    output: Output,
    inboxes: Inboxes,
    handle: Handle,
    budget: Budget,
    revocations: RevocationsOutput,
}

impl Seeker {
    /// Subscribes.
    pub(crate) async fn subscribe(
        config: Config,
        bus: BusHandle,
        metrics: Arc<Metrics>,
    ) -> Result<Self, Error> {
        let subscribe = async |address: Address| -> Result<Subscription, Error> {
            let subject = Subject {
                cluster: config.cluster.clone(),
                address,
            };
            let subscribed = bus.subscribe(subject.clone()).await;
            subscribed.map_err(|error| Error::Subscribe { subject, error })
        };
        let id = &config.gateway.id;
        let shares = config.limits.shares;
        let budget = Budget::new(shares, metrics.connections.memory.clone());
        let (handle, mailbox) = Handle::new(shares.in_flight_bytes, &budget);
        let inboxes = Inboxes {
            links: subscribe(Address::Gateway(id.clone())).await?,
            shared: subscribe(Address::Shared).await?,
            inbox: subscribe(Address::Inbox(id.clone())).await?,
            beats: subscribe(Address::NodeBeats).await?,
            maps: subscribe(Address::Map).await?,
            mailbox,
        };
        for publications in [&inboxes.links, &inboxes.shared, &inboxes.inbox] {
            publications.limit_to(shares.queue_bytes);
        }
        // A node in the same process has larger bursts.
        if config.mode == Mode::Gateway {
            bus.limit_sending_to(shares.sending_bytes());
        }
        Ok(Self {
            admission: SharedAdmission::new(config.limits.admission.clone()).rebalancing(&config),
            output: Output {
                cluster: config.cluster.clone(),
                uuid: None,
                own_cluster: watch::Sender::default(),
                switcher: Switcher::new(Split::default(), Arc::clone(&bus), config.cluster.clone()),
                bus,
                metrics,
                format: watch::Sender::default(),
                namespace_rules: watch::Sender::new(Arc::new(config.namespaces.clone().into())),
            },
            revocations: RevocationsOutput::new(config.apps.clone()),
            config,
            inboxes,
            handle,
            budget,
        })
    }

    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// The format in which the gateway writes.
    pub(crate) fn format(&self) -> watch::Receiver<Format> {
        self.output.format.subscribe()
    }

    /// The cluster of the gateway, as soon as it has a map.
    pub(crate) fn own_cluster(&self) -> watch::Receiver<OwnCluster> {
        self.output.own_cluster.subscribe()
    }

    /// The rules of channels. They have those of a node when the gateway serves.
    pub(crate) fn namespace_rules(&self) -> watch::Receiver<Arc<NamespaceRules>> {
        self.output.namespace_rules.subscribe()
    }

    /// The revocations of users.
    pub(crate) fn revocations(&self) -> watch::Receiver<Arc<Revocations>> {
        self.revocations.subscribe()
    }

    /// Waits for the map. `None`: the gateway was stopped before.
    pub(crate) async fn find(mut self, mut shutdown: watch::Receiver<bool>) -> Option<Mesh> {
        let mut discovery = Discovery::new(self.config.gateway.clone(), Timestamp::now());
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut effects = Vec::new();
        loop {
            let input = tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return None,
                _ = tick.tick() => Some(Input::Tick),
                Some(bytes) = self.inboxes.inbox.next() => self.decode(&bytes),
                Some(bytes) = self.inboxes.beats.next() => self.decode(&bytes),
                Some(mail) = self.inboxes.mailbox.recv() => {
                    refuse(mail);
                    None
                }
            };
            if let Some(input) = input {
                let switcher = &mut self.output.switcher;
                if let Input::Message(Message::NodeBeat(beat)) = &input {
                    switcher.beat(Timestamp::now(), None, beat);
                }
                switcher.tick(Timestamp::now(), None, BTreeSet::new);
                discovery.handle(Timestamp::now(), input, &mut effects);
                self.output.set_format(discovery.format());
                self.output.uuid = discovery.cluster();
            }
            for effect in effects.drain(..) {
                if let Some(found) = self.perform(effect) {
                    conditions::clear(NO_SHARD_MAP, "");
                    return Some(self.start(found));
                }
            }
        }
    }

    fn decode(&self, bytes: &[u8]) -> Option<Input> {
        match codec::decode(bytes) {
            Ok(message) => {
                self.output.metrics.mesh.count_received(&message);
                Some(Input::Message(message))
            }
            Err(error) => {
                self.output.metrics.mesh.malformed.inc();
                tracing::warn!(gateway = %self.config.gateway.id, %error, "dropped a message from the bus");
                None
            }
        }
    }

    fn perform(&mut self, effect: Effect) -> Option<Found> {
        let gateway = &self.config.gateway.id;
        match effect {
            Effect::Request { node, me, request } => {
                self.output.request(&me, 0, &node, vec![request]);
            }
            Effect::Raised { to } => {
                tracing::warn!(%gateway, incarnation = to.0, "a node knows a later start of this gateway; taking a higher incarnation (is the clock behind?)");
            }
            Effect::Complain(trouble) => self.report(&trouble),
            Effect::Malformed => self.output.metrics.mesh.malformed.inc(),
            Effect::Found(found) => return Some(found),
        }
        None
    }

    fn report(&self, trouble: &Trouble) {
        let cluster = &self.config.cluster;
        let cause = match trouble {
            Trouble::NoNode => {
                format!("no message from any node of the cluster {cluster} is on the bus")
            }
            Trouble::NotFormed { node } => {
                format!("{node} sends beats, but its cluster is not formed yet")
            }
            Trouble::NoAnswer { node } => format!("{node} sends beats, but not its shard map"),
            Trouble::Unsound { node } => format!("{node} has sent an invalid shard map"),
        };
        // Without a connection, the bus reports the cause.
        let has_bus = self.output.bus.stats().connected;
        conditions::set(NO_SHARD_MAP, "", has_bus.then_some(cause));
    }

    fn start(mut self, found: Found) -> Mesh {
        let Found {
            me,
            map,
            namespaces,
        } = found;
        let config = Config {
            gateway: me.clone(),
            ..self.config
        };
        let mut edge = Edge::new(me, &map, namespaces)
            .with_shares(&config.limits.shares)
            .with_format(*self.output.format.borrow())
            .with_own_namespaces(config.namespaces.clone());
        self.output.uuid = Some(map.cluster);
        self.output.set_namespace_rules(edge.rules());
        self.revocations.follow_apps(&mut edge);
        let mesh = Mesh {
            memory: self.budget.part(0),
            config: Arc::new(config),
            admission: self.admission,
            output: self.output,
            inboxes: self.inboxes,
            handle: self.handle.with_shards(edge.shards()),
            namespace_rules: Arc::clone(edge.rules()),
            edge,
            senders: Senders::of_map(Timestamp::now(), &map),
            revocations: self.revocations,
            callers: Callers::default(),
            frontends: Frontends::default(),
            shortcut: Shortcut::default(),
            without_bus: None,
            probes_end: None,
            requests: Default::default(),
        };
        // The gateway may wait for its apps before the mesh runs.
        mesh.show_cluster(Timestamp::now());
        mesh
    }
}

/// Without a map only operators have a handle. The answers to all others are dropped.
fn refuse(mail: Mail) {
    if let Mail::Input(_, _, Caller::Inspector(answer)) = mail {
        let why = "the gateway has not found a node yet";
        let _ = answer.send(Answer::Unavailable(why.into()));
    }
}
