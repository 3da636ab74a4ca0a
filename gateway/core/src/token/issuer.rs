//! Whether a token comes from an issuer of the app, and is meant for the app.

use std::sync::Arc;

use proto::app::App;
use proto::app::issuer::{Issuer, Key, Keys};
use serde_json::Value;

use super::jwt::{Jwt, Members, algorithm};
use super::{Error, KeySets, MissingKey};

/// The claims that list their values in one text, with spaces (RFC 8693).
const SCOPES: [&str; 2] = ["scope", "scp"];

pub(super) fn find<'a>(app: &'a App, claims: &Members) -> Result<&'a Issuer, Error> {
    let name: Option<String> = claims.get("iss").map_err(|_| Error::UnknownIssuer)?;
    let name = name.unwrap_or_default();
    let issuer = app.issuers.iter().find(|issuer| issuer.name == name);
    issuer.ok_or(Error::UnknownIssuer)
}

pub(super) fn check_signature(
    issuer: &Issuer,
    sets: KeySets<'_>,
    jwt: &Jwt<'_>,
) -> Result<(), Error> {
    let check = |key: &Key| match jwt.is_signed_by(key) {
        true => Ok(()),
        false if jwt.has_algorithm_of(key) => Err(Error::WrongSignature),
        false => Err(Error::WrongAlgorithm(algorithm(key))),
    };
    let url = match &issuer.keys {
        Keys::One(key) => return check(key),
        Keys::Set(url) => url,
    };
    if !["RS256", "ES256", "ES384", "EdDSA", "Ed25519"].contains(&&*jwt.algorithm) {
        return Err(Error::WrongAlgorithm("RS256, ES256 or EdDSA"));
    }
    check(&key_of_set(url, sets, jwt)?).map_err(|error| match jwt.key_id {
        Some(_) => error,
        // The issuer may have replaced its only key.
        None => unknown_key(url, jwt),
    })
}

/// The key that a token names in the set at a URL.
pub(super) fn key_of_set(url: &Arc<str>, sets: KeySets<'_>, jwt: &Jwt<'_>) -> Result<Key, Error> {
    let set = sets(url);
    let key = set.as_ref().map(|set| set.find(jwt)).transpose()?;
    key.flatten().cloned().ok_or_else(|| unknown_key(url, jwt))
}

fn unknown_key(url: &Arc<str>, jwt: &Jwt<'_>) -> Error {
    Error::UnknownKey(MissingKey {
        url: Arc::clone(url),
        issued_at: jwt.claims.date("iat").unwrap_or_default(),
    })
}

pub(super) fn check_claims(issuer: &Issuer, claims: &Members) -> Result<(), Error> {
    if let Some((claim, audiences)) = &issuer.audience {
        check_any(claims, claim, audiences)?;
    }
    let mut required = issuer.required.iter();
    required.try_for_each(|(claim, wanted)| check_claim(claims, claim, wanted))
}

/// Checks that a claim has or lists one of some texts.
pub(super) fn check_any(claims: &Members, claim: &str, wanted: &[String]) -> Result<(), Error> {
    let mut results = wanted
        .iter()
        .map(|text| check_claim(claims, claim, &text.as_str().into()));
    results
        .find(Result::is_ok)
        .unwrap_or_else(|| Err(Error::WrongClaim(claim.into())))
}

/// Checks that a claim has or lists a value.
fn check_claim(claims: &Members, claim: &str, wanted: &Value) -> Result<(), Error> {
    let has = match claims.find(claim) {
        Some(Value::Array(values)) => values.contains(wanted),
        Some(Value::String(words)) if SCOPES.contains(&claim) => {
            words == *wanted || words.split(' ').any(|word| wanted == word)
        }
        value => value.as_ref() == Some(wanted),
    };
    has.then_some(())
        .ok_or_else(|| Error::WrongClaim(claim.into()))
}
