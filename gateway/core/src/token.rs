//! Tokens for clients that cannot sign requests: event streams of private channels, and
//! publishers without the app's secret. They are JSON Web Tokens
//! ([RFC 7519](https://www.rfc-editor.org/rfc/rfc7519)) in compact form
//! ([RFC 7515](https://www.rfc-editor.org/rfc/rfc7515)). The only algorithm is HS256, whatever
//! their header says.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use proto::app::{App, Secret};
use proto::channel::{ChannelKind, ChannelName};
use proto::error::ErrorCode;
use proto::namespace::matches;
use proto::time::UnixTime;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use sha2::Sha256;

/// Maximum size of a token. It is part of a request's head.
pub const TOKEN_BYTES_MAX: usize = 8 * 1_024;
/// Maximum number of channel patterns in each claim.
pub const PATTERNS_MAX: usize = 64;
/// How many seconds the clock of the token's issuer can be ahead.
pub const SKEW_SECS: u64 = 5;

/// Why a token was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The token is malformed, or a claim is missing.
    #[error("the token {0}")]
    Malformed(&'static str),
    /// The token was signed with another secret, or was changed.
    #[error("the token's signature is wrong")]
    WrongSignature,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
}

impl Error {
    /// The code for responses.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Malformed(_) | Self::WrongSignature => ErrorCode::BadToken,
            Self::Expired => ErrorCode::ExpiredToken,
        }
    }

    /// The label for metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Malformed(_) | Self::WrongSignature => "bad_signature",
            Self::Expired => "expired",
        }
    }
}

/// The claims of a token. Others are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// When the token expires, in seconds since 1970.
    #[serde(deserialize_with = "date")]
    pub exp: u64,
    /// When the token becomes valid, in seconds since 1970.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "some_date"
    )]
    pub nbf: Option<u64>,
    /// Patterns of channels for subscriptions. `*` matches any characters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
    /// Patterns of channels for publishing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
}

/// Seconds since 1970. Decimals are valid (RFC 7519, NumericDate), but ignored.
fn date<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let secs = f64::deserialize(deserializer)?;
    if secs < 0.0 {
        return Err(D::Error::custom("a date before 1970"));
    }
    Ok(secs as u64)
}

fn some_date<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    struct Date(#[serde(deserialize_with = "date")] u64);
    Ok(Option::<Date>::deserialize(deserializer)?.map(|Date(secs)| secs))
}

#[derive(Serialize, Deserialize)]
struct Header<'a> {
    alg: &'a str,
    #[serde(default)]
    typ: Option<&'a str>,
    #[serde(default)]
    kid: Option<&'a str>,
}

impl Claims {
    /// Whether the token allows to subscribe to a channel. Presence channels and user channels
    /// need a user, which a token does not have.
    pub fn may_subscribe(&self, channel: &ChannelName) -> bool {
        !matches!(channel.kind(), ChannelKind::Presence | ChannelKind::User)
            && covers(&self.subscribe, channel)
    }

    /// Whether the token allows to publish to a channel.
    pub fn may_publish(&self, channel: &ChannelName) -> bool {
        covers(&self.publish, channel)
    }

    /// The time until the token expires.
    pub fn valid_for(&self, now: UnixTime) -> Duration {
        UnixTime(self.exp.saturating_mul(1_000_000)).since(now)
    }
}

/// A pattern with a star at the beginning does not match user channels.
fn covers(patterns: &[String], channel: &ChannelName) -> bool {
    let meant = |pattern: &String| channel.kind() != ChannelKind::User || pattern.starts_with('#');
    patterns
        .iter()
        .any(|pattern| meant(pattern) && matches(pattern, channel.as_str()))
}

