//! The configuration of the Centrifuge protocol in an app.

mod namespace;
mod proxy;
mod switch;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::app::Secret;
use proto::app::centrifuge::{
    ANY_NAMESPACE, Anonymous, Api, Options, PATHS, Policy, Proxy, Settings, is_credential,
};
use serde::{Deserialize, Serialize};

use super::app::MaskedSecret;
use crate::Dev;
use crate::key::prelude::*;
pub(crate) use namespace::CentrifugeNamespace;
pub(crate) use proxy::CentrifugeProxy;
pub(crate) use switch::{Centrifuge, SwitchOrTable};
pub(crate) use tokens::CentrifugeTokens;

table!(
    /// The settings of an app that [comes from Centrifugo](../migrate/centrifugo.md). Its namespaces then decide about access in all protocols.
    pub(crate) struct CentrifugeConfig {
        /// Whether Centrifuge clients may also show tokens of the app, and backends its secret at `/apps/ID/api`. Every such token then has the rights of a connected user, and passes no connect proxy.
        #[key(Since(Three), Boolean, default = None)]
        app_tokens: Option<bool>,
        /// Key of the server API. Without one, there is no server API.
        #[key(Since(Two), Plain, default = None)]
        api_key: Option<MaskedSecret>,
        /// Whether everybody who reaches the server API may use it, without a key. Give it an `api_listen` that only backends reach.
        #[key(Since(Three), Boolean, default = false)]
        api_without_key: bool,
        /// Whether errors of the server API have an HTTP status other than 200.
        #[key(Since(Two), Boolean, default = false)]
        api_errors_as_status: bool,
        /// Whether this app also has the paths without `/app/KEY`. The only app with this table has them anyway.
        #[key(Since(Two), Boolean, default = false)]
        pub(super) bare_paths: bool,
        /// Paths that replace those without `/app/KEY`, such as `{ websocket = "/ws", api = "/internal/api" }`. The names are `api`, `emulation` and those of the transports. Needs `bare_paths`.
        #[key(Since(Three), Plain, default = BTreeMap::new())]
        paths: BTreeMap<String, String>,
        /// Whether the backend checks the header `Origin`, which its proxies must get. Then `allowed_origins = ["*"]` also admits pages whose `Cookie` or `Authorization` goes to a proxy.
        #[key(Since(Three), Boolean, default = false)]
        backend_checks_origin: bool,
        /// When a client may connect without a user: `never`, `with_token` or `always`.
        #[key(Since(Two), Word, default = AnonymousConfig::WithToken)]
        anonymous: AnonymousConfig,
        /// Seconds between the pings of the server.
        #[key(Since(Two), Seconds, range = 1..=3_600, default = 25)]
        ping_interval_s: u32,
        /// Seconds in which a client must answer a ping; 0 means that it need not.
        #[key(Since(Two), Seconds, range = 0..=3_600, default = 8)]
        pong_timeout_s: u32,
        /// Seconds in which a client must send `connect`.
        #[key(Since(Two), Seconds, range = 1..=3_600, default = 10)]
        connect_timeout_s: u32,
        /// Seconds after the expiry of a token in which a client can refresh it.
        #[key(Since(Two), Seconds, range = 0..=3_600, default = 25)]
        expiry_grace_s: u32,
        /// Seconds by which failures of a refresh proxy extend a connection or a subscription in total; by default 3600. The statuses 401 and 403 end it at once.
        #[key(Since(Three), Seconds, range = 0..=30 * 24 * 3_600, default = None)]
        refresh_outage_s: Option<u32>,
        /// Maximum subscriptions of a connection; by default 128, or `subscriptions_max` if that is lower.
        #[key(Since(Two), Count, range = 1..=100_000, default = None)]
        channels_max: Option<u32>,
        /// Maximum calls of one connection that are at proxies at once; by default an eighth of the proxy's `requests_max`. Further commands wait. With 1, the backend gets the calls in order.
        #[key(Since(Three), Count, range = 1..=256, default = None)]
        client_concurrency: Option<u32>,
        /// Maximum publications in the answer to a client's `history`.
        #[key(Since(Two), Count, range = 1..=100_000, default = 300)]
        history_limit: u32,
        /// The character that ends the namespace in a name. Choose `.` for namespaces whose channels Pusher's SDKs can name.
        #[key(Since(Two), Text, default = ':')]
        namespace_boundary: char,
        /// Whether each user is subscribed to `#USER`.
        #[key(Since(Two), Boolean, default = false)]
        personal_channel: bool,
        /// The namespace of these channels.
        #[key(Since(Two), Text, default = String::new())]
        personal_namespace: String,
        /// Name of the proxy that decides about clients without a token.
        #[key(Since(Two), OptionalText, default = None)]
        connect_proxy: Option<String>,
        /// Name of the proxy that extends connections when they expire.
        #[key(Since(Two), OptionalText, default = None)]
        refresh_proxy: Option<String>,
        /// Names of the proxies for `rpc`, by the namespace of the method, such as `{ "" = "backend" }`. `*` stands for all other methods.
        #[key(Since(Two), Plain, default = BTreeMap::new())]
        rpc_proxies: BTreeMap<String, String>,
        /// What verifies connection tokens.
        #[key(Since(Two), Tables, default = None)]
        tokens: Option<CentrifugeTokens>,
        /// What verifies subscription tokens; by default the same.
        #[key(Since(Two), Tables, default = None)]
        subscription_tokens: Option<CentrifugeTokens>,
        /// The proxies, by name.
        #[key(Since(Two), Tables, default = BTreeMap::new())]
        proxies: BTreeMap<String, CentrifugeProxy>,
        /// The options of channels.
        #[key(Since(Two), Tables, default = Vec::new())]
        namespaces: Vec<CentrifugeNamespace>,
    }
);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AnonymousConfig {
    Never,
    WithToken,
    Always,
}

