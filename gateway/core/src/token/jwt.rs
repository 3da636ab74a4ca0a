//! The compact form of a signed token ([RFC 7515](https://www.rfc-editor.org/rfc/rfc7515)).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use proto::app::Secret;
use proto::app::issuer::Key;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::de::{DeserializeOwned, Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Error, TOKEN_BYTES_MAX};

/// A token that is decoded, and not verified. Keys and addresses of keys in its header are ignored.
pub(super) struct Jwt<'a> {
    pub(super) algorithm: String,
    pub(super) key_id: Option<String>,
    /// Whether it names the app as its signer.
    pub(super) is_own: bool,
    pub(super) claims: Members,
    /// Whether only its [basic claims](BasicClaims) are read, so that it seems to have no user.
    pub(super) is_basic: bool,
    signed: &'a [u8],
    signature: Vec<u8>,
}

/// A JSON object in which no name occurs twice. Values are parsed when they are needed.
pub(super) struct Members(BTreeMap<String, Box<RawValue>>);

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(rename = "typ")]
    _type: Option<IgnoredAny>,
    kid: Option<String>,
}

/// The claims that count in an app's own token if another claim is repeated or is not UTF-8.
/// Backends may rely on it that only these four can make such a token invalid.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct BasicClaims {
    exp: Value,
    nbf: Value,
    subscribe: Value,
    publish: Value,
}

impl BasicClaims {
    fn members(json: &[u8]) -> serde_json::Result<Members> {
        let claims: Self = serde_json::from_slice(json)?;
        serde_json::from_str(&serde_json::to_string(&claims)?)
    }
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str, app_key: &str) -> Result<Self, Error> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::Malformed("has more than 65536 bytes"));
        }
        let mut parts = token.split('.');
        let [Some(header), Some(claims), Some(signature), None] = [(); 4].map(|()| parts.next())
        else {
            return Err(Error::Malformed("is not three parts separated by dots"));
        };
        let signed = &token.as_bytes()[..header.len() + 1 + claims.len()];
        let (header, claims) = (decoded(header)?, decoded(claims)?);
        let invalid_header = |_| Error::Malformed("has an invalid header");
        let Header { alg, kid, .. } = serde_json::from_slice(&header).map_err(invalid_header)?;
        // The key is public, so the comparison need not take constant time.
        let is_own = alg == "HS256" && kid.as_deref() == Some(app_key);
        if !is_own {
            let header: Members = serde_json::from_slice(&header).map_err(invalid_header)?;
            if header.raw("crit").is_some() {
                return Err(Error::Malformed("needs an extension (crit)"));
            }
        }
        let (claims, is_basic) = match serde_json::from_slice(&claims) {
            Err(_) if is_own => (BasicClaims::members(&claims), true),
            members => (members, false),
        };
        Ok(Self {
            algorithm: alg,
            key_id: kid,
            is_own,
            is_basic,
            claims: claims.map_err(|_| {
                Error::Malformed("has claims that are no JSON object, or has a claim twice")
            })?,
            signed,
            signature: decoded(signature)?,
        })
    }

    /// Whether this key has signed the token, with the key's own algorithm.
    pub(super) fn is_signed_by(&self, key: &Key) -> bool {
        self.has_algorithm_of(key) && self.is_signed_with(key)
    }

    /// Whether this key has signed the token, with any algorithm for its type.
    pub(super) fn is_signed_with(&self, key: &Key) -> bool {
        let (signed, signature) = (self.signed, &*self.signature);
        let hmac = |algorithm, secret: &Secret| {
            let key = ring::hmac::Key::new(algorithm, secret.expose().as_bytes());
            ring::hmac::verify(&key, signed, signature)
        };
        let rsa = |algorithm, n, e| {
            RsaPublicKeyComponents::<&[u8]> { n, e }.verify(algorithm, signed, signature)
        };
        let curve = |algorithm: &'static dyn VerificationAlgorithm, point| {
            UnparsedPublicKey::new(algorithm, point).verify(signed, signature)
        };
        match (&*self.algorithm, key) {
            ("HS256", Key::Secret(secret)) => hmac(ring::hmac::HMAC_SHA256, secret),
            ("HS384", Key::Secret(secret)) => hmac(ring::hmac::HMAC_SHA384, secret),
            ("HS512", Key::Secret(secret)) => hmac(ring::hmac::HMAC_SHA512, secret),
            ("RS256", Key::Rsa { n, e }) => rsa(&signature::RSA_PKCS1_2048_8192_SHA256, n, e),
            ("RS384", Key::Rsa { n, e }) => rsa(&signature::RSA_PKCS1_2048_8192_SHA384, n, e),
            ("RS512", Key::Rsa { n, e }) => rsa(&signature::RSA_PKCS1_2048_8192_SHA512, n, e),
            ("ES256", Key::P256(point)) => curve(&signature::ECDSA_P256_SHA256_FIXED, point),
            ("ES384", Key::P384(point)) => curve(&signature::ECDSA_P384_SHA384_FIXED, point),
            ("EdDSA" | "Ed25519", Key::Ed25519(point)) => curve(&signature::ED25519, point),
            _ => return false,
        }
        .is_ok()
    }

    pub(super) fn has_algorithm_of(&self, key: &Key) -> bool {
        is_algorithm_of(&self.algorithm, key)
    }
}

