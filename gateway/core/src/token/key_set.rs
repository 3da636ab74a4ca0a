//! The public keys of an issuer ([RFC 7517](https://www.rfc-editor.org/rfc/rfc7517)), and when
//! they are fetched.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use proto::app::issuer::Key;
use proto::time::UnixTime;
use serde::Deserialize;
use serde_json::Value;

use super::jwt::{Jwt, is_algorithm_of};
use super::{Error, MissingKey, SKEW_SECS};

/// Most bytes of a key set.
pub const BYTES_MAX: usize = 256 * 1_024;
/// The shortest time between two fetches, and the time until the next after a failure.
pub const PAUSE: Duration = Duration::from_secs(10);
/// The longest time between two fetches.
pub const REFRESH: Duration = Duration::from_secs(5 * 60);
/// How long a set is used while no later one can be fetched.
pub const AGE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long a token with an unknown key waits for a later set: a pause, and a fetch.
pub const KEY_TIMEOUT: Duration = Duration::from_secs(15);

const KEYS_MAX: usize = 64;

/// The keys that can verify signatures.
#[derive(Debug, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<(Option<String>, Key)>,
    /// When the request for it began.
    requested_at: UnixTime,
}

/// Why an answer gives no keys. The texts are for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    /// The answer is no key set, so the known keys stay valid.
    #[error("{0}")]
    Unavailable(String),
    /// The answer is a key set that cannot be used. Like any other, it revokes the known keys.
    #[error("{0}")]
    Unusable(String),
}

impl KeySet {
    /// Reads a key set. Keys for other uses and of unknown types are left out.
    ///
    /// # Errors
    /// [`SetError`].
    pub fn parse(json: &[u8], requested_at: UnixTime) -> Result<Self, SetError> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }
        let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
        let set: Set = serde_json::from_slice(json).map_err(|_| {
            let why = match serde_json::from_slice::<Value>(json) {
                Ok(other) if other["jwks_uri"].is_string() => {
                    "the answer is a discovery document; use its jwks_uri as jwks_url"
                }
                _ => "the answer is not a JSON object with a list of keys",
            };
            SetError::Unavailable(why.into())
        })?;
        let with_id = |jwk: &Value| Some((jwk["kid"].as_str().map(str::to_owned), key(jwk)?));
        let keys: Vec<_> = set.keys.iter().filter_map(with_id).collect();
        Err(SetError::Unusable(match keys.len() {
            0 => "the set has no key for RS256 with 2048 bits or more, ES256 or EdDSA".into(),
            1..=KEYS_MAX => return Ok(Self { keys, requested_at }),
            count => format!("the set has {count} keys; {KEYS_MAX} are allowed"),
        }))
    }

    /// Whether a key that this set lacks does not exist: the set was requested after the token had
    /// arrived, and well after it was signed. Providers can sign before all their servers list a key.
    pub fn excludes(&self, missing: &MissingKey, arrived_at: UnixTime) -> bool {
        let listed_by = missing
            .issued_at
            .unwrap_or_default()
            .saturating_add(SKEW_SECS);
        self.requested_at >= arrived_at && self.requested_at.secs() > listed_by
    }

    /// The key that a token names. Keys of different types may share an id.
    pub(super) fn find(&self, jwt: &Jwt<'_>) -> Result<Option<&Key>, Error> {
        match (&jwt.key_id, &*self.keys) {
            (None, [(_, only)]) | (Some(_), [(None, only)]) => Ok(Some(only)),
            (None, _) => Err(Error::Malformed(
                "has no kid, and its issuer has several keys",
            )),
            (id, keys) => {
                let named = keys.iter().filter(|(other, _)| other == id);
                Ok(named
                    .map(|(_, key)| key)
                    .max_by_key(|key| jwt.has_algorithm_of(key)))
            }
        }
    }
}

fn key(jwk: &Value) -> Option<Key> {
    // Some providers pad their numbers.
    let bytes = |name: &str| {
        let text = jwk[name].as_str()?.trim_end_matches('=');
        URL_SAFE_NO_PAD.decode(text).ok()
    };
    let coordinate = |name, length| bytes(name).filter(|bytes| bytes.len() == length);
    let point =
        |length| Some([vec![4], coordinate("x", length)?, coordinate("y", length)?].concat());
    let key = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("RSA", _) => Key::rsa(&bytes("n")?, &bytes("e")?).ok()?,
        ("EC", Some("P-256")) => Key::P256(point(32)?),
        ("EC", Some("P-384")) => Key::P384(point(48)?),
        ("OKP", Some("Ed25519")) => Key::Ed25519(coordinate("x", 32)?),
        _ => return None,
    };
    let signs = jwk["use"].as_str().is_none_or(|usage| usage == "sig");
    let fits = jwk["alg"]
        .as_str()
        .is_none_or(|name| is_algorithm_of(name, &key));
    (signs && fits).then_some(key)
}
