//! The entries of `[[namespaces]]`.

use std::collections::HashSet;
use std::time::Duration;

use proto::id::AppId;
use proto::namespace::{
    ClientHistory, HistoryLimits, Key as Stated, Namespace, Namespaces, Presence, Slow, Standby,
};
use serde::{Deserialize, Serialize};

use crate::app::AppConfig;
use crate::file::Contradiction;
use crate::key::prelude::*;

table!(
    /// Settings for the channels that match a pattern. In a cluster, they belong in the nodes' file.
    pub(crate) struct NamespaceConfig {
        /// Pattern for the name of the channel without its prefix, such as `private-`; `*` matches any characters.
        #[key(InFile, Text)]
        pub r#match: String,
        /// Id of an app, to match only its channels. By default, the channels of all apps match.
        #[key(InFile, OptionalText, default = None)]
        pub app: Option<AppId>,
        /// Maximum publications in the history of a channel; 0 disables history. Clients may resume further back, because gateways also keep the last 30 s.
        #[key(InFile, Count, default = HistoryLimits::default().publications)]
        pub(crate) history_publications: u32,
        /// Seconds for which publications stay in the history.
        #[key(InFile, Seconds, default = HistoryLimits::default().age.as_secs())]
        pub(crate) history_age_s: u64,
        /// From when `history_age_s` counts: for `each` publication, or for all from the `latest`, as in Centrifugo. A channel then keeps a whole streamed answer until it has been quiet for that long.
        #[key(InFile, Word, default = AgeConfig::Each)]
        pub(crate) history_age_from: AgeConfig,
        /// Maximum bytes in the history of a channel.
        #[key(InFile, Bytes, default = HistoryLimits::default().bytes)]
        pub(crate) history_bytes: u32,
        /// When a publication is acknowledged: `standby` waits until another node has a copy; `disk` also waits until each
        /// copy is on disk; `owner` waits for nothing, which
        /// suits cursors, typing indicators and telemetry. If the owner of such a channel dies, the channel starts
        /// without history, and its subscribers receive a gap.
        #[key(InFile, Word, default = AckConfig::Standby)]
        pub ack: AckConfig,
        /// What happens to publications while the channel has no standby: `prefer` accepts them, and the
        /// acknowledgement shows that there is only one copy; `require` refuses them with `no_standby`.
        #[key(InFile, Word, default = StandbyConfig::Prefer)]
        pub standby: StandbyConfig,
        /// What happens to a client that reads too slowly: `disconnect` closes its connection; `gap` pauses its
        /// messages until it has read the queued ones, and then sends the missed publications. If the history does not
        /// have all of them, the client receives a gap.
        #[key(InFile, Word, default = SlowConfig::Disconnect)]
        pub slow: SlowConfig,
        /// What members of a presence channel learn about each other: `list` sends the list of all members and each
        /// change, for up to `listed_max` users, and counts further ones; `count` sends the number of connections and up to 99 other members, for
        /// any number of users. After a change, the members connect again.
        #[key(InFile, Word, default = PresenceConfig::List)]
        pub(crate) presence: PresenceConfig,
        /// What clients may get of the publications from before their subscription: with `all` they may resume, rewind
        /// and read the history; with `none` only backends may read it, and a client that reconnects receives a gap.
        #[key(InFile, Word, default = ClientHistoryConfig::All)]
        pub(crate) client_history: ClientHistoryConfig,
        #[no_key]
        /// The keys that the entry has, also with their default values.
        pub(crate) written: Vec<Stated>,
    }
);

/// From when the age of a history counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AgeConfig {
    Each,
    Latest,
}

/// What clients may get of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClientHistoryConfig {
    All,
    None,
}

/// What members of a presence channel learn about each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PresenceConfig {
    List,
    Count,
}

/// What happens to clients that read too slowly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SlowConfig {
    Disconnect,
    Gap,
}

/// When a publication is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AckConfig {
    Standby,
    Owner,
    Disk,
}

/// What happens to publications while there is no standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StandbyConfig {
    Prefer,
    Require,
}

impl NamespaceConfig {
    fn namespace(&self) -> Namespace {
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

pub(crate) fn check(all: &[NamespaceConfig], apps: &[AppConfig]) -> Result<(), Contradiction> {
    let ids: HashSet<&AppId> = apps.iter().map(|app| &app.id).collect();
    for (i, namespace) in all.iter().enumerate() {
        let pattern = &namespace.r#match;
        let at = format!("namespaces[{i}]");
        if pattern.is_empty() || pattern.starts_with("private-") || pattern.starts_with("presence-")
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
            && !apps.is_empty()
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

pub(crate) fn of(rules: &[NamespaceConfig]) -> Namespaces {
    let written = rules.iter().enumerate();
    let written = written.flat_map(|(at, rule)| rule.written.iter().map(move |key| (at, *key)));
    Namespaces::new(rules.iter().map(NamespaceConfig::namespace).collect())
        .with_written(written.collect())
}