/// Checks a token of an app. Returns its claims.
pub fn verify(app: &App, token: &str, now: UnixTime) -> Result<Claims, Error> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(Error::Malformed("has more than 8192 bytes"));
    }
    let not_compact = Error::Malformed("is not three parts separated by dots");
    let (signed, signature) = token.rsplit_once('.').ok_or(not_compact.clone())?;
    let (header, claims) = signed.split_once('.').ok_or(not_compact)?;
    let header = decoded(header)?;
    let header: Header<'_> =
        serde_json::from_slice(&header).map_err(|_| Error::Malformed("has an invalid header"))?;
    if header.alg != "HS256" {
        return Err(Error::Malformed("is not signed with HS256"));
    }
    // The key is public, so the comparison need not take constant time.
    if header.kid != Some(&*app.key) {
        return Err(Error::Malformed("does not have the app's key as its kid"));
    }
    let signature = decoded(signature)?;
    let mut macs = app
        .secrets()
        .map(|secret| keyed(secret).chain_update(signed));
    if !macs.any(|mac| mac.verify_slice(&signature).is_ok()) {
        return Err(Error::WrongSignature);
    }
    let claims: Claims = serde_json::from_slice(&decoded(claims)?).map_err(|_| {
        Error::Malformed("has invalid claims: exp is a number of seconds, subscribe and publish are lists of patterns")
    })?;
    if claims.subscribe.len().max(claims.publish.len()) > PATTERNS_MAX {
        return Err(Error::Malformed("has more than 64 patterns"));
    }
    if claims.exp <= now.secs() {
        return Err(Error::Expired);
    }
    if claims.nbf.is_some_and(|nbf| nbf > now.secs() + SKEW_SECS) {
        return Err(Error::Malformed("is not valid yet"));
    }
    Ok(claims)
}

/// Signs a token.
pub fn issue(key: &str, secret: &Secret, claims: &Claims) -> String {
    let header = Header {
        alg: "HS256",
        typ: Some("JWT"),
        kid: Some(key),
    };
    let signed = format!("{}.{}", encoded(&header), encoded(claims));
    let mut mac = keyed(secret);
    mac.update(signed.as_bytes());
    let signature = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
    format!("{signed}.{signature}")
}

