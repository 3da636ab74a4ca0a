//! Finds the settings in which gateways differ, from digests that reveal no secret.
//!
//! Limits may differ, and a gateway may lack an app: both can be intended. One key with two ids cannot,
//! because clients and backends then use different channels.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};

use proto::app::centrifuge::{Api, Options, Settings};
use proto::app::issuer::{Key, Keys};
use proto::app::{App, Apps, Secret};
use proto::id::AppId;
use proto::rules::NamespaceRules;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::text::words::list;

/// Most gateways of one group that a cause names.
const NAMED_MAX: usize = 5;

/// The settings of one gateway. All gateways use the salt that the leader has chosen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// Versions describe access settings in different ways, so only those of one version are compared.
    pub version: String,
    /// Of all apps and the own namespaces.
    pub whole: u64,
    /// Empty unless the leader has asked for them.
    pub apps: BTreeMap<AppId, AppDigests>,
    /// What its own `[[namespaces]]` add to those of the nodes.
    pub namespaces: u64,
    /// The entries of all tables that name an app which it lacks.
    pub without_app: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppDigests {
    key: u64,
    secrets: u64,
    access: u64,
}

impl Digests {
    pub fn of(apps: &Apps, namespace_rules: &NamespaceRules, version: &str, salt: u64) -> Self {
        let of_app = |app: &App| AppDigests {
            key: digest(salt, &app.key),
            secrets: digest(salt, secrets(app)),
            access: digest(salt, access(app)),
        };
        let namespaces = digest(salt, Vec::from_iter(namespace_rules.own_keys()));
        let is_missing = |id: &AppId| {
            !apps.is_partial
                && apps.by_id(id.as_str()).is_none_or(|app| app.id != *id)
                && *id != proto::mastodon::app()
        };
        let entries = namespace_rules
            .entries()
            .filter(|entry| entry.app.as_ref().is_some_and(is_missing));
        let without_app = entries.map(ToString::to_string).collect();
        let apps = BTreeMap::from_iter(apps.iter().map(|app| (app.id.clone(), of_app(app))));
        Self {
            without_app,
            version: version.into(),
            whole: digest(salt, (&apps, namespaces)),
            apps,
            namespaces,
        }
    }
}

/// The entries of `[[namespaces]]` whose app no gateway has.
pub fn without_app(gateways: &BTreeMap<String, Digests>) -> impl Iterator<Item = &String> {
    let of_first = gateways
        .values()
        .take(1)
        .flat_map(|first| &first.without_app);
    of_first.filter(|entry| {
        gateways
            .values()
            .all(|other| other.without_app.contains(*entry))
    })
}

/// The causes by app. That about namespaces has an empty subject.
pub fn causes(gateways: &BTreeMap<String, Digests>) -> BTreeMap<String, String> {
    let mut by_app: BTreeMap<&AppId, Vec<(&str, &Digests, AppDigests)>> = BTreeMap::new();
    let mut by_key: BTreeMap<u64, BTreeMap<&AppId, Vec<&str>>> = BTreeMap::new();
    for (name, digests) in gateways {
        for (id, app) in &digests.apps {
            by_app.entry(id).or_default().push((name, digests, *app));
            by_key
                .entry(app.key)
                .or_default()
                .entry(id)
                .or_default()
                .push(name);
        }
    }
    let mut causes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, all) in by_app {
        let part =
            |of: fn(AppDigests) -> u64| all.iter().map(move |(name, _, app)| (*name, of(*app)));
        let of_version = |(_, one, _): &(&str, &Digests, AppDigests)| {
            let alike = all
                .iter()
                .filter(|(_, other, _)| other.version == one.version);
            split(
                "the access settings differ",
                alike.map(|(name, _, app)| (*name, app.access)),
            )
        };
        let mut versions = all.clone();
        versions.sort_by_key(|(_, digests, _)| &digests.version);
        versions.dedup_by_key(|(_, digests, _)| digests.version.clone());
        let parts = [
            split("the key differs", part(|app| app.key)),
            split("the secrets differ", part(|app| app.secrets)),
            versions.iter().find_map(of_version),
        ];
        for cause in parts.into_iter().flatten() {
            causes.entry(id.to_string()).or_default().push(cause);
        }
    }
    for ids in by_key.into_values().filter(|ids| ids.len() > 1) {
        let places = ids
            .iter()
            .map(|(id, names)| format!("the id {id} at {}", named(names)));
        let cause = format!("its key has {}", Vec::from_iter(places).join(", but "));
        let subject = ids
            .keys()
            .next()
            .map(ToString::to_string)
            .unwrap_or_default();
        causes.entry(subject).or_default().push(cause);
    }
    let namespaces = gateways
        .iter()
        .map(|(name, digests)| (&**name, digests.namespaces));
    let namespaces = split("the [[namespaces]] in their own files differ", namespaces);
    causes.extend(namespaces.map(|cause| (String::new(), vec![cause])));
    causes
        .into_iter()
        .map(|(subject, all)| (subject, all.join("; ")))
        .collect()
}

/// Names the groups of gateways with equal digests, if there are several.
fn split<'a>(what: &str, digests: impl Iterator<Item = (&'a str, u64)>) -> Option<String> {
    let mut groups: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    digests.for_each(|(name, digest)| groups.entry(digest).or_default().push(name));
    // The order of digests must not show.
    let mut groups = Vec::from_iter(groups.into_values());
    groups.sort_unstable();
    let groups = Vec::from_iter(groups.iter().map(|names| format!("({})", named(names))));
    (groups.len() > 1).then(|| format!("{what} between {}", groups.join(" and ")))
}

