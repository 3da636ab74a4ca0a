//! The configuration of an app.

use std::sync::Arc;
use std::time::Duration;

use proto::app::AppLimits;
use proto::app::Rate;
use proto::app::leniency::Leniency;
use proto::app::origin::AllowedOrigin;
use proto::app::{
    App, Bounds, CLIENT_EVENTS_PER_S_DEFAULT, PAYLOAD_BYTES_DEFAULT, PAYLOAD_BYTES_LIMIT, Secret,
};
use proto::catalog::Catalog;
use proto::format::Format;
use proto::id::AppId;
use proto::presence::USERS_MAX;
use proto::standing;
use proto::webhook::{HiddenText, Kind, Webhooks};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use super::app_argument::AppText;
use super::centrifuge::{Centrifuge, CentrifugeConfig};
use super::issuer::{IssuerConfig, issuers};
use super::webhook::WebhookConfig;
use super::written;
use crate::exit::{Exit, Failure};

/// An app is a tenant with its own key, secret and channels.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AppConfig {
    /// Id in the paths of the HTTP API. Some backend libraries accept only digits.
    #[serde(deserialize_with = "written::text")]
    #[schemars(with = "String")]
    pub id: AppId,
    /// Public key that clients connect with, as a part of the URL.
    #[serde(deserialize_with = "written::text")]
    pub key: String,
    /// Secret for signing subscriptions and API requests. Only backends and the server may know it.
    #[serde(deserialize_with = "written::secret", serialize_with = "mask")]
    #[schemars(with = "String")]
    pub secret: Secret,
    /// A second secret that is valid while backends change to `secret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    previous_secret: Option<MaskedSecret>,
    /// Whether the app accepts connections and requests. Clients of a disabled app receive an error.
    #[serde(deserialize_with = "written::boolean", default = "yes")]
    pub enabled: bool,
    /// Origins of the pages that may connect, such as `https://example.com`, or `*` for all. `https://*.example.com` matches subdomains, `http://localhost:*` any port, `example.com` any scheme and port, `null` pages without an origin, and `file://` pages of Cordova.
    #[serde(
        deserialize_with = "written::list",
        serialize_with = "as_text",
        default = "any_origin"
    )]
    #[schemars(with = "Vec<String>")]
    pub(crate) allowed_origins: Vec<AllowedOrigin>,
    /// Maximum connections in `connections_scope`; 0 means no limit. Further connections are refused with code 4004 or status 503.
    #[serde(deserialize_with = "written::count", default)]
    pub connections_max: u32,
    /// Where `connections_max` counts: at each `gateway`, or in the whole `cluster`, which is the default for apps of `dunlin apps` and of a database.
    #[serde(deserialize_with = "written::word", default)]
    connections_scope: ConnectionsScope,
    /// Maximum connections of one user at each gateway; 0 means that of `[limits]`. Allow 20 or more, because a client that reconnects may still have a dead connection. Further connections are refused with code 4100, code 3504 or status 429.
    #[serde(
        deserialize_with = "written::count",
        default,
        skip_serializing_if = "is_zero"
    )]
    connections_per_user_max: u32,
    /// Maximum new connections per second at each gateway, with a burst of twice as many. 0 means no limit, which lets all clients reconnect together after an outage. Further connections are refused with status 429.
    #[serde(deserialize_with = "written::count", default)]
    pub(crate) connects_per_s: u32,
    /// Maximum requests to the HTTP API per second at each gateway, with a burst of twice as many. 0 means no limit, which is the default because only backends with the app's secret can send requests. Further requests are refused with status 429.
    #[serde(deserialize_with = "written::count", default)]
    pub(crate) api_requests_per_s: u32,
    /// Maximum publications of backends per second at each gateway, with a burst of twice as many. An event counts once for each of its channels. 0 means no limit. Further publications are refused with status 429.
    #[serde(deserialize_with = "written::count", default)]
    pub(crate) publishes_per_s: u32,
    /// Maximum bytes of data in an event, 1 to 409600.
    #[serde(deserialize_with = "written::bytes", default = "payload_default")]
    pub(crate) payload_bytes_max: usize,
    /// Maximum bytes of a channel name, 1 to 200.
    #[serde(deserialize_with = "written::bytes", default = "channel_bytes_default")]
    pub(crate) channel_bytes_max: usize,
    /// Maximum bytes of an event name, 1 to 200.
    #[serde(deserialize_with = "written::bytes", default = "event_bytes_default")]
    pub(crate) event_bytes_max: usize,
    /// Maximum channels of an event, 1 to 100.
    #[serde(
        deserialize_with = "written::count",
        default = "event_channels_default"
    )]
    pub(crate) event_channels_max: usize,
    /// Maximum events in a batch, 1 to 10.
    #[serde(deserialize_with = "written::count", default = "batch_events_default")]
    pub(crate) batch_events_max: usize,
    /// Below 10000: the capacity of a presence channel, from 1 user on. Further users are refused. To count them instead, use `listed_max`.
    #[serde(deserialize_with = "written::count", default = "users_default")]
    pub(crate) users_max: u32,
    /// Maximum users in the member list of a channel, 0 to 10000; by default 10000. Further members receive all messages, but are only counted. If it is set, event streams may follow presence channels as counted members.
    #[serde(
        deserialize_with = "written::optional_count",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    listed_max: Option<u32>,
    /// Maximum bytes of a user's `user_info`, 0 to 2048.
    #[serde(deserialize_with = "written::bytes", default = "user_info_default")]
    pub(crate) user_info_bytes_max: usize,
    /// Whether clients may send client events (`client-…`) in private and presence channels that they are subscribed to, except encrypted channels. Centrifuge clients need it to publish there. Apps of `--app` have `--client-events`; `dunlin dev` enables them for apps that are not in the file.
    #[serde(deserialize_with = "written::boolean", default)]
    pub client_events: bool,
    /// Patterns for the names of client events that no history keeps, such as `["client-typing*"]`. The event of a Centrifuge client is `client-message`.
    #[serde(
        deserialize_with = "written::list",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    transient_events: Vec<String>,
    /// Whether to count subscribers. Pusher clients then receive `pusher:subscription_count`, event streams with `subscription_count=true` receive `dunlin:count`, Centrifuge clients can call `presence_stats`, and backends can ask with `info`.
    #[serde(deserialize_with = "written::boolean", default)]
    pub(crate) subscription_count: bool,
    /// Whether the ids of presence members are ids of users. A backend's disconnect or block of a user then also ends the connections that are members with this id, as in Reverb.
    #[serde(
        deserialize_with = "written::boolean",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    members_are_users: bool,
    /// Maximum client events per second of each client, with a burst of twice as many. 0 means no limit. Further events are refused with error 4301.
    #[serde(deserialize_with = "written::count", default = "client_events_default")]
    pub(crate) client_events_per_s: u32,
    /// Seconds in which a client must sign in or subscribe to a channel that needs a signature. 0 means that this is not required. Other clients are disconnected with code 4009 or 3502. Event streams cannot sign in later, so anonymous ones stay open.
    #[serde(deserialize_with = "written::seconds", default)]
    pub(crate) user_authentication_timeout_s: u32,
    /// Lets the backend revoke tokens and block users. A token with a user then needs `iat`, and an `exp` at most this many seconds later. 0 turns this off; the maximum is 2592000 (30 days).
    #[serde(
        deserialize_with = "written::seconds",
        default,
        skip_serializing_if = "is_zero"
    )]
    revocable_for_s: u32,
    /// The endpoints that receive webhooks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    webhooks: Vec<WebhookConfig>,
    /// The identity providers whose tokens the app accepts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    issuers: Vec<IssuerConfig>,
    /// Whether the app also has the paths of the Centrifuge protocol without `/app/KEY`, such as `/connection/websocket` and `/api`. Clients then need no key. Only one app can have them. If no app sets this to `true`, the only app with `[apps.centrifuge]` has them.
    #[serde(
        deserialize_with = "written::boolean",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    bare_paths: Option<bool>,
    /// `false` turns the Centrifuge protocol off. A table has the settings of an app that comes from Centrifugo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<CentrifugeConfig>")]
    pub(crate) centrifuge: Option<Centrifuge>,
    /// Set if `dunlin dev` has opened the app: whether production would have client events.
    #[serde(skip)]
    production_has_events: Option<bool>,
}

