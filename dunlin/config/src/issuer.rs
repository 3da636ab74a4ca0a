//! The configuration of an identity provider.

use std::collections::BTreeMap;
use std::sync::Arc;

use gateway::tokens::pem;
use proto::app::issuer::{ISSUERS_MAX, Issuer, Key, Keys};
use proto::app::template::Template;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::app::MaskedSecret;
use super::webhook::SecretUrl;
use crate::key::Needed;
use crate::key::prelude::*;

table!(
    /// An identity provider whose tokens an app accepts. See [tokens](../protocol/tokens.md).
    pub(crate) struct IssuerConfig {
        /// The claim `iss` of its tokens, byte for byte. An empty text matches tokens without `iss`.
        #[key(Since(Two), Text)]
        issuer: String,
        /// Address of its key set. Set exactly one of `jwks_url`, `public_key` and `secret`.
        #[key(Since(Two), OptionalText, default = None)]
        jwks_url: Option<SecretUrl>,
        /// Its public key or certificate in PEM, for RS256, ES256 or EdDSA.
        #[key(Since(Two), OptionalText, default = None)]
        public_key: Option<String>,
        /// The secret that it shares, for HS256.
        #[key(Since(Two), Plain, default = None)]
        secret: Option<MaskedSecret>,
        /// The value that `audience_claim` must have or list, or a list of such values, such as the ids of a web and a mobile client. Required with `jwks_url`, because a provider signs the tokens of many applications with the same keys.
        #[key(Since(Two), OneOrSeveral, default = None)]
        audience: Option<Audiences>,
        /// Whether tokens need no `audience`. Set it only if the issuer serves this application alone.
        #[key(Since(Three), Boolean, default = false)]
        any_audience: bool,
        /// The claim that names the audience.
        #[key(Since(Two), Text, default = "aud".into())]
        audience_claim: String,
        /// Further claims, each with the value that it must have or list, such as `{ token_use = "access" }`.
        #[key(Since(Two), Plain, default = BTreeMap::new())]
        require: BTreeMap<String, Value>,
        /// The id of the user, with placeholders for claims; by default `{sub}`. Required if the app has several issuers, whose subjects may collide.
        #[key(Since(Two), OptionalText, default = None)]
        user: Option<String>,
        /// The claims that become the `user_info` in presence channels.
        #[key(Since(Two), List, default = Vec::new())]
        info: Vec<String>,
        /// Patterns of the channels that each valid token may subscribe to and read, such as `private-user.{sub}`.
        #[key(Since(Two), Patterns, default = Vec::new())]
        subscribe: Vec<String>,
        /// Patterns of the channels to which it may publish by HTTP.
        #[key(Since(Two), Patterns, default = Vec::new())]
        publish: Vec<String>,
        /// Patterns of the channels in which it may send client events, if the app has `client_events`.
        #[key(Since(Two), Patterns, default = Vec::new())]
        client_events: Vec<String>,
        /// Whether the claims `subscribe`, `publish` and `client_events` of a token count as well. Set it only if users cannot influence them.
        #[key(Since(Two), Boolean, default = false)]
        trust_patterns: bool,
    }
);

/// One value, or a list of them. A value can contain commas.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(super) enum Audiences {
    One(String),
    Several(Vec<String>),
}

impl Audiences {
    pub(super) fn values(&self) -> Vec<String> {
        match self {
            Self::One(value) => vec![value.clone()],
            Self::Several(values) => values.clone(),
        }
    }
}

