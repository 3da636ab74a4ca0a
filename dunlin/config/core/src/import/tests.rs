use super::*;

fn of_text(server: Server, text: &str) -> Result<Import, String> {
    server.import(&Value::Null, &dotenv::read(text))
}

#[test]
fn settings_of_an_app_that_variables_replace_are_reported() {
    let file = json!({ "appManager.array.apps": [{ "id": "blog", "key": "k", "secret": "s" }] });
    for (server, prefix) in [(Server::Soketi, "SOKETI"), (Server::Sockudo, "SOCKUDO")] {
        let variable = |name| (format!("{prefix}_DEFAULT_APP_{name}"), "shop".to_owned());
        let variables = ["ID", "KEY", "SECRET"].map(variable).into();
        let import = server.import(&file, &variables).unwrap();
        assert_eq!(import.config["apps"][0]["id"], "shop");
        let why = format!("{prefix}_DEFAULT_APP_ID takes precedence, as in {server:?}");
        assert_eq!(import.notes["appManager.array.apps[0].id"].1, why);
    }
}

#[test]
fn variables_of_soketi_are_imported() {
    let import = of_text(Server::Soketi, r#"
        PUSHER_APP_KEY: overruled
        SOKETI_DEFAULT_APP_ID: 007
        SOKETI_DEFAULT_APP_KEY: k
        SOKETI_DEFAULT_APP_SECRET: 1e5
        SOKETI_DEFAULT_APP_MAX_CONNS: -1
        SOKETI_DEFAULT_APP_MAX_CONNECTIONS: 5
        SOKETI_DEFAULT_APP_USER_AUTHENTICATION: 1
        SOKETI_DEFAULT_APP_WEBHOOKS: '[{"url":"http://api/h","event_types":["channel_vacated"],"filter":{"channel_name_starts_with":"p"}},{"lambda_function":"f"}]'
        SOKETI_EVENT_MAX_SIZE_IN_KB: 1000
        SOKETI_SHUTDOWN_GRACE_PERIOD: 2500
        SOKETI_METRIC_ENABLED: 1
        PORT: 80"#).unwrap();
    let webhook = json!({ "url": "http://api/h", "events": ["channel_vacated"], "channel_prefix": "p", "batch_events_max": 1, "batch_ms": 50, "timeout_s": 10 });
    let app = json!({
        "id": "007", "key": "k", "secret": "1e5", "client_events": false, "client_events_per_s": 0,
        "connections_max": 0, "connections_scope": "cluster", "payload_bytes_max": 409_600,
        "user_authentication_timeout_s": 30, "webhooks": [webhook],
    });
    assert_eq!(
        json!(import.config),
        json!({ "listen": "0.0.0.0:6001", "drain_window_s": 3, "apps": [app] })
    );
    assert_eq!(
        import.notes["SOKETI_EVENT_MAX_SIZE_IN_KB"].0,
        Verdict::Different
    );
    assert_eq!(
        import.notes["SOKETI_DEFAULT_APP_WEBHOOKS[1]"].0,
        Verdict::NotSupported
    );
    assert!(
        import.notes["SOKETI_METRIC_ENABLED"]
            .1
            .ends_with("did you mean SOKETI_METRICS_ENABLED?")
    );
    assert!(!import.notes.contains_key("PORT"));
}

#[test]
fn a_database_of_soketi_becomes_a_url() {
    let file = json!({ "appManager.driver": "postgres", "database": { "postgres": { "host": "db", "password": "p@ss/%41" } } });
    let import = Server::Soketi.import(&file, &BTreeMap::new()).unwrap();
    assert_eq!(
        import.config["apps_database"],
        "postgres://postgres:p%40ss%2F%2541@db:5432/main"
    );
}

#[test]
fn the_policy_of_sockudo_takes_precedence() {
    let app = json!({ "id": 1, "key": "k", "secret": "s", "max_connections": "5", "policy": { "limits": { "max_connections": 9 } } });
    let file = json!({ "ssl": { "enabled": false, "cert_path": "c" }, "app_manager": { "array": { "apps": [app] } } });
    let config = json!(
        Server::Sockudo
            .import(&file, &[("PORT".into(), "7".into())].into())
            .unwrap()
            .config
    );
    assert_eq!(config["apps"][0]["connections_max"], 9);
    assert_eq!(
        json!([
            config["listen"],
            config["metrics_names"],
            config["tls_cert"]
        ]),
        json!(["0.0.0.0:7", ["sockudo"], null])
    );
}

#[test]
fn reverb_listens_on_its_own_port_and_allows_whispers() {
    let config = of_text(
        Server::Reverb,
        "REVERB_APP_ID=1\nREVERB_APP_KEY=k\nREVERB_APP_SECRET=s\nREVERB_PORT=443",
    )
    .unwrap()
    .config;
    assert_eq!(
        json!([config["listen"], config["apps"][0]["client_events"]]),
        json!(["0.0.0.0:8080", true])
    );
}

#[test]
fn no_default_replaces_a_missing_or_invalid_value() {
    for (text, error) in [
        (
            "SOKETI_DEFAULT_APP_KEY=k",
            "has no secret: set SOKETI_DEFAULT_APP_SECRET",
        ),
        ("SOKETI_DEFAULT_APP_ENABLED=1", "SOKETI_DEFAULT_APP_SECRET"),
        ("PUSHER_APP_KEY=k", "set PUSHER_APP_SECRET"),
        ("SOKETI_DEFAULT_APP_SECRET=${UNSET}", "is not set"),
        (
            "PUSHER_APP_KEY=k\nPUSHER_APP_SECRET=s\nSOKETI_DEFAULT_APP_MAX_CONNS=many",
            "expected a number",
        ),
    ] {
        assert!(
            of_text(Server::Soketi, text).unwrap_err().contains(error),
            "{text}"
        );
    }
}

fn of_env_file(server: Server, more: &str) -> Import {
    let app = ["id", "key", "secret"].map(|field| format!("{}=x\n", server.variable_of(field)));
    let sources = files::Sources {
        files: vec![files::File {
            path: ".env".into(),
            text: app.concat() + more,
        }],
        ..Default::default()
    };
    server.import_files(&sources, &|_| Ok(None)).unwrap()
}

#[test]
fn only_the_import_writes_the_defaults_of_the_old_server_and_it_lists_each() {
    for (server, timeout) in [
        (Server::Reverb, json!(30)),
        (Server::Soketi, json!(30)),
        (Server::Sockudo, Value::Null),
    ] {
        let import = of_env_file(server, "");
        let config = Value::from(import.config);
        assert_eq!(config["activity_timeout_s"], timeout);
        assert_eq!(config["apps"][0]["subscription_count"], true);
        let limits = config["limits"].as_object().unwrap();
        assert!(limits["messages_per_s"].as_u64() > Some(1_000_000));
        for key in limits
            .keys()
            .map(String::as_str)
            .chain(["client_events_per_s"])
        {
            assert!(
                import.defaults.iter().any(|line| line.contains(key)),
                "{key}"
            );
        }

        let variables = ["id", "key", "secret"].map(|it| (server.variable_of(it), "x".into()));
        let own = Value::from(
            server
                .import(&Value::Null, &variables.into())
                .unwrap()
                .config,
        );
        let written = [
            &own["activity_timeout_s"],
            &own["limits"],
            &own["apps"][0]["subscription_count"],
        ];
        assert_eq!(written, [&Value::Null; 3]);
    }
}

#[test]
fn a_stated_setting_replaces_the_default_of_the_old_server() {
    let stated = "REVERB_APP_ACTIVITY_TIMEOUT=45\nREVERB_APP_RATE_LIMITING_ENABLED=true";
    let config = Value::from(of_env_file(Server::Reverb, stated).config);
    assert_eq!(config["activity_timeout_s"], 45);
    assert_eq!(config["limits"]["messages_per_s"], Value::Null);
}

#[test]
fn the_manual_has_each_difference_that_the_import_prints() {
    let links = regex::Regex::new(r"[`\[]|\]\([^)]*\)").unwrap();
    let common = include_str!("../../../../../docs/migrate/README.md");
    for (server, page) in [
        (
            Server::Reverb,
            include_str!("../../../../../docs/migrate/reverb.md"),
        ),
        (
            Server::Sockudo,
            include_str!("../../../../../docs/migrate/sockudo.md"),
        ),
        (
            Server::Soketi,
            include_str!("../../../../../docs/migrate/soketi.md"),
        ),
    ] {
        let manual = links.replace_all(&[common, page].concat(), "").into_owned();
        let config = json!({ "client_events": true, "webhooks": [], "apps_database": "" });
        let all = differences::of(server, &config);
        assert!(all.len() > 5);
        for text in all {
            assert!(manual.contains(text), "{server:?}: {text}");
        }
    }
}
