//! The options of Centrifuge channels. They have the names that Centrifugo uses.

use proto::app::centrifuge::{NamePattern, Options, Right};
use serde::{Deserialize, Serialize};

use super::{Invalid, Proxies};
use crate::key::prelude::*;

table!(
    /// The options of the channels `NAME:…` and `$NAME:…`. The size of their history is in `[[namespaces]]`.
    pub(crate) struct CentrifugeNamespace {
        /// The name. Empty: the channels without a namespace. `*`: all that no other entry names.
        #[key(Since(Two), Text, default = String::new())]
        pub(super) name: String,
        /// Whether each subscription is a member, which `presence` lists.
        #[key(Since(Two), Boolean, default = false)]
        presence: bool,
        /// Whether subscribers can get joins and leaves.
        #[key(Since(Two), Boolean, default = false)]
        join_leave: bool,
        /// Whether all subscribers get them without asking.
        #[key(Since(Two), Boolean, default = false)]
        force_push_join_leave: bool,
        /// Whether all subscriptions get their position.
        #[key(Since(Two), Boolean, default = false)]
        force_positioning: bool,
        /// Whether clients may ask for their position.
        #[key(Since(Two), Boolean, default = false)]
        allow_positioning: bool,
        /// Whether clients may ask for recovery.
        #[key(Since(Two), Boolean, default = false)]
        allow_recovery: bool,
        /// In cache mode, whether each subscription gets the latest publication.
        #[key(Since(Two), Boolean, default = false)]
        auto_cache_recover: bool,
        /// Whether users may subscribe without a token.
        #[key(Since(Two), Boolean, default = false)]
        allow_subscribe_for_client: bool,
        /// Whether that also holds for anonymous clients, and for unsigned clients of other protocols.
        #[key(Since(Two), Boolean, default = false)]
        allow_subscribe_for_anonymous: bool,
        /// Whether `name#1,2` is open to the users 1 and 2.
        #[key(Since(Two), Boolean, default = false)]
        allow_user_limited_channels: bool,
        /// Whether subscribers may filter by tags.
        #[key(Since(Two), Boolean, default = false)]
        allow_tags_filter: bool,
        /// Whether all subscriptions recover what they have missed, if the channel has a history.
        #[key(Since(Two), Boolean, default = true)]
        force_recovery: bool,
        /// What they recover: all publications (`stream`), or the latest (`cache`).
        #[key(Since(Two), Word, default = RecoveryMode::Stream)]
        force_recovery_mode: RecoveryMode,
        /// Whether users may publish.
        #[key(Since(Two), Boolean, default = false)]
        allow_publish_for_client: bool,
        /// Whether subscribers may publish.
        #[key(Since(Two), Boolean, default = false)]
        allow_publish_for_subscriber: bool,
        /// Whether these two also let anonymous clients publish.
        #[key(Since(Two), Boolean, default = false)]
        allow_publish_for_anonymous: bool,
        /// Whether users may read the history.
        #[key(Since(Two), Boolean, default = false)]
        allow_history_for_client: bool,
        /// Whether subscribers may read the history.
        #[key(Since(Two), Boolean, default = false)]
        allow_history_for_subscriber: bool,
        /// Whether these two also let anonymous clients read the history.
        #[key(Since(Two), Boolean, default = false)]
        allow_history_for_anonymous: bool,
        /// Whether users may read the members.
        #[key(Since(Two), Boolean, default = false)]
        allow_presence_for_client: bool,
        /// Whether subscribers may read the members.
        #[key(Since(Two), Boolean, default = false)]
        allow_presence_for_subscriber: bool,
        /// Whether these two also let anonymous clients read the members.
        #[key(Since(Two), Boolean, default = false)]
        allow_presence_for_anonymous: bool,
        /// A regular expression for the rest of the names that clients use.
        #[key(Since(Two), OptionalText, default = None)]
        channel_regex: Option<String>,
        /// Name of the proxy that decides about subscriptions without a token.
        #[key(Since(Two), OptionalText, default = None)]
        subscribe_proxy: Option<String>,
        /// Name of the proxy that decides about publications of clients.
        #[key(Since(Two), OptionalText, default = None)]
        publish_proxy: Option<String>,
        /// Name of the proxy that extends subscriptions when they expire.
        #[key(Since(Two), OptionalText, default = None)]
        sub_refresh_proxy: Option<String>,
    }
);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RecoveryMode {
    Stream,
    Cache,
}

impl CentrifugeNamespace {
    pub(super) fn options(&self, proxies: &Proxies) -> Result<Options, Invalid> {
        let pattern = self
            .channel_regex
            .as_ref()
            .map(|text| text.parse().map(NamePattern));
        let invalid = |_| {
            (
                "channel_regex".into(),
                "expected a regular expression".into(),
            )
        };
        Ok(Options {
            presence: self.presence,
            join_leave: self.join_leave,
            force_push_join_leave: self.force_push_join_leave,
            force_positioning: self.force_positioning,
            allow_positioning: self.allow_positioning,
            allow_recovery: self.allow_recovery,
            auto_cache_recover: self.auto_cache_recover,
            allow_subscribe_for_client: self.allow_subscribe_for_client,
            allow_subscribe_for_anonymous: self.allow_subscribe_for_anonymous,
            allow_user_limited_channels: self.allow_user_limited_channels,
            allow_tags_filter: self.allow_tags_filter,
            force_recovery: self.force_recovery,
            is_cache: self.force_recovery_mode == RecoveryMode::Cache,
            publish: Right {
                for_client: self.allow_publish_for_client,
                for_subscriber: self.allow_publish_for_subscriber,
                for_anonymous: self.allow_publish_for_anonymous,
            },
            history: Right {
                for_client: self.allow_history_for_client,
                for_subscriber: self.allow_history_for_subscriber,
                for_anonymous: self.allow_history_for_anonymous,
            },
            read_presence: Right {
                for_client: self.allow_presence_for_client,
                for_subscriber: self.allow_presence_for_subscriber,
                for_anonymous: self.allow_presence_for_anonymous,
            },
            channel_regex: pattern.transpose().map_err(invalid)?,
            subscribe_proxy: proxies.optional("subscribe_proxy", &self.subscribe_proxy)?,
            publish_proxy: proxies.optional("publish_proxy", &self.publish_proxy)?,
            sub_refresh_proxy: proxies.optional("sub_refresh_proxy", &self.sub_refresh_proxy)?,
        })
    }
}
