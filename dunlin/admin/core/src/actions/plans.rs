//! What an action of an operator would do.

use std::hash::{DefaultHasher, Hash, Hasher};

use proto::channel::ChannelKey;
use proto::id::{GatewayId, NodeId};
use proto::inspection::NodeInfo;
use proto::shard::ShardId;

use crate::status::cluster_view::{ClusterView, Members, drains, votes};
use crate::text::words::{counted, list, shards};
use crate::wire::api::plan::Plan;
use crate::wire::entry::EventDetails;

/// What an operator can do.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Action {
    DrainNode(NodeId),
    RemoveNode(NodeId),
    DrainGateway(GatewayId),
    Move(ShardId, NodeId),
    Pin(ShardId, NodeId),
    Unpin(ShardId),
    /// Close the connections of the user with this channel.
    Disconnect(ChannelKey),
}

/// What only other parts of a node know about an action.
#[derive(Debug, Clone, Default)]
pub struct Preview {
    /// The shards that would move, with their next owners.
    pub moves: Vec<(ShardId, NodeId)>,
    /// The gateways at which the user is connected.
    pub gateways: Vec<GatewayId>,
}

impl Action {
    /// The entry of the journal. It does not name a user, because every viewer reads it.
    pub fn journal_entry(&self, by: &str) -> EventDetails {
        let (did, subject) = match self {
            Self::DrainNode(node) => (format!("drained {node}"), node.as_str()),
            Self::RemoveNode(node) => (format!("removed {node}"), node.as_str()),
            Self::DrainGateway(gateway) => (format!("drained gateway {gateway}"), gateway.as_str()),
            Self::Move(shard, node) => (format!("moved shard {shard} to {node}"), node.as_str()),
            Self::Pin(shard, node) => (format!("pinned shard {shard} to {node}"), node.as_str()),
            Self::Unpin(shard) => (format!("unpinned shard {shard}"), ""),
            Self::Disconnect(user) => (format!("disconnected a user of {}", user.app), ""),
        };
        EventDetails::Acted {
            by: by.into(),
            did,
            subject: subject.into(),
        }
    }

    /// The plan. `preview` is an error if the action is known to be impossible.
    pub fn plan(&self, seen: &ClusterView<'_>, preview: Result<Preview, String>) -> Plan {
        let mut state = DefaultHasher::new();
        let members = seen
            .members
            .map_err(|why| format!("No node has answered: {why}."));
        let says = members.and_then(|members| {
            self.hash_state(seen, members, &mut state);
            self.warnings(seen, members, &preview?)
        });
        Plan {
            blocked: says.as_ref().err().cloned(),
            says: says.unwrap_or_default(),
            expect: format!("{:016x}", state.finish()),
        }
    }

    fn hash_state(&self, seen: &ClusterView<'_>, members: &Members, state: &mut impl Hasher) {
        self.hash(state);
        match self {
            // The user is disconnected wherever it is by then.
            Self::Disconnect(_) => {}
            Self::DrainGateway(_) => {
                for gateway in &members.gateways {
                    (&gateway.name, gateway.incarnation).hash(state);
                }
                serving_gateways(seen, members).hash(state);
            }
            _ => {
                (members.map.version, &members.pins).hash(state);
                for node in &members.nodes {
                    (
                        &node.name,
                        node.incarnation,
                        seen.responds(node),
                        drains(node),
                    )
                        .hash(state);
                }
            }
        }
    }

