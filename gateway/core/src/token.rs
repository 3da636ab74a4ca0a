//! Tokens: JSON Web Tokens ([RFC 7519](https://www.rfc-editor.org/rfc/rfc7519)) of an app, or of
//! one of its issuers. [`verify`] turns each into a [`Grant`], and no protocol reads a claim.
//!
//! The key decides the algorithm, never the token. Only `iss` and `kid` are used before the
//! signature holds, to choose that key.

mod centrifuge;
mod grant;
mod issuer;
mod jwt;
pub mod key_set;
mod pattern;

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use proto::app::issuer::Key;
use proto::app::{App, Secret};
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::time::UnixTime;
use serde::Serialize;
use serde_json::value::RawValue;
use sha2::Sha256;

pub use grant::Grant;
use jwt::Jwt;
use key_set::KeySet;

/// Maximum size of a token: that of a client's message. The head of a request has less room.
pub const TOKEN_BYTES_MAX: usize = 64 * 1_024;
/// Maximum number of channel patterns in each claim.
pub const PATTERNS_MAX: usize = 64;
/// How many seconds the clock of a backend that signs tokens can be ahead.
pub const SKEW_SECS: u64 = 5;
/// The same for an identity provider, whose clock the operator cannot set. A new token would not help.
const ISSUER_SKEW_SECS: u64 = 60;

/// Why a token was refused. No text has a part of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token is malformed, or a claim is missing.
    #[error("the token {0}")]
    Malformed(&'static str),
    /// The token is neither the app's own nor from one of its issuers.
    #[error(
        "the token is not signed with HS256 and the app's key as its kid, and its iss is no issuer of this app"
    )]
    UnknownIssuer,
    /// The token names another algorithm than its key has.
    #[error("the token is not signed with {0}, the algorithm of its key")]
    WrongAlgorithm(&'static str),
    /// The key set of the issuer lacks the key.
    #[error("the token's key is not in the key set of its issuer")]
    UnknownKey(MissingKey),
    /// The key may be newer than the key set, and no later set could be fetched.
    #[error("the key of the token is not known yet; try again")]
    KeysUnavailable,
    /// The token was signed with another key, or was changed.
    #[error("the token's signature is wrong")]
    WrongSignature,
    /// This claim lacks the value that the issuer's settings require.
    #[error("the token's claim {0} does not have the value that this app requires")]
    WrongClaim(String),
    /// An app with `revocable_for` could not revoke the token of this user. The text says why.
    #[error("the token {0}")]
    Unrevocable(&'static str, Arc<str>),
    /// The token has expired. Its signature holds, so it proves which user has shown it.
    #[error("the token has expired")]
    Expired(Option<Arc<str>>),
    /// Its `nbf` lies ahead.
    #[error("the token is not valid yet; nbf and iat are seconds since 1970")]
    Early,
    /// It was issued before a revocation of this user.
    #[error("the token is revoked; get a new one")]
    Revoked(Arc<str>),
    /// This user is blocked.
    #[error("the user of the token is blocked")]
    Blocked(Arc<str>),
    /// The gateway cannot tell whether it is revoked.
    #[error("no node has confirmed that the token is not revoked; try again")]
    RevocationUnknown,
}

/// Where a key was expected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingKey {
    /// The address of the key set.
    pub url: Arc<str>,
    /// The `iat` of the token, which nothing has verified.
    pub issued_at: Option<u64>,
}

impl Error {
    /// The labels for metrics.
    pub const REASONS: [&str; 9] = [
        "bad_signature",
        "expired",
        "unknown_issuer",
        "unknown_key",
        "keys_unavailable",
        "wrong_claim",
        "revoked_token",
        "blocked_user",
        "standing_unknown",
    ];

    /// The code for responses.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Expired(_) => ErrorCode::ExpiredToken,
            Self::KeysUnavailable => ErrorCode::KeysUnavailable,
            Self::Revoked(_) => ErrorCode::RevokedToken,
            Self::Blocked(_) => ErrorCode::BlockedUser,
            Self::RevocationUnknown => ErrorCode::Unavailable,
            _ => ErrorCode::BadToken,
        }
    }

    /// Whether only the times of the token are wrong, so that a new one can be valid.
    pub fn needs_new_token(&self) -> bool {
        matches!(self, Self::Expired(_) | Self::Early | Self::Revoked(_))
    }

    /// The user whose token is refused, if the signature proves it.
    pub fn user(&self) -> Option<Arc<str>> {
        match self {
            Self::Expired(user) => user.clone(),
            Self::Revoked(user) | Self::Blocked(user) | Self::Unrevocable(_, user) => {
                Some(Arc::clone(user))
            }
            _ => None,
        }
    }

    fn expired(user: Option<&str>) -> Self {
        Self::Expired(
            user.filter(|id| ChannelName::of_user(id).is_ok())
                .map(Into::into),
        )
    }

    /// The label for metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Malformed(_) | Self::WrongAlgorithm(_) | Self::WrongSignature | Self::Early => {
                "bad_signature"
            }
            Self::Expired(_) => "expired",
            Self::UnknownIssuer => "unknown_issuer",
            Self::UnknownKey(_) => "unknown_key",
            Self::KeysUnavailable => "keys_unavailable",
            Self::WrongClaim(_) | Self::Unrevocable(..) => "wrong_claim",
            Self::Revoked(_) => "revoked_token",
            Self::Blocked(_) => "blocked_user",
            Self::RevocationUnknown => "standing_unknown",
        }
    }
}

