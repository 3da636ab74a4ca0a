//! The settings of an app for the Centrifuge protocol. `docs/reference/config.md` describes the
//! fields.
#![expect(missing_docs, reason = "the fields are keys of the configuration")]

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use serde_json::Value;

use super::Secret;
use super::issuer::Key;
use crate::channel::{ChannelKind, ChannelName};

/// The namespace that serves all names without one of their own.
pub const ANY_NAMESPACE: &str = "*";

/// What the log, the import and a refused page say about [`Settings::needs_listed_origins`].
pub const ORIGINS_NOT_LISTED: &str = "pages that send Cookie or Authorization get 403, because a proxy gets these headers and allowed_origins has *; list the origins, or set backend_checks_origin if the backend checks Origin";
pub const API_IS_OPEN: &str = "THE SERVER API NEEDS NO KEY (api_without_key): everybody who reaches it can publish, read and disconnect; set api_key, or an api_listen that only backends reach";
pub const TABLE_REMOVED: &str = "without [apps.centrifuge], every client with the key can read all channels whose names have only letters, digits and _ - = @ , . ; and no prefix private- or presence-, with their history";

/// Headers that describe the request to a proxy, and cannot be copied from another.
pub const OWN_HEADERS: [&str; 5] = [
    "connection",
    "content-length",
    "content-type",
    "transfer-encoding",
    "upgrade",
];

/// The paths without `/app/KEY`. The last part of each is its name in the configuration.
pub const PATHS: [&str; 8] = [
    API_PATH,
    "/emulation",
    "/connection/websocket",
    "/connection/http_stream",
    "/connection/sse",
    "/connection/uni_websocket",
    "/connection/uni_http_stream",
    "/connection/uni_sse",
];
/// A method can follow it.
pub const API_PATH: &str = "/api";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub policy: Policy,
    pub api: Api,
    pub api_errors_as_status: bool,
    /// Each of the [`PATHS`] that is served at another path, with that path.
    pub paths: Vec<(&'static str, String)>,
    pub backend_checks_origin: bool,
    pub anonymous: Anonymous,
    pub ping_interval: Duration,
    pub pong_timeout: Duration,
    pub connect_timeout: Duration,
    pub expiry_grace: Duration,
    /// `None`: the default.
    pub channels_max: Option<usize>,
    /// `None`: a share of each proxy.
    pub client_concurrency: Option<u16>,
    pub refresh_outage: Duration,
    pub history_limit: usize,
    pub namespace_boundary: char,
    /// The text before `#user` in the names of personal channels. `None`: there are none.
    pub personal_prefix: Option<String>,
    pub tokens: TokenKeys,
    pub subscription_tokens: TokenKeys,
    pub connect_proxy: Option<Arc<Proxy>>,
    pub refresh_proxy: Option<Arc<Proxy>>,
    pub rpc_proxies: BTreeMap<String, Arc<Proxy>>,
    /// The headers of a client's request that any proxy gets, in lower case.
    pub kept_headers: Vec<String>,
    /// The same for the headers of a connect command.
    pub emulated_headers: Vec<String>,
    pub namespaces: BTreeMap<String, Options>,
}

/// Which rules decide about access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Those of the other protocols, with the tokens and the secret of the app. Since format 3.
    Plain,
    /// Those of `[apps.centrifuge]`.
    Centrifugo {
        /// Whether the tokens and the secret of the app are valid too.
        app_tokens: bool,
    },
}

/// Who may use the server API with a key of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Api {
    Off,
    WithKey(Secret),
    /// Everybody who reaches it.
    Open,
}

/// When a client may connect without a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Anonymous {
    Never,
    WithToken,
    Always,
}

/// What verifies one kind of token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenKeys {
    pub keys: Vec<Key>,
    pub jwks_url: Option<Arc<str>>,
    /// Empty: `aud` is not checked.
    pub audiences: Vec<String>,
    pub issuer: Option<String>,
    pub user_claim: String,
}

/// An endpoint of the backend that decides for the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxy {
    pub name: String,
    pub url: Secret,
    pub timeout: Duration,
    /// In lower case, like the next.
    pub http_headers: Vec<String>,
    pub emulated_headers: Vec<String>,
    pub static_headers: Vec<(String, Secret)>,
    pub binary_encoding: bool,
    /// Whether `HTTP_PROXY` and its relatives do not apply.
    pub is_direct: bool,
    pub include_connection_meta: bool,
    pub requests_max: usize,
    /// The answer that a status stands for.
    pub statuses: BTreeMap<u16, Value>,
}

/// The options of a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    pub presence: bool,
    pub join_leave: bool,
    pub force_push_join_leave: bool,
    pub force_positioning: bool,
    pub allow_positioning: bool,
    pub allow_recovery: bool,
    pub auto_cache_recover: bool,
    pub allow_subscribe_for_client: bool,
    pub allow_subscribe_for_anonymous: bool,
    pub allow_user_limited_channels: bool,
    pub allow_tags_filter: bool,
    pub force_recovery: bool,
    /// Whether recovery returns only the latest publication.
    pub is_cache: bool,
    pub publish: Right,
    pub history: Right,
    pub read_presence: Right,
    /// Matched against the name after its namespace.
    pub channel_regex: Option<NamePattern>,
    pub subscribe_proxy: Option<Arc<Proxy>>,
    pub publish_proxy: Option<Arc<Proxy>>,
    pub sub_refresh_proxy: Option<Arc<Proxy>>,
}