/// The path of a key with an invalid value, and why.
type Invalid = (String, String);

/// The proxies of an app.
struct Proxies(BTreeMap<String, Arc<Proxy>>);

impl CentrifugeConfig {
    /// The settings of `dunlin dev`: every channel allows everything.
    fn for_development() -> Self {
        let mut namespace = serde_json::json!({ "name": "*", "presence": true, "join_leave": true, "allow_tags_filter": true, "allow_user_limited_channels": true });
        for action in ["subscribe", "publish", "history", "presence"] {
            for clients in ["client", "anonymous"] {
                namespace[format!("allow_{action}_for_{clients}")] = true.into();
            }
        }
        let settings = serde_json::json!({ "app_tokens": true, "api_key": Dev::SECRET, "anonymous": "always", "tokens": { "secret": Dev::TOKEN_SECRET }, "namespaces": [namespace] });
        serde_json::from_value(settings).expect("these keys exist")
    }

    /// Whether its paths rely on the key `bare_paths` of the app, which gateways of 0.3.0 do not read for them.
    fn has_paths_by_app(&self) -> bool {
        !self.paths.is_empty() && !self.bare_paths
    }

    /// Refuses a secret of the app as a secret of these tokens.
    pub(super) fn check_apart_from(&self, secret: &Secret) -> Result<(), Invalid> {
        for (key, tokens) in [
            ("tokens", &self.tokens),
            ("subscription_tokens", &self.subscription_tokens),
        ] {
            if tokens.as_ref().is_some_and(|tokens| tokens.has(secret)) {
                let why = "expected another secret than that of the app; otherwise a token of one kind would be valid as the other";
                return Err((key.into(), format!("centrifuge.{key}: {why}")));
            }
        }
        Ok(())
    }

    /// The error has a text on the invalid line of a file, and the message.
    /// `has_bare_paths`: whether the app asks for them, by either key.
    pub(super) fn settings(&self, has_bare_paths: bool) -> Result<Settings, Invalid> {
        self.checked(has_bare_paths).map_err(|(path, why)| {
            let key = path.rsplit('.').next().unwrap_or_default().to_owned();
            (key, format!("centrifuge.{path}: {why}"))
        })
    }

