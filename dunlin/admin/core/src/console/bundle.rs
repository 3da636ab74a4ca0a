//! The files of a support bundle.
//!
//! A bundle is given to other people, so it has less than the scope `cluster:read` shows. Settings
//! mask their secrets themselves. This module also removes the keys of apps, the names of channels
//! (which often contain the id of a user), and causes of conditions that can quote rejected input.
//! Any word in the path of a URL can be a secret, so no file has such a path.

use std::collections::BTreeMap;

use proto::condition::Condition;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::stats::cache::StatsCache;
use crate::status::cluster_view::ClusterView;
use crate::status::overview::Overview;
use crate::text::escape;
use crate::wire::admin_request::{MissingPeer, Peer};

/// The folder that has all files.
pub const FOLDER: &str = "dunlin-support";

/// Says by the name of a condition whether its causes can have secrets or contents.
type IsQuoting = fn(&str) -> bool;

/// `manifest.json`, the first file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Milliseconds since 1970.
    pub at: u64,
    /// The process that has made the bundle.
    pub by: String,
    pub processes: Vec<PeerVersion>,
    pub unanswered: Vec<MissingPeer>,
    /// Why `unanswered` may lack processes.
    pub incomplete: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerVersion {
    #[serde(flatten)]
    pub peer: Peer,
    pub version: String,
    pub commit: String,
}

/// What one process adds to a bundle.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Description {
    /// The response of `/admin/status`, with the format and the readiness.
    pub process: Value,
    pub conditions: Vec<Condition>,
    /// The settings of its start, without apps.
    pub configuration: Value,
    /// The present apps.
    pub apps: Vec<Value>,
    pub metrics: String,
}

impl Description {
    /// Removes what must not be in a bundle, before it leaves the process.
    #[must_use]
    pub fn redacted(mut self, is_quoting: IsQuoting) -> Self {
        redact(&mut self.conditions, is_quoting);
        if let Some(settings) = self.configuration.as_object_mut() {
            settings.remove("apps");
        }
        for key in self.apps.iter_mut().filter_map(|app| app.get_mut("key")) {
            *key = "***".into();
        }
        shorten_urls(&mut self.configuration);
        self.apps.iter_mut().for_each(shorten_urls);
        self
    }
}

/// The state of the cluster, computed from stats that have nothing private.
pub fn overview(seen: &ClusterView<'_>, is_quoting: IsQuoting) -> Overview {
    let mut stats_cache = StatsCache::default();
    stats_cache.nodes.clone_from(&seen.stats_cache.nodes);
    stats_cache.gateways.clone_from(&seen.stats_cache.gateways);
    for node in stats_cache.nodes.values_mut() {
        redact(&mut node.stats.conditions, is_quoting);
        node.stats.busy.clear();
    }
    for gateway in stats_cache.gateways.values_mut() {
        redact(&mut gateway.stats.conditions, is_quoting);
        gateway.stats.gap_in = None;
    }
    let mut conditions = seen.conditions.to_vec();
    redact(&mut conditions, is_quoting);
    Overview::of(&ClusterView {
        stats_cache: &stats_cache,
        conditions: &conditions,
        ..*seen
    })
}

fn redact(conditions: &mut [Condition], is_quoting: IsQuoting) {
    for condition in conditions {
        let is_quoting = is_quoting(&condition.name);
        let causes = condition.causes.iter().map(|(subject, cause)| {
            let cause = if is_quoting {
                "the cause is left out; `dunlin status` shows it"
            } else {
                cause
            };
            (with_short_endpoint(subject), with_short_urls(cause))
        });
        condition.causes = causes.collect();
    }
}

fn shorten_urls(value: &mut Value) {
    match value {
        Value::String(text) if text.contains("://") => *text = with_short_urls(text),
        Value::Array(values) => values.iter_mut().for_each(shorten_urls),
        Value::Object(members) => members.values_mut().for_each(shorten_urls),
        _ => {}
    }
}

/// A webhook without a name of its own is named by the host and path of its URL. Leaves the host, and
/// four digits of a hash that tell such names apart.
fn short_name(name: &str) -> String {
    match name.split_once('/') {
        Some((host, path)) if !name.contains("://") && !path.starts_with("***") => {
            let hash = Sha256::digest(name);
            format!("{host}/***{:02x}{:02x}", hash[0], hash[1])
        }
        _ => with_short_urls(name),
    }
}

/// The subject of a condition, which may be `endpoint NAME of app ID`.
fn with_short_endpoint(subject: &str) -> String {
    let parts = subject
        .strip_prefix("endpoint ")
        .and_then(|rest| rest.rsplit_once(" of app "));
    match parts {
        Some((name, app)) => format!("endpoint {} of app {app}", short_name(name)),
        None => with_short_urls(subject),
    }
}

