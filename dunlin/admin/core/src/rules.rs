//! The rules of a channel in words. Gateways and owners each know some of them, from their own
//! configuration.

use proto::app::App;
use proto::channel::{ChannelKey, ChannelKind};
use proto::namespace::{ClientHistory, Namespaces, Presence, Slow, Standby};
use serde::{Deserialize, Serialize};

use crate::words::{count, counted, length};

/// One rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub name: String,
    pub text: String,
}

fn rules(all: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Vec<Rule> {
    let rule = |(name, text): (&str, Option<String>)| {
        let (name, text) = (name.into(), text?);
        Some(Rule { name, text })
    };
    all.into_iter().filter_map(rule).collect()
}

/// What a gateway decides. `app` is `None` for Mastodon.
pub fn at_gateway(app: Option<&App>, namespaces: &Namespaces, key: &ChannelKey) -> Vec<Rule> {
    let of = namespaces.rules(key);
    let presence = of.presence.map(|presence| match presence {
        Presence::List => "members see each other",
        Presence::Count => "members see only their number",
    });
    let settings = app.and_then(|app| app.centrifuge.as_ref());
    let options = settings.and_then(|settings| Some(settings.options(&key.channel)?.0));
    let of_centrifuge = options.filter(|options| options.presence);
    let presence = presence.or(of_centrifuge.map(|_| "Centrifuge clients are members"));
    let slow = match of.slow {
        Slow::Disconnect => "are disconnected",
        Slow::Gap => "stay connected, and catch up or get a gap",
    };
    let hidden = (of.client_history == ClientHistory::None)
        .then_some("none; only backends read the history");
    let cache = of.is_cache.then_some("new subscribers get the last event");
    let recovers = options.filter(|options| options.is_cache);
    let cache = cache.or(recovers.map(|_| "Centrifuge clients recover only the last event"));
    rules([
        ("Subscribing", Some(access(app, key).into())),
        ("Presence", presence.map(Into::into)),
        ("Cache", cache.map(Into::into)),
        ("Slow clients", Some(slow.into())),
        ("History for clients", hidden.map(Into::into)),
    ])
}

fn access(app: Option<&App>, key: &ChannelKey) -> &'static str {
    let Some(app) = app else {
        return "needs an access token of Mastodon";
    };
    let options = app
        .centrifuge
        .as_ref()
        .map(|settings| settings.options(&key.channel));
    let needs_token = proto::app::centrifuge::needs_token(&key.channel);
    match (key.channel.kind(), options) {
        (ChannelKind::User, _) => "only for this user",
        (ChannelKind::Public, None) => "open to all clients",
        (ChannelKind::Public, Some(Some((options, _)))) if !needs_token => {
            if options.allow_user_limited_channels && key.channel.as_str().contains('#') {
                "only for the users in its name"
            } else if options.subscribe_proxy.is_some() {
                "needs a token, or the consent of the subscribe proxy"
            } else if !options.allow_subscribe_for_client {
                "needs a signature or a token"
            } else if options.allow_subscribe_for_anonymous {
                "open to all clients"
            } else {
                "open to clients with a user"
            }
        }
        (ChannelKind::Public, Some(None)) => "the app has no Centrifuge namespace for this name",
        _ => "needs a signature or a token",
    }
}

/// What the owner decides. `is_alone`: it is a single server.
pub fn at_owner(namespaces: &Namespaces, key: &ChannelKey, is_alone: bool) -> Vec<Rule> {
    let of = namespaces.rules(key);
    let history = match of.history.publications {
        0 => "none".into(),
        most => format!(
            "up to {}, {} and {} KiB",
            counted(most.into(), "publication"),
            length(of.history.age.as_secs()),
            count(u64::from(of.history.bytes) / 1_024),
        ),
    };
    let copies = match of.standby {
        Standby::Prefer => "at the owner and its standby",
        Standby::Require => "at the owner and its standby; publishes fail without a standby",
        Standby::None => "only at the owner, so a failover causes a gap",
    };
    let durable = match of.is_durable {
        true => "yes, a publish is acknowledged when it is on disk",
        false => "no",
    };
    rules([
        ("History", Some(history)),
        ("Copies", (!is_alone).then(|| copies.into())),
        ("Durable", Some(durable.into())),
    ])
}
