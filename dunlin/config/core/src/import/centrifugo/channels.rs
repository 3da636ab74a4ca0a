//! Namespaces. Their options stay in the app, and their history becomes `[[namespaces]]`.

use proto::app::PAYLOAD_BYTES_LIMIT;
use serde_json::{Value, json};

use super::explanations::{OF_NAMESPACE, OF_OLD_NAMESPACE, UNUSED};
use super::{APP_ID, COUNT_MAX, Lookup, Proxies, Table, Version, put, table};
use crate::import::Verdict::{Different, NotNeeded, NotSupported};

/// The options that have the same name in Dunlin.
const SWITCHES: &str = "presence join_leave force_push_join_leave force_positioning allow_positioning \
    force_recovery allow_recovery auto_cache_recover allow_tags_filter allow_user_limited_channels \
    allow_subscribe_for_client allow_subscribe_for_anonymous \
    allow_publish_for_client allow_publish_for_subscriber allow_publish_for_anonymous \
    allow_history_for_client allow_history_for_subscriber allow_history_for_anonymous \
    allow_presence_for_client allow_presence_for_subscriber allow_presence_for_anonymous";
/// Prefixes that need a token, and that the patterns of `[[namespaces]]` do not see.
const PROTECTED: [&str; 3] = ["private-encrypted-", "private-", "presence-"];
const HISTORY_BYTES_MAX: u64 = 1 << 30;

/// Adds the namespaces to `[apps.centrifuge]`, and returns `[[namespaces]]`.
pub(super) fn add(old: &mut Lookup, proxies: &mut Proxies, centrifuge: &mut Table) -> Vec<Value> {
    let key = "channel.namespace_boundary";
    let boundary = old.text(key, "namespace_boundary");
    put(centrifuge, "namespace_boundary", boundary.clone());
    let boundary = boundary.unwrap_or(":".into());
    if boundary.len() != 1 || boundary == "*" {
        old.refuse(key, "expected one punctuation mark, except *");
    }
    let mut namespaces = Vec::new();
    // The orders for a user's connections travel in these channels, which keep the default history.
    let mut histories = vec![json!({ "app": APP_ID, "match": "#server-to-user-*" })];
    for name in old.named("channel.namespaces", "namespaces") {
        let from = format!("channel.namespaces[{name}].");
        if !is_stream(old, &from) {
            old.note(
                &format!("{from}name"),
                NotSupported,
                "the namespace is left out",
            );
            old.explain(&from, UNUSED);
            continue;
        }
        let base = PROTECTED
            .iter()
            .find_map(|prefix| name.strip_prefix(prefix));
        if base.is_some() {
            old.note(
                &format!("{from}name"),
                Different,
                "channels that begin with private- or presence- need a subscription token",
            );
        }
        let mut history = history(old, &from);
        for start in [base.unwrap_or(&name), &format!("${name}")] {
            history["match"] = format!("{start}{boundary}*").into();
            if histories
                .iter()
                .any(|other| other["match"] == history["match"] && *other != history)
            {
                old.refuse(
                    &format!("{from}name"),
                    "namespaces that differ only in private- or presence- need the same history",
                );
            }
            histories.push(history.clone());
        }
        namespaces.push(options(old, proxies, &from, &name));
    }
    let from = "channel.without_namespace.";
    if !is_stream(old, from) {
        old.refuse(&format!("{from}subscription_type"), "channels without a namespace must be plain streams: Dunlin has no maps, shared polls or stream proxies");
    }
    histories.push(history(old, from));
    namespaces.push(options(old, proxies, from, ""));
    put(centrifuge, "namespaces", Some(namespaces));
    histories
}

/// Whether a namespace has the one kind of subscription that Dunlin serves.
fn is_stream(old: &mut Lookup, from: &str) -> bool {
    let to = "subscriptions are streams";
    let kind = format!("{from}subscription_type");
    let is_other_kind = old.text(&kind, to).is_some_and(|kind| kind != "stream");
    if is_other_kind {
        old.note(
            &kind,
            NotSupported,
            "maps and shared polls are other data models",
        );
    }
    let proxy = format!("{from}subscribe_stream_proxy");
    let has_proxy = Proxies::chosen(old, &proxy, to).is_some()
        || !from.contains('[') && old.is_on("5:proxy_stream_subscribe", to);
    if has_proxy {
        for end in ["enabled", "name"] {
            old.note(
                &format!("{proxy}_{end}"),
                NotSupported,
                "stream proxies are another data model",
            );
        }
    }
    !is_other_kind && !has_proxy
}

fn options(old: &mut Lookup, proxies: &mut Proxies, from: &str, name: &str) -> Table {
    // Recovery is on by default in Dunlin, and lets a subscriber read the history.
    let mut new = table(json!({ "name": name, "force_recovery": false }));
    for key in SWITCHES.split(' ') {
        put(
            &mut new,
            key,
            old.is_on(&format!("{from}{key}"), key).then_some(true),
        );
    }
    for key in ["force_recovery_mode", "channel_regex"] {
        put(&mut new, key, old.text(&format!("{from}{key}"), key));
    }
    for kind in ["subscribe", "publish", "sub_refresh"] {
        let key = format!("{kind}_proxy");
        put(
            &mut new,
            &key,
            proxies.of_namespace(old, &format!("{from}{key}"), kind),
        );
    }
    old.explain(from, OF_NAMESPACE);
    if old.version == Version::Five {
        old.explain(from, OF_OLD_NAMESPACE);
    }
    new
}

/// An entry of `[[namespaces]]` that matches all channels.
fn history(old: &mut Lookup, from: &str) -> Value {
    let (size_key, age_key) = (format!("{from}history_size"), format!("{from}history_ttl"));
    let size = old.count(&size_key, "history_publications", 1..=COUNT_MAX);
    let age = old.duration(&age_key, "history_age_s", 1_000, 1..=COUNT_MAX);
    let mut new = json!({ "app": APP_ID, "match": "*", "history_publications": 0 });
    if let Some((size, age)) = size.zip(age) {
        new["history_publications"] = size.into();
        new["history_age_s"] = age.into();
        new["history_age_from"] = "latest".into();
        // Centrifugo does not limit the bytes. The factor leaves room for tags and the publisher.
        new["history_bytes"] = HISTORY_BYTES_MAX
            .min(size * 2 * PAYLOAD_BYTES_LIMIT as u64)
            .into();
    } else {
        for key in [size_key, age_key] {
            old.note(
                &key,
                NotNeeded,
                "a history needs both history_size and history_ttl",
            );
        }
    }
    new
}
