//! The namespaces of a world, and their settings.

use std::time::Duration;

use proto::namespace::{
    ClientHistory, HistoryLimits, Namespace, Namespaces, Presence, Slow, Standby,
};
use serde::{Deserialize, Serialize};

use crate::random::Random;
use crate::trace::Channel;
use crate::workload::CHANNELS;

/// The namespaces. The last one has the presence channels.
pub const NAMES: [&str; 6] = ["room", "side", "news", "note", "feed", "hall"];
/// How long the next owner of a channel without a standby has its history: as long as the repair log
/// keeps it.
const TAKEN_ALONG: Duration = Duration::from_secs(10);

/// The settings of one namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub ack: Ack,
    pub history: History,
    /// `standby = "require"`.
    pub requires_standby: bool,
    /// `slow = "gap"`.
    pub keeps_slow_clients: bool,
    /// `client_history = "none"`.
    pub is_closed: bool,
    /// `presence = "count"`.
    pub counts_members: bool,
}

/// Which copies an acknowledgement waits for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ack {
    Owner,
    #[default]
    Standby,
    Disk,
}

/// How much history a channel keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum History {
    /// The product's default, which outlasts a run.
    #[default]
    Long,
    /// Four publications, for three seconds.
    Brief,
    Off,
}

/// The settings of all namespaces, in the order of [`NAMES`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules(pub [Settings; NAMES.len()]);

/// The index of a channel's namespace. The first two namespaces have the busy channels.
pub fn namespace_of(channel: Channel) -> usize {
    match channel {
        0..3 => 0,
        3 | 7 => 1,
        4..7 => 2,
        8 | 9 => 3,
        10..CHANNELS => 4,
        CHANNELS.. => 5,
    }
}

impl Settings {
    /// The history at the owner.
    pub fn kept(self) -> HistoryLimits {
        let (publications, age) = match self.history {
            History::Long => return HistoryLimits::default(),
            History::Brief => (4, Duration::from_secs(3)),
            History::Off => (0, Duration::from_secs(60)),
        };
        HistoryLimits {
            publications,
            age,
            ..HistoryLimits::default()
        }
    }

    /// The part of the history that every later owner has.
    pub fn kept_by_all(self) -> HistoryLimits {
        let mut limits = self.kept();
        if self.ack == Ack::Owner {
            limits.age = limits.age.min(TAKEN_ALONG);
        }
        limits
    }

    fn namespace(self, name: &str) -> Namespace {
        Namespace {
            pattern: format!("*{name}-*"),
            app: None,
            history: self.kept(),
            standby: match self.ack {
                Ack::Owner => Standby::None,
                _ if self.requires_standby => Standby::Require,
                _ => Standby::Prefer,
            },
            slow: if self.keeps_slow_clients {
                Slow::Gap
            } else {
                Slow::Disconnect
            },
            presence: if self.counts_members {
                Presence::Count
            } else {
                Presence::List
            },
            client_history: if self.is_closed {
                ClientHistory::None
            } else {
                ClientHistory::All
            },
            is_durable: self.ack == Ack::Disk,
        }
    }
}

impl Rules {
    /// The settings of a channel.
    pub fn of(&self, channel: Channel) -> Settings {
        self.0[namespace_of(channel)]
    }

    /// Whether any namespace has this `ack`.
    pub fn has(&self, ack: Ack) -> bool {
        self.0.iter().any(|settings| settings.ack == ack)
    }

    /// The namespaces for the product. If all that are replicated are durable, so are other apps.
    pub fn namespaces(&self) -> Namespaces {
        let all = self
            .0
            .iter()
            .zip(NAMES)
            .map(|(settings, name)| settings.namespace(name));
        Namespaces::new(all.collect())
            .durable_by_default(self.has(Ack::Disk) && !self.has(Ack::Standby))
    }
}

/// In which files the namespaces are written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tables {
    /// All processes have the same table.
    #[default]
    Equal,
    /// Each start of a node has another table with the same effect. Only some starts of gateways have one.
    AtNodes,
    /// Gateways have the whole table. Only some starts of nodes have the keys for clients.
    AtGateways,
}

impl Tables {
    /// The table of a node in one of its starts, which `start` tells apart.
    pub fn of_node(self, mut rules: Rules, start: u64) -> Namespaces {
        let mut random = Random::new(start);
        for (index, settings) in rules.0.iter_mut().enumerate() {
            // Only the last namespace has members.
            if self != Self::Equal && index < NAMES.len() - 1 {
                settings.counts_members = random.chance(300);
            }
            if self == Self::AtGateways && random.chance(500) {
                (settings.is_closed, settings.keeps_slow_clients) = (false, false);
                settings.counts_members = false;
            }
        }
        rules.namespaces()
    }

    /// The table of a gateway in one of its starts.
    pub fn of_gateway(self, rules: Rules, start: u64) -> Namespaces {
        match self == Self::AtNodes && Random::new(start).chance(750) {
            true => Namespaces::default(),
            false => rules.namespaces(),
        }
    }
}
