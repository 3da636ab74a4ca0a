use super::Dialect::{Libpq, MySql, Node};
use super::*;

/// Names in capitals that begin with `PG` or `DB_` are variables.
fn read(dialect: Dialect, query: &str) -> Result<Decision, String> {
    let (variables, parameters): (Vec<_>, Vec<_>) = form_urlencoded::parse(query.as_bytes())
        .into_owned()
        .partition(|(name, _)| name.starts_with("PG") || name.starts_with("DB_"));
    decide(dialect, &parameters, &|wanted| {
        let found = variables.iter().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.clone())
    })
}

/// Each text has queries, separated by spaces.
fn expect(dialect: Dialect, cases: &[(&str, &str)]) {
    for (expected, queries) in cases {
        for query in queries.split(' ') {
            let encryption = read(dialect, query).unwrap().encryption;
            assert_eq!(format!("{encryption:?}"), *expected, "{dialect:?} {query}");
        }
    }
}

#[test]
fn every_spelling_of_tls_is_followed() {
    for dialect in [Libpq, MySql] {
        expect(
            dialect,
            &[
                (
                    "Off Nothing",
                    "sslmode=disable ssl-mode=DISABLED sslmode=allow ssl=false ssl=0 tls=false useSSL=false sslmode=disable&sslrootcert=a",
                ),
                (
                    "IfOffered Nothing",
                    " sslmode=prefer ssl_mode=preferred tls=preferred requireSSL=false pgbouncer=true",
                ),
                (
                    "Required Nothing",
                    r#"sslmode=require sslMode=REQUIRED sslmode=no-verify tls=skip-verify useSSL=true requireSSL=true requiressl=1 sslaccept=accept_invalid_certs ssl={"rejectUnauthorized":false} ssl[rejectUnauthorized]=false ssl=true&sslmode=require ssl=true&sslmode=no-verify ssl=true&rejectUnauthorized=false sslmode=require&ssl=false sslcert=a&sslkey=b"#,
                ),
                (
                    "Required Chain",
                    "sslmode=verify-ca ssl-mode=VERIFY_CA useSSL=true&verifyServerCertificate=true sslrootcert=a ssl-ca=a sslca=a sslmode=require&sslrootcert=a",
                ),
                (
                    "Required Full",
                    r#"sslmode=verify-full sslMode=VERIFY_IDENTITY ssl ssl=true ssl=1 tls=true ssl={} ssl={"rejectUnauthorized":true,"minVersion":"TLSv1.2"} sslaccept=strict sslmode=require&sslaccept=strict ssl-verify-server-cert sslverify=true ssl_verify_identity=true sslrootcert=system sslmode=disable&ssl=true sslmode=require&channel_binding=require"#,
                ),
            ],
        );
    }
}

#[test]
fn mastodon_has_the_meaning_of_node_postgres() {
    expect(
        Node,
        &[
            (
                "Off Nothing",
                " sslmode=disable ssl=0 PGSSLMODE=allow PGSSLROOTCERT=a sslmode=disable&PGSSLMODE=require",
            ),
            ("IfOffered Nothing", "DB_SSLMODE=prefer"),
            (
                "Required Nothing",
                "sslmode=no-verify ssl=no-verify PGSSLMODE=no-verify sslmode=require&uselibpqcompat=true DB_SSLMODE=require",
            ),
            (
                "Required Chain",
                "uselibpqcompat=true&sslmode=require&sslrootcert=a uselibpqcompat=true&sslmode=verify-ca",
            ),
            (
                "Required Full",
                "sslmode=require sslmode=prefer sslmode=verify-ca sslmode=other ssl=true sslrootcert=a sslcert=a&sslkey=b PGSSLMODE=require sslrootcert=a&PGSSLMODE=no-verify",
            ),
        ],
    );
}

#[test]
fn variables_count_where_the_url_has_no_mode() {
    expect(
        Libpq,
        &[
            (
                "Off Nothing",
                "PGSSLMODE=disable sslmode=disable&PGSSLMODE=require",
            ),
            ("IfOffered Nothing", "PGSSLROOTCERT=a DB_SSLMODE=require"),
            ("Required Nothing", "PGSSLMODE=require PGREQUIRESSL=1"),
            (
                "Required Full",
                "PGSSLMODE=verify-full&sslrootcert=a PGCHANNELBINDING=require",
            ),
        ],
    );
    expect(MySql, &[("IfOffered Nothing", "PGSSLMODE=require")]);
}

#[test]
fn files_get_their_roles() {
    for (query, authority, identity) in [
        ("ssl-ca=a&ssl-cert=b&ssl-key=c", Some("a"), Some(("b", "c"))),
        (
            r#"ssl={"ca":"a","cert":"b","key":"c"}"#,
            Some("a"),
            Some(("b", "c")),
        ),
        (
            "sslrootcert=a&PGSSLROOTCERT=x&PGSSLCERT=b&PGSSLKEY=c",
            Some("a"),
            Some(("b", "c")),
        ),
        ("sslaccept=strict&sslcert=a", Some("a"), None),
        ("sslrootcert=system", None, None),
    ] {
        let found = read(Libpq, query).unwrap().encryption;
        assert_eq!(found.authority.as_deref(), authority, "{query}");
        let files = found
            .identity
            .as_ref()
            .map(|(certificate, key)| (&**certificate, &**key));
        assert_eq!(files, identity, "{query}");
    }
}

#[test]
fn unsupported_setting_is_refused_without_its_value() {
    for name in "sslmode ssl tls useSSL sslaccept sslidentity sslcrl sslcert ssl-cipher trustCertificateKeyStoreUrl PGSSLMODE".split(' ') {
        let error = read(Libpq, &format!("{name}=hunter2")).unwrap_err();
        assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
    }
    for query in [
        "gssencmode=require",
        "ssl={a:1}",
        r#"ssl={"pfx":"a"}"#,
        "amp;ssl=true",
        "a=1?ssl=true",
        "ssl_min_protocol_version=TLSv1.3",
    ] {
        assert!(read(Libpq, query).is_err(), "{query}");
    }
}

#[test]
fn unknown_parameters_are_named_and_not_passed_on() {
    let decision = read(
        Libpq,
        "sslpassword=hunter2&password=a&hunter2&schema=hunter2",
    )
    .unwrap();
    assert_eq!(decision.passed, [("password".to_owned(), "a".to_owned())]);
    let ignored = [
        "the parameter sslpassword",
        "a parameter that is not NAME=VALUE",
        "the parameter schema",
    ];
    assert_eq!(
        decision.warnings,
        ignored.map(|what| format!("{what} has no effect in Dunlin, and is ignored"))
    );
}
