//! The configuration file. All commands use the same format, so that one file can
//! configure a gateway and a node. A command ignores the keys of other commands, but an
//! unknown key or an invalid value is an error with its line.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::time::Duration;

use config_core::import::Verdict;
use config_core::memory::Limit;
use gateway::core::connection;
use proto::app::App;
use proto::id::AppId;
use proto::namespace::{ClientHistory, HistoryLimits, Key, Namespace, Presence, Slow, Standby};
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::app::AppConfig;
use super::keys::{
    AcmeKeys, BusKeys, ClientKeys, GatewayKeys, MemoryKeys, NodeKeys, ServerKeys, StorageKeys,
};
use super::{advice, indirect, written};
use crate::exit::{Exit, Failure};

/// All keys of a configuration file, whichever command uses them.
#[derive(Debug, Clone, Default, JsonSchema)]
pub struct File {
    #[schemars(flatten)]
    pub(crate) server: ServerKeys,
    #[schemars(flatten)]
    pub(crate) clients: ClientKeys,
    #[schemars(flatten)]
    pub(crate) acme: AcmeKeys,
    #[schemars(flatten)]
    pub(crate) bus: BusKeys,
    #[schemars(flatten)]
    pub(crate) gateway: GatewayKeys,
    #[schemars(flatten)]
    pub(crate) node: NodeKeys,
    #[schemars(flatten)]
    pub(crate) storage: StorageKeys,
    #[schemars(flatten)]
    pub(crate) memory: MemoryKeys,
    #[schemars(flatten)]
    pub(crate) sections: Sections,
    /// What has become of the variables of another server.
    #[schemars(skip)]
    pub foreign: BTreeMap<String, (Verdict, String)>,
    /// Whether a flag or a variable has replaced apps of the file.
    #[schemars(skip)]
    pub are_apps_replaced: bool,
    /// Whether `--client-events` is set, and no app has got it.
    #[schemars(skip)]
    pub are_client_events_ignored: bool,
    /// The memory limit of the process, from which defaults are derived. `None`: it is unknown.
    #[schemars(skip)]
    pub(crate) memory_limit: Option<Limit>,
}

/// Keys that have no flags.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Sections {
    /// Limits for the clients of a gateway.
    pub limits: LimitsConfig,
    /// The apps that are served.
    pub apps: Vec<AppConfig>,
    /// Settings for channels by name. The first entry that matches a channel applies.
    pub namespaces: Vec<NamespaceConfig>,
}

/// The names of the keys in each entry of `[[namespaces]]`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct WrittenKeys {
    namespaces: Vec<BTreeMap<String, IgnoredAny>>,
}

/// Limits for the clients of a gateway.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Maximum connections of clients. 0 allows as many as fit into the memory limit and the limit of open files; the latter is also the upper bound. Further connections are refused with code 4100 or status 503.
    #[serde(deserialize_with = "written::count")]
    pub connections_max: u32,
    /// Maximum connections from one IPv4 address or one IPv6 /64 network, which can be a whole office or mobile network. Further connections are refused with code 4100 or status 429.
    #[serde(deserialize_with = "written::count")]
    pub(crate) connections_per_ip_max: u32,
    /// Maximum new connections per second from one of these, with a burst of ten times as many, because a whole office reconnects at once after an outage. Further connections are refused with status 429.
    #[serde(deserialize_with = "written::count")]
    pub(crate) connects_per_ip_per_s: u32,
    /// Maximum connections of one Mastodon account, and of one user in apps that do not set this key themselves. 0 means no limit. Further connections are refused with code 4100, code 3504 or status 429.
    #[serde(deserialize_with = "written::count")]
    pub(crate) connections_per_user_max: u32,
    /// Maximum channels of one connection, which is far more than a page usually needs.
    #[serde(deserialize_with = "written::count")]
    pub(crate) subscriptions_max: u32,
    /// Maximum subscriptions per second of one connection, with a burst of `subscriptions_max`. Further subscriptions are refused with status 429.
    #[serde(deserialize_with = "written::count")]
    pub(crate) subscribes_per_s: u32,
    /// Maximum messages per second from one connection, with a burst of twice `subscriptions_max`. Further messages are ignored; the client receives error 4301 once, and is disconnected with code 4100 after 1000 ignored messages.
    #[serde(deserialize_with = "written::count")]
    pub(crate) messages_per_s: u32,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        let of_connection = connection::Limits::default();
        Self {
            connections_max: 0,
            connections_per_ip_max: 2_000,
            connections_per_user_max: 0,
            connects_per_ip_per_s: 50,
            subscriptions_max: of_connection.subscriptions_max,
            subscribes_per_s: of_connection.subscribes.per_s,
            messages_per_s: of_connection.messages.per_s,
        }
    }
}