/// Which clients may do something in a channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Right {
    pub for_client: bool,
    pub for_subscriber: bool,
    pub for_anonymous: bool,
}

/// A regular expression that is compared by its text.
#[derive(Debug, Clone)]
pub struct NamePattern(pub regex::Regex);

impl PartialEq for NamePattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Eq for NamePattern {}

impl Right {
    pub fn allows(self, is_anonymous: bool, is_subscribed: bool) -> bool {
        (self.for_client || self.for_subscriber && is_subscribed)
            && (self.for_anonymous || !is_anonymous)
    }
}

impl Settings {
    /// The settings of all apps without `[apps.centrifuge]`.
    pub fn plain() -> Arc<Self> {
        static PLAIN: LazyLock<Arc<Settings>> = LazyLock::new(|| {
            let options = Options {
                force_recovery: true,
                ..Options::default()
            };
            Arc::new(Settings {
                policy: Policy::Plain,
                api: Api::Off,
                api_errors_as_status: false,
                paths: Vec::new(),
                backend_checks_origin: false,
                anonymous: Anonymous::Always,
                ping_interval: Duration::from_secs(25),
                pong_timeout: Duration::from_secs(8),
                connect_timeout: Duration::from_secs(10),
                expiry_grace: Duration::from_secs(25),
                channels_max: None,
                client_concurrency: None,
                refresh_outage: Duration::ZERO,
                history_limit: 300,
                namespace_boundary: ':',
                personal_prefix: None,
                tokens: TokenKeys::default(),
                subscription_tokens: TokenKeys::default(),
                connect_proxy: None,
                refresh_proxy: None,
                rpc_proxies: BTreeMap::new(),
                kept_headers: Vec::new(),
                emulated_headers: Vec::new(),
                namespaces: [(ANY_NAMESPACE.into(), options)].into(),
            })
        });
        Arc::clone(&PLAIN)
    }

    /// Whether the rules are those of the other protocols.
    pub fn is_plain(&self) -> bool {
        self.policy == Policy::Plain
    }

    /// Whether clients may show tokens of the app, and backends its secret.
    pub fn accepts_app_credentials(&self) -> bool {
        self.policy != Policy::Centrifugo { app_tokens: false }
    }

    /// Whether pages with credentials are refused, if the app allows any origin: a proxy would take
    /// the request of a foreign page for that of the user.
    pub fn needs_listed_origins(&self) -> bool {
        !self.backend_checks_origin && self.kept_headers.iter().any(|name| is_credential(name))
    }

    /// The options of a channel, and its name after the namespace. `None`: the namespace is unknown.
    pub fn options<'a>(&self, channel: &'a ChannelName) -> Option<(&Options, &'a str)> {
        let name = channel.as_str();
        let name = name.strip_prefix('$').unwrap_or(name);
        // The id of a user may contain the boundary.
        let id_bytes = self.personal_user(channel).map_or(0, str::len);
        let boundary = self.namespace_boundary;
        let (namespace, rest) = match name[..name.len() - id_bytes].find(boundary) {
            Some(at) => (&name[..at], &name[at + boundary.len_utf8()..]),
            None => ("", name),
        };
        let options = self.namespaces.get(namespace);
        Some((
            options.or_else(|| self.namespaces.get(ANY_NAMESPACE))?,
            rest,
        ))
    }

    /// The user whose personal channel this is: all that follows the prefix and `#`.
    pub fn personal_user<'a>(&self, channel: &'a ChannelName) -> Option<&'a str> {
        let prefix = self.personal_prefix.as_deref()?;
        channel.as_str().strip_prefix(prefix)?.strip_prefix('#')
    }

    /// Whether the name of a channel reserves it for users other than this one: it is a personal
    /// channel, or lists its users as `dialog#42,43` does. `None`: the name reserves nothing.
    pub fn is_for_others(
        &self,
        options: &Options,
        channel: &ChannelName,
        user: &str,
    ) -> Option<bool> {
        let is_listed = match self.personal_user(channel) {
            Some(owner) => owner == user,
            None if options.allow_user_limited_channels => {
                let (_, users) = channel.as_str().rsplit_once('#')?;
                users.split(',').any(|listed| listed == user)
            }
            None => return None,
        };
        Some(user.is_empty() || !is_listed)
    }
}

impl Options {
    pub fn allows_name(&self, rest: &str) -> bool {
        let pattern = self.channel_regex.as_ref();
        pattern.is_none_or(|pattern| pattern.0.is_match(rest))
    }

    /// Whether a subscriber may get what was published before it subscribed.
    pub fn allows_past(&self, is_anonymous: bool) -> bool {
        self.force_recovery || self.allow_recovery || self.history.allows(is_anonymous, true)
    }
}

/// Whether browsers add a header by themselves, also for the page of another site.
pub fn is_credential(header: &str) -> bool {
    ["cookie", "authorization"]
        .iter()
        .any(|name| name.eq_ignore_ascii_case(header))
}

/// Whether no option of a namespace opens a channel: its name begins with `$`, or is protected in
/// the other protocols.
pub fn needs_token(channel: &ChannelName) -> bool {
    channel.as_str().starts_with('$') || channel.kind() != ChannelKind::Public
}