/// The algorithm of a key.
pub(super) fn algorithm(key: &Key) -> &'static str {
    match key {
        Key::Secret(_) => "HS256",
        Key::Rsa { .. } => "RS256",
        Key::P256(_) => "ES256",
        Key::P384(_) => "ES384",
        Key::Ed25519(_) => "EdDSA",
    }
}

/// RFC 9864 has given EdDSA with Ed25519 a second name.
pub(super) fn is_algorithm_of(name: &str, key: &Key) -> bool {
    name == algorithm(key) || name == "Ed25519" && matches!(key, Key::Ed25519(_))
}

fn decoded(part: &str) -> Result<Vec<u8>, Error> {
    URL_SAFE_NO_PAD
        .decode(part)
        .map_err(|_| match part.contains([' ', '\n', '"']) {
            true => Error::Malformed("has white space or quotes; send it alone, without Bearer"),
            false => Error::Malformed("has a part that is not base64url"),
        })
}

impl Members {
    /// The JSON of a member, unless it is missing or null.
    pub(super) fn raw(&self, name: &str) -> Option<&RawValue> {
        let raw = self.0.get(name).map(AsRef::as_ref);
        raw.filter(|raw: &&RawValue| raw.get() != "null")
    }

    /// A member. The error: it has another type.
    pub(super) fn get<T: DeserializeOwned>(&self, name: &str) -> serde_json::Result<Option<T>> {
        let parsed = self.raw(name).map(|raw| serde_json::from_str(raw.get()));
        parsed.transpose()
    }

    /// The object of these members.
    pub(super) fn select<T: DeserializeOwned>(&self, names: &[&str]) -> serde_json::Result<T> {
        let members = names
            .iter()
            .filter_map(|name| Some((name, self.raw(name)?)));
        serde_json::from_str(&serde_json::to_string(&BTreeMap::from_iter(members))?)
    }

    /// The members after a change of their JSON. `None`: it has changed nothing.
    pub(super) fn rewritten(&self, change: fn(&str) -> Cow<'_, str>) -> Option<Self> {
        match change(&serde_json::to_string(&self.0).ok()?) {
            Cow::Borrowed(_) => None,
            Cow::Owned(json) => serde_json::from_str(&json).ok(),
        }
    }

    /// The value with this name, or at this JSON pointer if it begins with a slash.
    pub(super) fn find(&self, path: &str) -> Option<Value> {
        let Some(pointer) = path.strip_prefix('/') else {
            return self.get(path).ok()?;
        };
        let (first, rest) = pointer.split_at(pointer.find('/').unwrap_or(pointer.len()));
        let first = first.replace("~1", "/").replace("~0", "~");
        let mut value: Value = self.get(&first).ok()??;
        value.pointer_mut(rest).map(Value::take)
    }

    /// A time in seconds since 1970. Decimals are valid (RFC 7519, NumericDate), but ignored.
    pub(super) fn date(&self, name: &str) -> Result<Option<u64>, Error> {
        match self.get::<f64>(name) {
            Ok(None) => Ok(None),
            Ok(Some(secs)) if secs >= 0.0 => Ok(Some(secs as u64)),
            _ => Err(Error::Malformed(
                "has an exp or nbf that is no number of seconds since 1970",
            )),
        }
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Unique;

        impl<'de> Visitor<'de> for Unique {
            type Value = Members;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members, A::Error> {
                let mut members = BTreeMap::new();
                while let Some((name, value)) = map.next_entry()? {
                    if members.insert(name, value).is_some() {
                        return Err(A::Error::custom("a name occurs twice"));
                    }
                }
                Ok(Members(members))
            }
        }

        deserializer.deserialize_map(Unique)
    }
}