/// The present key set at a URL.
pub type KeySets<'a> = &'a dyn Fn(&str) -> Option<Arc<KeySet>>;

/// Checks a token of an app or of one of its issuers. Returns what it allows.
pub fn verify(app: &App, sets: KeySets<'_>, token: &str, now: UnixTime) -> Result<Grant, Error> {
    verify_for(Purpose::App, app, sets, token, now)
}

/// Checks a token of any kind. Whether it is revoked is up to
/// [`Revocations::admit`](crate::revocations::Revocations::admit).
pub fn verify_for(
    purpose: Purpose,
    app: &App,
    sets: KeySets<'_>,
    token: &str,
    now: UnixTime,
) -> Result<Grant, Error> {
    let grant = read_grant(purpose, app, sets, token, now)?;
    if let Some(life_max) = app.revocable_for {
        grant.check_revocable(life_max, now)?;
    }
    Ok(grant)
}

fn read_grant(
    purpose: Purpose,
    app: &App,
    sets: KeySets<'_>,
    token: &str,
    now: UnixTime,
) -> Result<Grant, Error> {
    let jwt = Jwt::parse(token, &app.key)?;
    if jwt.is_basic && app.revocable_for.is_some() {
        return Err(Error::Malformed(
            "has a claim twice or is not UTF-8, so its user could not be revoked",
        ));
    }
    if purpose != Purpose::App
        && let Some(keys) = centrifuge::keys(purpose, app, &jwt)?
    {
        let grant = centrifuge::verify(purpose, keys, sets, &jwt, now)?;
        app.note_leniency(
            "a token that is signed as for Centrifugo",
            "sign tokens with the app's secret, with its key as kid; `dunlin token app` makes one",
        );
        return Ok(grant);
    }
    if jwt.is_own {
        let mut keys = app.secrets().cloned().map(Key::Secret);
        if !keys.any(|key| jwt.is_signed_by(&key)) {
            return Err(Error::WrongSignature);
        }
        return Grant::of_app(&jwt.claims, now);
    }
    let issuer = issuer::find(app, &jwt.claims)?;
    issuer::check_signature(issuer, sets, &jwt)?;
    issuer::check_claims(issuer, &jwt.claims)?;
    Grant::of_issuer(issuer, &jwt.claims, now)
}

/// For what a token is shown. With `[apps.centrifuge]`, each has its own keys and claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Pusher clients, event streams and the HTTP API.
    App,
    /// The connection of a Centrifuge client. The app's issuers are valid here too.
    Connection,
    /// One subscription of a Centrifuge client.
    Subscription,
}

/// The question of a session to the shell, which has the clock and the key sets. The answer is a
/// [`Verified`].
pub struct Verify {
    /// The app of the client.
    pub app: Arc<App>,
    /// The token.
    pub token: String,
    /// For what it is shown.
    pub purpose: Purpose,
}

impl fmt::Debug for Verify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verify").finish_non_exhaustive()
    }
}

/// The answer to [`Verify`].
pub type Verified = Result<Arc<Grant>, Error>;

/// The claims of a token that the app signs itself.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Claims {
    /// When the token expires, in seconds since 1970.
    pub exp: u64,
    /// When it was signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub iat: Option<u64>,
    /// The id of the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sub: Option<String>,
    /// What other members of a channel learn about the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub info: Option<Box<RawValue>>,
    /// Patterns of channels for subscribing and reading. `*` matches any characters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
    /// Patterns of channels for publishing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// Patterns of channels for client events.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub client_events: Vec<String>,
}

/// Signs a token of an app.
pub fn issue(key: &str, secret: &Secret, claims: &Claims) -> String {
    let header = serde_json::json!({ "alg": "HS256", "typ": "JWT", "kid": key });
    sign(secret, &header, claims)
}

/// Signs any header and claims with HS256.
pub fn sign(secret: &Secret, header: &impl Serialize, claims: &impl Serialize) -> String {
    let signed = format!("{}.{}", encoded(header), encoded(claims));
    let mac = keyed(secret).chain_update(&signed);
    let signature = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
    format!("{signed}.{signature}")
}

fn encoded(part: &impl Serialize) -> String {
    let json = serde_json::to_vec(part).expect("texts and numbers always encode into memory");
    URL_SAFE_NO_PAD.encode(json)
}

/// The HMAC-SHA256 with the secret of an app.
pub fn keyed(secret: &Secret) -> Hmac<Sha256> {
    Hmac::new_from_slice(secret.expose().as_bytes()).expect("HMAC takes keys of any length")
}

#[cfg(test)]
mod tests;
