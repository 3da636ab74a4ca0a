//! The channels of a Mastodon instance. Each channel `timeline:…` of its Redis is a channel of a
//! reserved app.

mod envelope;

use std::sync::LazyLock;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};

use crate::channel::{ChannelKey, ChannelName};
use crate::id::AppId;
pub use envelope::Envelope;

const APP: &str = "_mastodon";
/// Private, in case an operator gives that id to an app.
const PREFIX: &str = "private-";

/// How long a subscription may take to begin, at a gateway and again at Redis. The events of a
/// longer time count as lost.
pub const BEGINS_WITHIN: Duration = Duration::from_secs(3);

/// The reserved app.
pub fn app() -> AppId {
    static ID: LazyLock<AppId> = LazyLock::new(|| APP.parse().expect("a valid id"));
    ID.clone()
}

/// Whether this is the reserved app.
pub(crate) fn is_app(id: &AppId) -> bool {
    id.as_str() == APP
}

/// The channel for a name in Redis, without its `timeline:`. `None`: the name is too long.
pub fn channel(timeline: &str) -> Option<ChannelName> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let encode = |part: &str| match part.bytes().all(is_plain) {
        true => part.to_owned(),
        false => format!("={}", BASE64.encode(part)),
    };
    let parts: Vec<String> = timeline.split(':').map(encode).collect();
    format!("{PREFIX}{}", parts.join(".")).parse().ok()
}

/// The name of a channel in Redis. `None`: it is not a channel of Mastodon.
pub fn redis_name(key: &ChannelKey) -> Option<String> {
    let parts = key
        .channel
        .as_str()
        .strip_prefix(PREFIX)
        .filter(|_| is_app(&key.app))?;
    parts
        .split('.')
        .try_fold("timeline".to_owned(), |name, part| {
            Some(match part.strip_prefix('=') {
                Some(encoded) => name + ":" + str::from_utf8(&BASE64.decode(encoded).ok()?).ok()?,
                None => name + ":" + part,
            })
        })
}

/// Whether a channel has commands for the server, and no events for clients.
pub fn is_system(channel: &ChannelName) -> bool {
    ["system.", "access_token."]
        .iter()
        .any(|prefix| channel.base().starts_with(prefix))
}

/// Whether all users share a channel, so that Mastodon has not filtered its statuses.
pub fn is_shared(channel: &ChannelName) -> bool {
    ["public", "hashtag."]
        .iter()
        .any(|prefix| channel.base().starts_with(prefix))
}

/// Whether Rails publishes to a channel only while its key `subscribed:…` exists.
pub(crate) fn needs_key(key: &ChannelKey) -> bool {
    is_app(&key.app) && !is_system(&key.channel) && !is_shared(&key.channel)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn redis_names_round_trip(timeline in "[a:.=ßह-]{0,20}") {
            let key = ChannelKey { app: app(), channel: channel(&timeline).unwrap() };
            assert_eq!(redis_name(&key), Some(format!("timeline:{timeline}")));
        }
    }
}
