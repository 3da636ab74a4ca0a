//! Namespaces: settings for channels whose names match a pattern.

mod key;
mod wire;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::channel::{self, ChannelKey};
use crate::id::AppId;
pub use key::Key;
pub use wire::Digests;

/// How much history an owner keeps of a channel. All three limits apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLimits {
    /// Number of publications. Zero: no history.
    pub publications: u32,
    /// Age of a publication.
    pub age: Duration,
    /// Whether all publications have the age of the latest one.
    #[serde(skip)]
    pub ages_from_latest: bool,
    /// Size of the history in bytes.
    pub bytes: u32,
}

impl Default for HistoryLimits {
    fn default() -> Self {
        Self {
            publications: 256,
            age: Duration::from_secs(300),
            ages_from_latest: false,
            bytes: 256 * 1_024,
        }
    }
}

/// Whether a second process holds a channel's publications, and what happens without one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standby {
    /// Publications are accepted without a standby, and the acknowledgement says that only
    /// one process has them.
    #[default]
    Prefer,
    /// Publications are refused without a standby.
    Require,
    /// Channels are not replicated: the owner acknowledges alone, and their state is lost
    /// with it.
    None,
}

impl Standby {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What happens to a client that reads a channel more slowly than others publish to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Slow {
    /// The gateway disconnects the client, with a close code that says why.
    #[default]
    Disconnect,
    /// The client stays connected. After it has read what is queued, it receives what it
    /// missed, or a gap if the history no longer has it.
    Gap,
}

/// What the members of a presence channel learn about each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Presence {
    /// The list of all members, and each change. The number of members is limited.
    #[default]
    List,
    /// The number of connections, and a few members.
    Count,
}

/// What clients may get of the publications from before their subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientHistory {
    /// All that is kept: they may resume, rewind and read.
    #[default]
    All,
    /// Nothing. Only backends read the history.
    None,
}

/// Settings for the channels whose name matches a pattern. The fields that serde skips are sent
/// since format 3, after those of all entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// Compared with the channel's name after the prefix of its kind. `*` matches any text.
    pub pattern: String,
    /// Applies to the channels of this app only; `None`: of every app.
    pub app: Option<AppId>,
    /// The history of its channels.
    pub history: HistoryLimits,
    /// Whether its channels are replicated.
    #[serde(default, skip_serializing_if = "Standby::is_default")]
    pub standby: Standby,
    /// What happens to slow clients.
    #[serde(skip)]
    pub slow: Slow,
    /// What members of its presence channels learn about each other.
    #[serde(skip)]
    pub presence: Presence,
    /// What clients may get of the history.
    #[serde(skip)]
    pub client_history: ClientHistory,
    /// Whether publications are acknowledged only when they are on disk.
    #[serde(skip)]
    pub is_durable: bool,
}

/// For the channels of Mastodon, whose clients cannot resume, and for the commands of sessions.
static WITHOUT_HISTORY: Namespace = Namespace {
    pattern: String::new(),
    app: None,
    history: HistoryLimits {
        publications: 0,
        age: Duration::ZERO,
        ages_from_latest: false,
        bytes: 0,
    },
    standby: Standby::Prefer,
    slow: Slow::Disconnect,
    presence: Presence::List,
    client_history: ClientHistory::All,
    is_durable: false,
};

/// All namespaces, in order. The first match applies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "wire::Table", into = "wire::Table")]
pub struct Namespaces {
    rules: Vec<Namespace>,
    pub(crate) rest: HistoryLimits,
    is_durable_by_default: bool,
    /// Whether all keys are sent, or were received.
    is_whole: bool,
    /// The keys that the file has written out, with the index of their entry. They are not sent.
    written: BTreeSet<(usize, Key)>,
    /// For simulations: how many joins, leaves and transient messages a history keeps. It is not sent.
    pub uncounted_max: Option<u32>,
}

impl Namespaces {
    /// The rules in order. Channels without a match have the default limits.
    pub fn new(rules: Vec<Namespace>) -> Self {
        Self {
            rules,
            ..Self::default()
        }
    }

