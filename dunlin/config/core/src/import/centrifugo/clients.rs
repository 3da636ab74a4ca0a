//! Who may connect, and the limits of a connection.

use proto::app::centrifuge::{ORIGINS_NOT_LISTED, is_credential};
use proto::app::origin::AllowedOrigin;
use serde_json::{Value, json};

use super::explanations::{OF_TOKENS, UNUSED};
use super::{Lookup, Table, put, table};
use crate::import::Verdict::{Different, NotNeeded, NotSupported};

/// The keys of `[apps.centrifuge]` that are about connections.
pub(super) fn settings(old: &mut Lookup) -> Table {
    let mut new = table(json!({ "bare_paths": true, "anonymous": anonymous(old) }));
    for (key, to) in [
        ("client.ping_interval", "ping_interval_s"),
        ("client.pong_timeout", "pong_timeout_s"),
        ("client.stale_close_delay", "connect_timeout_s"),
    ] {
        let is_off =
            to == "pong_timeout_s" && old.text(key, to).is_some_and(|text| text.starts_with('-'));
        let seconds = if is_off {
            Some(0)
        } else {
            old.duration(key, to, 1_000, 1..=3_600)
        };
        put(&mut new, to, seconds);
    }
    for (key, to) in [
        ("client.channel_limit", "channels_max"),
        ("client.history_max_publication_limit", "history_limit"),
    ] {
        put(&mut new, to, old.count(key, to, 1..=100_000));
    }
    // For Centrifugo, 0 and 1 both mean one command after the other.
    let concurrency = old.count("client.concurrency", "client_concurrency", 0..=256);
    put(
        &mut new,
        "client_concurrency",
        Some(concurrency.unwrap_or(1).max(1)),
    );
    put(&mut new, "expiry_grace_s", Some(expiry_grace_s(old)));
    let keys = tokens(old, "client.token.", "tokens");
    put(&mut new, "tokens", (!keys.is_empty()).then_some(keys));
    let (of_subscriptions, to) = ("client.subscription_token.", "subscription_tokens");
    if old.is_on(&format!("{of_subscriptions}enabled"), to) {
        put(&mut new, to, Some(tokens(old, of_subscriptions, to)));
    } else {
        old.explain(of_subscriptions, UNUSED);
    }
    let personal = "client.subscribe_to_user_personal_channel";
    let to = "personal_namespace";
    let namespace = old.text(&format!("{personal}.personal_channel_namespace"), to);
    if old.is_on(&format!("{personal}.enabled"), "personal_channel") {
        put(&mut new, "personal_channel", Some(true));
        put(&mut new, to, namespace);
    }
    new
}

/// Gives all clients all rights that options can give.
pub(super) fn open_if_insecure(old: &mut Lookup, centrifuge: &mut Table) {
    let key = "client.insecure";
    if !old.is_on(key, "anonymous") {
        return;
    }
    old.note(key, Different, "anonymous = \"always\", and the allow_… options in each namespace; tokens still expire, and $ channels and the # channels of other users still need one");
    old.warn("EVERY CLIENT MAY CONNECT, SUBSCRIBE, PUBLISH AND READ without a token, as with client.insecure; remove the allow_… options that you do not need");
    centrifuge["anonymous"] = "always".into();
    for namespace in centrifuge["namespaces"]
        .as_array_mut()
        .into_iter()
        .flatten()
    {
        for action in ["subscribe", "publish", "history", "presence"] {
            for clients in ["client", "anonymous"] {
                namespace[format!("allow_{action}_for_{clients}")] = true.into();
            }
        }
    }
}

fn anonymous(old: &mut Lookup) -> &'static str {
    let key = "client.disallow_anonymous_connection_tokens";
    let needs_no_token = old.is_on("client.allow_anonymous_connect_without_token", "anonymous");
    match (needs_no_token, old.is_on(key, "anonymous")) {
        (false, false) => "with_token",
        (true, false) => "always",
        (false, true) => "never",
        (true, true) => {
            old.refuse(key, "where clients need no token, Dunlin also accepts tokens without a user; switch off one of the two settings");
            "never"
        }
    }
}