impl LimitsConfig {
    /// The first key that must not be 0.
    fn zero(&self) -> Option<&'static str> {
        [
            ("connections_per_ip_max", self.connections_per_ip_max),
            ("connects_per_ip_per_s", self.connects_per_ip_per_s),
            ("subscriptions_max", self.subscriptions_max),
            ("subscribes_per_s", self.subscribes_per_s),
            ("messages_per_s", self.messages_per_s),
        ]
        .into_iter()
        .find_map(|(name, value)| (value == 0).then_some(name))
    }
}

/// Settings for the channels that match a pattern. In a cluster, they belong in the nodes' file.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamespaceConfig {
    /// Pattern for the name of the channel without its prefix, such as `private-`; `*` matches any characters.
    #[serde(deserialize_with = "written::text")]
    pub r#match: String,
    /// Id of an app, to match only its channels. By default, the channels of all apps match.
    #[serde(
        deserialize_with = "written::optional",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "Option<String>")]
    pub app: Option<AppId>,
    /// Maximum publications in the history of a channel; 0 disables history. Clients may resume further back, because gateways also keep the last 30 s.
    #[serde(deserialize_with = "written::count", default = "history_publications")]
    pub(crate) history_publications: u32,
    /// Seconds for which publications stay in the history.
    #[serde(deserialize_with = "written::seconds", default = "history_age")]
    pub(crate) history_age_s: u64,
    /// From when `history_age_s` counts: for `each` publication, or for all from the `latest`, as in Centrifugo. A channel then keeps a whole streamed answer until it has been quiet for that long.
    #[serde(deserialize_with = "written::word", default)]
    pub(crate) history_age_from: AgeConfig,
    /// Maximum bytes in the history of a channel.
    #[serde(deserialize_with = "written::bytes", default = "history_bytes")]
    pub(crate) history_bytes: u32,
    /// When a publication is acknowledged: `standby` waits until another node has a copy; `disk` also waits until each
    /// copy is on disk; `owner` waits for nothing, which
    /// suits cursors, typing indicators and telemetry. If the owner of such a channel dies, the channel starts
    /// without history, and its subscribers receive a gap.
    #[serde(deserialize_with = "written::word", default)]
    pub ack: AckConfig,
    /// What happens to publications while the channel has no standby: `prefer` accepts them, and the
    /// acknowledgement shows that there is only one copy; `require` refuses them with `no_standby`.
    #[serde(deserialize_with = "written::word", default)]
    pub standby: StandbyConfig,
    /// What happens to a client that reads too slowly: `disconnect` closes its connection; `gap` pauses its
    /// messages until it has read the queued ones, and then sends the missed publications. If the history does not
    /// have all of them, the client receives a gap.
    #[serde(deserialize_with = "written::word", default)]
    pub slow: SlowConfig,
    /// What members of a presence channel learn about each other: `list` sends the list of all members and each
    /// change, for up to `listed_max` users, and counts further ones; `count` sends the number of connections and up to 99 other members, for
    /// any number of users. After a change, the members connect again.
    #[serde(deserialize_with = "written::word", default)]
    pub(crate) presence: PresenceConfig,
    /// What clients may get of the publications from before their subscription: with `all` they may resume, rewind
    /// and read the history; with `none` only backends may read it, and a client that reconnects receives a gap.
    #[serde(deserialize_with = "written::word", default)]
    pub(crate) client_history: ClientHistoryConfig,
    /// The keys that the entry has, also with their default values.
    #[serde(skip)]
    pub(crate) written: Vec<Key>,
}

