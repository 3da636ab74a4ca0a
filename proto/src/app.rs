//! Apps: the tenants that a gateway serves.
//!
//! [`Apps`] is an immutable snapshot. A gateway reads all settings of its apps from one,
//! and a new snapshot replaces it as a whole.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::channel::{Alphabet, CHANNEL_BYTES_MAX, ChannelKey, ChannelKind, ChannelName};
use crate::content::{Content, EVENT_BYTES_MAX, Keeping};
use crate::id::AppId;
use crate::namespace;
use crate::presence::{INFO_BYTES_MAX, Places};
use crate::rules::ChannelRules;
use crate::webhook::HiddenText;

pub mod centrifuge;
pub mod changes;
pub mod issuer;
pub mod leniency;
pub mod origin;
pub mod template;

/// A secret that is never printed. It has no `Serialize`, so that a type with a secret has
/// to choose how it is written: as plain text, or as a mask.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Arc<str>);

impl Secret {
    /// Wraps a secret.
    pub fn new(text: &str) -> Self {
        Self(Arc::from(text))
    }

    /// The plain text, for computing signatures.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

pub(crate) mod plain_text {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::Secret;

    pub(crate) fn serialize<S: Serializer>(secret: &Secret, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(secret.expose())
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Secret, D::Error> {
        String::deserialize(from).map(|text| Secret::new(&text))
    }
}

/// One app: identity, features and limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct App {
    /// Part of the API's paths.
    pub id: AppId,
    /// The public key that clients connect with.
    pub key: Arc<str>,
    /// Signs requests and subscriptions. Shared with the app's backend.
    pub secret: Secret,
    /// Valid as well, while the secret is being replaced.
    pub previous_secret: Option<HiddenText>,
    /// Whether gateways report empty cache channels to their owners, for a webhook.
    pub reports_cache_misses: bool,
    /// Clients and backends of a disabled app get an error.
    pub enabled: bool,
    /// Origins whose pages may connect.
    pub allowed_origins: Vec<origin::AllowedOrigin>,
    /// Limits at each gateway.
    pub limits: AppLimits,
    /// Maximum size of an event's data.
    pub payload_bytes_max: usize,
    /// Limits for names, lists and presence members.
    pub bounds: Bounds,
    /// Whether clients may publish to each other.
    pub client_events: bool,
    /// Patterns for the names of client events that no history keeps.
    pub transient_events: Vec<String>,
    /// Whether clients receive the number of subscribers of their channels.
    pub subscription_count: bool,
    /// Whether the ids of presence members are those of users, so that a disconnect ends their connections.
    pub members_are_users: bool,
    /// Client events of one connection. `None`: unlimited.
    pub client_event_rate: Option<Rate>,
    /// Time in which a client has to sign in or subscribe to a channel that needs a
    /// signature. `None`: unlimited.
    pub authentication_timeout: Option<Duration>,
    /// The longest life of a token with a user. `None`: tokens cannot be revoked, and have no limit.
    pub revocable_for: Option<Duration>,
    /// The identity providers whose tokens it accepts.
    pub issuers: Vec<issuer::Issuer>,
    /// `None`: it does not serve the Centrifuge protocol.
    pub centrifuge: Option<Arc<centrifuge::Settings>>,
    /// Whether it asks for the paths of that protocol without `/app/KEY`.
    pub bare_paths: bool,
    /// Only the apps that `dunlin dev` has opened have it.
    pub leniency: Option<Arc<leniency::Leniency>>,
}

/// A token bucket's size and refill rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Operations at once after a pause. At least 1.
    pub burst: u32,
    /// Operations per second in the long run. At least 1.
    pub per_s: u32,
}

/// Limits of one app at one gateway. `None`: only the gateway's own limits apply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AppLimits {
    /// Concurrent connections.
    pub connections_max: Option<u32>,
    /// Concurrent connections of one user.
    pub connections_per_user_max: Option<u32>,
    /// New connections.
    pub connects: Option<Rate>,
    /// API requests.
    pub requests: Option<Rate>,
    /// Publications. An event counts once for each of its channels.
    pub publishes: Option<Rate>,
}

