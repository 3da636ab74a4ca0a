//! The rules in force at a gateway, from the tables of all nodes and its own.
//!
//! Each table is matched by itself, and the results are combined:
//!
//! | keys | in force |
//! |---|---|
//! | `history_…`, `ack`, `standby` | the owner's. A gateway assumes the shortest history |
//! | `client_history` | `none` if any table says so |
//! | `presence`, `slow` | what the gateway's entry states; otherwise `count` or `gap` if any node says so |
//!
//! So a rolling change restricts with the first node, and relaxes with the last. Before format 3,
//! nodes do not send the last two rows, and the gateway's own file decides whether it offers recovery.

use std::sync::Arc;

use super::ChannelRules;
use crate::channel::ChannelKey;
use crate::namespace::{ClientHistory, HistoryLimits, Key, Namespace, Namespaces, Slow, Standby};

/// An immutable snapshot. A new one replaces it as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamespaceRules {
    own: Arc<Namespaces>,
    /// Each distinct table of the nodes.
    of_nodes: Vec<Arc<Namespaces>>,
}

/// The entry that has decided a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin<'a> {
    /// None has.
    Default,
    /// One in the gateway's file.
    Gateway(&'a Namespace),
    /// One in the file of a node.
    Nodes(&'a Namespace),
}

/// The rules of a gateway that has heard no node.
impl From<Namespaces> for NamespaceRules {
    fn from(own: Namespaces) -> Self {
        Self::new(Arc::new(own), Vec::new())
    }
}

impl NamespaceRules {
    /// Combines the table of a gateway with the distinct ones of the nodes.
    pub fn new(own: Arc<Namespaces>, of_nodes: Vec<Arc<Namespaces>>) -> Self {
        Self { own, of_nodes }
    }

    /// The rules of a channel. The time is linear in the number of entries, so ask once for a
    /// request, and never for a recipient.
    pub fn rules(&self, key: &ChannelKey) -> ChannelRules<'_> {
        let mut rules = self.own.rules(key);
        let own = self.own.entry(key);
        let is_open = |key| own.is_none_or(|(at, _)| !self.own.states(at, key));
        // Without a history in its own file, a gateway offers none.
        let mut is_first = rules.history.publications > 0;
        for table in &self.of_nodes {
            let theirs = table.rules(key);
            (rules.standby, rules.is_durable) = (theirs.standby, theirs.is_durable);
            rules.asks_for_disk = theirs.asks_for_disk;
            if table.is_whole()
                && (std::mem::take(&mut is_first)
                    || theirs.history.publications < rules.history.publications)
            {
                rules.history = theirs.history;
            }
            if theirs.client_history == ClientHistory::None {
                rules.client_history = ClientHistory::None;
            }
            if theirs.counts_members && is_open(Key::Presence) {
                (rules.presence, rules.counts_members) = (theirs.presence, true);
            }
            if theirs.slow == Slow::Gap && is_open(Key::Slow) {
                rules.slow = theirs.slow;
            }
        }
        rules
    }

    /// Whether clients could read the history of a channel under earlier rules, and cannot under these.
    pub fn hides_more_than(&self, earlier: &Self, key: &ChannelKey) -> bool {
        self.rules(key).client_history == ClientHistory::None
            && earlier.rules(key).client_history == ClientHistory::All
    }

    /// The history that each node would keep of a channel.
    pub fn histories(&self, key: &ChannelKey) -> impl Iterator<Item = &HistoryLimits> {
        let own = self.of_nodes.is_empty().then_some(&self.own);
        let tables = self.of_nodes.iter().chain(own);
        tables.map(move |table| table.rules(key).history)
    }

    /// The entries of all tables, those of nodes first.
    pub fn entries(&self) -> impl Iterator<Item = &Namespace> {
        let tables = self.of_nodes.iter().chain([&self.own]);
        tables.flat_map(|table| table.iter())
    }

    /// Where a key that gateways apply gets its value for a channel.
    pub fn origin(&self, channel: &ChannelKey, key: Key) -> Origin<'_> {
        fn deciding<'a>(
            table: &'a Namespaces,
            channel: &ChannelKey,
            key: Key,
        ) -> Option<&'a Namespace> {
            match key {
                Key::ClientHistory => table.hiding_entry(channel),
                key => table.deciding(channel, &[key]),
            }
        }
        let mut tables = self.of_nodes.iter();
        let of_nodes = tables.find_map(|table| deciding(table, channel, key));
        match (of_nodes, deciding(&self.own, channel, key)) {
            (Some(entry), Some(own)) if key.value(Some(entry)) == key.value(Some(own)) => {
                Origin::Nodes(entry)
            }
            (_, Some(own)) => Origin::Gateway(own),
            (Some(entry), None) => Origin::Nodes(entry),
            (None, None) => Origin::Default,
        }
    }

    /// Each value in the gateway's file that has no effect, or that takes the effect from one of the
    /// nodes. The first text names it, and the second says what holds.
    pub fn conflicts(&self) -> impl Iterator<Item = (String, String)> {
        self.disagreements().filter_map(|(entry, key, theirs)| {
            let value = key.value(theirs);
            let why = match key {
                _ if key.is_for_clients() && value == key.value(None) => return None,
                Key::Slow | Key::Presence => {
                    format!(
                        "this gateway's file overrides {value} of the nodes; remove the key here"
                    )
                }
                _ => format!("the nodes have {value}; write it into the nodes' file"),
            };
            Some((key.in_entry(entry), why))
        })
    }

    /// What the gateway's file changes for clients, beyond the tables of the nodes.
    pub fn own_keys(&self) -> impl Iterator<Item = String> {
        let effective = self.disagreements().filter(|(entry, key, _)| {
            key.restricts_clients(entry) || matches!(key, Key::Slow | Key::Presence)
        });
        effective.map(|(entry, key, _)| key.in_entry(entry))
    }

    /// The gateway's keys whose value no node has, with the entry of one node for these channels.
    fn disagreements(&self) -> impl Iterator<Item = (&Namespace, Key, Option<&Namespace>)> {
        self.own.stated().filter_map(|(entry, key)| {
            let mut differing = None;
            for table in &self.of_nodes {
                let theirs = table.covering(entry).map(|(_, theirs)| theirs);
                let is_unknown = !table.is_whole()
                    && (key == Key::HistoryAgeFrom || key == Key::Ack && entry.is_durable);
                let is_durable_anyway = key == Key::Ack
                    && entry.is_durable
                    && table.is_durable_by_default()
                    && theirs.is_none_or(|theirs| theirs.standby != Standby::None);
                if key.value(theirs) == key.value(Some(entry)) || is_unknown || is_durable_anyway {
                    return None;
                }
                differing = Some((entry, key, theirs));
            }
            differing
        })
    }
}

impl Namespaces {
    /// The entry that applies to a channel, if it has one of these keys.
    pub fn deciding(&self, channel: &ChannelKey, keys: &[Key]) -> Option<&Namespace> {
        let (at, entry) = self.entry(channel)?;
        keys.iter()
            .any(|key| self.states(at, *key))
            .then_some(entry)
    }
}

#[cfg(test)]
mod tests;