fn with_short_labels(metrics: &str) -> String {
    let mut before = "";
    let pieces = metrics.split('"').map(|piece| {
        match std::mem::replace(&mut before, piece).ends_with("endpoint=") {
            true => short_name(piece),
            false => with_short_urls(piece),
        }
    });
    Vec::from_iter(pieces).join("\"")
}

/// Leaves only scheme, host and port of each URL.
fn with_short_urls(text: &str) -> String {
    let shorten = |word: &str| {
        let (scheme, rest) = word.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let host = authority.rsplit('@').next()?;
        Some(format!(
            "{scheme}://{host}{}",
            if path.is_empty() { "" } else { "/***" }
        ))
    };
    let words = text
        .split(' ')
        .map(|word| shorten(word).unwrap_or_else(|| word.into()));
    words.collect::<Vec<_>>().join(" ")
}

/// The paths below [`FOLDER`] with their texts, in which no character can control a terminal.
pub fn files(
    overview: &Overview,
    described: &BTreeMap<Peer, Description>,
    unanswered: Vec<MissingPeer>,
    incomplete: Option<String>,
    is_quoting: IsQuoting,
) -> Vec<(String, String)> {
    // Processes of earlier releases leave some paths in.
    let file = |path: &str, value: &Value| {
        let mut value = value.clone();
        shorten_urls(&mut value);
        (
            format!("{path}.json"),
            escape::json(format_args!("{value:#}\n")),
        )
    };
    let versions = described.iter().map(|(peer, description)| {
        let text = |key: &str| description.process[key].as_str().unwrap_or_default().into();
        PeerVersion {
            peer: peer.clone(),
            version: text("version"),
            commit: text("commit"),
        }
    });
    let manifest = Manifest {
        at: overview.at,
        by: overview.seen_by.clone(),
        processes: versions.collect(),
        unanswered,
        incomplete,
    };
    let mut cluster = json!(overview);
    if let Some(parts) = cluster.as_object_mut() {
        let left_out = ["findings", "events", "hot", "largest", "top_shards"];
        parts.retain(|name, _| !left_out.contains(&name.as_str()));
    }
    let mut files = vec![
        file("manifest", &json!(manifest)),
        file("status", &json!(overview.findings)),
        file("events", &json!(overview.events)),
        file("cluster", &cluster),
    ];
    for (peer, description) in described {
        // The names of processes have neither dots nor slashes.
        let path = |name: &str| format!("{}s/{}/{name}", peer.role.as_str(), peer.name);
        let mut conditions = description.conditions.clone();
        redact(&mut conditions, is_quoting);
        files.extend([
            file(&path("process"), &description.process),
            file(&path("conditions"), &json!(conditions)),
            file(&path("configuration"), &description.configuration),
            file(&path("apps"), &json!(description.apps)),
            (
                path("metrics.txt"),
                escape::printable(&with_short_labels(&description.metrics)),
            ),
        ]);
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_name_no_channel() {
        let mut world = crate::world::World::new(3, 2);
        world.gateway("g2").last_hour.gaps_reset = 1;
        world.gateway("g2").gap_in = Some(crate::world::key("user.42"));
        let is_named = |overview: Overview| json!(overview).to_string().contains("user.42");
        assert!(is_named(Overview::of(&world.seen())));
        assert!(!is_named(overview(&world.seen(), |_| false)));
    }

    #[test]
    fn no_file_has_the_path_of_a_url() {
        let name = "hooks.example/in/banana";
        let url = format!("https://{name}");
        let failing = json!({
            "name": "webhook_fails", "impact": "risk", "depth": "cause", "summary": "", "step": "",
            "lasted_s": 1, "count": 1, "causes": { format!("endpoint {name} of app 1"): "refused" },
        });
        let description = Description {
            configuration: json!({ "proxies": { "connect": url } }),
            apps: vec![json!({ "webhooks": [{ "url": url }] })],
            metrics: format!("jobs{{url=\"{url}\",endpoint=\"{name}\"}} 1\n"),
            conditions: vec![serde_json::from_value(failing).unwrap()],
            ..Description::default()
        };
        let peer = json!({ "role": "node", "name": "n1" });
        let described = [(serde_json::from_value(peer).unwrap(), description)].into();
        let overview = overview(&crate::world::World::new(1, 1).seen(), |_| false);
        let texts = files(&overview, &described, Vec::new(), None, |_| false);
        let all = String::from_iter(texts.into_iter().map(|(_, text)| text));
        assert_eq!(
            all.matches("https://hooks.example/***\"").count(),
            3,
            "{all}"
        );
        assert_eq!(all.matches(&short_name(name)).count(), 2, "{all}");
        assert!(!all.contains("banana"), "{all}");
    }

    #[test]
    fn urls_lose_their_login_path_and_query() {
        assert_eq!(
            with_short_urls("nats://u:p@a:1 and https://b/keys@x?t=1 or http://c?t fail"),
            "nats://a:1 and https://b/*** or http://c/*** fail"
        );
    }
}