/// Limits for the names, lists and presence members of an app. The defaults are the
/// highest values that an app can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// Length of a channel name.
    pub channel_bytes_max: usize,
    /// Length of an event name.
    pub event_bytes_max: usize,
    /// Channels of one event.
    pub event_channels_max: usize,
    /// Events of one batch.
    pub batch_events_max: usize,
    /// Users in a presence channel. `None`: nobody is refused.
    pub users_max: Option<u32>,
    /// Users in the list of a presence channel. `None`: [`USERS_MAX`](crate::presence::USERS_MAX).
    pub listed_max: Option<u32>,
    /// Size of the `user_info` of a presence member.
    pub user_info_bytes_max: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            channel_bytes_max: CHANNEL_BYTES_MAX,
            event_bytes_max: EVENT_BYTES_MAX,
            event_channels_max: 100,
            batch_events_max: 10,
            users_max: None,
            listed_max: None,
            user_info_bytes_max: INFO_BYTES_MAX,
        }
    }
}

impl Bounds {
    /// Parses a channel name.
    ///
    /// # Errors
    /// A message for the client or backend that sent the name.
    pub fn channel(&self, name: &str) -> Result<ChannelName, String> {
        self.channel_in(Alphabet::Basic, name)
    }

    /// Parses a channel name of an alphabet. Only a limit below the default binds, because the wide
    /// one has longer names.
    ///
    /// # Errors
    /// A message for the client or backend that sent the name.
    pub fn channel_in(&self, alphabet: Alphabet, name: &str) -> Result<ChannelName, String> {
        let channel = ChannelName::new(name, alphabet).map_err(|invalid| invalid.to_string())?;
        let (bytes, most) = (channel.as_str().len(), self.channel_bytes_max);
        // The server chooses the names of user channels.
        if bytes > most && most < CHANNEL_BYTES_MAX && channel.kind() != ChannelKind::User {
            return Err(format!(
                "this app limits channel names to {most} bytes; this name has {bytes}"
            ));
        }
        Ok(channel)
    }
}

/// Default for client events of one connection per second.
pub const CLIENT_EVENTS_PER_S_DEFAULT: u32 = 10;

/// Default of [`App::payload_bytes_max`].
pub const PAYLOAD_BYTES_DEFAULT: usize = 100 * 1_024;

/// Highest [`App::payload_bytes_max`]. A publication and its names have to fit into one
/// bus message.
pub const PAYLOAD_BYTES_LIMIT: usize = 400 * 1_024;

impl App {
    /// What its operator has probably not meant.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = issuer::collisions(&self.issuers);
        warnings.extend(self.warning_of_key());
        if self.bare_paths && self.centrifuge.is_none() {
            warnings
                .push("bare_paths has no effect, because the app has centrifuge = false".into());
        }
        if let Some(own) = &self.centrifuge {
            let refuses_pages = own.needs_listed_origins() && self.allows_any_origin();
            warnings.extend(refuses_pages.then(|| centrifuge::ORIGINS_NOT_LISTED.into()));
            warnings
                .extend((own.api == centrifuge::Api::Open).then(|| centrifuge::API_IS_OPEN.into()));
        }
        warnings
    }

    /// Why Pusher's SDKs for backends cannot use its key.
    pub fn warning_of_key(&self) -> Option<String> {
        let odd = self.key.chars().find(|c| "+&".contains(*c))?;
        Some(format!(
            "its key has {odd:?}, which some of Pusher's SDKs do not escape, so that their requests get 401; use letters, digits and - . _ ~"
        ))
    }

    /// An app with default limits.
    pub fn new(id: AppId, key: &str, secret: &str) -> Self {
        Self {
            id,
            key: Arc::from(key),
            secret: Secret::new(secret),
            previous_secret: None,
            reports_cache_misses: false,
            enabled: true,
            allowed_origins: vec![origin::AllowedOrigin::Any],
            limits: AppLimits::default(),
            payload_bytes_max: PAYLOAD_BYTES_DEFAULT,
            bounds: Bounds::default(),
            client_events: false,
            transient_events: Vec::new(),
            subscription_count: false,
            members_are_users: false,
            client_event_rate: None,
            authentication_timeout: None,
            revocable_for: None,
            issuers: Vec::new(),
            centrifuge: Some(centrifuge::Settings::plain()),
            bare_paths: false,
            leniency: None,
        }
    }

    /// Its `[apps.centrifuge]`, whose rules then decide in all protocols.
    pub fn centrifugo(&self) -> Option<&centrifuge::Settings> {
        self.centrifuge.as_deref().filter(|own| !own.is_plain())
    }

    /// Whether its Centrifuge clients have the limits and the kinds of channels of the other protocols. The
    /// default app of `dunlin dev` has a table only to allow more.
    pub fn is_ordinary(&self) -> bool {
        self.centrifugo().is_none() || self.leniency.is_some()
    }

    /// Notes a request that production would refuse, if this is an app of `dunlin dev`.
    pub fn note_leniency(&self, request: impl fmt::Display, rule: impl fmt::Display) {
        if let Some(leniency) = &self.leniency {
            leniency.note(request, rule);
        }
    }

    /// The list of members in one of its channels.
    pub fn places(&self, rules: &ChannelRules<'_>) -> Places {
        let Bounds {
            users_max,
            listed_max,
            ..
        } = self.bounds;
        match rules.is_of_user() {
            true => Places {
                most: users_max,
                counts_rest: false,
            },
            false => Places {
                most: users_max.or(listed_max),
                counts_rest: users_max.is_none() || rules.counts_members,
            },
        }
    }

    /// Marks the event of a client as transient, if its name says so.
    pub fn client_event(&self, content: Content) -> Content {
        let mut patterns = self.transient_events.iter();
        if !patterns.any(|pattern| namespace::matches(pattern, &content.event)) {
            return content;
        }
        let keeping = Keeping {
            is_transient: true,
            ..content.keeping().clone()
        };
        content.with_keeping(keeping)
    }

    fn asks_for_bare_paths(&self) -> bool {
        self.bare_paths && self.centrifuge.is_some()
    }

    /// One of its channels.
    pub fn channel(&self, channel: ChannelName) -> ChannelKey {
        let app = self.id.clone();
        ChannelKey { app, channel }
    }

    /// The secrets that are valid.
    pub fn secrets(&self) -> impl Iterator<Item = &Secret> {
        [&self.secret]
            .into_iter()
            .chain(self.previous_secret.iter().map(|secret| &secret.0))
    }

    /// Whether a page of this origin may connect. Clients that are not web pages send no
    /// origin and may always connect.
    pub fn allows_origin(&self, origin: Option<&str>) -> bool {
        origin.is_none_or(|origin| {
            self.allowed_origins
                .iter()
                .any(|allowed| allowed.allows(origin))
        })
    }

    /// Whether pages of all origins may connect.
    pub fn allows_any_origin(&self) -> bool {
        self.allowed_origins.contains(&origin::AllowedOrigin::Any)
    }
}