    fn checked(&self, has_bare_paths: bool) -> Result<Settings, Invalid> {
        if !self.namespace_boundary.is_ascii_punctuation()
            || "$#,".contains(self.namespace_boundary)
        {
            let why = "expected a punctuation mark, except $, # and the comma";
            return Err(("namespace_boundary".into(), why.into()));
        }
        let proxies = self.proxies.iter().map(|(name, proxy)| {
            let proxy = proxy
                .proxy(name)
                .map_err(within(format!("proxies.{name}")))?;
            Ok((name.clone(), Arc::new(proxy)))
        });
        let proxies = Proxies(proxies.collect::<Result<_, Invalid>>()?);
        let rpc_proxies = self
            .rpc_proxies
            .iter()
            .map(|(namespace, name)| Ok((namespace.clone(), proxies.get("rpc_proxies", name)?)));
        let keys = |key: &str, tokens: &Option<CentrifugeTokens>| {
            let keys = tokens.as_ref().map(CentrifugeTokens::keys).transpose();
            keys.map_err(within(key.into()))
        };
        let tokens = keys("tokens", &self.tokens)?.unwrap_or_default();
        let lacks_origin = |proxy: &&Arc<Proxy>| {
            let headers = &proxy.http_headers;
            headers.iter().any(|name| is_credential(name))
                && !headers.iter().any(|name| name == "origin")
        };
        if let Some(proxy) = proxies
            .0
            .values()
            .find(lacks_origin)
            .filter(|_| self.backend_checks_origin)
        {
            let why = format!(
                "the proxy {} gets the credentials of browsers, so its http_headers need Origin",
                proxy.name
            );
            return Err(("backend_checks_origin".into(), why));
        }
        let seconds = |secs: u32| Duration::from_secs(secs.into());
        let namespaces = self.namespaces(&proxies)?;
        Ok(Settings {
            policy: Policy::Centrifugo {
                app_tokens: self.app_tokens.unwrap_or_default(),
            },
            api: self.api()?,
            paths: self.paths(has_bare_paths)?,
            backend_checks_origin: self.backend_checks_origin,
            api_errors_as_status: self.api_errors_as_status,
            anonymous: match self.anonymous {
                AnonymousConfig::Never => Anonymous::Never,
                AnonymousConfig::WithToken => Anonymous::WithToken,
                AnonymousConfig::Always => Anonymous::Always,
            },
            ping_interval: seconds(self.ping_interval_s),
            pong_timeout: seconds(self.pong_timeout_s),
            connect_timeout: seconds(self.connect_timeout_s),
            expiry_grace: seconds(self.expiry_grace_s),
            refresh_outage: seconds(self.refresh_outage_s.unwrap_or(3_600)),
            channels_max: self.channels_max.map(|most| most as usize),
            client_concurrency: self.client_concurrency.map(|most| most as u16),
            history_limit: self.history_limit as usize,
            namespace_boundary: self.namespace_boundary,
            personal_prefix: self.personal_prefix(&namespaces)?,
            subscription_tokens: keys("subscription_tokens", &self.subscription_tokens)?
                .unwrap_or_else(|| tokens.clone()),
            tokens,
            connect_proxy: proxies.optional("connect_proxy", &self.connect_proxy)?,
            refresh_proxy: proxies.optional("refresh_proxy", &self.refresh_proxy)?,
            rpc_proxies: rpc_proxies.collect::<Result<_, Invalid>>()?,
            kept_headers: (proxies.0.values())
                .flat_map(|proxy| proxy.http_headers.clone())
                .collect(),
            emulated_headers: (proxies.0.values())
                .flat_map(|proxy| proxy.emulated_headers.clone())
                .collect(),
            namespaces,
        })
    }

    fn api(&self) -> Result<Api, Invalid> {
        let key = self
            .api_key
            .clone()
            .filter(|key| !key.0.expose().is_empty());
        match (key, self.api_without_key) {
            (None, false) => Ok(Api::Off),
            (None, true) => Ok(Api::Open),
            (Some(key), false) => Ok(Api::WithKey(key.0)),
            (Some(_), true) => Err((
                "api_without_key".into(),
                "set this or api_key, not both".into(),
            )),
        }
    }

