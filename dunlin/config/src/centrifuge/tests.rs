use gateway::core::access::{Caller, Principal, Subscribe};
use proto::app::App;

use super::*;
use crate::file::File;

const APP: &str = "[[apps]]\nid = 'a'\nkey = 'k'\nsecret = 'hunter2'\n[apps.centrifuge]\n";

fn app(keys: &str) -> App {
    File::parse(&format!("{APP}{keys}")).unwrap().sections.apps[0].app()
}

#[track_caller]
fn assert_refused(keys: &str, expected: &str) {
    let problem = File::parse(&format!("{APP}{keys}")).expect_err(keys);
    assert!(problem.message.contains(expected), "{problem:?}");
    assert!(
        problem.line > Some(5) && !problem.message.contains("hunter2"),
        "{problem:?}"
    );
}

#[test]
fn a_plain_app_has_the_default_times_and_limits() {
    let (own, plain) = (app("").centrifuge.unwrap(), Settings::plain());
    let with_plain_rules = Settings {
        policy: plain.policy,
        anonymous: plain.anonymous,
        refresh_outage: plain.refresh_outage,
        namespaces: plain.namespaces.clone(),
        ..(*own).clone()
    };
    assert_eq!(with_plain_rules, *plain);
}

#[test]
fn invalid_settings_name_their_key_and_no_secret() {
    for (keys, expected) in [
        ("ping_interval_s = 0", "ping_interval_s: expected 1 to"),
        ("expiry_grace_s = '2d'", "expiry_grace_s: expected 0 to"),
        ("channels_max = -1", "channels_max"),
        ("anonymous = 'sometimes'", "with_token"),
        ("namespace_boundary = '#'", "namespace_boundary"),
        ("namespace_boundary = '::'", "namespace_boundary"),
        ("insecure = true", "unknown field `insecure`"),
        ("api_key = ['hunter2']", "api_key"),
        ("connect_proxy = 'gone'", "proxies.gone"),
        ("rpc_proxies = { a = 'gone' }", "proxies.gone"),
        (
            "personal_channel = true\npersonal_namespace = 'x'",
            "no namespace",
        ),
        ("personal_namespace = 'x'", "needs personal_channel"),
        ("tokens = 'hunter2'", "centrifuge.tokens: expected"),
        (
            "tokens.secret = 'hunter2'",
            "tokens: expected another secret",
        ),
        (
            "subscription_tokens.previous_secret = 'hunter2'",
            "another secret",
        ),
        ("tokens.secret = '-----BEGIN hunter2'", "tokens.secret"),
        ("tokens.public_keys = ['hunter2']", "tokens.public_keys"),
        ("tokens.jwks_url = 'ftp://hunter2'", "tokens.jwks_url"),
        (
            "tokens = { jwks_url = 'https://a', secret = 's' }",
            "not both",
        ),
        (
            "namespaces = [{ name = 'a' }, { name = 'a' }]",
            "namespaces[1].name",
        ),
        ("namespaces = [{ name = 'a:b' }]", "namespaces[0].name"),
        ("namespaces = [{ name = '$a' }]", "namespaces[0].name"),
        ("namespaces = [{ name = 'a*' }]", "namespaces[0].name"),
        ("namespaces = [{ channel_regex = '(' }]", "channel_regex"),
        ("namespaces = [{ publish_proxy = 'gone' }]", "publish_proxy"),
        ("proxies.p.url = 'grpc://hunter2'", "proxies.p.url"),
        ("proxies.p.url = 'http://u:hunter2@a'", "proxies.p.url"),
    ] {
        assert_refused(keys, expected);
    }
}

#[test]
fn invalid_proxies_are_refused() {
    for (key, value) in [
        ("timeout_ms", "0"),
        ("requests_max", "0"),
        ("http_headers", "['Content-Length']"),
        ("emulated_headers", "['a:b']"),
        ("static_headers", r#"{ a = "hunter2\nb" }"#),
        ("static_headers", "'Authorization: hunter2'"),
        ("statuses", "{ 200 = { error = { code = 103 } } }"),
        ("statuses", "{ 403 = { result = {} } }"),
        ("statuses", "{ 403 = { disconnect = { code = 1000 } } }"),
        (
            "statuses",
            "{ 403 = { error = { code = 103, message = 7 } } }",
        ),
    ] {
        let keys = format!("proxies.p = {{ url = 'http://a', {key} = {value} }}");
        assert_refused(&keys, &format!("proxies.p.{key}"));
    }
}

#[test]
fn only_one_app_has_the_bare_paths() {
    let other = APP.replace("'a'", "'b'").replace("'k'", "'l'");
    assert_refused(
        &format!("bare_paths = true\n{other}bare_paths = true"),
        "apps[1].centrifuge.bare_paths",
    );
}

/// Whether a client with only the key may read the past of a channel. `None`: it may not subscribe.
fn past_without_token(app: &App, channel: &str) -> Option<bool> {
    let namespace_rules = Default::default();
    let caller = Caller::new(app, &namespace_rules, Principal::Client);
    let authorization = caller
        .require::<Subscribe>(&channel.parse().unwrap())
        .ok()?;
    Some(authorization.rights().past.is_ok())
}

#[test]
fn empty_settings_grant_nothing() {
    let app = app("api_key = ' '\ntokens.secret = ''");
    assert_eq!(past_without_token(&app, "news"), None);
    let settings = app.centrifuge.unwrap();
    assert!(settings.api == Api::Off && settings.tokens.keys.is_empty());
    assert_eq!(settings.anonymous, Anonymous::WithToken);
}

#[test]
fn subscription_tokens_inherit_keys_only_without_their_own_table() {
    let keys = |more: &str| {
        let settings = app(&format!("tokens.secret = 's'\n{more}")).centrifuge;
        settings.unwrap().subscription_tokens.keys.len()
    };
    assert_eq!([keys(""), keys("subscription_tokens = {}")], [1, 0]);
}

#[test]
fn development_settings_keep_the_access_rules_of_other_protocols() {
    let (mut plain, mut dev) = (app(""), app(""));
    plain.centrifuge = None;
    dev.centrifuge = Some(Arc::new(
        CentrifugeConfig::for_development().settings(false).unwrap(),
    ));
    for name in [
        "a",
        "a.b,c",
        "cache-a",
        "private-a",
        "presence-a",
        "private-encrypted-a",
        "#server-to-user-1",
    ] {
        let rules = |app| past_without_token(app, name);
        assert_eq!(rules(&dev), rules(&plain), "{name}");
    }
}
