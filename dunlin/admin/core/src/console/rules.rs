//! The rules of a channel in words, each with its source. Gateways apply some, and the owner the others.

use proto::app::App;
use proto::channel::{ChannelKey, ChannelKind};
use proto::namespace::{ClientHistory, Key, Namespace, Namespaces, Presence, Slow, Standby};
use proto::rules::{NamespaceRules, Origin};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::words::{count, counted, length};

const DEFAULT: &str = "default";
const NAME: &str = "the name";
const TABLE: &str = "[apps.centrifuge]";

/// One rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rule {
    pub name: String,
    pub text: String,
    /// The setting that has decided it.
    #[serde(default)]
    pub source: String,
}

fn rule(name: &str, text: impl Into<String>, source: impl Into<String>) -> Rule {
    Rule {
        name: name.into(),
        text: text.into(),
        source: source.into(),
    }
}

/// `is_alone`: a single server has one file.
fn in_file(entry: &Namespace, whose: &str, is_alone: bool) -> String {
    match is_alone {
        true => format!("[[namespaces]] {entry}"),
        false => format!("[[namespaces]] {entry} in {whose} file"),
    }
}

/// What a gateway decides. `app` is `None` for Mastodon.
pub fn at_gateway(
    app: Option<&App>,
    namespace_rules: &NamespaceRules,
    key: &ChannelKey,
    is_alone: bool,
) -> Vec<Rule> {
    let of = namespace_rules.rules(key);
    let source = |of: Key| match namespace_rules.origin(key, of) {
        Origin::Default => DEFAULT.into(),
        Origin::Gateway(entry) => in_file(entry, "a gateway's", is_alone),
        Origin::Nodes(entry) => in_file(entry, "the nodes'", is_alone),
    };
    let settings = app.and_then(App::centrifugo);
    let options = settings.and_then(|settings| Some(settings.options(&key.channel)?.0));
    let presence = match of.presence {
        Some(Presence::List) => Some(("members see each other", source(Key::Presence))),
        Some(Presence::Count) => Some(("members see only their number", source(Key::Presence))),
        None => (options.is_some_and(|options| options.presence))
            .then(|| ("Centrifuge clients are members", TABLE.into())),
    };
    let cache = of
        .is_cache
        .then_some(("new subscribers get the last event", NAME));
    let recovers = options.filter(|options| options.is_cache);
    let cache =
        cache.or(recovers.map(|_| ("Centrifuge clients recover only the last event", TABLE)));
    let slow = match of.slow {
        Slow::Disconnect => "are disconnected",
        Slow::Gap => "stay connected, and catch up or get a gap",
    };
    let past = match of.client_history {
        ClientHistory::All => "all that is kept",
        ClientHistory::None => "none; only backends read the history",
    };
    let is_by_table = settings.is_some() && !proto::app::centrifuge::needs_token(&key.channel);
    let all = [
        Some(rule(
            "Subscribing",
            access(app, key),
            if is_by_table { TABLE } else { NAME },
        )),
        presence.map(|(text, source)| rule("Presence", text, source)),
        cache.map(|(text, source)| rule("Cache", text, source)),
        Some(rule("Slow clients", slow, source(Key::Slow))),
        app.map(|_| rule("History for clients", past, source(Key::ClientHistory))),
    ];
    all.into_iter().flatten().collect()
}

fn access(app: Option<&App>, key: &ChannelKey) -> &'static str {
    let Some(app) = app else {
        return "needs an access token of Mastodon";
    };
    let options = app
        .centrifugo()
        .map(|settings| settings.options(&key.channel));
    let needs_token = proto::app::centrifuge::needs_token(&key.channel);
    match (key.channel.kind(), options) {
        (ChannelKind::User, _) => "only for this user",
        (ChannelKind::Public, None) if key.channel.format().is_one() => "open to all clients",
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
    let source = |keys: &[Key]| match namespaces.deciding(key, keys) {
        Some(entry) => in_file(entry, "the owner's", is_alone),
        None => DEFAULT.into(),
    };
    let of_history = [
        Key::HistoryPublications,
        Key::HistoryAge,
        Key::HistoryAgeFrom,
        Key::HistoryBytes,
    ];
    let of_disk = match of.is_durable && namespaces.is_durable_by_default() {
        true => "durable = true".into(),
        false => source(&[Key::Ack]),
    };
    let all = [
        Some(rule("History", history, source(&of_history))),
        (!is_alone).then(|| rule("Copies", copies, source(&[Key::Ack, Key::Standby]))),
        Some(rule("Durable", durable, of_disk)),
    ];
    all.into_iter().flatten().collect()
}