/// A secret that is printed as `***`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct MaskedSecret(
    #[serde(deserialize_with = "written::secret", serialize_with = "mask")] pub(super) Secret,
);

/// Where the connections of an app are counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum ConnectionsScope {
    #[default]
    Gateway,
    Cluster,
}

fn may_match_client_event(pattern: &str) -> bool {
    let start = pattern.split_once('*').map(|(start, _)| start);
    pattern.starts_with("client-") || start.is_some_and(|start| "client-".starts_with(start))
}

impl AppConfig {
    pub(super) fn new(id: &str, key: &str, secret: Secret) -> Result<Self, Failure> {
        Ok(Self {
            id: id
                .parse()
                .map_err(|error| Exit::Usage.because(format!("--app: {error}")))?,
            key: key.into(),
            secret,
            enabled: true,
            previous_secret: None,
            connections_scope: ConnectionsScope::default(),
            webhooks: Vec::new(),
            issuers: Vec::new(),
            bare_paths: None,
            centrifuge: None,
            production_has_events: None,
            allowed_origins: any_origin(),
            connections_max: 0,
            connections_per_user_max: 0,
            connects_per_s: 0,
            api_requests_per_s: 0,
            publishes_per_s: 0,
            payload_bytes_max: PAYLOAD_BYTES_DEFAULT,
            channel_bytes_max: channel_bytes_default(),
            event_bytes_max: event_bytes_default(),
            event_channels_max: event_channels_default(),
            batch_events_max: batch_events_default(),
            users_max: users_default(),
            listed_max: None,
            transient_events: Vec::new(),
            user_info_bytes_max: user_info_default(),
            client_events: false,
            subscription_count: false,
            members_are_users: false,
            client_events_per_s: CLIENT_EVENTS_PER_S_DEFAULT,
            user_authentication_timeout_s: 0,
            revocable_for_s: 0,
        })
    }