/// From when the age of a history counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AgeConfig {
    #[default]
    Each,
    Latest,
}

/// What clients may get of the history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClientHistoryConfig {
    #[default]
    All,
    None,
}

/// What members of a presence channel learn about each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PresenceConfig {
    #[default]
    List,
    Count,
}

/// What happens to clients that read too slowly.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SlowConfig {
    #[default]
    Disconnect,
    Gap,
}

/// When a publication is acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AckConfig {
    #[default]
    Standby,
    Owner,
    Disk,
}

/// What happens to publications while there is no standby.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StandbyConfig {
    #[default]
    Prefer,
    Require,
}

fn history_publications() -> u32 {
    HistoryLimits::default().publications
}

fn history_age() -> u64 {
    HistoryLimits::default().age.as_secs()
}

fn history_bytes() -> u32 {
    HistoryLimits::default().bytes
}

/// A text on the invalid line, and the message.
type Contradiction = (String, String);

/// Reads a text file in any Unicode encoding.
pub fn read_text(path: &Path) -> Result<String, String> {
    let bytes = proto_bus::permissions::read(path).map_err(|error| error.to_string())?;
    let text = proto::text::decode(&bytes).map_err(|error| error.to_string())?;
    Ok(text.into_owned())
}

/// The apps of a configuration file.
pub fn apps(path: &Path) -> Result<Vec<App>, Failure> {
    let file = File::read(Some(path), &|key| key == "apps")?;
    Ok(file.sections.apps.iter().map(AppConfig::app).collect())
}

