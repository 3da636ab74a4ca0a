//! Tokens of issuers, key sets, and patterns with placeholders.

use std::sync::Arc;

use gateway_core::access::{Caller, Principal, ReadHistory};
use gateway_core::token::key_set::KeySet;
use gateway_core::token::{self, Error, Grant};
use proto::app::issuer::{Issuer, Key, Keys};
use proto::app::template::Template;
use proto::app::{App, Secret};
use proto::channel::ChannelName;
use serde_json::json;
use serde_json::value::RawValue;

use super::NOW;

/// A header, and claims.
pub(super) const TOKENS: &[&str] = &[
    concat!(
        r#"{"alg":"HS256"}"#,
        "\n",
        r#"{"aud":["x","a"],"exp":9.5,"nbf":1,"sub":"a|é","o":{"t":["red",7,"*"]},"subscribe":["*"]}"#
    ),
    concat!(
        r#"{"alg":"HS256","kid":"key"}"#,
        "\n",
        r#"{"exp":1e30,"sub":7,"info":{"a":"\ud83d"},"publish":["a*"],"x":1,"y":2}"#
    ),
    concat!(
        r#"{"alg":"HS256","crit":null}"#,
        "\n",
        r#"{"iss":"","aud":"a","exp":2,"o":{"t":"blue.x"}}"#
    ),
];

pub(super) const KEY_SETS: &[&str] = &[
    r#"{"keys":[{"kid":"k","kty":"OKP","crv":"Ed25519","use":"sig","x":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE="},{"kty":"RSA","n":"AAEB","e":"AQAB"}]}"#,
    r#"{"keys":[{"kty":"EC","crv":"P-256","alg":"ES256","x":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE","y":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE"}]}"#,
    r#"{"keys":[{"kid":"k","kty":"oct","k":"c2VjcmV0"},null],"jwks_uri":"u"}"#,
];

/// A pattern, and two values of its claim.
pub(super) const PATTERNS: &[&str] = &[
    "private-o.{v}.*\na\na.b",
    "{/v}/{v}\n*\né",
    "o-{v}-*\na\na-b",
    "u.{v}\n=7C\n|",
];

fn app(keys: Keys, pattern: Template) -> App {
    let issuer = Issuer {
        name: String::new(),
        keys,
        audience: Some(("aud".into(), vec!["a".into()])),
        required: Vec::new(),
        user: "{sub}".parse().unwrap(),
        info: vec!["sub".into(), "/o/t".into()],
        subscribe: vec![pattern],
        publish: Vec::new(),
        client_events: Vec::new(),
        trusts_patterns: false,
    };
    App {
        issuers: vec![issuer],
        ..super::app()
    }
}

fn verify(pattern: Template, token: &str) -> Result<Grant, Error> {
    let keys = Keys::One(Key::Secret(Secret::new("secret")));
    token::verify(&app(keys, pattern), &|_| None, token, NOW)
}

/// Signs the input, so that it gets past the signature.
pub(super) fn tokens(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let verify = |token: &str| verify("private-t.{/o/t}.*".parse().unwrap(), token);
    assert!(verify(&text).is_err());
    let mut parts = text.splitn(2, '\n').map(serde_json::from_str::<&RawValue>);
    let (Some(Ok(header)), Some(Ok(claims))) = (parts.next(), parts.next()) else {
        return;
    };
    let signed_by = |secret: &str| verify(&token::sign(&Secret::new(secret), &header, &claims));
    assert!(signed_by("another").is_err());
    let Ok(grant) = signed_by("secret") else {
        return assert!(!TOKENS.contains(&&*text));
    };
    assert!(grant.exp > NOW.secs() && !grant.valid_for.is_zero());
    assert_eq!(
        grant.to_json()["user"].is_string(),
        grant.user_channel().is_some()
    );
    if may_read(&grant, &"private-t.blue.x.y".parse().unwrap()) {
        let reasons = ["\"blue\"", "\"key\"", "\\u"];
        assert!(reasons.iter().any(|reason| text.contains(reason)));
    }
}

/// Whether a claim of the token opens a channel.
fn may_read(grant: &Grant, channel: &ChannelName) -> bool {
    let (app, namespace_rules) = (super::app(), Default::default());
    let anybody = Caller::new(&app, &namespace_rules, Principal::Client);
    let may_read = |caller: Caller<'_>| caller.require::<ReadHistory>(channel).is_ok();
    !may_read(anybody)
        && may_read(Caller {
            grant: Some(grant),
            ..anybody
        })
}

/// No key of a set accepts a token that was signed with a secret.
pub(super) fn key_sets(bytes: &[u8]) {
    let Ok(set) = KeySet::parse(bytes, NOW).map(Arc::new) else {
        return;
    };
    let app = app(Keys::Set("u".into()), "*".parse().unwrap());
    for algorithm in ["HS256", "RS256", "ES256", "ES384", "EdDSA"] {
        let header = json!({"alg": algorithm, "kid": "k"});
        let token = token::sign(&app.secret, &header, &json!({"aud": "a", "exp": 9}));
        assert!(token::verify(&app, &|_| Some(Arc::clone(&set)), &token, NOW).is_err());
    }
}

/// An accepted pattern gives no value a channel of another value.
pub(super) fn patterns(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.splitn(3, '\n');
    let [pattern, one, other] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let Ok(template) = pattern.parse::<Template>() else {
        return;
    };
    assert_eq!(template.to_string(), pattern);
    let has_value = pattern.contains("{v}") || pattern.contains("{/v}");
    if template.check_pattern().is_err() || !has_value || one == other {
        return;
    }
    let grants = [one, other].map(|value| {
        let claims = json!({"aud": "a", "exp": 9, "v": value});
        let token = token::sign(&Secret::new("secret"), &json!({"alg": "HS256"}), &claims);
        verify(template.clone(), &token)
    });
    if let [Ok(one), Ok(other)] = grants
        && let Some(filled) = other.to_json()["subscribe"][0].as_str()
        && let Ok(channel) = filled.replace('*', "x").parse()
    {
        assert!(!may_read(&one, &channel), "{channel}");
    }
}
