//! The endpoints of all apps, and which events each one wants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::catalog::Catalog;
use proto::channel::ChannelKey;
use proto::id::AppId;
use proto::webhook::{Endpoint, HiddenText, Kind, masking};
use regex::Regex;
use xxhash_rust::xxh3::xxh3_64;

use super::EndpointId;

/// An endpoint with the credentials of its app.
#[derive(Debug)]
pub struct Target {
    pub id: EndpointId,
    pub app: AppId,
    /// The name that operators see. That of `endpoint` may have a secret, and determines `id`.
    pub name: String,
    pub key: Arc<str>,
    /// At least one.
    pub secrets: Vec<HiddenText>,
    pub endpoint: Endpoint,
    pattern: Option<Regex>,
}

/// The endpoints by app.
#[derive(Debug, Default)]
pub struct Endpoints(BTreeMap<AppId, Vec<Arc<Target>>>);

/// Compiles a `channel_pattern`. `None`: it matches all channels.
///
/// # Errors
/// What is wrong with the pattern.
pub fn pattern(text: &str) -> Result<Option<Regex>, regex::Error> {
    (!text.is_empty()).then(|| Regex::new(text)).transpose()
}

/// The name of an endpoint, which is added to those that are `taken`. A name that is the host
/// and path of the URL is masked. Four digits of a hash tell such names apart, and are too few
/// to confirm a guess of the secret.
fn shown_name(endpoint: &Endpoint, taken: &mut BTreeSet<String>) -> String {
    let url = endpoint.url.0.expose();
    let place = url.split_once("://").map_or(url, |(_, place)| place);
    let place = place.split('?').next().unwrap_or_default();
    let (host, path) = place.split_at(place.find('/').unwrap_or(place.len()));
    let mut name = match masking::split(path) {
        (shown, secret) if !secret.is_empty() && endpoint.name.starts_with(place) => {
            format!(
                "{host}{shown}***{:04x}",
                xxh3_64(endpoint.name.as_bytes()) as u16
            )
        }
        _ => endpoint.name.clone(),
    };
    while !taken.insert(name.clone()) {
        name.push('+');
    }
    name
}

impl Endpoints {
    /// The endpoints of a catalog. Its entries were checked before they were stored.
    pub fn of(catalog: &Catalog) -> Self {
        // Many apps often have the same pattern, and compiling one is slow.
        let mut patterns = BTreeMap::new();
        let apps = catalog.entries.iter().filter_map(|(app, entry)| {
            let webhooks = entry.declared.as_ref().or(entry.webhooks.as_ref())?;
            let mut names = BTreeSet::new();
            let targets = webhooks.endpoints.iter().filter_map(|endpoint| {
                let text = endpoint.channel_pattern.as_str();
                let compiled = patterns.entry(text).or_insert_with(|| pattern(text).ok());
                Some(Arc::new(Target {
                    id: xxh3_64(format!("{app} {}", endpoint.name).as_bytes()),
                    app: app.clone(),
                    name: shown_name(endpoint, &mut names),
                    key: Arc::clone(&webhooks.key),
                    secrets: Some(webhooks.secrets.clone()).filter(|all| !all.is_empty())?,
                    pattern: compiled.clone()?,
                    endpoint: endpoint.clone(),
                }))
            });
            Some((app.clone(), targets.collect()))
        });
        Self(apps.collect())
    }

    pub fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Target>> {
        self.0.values().flatten()
    }

    /// The endpoints that want any of these events of a channel.
    pub fn wanting<'a>(
        &'a self,
        key: &'a ChannelKey,
        kinds: &'a [Kind],
    ) -> impl Iterator<Item = EndpointId> {
        let of_app = self.0.get(&key.app);
        let wants = |target: &&Arc<Target>| {
            let (endpoint, name) = (&target.endpoint, key.channel.as_str());
            kinds.iter().any(|kind| endpoint.events.contains(kind))
                && name.starts_with(&endpoint.channel_prefix)
                && name.ends_with(&endpoint.channel_suffix)
                && target
                    .pattern
                    .as_ref()
                    .is_none_or(|pattern| pattern.is_match(name))
        };
        of_app
            .into_iter()
            .flatten()
            .filter(wants)
            .map(|target| target.id)
    }
}
