use super::*;
use proptest::prelude::*;
use proto::app::issuer::{Issuer, Keys};
use proto::time::Timestamp;
use serde_json::{Value, json};
use std::time::Duration;

const NOW: UnixTime = UnixTime(1_000 * 1_000_000);

fn app() -> App {
    App::new("a".parse().unwrap(), "key", "secret")
}

fn claims() -> Claims {
    Claims {
        exp: 1_001,
        subscribe: vec!["private-a-*".into()],
        ..Claims::default()
    }
}

fn verify(app: &App, token: &str, now: UnixTime) -> Result<Grant, Error> {
    super::verify(app, &|_| None, token, now)
}

fn granted(claims: &Claims, now: UnixTime) -> Grant {
    verify(&app(), &issued(claims), now).unwrap()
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
    assert_eq!(granted(&claims(), NOW).exp, 1_001);
    let late = UnixTime(1_001 * 1_000_000);
    assert_eq!(verify(&app(), &token, late), Err(Error::Expired(None)));
    let early = signed(
        r#"{"alg":"HS256","kid":"key"}"#,
        r#"{"nbf":1006,"exp":2000}"#,
    );
    assert!(verify(&app(), &early, NOW).is_err());
    assert!(verify(&app(), &early, late).is_ok());
}

/// A worker needs up to two seconds to end a stream, so the validity must not be rounded up.
#[test]
fn the_remaining_validity_is_exact() {
    let at = |micros| granted(&claims(), UnixTime(NOW.0 + micros)).valid_for;
    assert_eq!(at(0), Duration::from_secs(1));
    assert_eq!(at(750_000), Duration::from_millis(250));
}

