//! In these tests `@` stands for `CENTRIFUGO_`.

use super::*;
use crate::import::Server;
use crate::import::Verdict::{NotSupported, Taken, Unknown};
use crate::import::files::{File, Sources};

fn import_as(version: Option<Version>, files: &[(&str, &str)]) -> Result<Import, String> {
    let file = |(name, text): &(&str, &str)| File {
        path: name.into(),
        text: text.replace('@', "CENTRIFUGO_"),
    };
    let sources = Sources {
        files: files.iter().map(file).collect(),
        version,
        ..Sources::default()
    };
    Server::Centrifugo.import_files(&sources, &|_| Ok(None))
}

fn of_yaml(text: &str) -> Result<Import, String> {
    import_as(None, &[("config.yaml", text)])
}

/// The configuration of files that have no unknown setting.
#[track_caller]
fn config(files: &[(&str, &str)]) -> Value {
    let import = import_as(None, files).unwrap();
    assert!(
        import.notes.values().all(|note| note.0 != Unknown),
        "{:?}",
        import.notes
    );
    import.config.into()
}

fn centrifuge(import: &Import) -> &Value {
    &import.config["apps"][0]["centrifuge"]
}

#[test]
fn versions_and_formats_give_the_same_configuration() {
    let chat =
        r#"[{"name": "Chat.v1", "history_size": 10, "history_ttl": "1m30s", "presence": true}]"#;
    let six = format!(
        r#"{{"http_server": {{"port": 9000}}, "client": {{"token": {{"hmac_secret_key": "s"}}}}, "channel": {{"namespaces": {chat}}}}}"#
    );
    let five = format!(r#"{{"port": "9000", "token_hmac_secret_key": "s", "namespaces": {chat}}}"#);
    let expected = config(&[("config.json", &six)]);
    assert_eq!(expected["listen"], "0.0.0.0:9000");
    assert_eq!(
        expected["apps"][0]["centrifuge"]["namespaces"],
        json!([{ "name": "Chat.v1", "presence": true, "force_recovery": false }, { "name": "", "force_recovery": false }])
    );
    for (at, pattern, size) in [(1, "Chat.v1:*", 10), (2, "$Chat.v1:*", 10), (3, "*", 0)] {
        assert_eq!(expected["namespaces"][at]["match"], pattern);
        assert_eq!(expected["namespaces"][at]["history_publications"], size);
    }
    assert_eq!(expected["namespaces"][1]["history_age_s"], 90);
    let toml = |json: &str| toml::to_string(&serde_json::from_str::<Value>(json).unwrap()).unwrap();
    let config_map =
        format!("kind: ConfigMap\nmetadata: {{name: c}}\ndata:\n  config.json: '{six}'");
    for (name, text) in [
        ("config.toml", toml(&six)),
        ("config.toml", toml(&five)),
        ("config.json", five),
        (
            "c.yml",
            format!("PORT: 9000\ntoken_hmac_secret_key: s\nnamespaces: {chat}"),
        ),
        (
            ".env",
            format!("@PORT=9000\n@TOKEN_HMAC_SECRET_KEY=s\n@NAMESPACES='{chat}'"),
        ),
        (
            ".env",
            format!(
                "@PORT=tcp://10.0.0.1:80\n@HTTP_SERVER_PORT=9000\n@CLIENT_TOKEN_HMAC_SECRET_KEY=s\n@CHANNEL_NAMESPACES='{chat}'"
            ),
        ),
        (
            "pod.yaml",
            format!(
                "{config_map}\n---\nkind: Pod\nspec:\n  containers: [{{args: [centrifugo, --health.enabled]}}]"
            ),
        ),
    ] {
        assert_eq!(config(&[(name, &text)]), expected, "{text}");
    }
}

#[test]
fn flags_replace_variables_and_variables_replace_the_file() {
    let file = "http_server: {port: 1}\nchannel: {namespaces: [{name: my-chat, allow_subscribe_for_client: true}]}";
    let compose = "services:\n  db: {image: postgres}\n  ws:\n    command: centrifugo -c /etc/own.yaml -p 3\n    environment:
      - @HTTP_SERVER_PORT=2\n      - @CHANNEL_NAMESPACES_MY_CHAT_ALLOW_SUBSCRIBE_FOR_CLIENT=false";
    let import = import_as(None, &[("own.yaml", file), ("compose.yml", compose)]).unwrap();
    assert_eq!(import.config["listen"], "0.0.0.0:3");
    assert_eq!(
        centrifuge(&import)["namespaces"][0],
        json!({ "name": "my-chat", "force_recovery": false })
    );
    assert_eq!(import.notes["--http_server.port"].0, Taken);
    assert_eq!(import.notes["http_server.port"].0, NotNeeded);
    let error = import_as(None, &[("compose.yml", compose)]).unwrap_err();
    assert!(error.contains("/etc/own.yaml"), "{error}");
}

#[test]
fn an_empty_variable_does_not_bring_back_a_secret_of_the_file() {
    let files = [("c.yml", "http_api: {key: k}"), (".env", "@HTTP_API_KEY=")];
    assert!(
        import_as(None, &files)
            .unwrap_err()
            .contains("CENTRIFUGO_HTTP_API_KEY is empty")
    );
}

#[test]
fn settings_of_the_other_version_grant_nothing() {
    let files = [(
        "c.yml",
        "allow_anonymous_connect_without_token: true\nhttp_api: {key: k}",
    )];
    assert!(
        import_as(None, &files)
            .unwrap_err()
            .contains("--old-version")
    );
    let [five, six] =
        [Version::Five, Version::Six].map(|version| import_as(Some(version), &files).unwrap());
    assert_eq!(centrifuge(&five)["anonymous"], "always");
    assert_eq!(centrifuge(&six)["anonymous"], "with_token");
    assert_eq!(five.notes["http_api.key"].0, Unknown);
}

#[test]
fn each_way_to_define_a_proxy_gives_the_same_one() {
    let common = "endpoint: 'http://b/s', timeout: 1.5s, http_headers: [Cookie]";
    let statuses = "[{status_code: 403, to_error: {code: 103}}]";
    let six = format!(
        "{common}, http: {{static_headers: [{{key: x-key, value: '${{@VAR_KEY}}'}}], status_to_code_transforms: {statuses}}}"
    );
    for text in [
        format!(
            "channel: {{proxy: {{subscribe: {{{six}}}}}, without_namespace: {{subscribe_proxy_enabled: true}}}}"
        ),
        format!(
            "proxies: [{{name: subscribe, {six}}}, {{name: idle, endpoint: 'grpc://b'}}]\nchannel: {{without_namespace: {{subscribe_proxy_enabled: true, subscribe_proxy_name: subscribe}}}}"
        ),
        format!(
            "granular_proxy_mode: true\nsubscribe_proxy_name: subscribe\nproxies: [{{name: subscribe, {common}, static_http_headers: {{X-Key: k}}, http_status_to_code_transforms: {statuses}}}]"
        ),
        format!(
            "proxy_subscribe: true\nproxy_subscribe_endpoint: http://b/s\nproxy_subscribe_timeout: 1500ms\nproxy_http_headers: [Cookie]\nproxy_static_http_headers: {{X-Key: k}}\nproxy_http_status_code_transforms: {statuses}"
        ),
    ] {
        let new = &config(&[("c.yml", &text), (".env", "@VAR_KEY=k")])["apps"][0]["centrifuge"];
        let proxy = json!({
            "url": "http://b/s", "timeout_ms": 1_500, "http_headers": ["Cookie"],
            "static_headers": { "x-key": "k" }, "statuses": { "403": { "error": { "code": 103 } } },
        });
        assert_eq!(new["proxies"], json!({ "subscribe": proxy }), "{text}");
        assert_eq!(new["namespaces"][0]["subscribe_proxy"], "subscribe");
    }
}

#[test]
fn a_lost_restriction_or_an_invalid_value_fails_the_import() {
    for (text, expected) in [
        (
            "token_issuer_regex: hunter2",
            "token_issuer_regex: Dunlin compares",
        ),
        (
            "client: {token: {audience_regex: hunter2}}",
            "audience_regex: Dunlin compares",
        ),
        (
            "token_jwks_public_endpoint: 'https://a/{{realm}}'",
            "template",
        ),
        (
            "channel: {private_prefix: '!'}",
            "private_prefix: Dunlin has only",
        ),
        (
            "channel_user_boundary: '0'",
            "user_boundary: Dunlin has only",
        ),
        (
            "tls: true\ntls_cert: a\ntls_key: b\ntls_client_ca: c",
            "certificates of clients",
        ),
        (
            "http_server: {tls: {enabled: true, key_pem: '-----BEGIN hunter2'}}",
            "key_pem: save",
        ),
        (
            "api_key: hunter2\ninternal_port: 9000",
            "CENTRIFUGO_API_EXTERNAL=true",
        ),
        ("proxy_connect_endpoint: grpc://hunter2", "gRPC"),
        (
            "proxy_publish: true",
            "proxy_publish_endpoint: this proxy is in use",
        ),
        (
            "granular_proxy_mode: true\npublish_proxy_name: gone",
            "entry of proxies",
        ),
        ("proxy_stream_subscribe: true", "plain streams"),
        (
            "allow_anonymous_connect_without_token: true\ndisallow_anonymous_connection_tokens: true",
            "one of the two",
        ),
        ("namespaces: [{name: '*'}]", "entry 1 needs a name"),
        (
            "namespaces: [{name: aa}, {name: aa}]",
            "entry 2 needs a name",
        ),
        ("namespaces: hunter2", "a list of objects"),
        ("history_ttl: 300", "history_ttl: expected a duration"),
        ("history_size: -1", "history_size: expected a whole"),
        ("presence: hunter2", "true or false"),
        ("port: 70000", "1 to 65535"),
        ("api_key: 1.10", "in quotes"),
        ("api_key: ${MISSING}", "MISSING, which is not set"),
        ("config: {api_key: k}\nenv: {}", "helm template"),
        ("colour: red", "no settings"),
    ] {
        let error = of_yaml(text).expect_err(text);
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{text}: {error}"
        );
    }
}

