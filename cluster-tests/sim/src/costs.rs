//! A cluster of the design size, which counts its messages: the cores for links and shards of
//! many nodes and gateways, on a bus that takes one millisecond. It has no clients, no standbys
//! and a fixed map, so that it is fast; the [`world`](crate::world) has those.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use gateway_core::edge::{self, Edge};
use gateway_core::step::{FollowId, Step};
use gateway_core::uplink::Action;
use gateway_core::uplink::{OwnerRequest, Ticket};
use gateway_core::workers::WorkerId;
use node_core::cluster::agreed::Agreed;
use node_core::cluster::gateways::LiveGateways;
use node_core::serving::outbound::{self, Outbound, Parcel};
use node_core::serving::routing::{Route, route};
use node_core::serving::shards::{GatewaysWithoutMembers, Input, Part, Shards};
use node_core::shard::effect::{Effect, ToEgress};
use node_core::shard::replication::Leases;
use proto::channel::ChannelKey;
use proto::codec;
use proto::content::Content;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::message::{Message, Request};
use proto::namespace::Namespaces;
use proto::shard::ShardMap;
use proto::subject::Address;
use proto::time::{Timestamp, UnixTime};

/// The nodes and gateways, and the messages between them.
#[derive(Debug)]
pub struct Fleet {
    /// Everything that nodes have sent.
    pub sent: Vec<Parcel>,
    /// For each gateway, the delays of its deliveries in milliseconds.
    pub delays: Vec<Vec<u64>>,
    /// The first so many gateways receive nothing.
    pub deaf: usize,
    /// Further milliseconds that the shared subject takes.
    pub shared_lag: u64,
    now: Timestamp,
    map: Arc<ShardMap>,
    nodes: Vec<(Shards, Outbound)>,
    edges: Vec<Edge>,
    requests: Vec<(usize, GatewayRef, Request)>,
    /// By the time of their arrival.
    underway: BTreeMap<Timestamp, Vec<(Address, Bytes)>>,
    /// The last offset of each channel at each gateway.
    offsets: BTreeMap<(usize, ChannelKey), u64>,
    ids: u64,
}

fn key(channel: &str) -> ChannelKey {
    ChannelKey {
        app: "app".parse().expect("a valid id"),
        channel: channel.parse().expect("a valid name"),
    }
}

fn number(name: &str) -> usize {
    name[1..].parse().expect("our names end in a number")
}

impl Fleet {
    /// A cluster whose processes have met.
    pub fn new(nodes: u16, gateways: usize) -> Self {
        let incarnation = Incarnation(1);
        let node = |n| NodeRef {
            id: format!("n{n}").parse().expect("a valid id"),
            incarnation,
        };
        let mut map = ShardMap::standalone(ClusterUuid(1), 0, node(0));
        map.nodes = (0..nodes).map(node).collect();
        for (row, owner) in map.rows.iter_mut().zip((0..nodes).cycle()) {
            row.owner = owner;
        }
        let (map, now) = (Arc::new(map), Timestamp(0));
        let (agreed, namespaces) = (
            Arc::new(Agreed::alone(Arc::clone(&map))),
            Arc::new(Namespaces::default()),
        );
        let cores = |me: &NodeRef| {
            let (part, leases) = (Part { index: 0, of: 1 }, Arc::new(Leases::unlimited()));
            let mut shards = Shards::new(
                me.clone(),
                part,
                Arc::clone(&namespaces),
                Arc::clone(&agreed),
                leases,
            );
            shards.handle(now, Input::Agreed(Arc::clone(&agreed)), &mut Vec::new());
            (
                shards,
                Outbound::new(me.clone(), namespaces.digests(), Arc::clone(&map)),
            )
        };
        let edge = |n| {
            let me = GatewayRef {
                id: format!("g{n}").parse().expect("a valid id"),
                incarnation,
            };
            Edge::new(me, &map.since(0), Namespaces::default())
        };
        let mut fleet = Self {
            sent: Vec::new(),
            delays: vec![Vec::new(); gateways],
            deaf: 0,
            shared_lag: 0,
            nodes: map.nodes.iter().map(cores).collect(),
            edges: (0..gateways).map(edge).collect(),
            requests: Vec::new(),
            underway: BTreeMap::new(),
            offsets: BTreeMap::new(),
            ids: 0,
            now,
            map,
        };
        fleet.count_gateways(gateways);
        fleet.pass(4_000);
        fleet
    }

    /// A gateway gets its first subscriber of a channel.
    pub fn follow(&mut self, gateway: usize, channel: &str) {
        self.ids += 1;
        let (worker, follow) = (WorkerId(0), FollowId(self.ids));
        self.at_gateway(
            gateway,
            edge::Input::Follow {
                worker,
                follow,
                key: key(channel),
                cursor: None,
            },
        );
    }

    /// Publishes so many bytes at the last gateway.
    pub fn publish(&mut self, channel: &str, bytes: usize) {
        self.ids += 1;
        let order = OwnerRequest::unchecked(
            key(channel),
            Action::Publish(Content::new("e", "x".repeat(bytes))),
            UnixTime(self.now.0),
        );
        self.at_gateway(
            self.edges.len() - 1,
            edge::Input::Publish {
                ticket: Ticket(self.ids),
                order,
            },
        );
    }