/// All apps of a gateway, indexed by key and by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Apps {
    /// Whether a source of apps has not answered yet.
    pub is_partial: bool,
    /// The number of apps whose webhooks the cluster has not stored yet.
    pub undeclared: usize,
    all: Vec<Arc<App>>,
    of_bare_paths: Option<Arc<App>>,
    by_key: HashMap<Arc<str>, Arc<App>>,
    by_id: HashMap<AppId, Arc<App>>,
}

fn first_for_bare_paths(all: &[Arc<App>]) -> Option<&Arc<App>> {
    let mut migrated = all.iter().filter(|app| app.centrifugo().is_some());
    let only = migrated.next().filter(|_| migrated.next().is_none());
    all.iter().find(|app| app.asks_for_bare_paths()).or(only)
}

impl Apps {
    /// Indexes apps. If two of them share an id or a key, the later one is found; the
    /// configuration refuses that earlier.
    pub fn new(apps: impl IntoIterator<Item = App>) -> Self {
        let all: Vec<_> = apps.into_iter().map(Arc::new).collect();
        Self {
            of_bare_paths: first_for_bare_paths(&all).cloned(),
            is_partial: false,
            undeclared: 0,
            by_key: all
                .iter()
                .map(|app| (Arc::clone(&app.key), Arc::clone(app)))
                .collect(),
            by_id: all
                .iter()
                .map(|app| (app.id.clone(), Arc::clone(app)))
                .collect(),
            all,
        }
    }

    /// Leaves the paths without a key with the app that had them, unless its own settings give them
    /// up. A change of one app must not end another.
    #[must_use]
    pub fn keeping_bare_paths(mut self, earlier: &Self) -> Self {
        let kept = earlier.of_bare_paths().and_then(|was| {
            let app = self.own(&was.id)?;
            let never_asked = !was.bare_paths && app.centrifugo().is_some();
            (app.asks_for_bare_paths() || never_asked).then(|| Arc::clone(app))
        });
        self.of_bare_paths = kept.or(self.of_bare_paths);
        self
    }

