//! The rules of a channel. They follow from its app, its namespace and its name, and only this
//! module derives them.

mod namespace_rules;

use crate::channel::{ChannelKey, ChannelKind};
use crate::mastodon;
use crate::namespace::{ClientHistory, HistoryLimits, Namespaces, Presence, Slow, Standby};
pub use namespace_rules::{NamespaceRules, Origin};

/// How owners and gateways treat one channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChannelRules<'a> {
    /// Which clients may subscribe.
    pub access: ChannelKind,
    /// What its members learn about each other. `None`: subscribers are no members, or they are
    /// the connections of one user ([`Self::is_of_user`]).
    pub presence: Option<Presence>,
    /// Whether its namespace has `presence = "count"`. Outside `presence-` names the list stays, and
    /// nobody is refused when it is full.
    pub counts_members: bool,
    /// Whether new subscribers receive the last message of a backend.
    pub is_cache: bool,
    /// Where its publications come from.
    pub source: Source,
    /// How much of it the owner keeps.
    pub history: &'a HistoryLimits,
    /// Whether it is replicated.
    pub standby: Standby,
    /// Whether publications are acknowledged only when they are on disk.
    pub is_durable: bool,
    /// Whether its namespace states that, in place of the default for all channels.
    pub asks_for_disk: bool,
    /// What happens to its slow clients.
    pub slow: Slow,
    /// What clients may get of its history.
    pub client_history: ClientHistory,
}

/// Where the publications of a channel come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// Backends and clients publish at gateways.
    Publishers,
    /// The owner reads them from an external server, while a gateway follows the channel.
    Feed {
        /// Whether that server produces them only while it knows of a subscriber, so that each
        /// new subscriber must be reported to it.
        is_on_demand: bool,
    },
}

impl ChannelRules<'_> {
    /// Whether its subscribers are the signed-in connections of one user.
    pub fn is_of_user(&self) -> bool {
        self.access == ChannelKind::User
    }

    /// Whether its owner keeps a roster of the subscribers.
    pub fn has_roster(&self) -> bool {
        self.presence.is_some() || self.is_of_user()
    }
}

impl Namespaces {
    /// The rules of a channel. The time is linear in the number of namespaces, so ask once for a
    /// request, and never for a recipient.
    pub fn rules(&self, key: &ChannelKey) -> ChannelRules<'_> {
        let access = key.channel.kind();
        let namespace = self.rule(key);
        let presence = namespace.map_or(Presence::default(), |namespace| namespace.presence);
        let source = if mastodon::is_app(&key.app) {
            let is_on_demand = mastodon::needs_key(key);
            Source::Feed { is_on_demand }
        } else {
            Source::Publishers
        };
        ChannelRules {
            access,
            presence: (access == ChannelKind::Presence).then_some(presence),
            counts_members: presence == Presence::Count,
            is_cache: key.channel.is_cache(),
            source,
            history: namespace.map_or(&self.rest, |namespace| &namespace.history),
            standby: namespace.map_or(Standby::default(), |namespace| namespace.standby),
            // The commands of a session can contain tokens.
            is_durable: namespace.map_or(self.is_durable_by_default(), |namespace| {
                self.makes_durable(namespace)
            }) && !key.channel.is_of_hashed_session(),
            asks_for_disk: namespace.is_some_and(|namespace| namespace.is_durable),
            slow: namespace.map_or(Slow::default(), |namespace| namespace.slow),
            client_history: match namespace {
                _ if key.channel.as_str().starts_with('$') && self.hiding_entry(key).is_some() => {
                    ClientHistory::None
                }
                Some(namespace) => namespace.client_history,
                None => ClientHistory::default(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_decides_access_presence_and_cache() {
        let namespaces = Namespaces::default();
        for (name, access, presence, is_cache, has_roster) in [
            ("news", ChannelKind::Public, None, false, false),
            ("private-cache-a", ChannelKind::Private, None, true, false),
            (
                "presence-a",
                ChannelKind::Presence,
                Some(Presence::List),
                false,
                true,
            ),
            (
                "#server-to-user-cache-a",
                ChannelKind::User,
                None,
                false,
                true,
            ),
        ] {
            let rules = namespaces.rules(&ChannelKey {
                app: "a".parse().unwrap(),
                channel: name.parse().unwrap(),
            });
            assert_eq!(
                (
                    rules.access,
                    rules.presence,
                    rules.is_cache,
                    rules.has_roster()
                ),
                (access, presence, is_cache, has_roster),
                "{name}"
            );
            assert_eq!(rules.source, Source::Publishers);
        }
    }

    #[test]
    fn timelines_come_from_a_feed_and_have_no_history() {
        let namespaces = Namespaces::default();
        for (timeline, is_on_demand) in [("1", true), ("public", false), ("system:1", false)] {
            let rules = namespaces.rules(&ChannelKey {
                app: mastodon::app(),
                channel: mastodon::channel(timeline).unwrap(),
            });
            assert_eq!(rules.source, Source::Feed { is_on_demand });
            assert_eq!(rules.history.publications, 0);
        }
    }
}
