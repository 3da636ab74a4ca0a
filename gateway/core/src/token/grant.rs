//! What a valid token allows.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::app::issuer::Issuer;
use proto::app::template::Template;
use proto::channel::ChannelName;
use proto::presence::User;
use proto::revocation::AHEAD_SECS_MAX;
use proto::time::UnixTime;
use serde_json::{Value, json};

use super::jwt::Members;
use super::pattern::{Pattern, text_of};
use super::{Error, ISSUER_SKEW_SECS, PATTERNS_MAX, SKEW_SECS};
use crate::protocol::centrifuge::Terms;

const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// The user and the rights of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// `None`: the token names no valid user.
    pub user: Option<User>,
    /// When it expires, in seconds since 1970.
    pub exp: u64,
    /// Its `iat`. Zero: it has none.
    pub issued_at: u64,
    /// The claim `exp`, which `expire_at` of a Centrifuge token does not replace here.
    accepted_until: u64,
    /// Whether it has a `sub` that is not empty, even if that names no user.
    has_subject: bool,
    /// How long it was still valid when it was verified.
    pub valid_for: Duration,
    /// The further claims of a Centrifuge token. `None` for other tokens.
    pub terms: Option<Box<Terms>>,
    /// Whether an issuer has signed it, and not the app.
    pub is_of_issuer: bool,
    /// Whether it names a user whose id is not valid.
    pub has_invalid_user: bool,
    /// Whether it has a claim `client_events` without an effect.
    pub(crate) has_invalid_events: bool,
    subscribe: Vec<Pattern>,
    publish: Vec<Pattern>,
    client_events: Vec<Pattern>,
}

impl Grant {
    /// What operators learn about a token [with an invalid user](Self::has_invalid_user).
    pub const INVALID_USER: &str = "the token is accepted without its user, so the backend cannot disconnect or reach its clients; the id of a user has at most 128 bytes, and no control characters";

    pub(crate) const INVALID_EVENTS: &str = "the token may send no client events, because its claim client_events is not a list of at most 64 patterns";

    /// Its memory, without the terms.
    pub(crate) fn bytes(&self) -> usize {
        let lists = [&self.subscribe, &self.publish, &self.client_events];
        let patterns: usize = lists.into_iter().flatten().map(Pattern::bytes).sum();
        let info = self.user.as_ref().and_then(|user| user.info.as_deref());
        size_of::<Self>() + patterns + info.map_or(0, str::len)
    }

