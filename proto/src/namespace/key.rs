//! The keys of `[[namespaces]]`, for messages about where a value comes from.

use super::{ClientHistory, HistoryLimits, Namespace, Presence, Slow, Standby};

/// A key of an entry, apart from those that select its channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the variants are keys of the configuration")]
pub enum Key {
    HistoryPublications,
    HistoryAge,
    HistoryAgeFrom,
    HistoryBytes,
    Ack,
    Standby,
    Slow,
    Presence,
    ClientHistory,
}

impl Key {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::HistoryPublications,
        Self::HistoryAge,
        Self::HistoryAgeFrom,
        Self::HistoryBytes,
        Self::Ack,
        Self::Standby,
        Self::Slow,
        Self::Presence,
        Self::ClientHistory,
    ];

    /// Its name in the file.
    pub fn name(self) -> &'static str {
        match self {
            Self::HistoryPublications => "history_publications",
            Self::HistoryAge => "history_age_s",
            Self::HistoryAgeFrom => "history_age_from",
            Self::HistoryBytes => "history_bytes",
            Self::Ack => "ack",
            Self::Standby => "standby",
            Self::Slow => "slow",
            Self::Presence => "presence",
            Self::ClientHistory => "client_history",
        }
    }

    /// Whether gateways apply it. Owners apply all others.
    pub(crate) fn is_for_clients(self) -> bool {
        matches!(self, Self::Slow | Self::Presence | Self::ClientHistory)
    }

    /// Whether its value in an entry makes gateways treat clients otherwise than by default.
    pub(crate) fn restricts_clients(self, entry: &Namespace) -> bool {
        self.is_for_clients() && !self.is_default(entry)
            || self == Self::HistoryPublications && entry.history.publications == 0
    }

    /// Whether an entry has the default value.
    pub(crate) fn is_default(self, entry: &Namespace) -> bool {
        self.value(Some(entry)) == self.value(None)
    }

    /// Its value in an entry, or else its default.
    pub(crate) fn value(self, entry: Option<&Namespace>) -> Value {
        let usual = HistoryLimits::default();
        let history = entry.map_or(&usual, |entry| &entry.history);
        let has = |is_set: fn(&Namespace) -> bool| entry.is_some_and(is_set);
        Value::Word(match self {
            Self::HistoryPublications => return Value::Number(history.publications.into()),
            Self::HistoryAge => return Value::Number(history.age.as_secs()),
            Self::HistoryBytes => return Value::Number(history.bytes.into()),
            Self::HistoryAgeFrom if history.ages_from_latest => "latest",
            Self::HistoryAgeFrom => "each",
            Self::Ack if has(|it| it.is_durable) => "disk",
            Self::Ack if has(|it| it.standby == Standby::None) => "owner",
            Self::Ack => "standby",
            Self::Standby if has(|it| it.standby == Standby::Require) => "require",
            Self::Standby => "prefer",
            Self::Slow if has(|it| it.slow == Slow::Gap) => "gap",
            Self::Slow => "disconnect",
            Self::Presence if has(|it| it.presence == Presence::Count) => "count",
            Self::Presence => "list",
            Self::ClientHistory if has(|it| it.client_history == ClientHistory::None) => "none",
            Self::ClientHistory => "all",
        })
    }

    /// For example: `ack = "disk" for match = "chat-*"`.
    pub(crate) fn in_entry(self, entry: &Namespace) -> String {
        format!("{} = {} for {entry}", self.name(), self.value(Some(entry)))
    }
}

/// The value of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Value {
    Number(u64),
    Word(&'static str),
}

impl std::fmt::Display for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Word(word) => write!(f, "{word:?}"),
        }
    }
}