    /// The apps that lack the paths without a key although they ask for them, or that would lose
    /// them at the next start, with the reason.
    pub fn bare_path_conflicts(&self) -> impl Iterator<Item = (&AppId, String)> {
        let holder = self.of_bare_paths.as_ref();
        let after_start = first_for_bare_paths(&self.all).map(|app| &app.id);
        self.all.iter().filter_map(move |app| {
            let holder = holder?;
            let why = if app.id != holder.id && app.asks_for_bare_paths() {
                format!("it has bare_paths, but app {} has these paths", holder.id)
            } else if app.id == holder.id && after_start != Some(&app.id) {
                "it loses the paths without /app/KEY at the next start".into()
            } else {
                return None;
            };
            Some((&app.id, why))
        })
    }

    /// Adds a second id for the first app, unless another app has this id.
    pub fn with_alias(mut self, id: AppId) -> Self {
        if let Some(first) = self.all.first() {
            self.by_id.entry(id).or_insert_with(|| Arc::clone(first));
        }
        self
    }

    /// All apps, in the order of the configuration.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<App>> {
        self.all.iter()
    }

    /// The app of Centrifuge's paths without a key: the first that asks for them, or the only one with
    /// `[apps.centrifuge]`.
    pub fn of_bare_paths(&self) -> Option<&Arc<App>> {
        self.of_bare_paths.as_ref()
    }

    /// Finds the app of a client by its public key.
    pub fn by_key(&self, key: &str) -> Option<&Arc<App>> {
        self.by_key.get(key)
    }

    /// Finds an app by its own id, not by an alias.
    fn own(&self, id: &AppId) -> Option<&Arc<App>> {
        self.by_id.get(id).filter(|app| app.id == *id)
    }

    /// Finds the app of a backend by its id.
    pub fn by_id(&self, id: &str) -> Option<&Arc<App>> {
        self.by_id.get(&id.parse().ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_printed() {
        let app = App::new("a".parse().unwrap(), "k", "hunter2");
        assert!(!format!("{app:?}").contains("hunter2"));
    }

    #[test]
    fn an_alias_names_the_first_app_and_takes_no_id_away() {
        let app = |id: &str| App::new(id.parse().unwrap(), id, "s");
        let named = |apps: &Apps, id| apps.by_id(id).map(|app| app.id.as_str().to_owned());
        let apps = Apps::new([app("a"), app("b")]).with_alias("1".parse().unwrap());
        assert_eq!(named(&apps, "1"), Some("a".into()));
        assert_eq!(named(&apps, "a"), Some("a".into()));
        assert_eq!(apps.iter().count(), 2);
        let apps = Apps::new([app("a"), app("1")]).with_alias("1".parse().unwrap());
        assert_eq!(named(&apps, "1"), Some("1".into()));
    }

    #[test]
    fn an_app_keeps_the_bare_paths_when_another_comes() {
        let plain = |id: &str, bare_paths| App {
            bare_paths,
            ..App::new(id.parse().unwrap(), id, "s")
        };
        let migrated = |id| App {
            centrifuge: Some(Arc::new(centrifuge::Settings {
                policy: centrifuge::Policy::Centrifugo { app_tokens: false },
                ..(*centrifuge::Settings::plain()).clone()
            })),
            ..plain(id, false)
        };
        let holder = |apps: &Apps| apps.of_bare_paths().map(|app| app.key.to_string());
        let named =
            |apps: &Apps| Vec::from_iter(apps.bare_path_conflicts().map(|(id, _)| id.to_string()));
        assert_eq!(holder(&Apps::new([plain("a", false)])), None);
        let before = Apps::new([plain("a", false), migrated("b")]);
        assert_eq!(
            (holder(&before), named(&before)),
            (Some("b".into()), vec![])
        );
        for (other, conflicts) in [(migrated("c"), "b"), (plain("c", true), "b c")] {
            let after = Apps::new([migrated("b"), other]).keeping_bare_paths(&before);
            assert_eq!(holder(&after), Some("b".into()));
            assert_eq!(named(&after).join(" "), conflicts);
        }
        let without_table = Apps::new([plain("b", false)]).keeping_bare_paths(&before);
        assert_eq!(holder(&without_table), None);
    }

    #[test]
    fn origins() {
        let mut app = App::new("a".parse().unwrap(), "k", "s");
        assert!(app.allows_any_origin() && app.allows_origin(Some("https://any.example")));
        app.allowed_origins = vec!["https://one.example".parse().unwrap()];
        assert!(!app.allows_any_origin());
        assert!(app.allows_origin(Some("https://One.example")));
        assert!(app.allows_origin(None));
        assert!(!app.allows_origin(Some("https://two.example")));
    }
}
