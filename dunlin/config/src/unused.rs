//! The keys of `[[namespaces]]` that a role does not use. Nodes and gateways both accept all keys, so
//! that one table can serve both, and a key in the wrong file would otherwise go unnoticed.

use std::collections::BTreeMap;

use proto::namespace::HistoryLimits;

use super::file::{
    AckConfig, ClientHistoryConfig, NamespaceConfig, PresenceConfig, SlowConfig, StandbyConfig,
};

/// Most patterns that are named for a key.
const PATTERNS_MAX: usize = 5;

/// The keys that only gateways use, and whether an entry changes them.
fn of_gateways(entry: &NamespaceConfig) -> Vec<(&'static str, bool)> {
    vec![
        (
            "client_history",
            entry.client_history != ClientHistoryConfig::default(),
        ),
        ("presence", entry.presence != PresenceConfig::default()),
        ("slow", entry.slow != SlowConfig::default()),
    ]
}

/// The keys that decide what nodes keep, and whether an entry changes them.
fn of_nodes(entry: &NamespaceConfig) -> Vec<(&'static str, bool)> {
    let (history, usual) = (entry.namespace().history, HistoryLimits::default());
    vec![
        ("ack", entry.ack != AckConfig::default()),
        ("standby", entry.standby != StandbyConfig::default()),
        (
            "history_publications",
            history.publications != usual.publications,
        ),
        ("history_age_s", history.age != usual.age),
        ("history_age_from", history.ages_from_latest),
        ("history_bytes", history.bytes != usual.bytes),
    ]
}

impl super::Node {
    /// A line for the log, if the namespaces have keys that only gateways use.
    pub fn unused_keys(&self) -> Option<String> {
        let keys = changed_keys(&self.namespaces, of_gateways)?;
        Some(format!(
            "a node does not use these keys of [[namespaces]], so the gateways' configuration file must have them: {keys}"
        ))
    }
}

impl super::Gateway {
    /// A line for the log, if the namespaces have keys that only nodes enforce.
    pub fn unused_keys(&self) -> Option<String> {
        let keys = changed_keys(&self.namespaces, of_nodes)?;
        Some(format!(
            "a gateway stores nothing, so the nodes' configuration file must have these keys of [[namespaces]]: {keys}"
        ))
    }
}

/// Each key that differs from its default, with the patterns of its entries.
fn changed_keys(
    entries: &[NamespaceConfig],
    keys: fn(&NamespaceConfig) -> Vec<(&'static str, bool)>,
) -> Option<String> {
    let mut patterns: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for entry in entries {
        for (key, _) in keys(entry)
            .into_iter()
            .filter(|(_, is_changed)| *is_changed)
        {
            patterns.entry(key).or_default().push(&entry.r#match);
        }
    }
    let describe = |(key, patterns): (&str, Vec<&str>)| {
        let (named, more) = patterns.split_at(patterns.len().min(PATTERNS_MAX));
        match more.len() {
            0 => format!("{key} ({})", named.join(", ")),
            more => format!("{key} ({} and {more} more)", named.join(", ")),
        }
    };
    let described: Vec<String> = patterns.into_iter().map(describe).collect();
    (!described.is_empty()).then(|| described.join(", "))
}