    fn warnings(
        &self,
        seen: &ClusterView<'_>,
        members: &Members,
        preview: &Preview,
    ) -> Result<Vec<String>, String> {
        let node = |name: &NodeId| {
            let found = members.nodes.iter().find(|node| node.name == *name);
            found.ok_or_else(|| format!("{name} is not a member of the cluster."))
        };
        let moves = || {
            let told = preview.moves.iter().filter_map(|(shard, to)| {
                let (_, row) = members
                    .map
                    .rows
                    .iter()
                    .find(|(number, _)| number == shard)?;
                let from = &members.map.owner(row)?.id;
                (from != to).then(|| format!("Shard {shard} moves from {from} to {to}."))
            });
            told.collect::<Vec<_>>()
        };
        match self {
            Self::DrainGateway(name) => drain_gateway(seen, members, name),
            Self::Disconnect(_) => disconnect(seen, preview),
            _ if !members.has_leader() => {
                Err("The nodes have no leader, so nothing can be decided.".into())
            }
            Self::DrainNode(name) => drain_node(seen, members, node(name)?),
            Self::RemoveNode(name) => remove_node(members, node(name)?),
            Self::Move(..) => Ok([moves(), vec![NOTHING_LOST.into()]].concat()),
            Self::Pin(shard, name) => {
                let stays = format!(
                    "Shard {shard} stays at {name} while that node runs, whatever its load."
                );
                Ok([moves(), vec![stays]].concat())
            }
            Self::Unpin(shard) => Ok(vec![format!("The leader may move shard {shard} again.")]),
        }
    }
}

const NOTHING_LOST: &str = "Clients stay connected, and no message is lost.";

fn drain_node(
    seen: &ClusterView<'_>,
    members: &Members,
    node: &NodeInfo,
) -> Result<Vec<String>, String> {
    let name = &node.name;
    if drains(node) {
        return Err(format!("{name} is already drained or draining."));
    }
    let others = members.names(|other| other.name != *name && seen.can_own(other));
    if others.is_empty() {
        return Err(format!("No other node can take the shards of {name}."));
    }
    let mut says = vec![
        format!(
            "{name} gives {} to {}.",
            shards(node.shards as usize),
            list(&others)
        ),
        NOTHING_LOST.into(),
        format!("{name} takes shards again after its next start."),
    ];
    if let [only] = others[..] {
        says.push(format!(
            "Until then, shards can be left with one copy, at {only}."
        ));
    }
    let remaining =
        members.names(|other| other.name != *name && votes(other) && seen.responds(other));
    if remaining.len() * 2 <= members.names(votes).len() {
        says.push(format!(
            "Do not stop {name} yet: the majority needs its vote."
        ));
    }
    Ok(says)
}

fn remove_node(members: &Members, node: &NodeInfo) -> Result<Vec<String>, String> {
    let name = &node.name;
    let copies = members
        .standbys
        .iter()
        .filter(|shard| shard.in_sync.contains(name));
    match node.shards as usize + copies.count() {
        0 => Ok(vec![
            format!("{name} leaves the cluster, and stops if it is running."),
            format!(
                "The cluster then has {}.",
                counted(members.nodes.len() as u64 - 1, "node")
            ),
        ]),
        held => Err(format!(
            "{name} has copies of {}. Drain it first.",
            shards(held)
        )),
    }
}

/// The gateways that accept clients.
fn serving_gateways<'a>(seen: &ClusterView<'_>, members: &'a Members) -> Vec<&'a str> {
    let names = members.gateways.iter().map(|gateway| &gateway.name);
    let serving = names.filter(|name| {
        seen.stats_cache
            .gateway(name)
            .is_some_and(|stats| !stats.drains)
    });
    serving.map(GatewayId::as_str).collect()
}

fn drain_gateway(
    seen: &ClusterView<'_>,
    members: &Members,
    name: &GatewayId,
) -> Result<Vec<String>, String> {
    let Some(stats) = seen.stats_cache.gateway(name) else {
        return Err(format!(
            "No figures arrive from {name}, so an order would not reach it. Stop it with SIGTERM."
        ));
    };
    if stats.drains {
        return Err(format!("{name} is already draining."));
    }
    let mut others = serving_gateways(seen, members);
    others.retain(|other| *other != name.as_str());
    if others.is_empty() {
        return Err(format!("No other gateway can take the clients of {name}."));
    }
    Ok(vec![
        format!(
            "{name} asks its {} to reconnect, a few at a time.",
            counted(stats.clients.into(), "client")
        ),
        format!("The load balancer sends them to {}.", list(&others)),
        format!("Then {name} exits. Its service manager may start it again."),
    ])
}

