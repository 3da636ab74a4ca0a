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
use proto::id::AppId;
use proto::webhook::{HiddenText, Kind, Webhooks};
use proto::{presence, revocation};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::app_argument::AppText;
use super::centrifuge::{Centrifuge, CentrifugeConfig, SwitchOrTable};
use super::issuer::{IssuerConfig, issuers};
use super::webhook::WebhookConfig;
use crate::exit::{Exit, Failure};
use crate::key::prelude::*;
use crate::key::scalar::Scalar;
use crate::key::{Needed, Table};
use crate::values;

table!(
    /// An app is a tenant with its own key, secret and channels.
    pub struct AppConfig {
        /// Id in the paths of the HTTP API. Some backend libraries accept only digits.
        #[key(Since(One), Text)]
        pub id: AppId,
        /// Public key that clients connect with, as a part of the URL.
        #[key(Since(One), Text)]
        pub key: String,
        /// Secret for signing subscriptions and API requests. Only backends and the server may know it.
        #[key(Since(One), Plain)]
        pub secret: MaskedSecret,
        /// A second secret that is valid while backends change to `secret`.
        #[key(Since(One), Plain, default = None)]
        previous_secret: Option<MaskedSecret>,
        /// Whether the app accepts connections and requests. Clients of a disabled app receive an error.
        #[key(Since(One), Boolean, default = true)]
        pub enabled: bool,
        /// Origins of the pages that may connect, such as `https://example.com`, or `*` for all. `https://*.example.com` matches subdomains, `http://localhost:*` any port, `example.com` any scheme and port, `null` pages without an origin, and `file://` pages of Cordova.
        #[key(Since(One), List, default = vec![AllowedOrigin::Any])]
        pub(crate) allowed_origins: Vec<AllowedOrigin>,
        /// Maximum connections in `connections_scope`; 0 means no limit. Further connections are refused with code 4004 or status 503.
        #[key(Since(One), Count, default = 0)]
        pub connections_max: u32,
        /// Where `connections_max` counts: at each `gateway`, or in the whole `cluster`, which is the default for apps of `dunlin apps` and of a database.
        #[key(Since(One), Word, default = ConnectionsScope::Gateway)]
        connections_scope: ConnectionsScope,
        /// Maximum connections of one user at each gateway; 0 means that of `[limits]`. Allow 20 or more, because a client that reconnects may still have a dead connection. Further connections are refused with code 4100, code 3504 or status 429.
        #[key(Since(Three), Count, default = 0)]
        connections_per_user_max: u32,
        /// Maximum new connections per second at each gateway, with a burst of twice as many. 0 means no limit, which lets all clients reconnect together after an outage. Further connections are refused with status 429.
        #[key(Since(One), Count, default = 0)]
        pub(crate) connects_per_s: u32,
        /// Maximum requests to the HTTP API per second at each gateway, with a burst of twice as many. 0 means no limit, which is the default because only backends with the app's secret can send requests. Further requests are refused with status 429.
        #[key(Since(One), Count, default = 0)]
        pub(crate) api_requests_per_s: u32,
        /// Maximum publications of backends per second at each gateway, with a burst of twice as many. An event counts once for each of its channels. 0 means no limit. Further publications are refused with status 429.
        #[key(Since(One), Count, default = 0)]
        pub(crate) publishes_per_s: u32,
        /// Maximum bytes of data in an event, {range}.
        #[key(Since(One), Bytes, range = 1..=PAYLOAD_BYTES_LIMIT, default = PAYLOAD_BYTES_DEFAULT)]
        pub(crate) payload_bytes_max: usize,
        /// Maximum bytes of a channel name, {range}.
        #[key(Since(One), Bytes, range = 1..=most().channel_bytes_max, default = most().channel_bytes_max)]
        pub(crate) channel_bytes_max: usize,
        /// Maximum bytes of an event name, {range}.
        #[key(Since(One), Bytes, range = 1..=most().event_bytes_max, default = most().event_bytes_max)]
        pub(crate) event_bytes_max: usize,
        /// Maximum channels of an event, {range}.
        #[key(Since(One), Count, range = 1..=most().event_channels_max, default = most().event_channels_max)]
        pub(crate) event_channels_max: usize,
        /// Maximum events in a batch, {range}.
        #[key(Since(One), Count, range = 1..=most().batch_events_max, default = most().batch_events_max)]
        pub(crate) batch_events_max: usize,
        /// Below 10000: the capacity of a presence channel, from 1 user on. Further users are refused. To count them instead, use `listed_max`.
        #[key(Since(One), Count, range = 1..=USERS_MAX, default = USERS_MAX)]
        pub(crate) users_max: u32,
        /// Maximum users in the member list of a channel, {range}; by default 10000. Further members receive all messages, but are only counted. If it is set, event streams may follow presence channels as counted members.
        #[key(Since(Four), Count, range = 0..=USERS_MAX, default = None)]
        listed_max: Option<u32>,
        /// Maximum bytes of a user's `user_info`, {range}.
        #[key(Since(One), Bytes, range = 0..=most().user_info_bytes_max, default = most().user_info_bytes_max)]
        pub(crate) user_info_bytes_max: usize,
        /// Whether clients may send client events (`client-…`) in private and presence channels that they are subscribed to, except encrypted channels. Centrifuge clients need it to publish there. Apps of `--app` have `--client-events`; `dunlin dev` enables them for apps that are not in the file.
        #[key(Since(One), Boolean, default = false)]
        pub client_events: bool,
        /// Patterns for the names of client events that no history keeps, such as `["client-typing*"]`. The event of a Centrifuge client is `client-message`.
        #[key(Since(Four), List, default = Vec::new())]
        transient_events: Vec<String>,
        /// Whether to count subscribers. Pusher clients then receive `pusher:subscription_count`, event streams with `subscription_count=true` receive `dunlin:count`, Centrifuge clients can call `presence_stats`, and backends can ask with `info`.
        #[key(Since(One), Boolean, default = false)]
        pub(crate) subscription_count: bool,
        /// Whether the ids of presence members are ids of users. A backend's disconnect or block of a user then also ends the connections that are members with this id, as in Reverb.
        #[key(Since(Three), Boolean, default = false)]
        members_are_users: bool,
        /// Maximum client events per second of each client, with a burst of twice as many. 0 means no limit. Further events are refused with error 4301.
        #[key(Since(One), Count, default = CLIENT_EVENTS_PER_S_DEFAULT)]
        pub(crate) client_events_per_s: u32,
        /// Seconds in which a client must sign in or subscribe to a channel that needs a signature. 0 means that this is not required. Other clients are disconnected with code 4009 or 3502. Event streams cannot sign in later, so anonymous ones stay open.
        #[key(Since(One), Seconds, default = 0)]
        pub(crate) user_authentication_timeout_s: u32,
        /// Lets the backend revoke tokens and block users. A token with a user then needs `iat`, and an `exp` at most this many seconds later. 0 turns this off; the range is {range} (30 days).
        #[key(Since(Three), Seconds, range = 0..=revocation::SECS_MAX as u32, default = 0)]
        revocable_for_s: u32,
        /// The endpoints that receive webhooks.
        #[key(Since(One), Tables, default = Vec::new())]
        webhooks: Vec<WebhookConfig>,
        /// The identity providers whose tokens the app accepts.
        #[key(Since(Two), Tables, default = Vec::new())]
        issuers: Vec<IssuerConfig>,
        /// Whether the app also has the paths of the Centrifuge protocol without `/app/KEY`, such as `/connection/websocket` and `/api`. Clients then need no key. Only one app can have them. If no app sets this to `true`, the only app with `[apps.centrifuge]` has them.
        #[key(Since(Three), Boolean, default = None)]
        bare_paths: Option<bool>,
        /// `false` turns the Centrifuge protocol off. A table has the settings of an app that comes from Centrifugo.
        #[key(Since(Two), SwitchOrTable, default = None)]
        pub(crate) centrifuge: Option<Centrifuge>,
        #[no_key]
        /// Set if `dunlin dev` has opened the app: whether production would have client events.
        production_has_events: Option<bool>,
    }
);