impl File {
    /// Reads a file. Without a path, all keys are unset.
    pub(super) fn read(
        path: Option<&Path>,
        is_used: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Failure> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        let shown = path.display();
        let text = read_text(path).map_err(|error| {
            Exit::Config.because(format!(
                "could not read the configuration file {shown}: {error}"
            ))
        })?;
        Self::parse_for(&text, is_used).map_err(|Problem { line, message }| match line {
_ if text.trim_start().starts_with('{') => Exit::Config.because(format!("{shown}:1: expected TOML, not JSON; `dunlin import` converts the files of other servers")),
            Some(line) => Exit::Config.because(format!("{shown}:{line}: {message}")),
            None => Exit::Config.because(format!("{shown}: {message}")),
        })
    }

    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        Self::parse_for(text, &|_| true)
    }

    /// `is_used`: whether the command uses a top-level key, and so needs its secrets.
    pub(super) fn parse_for(text: &str, is_used: &dyn Fn(&str) -> bool) -> Result<Self, Problem> {
        let mut table = DeTable::parse(text).map_err(|error| syntax_problem(text, &error))?;
        let secrets = indirect::resolve(table.get_mut(), is_used);
        let secrets = secrets.map_err(|(at, message)| Problem {
            line: Some(line_of(text, at)),
            message,
        })?;
        let mut problems = Vec::from_iter(unknown_key(text, table.get_ref()));
        let mut file = Self {
            server: read_keys(text, &table, &mut problems),
            clients: read_keys(text, &table, &mut problems),
            acme: read_keys(text, &table, &mut problems),
            bus: read_keys(text, &table, &mut problems),
            gateway: read_keys(text, &table, &mut problems),
            node: read_keys(text, &table, &mut problems),
            storage: read_keys(text, &table, &mut problems),
            memory: read_keys(text, &table, &mut problems),
            memory_limit: None,
            foreign: BTreeMap::new(),
            are_apps_replaced: false,
            are_client_events_ignored: false,
            sections: read_keys(text, &table, &mut problems),
        };
        // Each group reports its first problem.
        if let Some(first) = problems.into_iter().min_by_key(|problem| problem.line) {
            return Err(first);
        }
        let written: WrittenKeys = read_keys(text, &table, &mut Vec::new());
        for (entry, names) in file.sections.namespaces.iter_mut().zip(written.namespaces) {
            let keys = Key::ALL.into_iter();
            entry.written = keys.filter(|key| names.contains_key(key.name())).collect();
        }
        let contradiction = |(needle, message): Contradiction| Problem {
            line: line_of_key(text, table.get_ref(), &message)
                .or_else(|| find_line(text, &needle))
                .or_else(|| find_line(text, &needle.replace(" = ", "=").replace(" =", "="))),
            message,
        };
        let written = format!("{text}\n{}", secrets.join("\n"));
        file.check_numerals(&written).map_err(contradiction)?;
        file.check().map_err(contradiction)?;
        Ok(file)
    }

    /// Checks the values of all keys, also of the ones that the command does not use.
    pub(super) fn check(&self) -> Result<(), Contradiction> {
        self.check_apps()?;
        self.check_namespaces()?;
        let within = |key: &str, fine: bool, expected: &str| {
            if fine {
                return Ok(());
            }
            Err((key.to_owned(), format!("{key}: expected {expected}")))
        };
        within(
            "activity_timeout_s",
            self.clients
                .activity_timeout_s
                .is_none_or(|secs| (1..=3_600).contains(&secs)),
            "1 to 3600",
        )?;
        within(
            "drain_timeout_s",
            self.node.drain_timeout_s.is_none_or(|secs| secs <= 3_600),
            "0 to 3600",
        )?;
        within(
            "http_idle_timeout_s",
            self.clients
                .http_idle_timeout_s
                .is_none_or(|secs| (1..=86_400).contains(&secs)),
            "1 to 86400",
        )?;
        within(
            "drain_delay_s",
            self.gateway.drain_delay_s.is_none_or(|secs| secs <= 3_600),
            "0 to 3600",
        )?;
        within(
            "drain_window_s",
            self.gateway.drain_window_s.is_none_or(|secs| secs <= 3_600),
            "0 to 3600",
        )?;
        within(
            "drain_per_s",
            self.gateway.drain_per_s.is_none_or(|clients| clients > 0),
            "at least 1",
        )?;
        within(
            "rebalance_per_s",
            self.gateway
                .rebalance_per_s
                .is_none_or(|clients| clients > 0),
            "at least 1",
        )?;
        within(
            "workers",
            self.server
                .workers
                .is_none_or(|n| usize::from(n) <= gateway::core::workers::WORKERS_MAX),
            "0 to 64",
        )?;
        within(
            "outbox_bytes_max",
            self.clients
                .outbox_bytes_max
                .is_none_or(|bytes| bytes >= 64 * 1_024),
            "at least 65536",
        )?;
        within(
            "outbox_age_max_s",
            self.clients
                .outbox_age_max_s
                .is_none_or(|secs| (1..=3_600).contains(&secs)),
            "1 to 3600",
        )?;
        within(
            "send_buffer_bytes",
            self.clients
                .send_buffer_bytes
                .is_none_or(|bytes| (4_096..=16 * 1_024 * 1_024).contains(&bytes)),
            "4096 to 16777216",
        )?;
        if let Some(key) = self.sections.limits.zero() {
            return Err((key.to_owned(), format!("limits.{key}: expected at least 1")));
        }
        within(
            "bootstrap_expect",
            self.node
                .bootstrap_expect
                .is_none_or(|n| (1..=7).contains(&n)),
            "1 to 7",
        )?;
        let expected = "up to 253 of the characters A-Z a-z 0-9 _ - and dots";
        within(
            "zone",
            self.node.zone.as_deref().is_none_or(is_location),
            expected,
        )?;
        within(
            "machine",
            self.node.machine.as_deref().is_none_or(is_location),
            expected,
        )
    }

    /// Refuses numbers such as 0x10 or 1_000 as texts, because TOML changes them.
    fn check_numerals(&self, text: &str) -> Result<(), Contradiction> {
        let numerals: HashSet<&str> = text.split(|c: char| !c.is_ascii_digit()).collect();
        // The set spares a search of the whole text for each app.
        let is_written = |value: &str| numerals.contains(value) || text.contains(value);
        for (i, app) in self.sections.apps.iter().enumerate() {
            let values = [app.id.as_str(), &app.key, app.secret.expose()];
            for (name, value) in ["id", "key", "secret"].into_iter().zip(values) {
                if value.bytes().all(|byte| byte.is_ascii_digit()) && !is_written(value) {
                    let message = format!("apps[{i}].{name}: expected a text in quotes");
                    return Err((format!("{name} ="), message));
                }
            }
        }
        Ok(())
    }

    fn check_apps(&self) -> Result<(), Contradiction> {
        let (mut ids, mut keys) = (HashSet::new(), HashSet::new());
        let mut are_bare_paths_taken = false;
        for (i, app) in self.sections.apps.iter().enumerate() {
            let at = format!("apps[{i}]");
            if !ids.insert(&app.id) {
                let id = app.id.as_str();
                let message = format!("{at}.id: another app already has the id {id:?}");
                return Err((id.to_owned(), message));
            }
            if !keys.insert(&app.key) {
                let message = format!("{at}.key: another app already has this key");
                return Err((app.key.clone(), message));
            }
            if let Some(key) = app.key_for_bare_paths()
                && std::mem::replace(&mut are_bare_paths_taken, true)
            {
                let message = format!("{at}.{key}: another app already has them");
                return Err(("bare_paths".into(), message));
            }
            app.check()
                .map_err(|(needle, message)| (needle, format!("{at}.{message}")))?;
        }
        Ok(())
    }

    fn check_namespaces(&self) -> Result<(), Contradiction> {
        let ids: HashSet<&AppId> = self.sections.apps.iter().map(|app| &app.id).collect();
        for (i, namespace) in self.sections.namespaces.iter().enumerate() {
            let pattern = &namespace.r#match;
            let at = format!("namespaces[{i}]");
            if pattern.is_empty()
                || pattern.starts_with("private-")
                || pattern.starts_with("presence-")
            {
                let message = format!(
                    "{at}.match: {pattern:?} cannot match a channel; expected a pattern for the name without private- or presence-, such as chat-*"
                );
                return Err((format!("match = \"{pattern}\""), message));
            }
            if namespace.ack == AckConfig::Owner && namespace.standby == StandbyConfig::Require {
                let message = format!(
                    "{at}: ack = \"owner\" creates no copies, but standby = \"require\" needs one; leave out one of them"
                );
                return Err(("ack = \"owner\"".into(), message));
            }
            if let Some(id) = &namespace.app
                && !self.sections.apps.is_empty()
                && !ids.contains(id)
            {
                return Err((
                    format!("app = \"{id}\""),
                    format!("{at}.app: no app has the id {:?}", id.as_str()),
                ));
            }
        }
        Ok(())
    }
}