fn disconnect(seen: &ClusterView<'_>, preview: &Preview) -> Result<Vec<String>, String> {
    if publishing_gateway(seen).is_none() {
        return Err(NO_MESSENGER.into());
    }
    let gateways: Vec<_> = preview.gateways.iter().map(GatewayId::as_str).collect();
    if gateways.is_empty() {
        return Err("The user is not connected at any gateway.".into());
    }
    Ok(vec![
        format!(
            "All connections of the user are closed, at {}.",
            list(&gateways)
        ),
        "The user can sign in again, unless your backend refuses that.".into(),
    ])
}

/// Why there is no [`publishing_gateway`].
pub const NO_MESSENGER: &str = "No figures arrive from any gateway, so an order would reach none.";

/// A gateway that can publish for an operator.
pub fn publishing_gateway(seen: &ClusterView<'_>) -> Option<GatewayId> {
    let fresh = seen
        .stats_cache
        .gateways
        .iter()
        .filter_map(|(name, heard)| Some((heard.fresh()?.drains, heard.age, name)));
    fresh.min().map(|(.., name)| name.clone())
}

#[cfg(test)]
mod tests {
    use proto::id::Incarnation;

    use super::*;
    use crate::world::World;

    fn plan(world: &World, action: &Action) -> Plan {
        action.plan(&world.seen(), Ok(Preview::default()))
    }

    #[test]
    fn a_drain_names_its_risks_and_is_blocked_without_another_node() {
        let mut world = World::new(3, 2);
        let drain = Action::DrainNode("n1".parse().unwrap());
        let healthy = plan(&world, &drain).says;
        assert_eq!(
            (healthy[0].as_str(), healthy.len()),
            ("n1 gives 4 shards to n2 and n3.", 3)
        );
        world.kill(2);
        assert_eq!(
            plan(&world, &drain).says[3..],
            [
                "Until then, shards can be left with one copy, at n2.",
                "Do not stop n1 yet: the majority needs its vote.",
            ]
        );
        world.kill(1);
        let blocked = plan(&world, &drain);
        assert_eq!(
            blocked.refusal(&blocked.expect),
            Some("No other node can take the shards of n1.")
        );
    }

    #[test]
    fn a_plan_expires_with_the_changes_that_concern_it() {
        let actions = [
            Action::DrainNode("n1".parse().unwrap()),
            Action::DrainGateway("g1".parse().unwrap()),
        ];
        let refused_after = |change: fn(&mut World)| {
            let mut world = World::new(3, 3);
            let plans = actions
                .each_ref()
                .map(|action| (action, plan(&world, action).expect));
            change(&mut world);
            plans.map(|(action, expect)| plan(&world, action).refusal(&expect).is_some())
        };
        assert_eq!(
            refused_after(|world| world.gateway("g1").clients += 1),
            [false, false]
        );
        assert_eq!(
            refused_after(|world| world.members.map.version += 1),
            [true, false]
        );
        assert_eq!(refused_after(|world| world.kill(2)), [true, false]);
        assert_eq!(
            refused_after(|world| world.members.nodes[0].incarnation = Some(Incarnation(9))),
            [true, false]
        );
        assert_eq!(
            refused_after(|world| world.members.gateways[0].incarnation = Incarnation(9)),
            [false, true]
        );
        assert_eq!(
            refused_after(|world| world.gateway("g2").drains = true),
            [false, true]
        );
    }

    #[test]
    fn the_last_gateway_is_not_drained() {
        let blocked = plan(
            &World::new(3, 1),
            &Action::DrainGateway("g1".parse().unwrap()),
        )
        .blocked;
        assert_eq!(
            blocked.unwrap(),
            "No other gateway can take the clients of g1."
        );
    }
}
