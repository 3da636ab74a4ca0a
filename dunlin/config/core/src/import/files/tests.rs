//! In these tests `@` stands for `SOKETI_DEFAULT_APP_`. A file whose name begins with `+` is on the
//! disk, but not given.

use serde_json::json;

use super::*;
use crate::import::Verdict;

type Files<'a> = &'a [(&'a str, &'a str)];

/// Imports the files in both orders and with both kinds of line ends, which must agree.
fn import(server: Server, files: Files, service: Option<&str>) -> Result<Import, String> {
    let run = |line_end: &str| {
        let text = |text: &str| {
            text.replace('@', "SOKETI_DEFAULT_APP_")
                .replace('\n', line_end)
        };
        let given = files.iter().filter(|(name, _)| !name.starts_with('+'));
        let mut sources = Sources {
            files: given
                .map(|(name, content)| File {
                    path: name.into(),
                    text: text(content),
                })
                .collect(),
            environment: [("OUTER".into(), "outer".into())].into(),
            overrides: [("SOKETI_DEFAULT_APP_KEY".into(), "k".into())].into(),
            service: service.map(Into::into),
            version: None,
        };
        if line_end == "\r\n" {
            sources.files.reverse();
        }
        server.import_files(&sources, &|path| {
            let name = format!("+{}", path.display());
            Ok(files
                .iter()
                .find(|file| file.0 == name)
                .map(|file| text(file.1)))
        })
    };
    let result = run("\n");
    assert_eq!(format!("{result:?}"), format!("{:?}", run("\r\n")));
    result
}

/// `expected` is the secret, or `!` and a part of an error that also names the variable.
#[track_caller]
fn check(files: Files, expected: &str) {
    let result = import(Server::Soketi, files, None);
    let secret = result.map(|import| json!(import.config)["apps"][0]["secret"].clone());
    match expected.strip_prefix('!') {
        None => assert_eq!(secret, Ok(expected.into()), "{files:?}"),
        Some(part) => {
            let error = secret.expect_err(&format!("{files:?}"));
            let last = error.lines().last().unwrap();
            assert!(last.contains(part) && last.contains("_SECRET"), "{error}");
        }
    }
}

fn compose(keys: &str) -> String {
    let keys = keys.replace('\n', "\n    ");
    format!("services:\n  ws:\n    image: quay.io/soketi/soketi:1.6\n    {keys}\n")
}

#[test]
fn compose_interpolates_from_its_env_file() {
    let env = "A=a # note\nEMPTY=\nexport Q='$A#'\nD=\"${A}\\$\\\"\"\nOUTER=inner";
    for (written, expected) in [
        ("$A", "a"),
        ("${A:-app-secret}", "a"),
        ("x$$A$${A}", "x$A${A}"),
        ("${EMPTY:-d}${EMPTY-e}", "d"),
        ("${NO:-${NONE:-$A}}", "a"),
        ("${A:+x}${NO:+y}${EMPTY+z}", "xz"),
        ("${A:?needed}$Q$D", "a$A#a$\""),
        ("$OUTER", "outer"),
        ("${NO:?needed}", "!requires NO"),
        ("pa$word", "!refers to word"),
    ] {
        let file = compose(&format!("environment:\n- @SECRET={written}"));
        check(&[("compose.yml", &file), ("shop.env", env)], expected);
        check(&[("compose.yml", &file), ("+.env", env)], expected);
    }
}

#[test]
fn known_default_is_never_guessed_and_otherwise_warned_of() {
    let file = compose("environment:\n- @SECRET=${S:-app-secret}");
    check(&[("compose.yml", &file)], "!known to everybody");
    let import = import(
        Server::Soketi,
        &[("compose.yml", &file), (".env", "")],
        None,
    )
    .unwrap();
    assert!(import.warnings[0].starts_with("SOKETI_DEFAULT_APP_SECRET is a known default"));
}

