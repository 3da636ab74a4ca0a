use super::*;

/// Variables are separated by spaces.
fn read(variables: &str) -> Result<Address, String> {
    let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
    Variables(
        pairs
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
    )
    .redis()
}

#[test]
fn redis_urls_are_parsed_in_their_usual_forms() {
    for (url, expected) in [
        ("redis://h", "h:6379 0  "),
        ("h:1", "h:1 0  "),
        ("REDIS://u:p%40@[::1]:1/2", "::1:1 2 u p@"),
        ("redis://:ab/cd+e=@h:1/0", "h:1 0  ab/cd+e="),
        ("redis://u:12/34@h", "h:6379 0 u 12/34"),
        ("redis://:a@b#c?d%@h", "h:6379 0  a@b#c?d%"),
        (
            "redis://h?password=a@b&username=u&db=3&family=0",
            "h:6379 3 u a@b",
        ),
        ("redis://:p@h/1?password=q&db=2", "h:6379 1  p"),
        ("unix:///r@1?user=u&pass=p&db=1", "/r@1 1 u p"),
        ("unix://:p@/r", "/r 0  p"),
        ("/r?db=2", "/r 2  "),
    ] {
        let Address {
            server, warnings, ..
        } = read(&format!("REDIS_URL={url}")).unwrap();
        let [user, password] =
            [server.login.user, server.login.password].map(Option::unwrap_or_default);
        assert_eq!(
            format!("{} {} {user} {password}", server.place, server.database),
            expected
        );
        assert!(server.tls.is_none() && warnings.is_empty(), "{url}");
    }
}

#[test]
fn tls_settings_are_applied() {
    let sentinel = "REDIS_SENTINEL_MASTER=m REDIS_SENTINELS";
    for (variables, expected) in [
        ("REDIS_URL=rediss://h?ssl=false", "Full"),
        ("REDIS_URL=valkeys://h#insecure", "None"),
        ("REDIS_URL=rediss://h?ssl_cert_reqs=CERT_NONE", "None"),
        ("REDIS_URL=redis://h?tls=true", "Full"),
        ("REDIS_URL=redis://h?ssl", "Full"),
        ("REDIS_URL=redis://h?sslmode=verify-ca", "Chain"),
        ("REDIS_URL=redis://h REDIS_SSL=1", "Full"),
        ("REDIS_SCHEME=rediss", "Full"),
        (&format!("{sentinel}=a REDIS_TLS=true"), "Full"),
        (&format!("{sentinel}=a REDIS_SENTINEL_TLS=true"), "Full"),
        (&format!("{sentinel}=rediss://a:1"), "Full"),
    ] {
        let address = read(variables).unwrap();
        for server in address.sentinels.iter().chain([&address.server]) {
            let tls = format!("{:?}", server.tls.as_ref().expect(variables));
            assert!(tls.contains(expected), "{variables}: {tls}");
        }
    }
    assert!(read("REDIS_TLS_ENABLED=no").unwrap().server.tls.is_none());
}

#[test]
fn unsupported_setting_is_refused_without_its_value() {
    for (variables, expected) in [
        ("REDIS_NAMESPACE=secret", "since 4.4"),
        ("REDIS_URL=redis://h?keyPrefix=secret", "since 4.4"),
        ("REDIS_URL=redis://h?tls=secret", "true or false"),
        ("REDIS_URL=redis://h?tls_pin=secret", "seems to ask for TLS"),
        ("REDIS_URL=redis://h:1/x?password=secret@b", "%XX"),
        ("REDIS_HOST=rediss://secret", "belongs in REDIS_URL"),
    ] {
        let error = read(variables).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{error}"
        );
    }
}

#[test]
fn an_unknown_parameter_is_reported_without_its_value() {
    let address = read("REDIS_URL=redis://h?token=secret&secret").unwrap();
    let expected = [
        "REDIS_URL: a parameter without a value has no effect",
        "REDIS_URL: the parameter token has no effect",
    ];
    assert_eq!(address.warnings, expected);
}