fn decoded(part: &str) -> Result<Vec<u8>, Error> {
    URL_SAFE_NO_PAD
        .decode(part)
        .map_err(|_| Error::Malformed("has a part that is not base64url"))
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
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::time::Timestamp;

    const NOW: UnixTime = UnixTime(1_000 * 1_000_000);

    fn app() -> App {
        App::new("a".parse().unwrap(), "key", "secret")
    }

    fn claims() -> Claims {
        Claims {
            exp: 1_001,
            nbf: None,
            subscribe: vec!["private-a-*".into()],
            publish: vec![],
        }
    }

    fn issued(claims: &Claims) -> String {
        issue("key", &Secret::new("secret"), claims)
    }

    /// Signs any text.
    fn signed(header: &str, claims: &str) -> String {
        let signed = format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(header),
            URL_SAFE_NO_PAD.encode(claims)
        );
        let mut mac = keyed(&Secret::new("secret"));
        mac.update(signed.as_bytes());
        let signature = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
        format!("{signed}.{signature}")
    }

    /// The example of RFC 7515, appendix A.1, with its key. The header has no `kid`, so the test
    /// checks only the signature.
    #[test]
    fn the_signature_of_the_rfc() {
        let signed = "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
        let key = URL_SAFE_NO_PAD
            .decode("AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow")
            .unwrap();
        let mut mac = Hmac::<Sha256>::new_from_slice(&key).unwrap();
        mac.update(signed.as_bytes());
        assert_eq!(
            URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()),
            "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
        );
    }

    #[test]
    fn a_token_is_accepted_until_it_expires() {
        let token = issued(&claims());
        assert_eq!(verify(&app(), &token, NOW), Ok(claims()));
        let late = UnixTime(1_001 * 1_000_000);
        assert_eq!(verify(&app(), &token, late), Err(Error::Expired));
        let early = Claims {
            nbf: Some(1_006),
            exp: 2_000,
            ..claims()
        };
        let early = issued(&early);
        assert!(verify(&app(), &early, NOW).is_err());
        assert!(verify(&app(), &early, late).is_ok());
    }

    /// A worker needs up to two seconds to end a stream, so the validity must not be rounded up.
    #[test]
    fn the_remaining_validity_is_exact() {
        let at = |micros| claims().valid_for(UnixTime(NOW.0 + micros));
        assert_eq!(at(0), Duration::from_secs(1));
        assert_eq!(at(750_000), Duration::from_millis(250));
        assert_eq!(at(2_000_000), Duration::ZERO);
    }

    #[test]
    fn a_distant_expiry_does_not_overflow_into_the_present() {
        let century = Duration::from_secs(100 * 365 * 24 * 3_600);
        // In milliseconds, 2^61 seconds are a multiple of 2^64.
        for exp in [NOW.secs() + (1 << 61), u64::MAX] {
            let expires_at = Timestamp(0) + Claims { exp, ..claims() }.valid_for(NOW);
            assert!(expires_at > Timestamp(0) + century, "{exp}");
        }
    }

    #[test]
    fn nothing_in_a_token_decides_how_it_is_verified() {
        let right = issued(&claims());
        let refusal = |token: &str| verify(&app(), token, NOW).unwrap_err();
        let good = r#"{"exp":1001,"subscribe":["a"]}"#;
        for header in [
            r#"{"alg":"none","kid":"key"}"#,
            r#"{"alg":"hs256","kid":"key"}"#,
            r#"{"alg":"RS256","kid":"key"}"#,
            r#"{"alg":"HS256"}"#,
            r#"{"alg":"HS256","kid":"another"}"#,
            r#"{"kid":"key"}"#,
            "[]",
        ] {
            assert!(
                matches!(refusal(&signed(header, good)), Error::Malformed(_)),
                "{header}"
            );
        }
        let header = r#"{"alg":"HS256","kid":"key"}"#;
        assert!(verify(&app(), &signed(header, good), NOW).is_ok());
        for claims in [
            "{}",
            r#"{"exp":"1001"}"#,
            r#"{"exp":-1}"#,
            r#"{"exp":null}"#,
            r#"{"exp":1001,"nbf":"1"}"#,
            r#"{"exp":1001,"subscribe":"a"}"#,
            "",
        ] {
            assert!(
                matches!(refusal(&signed(header, claims)), Error::Malformed(_)),
                "{claims}"
            );
        }
        let (unsigned, _) = right.rsplit_once('.').unwrap();
        assert_eq!(refusal(&format!("{unsigned}.")), Error::WrongSignature);
        let other = issue("key", &Secret::new("another"), &claims());
        assert_eq!(refusal(&other), Error::WrongSignature);
        let many = Claims {
            publish: vec!["a".into(); 65],
            ..claims()
        };
        assert!(matches!(refusal(&issued(&many)), Error::Malformed(_)));
    }

    #[test]
    fn dates_may_have_decimals() {
        let header = r#"{"alg":"HS256","kid":"key"}"#;
        let verified = |claims: &str| verify(&app(), &signed(header, claims), NOW);
        for claims in [
            r#"{"exp":1001.75,"nbf":999.5,"iat":999.5,"aud":"x"}"#,
            r#"{"exp":1.001e3,"nbf":null}"#,
        ] {
            assert_eq!(verified(claims).unwrap().exp, 1_001, "{claims}");
        }
        assert_eq!(verified(r#"{"exp":999.9}"#), Err(Error::Expired));
        assert!(verified(r#"{"exp":2000,"nbf":1006.5}"#).is_err());
        assert_eq!(verified(r#"{"exp":1e300}"#).unwrap().exp, u64::MAX);
    }

    #[test]
    fn patterns_say_which_channels() {
        let may = |pattern: &str, channel: &str| {
            let claims = Claims {
                subscribe: vec![pattern.into()],
                publish: vec![pattern.into()],
                ..claims()
            };
            let channel = channel.parse().unwrap();
            (claims.may_subscribe(&channel), claims.may_publish(&channel))
        };
        assert_eq!(may("private-a-*", "private-a-1"), (true, true));
        assert_eq!(may("private-a-*", "private-b-1"), (false, false));
        assert_eq!(may("a", "private-a"), (false, false), "the whole name");
        assert_eq!(may("*", "private-encrypted-a"), (true, true));
        assert_eq!(may("*", "presence-a"), (false, true));
        assert_eq!(may("*", "#server-to-user-1"), (false, false));
        assert_eq!(may("#server-to-user-1", "#server-to-user-1"), (false, true));
    }

    proptest! {
        #[test]
        fn malformed_tokens_are_refused(token in "[A-Za-z0-9_.-]{0,300}") {
            prop_assert!(verify(&app(), &token, NOW).is_err());
        }

        #[test]
        fn a_changed_token_is_refused(at in 0_usize..200, to in "[A-Za-z0-9_-]") {
            let right = issued(&claims());
            let at = at % right.len();
            let mut changed = right.clone();
            changed.replace_range(at..=at, &to);
            prop_assume!(changed != right);
            // The last character of a part can have unused bits. The decoder requires zeros.
            prop_assert!(verify(&app(), &changed, NOW).is_err());
        }
    }
}