#[test]
fn yaml_is_read_in_all_its_forms() {
    for (keys, expected) in [
        ("environment: {@SECRET: 'it''s', B: c}", "it's"),
        ("environment: [\"@SECRET=a\\x23\", B=c]", "a#"),
        ("environment:\n  @SECRET: >-\n    a\n    b", "a b"),
        ("x: &s one\nenvironment:\n  @SECRET: *s", "one"),
        ("x: &m {@SECRET: base}\nenvironment:\n  <<: [*m]", "base"),
        (
            "x: &m {@SECRET: base}\nenvironment:\n  @SECRET: own\n  <<: *m",
            "own",
        ),
        ("environment:\n  @SECRET: !!str 010", "010"),
        ("environment:\n  @SECRET: 010", "8"),
        ("environment:\n  @SECRET:\ta\t# note", "a"),
        (
            "environment:\n  @SECRET: 123456789012345678901234",
            "!quotes",
        ),
        ("environment:\n  @SECRET: !vault abc", "!tag"),
        ("environment:\n  @SECRET: {{ secret }}", "!template"),
        ("environment:\n  @SECRET:", "!not set"),
        ("environment:\n- @SECRET", "!not set"),
        (
            "command: sh -c 'export @SECRET=$$(cat /s); soketi start'",
            "!command",
        ),
    ] {
        check(&[("compose.yml", &compose(keys))], expected);
    }
}