    /// Lets the nodes believe that there are so many gateways.
    pub fn count_gateways(&mut self, count: usize) {
        let gateways = self.edges[..count]
            .iter()
            .map(|edge| edge.me().clone())
            .collect();
        let around = Arc::new(LiveGateways {
            gateways,
            hears_since: Some(Timestamp(0)),
        });
        for node in 0..self.nodes.len() {
            self.at_shards(node, Input::LiveGateways(Arc::clone(&around)));
        }
    }

    /// Lets time pass.
    ///
    /// # Panics
    /// If a gateway delivers a publication twice or out of order, or announces a gap.
    pub fn pass(&mut self, millis: u64) {
        for _ in 0..millis {
            self.now.0 += 1;
            for (node, from, request) in std::mem::take(&mut self.requests) {
                self.at_node(node, from, request);
            }
            for (to, bytes) in self.underway.remove(&self.now).unwrap_or_default() {
                let message: Message = codec::decode(&bytes).expect("a message of a node");
                let receivers = match &to {
                    Address::Gateway(id) | Address::Inbox(id) => {
                        number(id.as_str())..number(id.as_str()) + 1
                    }
                    _ => 0..self.edges.len(),
                };
                for gateway in receivers.start.max(self.deaf)..receivers.end {
                    self.at_gateway(gateway, edge::Input::Message(message.clone()));
                }
            }
            self.tick();
        }
    }

    /// With the periods of the shells, and each process at another moment.
    fn tick(&mut self) {
        let now = self.now;
        let is_due = |process: usize, period: u64| (now.0 + process as u64).is_multiple_of(period);
        for gateway in (0..self.edges.len()).filter(|gateway| is_due(*gateway, 20)) {
            self.at_gateway(gateway, edge::Input::Tick);
        }
        for node in 0..self.nodes.len() {
            let (outbound, mut parcels) = (&mut self.nodes[node].1, Vec::new());
            if is_due(node, outbound::TICK.as_millis() as u64) {
                outbound.tick(now, &mut parcels);
            }
            if is_due(node, 500) {
                parcels.extend(outbound.beat());
            }
            self.send(parcels);
        }
    }

    fn at_gateway(&mut self, gateway: usize, input: edge::Input) {
        let mut effects = Vec::new();
        self.edges[gateway].handle(self.now, input, &mut effects);
        for effect in effects {
            match effect {
                edge::Effect::Request { node, request } => {
                    self.requests.push((
                        number(node.as_str()),
                        self.edges[gateway].me().clone(),
                        request,
                    ));
                }
                edge::Effect::Step {
                    key,
                    step: Step::Deliver { publication, .. },
                } => {
                    let last = self.offsets.insert((gateway, key), publication.offset.0);
                    assert_eq!(last.unwrap_or(0) + 1, publication.offset.0, "at g{gateway}");
                    self.delays[gateway].push(self.now.0 - publication.accepted_at.0);
                }
                edge::Effect::Step {
                    step: Step::Gap { gap, .. },
                    ..
                } => panic!("{gap:?} at g{gateway}"),
                _ => {}
            }
        }
    }

    fn at_node(&mut self, node: usize, from: GatewayRef, request: Request) {
        let effect = match (route(&self.map.sharding, &request), request) {
            (Route::Shard(shard), request) => {
                return self.at_shards(
                    node,
                    Input::Request {
                        from,
                        shard,
                        request,
                    },
                );
            }
            (_, Request::Repair(repair)) => ToEgress::Repair { to: from, repair },
            (_, Request::ReadShared(request)) => ToEgress::ReadShared { to: from, request },
            (_, Request::NoMembersExcept(greet)) => {
                GatewaysWithoutMembers::from_message(&from, self.map.version, &greet).1
            }
            _ => return,
        };
        self.at_egress(node, vec![effect]);
    }

    fn at_shards(&mut self, node: usize, input: Input) {
        let mut effects = Vec::new();
        self.nodes[node].0.handle(self.now, input, &mut effects);
        let for_egress = effects.into_iter().filter_map(|effect| match effect {
            Effect::Egress(effect) => Some(effect),
            _ => None,
        });
        self.at_egress(node, for_egress.collect());
    }

    fn at_egress(&mut self, node: usize, effects: Vec<ToEgress>) {
        let mut parcels = Vec::new();
        self.nodes[node]
            .1
            .send(self.now, effects.into_iter(), &mut parcels);
        self.send(parcels);
    }

    fn send(&mut self, parcels: Vec<Parcel>) {
        for parcel in parcels {
            let lag = if parcel.to == Address::Shared {
                self.shared_lag
            } else {
                0
            };
            let arrivals = self
                .underway
                .entry(Timestamp(self.now.0 + 1 + lag))
                .or_default();
            arrivals.push((parcel.to.clone(), parcel.bytes.clone()));
            self.sent.push(parcel);
        }
    }
}