/// The highest limits that an app can have.
fn most() -> Bounds {
    Bounds::default()
}

const USERS_MAX: u32 = presence::USERS_MAX as u32;

/// A secret that is printed as `***`. Quotes can be a part of it, and no error contains it.
#[derive(Debug, Clone, PartialEq)]
pub struct MaskedSecret(pub Secret);

impl MaskedSecret {
    pub fn expose(&self) -> &str {
        self.0.expose()
    }
}

impl<'de> Deserialize<'de> for MaskedSecret {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Scalar::deserialize(from)?.text()?;
        Ok(Self(Secret::new(values::trim(&text))))
    }
}

impl Serialize for MaskedSecret {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str("***")
    }
}

/// Where the connections of an app are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ConnectionsScope {
    Gateway,
    Cluster,
}

fn may_match_client_event(pattern: &str) -> bool {
    let start = pattern.split_once('*').map(|(start, _)| start);
    pattern.starts_with("client-") || start.is_some_and(|start| "client-".starts_with(start))
}

impl AppConfig {
    pub(super) fn new(id: &str, key: &str, secret: Secret) -> Result<Self, Failure> {
        let id = id
            .parse()
            .map_err(|error| Exit::Usage.because(format!("--app: {error}")))?;
        // Reading would clean the credentials, which the flag has done by its own rules.
        let defaults = serde_json::json!({ "id": "a", "key": "", "secret": "" });
        Ok(Self {
            id,
            key: key.into(),
            secret: MaskedSecret(secret),
            ..Self::deserialize(defaults).map_err(|error| Exit::Software.with(error))?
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
        if self.listed_max.is_some() && self.users_max < USERS_MAX {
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
            centrifuge.check_apart_from(&self.secret.0)?;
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
            .chain([HiddenText(self.secret.0.clone())])
            .collect();
        (!endpoints.is_empty()).then(|| Webhooks {
            key: self.key.as_str().into(),
            secrets,
            endpoints,
        })
    }

    /// The format that a stored app needs, and the key that the gateways of earlier ones would reject.
    pub fn needed_format(&self) -> Option<Needed> {
        self.needed().filter(|(format, _)| *format > One)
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

    pub fn app(&self) -> App {
        let plain = App::new(self.id.clone(), &self.key, self.secret.expose());
        // 0 means no limit.
        let limit = |most: u32| (most > 0).then_some(most);
        let time = |secs: u32| limit(secs).map(|secs| Duration::from_secs(secs.into()));
        let rate = |per_s: u32| {
            let burst = per_s.saturating_mul(2);
            limit(per_s).map(|per_s| Rate { burst, per_s })
        };
        let bare_paths = self.key_for_bare_paths().is_some();
        let reports_misses = |webhook: &WebhookConfig| webhook.events.contains(&Kind::CacheMiss);
        // Without `..`, so that the compiler asks for the key of a new field.
        App {
            id: self.id.clone(),
            key: self.key.as_str().into(),
            secret: self.secret.0.clone(),
            previous_secret: self.previous_secret(),
            reports_cache_misses: self.webhooks.iter().any(reports_misses),
            enabled: self.enabled,
            allowed_origins: self.allowed_origins.clone(),
            limits: AppLimits {
                connections_max: limit(self.connections_max),
                connections_per_user_max: limit(self.connections_per_user_max),
                connects: rate(self.connects_per_s),
                requests: rate(self.api_requests_per_s),
                publishes: rate(self.publishes_per_s),
            },
            payload_bytes_max: self.payload_bytes_max,
            bounds: Bounds {
                channel_bytes_max: self.channel_bytes_max,
                event_bytes_max: self.event_bytes_max,
                event_channels_max: self.event_channels_max,
                batch_events_max: self.batch_events_max,
                users_max: (self.users_max < USERS_MAX).then_some(self.users_max),
                listed_max: self.listed_max,
                user_info_bytes_max: self.user_info_bytes_max,
            },
            client_events: self.client_events,
            transient_events: self.transient_events.clone(),
            subscription_count: self.subscription_count,
            members_are_users: self.members_are_users,
            client_event_rate: rate(self.client_events_per_s),
            authentication_timeout: time(self.user_authentication_timeout_s),
            revocable_for: time(self.revocable_for_s),
            issuers: issuers(&self.issuers).unwrap_or_default(),
            centrifuge: match &self.centrifuge {
                Some(Centrifuge::Table(table)) => table.settings(bare_paths).ok().map(Arc::new),
                Some(Centrifuge::Switch(false)) => None,
                Some(Centrifuge::Switch(true)) | None => plain.centrifuge.clone(),
            },
            bare_paths,
            leniency: self.production_has_events.map(|client_events| {
                Arc::new(Leniency::beside(App {
                    client_events,
                    ..plain
                }))
            }),
        }
    }
}

/// Whether a key can have this character in the path `/app/KEY`. Browsers encode spaces and
/// letters such as ä, and the gateway decodes them.
fn is_allowed_in_url(c: char) -> bool {
    !c.is_control() && !"/\\?#%".contains(c)
}
