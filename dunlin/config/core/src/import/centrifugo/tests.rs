//! In these tests `@` stands for `CENTRIFUGO_`.

use super::*;
use crate::import::Server;
use crate::import::Verdict::{Different, NotNeeded, NotSupported, Taken, Unknown};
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
            "url": "http://b/s", "direct": true, "timeout_ms": 1_500, "http_headers": ["Cookie"],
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
            "api_handler_prefix: /",
            "api_handler_prefix: the server API needs",
        ),
        ("api_key: $API_KEY", "the file that sets CENTRIFUGO_API_KEY"),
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
        (
            "client: {insecure_skip_token_signature_verify: true}",
            "client.insecure_skip_token_signature_verify",
        ),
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

#[track_caller]
fn warning<'a>(import: &'a Import, part: &str) -> Option<&'a String> {
    import.warnings.iter().find(|text| text.contains(part))
}

#[test]
fn placeholders_are_noticed() {
    for (secret, is_placeholder) in [
        ("overridden-by-env", true),
        ("<YOUR KEY>", true),
        ("$api_key", true),
        ("__API_KEY__", true),
        ("d7627bb6-2292-4911-82e1-615c0ed3eebb", false),
        ("$2y$10$enviable", false),
    ] {
        let import = of_yaml(&format!("api_key: '{secret}'")).unwrap();
        assert_eq!(
            import.notes["api_key"].0 == Different,
            is_placeholder,
            "{secret}"
        );
        assert_eq!(
            warning(&import, "placeholder").is_some(),
            is_placeholder,
            "{secret}"
        );
    }
}

#[test]
fn old_versions_are_noticed_by_image_and_by_keys() {
    let is_too_old = |image: &str, file| {
        let compose = format!("services:\n  ws:\n    image: centrifugo/centrifugo:{image}");
        let import = import_as(None, &[("config.yaml", file), ("compose.yml", &compose)]).unwrap();
        warning(&import, "DOES NOT WORK").is_some()
    };
    assert!(is_too_old("v3.2", "api_key: k"));
    assert!(is_too_old("latest", "api_key: k\nanonymous: true"));
    assert!(!is_too_old("v4", "api_key: k"));
    assert!(!is_too_old("v5.4.1", "api_key: k\nanonymous: true"));
}

#[test]
fn the_mounted_file_is_read() {
    for (mount, command) in [
        ("./ws/own.json:/centrifugo/config.json:ro", "centrifugo"),
        ("./ws/own.json:/etc/c.json", "centrifugo -c /etc/c.json"),
        ("./ws:/centrifugo", "centrifugo --config=own.json"),
    ] {
        let compose = format!(
            "services:\n  ws:\n    image: centrifugo/centrifugo:v6\n    command: {command}\n    volumes: ['{mount}']"
        );
        let sources = Sources {
            files: vec![File {
                path: "compose.yml".into(),
                text: compose,
            }],
            ..Sources::default()
        };
        let text = r#"{"http_server": {"port": 7}}"#;
        let open = |path: &std::path::Path| Ok(path.ends_with("ws/own.json").then(|| text.into()));
        let import = Server::Centrifugo.import_files(&sources, &open).unwrap();
        assert_eq!(import.config["listen"], "0.0.0.0:7", "{mount}");
    }
}

#[test]
fn a_file_that_only_has_the_name_of_the_mounted_one_is_not_read() {
    let port_with = |name: &str, text: &str| {
        let sources = Sources {
            files: vec![File {
                path: name.into(),
                text: text.into(),
            }],
            ..Sources::default()
        };
        let open = |path: &std::path::Path| {
            let port = ["config.json", "prod.json"]
                .iter()
                .position(|name| path.to_str().unwrap().trim_start_matches("./") == *name);
            Ok(port.map(|at| format!(r#"{{"http_server": {{"port": {}}}}}"#, at + 1)))
        };
        let import = Server::Centrifugo.import_files(&sources, &open).ok()?;
        Some(import.config["listen"].clone())
    };
    let compose = |source| {
        format!(
            "services:\n  ws:\n    image: centrifugo/centrifugo:v6\n    command: centrifugo -c config.json\n    volumes: ['{source}:/centrifugo/config.json']"
        )
    };
    let image = "FROM centrifugo/centrifugo:v6\nCOPY prod.json /centrifugo/config.json\nCMD [\"centrifugo\", \"-c\", \"config.json\"]";
    let right = Some(json!("0.0.0.0:2"));
    assert_eq!(port_with("compose.yml", &compose("/srv/prod.json")), right);
    assert_eq!(port_with("Dockerfile", image), right);
    for mount in [
        "-v $(pwd)/prod.json:",
        "--mount type=bind,src=./prod.json,dst=",
    ] {
        let script = format!(
            "docker run {mount}/centrifugo/config.json centrifugo/centrifugo:v6 centrifugo -c config.json"
        );
        assert_eq!(port_with("run.sh", &script), right, "{mount}");
    }
    assert_eq!(port_with("compose.yml", &compose("./gone.json")), None);
}

#[test]
fn the_server_api_keeps_its_address_and_paths_their_prefixes() {
    let text = "http_server: {internal_port: 9000}\nhttp_api: {key: k, handler_prefix: /in/}\nwebsocket: {handler_prefix: ws}";
    let import = of_yaml(text).unwrap();
    assert_eq!(import.config["api_listen"], "0.0.0.0:9000");
    assert_eq!(
        centrifuge(&import)["paths"],
        json!({ "api": "/in", "websocket": "/ws" })
    );
    let external = of_yaml("internal_port: 9000\napi_key: k\napi_external: true").unwrap();
    assert!(!external.config.contains_key("api_listen"));
}

#[test]
fn insecure_modes_become_their_equivalents_with_a_warning() {
    let import = of_yaml("client: {insecure: true}\nhttp_api: {insecure: true, key: k}").unwrap();
    let new = centrifuge(&import);
    assert_eq!(
        (&new["anonymous"], &new["api_without_key"]),
        (&json!("always"), &json!(true))
    );
    assert_eq!(new["namespaces"][0]["allow_publish_for_anonymous"], true);
    assert!(new.get("api_key").is_none());
    assert!(warning(&import, "EVERY CLIENT").is_some());
    assert!(warning(&import, proto::app::centrifuge::API_IS_OPEN).is_some());
}

#[test]
fn the_user_of_an_endpoint_becomes_a_header() {
    let text = "proxy_connect_endpoint: 'http://u:p%21@b/c'\nproxy_http_headers: [Host, Content-Type, Cookie]";
    let sources = Sources {
        files: vec![File {
            path: "c.yml".into(),
            text: text.into(),
        }],
        ..Sources::default()
    };
    let import = Server::Centrifugo
        .import_files(&sources, &|_| Ok(None))
        .unwrap();
    let proxy = &centrifuge(&import)["proxies"]["connect"];
    assert_eq!(proxy["url"], "http://b/c");
    assert_eq!(
        proxy["static_headers"],
        json!({ "authorization": "Basic dTpwIQ==" })
    );
    assert_eq!(proxy["http_headers"], json!(["Cookie"]));
}

#[test]
fn only_the_differences_that_matter_are_reported() {
    let names_holes = |text| {
        let all = of_yaml(text).unwrap().differences;
        all.iter().any(|it| it.starts_with("Offsets have holes"))
    };
    assert!(names_holes("history_size: 5\nhistory_ttl: 5s"));
    assert!(!names_holes("port: 1"));
}