/// Whether a zone or machine is valid. All label values and node names of Kubernetes are.
fn is_location(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    text.len() <= 253 && text.bytes().all(is_allowed)
}

impl NamespaceConfig {
    pub(super) fn namespace(&self) -> Namespace {
        Namespace {
            pattern: self.r#match.clone(),
            app: self.app.clone(),
            history: HistoryLimits {
                publications: self.history_publications,
                age: Duration::from_secs(self.history_age_s),
                ages_from_latest: self.history_age_from == AgeConfig::Latest,
                bytes: self.history_bytes,
            },
            standby: match (self.ack, self.standby) {
                (AckConfig::Owner, _) => Standby::None,
                (_, StandbyConfig::Prefer) => Standby::Prefer,
                (_, StandbyConfig::Require) => Standby::Require,
            },
            is_durable: self.ack == AckConfig::Disk,
            slow: match self.slow {
                SlowConfig::Disconnect => Slow::Disconnect,
                SlowConfig::Gap => Slow::Gap,
            },
            client_history: match self.client_history {
                ClientHistoryConfig::All => ClientHistory::All,
                ClientHistoryConfig::None => ClientHistory::None,
            },
            presence: match self.presence {
                PresenceConfig::List => Presence::List,
                PresenceConfig::Count => Presence::Count,
            },
        }
    }
}