#[test]
fn a_distant_expiry_does_not_overflow_into_the_present() {
    let century = Duration::from_secs(100 * 365 * 24 * 3_600);
    // In milliseconds, 2^61 seconds are a multiple of 2^64.
    for exp in [NOW.secs() + (1 << 61), u64::MAX] {
        let expires_at = Timestamp(0) + granted(&Claims { exp, ..claims() }, NOW).valid_for;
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
        r#"{"alg":"none","alg":"HS256","kid":"key"}"#,
        r#"{"kid":"key"}"#,
        "[]",
    ] {
        assert!(
            matches!(
                refusal(&signed(header, good)),
                Error::Malformed(_) | Error::UnknownIssuer
            ),
            "{header}"
        );
    }
    let header = r#"{"alg":"HS256","kid":"key"}"#;
    assert!(verify(&app(), &signed(header, good), NOW).is_ok());
    for claims in [
        "{}",
        r#"{"exp":"1001"}"#,
        r#"{"exp":-1}"#,
        r#"{"exp":1,"exp":1001}"#,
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
fn a_token_that_could_not_be_revoked_is_refused_under_the_name_of_its_user() {
    let app = App {
        revocable_for: Some(Duration::from_secs(60)),
        ..app()
    };
    let check = |claims| verify(&app, &signed(r#"{"alg":"HS256","kid":"key"}"#, claims), NOW);
    assert!(check(r#"{"sub":"42","iat":1000,"exp":1060}"#).is_ok());
    for claims in [
        r#"{"sub":"42","iat":1000,"exp":1061}"#,
        r#"{"sub":"42","exp":1060}"#,
    ] {
        let error = check(claims).unwrap_err();
        assert_eq!(error.user().as_deref(), Some("42"), "{error}");
        assert!(error.to_string().contains("revocable_for_s"), "{error}");
    }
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
    assert_eq!(verified(r#"{"exp":999.9}"#), Err(Error::Expired(None)));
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
        let grant = granted(&claims, NOW);
        (grant.may_subscribe(&channel), grant.may_publish(&channel))
    };
    assert_eq!(may("private-a-*", "private-a-1"), (true, true));
    assert_eq!(may("private-a-*", "private-b-1"), (false, false));
    assert_eq!(may("a", "private-a"), (false, false), "the whole name");
    assert_eq!(may("*", "private-encrypted-a"), (true, true));
    assert_eq!(may("*", "presence-a"), (true, true));
    assert_eq!(may("*", "#server-to-user-1"), (false, false));
    assert_eq!(may("#server-to-user-1", "#server-to-user-1"), (true, true));
}

#[test]
fn claims_of_another_meaning_give_no_right_and_no_refusal() {
    let claims = r#"{"exp":1001,"sub":{"a":1},"iat":"now","client_events":true,"x":"\ud800"}"#;
    let grant = verify(
        &app(),
        &signed(r#"{"alg":"HS256","kid":"key"}"#, claims),
        NOW,
    )
    .unwrap();
    assert_eq!(grant.user, None);
    assert!(!grant.may_send_events(&"private-a".parse().unwrap()));
}

#[test]
fn only_the_basic_claims_can_make_a_token_of_the_app_invalid() {
    let header = r#"{"alg":"HS256","kid":"key","crit":["x"],"x":1,"x":2}"#;
    let claims = r#"{"exp":1001,"sub":"a","sub":"b","subscribe":["private-a"]}"#;
    let grant = verify(&app(), &signed(header, claims), NOW).unwrap();
    assert!(grant.may_subscribe(&"private-a".parse().unwrap()));
    assert_eq!(grant.user, None);
}

/// The grant of these claims from an issuer with this rule.
fn of_issuer(rule: &str, mut claims: Value) -> Grant {
    let secret = Secret::new("of the issuer");
    let issuer = Issuer {
        name: String::new(),
        keys: Keys::One(Key::Secret(secret.clone())),
        audience: None,
        required: Vec::new(),
        user: "id:{sub}".parse().unwrap(),
        info: vec!["name".into(), "/a/b".into()],
        subscribe: vec![rule.parse().unwrap()],
        publish: Vec::new(),
        client_events: Vec::new(),
        trusts_patterns: false,
    };
    let app = App {
        issuers: vec![issuer],
        ..app()
    };
    claims["exp"] = 2_000.into();
    verify(&app, &sign(&secret, &json!({"alg": "HS256"}), &claims), NOW).unwrap()
}

#[test]
fn a_value_is_one_whole_part_of_a_name() {
    for (rule, claims, channel, is_covered) in [
        (
            "private-u.{sub}",
            json!({"sub": "auth0|42"}),
            "private-u.auth0=7C42",
            true,
        ),
        ("private-u.{sub}", json!({"sub": 42}), "private-u.42", true),
        ("private-u.{sub}", json!({"sub": 4}), "private-u.42", false),
        (
            "private-u.{sub}",
            json!({"sub": "*"}),
            "private-u.42",
            false,
        ),
        (
            "private-u.{sub}",
            json!({"sub": "a.b"}),
            "private-u.a.b",
            false,
        ),
        ("private-u.{sub}", json!({"sub": ""}), "private-u.", false),
        (
            "private-u.{sub}",
            json!({"sub": {"a": 1}}),
            "private-u.a",
            false,
        ),
        (
            "private-u.{sub}",
            json!({"subscribe": ["*"]}),
            "private-u.a",
            false,
        ),
        (
            "private-{sub}",
            json!({"sub": "encrypted-a"}),
            "private-encrypted-a",
            false,
        ),
        ("{sub}", json!({"sub": "private-a"}), "private-a", false),
        (
            "private-o.{/a/b}.*",
            json!({"a": {"b": ["x", "y"]}}),
            "private-o.y.1",
            true,
        ),
        (
            "private-o.{/a/b}.*",
            json!({"a": {"b": ["x", "y"]}}),
            "private-o.xy.1",
            false,
        ),
    ] {
        let grant = of_issuer(rule, claims.clone());
        let covers = grant.may_subscribe(&channel.parse().unwrap());
        assert_eq!(covers, is_covered, "{rule} {claims} {channel}");
    }
}

#[test]
fn an_issuer_chooses_user_and_info() {
    let claims = json!({"sub": "a|b", "name": "Zoë", "email": "x", "a": {"b": 1}});
    let user = of_issuer("a", claims).user.unwrap();
    assert_eq!(&*user.id, "id:a|b");
    assert_eq!(user.info.as_deref(), Some(r#"{"b":1,"name":"Zoë"}"#));
}

#[test]
fn only_a_later_set_excludes_a_key() {
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode([1; 32])});
    let set = KeySet::parse(json!({ "keys": [jwk] }).to_string().as_bytes(), NOW).unwrap();
    let issued_at = |secs| MissingKey {
        url: "u".into(),
        issued_at: Some(secs),
    };
    assert!(set.excludes(&issued_at(994), NOW));
    assert!(!set.excludes(&issued_at(995), NOW));
    assert!(!set.excludes(&issued_at(1), UnixTime(NOW.0 + 1)));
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

#[test]
fn only_a_revocable_app_refuses_a_token_whose_user_a_repeated_claim_hides() {
    let claims = r#"{"exp":1001,"iat":1000,"sub":"ann","subscribe":["*"],"x":1,"x":2}"#;
    let token = signed(r#"{"alg":"HS256","kid":"key"}"#, claims);
    assert!(verify(&app(), &token, NOW).is_ok());
    let revocable = App {
        revocable_for: Some(Duration::from_secs(600)),
        ..app()
    };
    let refused = verify(&revocable, &token, NOW).unwrap_err();
    assert!(refused.to_string().contains("a claim twice"), "{refused}");
}
