//! A healthy cluster for tests, with the nodes n1, n2, … and the gateways g1, g2, ….

use proto::channel::ChannelKey;
use proto::condition::Condition;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::inspection::{
    BusyChannel, EventInfo, EventKind, GatewayInfo, HotReason, NodeInfo, StandbyInfo,
};
use proto::probe::Evidence;
use proto::shard::{Fence, MapUpdate, Row, ShardId, Sharding};
use proto::time::{Timestamp, UnixTime};

use crate::events::journal::Journal;
use crate::stats::cache::StatsCache;
use crate::status::cluster_view::{ClusterView, Members};
use crate::wire::messages::{Clients, GatewayNotice, Notice, Report};
use crate::wire::stats::{GatewayStats, NodeStats};

pub(crate) fn before(secs: u64) -> UnixTime {
    UnixTime((1_800_000_000 - secs) * 1_000_000)
}

pub(crate) fn key(channel: &str) -> ChannelKey {
    ChannelKey {
        app: "app".parse().unwrap(),
        channel: channel.parse().unwrap(),
    }
}

fn node(name: &str) -> Option<NodeRef> {
    Some(NodeRef {
        id: name.parse().ok()?,
        incarnation: Incarnation(1),
    })
}

/// An event of four shards. An empty name is no node.
pub(crate) fn event(kind: EventKind, from: &str, to: &str, secs: u64) -> EventInfo {
    EventInfo {
        at: before(secs),
        version: 1,
        kind,
        from: node(from),
        to: node(to),
        shards: 4,
    }
}

/// The notice of a new gateway, half of whose clients cannot resume.
pub(crate) fn notice(name: &str, incarnation: u64, plain: u32) -> Notice {
    let gateway = GatewayNotice {
        gateway: GatewayRef {
            id: name.parse().unwrap(),
            incarnation: Incarnation(incarnation),
        },
        rebirths: 0,
        is_new: true,
        stops: false,
        clients: Clients {
            all: 2 * plain,
            plain,
            ..Clients::default()
        },
    };
    Notice {
        from: name.into(),
        outage: None,
        gateway: Some(gateway),
    }
}

pub(crate) fn busy(key: ChannelKey, per_s: f64) -> BusyChannel {
    BusyChannel {
        key,
        shard: ShardId(0),
        publications_per_s: per_s,
        gateways: 2,
        subscribers: None,
        bytes_mean: 100,
        is_shared: false,
        load_per_s: 3.0 * per_s,
        load_ratio: 0.5,
        reason: Some(HotReason::Publications),
    }
}

pub(crate) struct World {
    pub(crate) members: Members,
    pub(crate) journal: Journal,
    pub(crate) stats_cache: StatsCache,
    pub(crate) has_bus: bool,
    pub(crate) conditions: Vec<Condition>,
    now: Timestamp,
}

impl World {
    pub(crate) fn new(nodes: u16, gateways: u16) -> Self {
        Self::with_shards(nodes, gateways, 12)
    }

    /// The shards belong to the nodes in turn.
    pub(crate) fn with_shards(nodes: u16, gateways: u16, count: u16) -> Self {
        let refs: Vec<_> = (1..=nodes).filter_map(|n| node(&format!("n{n}"))).collect();
        let info = |node: &NodeRef| NodeInfo {
            name: node.id.clone(),
            incarnation: Some(node.incarnation),
            address: String::new(),
            zone: String::new(),
            witness: false,
            role: if *node == refs[0] { "leader" } else { "voter" }.into(),
            gossip: "alive".into(),
            shards: (count / nodes).into(),
            version: String::new(),
        };
        let gateway = |n| GatewayInfo {
            name: format!("g{n}").parse().unwrap(),
            incarnation: Incarnation(1),
            heard_ms: 100,
            map_version: 1,
            connections: 0,
        };
        let standby = |shard| StandbyInfo {
            shard: ShardId(shard),
            fence: Fence(1),
            in_sync: vec![refs[usize::from((shard + 1) % nodes)].id.clone()],
            moves_to: None,
        };
        let row = |shard| {
            (
                ShardId(shard),
                Row {
                    owner: shard % nodes,
                    fence: Fence(1),
                },
            )
        };
        let members = Members {
            nodes: refs.iter().map(info).collect(),
            gateways: (1..=gateways).map(gateway).collect(),
            standbys: (0..count).map(standby).collect(),
            pins: Vec::new(),
            format: Format::LATEST,
            map: MapUpdate {
                cluster: ClusterUuid(1),
                sharding: Sharding { seed: 1, count },
                since: 0,
                version: 1,
                rows: (0..count).map(row).collect(),
                nodes: refs,
            },
        };
        let (mut stats_cache, now) = (StatsCache::default(), Timestamp(0));
        for node in &members.nodes {
            stats_cache.receive(now, Report::Node(node.name.clone(), NodeStats::default()));
        }
        let probed = GatewayStats {
            probes: Some(Evidence {
                reached: members.nodes.iter().map(|node| node.name.clone()).collect(),
                map_version: members.map.version,
                ..Evidence::default()
            }),
            ..GatewayStats::default()
        };
        for gateway in &members.gateways {
            stats_cache.receive(now, Report::Gateway(gateway.name.clone(), probed.clone()));
        }
        Self {
            members,
            journal: Journal::default(),
            stats_cache,
            has_bus: true,
            conditions: Vec::new(),
            now,
        }
    }

    pub(crate) fn seen(&self) -> ClusterView<'_> {
        ClusterView {
            now: before(0),
            by: "n1",
            has_bus: self.has_bus,
            members: Ok(&self.members),
            journal: self.journal.entries(),
            stats_cache: &self.stats_cache,
            conditions: &self.conditions,
        }
    }

    pub(crate) fn kill(&mut self, place: usize) {
        self.members.nodes[place].gossip = "down".into();
    }

    pub(crate) fn node(&mut self, name: &str) -> &mut NodeStats {
        &mut self
            .stats_cache
            .nodes
            .get_mut(&name.parse().unwrap())
            .unwrap()
            .stats
    }

    pub(crate) fn gateway(&mut self, name: &str) -> &mut GatewayStats {
        &mut self
            .stats_cache
            .gateways
            .get_mut(&name.parse().unwrap())
            .unwrap()
            .stats
    }

    /// Time passes, and all processes except one repeat their stats.
    pub(crate) fn pass(&mut self, secs: u64, silent: &str) {
        self.now.0 += secs * 1_000;
        let nodes = self
            .stats_cache
            .nodes
            .iter()
            .filter(|(name, _)| name.as_str() != silent);
        let mut reports: Vec<_> = nodes
            .map(|(name, stats)| Report::Node(name.clone(), stats.stats.clone()))
            .collect();
        let gateways = self
            .stats_cache
            .gateways
            .iter()
            .filter(|(name, _)| name.as_str() != silent);
        reports.extend(
            gateways.map(|(name, stats)| Report::Gateway(name.clone(), stats.stats.clone())),
        );
        for report in reports {
            self.stats_cache.receive(self.now, report);
        }
        self.stats_cache.tick(self.now);
    }
}
