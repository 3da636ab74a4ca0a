//! The namespaces of each node, from which a gateway makes its [`NamespaceRules`].
//!
//! A beat has the digest of its node's table, and the reply to a request for the map has the table.
//! A node keeps its last table until its next one is known, and for a while after its last beat. Only
//! time in which other nodes are heard counts, so neither a restart nor a lost bus relaxes a rule.
//!
//! A node gets another table only by a restart. So no client is sent history from an incarnation
//! whose table is not known yet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::id::{Incarnation, NodeId, NodeRef};
use proto::namespace::Namespaces;
use proto::rules::NamespaceRules;
use proto::time::Timestamp;

/// After how long without an answer a table is requested again.
const RETRY: Duration = Duration::from_secs(1);
/// How long the table of a silent node stays in force.
const LINGER: Duration = Duration::from_secs(60);
/// A longer time without any beat does not count as silence of a node.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Most nodes that are remembered.
const NODES_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Tables {
    own: Arc<Namespaces>,
    /// `None` holds the first table, until the beat of a node has its digest.
    nodes: BTreeMap<Option<NodeId>, Holder>,
    /// The tables that some node has, by their digests.
    tables: BTreeMap<u64, Arc<Namespaces>>,
    namespace_rules: Arc<NamespaceRules>,
    /// The time in which beats have arrived, and when the last one did.
    hearing: (Duration, Option<Timestamp>),
}

#[derive(Debug, Default)]
struct Holder {
    /// The digest of its table in force.
    known: Option<u64>,
    /// The incarnation that is known to have this table.
    confirmed: Option<Incarnation>,
    /// The digest in its last beat.
    announced: u64,
    /// In the time of [`Tables::hearing`].
    heard_at: Duration,
    asked_at: Option<Timestamp>,
}

impl Tables {
    pub(super) fn new(first: Namespaces) -> Self {
        let mut all = Self {
            own: Arc::default(),
            nodes: BTreeMap::new(),
            tables: BTreeMap::new(),
            namespace_rules: Arc::default(),
            hearing: (Duration::ZERO, None),
        };
        all.insert(None, first);
        all
    }

    /// Sets the table of the gateway's own file.
    pub(super) fn set_own(&mut self, own: Namespaces) {
        self.own = Arc::new(own);
        self.rewrite();
    }

    pub(super) fn namespace_rules(&self) -> &Arc<NamespaceRules> {
        &self.namespace_rules
    }

    /// The digest of one node's table.
    pub(super) fn digest(&self) -> u64 {
        let mut holders = self.nodes.values().rev();
        holders.find_map(|holder| holder.known).unwrap_or_default()
    }

    /// Takes the digest in the beat of a node. Returns whether to ask it for its table.
    pub(super) fn beat(&mut self, now: Timestamp, from: &NodeRef, digest: u64) -> bool {
        let (hearing, last) = &mut self.hearing;
        *hearing += last
            .replace(now)
            .map_or(Duration::ZERO, |at| now.since(at).min(PAUSE_MAX));
        let (hearing, node) = (*hearing, Some(from.id.clone()));
        if self.nodes.len() >= NODES_MAX && !self.nodes.contains_key(&node) {
            return false;
        }
        let is_known = self.tables.contains_key(&digest);
        let is_asked = |holder: &Holder| {
            holder.announced == digest && holder.asked_at.is_some_and(|at| now.since(at) < RETRY)
        };
        let asks = !is_known && !self.nodes.values().any(is_asked);
        let holder = self.nodes.entry(node).or_default();
        let was = holder.known;
        (holder.announced, holder.heard_at) = (digest, hearing);
        holder.known = is_known.then_some(digest).or(was);
        holder.confirmed = is_known.then_some(from.incarnation);
        holder.asked_at = asks.then_some(now).or(holder.asked_at);
        let (known, count) = (holder.known, self.nodes.len());
        // A silent node stays while no other has a table.
        if known.is_some() {
            self.nodes.retain(|node, holder| {
                hearing - holder.heard_at < LINGER
                    && (node.is_some() || holder.known != Some(digest))
            });
        }
        if known != was || self.nodes.len() < count {
            self.prune();
        }
        asks
    }

    /// Takes the table in the reply of a node.
    pub(super) fn receive(&mut self, from: &NodeRef, table: Namespaces) {
        let node = Some(from.id.clone());
        let present = self
            .nodes
            .get(&node)
            .and_then(|holder| self.tables.get(&holder.known?));
        // A reply from before the upgrade can be late.
        let is_late = !table.is_whole() && present.is_some_and(|present| present.is_whole());
        if let Some(holder) = self.nodes.get_mut(&node).filter(|_| !is_late) {
            holder.confirmed = Some(from.incarnation);
            self.insert(node, table);
        }
    }

    /// Whether the table of an incarnation may be missing from the set of rules. Until the first beat, the
    /// first table stands for all nodes.
    pub(super) fn lacks(&self, node: &NodeRef) -> bool {
        let holder = self.nodes.get(&Some(node.id.clone()));
        self.hearing.1.is_some() && holder.is_none_or(|it| it.confirmed < Some(node.incarnation))
    }

