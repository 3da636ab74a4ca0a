//! The parameter `info`: the attributes of channels that a backend requests.

use proto::app::App;
use proto::channel::ChannelName;
use proto::rules::ChannelRules;

/// The requested attributes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Info {
    /// The number of users in a presence channel.
    pub user_count: bool,
    /// The number of subscribed connections.
    pub subscription_count: bool,
    /// The cached event of a cache channel.
    pub cache: bool,
    /// The position of a publication. Only for publishing.
    pub position: bool,
}

impl Info {
    /// Parses a list of names, separated by commas.
    ///
    /// # Errors
    /// The message for the backend about an unknown name.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut info = Self::default();
        for name in text
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            match name {
                "user_count" => info.user_count = true,
                "subscription_count" => info.subscription_count = true,
                "cache" => info.cache = true,
                "position" => info.position = true,
                // A question always has it. Reverb's users name it all the same.
                "occupied" => {}
                other => {
                    return Err(format!(
                        "info: unknown attribute {other:?}; use user_count, subscription_count, cache or position"
                    ));
                }
            }
        }
        Ok(info)
    }

    /// Checks the attributes of a question about channels.
    ///
    /// # Errors
    /// The message for the backend.
    pub fn check_app(self, app: &App) -> Result<(), String> {
        if self.position {
            return Err(
                "info: position is only for publishing; read the history with limit=0".into(),
            );
        }
        if self.subscription_count && !app.subscription_count {
            return Err(
                "info: subscription_count is disabled for this app; see its setting \
                 subscription_count"
                    .into(),
            );
        }
        Ok(())
    }

    /// Checks that a channel has all attributes.
    ///
    /// # Errors
    /// The message for the backend.
    pub fn check(self, channel: &ChannelName, rules: &ChannelRules<'_>) -> Result<(), String> {
        if self.user_count && rules.presence.is_none() {
            return Err(format!(
                "info: {channel} is not a presence channel, so it has no user_count"
            ));
        }
        if self.cache && !rules.is_cache {
            return Err(format!(
                "info: {channel} is not a cache channel, so it has no cache"
            ));
        }
        Ok(())
    }

    /// The attributes that the owner of a channel is asked for. Publishing ignores those that the app
    /// or the channel lacks.
    #[must_use]
    pub fn of(self, app: &App, rules: &ChannelRules<'_>) -> Self {
        Self {
            user_count: self.user_count && rules.presence.is_some(),
            subscription_count: self.subscription_count && app.subscription_count,
            cache: self.cache && rules.is_cache,
            position: false,
        }
    }

    /// Whether it asks for more than the acknowledgement of a publish has.
    pub fn asks_owner(self) -> bool {
        self.user_count || self.subscription_count || self.cache
    }

    /// Whether no attribute is requested.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use proto::channel::ChannelKey;
    use proto::namespace::Namespaces;

    use super::*;

    fn key(channel: &str) -> ChannelKey {
        ChannelKey {
            app: "a".parse().unwrap(),
            channel: channel.parse().unwrap(),
        }
    }

    fn check(info: Info, channel: &str) -> Result<(), String> {
        let key = key(channel);
        info.check(&key.channel, &Namespaces::default().rules(&key))
    }

    #[test]
    fn a_publish_returns_only_attributes_that_its_channel_has() {
        let mut app = App::new("a".parse().unwrap(), "key", "secret");
        let all = Info::parse("user_count,subscription_count,cache").unwrap();
        let of = |app: &App, channel: &str| {
            let info = all.of(app, &Namespaces::default().rules(&key(channel)));
            (info.user_count, info.subscription_count, info.cache)
        };
        assert_eq!(of(&app, "a"), (false, false, false));
        assert_eq!(of(&app, "presence-a"), (true, false, false));
        app.subscription_count = true;
        assert_eq!(of(&app, "cache-a"), (false, true, true));
    }

    #[test]
    fn attributes_need_a_channel_that_has_them() {
        let info = Info::parse(" user_count, ").unwrap();
        assert!(info.user_count);
        assert_eq!(check(info, "presence-a"), Ok(()));
        assert!(check(info, "private-a").is_err());
        let info = Info::parse("cache").unwrap();
        assert_eq!(check(info, "private-cache-a"), Ok(()));
        assert!(check(info, "mycache-a").is_err());
        assert!(Info::parse("").unwrap().is_empty());
        assert!(
            Info::parse("user_count,colour")
                .unwrap_err()
                .contains("colour")
        );
    }
}