    /// In the order of [`PATHS`].
    fn paths(&self, has_bare_paths: bool) -> Result<Vec<(&'static str, String)>, Invalid> {
        let name_of = |usual: &'static str| usual.rsplit('/').next().unwrap_or_default();
        let path_of = |usual| self.paths.get(name_of(usual)).map_or(usual, String::as_str);
        for (name, path) in &self.paths {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
            let is_taken = ["/app/", "/apps/", "/health/", "/ready/"]
                .iter()
                .any(|own| format!("{path}/").starts_with(own));
            let why = if !PATHS.map(name_of).contains(&name.as_str()) {
                format!(
                    "expected one of the names {}",
                    PATHS.map(name_of).join(", ")
                )
            } else if !has_bare_paths {
                "needs bare_paths = true".into()
            } else if !path.starts_with('/')
                || path.ends_with('/') && (path != "/" || name == "api")
                || !path.bytes().all(is_plain)
            {
                "expected a path such as /realtime/ws, without a final slash".into()
            } else if is_taken
                || PATHS
                    .into_iter()
                    .filter(|usual| path_of(usual) == path)
                    .count()
                    > 1
            {
                "something else is served at this path".into()
            } else {
                continue;
            };
            return Err((format!("paths.{name}"), why));
        }
        let moved = PATHS.into_iter().filter(|usual| path_of(usual) != *usual);
        Ok(moved
            .map(|usual| (usual, path_of(usual).to_owned()))
            .collect())
    }

    fn namespaces(&self, proxies: &Proxies) -> Result<BTreeMap<String, Options>, Invalid> {
        let mut all = BTreeMap::new();
        for (at, namespace) in self.namespaces.iter().enumerate() {
            let (name, invalid) = (&namespace.name, within(format!("namespaces[{at}]")));
            if name.contains(self.namespace_boundary) || all.contains_key(name) {
                let why =
                    "expected a name without the namespace_boundary that no earlier entry has";
                return Err(invalid(("name".into(), why.into())));
            }
            if name != ANY_NAMESPACE && (name.contains(['*', '$']) || !name.is_ascii()) {
                let why = "expected * alone, or a name in ASCII without * and $";
                return Err(invalid(("name".into(), why.into())));
            }
            all.insert(name.clone(), namespace.options(proxies).map_err(invalid)?);
        }
        // Channels without a namespace always exist.
        if !all.contains_key(ANY_NAMESPACE) {
            all.entry(String::new()).or_insert_with(|| Options {
                force_recovery: true,
                ..Options::default()
            });
        }
        Ok(all)
    }

    fn personal_prefix(
        &self,
        namespaces: &BTreeMap<String, Options>,
    ) -> Result<Option<String>, Invalid> {
        let is_known = |name: &str| namespaces.contains_key(name);
        match &*self.personal_namespace {
            "" => Ok(self.personal_channel.then(String::new)),
            _ if !self.personal_channel => Err((
                "personal_namespace".into(),
                "needs personal_channel = true".into(),
            )),
            name if is_known(name) || is_known(ANY_NAMESPACE) => {
                Ok(Some(format!("{name}{}", self.namespace_boundary)))
            }
            name => Err((
                "personal_namespace".into(),
                format!("no namespace has the name {name:?}"),
            )),
        }
    }
}

impl Proxies {
    fn get(&self, key: &str, name: &str) -> Result<Arc<Proxy>, Invalid> {
        let unknown = || {
            (
                key.into(),
                format!("there is no [apps.centrifuge.proxies.{name}]"),
            )
        };
        self.0.get(name).cloned().ok_or_else(unknown)
    }

    fn optional(&self, key: &str, name: &Option<String>) -> Result<Option<Arc<Proxy>>, Invalid> {
        name.as_ref().map(|name| self.get(key, name)).transpose()
    }
}

fn within(table: String) -> impl Fn(Invalid) -> Invalid {
    move |(key, why)| (format!("{table}.{key}"), why)
}