    /// What its author has probably not meant, although the token is valid.
    pub fn warnings(&self) -> impl Iterator<Item = &'static str> {
        let lasts_for_ever = self.exp != u64::MAX && self.valid_for > CENTURY;
        let expiry =
            "the token is valid for more than 100 years; exp is in seconds, not in milliseconds";
        [
            self.has_invalid_user.then_some(Self::INVALID_USER),
            self.has_invalid_events.then_some(Self::INVALID_EVENTS),
            lasts_for_ever.then_some(expiry),
        ]
        .into_iter()
        .flatten()
    }

    /// Whether the token may subscribe to a channel, and read its history.
    pub(crate) fn may_subscribe(&self, channel: &ChannelName) -> bool {
        self.subscribe.iter().any(|pattern| pattern.covers(channel))
    }

    /// Whether the token may publish to a channel by HTTP.
    pub(crate) fn may_publish(&self, channel: &ChannelName) -> bool {
        self.publish.iter().any(|pattern| pattern.covers(channel))
    }

    /// Whether a client may send events in a channel that the token has opened.
    pub(crate) fn may_send_events(&self, channel: &ChannelName) -> bool {
        let mut patterns = self.client_events.iter();
        patterns.any(|pattern| pattern.covers(channel))
    }

    /// The channel by which the backend ends the connections of its user.
    pub fn user_channel(&self) -> Option<ChannelName> {
        ChannelName::of_user(&self.user.as_ref()?.id).ok()
    }

    /// Checks that a revocation could end the token, and would be kept until it has expired.
    pub(super) fn check_revocable(&self, life_max: Duration, now: UnixTime) -> Result<(), Error> {
        let is_valid = |user: &User| ChannelName::of_user(&user.id).is_ok();
        if self.has_invalid_user || !self.user.as_ref().map_or(!self.has_subject, is_valid) {
            return Err(Error::Malformed(
                "names a user that cannot be revoked; an id is an integer, or a text of at most 128 bytes without control characters",
            ));
        }
        let Some(user) = &self.user else {
            return Ok(());
        };
        let problem = if self.issued_at == 0 {
            "has no iat as a number, which an app with revocable_for_s requires"
        } else if self.issued_at > now.secs() + AHEAD_SECS_MAX {
            return Err(Error::Early);
        } else if self.accepted_until > self.issued_at + life_max.as_secs() {
            "needs an exp that is at most revocable_for_s after its iat"
        } else {
            return Ok(());
        };
        Err(Error::Unrevocable(problem, user.id.clone()))
    }

    /// All of it, for operators.
    pub fn to_json(&self) -> Value {
        let texts = |patterns: &[Pattern]| Vec::from_iter(patterns.iter().map(Pattern::to_string));
        let info = self.user.as_ref().and_then(|user| user.info.as_deref());
        if let Some(terms) = &self.terms {
            let named = [&terms.channel]
                .into_iter()
                .chain(&terms.channels)
                .chain(terms.subs.keys());
            return json!({
                "user": self.user.as_ref().map(|user| &user.id),
                "exp": terms.expire_at.filter(|at| *at > 0),
                "channels": Vec::from_iter(named.filter(|name| !name.is_empty())),
            });
        }
        json!({
            "user": self.user.as_ref().map(|user| &user.id),
            "info": info.and_then(|info| serde_json::from_str::<Value>(info).ok()),
            "exp": self.exp,
            "valid_for_s": self.valid_for.as_secs(),
            "subscribe": texts(&self.subscribe),
            "publish": texts(&self.publish),
            "client_events": texts(&self.client_events),
        })
    }

    /// The grant of a token that the app has signed.
    pub(super) fn of_app(claims: &Members, now: UnixTime) -> Result<Self, Error> {
        let info = claims.raw("info").map(|info| info.get().to_owned());
        let mut grant = Self::new(
            claims,
            now,
            SKEW_SECS,
            claims.find("sub").and_then(text_of),
            info,
        )?;
        grant.add_own_patterns(claims)?;
        Ok(grant)
    }

    /// The grant of a token that an issuer has signed.
    pub(super) fn of_issuer(
        issuer: &Issuer,
        claims: &Members,
        now: UnixTime,
    ) -> Result<Self, Error> {
        // The last part of a pointer names its value.
        let info = issuer.info.iter().filter_map(|claim| {
            let name = claim
                .strip_prefix('/')
                .and_then(|path| path.rsplit('/').next());
            Some((name.unwrap_or(claim), claims.find(claim)?))
        });
        let info = BTreeMap::from_iter(info);
        let info = (!info.is_empty()).then(|| json!(info).to_string());
        let patterns = |templates: &[Template]| {
            let filled = templates.iter();
            filled
                .filter_map(|template| Pattern::of(template, claims))
                .collect()
        };
        let mut grant = Self {
            is_of_issuer: true,
            subscribe: patterns(&issuer.subscribe),
            publish: patterns(&issuer.publish),
            client_events: patterns(&issuer.client_events),
            ..Self::new(
                claims,
                now,
                ISSUER_SKEW_SECS,
                filled(&issuer.user, claims),
                info,
            )?
        };
        if issuer.trusts_patterns {
            grant.add_own_patterns(claims)?;
        }
        Ok(grant)
    }

    /// The grant of a token for Centrifuge. It has no patterns.
    pub(super) fn of_terms(
        terms: Terms,
        issued_at: Option<u64>,
        exp: Option<u64>,
        now: UnixTime,
    ) -> Self {
        let user = Some(&terms.user).filter(|id| !id.is_empty());
        Self {
            user: user.map(|id| User {
                id: id.as_str().into(),
                info: None,
            }),
            exp: terms.expire_at.filter(|at| *at > 0).unwrap_or(u64::MAX),
            issued_at: issued_at.unwrap_or_default(),
            accepted_until: exp.unwrap_or(u64::MAX),
            has_subject: user.is_some(),
            valid_for: terms.valid_for(now).unwrap_or(Duration::MAX),
            terms: Some(Box::new(terms)),
            is_of_issuer: false,
            has_invalid_user: false,
            has_invalid_events: false,
            subscribe: Vec::new(),
            publish: Vec::new(),
            client_events: Vec::new(),
        }
    }

    /// A grant without channels, if the token is valid now.
    fn new(
        claims: &Members,
        now: UnixTime,
        skew_secs: u64,
        user: Option<String>,
        info: Option<String>,
    ) -> Result<Self, Error> {
        let exp = claims.date("exp")?.ok_or(Error::Malformed("has no exp"))?;
        let begins_at = claims.date("nbf")?.unwrap_or_default();
        if exp <= now.secs() {
            return Err(Error::expired(user.as_deref()));
        }
        if begins_at > now.secs() + skew_secs {
            return Err(Error::Early);
        }
        let has_invalid_user = user
            .as_ref()
            .is_some_and(|id| !id.is_empty() && ChannelName::of_user(id).is_err());
        let user = user.filter(|id| ChannelName::of_user(id).is_ok());
        Ok(Self {
            user: user.map(|id| User {
                id: id.into(),
                info: info.map(Into::into),
            }),
            exp,
            issued_at: claims.date("iat").ok().flatten().unwrap_or_default(),
            accepted_until: exp,
            has_subject: claims.raw("sub").is_some_and(|sub| sub.get() != r#""""#),
            valid_for: UnixTime(exp.saturating_mul(1_000_000)).since(now),
            terms: None,
            is_of_issuer: false,
            has_invalid_user,
            has_invalid_events: false,
            subscribe: Vec::new(),
            publish: Vec::new(),
            client_events: Vec::new(),
        })
    }

    fn add_own_patterns(&mut self, claims: &Members) -> Result<(), Error> {
        let patterns = |claim| match claims.get::<Vec<String>>(claim) {
            Ok(Some(texts)) if texts.len() > PATTERNS_MAX => {
                Err(Error::Malformed("has more than 64 patterns"))
            }
            Ok(texts) => Ok(texts.into_iter().flatten().map(Pattern::plain)),
            Err(_) => Err(Error::Malformed(
                "has invalid claims: subscribe and publish are lists of patterns",
            )),
        };
        self.subscribe.extend(patterns("subscribe")?);
        self.publish.extend(patterns("publish")?);
        // Tokens that use this name for something else stay valid, without this right.
        match patterns("client_events") {
            Ok(valid) => self.client_events.extend(valid),
            Err(_) => self.has_invalid_events = true,
        }
        Ok(())
    }
}

/// A template with the unescaped values of its claims.
fn filled(template: &Template, claims: &Members) -> Option<String> {
    let mut filled = String::new();
    for (text, claim) in &template.placeholders {
        filled.extend([text.as_str(), &text_of(claims.find(claim)?)?]);
    }
    Some(filled + &template.rest)
}