    /// Sets the keys that the file has written out, with the index of their entry.
    #[must_use]
    pub fn with_written(self, written: BTreeSet<(usize, Key)>) -> Self {
        Self { written, ..self }
    }

    /// Whether an entry has a key: it is written out, or differs from its default.
    pub(crate) fn states(&self, entry: usize, key: Key) -> bool {
        self.written.contains(&(entry, key)) || !key.is_default(&self.rules[entry])
    }

    /// The keys that each entry has.
    pub(crate) fn stated(&self) -> impl Iterator<Item = (&Namespace, Key)> {
        self.rules.iter().enumerate().flat_map(move |(at, entry)| {
            let keys = Key::ALL
                .into_iter()
                .filter(move |key| self.states(at, *key));
            keys.map(move |key| (entry, key))
        })
    }

    /// The values that change what gateways do for clients, in words.
    pub fn keys_for_clients(&self) -> impl Iterator<Item = String> {
        let changed = self
            .stated()
            .filter(|(entry, key)| key.restricts_clients(entry));
        changed.map(|(entry, key)| key.in_entry(entry))
    }

    /// The entries that never apply, each with the earlier one that matches all its channels.
    pub fn shadowed(&self) -> impl Iterator<Item = (&Namespace, &Namespace)> {
        self.rules.iter().enumerate().filter_map(|(at, entry)| {
            let (first, earlier) = self.covering(entry)?;
            (first < at).then_some((entry, earlier))
        })
    }

    /// The first entry that matches all channels of an entry. A `*` in a text only matches a `*`.
    pub(crate) fn covering(&self, entry: &Namespace) -> Option<(usize, &Namespace)> {
        self.first_match(entry.app.as_ref(), &entry.pattern)
    }

    /// The namespaces in order.
    pub fn iter(&self) -> impl Iterator<Item = &Namespace> {
        self.rules.iter()
    }

    /// Makes all channels durable, except those that are not replicated.
    #[must_use]
    pub fn durable_by_default(self, is_durable_by_default: bool) -> Self {
        Self {
            is_durable_by_default,
            ..self
        }
    }

    /// See [`Self::durable_by_default`].
    pub fn is_durable_by_default(&self) -> bool {
        self.is_durable_by_default
    }

    /// Whether any channel refuses publications without a standby.
    pub fn requires_standby(&self) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.standby == Standby::Require)
    }

    /// Whether any channel is kept only by its owner.
    pub fn has_unreplicated(&self) -> bool {
        self.rules.iter().any(|rule| rule.standby == Standby::None)
    }

    /// Whether any channel is durable.
    pub fn has_durable(&self) -> bool {
        self.is_durable_by_default || self.rules.iter().any(|rule| rule.is_durable)
    }

    /// Whether all channels are durable.
    pub fn has_only_durable(&self) -> bool {
        self.is_durable_by_default && self.rules.iter().all(|rule| self.makes_durable(rule))
    }

    /// Whether a log has every channel that a standby has.
    pub fn are_replicated_channels_durable(&self) -> bool {
        for rule in &self.rules {
            if !self.makes_durable(rule) && rule.standby != Standby::None {
                return false;
            }
            if rule.app.is_none() && rule.pattern == "*" {
                return true;
            }
        }
        self.is_durable_by_default
    }

    /// A hash that changes when other channels are durable.
    pub fn durable_digest(&self) -> u64 {
        let rules = self.rules.iter().map(|rule| rule.is_durable);
        let flags: Vec<u8> = rules
            .chain([self.is_durable_by_default])
            .map(u8::from)
            .collect();
        xxhash_rust::xxh3::xxh3_64_with_seed(&flags, self.digest())
    }

    pub(crate) fn makes_durable(&self, rule: &Namespace) -> bool {
        rule.is_durable || self.is_durable_by_default && rule.standby != Standby::None
    }

    /// The settings of a channel, unless they are the defaults.
    pub(crate) fn rule(&self, key: &ChannelKey) -> Option<&Namespace> {
        match has_fixed_rules(key) {
            true => Some(&WITHOUT_HISTORY),
            false => self.entry(key).map(|(_, entry)| entry),
        }
    }

    /// The entry of a channel, with its index.
    pub(crate) fn entry(&self, key: &ChannelKey) -> Option<(usize, &Namespace)> {
        let entry = self.first_match(Some(&key.app), key.channel.base());
        entry.filter(|_| !has_fixed_rules(key))
    }

    /// The entry that gives a channel `client_history = "none"`. `$x` inherits that from `x`, and
    /// keeps its own entry for all else.
    pub(crate) fn hiding_entry(&self, key: &ChannelKey) -> Option<&Namespace> {
        let hides = |entry: &&Namespace| entry.client_history == ClientHistory::None;
        let own = self.rule(key).filter(hides);
        own.or_else(|| {
            let plain = key.channel.as_str().strip_prefix('$')?;
            let (_, entry) = self.first_match(Some(&key.app), channel::base_of(plain))?;
            Some(entry).filter(hides)
        })
    }

    fn first_match(&self, app: Option<&AppId>, base: &str) -> Option<(usize, &Namespace)> {
        self.rules.iter().enumerate().find(|(_, rule)| {
            (rule.app.is_none() || rule.app.as_ref() == app) && matches(&rule.pattern, base)
        })
    }
}