    /// Reads the apps of a flag or variable.
    pub(crate) fn from_text(text: &AppText) -> Result<Vec<Self>, Failure> {
        let apps = text.parse_all()?.into_iter();
        apps.map(|app| Self::new(&app.id, &app.key, app.secret))
            .collect()
    }

    /// Reads and checks an app of the cluster or of a database.
    pub fn from_json(mut settings: Value) -> Result<Self, String> {
        if let Some(settings) = settings.as_object_mut() {
            settings
                .entry("connections_scope")
                .or_insert("cluster".into());
        }
        let app: Self =
            serde_path_to_error::deserialize(settings).map_err(|error| error.to_string())?;
        app.check().map_err(|(_, message)| message)?;
        Ok(app)
    }

    /// The apps that a cluster stores.
    pub fn stored(catalog: &Catalog) -> impl Iterator<Item = (&AppId, Result<Self, String>)> {
        let read = |text: &HiddenText| {
            Self::from_json(serde_json::from_str(text.0.expose()).unwrap_or_default())
        };
        catalog
            .entries
            .iter()
            .filter_map(move |(id, entry)| Some((id, read(entry.settings.as_ref()?))))
    }

    /// The error has a text on the invalid line of a file, and the message.
    pub(super) fn check(&self) -> Result<(), (String, String)> {
        for (name, value) in [("key", self.key.as_str()), ("secret", self.secret.expose())] {
            if value.is_empty() {
                return Err((format!("{name} ="), format!("{name}: must not be empty")));
            }
        }
        if let Some(odd) = self.key.chars().find(|c| !is_allowed_in_url(*c)) {
            let message = format!(
                "key: {odd:?} is not allowed, because clients connect to /app/KEY; use letters, digits and - . _ ~"
            );
            return Err((self.key.clone(), message));
        }
        if let Some((name, least, most)) = self.out_of_bounds() {
            return Err((name.into(), format!("{name}: expected {least} to {most}")));
        }
        if self.listed_max.is_some() && self.users_max < users_default() {
            let message = "listed_max: it excludes users_max, which refuses further members instead of counting them; remove one of the two";
            return Err(("listed_max".into(), message.into()));
        }
        if let Some(odd) = self
            .transient_events
            .iter()
            .find(|it| !may_match_client_event(it))
        {
            let message = format!(
                "transient_events: {odd:?} matches no client event, because their names begin with client-"
            );
            return Err(("transient_events".into(), message));
        }
        if let Some(centrifuge) = self.table() {
            centrifuge.settings(self.key_for_bare_paths().is_some())?;
            centrifuge.check_apart_from(&self.secret)?;
            if let Some(previous) = self.previous_secret() {
                centrifuge.check_apart_from(&previous.0)?;
            }
        }
        issuers(&self.issuers).map_err(|(key, message)| (key.into(), message))?;
        self.webhooks
            .iter()
            .enumerate()
            .try_for_each(|(at, webhook)| {
                webhook
                    .check()
                    .map_err(|(key, why)| (key.into(), format!("webhooks[{at}].{key}: {why}")))
            })
    }

