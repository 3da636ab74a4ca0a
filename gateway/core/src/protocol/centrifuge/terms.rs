//! What a backend says about a connection or a subscription: in a token, in the answer of a proxy,
//! or by the server API.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use proto::time::UnixTime;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::backend_json::{REQUEST, normalize};
use super::messages::{nullable, raw};
use crate::token::Grant;

/// Each source has only some of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Terms {
    #[serde(deserialize_with = "nullable")]
    pub user: String,
    /// The end, in seconds since 1970. Zero: there is none.
    #[serde(deserialize_with = "seconds")]
    pub expire_at: Option<u64>,
    #[serde(deserialize_with = "nullable")]
    pub expired: bool,
    #[serde(deserialize_with = "json")]
    info: Bytes,
    #[serde(deserialize_with = "base64")]
    b64info: Bytes,
    #[serde(deserialize_with = "raw::deserialize")]
    data: Bytes,
    #[serde(deserialize_with = "base64")]
    b64data: Bytes,
    #[serde(deserialize_with = "nullable")]
    pub channel: String,
    #[serde(deserialize_with = "texts")]
    pub channels: Vec<String>,
    #[serde(deserialize_with = "values")]
    pub subs: BTreeMap<String, Self>,
    #[serde(deserialize_with = "json")]
    pub meta: Bytes,
    #[serde(deserialize_with = "nullable")]
    r#override: BTreeMap<String, Option<Switch>>,
    #[serde(deserialize_with = "values")]
    pub tags: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    pub skip_history: bool,
    #[serde(deserialize_with = "nullable")]
    pub idempotency_key: String,
    #[serde(deserialize_with = "nullable")]
    pub version: u64,
    #[serde(deserialize_with = "nullable")]
    pub version_epoch: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Switch {
    #[serde(deserialize_with = "nullable")]
    value: bool,
}

impl Terms {
    /// The terms of a token that the app or one of its issuers has signed.
    pub(super) fn of_grant(grant: &Grant) -> Self {
        let user = grant.user.as_ref();
        let info = user
            .and_then(|user| user.info.as_deref())
            .unwrap_or_default();
        Self {
            user: user.map(|user| user.id.to_string()).unwrap_or_default(),
            info: Bytes::copy_from_slice(info.as_bytes()),
            expire_at: Some(grant.exp),
            ..Self::default()
        }
    }

    /// The same JSON with the names of claims in lower case.
    pub(crate) fn normalize(claims: &str) -> Cow<'_, str> {
        normalize(claims, REQUEST)
    }

    pub fn info(&self) -> &Bytes {
        if self.b64info.is_empty() {
            &self.info
        } else {
            &self.b64info
        }
    }

    pub fn data(&self) -> &Bytes {
        if self.b64data.is_empty() {
            &self.data
        } else {
            &self.b64data
        }
    }

    /// The channels that a connection is subscribed to, with their terms. The later of two equal names
    /// counts.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = (&String, Self)> {
        let plain = self.channels.iter().map(|name| (name, Self::default()));
        let all = plain.chain(self.subs.iter().map(|(name, terms)| (name, terms.clone())));
        all.filter(|(name, _)| !name.is_empty())
    }

    /// An option of the namespace, unless these terms override it.
    pub fn option(&self, name: &str, of_namespace: bool) -> bool {
        let switch = self.r#override.get(name).and_then(Option::as_ref);
        switch.map_or(of_namespace, |switch| switch.value)
    }

    /// The time until the end. `None`: there is none.
    pub fn valid_for(&self, now: UnixTime) -> Option<Duration> {
        let at = self.expire_at.filter(|at| *at > 0)?;
        Some(UnixTime(at.saturating_mul(1_000_000)).since(now))
    }
}

fn seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    // A time before 1970 has passed, and must not become "never".
    let whole = |secs: f64| if secs == 0.0 { 0 } else { (secs as u64).max(1) };
    Ok(Option::deserialize(from)?.map(whole))
}

/// A list of texts. `null` is an empty one, as in Go.
pub(super) fn texts<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let all: Vec<Option<String>> = nullable(from)?;
    Ok(all.into_iter().map(Option::unwrap_or_default).collect())
}

/// The same for the values of a map.
fn values<'de, D, T>(from: D) -> Result<BTreeMap<String, T>, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    let all: BTreeMap<String, Option<T>> = nullable(from)?;
    let filled = all
        .into_iter()
        .map(|(name, value)| (name, value.unwrap_or_default()));
    Ok(filled.collect())
}

fn json<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    raw::deserialize(from).map(|json| if json == "null" { Bytes::new() } else { json })
}

fn base64<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    let text: String = nullable(from)?;
    BASE64_STANDARD
        .decode(text)
        .map(Into::into)
        .map_err(D::Error::custom)
}