fn expiry_grace_s(old: &mut Lookup) -> u64 {
    let keys = [
        "client.expired_close_delay",
        "client.expired_sub_close_delay",
    ];
    let [first, second] = keys.map(|key| {
        old.duration(key, "expiry_grace_s", 1_000, 0..=3_600)
            .unwrap_or(25)
    });
    if first != second {
        for key in keys {
            old.note(
                key,
                Different,
                "expiry_grace_s is the shorter of the delays for connections and subscriptions",
            );
        }
    }
    first.min(second)
}

fn tokens(old: &mut Lookup, from: &str, to: &str) -> Table {
    let key = |field: &str| format!("{from}{field}");
    let mut new = Table::new();
    for (field, own) in [
        ("jwks_public_endpoint", "jwks_url"),
        ("audience", "audience"),
        ("issuer", "issuer"),
        ("user_id_claim", "user_claim"),
    ] {
        put(&mut new, own, old.text(&key(field), &format!("{to}.{own}")));
    }
    old.explain(from, OF_TOKENS);
    let (secret, previous) = (key("hmac_secret_key"), key("hmac_previous_secret_key"));
    let until = key("hmac_previous_secret_key_valid_until");
    let public = ["rsa_public_key", "ecdsa_public_key"].map(key);
    if new.contains_key("jwks_url") {
        for key in [secret, previous, until].iter().chain(&public) {
            old.note(key, NotNeeded, "the key set replaces it, as in Centrifugo");
        }
        return new;
    }
    put(
        &mut new,
        "secret",
        old.secret(&secret, &format!("{to}.secret")),
    );
    if old.count(&until, to, 1..=u64::MAX).is_some() {
        for key in [previous, until] {
            old.note(
                &key,
                NotSupported,
                "left out, because previous_secret does not expire; add it, and remove it in time",
            );
        }
    } else {
        put(
            &mut new,
            "previous_secret",
            old.secret(&previous, &format!("{to}.previous_secret")),
        );
    }
    let public = public
        .iter()
        .filter_map(|key| old.text(key, &format!("{to}.public_keys")));
    let public: Vec<_> = public.collect();
    put(
        &mut new,
        "public_keys",
        (!public.is_empty()).then_some(public),
    );
    new
}

/// Centrifugo compares a pattern with the text of the header. Dunlin also understands other
/// spellings, such as `example.com`, so those would admit pages that Centrifugo refuses.
pub(super) fn origins(old: &mut Lookup, centrifuge: &Table) -> Vec<String> {
    let key = "client.allowed_origins";
    let is_exact = |pattern: &String| {
        (pattern.contains("://") || ["*", "null"].contains(&pattern.as_str()))
            && !pattern.contains(['{', '}'])
            && pattern
                .parse::<AllowedOrigin>()
                .is_ok_and(|origin| origin.to_string() == *pattern)
    };
    let (mut origins, mut left_out) = (Vec::new(), Vec::new());
    for (at, pattern) in old.words(key, "allowed_origins").iter().enumerate() {
        let pattern = pattern.to_lowercase();
        let host = pattern
            .strip_prefix("*://")
            .or(pattern.starts_with("*.").then_some(&pattern));
        let patterns = match host {
            Some(host) => vec![format!("http://{host}"), format!("https://{host}")],
            None => vec![pattern],
        };
        if patterns.iter().all(is_exact) {
            origins.extend(patterns);
        } else {
            left_out.push((at + 1).to_string());
        }
    }
    if !left_out.is_empty() {
        let entries = left_out.join(", ");
        let why = format!(
            "allowed_origins lacks entry {entries}; write origins as https://example.com or https://*.example.com"
        );
        old.note(key, Different, &why);
    }
    let proxies = centrifuge.get("proxies").and_then(Value::as_object);
    let lists = proxies
        .into_iter()
        .flatten()
        .filter_map(|(_, proxy)| proxy["http_headers"].as_array());
    let has_credentials = lists.flatten().filter_map(Value::as_str).any(is_credential);
    if has_credentials && origins.iter().any(|origin| origin == "*") {
        old.note(
            key,
            Different,
            "* does not admit pages with credentials; see the warning",
        );
        old.warn(ORIGINS_NOT_LISTED);
    }
    if origins.is_empty() {
        old.warn("allowed_origins is empty, so no web page can connect");
    }
    origins
}