#[test]
fn precedence_follows_the_formats() {
    let set = |value| compose(&format!("environment: [@SECRET={value}]"));
    let listed = compose("env_file: [b.env, {path: a.env}, {path: c.env, required: false}]");
    let both = compose("env_file: a.env\nenvironment: [@SECRET=own]");
    let extends = compose("extends: {file: base.yml, service: ws}");
    let (a, b) = (("a.env", "@SECRET=a"), ("b.env", "@SECRET=b"));
    check(&[("compose.yml", &listed), a, b], "a");
    check(&[("compose.yml", &listed), b], "!a.env, which is not among");
    check(&[("compose.yml", &both), a], "own");
    check(
        &[("compose.yml", &extends), ("+base.yml", &set("base"))],
        "base",
    );
    check(
        &[
            ("compose.yml", &set("a")),
            ("compose.override.yml", &set("b")),
        ],
        "b",
    );
    check(
        &[("a.yml", &set("a")), ("b.yml", &set("b"))],
        "!in a.yml:ws and in b.yml:ws",
    );
    check(&[a, b], "!in a.env and in b.env");
    check(
        &[
            ("compose.yml", &set("c")),
            ("Dockerfile", "ENV @SECRET=d"),
            a,
        ],
        "c",
    );
    check(&[("compose.yml", &compose("")), a], "!has no secret");
    let files = [("a.json", r#"{"port": 1}"#), ("b.json", r#"{"port": 2}"#)];
    let error = import(Server::Soketi, &files, None).unwrap_err();
    assert_eq!(error, "port has different values in a.json and in b.json");
}

#[test]
fn service_of_the_old_server_is_chosen() {
    let other =
        |keys| compose("environment: [@SECRET=a]") + "  z:\n    environment: [@SECRET=z]\n" + keys;
    check(&[("compose.yml", &other(""))], "a");
    let two = other("    command: soketi start");
    let error = import(Server::Soketi, &[("c.yml", &two)], None).unwrap_err();
    assert!(error.ends_with("c.yml:ws, c.yml:z; choose one with --service"));
    let chosen = import(Server::Soketi, &[("c.yml", &two)], Some("z")).unwrap();
    assert_eq!(chosen.config["apps"][0]["secret"], "z");
}

#[test]
fn kubernetes_resolves_references_among_the_files() {
    let stores = "kind: Secret\nmetadata: {name: s}\ndata: {SECRET: ZGF0YQ==, b: eA==}\nstringData: {b: text}\n---\nkind: ConfigMap\nmetadata: {name: m}\ndata: {@SECRET: map}";
    let from = |name, key| {
        format!(
            "env: [{{name: @SECRET, valueFrom: {{secretKeyRef: {{name: {name}, key: {key}}} }} }}]"
        )
    };
    for (keys, expected) in [
        (from("s", "SECRET").as_str(), "data"),
        (&from("s", "b"), "text"),
        (&from("s", "c"), "!has no key c"),
        (&from("t", "b"), "!the Secret t"),
        ("envFrom: [{configMapRef: {name: m} }]", "map"),
        (
            "envFrom: [{configMapRef: {name: m} }, {prefix: @, secretRef: {name: s} }]",
            "data",
        ),
        ("envFrom: [{secretRef: {name: t} }]", "!the Secret t"),
        (
            "env: [{name: A, value: a}, {value: $(A)$$(A)$(B), name: @SECRET}]",
            "a$(A)$(B)",
        ),
        (
            "env:\n        - name: @SECRET\n          value: {{ .Values.s | quote }}",
            "!template",
        ),
        (
            "env:\n{{- if .Values.a }}\n        - {name: @SECRET, value: a}\n{{- end }}",
            "!template",
        ),
    ] {
        let pod = format!(
            "apiVersion: apps/v1\nkind: Deployment\nspec:\n  template:\n    spec:\n      containers:\n      - image: soketi/network-watcher\n      - image: soketi/soketi\n        {keys}"
        );
        check(&[("pod.yaml", &pod), ("stores.yaml", stores)], expected);
    }
}

#[test]
fn env_file_is_parsed_in_the_dialect_of_its_reader() {
    for (text, expected) in [
        ("@SECRET=word#old", "word"),
        ("@SECRET=`a'b\"`", "a'b\""),
        ("@SECRET=a${OUTER}b", "a${OUTER}b"),
        ("APP_NAME=x\n@SECRET='${OUTER}'", "${OUTER}"),
        ("PUSHER_APP_SECRET=p\n@SECRET=\"${PUSHER_APP_SECRET}\"", "p"),
        ("@SECRET=${NO}", "!refers to NO"),
        ("A=a\n@SECRET=$A", "!as text"),
        ("@SECRET='\"json\"'", "json"),
        ("@SECRET=“a”", "!typographic"),
    ] {
        check(&[(".env", text)], expected);
    }
    let text = "@SECRET=s\n@WEBHOOKS='[{\"url\": \"http://a\",\n\"event_types\": [\"channel_occupied\"]}]'";
    let config = import(Server::Soketi, &[(".env", text)], None)
        .unwrap()
        .config;
    assert_eq!(config["apps"][0]["webhooks"][0]["url"], "http://a");
}

#[test]
fn scripts_are_read_as_shell_words() {
    for (text, expected) in [
        (
            "docker run -dp 1:1 -e @SECRET='a b' -e B=c soketi/soketi -e @SECRET=no",
            "a b",
        ),
        (
            "S=x\ndocker run --rm \\\n\t--env=@SECRET=\"$S\"'$S'\\# \\\n i >log 2>&1",
            "x$S#",
        ),
        (
            "export @SECRET=own\ndocker run -e @SECRET --env-file a.env i",
            "own",
        ),
        ("docker run --env-file a.env i", "'a'"),
        ("set -a; . ./a.env; set +a\nexec soketi start", "a"),
        (
            "export A=1 @SECRET=a; cd /x && soketi start # b\nexport @SECRET=late",
            "a",
        ),
        ("@SECRET=a B=c npm start", "a"),
        ("export @SECRET=a\ncat <<E\nexport @SECRET=it's\nE\n", "a"),
        ("@SECRET=hidden\nsoketi start", "!has no secret"),
        ("export @SECRET=\"$(cat \"/a b\")\"", "!command"),
        ("if true; then export @SECRET=a; fi", "!condition"),
        ("[ -n \"$A\" ] && export @SECRET=a", "!condition"),
    ] {
        check(&[("run.sh", text), ("+a.env", "@SECRET='a'")], expected);
    }
    check(&[("run.bat", "SET \"@SECRET=a b\"")], "a b");
}

#[test]
fn units_follow_the_rules_of_systemd() {
    for (lines, expected) in [
        ("Environment=@SECRET=a NODE_ENV=production", "a"),
        (
            "Environment=A=b \\\n# note\n  \"@SECRET=a $b%%\\x21\"",
            "a $b%!",
        ),
        ("Environment=@SECRET=a\nEnvironment=", "!has no secret"),
        ("Environment=@SECRET=a%H", "!specifier"),
        ("EnvironmentFile=/etc/ws\nEnvironment=@SECRET=a", "f # $g"),
        ("EnvironmentFile=/etc/none", "!/etc/none"),
        (
            "Environment=S=x\nExecStart=/bin/docker run -e @SECRET=${S}$$ i",
            "x$",
        ),
    ] {
        let unit = format!("[Service]\n{lines}");
        check(
            &[("ws.service", &unit), ("+/etc/ws", "@SECRET=f # $g ")],
            expected,
        );
    }
    let [a, b] = ["a", "b"].map(|value| format!("[Service]\nEnvironment=@SECRET={value}"));
    check(&[("ws.service", &a), ("override.conf", &b)], "b");
}

#[test]
fn dockerfiles_supervisor_and_others_set_variables() {
    for (name, text, expected) in [
        ("Dockerfile", "FROM a\nENV @SECRET a  \"b\"", "a  b"),
        (
            "Dockerfile",
            "FROM a\nARG S=x\nenv A=b \\\n# note\n @SECRET=\"$S y\" C=d",
            "x y",
        ),
        (
            "Dockerfile",
            "FROM a AS one\nENV @SECRET=1\nFROM b\nENV @SECRET=2\nFROM one",
            "1",
        ),
        (
            "Dockerfile",
            "FROM a\nARG S\nENV @SECRET=${S}",
            "!refers to S",
        ),
        (
            "ws.conf",
            "[program:a]\nenvironment=A=b,\n\t@SECRET=\"a,%%%(ENV_OUTER)s\",C=d ; note",
            "a,%outer",
        ),
        (
            "ws.conf",
            "[program:a]\nenvironment=@SECRET=\"%(ENV_NO)s\"",
            "!refers to NO",
        ),
        (
            "fly.toml",
            "app = 'a'\n[env]\n@SECRET = 'a#b' # note",
            "a#b",
        ),
        ("fly.toml", "app = 'a'\n[env]\n@ID = 7", "!fly secrets"),
        (
            "values.yaml",
            "app:\n  extraEnv:\n  - name: @SECRET\n    value: a",
            "a",
        ),
        (
            "task.json",
            r#"{"secrets": [{"name": "@SECRET", "valueFrom": "arn"}]}"#,
            "!not in the file",
        ),
    ] {
        check(&[(name, text)], expected);
    }
}

#[test]
fn arguments_of_reverb_take_precedence() {
    let env = "S=s\nREVERB_APP_ID=1\nREVERB_APP_KEY=k\nREVERB_APP_SECRET=\"${S}$S\"\nREVERB_SERVER_PORT=1";
    let command = "php artisan reverb:start --host=\"127.0.0.1\" --port 9";
    for (name, text) in [
        (
            "a.conf",
            format!(
                "[program:queue]\ncommand=php artisan queue:work\n[program:ws]\ncommand={command}"
            ),
        ),
        ("a.service", format!("[Service]\nExecStart={command}")),
        ("Dockerfile", format!("FROM php\nCMD {command}")),
        (
            "compose.yml",
            format!("services:\n  ws:\n    command: {command}"),
        ),
        (
            "a.yml",
            format!("kind: Pod\nspec:\n  containers:\n  - args: [sh, -c, '{command}']"),
        ),
    ] {
        let config = import(Server::Reverb, &[(name, &text), (".env", env)], None)
            .unwrap()
            .config;
        assert_eq!(config["listen"], "127.0.0.1:9", "{name}");
        assert_eq!(config["apps"][0]["secret"], "s$S");
    }
}

#[test]
fn empty_json_string_is_an_empty_password() {
    for (password, url) in [
        ("'\"\"'", "mysql://root@127.0.0.1:3306/main"),
        ("", "mysql://root:password@127.0.0.1:3306/main"),
    ] {
        let text = format!("SOKETI_APP_MANAGER_DRIVER=mysql\nSOKETI_DB_MYSQL_PASSWORD={password}");
        let import = import(Server::Soketi, &[(".env", &text)], None).unwrap();
        assert_eq!(import.config["apps_database"], url);
    }
}

#[test]
fn variables_of_the_application_replace_no_app() {
    let file = r#"{"appManager.array.apps": [{"id": 1, "key": "k", "secret": "own"}]}"#;
    check(
        &[("soketi.json", file), (".env", "PUSHER_APP_SECRET=other")],
        "own",
    );
    check(
        &[(".env", "@ID=1\nPUSHER_APP_SECRET=other")],
        "!has no secret",
    );
}

#[test]
fn sections_of_sockudo_are_known() {
    let text = "port = 7\n[push.retry]\nmax_attempts = 1\n[ably_compat]\nenabled = true\n[[app_manager.array.apps]]\nid = 'a'\nkey = 'k'\nsecret = 's'";
    let import = import(Server::Sockudo, &[("config.toml", text)], None).unwrap();
    assert_eq!(import.config["listen"], "0.0.0.0:7");
    assert!(import.notes.values().all(|note| note.0 != Verdict::Unknown));
}

#[test]
fn cut_files_never_panic() {
    let text = "é: &a [\"${A:-$(b `c`)}\\é\", *a]\n[Service]\nEnvironment=A=%é'\\xé\n[program:a]\nenvironment=A=\"%(é)é\"\nENV A=${é:é} <<é\ndocker run -é -e\u{a0}x \0 {{ é }}";
    for name in [
        ".env",
        "a.yml",
        "a.sh",
        "a.service",
        "Dockerfile",
        "a.toml",
        "a.conf",
    ] {
        for (at, _) in text.char_indices() {
            for part in [&text[..at], &text[at..]] {
                let _ = import(Server::Soketi, &[(name, part)], None);
            }
        }
    }
}