    /// What nodes need for the webhooks of this app, if it has any.
    pub fn webhooks(&self) -> Option<Webhooks> {
        let mut endpoints = Vec::new();
        for webhook in &self.webhooks {
            endpoints.push(webhook.endpoint(&endpoints));
        }
        let secrets = self
            .previous_secret()
            .into_iter()
            .chain([HiddenText(self.secret.clone())])
            .collect();
        (!endpoints.is_empty()).then(|| Webhooks {
            key: self.key.as_str().into(),
            secrets,
            endpoints,
        })
    }

    /// The format that a stored app needs, and the key that the gateways of earlier ones would reject.
    pub fn needed_format(&self) -> Option<(Format, &'static str)> {
        let of_third = (self.members_are_users.then_some("members_are_users"))
            .or_else(|| self.issuers.iter().find_map(IssuerConfig::key_of_format_3))
            .or(self.bare_paths.map(|_| "bare_paths"))
            .or((self.revocable_for_s > 0).then_some("revocable_for_s"))
            .or((self.connections_per_user_max > 0).then_some("connections_per_user_max"))
            .or_else(|| match self.centrifuge.as_ref()? {
                Centrifuge::Switch(_) => Some("a boolean in centrifuge"),
                Centrifuge::Table(table) => table.key_of_format_3(),
            });
        let issuers = (!self.issuers.is_empty()).then_some("issuers");
        let of_second = issuers.or(self.centrifuge.as_ref().map(|_| "centrifuge"));
        let of_fourth = (self.listed_max.map(|_| "listed_max"))
            .or((!self.transient_events.is_empty()).then_some("transient_events"))
            .or((self.table().filter(|table| table.has_paths_by_app()))
                .map(|_| "centrifuge.paths without centrifuge.bare_paths"));
        (of_fourth.map(|key| (Format::Four, key)))
            .or(of_third.map(|key| (Format::Three, key)))
            .or(of_second.map(|key| (Format::Two, key)))
    }

    /// Allows client events, and makes the app note what production would refuse.
    pub(super) fn open_for_development(&mut self) {
        self.production_has_events = Some(std::mem::replace(&mut self.client_events, true));
    }

    /// Whether it has `[apps.centrifuge]`.
    pub fn is_from_centrifugo(&self) -> bool {
        self.table().is_some()
    }