fn problem(text: &str, error: &toml::de::Error) -> Problem {
    Problem {
        line: error.span().map(|span| line_of(text, span.start)),
        message: first_line(error.message()),
    }
}

fn syntax_problem(text: &str, error: &toml::de::Error) -> Problem {
    let mut problem = problem(text, error);
    let line = problem.line.and_then(|line| text.lines().nth(line - 1));
    if let Some(pasted) = line.and_then(pasted_character) {
        problem.message = format!("{pasted} in this line; type it again");
    } else if problem.message.contains("leading zero") {
        problem.message = "a number cannot begin with 0; put a text in quotes".into();
    }
    problem
}

/// The first key that no command has.
fn unknown_key(text: &str, table: &DeTable<'_>) -> Option<Problem> {
    let known = advice::top_level_keys();
    let known = Vec::from_iter(known.iter().map(String::as_str));
    let keys = table
        .keys()
        .filter(|key| !known.contains(&&**key.get_ref()));
    let key = keys.min_by_key(|key| key.span().start)?;
    let advice = advice::about_unknown_key(key.get_ref(), &known);
    Some(Problem {
        line: Some(line_of(text, key.span().start)),
        message: format!("unknown key `{}`; {advice}", key.get_ref()),
    })
}

/// Reads one group of keys, and ignores the others.
fn read_keys<K: DeserializeOwned + Default>(
    text: &str,
    table: &Spanned<DeTable<'_>>,
    problems: &mut Vec<Problem>,
) -> K {
    let deserializer = toml::de::Deserializer::from(table.clone());
    serde_path_to_error::deserialize(deserializer).unwrap_or_else(|error| {
        let key = error.path().to_string();
        let Problem { line, message } = problem(text, error.inner());
        let message = format!("{key}: {}", advice::reword(&key, &message));
        problems.push(Problem { line, message });
        K::default()
    })
}

/// Why a file was refused.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) line: Option<usize>,
    pub(super) message: String,
}

/// Finds characters that word processors and web pages use instead of quotes and spaces.
fn pasted_character(line: &str) -> Option<&'static str> {
    if line.contains(['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) {
        Some("typographic quotes")
    } else {
        line.contains('\u{a0}').then_some("a no-break space")
    }
}

/// Only the first line of a parser message, because the rest can contain the line of the
/// file with a secret.
fn first_line(message: &str) -> String {
    message.lines().next().unwrap_or_default().to_owned()
}

fn line_of(text: &str, at: usize) -> usize {
    text.as_bytes()
        .iter()
        .take(at)
        .filter(|byte| **byte == b'\n')
        .count()
        + 1
}

/// The line of the key with whose path a message begins, such as `apps[0].issuers[1].user`.
fn line_of_key(text: &str, table: &DeTable<'_>, message: &str) -> Option<usize> {
    let (path, _) = message
        .split_once(": ")
        .filter(|(path, _)| !path.ends_with(']'))?;
    let mut parts = path.split(['.', '[', ']']).filter(|part| !part.is_empty());
    let first = table.get(parts.next()?)?;
    let value = parts.try_fold(first, |value, part| match value.get_ref() {
        DeValue::Array(items) => items.get(part.parse::<usize>().ok()?),
        other => other.as_table()?.get(part),
    })?;
    Some(line_of(text, value.span().start))
}

/// The last line with a text, because the second of two equal values is the error.
fn find_line(text: &str, needle: &str) -> Option<usize> {
    text.rfind(needle).map(|at| line_of(text, at))
}
