//! `GET /admin/apps/usage`: the use, the limits and the errors of each app.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use proto::app::{App, Apps};
use proto::id::AppId;
use proto::outcome::{Operation, Verdict};
use proto::rules::NamespaceRules;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::wire::admin_request::MissingPeer;
use crate::wire::stats::Requests;

/// Most apps of a page.
pub const APPS_PER_PAGE: usize = 100;

/// Selects apps by their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppRange {
    pub prefix: String,
    pub after: String,
}

impl AppRange {
    pub fn contains(&self, id: &AppId) -> bool {
        id.as_str().starts_with(&self.prefix) && id.as_str() > self.after.as_str()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage {
    /// In order of their ids.
    pub apps: Vec<AppUsage>,
    /// The value of `after` for the next page.
    pub next: Option<String>,
    pub unanswered: Vec<MissingPeer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppUsage {
    pub id: AppId,
    #[serde(flatten)]
    pub settings: AppSummary,
    /// The number of gateways that serve it.
    pub gateways: u32,
    /// Whether gateways have different settings. Those of the first one are shown.
    pub differs: bool,
    pub connections: u64,
    /// At the gateway that has most of them.
    pub connections_at_fullest: u64,
    pub last_minute: AcceptedRequests,
    /// Of the last minute, the most frequent first.
    pub errors: Vec<Requests>,
    /// `None`: no gateway of this release serves it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<AppAccess>,
}

/// How clients reach an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppAccess {
    /// The port on which a gateway listens for clients.
    pub port: u16,
    pub tls: bool,
    /// `pusher`, `sse` and `centrifuge`.
    pub protocols: Vec<String>,
    pub origins: Vec<String>,
    /// The claim `iss` of each identity provider.
    pub issuers: Vec<String>,
    /// The patterns of the namespaces that apply to its channels.
    pub namespaces: Vec<String>,
    /// Empty without `[apps.centrifuge]`.
    pub centrifuge_namespaces: Vec<String>,
    /// Whether it has the paths of Centrifuge without `/app/KEY`.
    #[serde(default)]
    pub bare_paths: bool,
}

impl AppAccess {
    pub fn of(
        app: &App,
        all: &Apps,
        namespace_rules: &NamespaceRules,
        port: u16,
        tls: bool,
    ) -> Self {
        let centrifuge = app.centrifuge.as_ref();
        let protocols = ["pusher", "sse"].into_iter();
        let protocols = protocols.chain(centrifuge.map(|_| "centrifuge"));
        let mut seen = BTreeSet::new();
        let its = namespace_rules
            .entries()
            .filter(|one| one.app.iter().all(|only| *only == app.id) && seen.insert(&one.pattern));
        let of_centrifuge = app
            .centrifugo()
            .into_iter()
            .flat_map(|settings| settings.namespaces.keys());
        Self {
            port,
            tls,
            protocols: protocols.map(Into::into).collect(),
            origins: app
                .allowed_origins
                .iter()
                .map(ToString::to_string)
                .collect(),
            issuers: app
                .issuers
                .iter()
                .map(|issuer| issuer.name.clone())
                .collect(),
            namespaces: its.map(|one| one.pattern.clone()).collect(),
            centrifuge_namespaces: of_centrifuge.cloned().collect(),
            bare_paths: all
                .of_bare_paths()
                .is_some_and(|holder| holder.id == app.id),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppSummary {
    pub key: String,
    pub source: String,
    pub enabled: bool,
    pub two_secrets: bool,
    pub webhooks: usize,
    /// By their keys in `[[apps]]`.
    pub limits: Map<String, Value>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcceptedRequests {
    pub connects: u64,
    pub subscribes: u64,
    pub publishes: u64,
}

impl AppUsage {
    /// An app that no gateway serves. `listed` is its entry in `/admin/apps`.
    pub fn unused(id: AppId, listed: &Value) -> Self {
        let text = |key: &str| listed[key].as_str().unwrap_or_default().to_owned();
        let mut limits = listed.as_object().cloned().unwrap_or_default();
        limits.retain(|key, _| {
            ["_max", "_per_s", "_scope"]
                .iter()
                .any(|end| key.ends_with(end))
        });
        Self {
            id,
            settings: AppSummary {
                key: text("key"),
                source: text("source"),
                enabled: listed["enabled"] == true,
                two_secrets: listed["previous_secret"].is_string(),
                webhooks: listed["webhooks"].as_array().map_or(0, Vec::len),
                limits,
            },
            gateways: 0,
            differs: false,
            connections: 0,
            connections_at_fullest: 0,
            last_minute: AcceptedRequests::default(),
            errors: Vec::new(),
            access: None,
        }
    }

    /// Sets the figures of one gateway.
    pub fn measure(&mut self, connections: u64, requests: impl Iterator<Item = Requests>) {
        self.gateways = 1;
        (self.connections, self.connections_at_fullest) = (connections, connections);
        for row in requests {
            match (row.verdict, row.operation) {
                (Verdict::Accepted, Operation::Connect) => self.last_minute.connects += row.count,
                (Verdict::Accepted, Operation::Subscribe) => {
                    self.last_minute.subscribes += row.count
                }
                (Verdict::Accepted, Operation::Publish) => self.last_minute.publishes += row.count,
                _ => self.errors.push(row),
            }
        }
    }

    fn add(&mut self, other: Self) {
        let add = |sum: &mut u64, part| *sum = sum.saturating_add(part);
        self.differs |= other.gateways > 0 && self.settings != other.settings;
        self.access = self.access.take().or(other.access);
        self.gateways = self.gateways.saturating_add(other.gateways);
        self.connections_at_fullest = self.connections_at_fullest.max(other.connections);
        add(&mut self.connections, other.connections);
        add(&mut self.last_minute.connects, other.last_minute.connects);
        add(
            &mut self.last_minute.subscribes,
            other.last_minute.subscribes,
        );
        add(&mut self.last_minute.publishes, other.last_minute.publishes);
        for row in other.errors {
            let is_same = |known: &&mut Requests| {
                (known.operation, known.verdict, &known.reason)
                    == (row.operation, row.verdict, &row.reason)
            };
            match self.errors.iter_mut().find(is_same) {
                Some(known) => add(&mut known.count, row.count),
                None => self.errors.push(row),
            }
        }
    }
}

impl Usage {
    /// Adds up what the processes report. Each reports one app more than a page has, if it can.
    pub fn sum(reported: impl Iterator<Item = AppUsage>, unanswered: Vec<MissingPeer>) -> Self {
        let mut all: BTreeMap<AppId, AppUsage> = BTreeMap::new();
        for app in reported {
            match all.entry(app.id.clone()) {
                Entry::Occupied(mut known) => known.get_mut().add(app),
                Entry::Vacant(place) => _ = place.insert(app),
            }
        }
        let has_more = all.len() > APPS_PER_PAGE;
        let mut apps: Vec<_> = all.into_values().take(APPS_PER_PAGE).collect();
        for app in &mut apps {
            app.errors.sort_by_key(|row| std::cmp::Reverse(row.count));
        }
        Self {
            next: apps
                .last()
                .filter(|_| has_more)
                .map(|app| app.id.to_string()),
            apps,
            unanswered,
        }
    }
}