/// A key with an invalid value, and why.
type Invalid = (&'static str, String);

/// The issuers of an app. The error has the key, and the message with its place.
pub(super) fn issuers(configured: &[IssuerConfig]) -> Result<Vec<Issuer>, Invalid> {
    if configured.len() > ISSUERS_MAX {
        return Err(("issuers", format!("issuers: at most {ISSUERS_MAX}")));
    }
    let issuer = |(at, config): (usize, &IssuerConfig)| {
        let is_repeated = configured[..at]
            .iter()
            .any(|other| other.issuer == config.issuer);
        let issuer = if is_repeated {
            Err(("issuer", "an earlier entry has this issuer".into()))
        } else if configured.len() > 1 && config.user.is_none() {
            let why = "required with several issuers, whose subjects may collide; for example \"staff-{sub}\"";
            Err(("user", why.into()))
        } else {
            config.issuer()
        };
        issuer.map_err(|(key, why)| (key, format!("issuers[{at}].{key}: {why}")))
    };
    configured.iter().enumerate().map(issuer).collect()
}

impl IssuerConfig {
    fn issuer(&self) -> Result<Issuer, Invalid> {
        let patterns = |key: &'static str, texts: &[String]| -> Result<Vec<Template>, Invalid> {
            let pattern = |text: &String| {
                let template: Template = text.parse()?;
                template.check_pattern().map(|()| template)
            };
            let patterns: Result<_, String> = texts.iter().map(pattern).collect();
            patterns.map_err(|why| (key, why))
        };
        let user: Template =
            (self.user.as_deref().unwrap_or("{sub}").parse()).map_err(|why| ("user", why))?;
        if user.placeholders.is_empty() {
            return Err(("user", "expected a placeholder, such as {sub}".into()));
        }
        let is_scalar =
            |value: &Value| value.is_string() || value.is_boolean() || value.is_number();
        if !self.require.values().all(is_scalar) {
            let why = "expected texts, numbers, true or false; name a nested claim as \"/a/b\"";
            return Err(("require", why.into()));
        }
        if self.any_audience && self.audience.is_some() {
            return Err(("any_audience", "set this or audience, not both".into()));
        }
        Ok(Issuer {
            name: self.issuer.clone(),
            keys: self.keys()?,
            audience: (self.audience.as_ref())
                .map(|all| (self.audience_claim.clone(), all.values())),
            required: self.require.clone().into_iter().collect(),
            user,
            info: self.info.clone(),
            subscribe: patterns("subscribe", &self.subscribe)?,
            publish: patterns("publish", &self.publish)?,
            client_events: patterns("client_events", &self.client_events)?,
            trusts_patterns: self.trust_patterns,
        })
    }

    fn keys(&self) -> Result<Keys, Invalid> {
        match (&self.jwks_url, &self.public_key, &self.secret) {
            (Some(_), None, None) if self.audience.is_none() && !self.any_audience => {
                let why = "required with jwks_url; otherwise the tokens of other applications would be valid. If the issuer serves only this one, set any_audience = true";
                Err(("audience", why.into()))
            }
            (Some(url), None, None) => key_set(url).map(Keys::Set).map_err(|why| ("jwks_url", why)),
            (None, Some(text), None) => pem::public_key(text)
                .map(Keys::One)
                .map_err(|why| ("public_key", why)),
            (None, None, Some(secret)) => {
                shared(secret).map(Keys::One).map_err(|why| ("secret", why))
            }
            _ => Err((
                "issuer",
                "set exactly one of jwks_url, public_key and secret".into(),
            )),
        }
    }
}

pub(super) fn key_set(SecretUrl(url): &SecretUrl) -> Result<Arc<str>, String> {
    if !["http", "https"].contains(&url.scheme()) || url.authority().contains('@') {
        return Err("expected https:// or http://, without a user".into());
    }
    Ok(url.as_str().into())
}

pub(super) fn shared(MaskedSecret(secret): &MaskedSecret) -> Result<Key, String> {
    match secret.expose() {
        "" => Err("must not be empty".into()),
        text if text.contains("-----BEGIN") || pem::public_key(text).is_ok() => {
            Err("this is a key in PEM, with which everybody could sign; use public_key".into())
        }
        _ => Ok(Key::Secret(secret.clone())),
    }
}

pub(super) struct OneOrSeveral;

impl Syntax<Option<Audiences>> for OneOrSeveral {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Audiences>, D::Error> {
        let text = |value: Value| OptionalText::read(value).map_err(D::Error::custom);
        match Value::deserialize(from)? {
            Value::Array(values) => {
                let values: Option<Vec<String>> =
                    values.into_iter().map(text).collect::<Result<_, _>>()?;
                let values = values.filter(|values| !values.is_empty());
                let values = values.ok_or_else(|| {
                    D::Error::custom("expected at least one value, and no empty one")
                })?;
                Ok(Some(Audiences::Several(values)))
            }
            value => Ok(text(value)?.map(Audiences::One)),
        }
    }

    fn needed(value: &Option<Audiences>) -> Option<Needed> {
        matches!(value, Some(Audiences::Several(_))).then_some((Three, "a list in audience"))
    }
}

/// A list of templates for the names of channels.
struct Patterns;

impl Syntax<Vec<String>> for Patterns {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
        List::read(from)
    }

    fn needed(texts: &Vec<String>) -> Option<Needed> {
        let mut templates = texts
            .iter()
            .filter_map(|text| text.parse::<Template>().ok());
        let has_colon = templates.any(|template| template.ends_placeholder_at_colon());
        has_colon.then_some((Three, "a colon after a placeholder"))
    }
}