    /// Returns whether to ask a node for its table now, without waiting for its beat.
    pub(super) fn asks(&mut self, now: Timestamp, node: &NodeId) -> bool {
        if self.nodes.len() >= NODES_MAX {
            return false;
        }
        let holder = self.nodes.entry(Some(node.clone())).or_default();
        holder.heard_at = self.hearing.0;
        let is_due = holder.asked_at.is_none_or(|at| now.since(at) >= RETRY);
        holder.asked_at = is_due.then_some(now).or(holder.asked_at);
        is_due
    }

    fn insert(&mut self, node: Option<NodeId>, table: Namespaces) {
        let digest = table.digest_as_sent();
        self.nodes.entry(node).or_default().known = Some(digest);
        for (_, holder) in self.nodes.iter_mut().filter(|(node, _)| node.is_some()) {
            holder.known = (holder.announced == digest)
                .then_some(digest)
                .or(holder.known);
        }
        let is_new = !self.tables.contains_key(&digest);
        self.tables.entry(digest).or_insert_with(|| Arc::new(table));
        if !self.prune() && is_new {
            self.rewrite();
        }
    }

    /// Drops the tables that no node has. Returns whether there were any.
    fn prune(&mut self) -> bool {
        let (nodes, count) = (&self.nodes, self.tables.len());
        self.tables
            .retain(|digest, _| nodes.values().any(|holder| holder.known == Some(*digest)));
        assert!(!self.tables.is_empty(), "a gateway keeps a table of a node");
        let has_dropped = self.tables.len() < count;
        if has_dropped {
            self.rewrite();
        }
        has_dropped
    }

    fn rewrite(&mut self) {
        let of_nodes = self.tables.values().cloned().collect();
        self.namespace_rules = Arc::new(NamespaceRules::new(Arc::clone(&self.own), of_nodes));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::channel::ChannelKey;
    use proto::format::Format;
    use proto::namespace::{ClientHistory, Namespace};

    use super::*;

    fn table(is_closed: bool) -> Namespaces {
        let entry = Namespace {
            pattern: "*".into(),
            app: None,
            history: Default::default(),
            standby: Default::default(),
            slow: Default::default(),
            presence: Default::default(),
            client_history: if is_closed {
                ClientHistory::None
            } else {
                ClientHistory::All
            },
            is_durable: false,
        };
        let mut table = Namespaces::new(vec![entry]);
        table.set_format(Format::Three);
        table
    }

    fn is_closed(tables: &Tables) -> bool {
        let key = ChannelKey {
            app: "app".parse().unwrap(),
            channel: "room".parse().unwrap(),
        };
        tables.namespace_rules().rules(&key).client_history == ClientHistory::None
    }

    fn beat(tables: &mut Tables, second: u64, node: usize, closes: bool, is_answered: bool) {
        let node = NodeRef {
            id: format!("n{node}").parse().unwrap(),
            incarnation: Incarnation(1),
        };
        if tables.beat(
            Timestamp(second * 1_000),
            &node,
            table(closes).digest_as_sent(),
        ) && is_answered
        {
            tables.receive(&node, table(closes));
        }
    }

    #[test]
    fn the_table_of_a_removed_node_ends_after_a_minute_in_which_others_are_heard() {
        let mut tables = Tables::new(table(true));
        beat(&mut tables, 0, 0, true, true);
        // The gateway has been without the bus for an hour.
        for second in 3_600..3_658 {
            beat(&mut tables, second, 1, false, true);
            assert!(is_closed(&tables), "{second}");
        }
        beat(&mut tables, 3_658, 1, false, true);
        assert!(!is_closed(&tables));
    }

    proptest! {
        /// Each step has a pause, the node that beats, whether it has been restarted with the new
        /// table, and whether its reply arrives.
        #[test]
        fn a_rolling_change_restricts_with_the_first_node_and_relaxes_with_the_last(
            restricts: bool,
            steps in prop::collection::vec((prop_oneof![0..2_u64, 100..9_000_u64], 0..3_usize, prop::bool::weighted(0.3), any::<bool>()), 1..25),
        ) {
            let (mut tables, mut second, mut closes) = (Tables::new(table(!restricts)), 0, [!restricts; 3]);
            (0..3).for_each(|node| beat(&mut tables, 0, node, !restricts, true));
            for (pause, node, is_restarted, is_answered) in steps {
                second += pause;
                closes[node] = if is_restarted { restricts } else { closes[node] };
                let has_changed = is_closed(&tables) == restricts;
                beat(&mut tables, second, node, closes[node], is_answered);
                prop_assert!(!has_changed || is_closed(&tables) == restricts, "the rule has \
                    flapped");
                prop_assert!(restricts || !closes.contains(&true) || is_closed(&tables));
            }
            (0..3).for_each(|node| beat(&mut tables, second + 1, node, closes[node], true));
            prop_assert_eq!(is_closed(&tables), closes.contains(&true));
        }
    }
}
