//! Makes the list of the busiest channels from the answers of owners and the stats of gateways.

use std::collections::BTreeMap;
use std::str::FromStr;

use proto::console::hidden_name;
use proto::id::NodeId;
use proto::inspection::Answer;
use proto::shard::ShardId;

use crate::stats::cache::LISTED_MAX;
use crate::stats::hot::ListedChannel;
use crate::status::cluster_view::ClusterView;
use crate::status::overview::largest;
use crate::wire::api::inspect::{BusiestChannels, BusyChannel, BusyNode};

/// Which channels are listed, and in which order.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection {
    pub order: Order,
    pub shard: Option<ShardId>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    /// The channels that owners list, by their load there.
    #[default]
    Load,
    /// Also those that gateways list, by deliveries plus load.
    Deliveries,
}

impl FromStr for Order {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "load" => Ok(Self::Load),
            "deliveries" => Ok(Self::Deliveries),
            _ => Err("expected load or deliveries"),
        }
    }
}

impl BusiestChannels {
    /// The channels of the nodes that were asked, and why some have not answered. It names no user.
    pub fn of(
        seen: &ClusterView<'_>,
        answers: Vec<(NodeId, Answer)>,
        selection: Selection,
    ) -> Self {
        let (mut of_owners, mut nodes, mut loads) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (node, answer) in answers {
            let (period_ms, channels, problem) = match answer {
                Answer::Busiest(info) => (info.period_ms, info.channels, None),
                Answer::Unavailable(why) => (0, Vec::new(), Some(why)),
                _ => (
                    0,
                    Vec::new(),
                    Some("unexpected answer from the node".into()),
                ),
            };
            nodes.push(BusyNode {
                name: node.to_string(),
                period_ms,
                problem,
            });
            let load = channels
                .first()
                .map(|busy| busy.load_per_s / busy.load_ratio);
            of_owners.extend(channels.into_iter().map(|busy| (node.clone(), busy)));
            loads.insert(node, load);
        }
        let deliveries = seen.deliveries();
        let mut listed = deliveries.join(of_owners);
        listed.retain(|one| selection.shard.is_none_or(|shard| shard == one.busy.shard));
        if selection.order == Order::Load {
            listed.retain(|one| one.owner.is_some());
            listed.sort_by(|this, other| {
                let loads = other.busy.load_per_s.total_cmp(&this.busy.load_per_s);
                loads.then_with(|| this.busy.key.cmp(&other.busy.key))
            });
        }
        let channels = listed.iter().filter_map(|listed| {
            let owner = listed.owner.as_ref();
            let owner = owner.or_else(|| seen.members.ok()?.owner(listed.busy.shard))?;
            Some(BusyChannel::of(owner, *loads.get(owner)?, listed))
        });
        Self {
            channels: channels.take(LISTED_MAX).collect(),
            nodes,
            largest: largest(seen.stats_cache, &deliveries),
            notes: deliveries.notes(),
        }
    }
}

impl BusyChannel {
    /// `node_load`: the load of all channels of its owner.
    fn of(node: &NodeId, node_load: Option<f64>, listed: &ListedChannel) -> Self {
        let rounded = |value: f64, digits: i32| {
            let scale = 10_f64.powi(digits);
            (value * scale).round() / scale
        };
        let ListedChannel { busy, audience, .. } = listed;
        let (link, load_ratio) = match (&listed.owner, busy.is_shared) {
            (Some(_), true) => ("shared", busy.load_ratio),
            (Some(_), false) => ("direct", busy.load_ratio),
            (None, _) => (
                "unknown",
                node_load.map_or(0.0, |all| (busy.load_per_s / all).min(1.0)),
            ),
        };
        let (name, hidden) = (&busy.key.channel, hidden_name(&busy.key));
        // This keeps the whole prefix of a user's own channel.
        let of_user = Some(name.without_user()).filter(|shown| *shown != name.as_str());
        Self {
            app: busy.key.app.to_string(),
            channel: of_user
                .or(hidden.as_deref())
                .unwrap_or(name.as_str())
                .into(),
            shard: busy.shard.0,
            node: node.to_string(),
            publications_per_s: rounded(busy.publications_per_s, 1),
            gateways: busy.gateways,
            subscribers: busy.subscribers,
            mean_bytes: busy.bytes_mean,
            link: link.into(),
            load_per_s: rounded(busy.load_per_s, 1),
            load_ratio: rounded(load_ratio, 4),
            reason: busy.reason.map(|reason| reason.as_str().into()),
            deliveries_per_s: audience.map(|audience| rounded(audience.deliveries_per_s, 1)),
            reach: audience.map(|audience| rounded(audience.reach, 4)),
            is_hidden: hidden.is_some(),
            is_lower_bound: audience.is_some_and(|audience| audience.is_lower_bound),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::id::{Incarnation, NodeRef};
    use proto::inspection::BusiestInfo;

    use super::*;
    use crate::stats::deliveries::tests::{after, post};
    use crate::world::{World, busy, key};

    fn list(order: Order, shard: Option<u16>) -> BusiestChannels {
        let mut world = World::new(3, 1);
        let famous = after(20, |second| vec![post(0, "famous", second, 4_000)]);
        world.gateway("g1").deliveries = Some(famous);
        let answer = |name: &str, extra: f64| {
            let channel = |n| busy(key(&format!("{name}-{n}")), 10.0 + f64::from(n) + extra);
            Answer::Busiest(BusiestInfo {
                node: NodeRef {
                    id: name.parse().unwrap(),
                    incarnation: Incarnation(1),
                },
                period_ms: 10_000,
                channels: (0..40).map(channel).collect(),
            })
        };
        let answers = [
            ("n1", answer("n1", 0.0)),
            ("n2", Answer::Unavailable("node n2 did not answer".into())),
            ("n3", answer("n3", 0.5)),
        ];
        let answers = answers.map(|(node, answer)| (node.parse().unwrap(), answer));
        let shard = shard.map(ShardId);
        BusiestChannels::of(&world.seen(), answers.into(), Selection { order, shard })
    }

    fn first(list: &BusiestChannels) -> Vec<&str> {
        list.channels
            .iter()
            .take(3)
            .map(|busy| &*busy.channel)
            .collect()
    }

    #[test]
    fn the_order_by_load_has_only_the_channels_of_the_owners() {
        let list = list(Order::Load, None);
        assert_eq!(
            (list.channels.len(), first(&list)),
            (50, vec!["n3-39", "n1-39", "n3-38"])
        );
        let problems: Vec<_> = list.nodes.iter().map(|node| &node.problem).collect();
        assert!(matches!(problems[..], [None, Some(why), None] if why.contains("did not answer")));
    }

    #[test]
    fn the_order_by_deliveries_adds_the_channels_of_the_gateways() {
        assert_eq!(
            first(&list(Order::Deliveries, None)),
            ["famous", "n3-39", "n1-39"]
        );
        assert_eq!(first(&list(Order::Deliveries, Some(3))), ["famous"]);
    }
}