/// The entry as its file has it.
impl std::fmt::Display for Namespace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "match = {:?}", self.pattern)?;
        self.app
            .iter()
            .try_for_each(|app| write!(f, " of app {app}"))
    }
}

fn has_fixed_rules(key: &ChannelKey) -> bool {
    crate::mastodon::is_app(&key.app) || key.channel.is_of_hashed_session()
}

/// Whether `text` matches `pattern`, where `*` stands for any text. Greedy with one level
/// of backtracking, so it takes linear time except for the last star.
pub fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut p, mut t) = (0, 0);
    let mut star: Option<(usize, usize)> = None;
    while t < text.len() {
        if pattern.get(p) == Some(&b'*') {
            star = Some((p, t));
            p += 1;
        } else if pattern.get(p) == Some(&text[t]) {
            p += 1;
            t += 1;
        } else if let Some((star_p, star_t)) = star {
            star = Some((star_p, star_t + 1));
            p = star_p + 1;
            t = star_t + 1;
        } else {
            return false;
        }
    }
    pattern[p..].iter().all(|b| *b == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("*", "anything", true),
            ("chat-*", "chat-1", true),
            ("chat-*", "chat", false),
            ("*-log", "a-b-log", true),
            ("a*b*c", "a1b2b3c", true),
            ("a*b*c", "a1b2b3", false),
            ("exact", "exact", true),
            ("exact", "exact1", false),
            ("", "", true),
            ("", "x", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern:?} on {text:?}");
        }
    }

    #[test]
    fn first_match_wins_after_the_prefix_of_the_kind() {
        let rule = |pattern: &str, app: Option<&str>, publications| Namespace {
            pattern: pattern.into(),
            app: app.map(|app| app.parse().unwrap()),
            history: HistoryLimits {
                publications,
                ..HistoryLimits::default()
            },
            standby: match publications {
                2 => Standby::Require,
                3 => Standby::None,
                _ => Standby::Prefer,
            },
            slow: match publications {
                2 => Slow::Gap,
                _ => Slow::Disconnect,
            },
            presence: Presence::default(),
            client_history: ClientHistory::All,
            is_durable: false,
        };
        let namespaces = Namespaces::new(vec![
            rule("chat-*", Some("a"), 1),
            rule("chat-*", None, 2),
            rule("*", None, 3),
        ]);
        let settings = |namespaces: &Namespaces, app: &str, channel: &str| {
            let key = ChannelKey {
                app: app.parse().unwrap(),
                channel: channel.parse().unwrap(),
            };
            (
                namespaces.rules(&key).history.publications,
                namespaces.rules(&key).standby,
                namespaces.rules(&key).slow,
            )
        };
        assert_eq!(
            settings(&namespaces, "a", "private-chat-1"),
            (1, Standby::Prefer, Slow::Disconnect)
        );
        assert_eq!(
            settings(&namespaces, "b", "chat-1"),
            (2, Standby::Require, Slow::Gap)
        );
        assert_eq!(
            settings(&namespaces, "b", "news"),
            (3, Standby::None, Slow::Disconnect)
        );
        let none = Namespaces::default();
        assert_eq!(
            settings(&none, "a", "x"),
            (256, Standby::Prefer, Slow::Disconnect)
        );
    }

    #[test]
    fn settings_of_gateways_are_neither_sent_nor_compared() {
        let rule = |slow, presence| Namespace {
            pattern: "*".into(),
            app: None,
            history: HistoryLimits::default(),
            standby: Standby::default(),
            slow,
            presence,
            client_history: ClientHistory::All,
            is_durable: false,
        };
        let of = |slow, presence| Namespaces::new(vec![rule(slow, presence)]);
        let default = of(Slow::Disconnect, Presence::List);
        for other in [
            of(Slow::Gap, Presence::List),
            of(Slow::Disconnect, Presence::Count),
        ] {
            assert_eq!(other.digest(), default.digest());
            let sent = rmp_serde::to_vec(&other).unwrap();
            let received: Namespaces = rmp_serde::from_slice(&sent).unwrap();
            assert_eq!(received, default);
        }
    }

    fn entry(pattern: &str, publications: u32, client_history: ClientHistory) -> Namespace {
        Namespace {
            pattern: pattern.into(),
            history: HistoryLimits {
                publications,
                ..HistoryLimits::default()
            },
            client_history,
            ..WITHOUT_HISTORY.clone()
        }
    }

    #[test]
    fn a_dollar_channel_keeps_its_entry_and_inherits_only_a_hidden_history() {
        use ClientHistory::{All, None};
        let namespaces = Namespaces::new(vec![
            entry("chat:*", 1, None),
            entry("$chat:own", 2, All),
            entry("$news:*", 3, None),
            entry("news:*", 4, All),
        ]);
        for (name, expected) in [
            ("chat:a", (1, None)),
            ("$chat:a", (256, None)),
            ("$private-chat:a", (256, None)),
            ("$chat:own", (2, None)),
            ("$news:a", (3, None)),
            ("news:a", (4, All)),
            ("$other", (256, All)),
        ] {
            let rules = namespaces.rules(&ChannelKey {
                app: "a".parse().unwrap(),
                channel: channel::ChannelName::new(name, channel::Alphabet::Wide).unwrap(),
            });
            let found = (rules.history.publications, rules.client_history);
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn a_log_is_complete_only_if_it_has_every_replicated_channel() {
        let rule = |pattern, is_durable, standby| Namespace {
            is_durable,
            standby,
            ..entry(pattern, 1, ClientHistory::All)
        };
        let (plain, durable) = (
            |pattern| rule(pattern, false, Standby::Prefer),
            |pattern| rule(pattern, true, Standby::Prefer),
        );
        let cursors = || rule("cursor-*", false, Standby::None);
        for (rules, by_default, expected) in [
            (vec![], false, false),
            (vec![durable("order-*")], false, false),
            (vec![plain("chat-*"), durable("*")], false, false),
            (vec![cursors(), durable("*")], false, true),
            (vec![cursors(), plain("chat-*")], true, true),
        ] {
            let all = Namespaces::new(rules).durable_by_default(by_default);
            assert_eq!(all.are_replicated_channels_durable(), expected, "{all:?}");
        }
    }

    #[test]
    fn only_presence_channels_count_members() {
        let rule = Namespace {
            pattern: "live-*".into(),
            app: None,
            history: HistoryLimits::default(),
            standby: Standby::default(),
            slow: Slow::default(),
            presence: Presence::Count,
            client_history: ClientHistory::All,
            is_durable: false,
        };
        let namespaces = Namespaces::new(vec![rule]);
        let presence = |channel: &str| {
            namespaces
                .rules(&ChannelKey {
                    app: "a".parse().unwrap(),
                    channel: channel.parse().unwrap(),
                })
                .presence
        };
        assert_eq!(presence("presence-live-1"), Some(Presence::Count));
        assert_eq!(presence("presence-room"), Some(Presence::List));
        assert_eq!(presence("private-live-1"), None);
        assert_eq!(presence("live-1"), None);
    }
}