pub(crate) fn named(gateways: &[&str]) -> String {
    match gateways.split_at(gateways.len().min(NAMED_MAX)) {
        (all, []) => list(all),
        (first, more) => format!("{} and {} more", first.join(", "), more.len()),
    }
}

/// Those of proxies are left out, because each gateway may have its own.
fn secrets(app: &App) -> impl fmt::Debug {
    let mut own = Vec::from_iter(app.secrets().map(Secret::expose));
    own.sort_unstable();
    let of_issuers = app.issuers.iter().filter_map(|issuer| match &issuer.keys {
        Keys::One(key) => Some(key),
        Keys::Set(_) => None,
    });
    let of_tokens = app.centrifugo().into_iter();
    let of_tokens =
        of_tokens.flat_map(|it| it.tokens.keys.iter().chain(&it.subscription_tokens.keys));
    let of_keys = of_issuers.chain(of_tokens).filter_map(|key| match key {
        Key::Secret(secret) => Some(secret.expose()),
        _ => None,
    });
    let of_api = app.centrifugo().and_then(|settings| match &settings.api {
        Api::WithKey(key) => Some(key.expose()),
        Api::Off | Api::Open => None,
    });
    (own, Vec::from_iter(of_keys), of_api)
}

/// What decides who may do what. Secrets print as a mask.
fn access(app: &App) -> impl fmt::Debug {
    // Without `..`, so that the compiler asks whether a new field decides about access.
    let App {
        enabled,
        allowed_origins,
        client_events,
        members_are_users,
        authentication_timeout,
        issuers,
        bare_paths,
        revocable_for,
        centrifuge,
        // These have digests of their own.
        id: _,
        key: _,
        secret: _,
        previous_secret: _,
        // These may differ between gateways.
        limits: _,
        payload_bytes_max: _,
        bounds: _,
        client_event_rate: _,
        transient_events: _,
        subscription_count: _,
        reports_cache_misses: _,
        leniency: _,
    } = app;
    let mut origins = Vec::from_iter(allowed_origins.iter().map(ToString::to_string));
    origins.sort_unstable();
    (
        (enabled, origins, client_events, members_are_users),
        (authentication_timeout, issuers, bare_paths, revocable_for),
        centrifuge.as_deref().map(of_centrifuge),
    )
}

fn of_centrifuge(it: &Settings) -> impl fmt::Debug {
    let namespaces = it.namespaces.iter().map(|(name, options)| {
        let mut options = Options::clone(options);
        let proxies = [
            &mut options.subscribe_proxy,
            &mut options.publish_proxy,
            &mut options.sub_refresh_proxy,
        ];
        (name, proxies.map(|proxy| proxy.take().is_some()), options)
    });
    (
        (
            it.policy,
            &it.api,
            &it.paths,
            it.anonymous,
            it.backend_checks_origin,
        ),
        (
            it.namespace_boundary,
            &it.personal_prefix,
            &it.tokens,
            &it.subscription_tokens,
        ),
        (
            it.connect_proxy.is_some(),
            it.refresh_proxy.is_some(),
            Vec::from_iter(it.rpc_proxies.keys()),
        ),
        Vec::from_iter(namespaces),
    )
}

fn digest(salt: u64, value: impl fmt::Debug) -> u64 {
    let mut text = salt.to_string();
    // Writing to a string cannot fail.
    let _ = write!(text, " {value:?}");
    let hash = Sha256::digest(text);
    hash.iter()
        .take(8)
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use proto::webhook::HiddenText;

    use super::*;

    fn shop() -> App {
        App::new("shop".parse().unwrap(), "key", "hunter2")
    }

    /// The causes if the last of three gateways has this version and these apps.
    fn beside_two(version: &str, apps: impl IntoIterator<Item = App>) -> Vec<(String, String)> {
        let of = |version, apps| Digests::of(&apps, &NamespaceRules::default(), version, 7);
        let usual = || of("1", Apps::new([shop()]));
        let all = [
            ("g1", usual()),
            ("g2", usual()),
            ("g3", of(version, Apps::new(apps))),
        ];
        Vec::from_iter(causes(
            &all.map(|(name, digests)| (name.into(), digests)).into(),
        ))
    }

    fn changed(change: impl FnOnce(&mut App)) -> App {
        let mut app = shop();
        change(&mut app);
        app
    }

    #[test]
    fn a_cause_names_the_app_the_part_and_the_gateways() {
        let groups = "between (g1 and g2) and (g3)";
        for (app, subject, cause) in [
            (
                changed(|app| app.key = "other".into()),
                "shop",
                format!("the key differs {groups}"),
            ),
            (
                changed(|app| app.secret = Secret::new("other")),
                "shop",
                format!("the secrets differ {groups}"),
            ),
            (
                changed(|app| app.previous_secret = Some(HiddenText::from("old"))),
                "shop",
                format!("the secrets differ {groups}"),
            ),
            (
                changed(|app| app.client_events = true),
                "shop",
                format!("the access settings differ {groups}"),
            ),
            (
                changed(|app| app.centrifuge = None),
                "shop",
                format!("the access settings differ {groups}"),
            ),
            (
                changed(|app| app.id = "blog".parse().unwrap()),
                "blog",
                "its key has the id blog at g3, but the id shop at g1 and g2".into(),
            ),
        ] {
            assert_eq!(beside_two("1", [app]), [(subject.into(), cause)]);
        }
    }

    #[test]
    fn limits_missing_apps_and_the_access_settings_of_another_version_are_no_cause() {
        assert_eq!(
            beside_two("1", [changed(|app| app.limits.connections_max = Some(1))]),
            []
        );
        assert_eq!(
            beside_two("1", [App::new("blog".parse().unwrap(), "other", "other")]),
            []
        );
        assert_eq!(
            beside_two("2", [changed(|app| app.client_events = true)]),
            []
        );
    }
}