#[test]
fn unsupported_settings_are_reported_and_grant_nothing() {
    let plain = of_yaml("usage_stats: {disabled: true}").unwrap().config;
    for (text, name) in [
        ("client: {insecure: true}", "client.insecure"),
        ("api_insecure: true", "api_insecure"),
        ("grpc_api: true", "grpc_api"),
        ("webtransport: {enabled: true}", "webtransport.enabled"),
        ("consumers: [{name: kafka}]", "consumers"),
        (
            "client: {token: {hmac_previous_secret_key: s, hmac_previous_secret_key_valid_until: 7}}",
            "client.token.hmac_previous_secret_key",
        ),
        (
            "channel: {namespaces: [{name: mm, subscription_type: map, allow_subscribe_for_client: true}]}",
            "channel.namespaces[mm].subscription_type",
        ),
        (
            "namespaces: [{name: mm, proxy_subscribe_stream: true, allow_subscribe_for_client: true}]",
            "namespaces[mm].proxy_subscribe_stream",
        ),
    ] {
        let import = of_yaml(text).unwrap();
        assert_eq!(import.notes[name].0, NotSupported, "{text}");
        assert_eq!(import.config, plain, "{text}");
    }
}

#[test]
fn keys_that_centrifugo_does_not_use_are_not_imported() {
    let text = "api_key: hunter2\napi_disable: true\ntoken_hmac_secret_key: hunter2\ntoken_jwks_public_endpoint: https://a/k
subscription_token_hmac_secret_key: hunter2\nproxy_publish_endpoint: http://hunter2";
    assert!(!config(&[("c.yml", text)]).to_string().contains("hunter2"));
    let separate =
        of_yaml("token_hmac_secret_key: s\nseparate_subscription_token_config: true").unwrap();
    assert_eq!(centrifuge(&separate)["subscription_tokens"], json!({}));
}

#[test]
fn origins_that_match_nothing_in_centrifugo_are_left_out() {
    let origins = |import: &Import| import.config["apps"][0]["allowed_origins"].clone();
    let import = of_yaml(
        "allowed_origins: [a.com, 'https://B.com', 'wss://c.com', 'https://d.com/', '*.e.com']",
    )
    .unwrap();
    assert_eq!(
        origins(&import),
        json!(["https://b.com", "http://*.e.com", "https://*.e.com"])
    );
    assert!(import.notes["allowed_origins"].1.contains("1, 3, 4"));
    assert_eq!(origins(&of_yaml("port: 1").unwrap()), json!([]));
}

#[test]
fn a_misspelled_setting_gets_a_suggestion() {
    let import = of_yaml("namespaces: [{name: chat, presense: true}]").unwrap();
    let (verdict, why) = &import.notes["namespaces[chat].presense"];
    assert_eq!(*verdict, Unknown);
    assert!(
        why.ends_with("did you mean namespaces[chat].presence?"),
        "{why}"
    );
}
