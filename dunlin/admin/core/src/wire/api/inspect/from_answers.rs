//! Converts the answers of nodes to responses.

use std::collections::BTreeMap;

use proto::id::{GatewayRef, NodeRef};
use proto::inspection::{
    ChannelInfo, EventInfo, GatewayInfo, NodeInfo, ReplicaInfo, ShardInfo, StandbyInfo,
};
use proto::shard::{Fence, MapUpdate, ShardId};
use proto::time::UnixTime;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{
    Channel, ChannelState, Event, Events, Follower, Gateway, Gateways, MemberCounts, Node, Nodes,
    ProcessRef, Shard, ShardDetails, Shards, StandbyDetails,
};

impl From<NodeRef> for ProcessRef {
    fn from(node: NodeRef) -> Self {
        Self {
            id: node.id.to_string(),
            incarnation: node.incarnation.0,
        }
    }
}

impl From<GatewayRef> for ProcessRef {
    fn from(gateway: GatewayRef) -> Self {
        Self {
            id: gateway.id.to_string(),
            incarnation: gateway.incarnation.0,
        }
    }
}

impl From<Vec<NodeInfo>> for Nodes {
    fn from(nodes: Vec<NodeInfo>) -> Self {
        let node = |info: NodeInfo| Node {
            name: info.name.to_string(),
            incarnation: info.incarnation.map(|incarnation| incarnation.0),
            address: info.address,
            zone: info.zone,
            witness: info.witness,
            role: info.role,
            gossip: info.gossip,
            shards: info.shards,
            version: info.version,
        };
        Self {
            nodes: nodes.into_iter().map(node).collect(),
        }
    }
}

impl From<Vec<GatewayInfo>> for Gateways {
    fn from(gateways: Vec<GatewayInfo>) -> Self {
        let gateway = |info: GatewayInfo| Gateway {
            name: info.name.to_string(),
            incarnation: info.incarnation.0,
            heard_ms: info.heard_ms,
            map_version: info.map_version,
            connections: info.connections,
        };
        Self {
            gateways: gateways.into_iter().map(gateway).collect(),
        }
    }
}

impl From<Vec<EventInfo>> for Events {
    fn from(events: Vec<EventInfo>) -> Self {
        let event = |info: EventInfo| Event {
            at: rfc3339(info.at),
            version: info.version,
            kind: info.kind.as_str().to_owned(),
            from: info.from.map(ProcessRef::from),
            to: info.to.map(ProcessRef::from),
            shards: info.shards,
        };
        Self {
            events: events.into_iter().map(event).collect(),
        }
    }
}

/// A time with milliseconds, or an empty text for a year with more than four digits.
pub fn rfc3339(at: UnixTime) -> String {
    let nanos = i128::from(at.0 / 1_000) * 1_000_000;
    let at = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok();
    at.and_then(|at| at.format(&Rfc3339).ok())
        .unwrap_or_default()
}

impl Shards {
    /// The rows of the map, with the standbys that are known under the same fence.
    pub fn of(map: MapUpdate, standbys: Vec<StandbyInfo>) -> Self {
        let known: BTreeMap<(ShardId, Fence), StandbyInfo> = standbys
            .into_iter()
            .map(|info| ((info.shard, info.fence), info))
            .collect();
        let shards = map.rows.iter().map(|(shard, row)| {
            let known = known.get(&(*shard, row.fence));
            Shard {
                shard: shard.0,
                owner: map.owner(row).cloned().map(ProcessRef::from),
                fence: row.fence.0,
                standbys: known
                    .map(|known| known.in_sync.iter().map(ToString::to_string).collect()),
                moves_to: known.and_then(|known| Some(known.moves_to.as_ref()?.to_string())),
            }
        });
        Self {
            cluster: map.cluster.to_string(),
            version: map.version,
            shards: shards.collect(),
        }
    }
}

impl From<ShardInfo> for ShardDetails {
    fn from(info: ShardInfo) -> Self {
        let standby = |standby: ReplicaInfo| StandbyDetails {
            node: standby.node.into(),
            state: standby.state.as_str().to_owned(),
            lag_records: standby.lag_records,
            lag_ms: standby.lag_ms,
            lease_ms: standby.lease_ms,
        };
        Self {
            shard: info.shard.0,
            owner: info.owner.into(),
            fence: info.fence.0,
            state: info.state.as_str().to_owned(),
            waits_for: info.waits_for,
            waits_ms: info.waits_ms,
            held: info.held,
            channels: info.channels,
            interest: info.interest,
            node_lease_ms: info.node_lease_ms,
            standbys: info.standbys.into_iter().map(standby).collect(),
            moves_to: None,
            fanout: None,
            busiest: Vec::new(),
        }
    }
}

impl From<ChannelInfo> for Channel {
    fn from(info: ChannelInfo) -> Self {
        let state = info.state.map(|state| ChannelState {
            epoch: state.position.epoch.to_string(),
            offset: state.position.offset.0,
            earliest: state.earliest.0,
            kept: state.kept,
            ack: if state.is_unreplicated {
                "owner"
            } else {
                "standby"
            }
            .into(),
            followers: state
                .followers
                .into_iter()
                .map(|(gateway, subscribers)| Follower {
                    gateway: gateway.into(),
                    subscribers,
                })
                .collect(),
        });
        let members = info.members.filter(|it| it.users > 0 || it.counted > 0);
        Self {
            members: members.map(|it| MemberCounts {
                listed: it.users,
                counted: it.counted,
            }),
            app: info.key.app.to_string(),
            channel: info.key.channel.to_string(),
            shard: info.shard.0,
            owner: info.owner.into(),
            fence: info.fence.0,
            state,
        }
    }
}
