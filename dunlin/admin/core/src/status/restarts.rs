//! The processes that stop or start as planned. Their silence is expected for a while, and is no
//! reason for alarm.

use std::time::Duration;

use proto::id::GatewayId;
use proto::inspection::{EventKind, GatewayInfo, NodeInfo};
use proto::time::UnixTime;

use crate::events::journal::{GATEWAYS_HEARD, unheard_gateways};
use crate::status::cluster_view::{ClusterView, Members, drains};
use crate::status::findings::gateways::ended;
use crate::wire::entry::GatewayEvent;

/// For how long after announcing its stop a node may be away. It covers the drain and the next start.
const NODE_AWAY: Duration = Duration::from_secs(180);
/// For how long after announcing its stop a gateway may fall silent. Its drain can take minutes.
const GATEWAY_DRAINS: Duration = Duration::from_secs(3_600);
/// For how long after its start a node gets its shards back.
const NODE_RETURNS: Duration = Duration::from_secs(120);
/// The time from the last move of a node's shards until it has ended, and another node leads.
const ELECTION: Duration = Duration::from_secs(10);
/// The longest time between two stops of one rollout.
const ROLLOUT_PAUSE: Duration = Duration::from_secs(120);
/// The time in which a new process answers a request for stats.
const FIRST_STATS: Duration = Duration::from_secs(5);

impl ClusterView<'_> {
    /// Whether a node has handed over its shards, and has fallen silent since. Its next process
    /// registers before gossip and stats show it.
    pub(crate) fn restarts(&self, node: &NodeInfo) -> bool {
        let is_silent = !self.responds(node) || self.stats_cache.node(&node.name).is_none();
        let is_away = node.shards == 0 && self.has_begun_to_drain(node);
        is_silent && (is_away || self.has_returned(node, FIRST_STATS))
    }

    /// Whether a node has handed over its last shards within the time of an election.
    pub(crate) fn has_just_stopped(&self, node: &NodeInfo) -> bool {
        let is_recent = |kind| self.has_event(kind, node, ELECTION);
        node.shards == 0
            && self.has_begun_to_drain(node)
            && (is_recent(EventKind::Drains) || is_recent(EventKind::Moved))
    }

    /// The sentence about the nodes that hand over their shards, or get them back.
    pub(crate) fn handover(&self, members: &Members) -> Option<String> {
        let nodes = members.nodes.iter();
        if let Some(node) = nodes.clone().find(|node| self.has_begun_to_drain(node)) {
            return Some(format!("{} hands over its shards.", node.name));
        }
        let returned = nodes.filter(|node| self.has_returned(node, NODE_RETURNS));
        let latest_first = self.journal.iter().rev();
        let mut starts = latest_first.filter(|entry| entry.is(EventKind::Started));
        let node = starts.find_map(|start| {
            returned
                .clone()
                .find(|node| node.name.as_str() == start.subject())
        })?;
        Some(format!("{} has restarted. Shards are moving.", node.name))
    }

    /// Whether a gateway or a node has lately stopped as planned, so that others may follow.
    pub(crate) fn is_rolling_out(&self) -> bool {
        let has_drained = |node: &NodeInfo| self.has_event(EventKind::Drains, node, ROLLOUT_PAUSE);
        ended(self, ROLLOUT_PAUSE)
            .iter()
            .any(|gateway| !gateway.has_failed)
            || self
                .members
                .is_ok_and(|members| members.nodes.iter().any(has_drained))
    }

    /// Whether a gateway has announced its stop.
    pub(crate) fn stops(&self, gateway: &GatewayInfo) -> bool {
        ended(self, GATEWAY_DRAINS).iter().any(|ended| {
            ended.name == gateway.name.as_str() && !ended.has_failed && !ended.is_replaced
        })
    }

    /// The gateways without current stats, except those that stop or have only just started.
    pub(crate) fn gateways_owing_stats<'m>(&self, members: &'m Members) -> Vec<&'m str> {
        let owing = members.gateways.iter().filter(|gateway| {
            self.stats_cache.gateway(&gateway.name).is_none()
                && !self.stops(gateway)
                && !self.has_just_started(gateway)
        });
        owing.map(|gateway| gateway.name.as_str()).collect()
    }

    /// The gateways with clients that a node, which has just started, has not heard yet. Later it
    /// [records](crate::events::journal::Journal::record_vanished) that they have failed.
    pub(crate) fn unheard_gateways(&self, members: &Members) -> Vec<&str> {
        let is_new = |node| self.has_event(EventKind::Started, node, 2 * GATEWAYS_HEARD);
        if !members.nodes.iter().any(is_new) {
            return Vec::new();
        }
        unheard_gateways(self.journal, &members.gateways)
            .filter_map(|entry| Some(&entry.of_gateway()?.1.id))
            .filter(|name| self.stats_cache.gateway(name).is_none())
            .map(GatewayId::as_str)
            .collect()
    }

    /// The living processes without current stats, except those that stop or have only just started.
    pub(crate) fn owing_stats<'m>(&self, members: &'m Members) -> Vec<&'m str> {
        let mut names = members.names(|node| {
            self.responds(node)
                && self.stats_cache.node(&node.name).is_none()
                && !self.restarts(node)
                && !self.has_event(EventKind::Started, node, FIRST_STATS)
        });
        names.extend(self.gateways_owing_stats(members));
        names
    }

    /// The incarnation of a gateway is the time of its start. Its notice follows when it is ready.
    fn has_just_started(&self, gateway: &GatewayInfo) -> bool {
        let is_recent = |at: UnixTime| at <= self.now && self.now.since(at) < FIRST_STATS;
        let latest_first = self.journal.iter().rev();
        is_recent(UnixTime(gateway.incarnation.0))
            || latest_first
                .take_while(|entry| is_recent(entry.at))
                .filter_map(|entry| entry.of_gateway())
                .any(|(event, its, _)| event == GatewayEvent::Started && its.id == gateway.name)
    }

    fn has_begun_to_drain(&self, node: &NodeInfo) -> bool {
        drains(node) && self.has_event(EventKind::Drains, node, NODE_AWAY)
    }

    fn has_returned(&self, node: &NodeInfo, within: Duration) -> bool {
        self.has_event(EventKind::Started, node, within)
            && self.has_event(EventKind::Drains, node, NODE_AWAY + within)
    }

    fn has_event(&self, kind: EventKind, node: &NodeInfo, within: Duration) -> bool {
        let latest_first = self.journal.iter().rev();
        latest_first
            .take_while(|entry| self.now.since(entry.at) < within)
            .any(|entry| entry.is(kind) && entry.subject() == node.name.as_str())
    }
}