    /// The key by which it asks for the paths without `/app/KEY`, if it does.
    pub fn key_for_bare_paths(&self) -> Option<&'static str> {
        let in_table = self.table().filter(|table| table.bare_paths);
        let in_app = self.bare_paths.filter(|is_set| *is_set);
        in_table
            .map(|_| "centrifuge.bare_paths")
            .or(in_app.map(|_| "bare_paths"))
    }

    fn table(&self) -> Option<&CentrifugeConfig> {
        match self.centrifuge.as_ref()? {
            Centrifuge::Table(table) => Some(table),
            Centrifuge::Switch(_) => None,
        }
    }

    /// Whether gateways have to share their numbers of connections.
    pub fn counts_for_cluster(&self) -> bool {
        self.connections_max > 0 && self.connections_scope == ConnectionsScope::Cluster
    }

    /// An empty value counts as not set: everybody could sign with it.
    fn previous_secret(&self) -> Option<HiddenText> {
        self.previous_secret
            .clone()
            .filter(|secret| !secret.0.expose().is_empty())
            .map(|secret| HiddenText(secret.0))
    }

    /// The first key whose value is outside its range, with the minimum and maximum.
    fn out_of_bounds(&self) -> Option<(&'static str, usize, usize)> {
        let most = Bounds::default();
        [
            (
                "payload_bytes_max",
                self.payload_bytes_max,
                1,
                PAYLOAD_BYTES_LIMIT,
            ),
            (
                "channel_bytes_max",
                self.channel_bytes_max,
                1,
                most.channel_bytes_max,
            ),
            (
                "event_bytes_max",
                self.event_bytes_max,
                1,
                most.event_bytes_max,
            ),
            (
                "event_channels_max",
                self.event_channels_max,
                1,
                most.event_channels_max,
            ),
            (
                "batch_events_max",
                self.batch_events_max,
                1,
                most.batch_events_max,
            ),
            ("users_max", self.users_max as usize, 1, USERS_MAX),
            (
                "listed_max",
                self.listed_max.unwrap_or(0) as usize,
                0,
                USERS_MAX,
            ),
            (
                "revocable_for_s",
                self.revocable_for_s as usize,
                0,
                standing::SECS_MAX as usize,
            ),
            (
                "user_info_bytes_max",
                self.user_info_bytes_max,
                0,
                most.user_info_bytes_max,
            ),
        ]
        .into_iter()
        .find(|(_, value, least, most)| !(least..=most).contains(&value))
        .map(|(name, _, least, most)| (name, least, most))
    }

    pub fn app(&self) -> App {
        let mut app = App::new(self.id.clone(), &self.key, self.secret.expose());
        app.enabled = self.enabled;
        app.previous_secret = self.previous_secret();
        app.reports_cache_misses = self
            .webhooks
            .iter()
            .any(|webhook| webhook.events.contains(&Kind::CacheMiss));
        app.allowed_origins.clone_from(&self.allowed_origins);
        // 0 means no limit.
        let rate = |per_s: u32| {
            (per_s > 0).then(|| Rate {
                burst: per_s.saturating_mul(2),
                per_s,
            })
        };
        app.limits = AppLimits {
            connections_max: (self.connections_max > 0).then_some(self.connections_max),
            connections_per_user_max: Some(self.connections_per_user_max).filter(|most| *most > 0),
            connects: rate(self.connects_per_s),
            requests: rate(self.api_requests_per_s),
            publishes: rate(self.publishes_per_s),
        };
        app.payload_bytes_max = self.payload_bytes_max;
        app.bounds = Bounds {
            channel_bytes_max: self.channel_bytes_max,
            event_bytes_max: self.event_bytes_max,
            event_channels_max: self.event_channels_max,
            batch_events_max: self.batch_events_max,
            users_max: (self.users_max < users_default()).then_some(self.users_max),
            listed_max: self.listed_max,
            user_info_bytes_max: self.user_info_bytes_max,
        };
        app.client_events = self.client_events;
        app.transient_events.clone_from(&self.transient_events);
        app.subscription_count = self.subscription_count;
        app.members_are_users = self.members_are_users;
        app.client_event_rate = rate(self.client_events_per_s);
        let patience = u64::from(self.user_authentication_timeout_s);
        app.authentication_timeout = (patience > 0).then(|| Duration::from_secs(patience));
        app.revocable_for =
            (self.revocable_for_s > 0).then(|| Duration::from_secs(self.revocable_for_s.into()));
        app.issuers = issuers(&self.issuers).unwrap_or_default();
        app.bare_paths = self.key_for_bare_paths().is_some();
        match &self.centrifuge {
            Some(Centrifuge::Table(table)) => {
                app.centrifuge = table.settings(app.bare_paths).ok().map(Arc::new)
            }
            Some(Centrifuge::Switch(false)) => app.centrifuge = None,
            Some(Centrifuge::Switch(true)) | None => {}
        }
        app.leniency = self.production_has_events.map(|client_events| {
            let plain = App::new(self.id.clone(), &self.key, self.secret.expose());
            Arc::new(Leniency::beside(App {
                client_events,
                ..plain
            }))
        });
        app
    }
}

fn as_text<S: Serializer>(origins: &[AllowedOrigin], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(origins.iter().map(ToString::to_string))
}

fn mask<S: Serializer>(_: &Secret, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str("***")
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

pub(super) fn yes() -> bool {
    true
}

fn any_origin() -> Vec<AllowedOrigin> {
    vec![AllowedOrigin::Any]
}

fn payload_default() -> usize {
    PAYLOAD_BYTES_DEFAULT
}

fn client_events_default() -> u32 {
    CLIENT_EVENTS_PER_S_DEFAULT
}

fn channel_bytes_default() -> usize {
    Bounds::default().channel_bytes_max
}

fn event_bytes_default() -> usize {
    Bounds::default().event_bytes_max
}

fn event_channels_default() -> usize {
    Bounds::default().event_channels_max
}

fn batch_events_default() -> usize {
    Bounds::default().batch_events_max
}

fn users_default() -> u32 {
    USERS_MAX as u32
}

fn user_info_default() -> usize {
    Bounds::default().user_info_bytes_max
}

/// Whether a key can have this character in the path `/app/KEY`. Browsers encode spaces and
/// letters such as ä, and the gateway decodes them.
fn is_allowed_in_url(c: char) -> bool {
    !c.is_control() && !"/\\?#%".contains(c)
}
