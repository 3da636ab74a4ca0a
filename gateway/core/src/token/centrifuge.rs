//! The tokens of Centrifuge clients. Their header chooses among the configured keys, but a key is
//! only used with the algorithms of its own type.

use proto::app::App;
use proto::app::centrifuge::TokenKeys;
use proto::time::UnixTime;

use super::jwt::{Jwt, Members};
use super::{Error, Grant, KeySets, Purpose, SKEW_SECS, issuer};
use crate::protocol::centrifuge::Terms;

/// The claims that have the names of [`Terms`]. Those of the other kind of token may hold anything.
const OF_CONNECTION: &[&str] = &[
    "expire_at",
    "info",
    "b64info",
    "channel",
    "channels",
    "subs",
    "meta",
];
const OF_SUBSCRIPTION: &[&str] = &[
    "expire_at",
    "info",
    "b64info",
    "channel",
    "data",
    "b64data",
    "override",
];

/// The keys for a token. `None`: it comes from the app or one of its issuers.
pub(super) fn keys<'a>(
    purpose: Purpose,
    app: &'a App,
    jwt: &Jwt<'_>,
) -> Result<Option<&'a TokenKeys>, Error> {
    let no_keys = Error::Malformed("cannot be verified, because the app has no key for it");
    let keys = match (&app.centrifuge, purpose) {
        (Some(settings), _) if settings.is_plain() => return Ok(None),
        (Some(settings), _) if jwt.is_own && settings.accepts_app_credentials() => return Ok(None),
        (Some(_), _) if jwt.is_own => {
            return Err(Error::Malformed(
                "is one of the app, not one for Centrifuge; see app_tokens in [apps.centrifuge]",
            ));
        }
        (Some(settings), Purpose::Subscription) => &settings.subscription_tokens,
        (Some(settings), _) => &settings.tokens,
        (None, _) => return Err(no_keys),
    };
    let has_keys = keys.jwks_url.is_some() || !keys.keys.is_empty();
    let is_of_issuer = issuer::find(app, &jwt.claims).is_ok_and(|issuer| {
        !has_keys || !issuer.name.is_empty() && keys.issuer.as_ref() != Some(&issuer.name)
    });
    match (is_of_issuer && purpose == Purpose::Connection, has_keys) {
        (true, _) => Ok(None),
        (false, true) => Ok(Some(keys)),
        (false, false) => Err(no_keys),
    }
}

pub(super) fn verify(
    purpose: Purpose,
    keys: &TokenKeys,
    sets: KeySets<'_>,
    jwt: &Jwt<'_>,
    now: UnixTime,
) -> Result<Grant, Error> {
    let is_signed = match &keys.jwks_url {
        Some(_) if jwt.algorithm.starts_with("HS") => false,
        Some(url) => jwt.is_signed_with(&issuer::key_of_set(url, sets, jwt)?),
        None => keys.keys.iter().any(|key| jwt.is_signed_with(key)),
    };
    if !is_signed {
        return Err(Error::WrongSignature);
    }
    // An ignored `Exp` would make a token valid for ever.
    let folded = jwt.claims.rewritten(Terms::normalize);
    let claims = folded.as_ref().unwrap_or(&jwt.claims);
    for (claim, wanted) in [
        ("aud", &keys.audiences[..]),
        ("iss", keys.issuer.as_slice()),
    ] {
        if !wanted.is_empty() {
            issuer::check_any(claims, claim, wanted)?;
        }
    }
    let names = if purpose == Purpose::Connection {
        OF_CONNECTION
    } else {
        OF_SUBSCRIPTION
    };
    let invalid = |_| Error::Malformed("has a claim of the wrong type");
    let mut terms: Terms = claims.select(names).map_err(invalid)?;
    let with_user = match &*keys.user_claim {
        "sub" => claims,
        _ => &jwt.claims,
    };
    terms.user = with_user
        .get(&keys.user_claim)
        .map_err(|_| Error::Malformed("has a user id that is not a string"))?
        .unwrap_or_default();
    if terms.channel.is_empty() != (purpose == Purpose::Connection) {
        return Err(Error::Malformed(
            "needs the claim channel exactly if it is for a subscription",
        ));
    }
    // As in Centrifugo, `subs` replaces the whole list.
    if !terms.subs.is_empty() {
        terms.channels.clear();
    }
    let exp = date(claims, "exp")?;
    if exp.is_some_and(|exp| exp <= now.secs())
        || date(claims, "nbf")? > Some(now.secs() + SKEW_SECS)
    {
        return Err(Error::expired(Some(&terms.user)));
    }
    terms.expire_at = terms.expire_at.or(exp);
    let issued_at = date(claims, "iat").unwrap_or_default();
    Ok(Grant::of_terms(terms, issued_at, exp, now))
}

/// A time, which Centrifugo also reads from a text, and before 1970.
fn date(claims: &Members, name: &str) -> Result<Option<u64>, Error> {
    let text = claims.get::<String>(name).ok().flatten();
    let of_text = text.and_then(|text| text.parse::<serde_json::Number>().ok()?.as_f64());
    match of_text.or_else(|| claims.get(name).ok()?) {
        Some(secs) => Ok(Some(secs as u64)),
        None => claims.date(name),
    }
}
