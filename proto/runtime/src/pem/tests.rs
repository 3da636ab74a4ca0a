use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_ED25519,
};

use super::*;

/// A certificate, the intermediate that signed it, the root, and the key of the
/// certificate.
struct TestChain {
    own: String,
    between: String,
    root: String,
    key: String,
    request: String,
}

fn made() -> TestChain {
    let params = |name: &str, authority: bool| {
        let mut params = CertificateParams::new([format!("{name}.example")]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        if authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    };
    let new_key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(params("root", true), new_key()).unwrap();
    let between = CertifiedIssuer::signed_by(params("between", true), new_key(), &root).unwrap();
    let key = new_key();
    let own = params("own", false).signed_by(&key, &between).unwrap();
    let request = params("own", false).serialize_request(&key).unwrap();
    TestChain {
        own: own.pem(),
        between: between.pem(),
        root: root.pem(),
        key: key.serialize_pem(),
        request: request.pem().unwrap(),
    }
}

fn identity(certificates: &[u8], keys: &[u8]) -> Result<Identity, Error> {
    let certificates = Contents::read(certificates)?.certificates()?;
    Identity::new(certificates, Contents::read(keys)?.keys()?)
}

#[test]
fn files_are_read_as_people_save_them() {
    let TestChain {
        own,
        between,
        root,
        key,
        ..
    } = made();
    let plain = own.clone() + &between + &root;
    let expected = identity(plain.as_bytes(), key.as_bytes()).unwrap();
    assert_eq!(expected.chain.len(), 3);
    let utf16 = |text: &str| -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let one_line = |text: &str| text.replace('\n', "\\n");
    for certificates in [
        format!("\u{feff}{plain}").into_bytes(),
        plain.replace('\n', "\r\n").into_bytes(),
        plain.replace('\n', "\n\n").into_bytes(),
        plain.replace('\n', "\n  ").into_bytes(),
        one_line(&plain).into_bytes(),
        utf16(&plain),
        // Joined by `cat`, with byte-order marks and without line ends.
        [own.trim_end(), between.trim_end(), root.trim_end()]
            .concat()
            .into_bytes(),
        [own.trim_end(), "\u{feff}", &between, &root]
            .concat()
            .into_bytes(),
        format!("subject=CN = own\n{own}Bag Attributes\n    name: x\n{between}{root}bye")
            .into_bytes(),
        [&*key, &own, &between, &root].concat().into_bytes(),
        [&*between, &own, &root].concat().into_bytes(),
        [&*root, &between, &own].concat().into_bytes(),
    ] {
        let read = identity(&certificates, key.as_bytes())
            .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&certificates)));
        assert_eq!(read.chain, expected.chain);
    }
    let other = KeyPair::generate_for(&PKCS_ED25519)
        .unwrap()
        .serialize_pem();
    for keys in [
        format!("\u{feff}{key}").into_bytes(),
        key.replace('\n', "\r\n").trim_end().as_bytes().to_vec(),
        one_line(&key).into_bytes(),
        utf16(&key),
        [&*own, &key].concat().into_bytes(),
        [&*other, &key].concat().into_bytes(),
        expected.key.secret_der().to_vec(),
    ] {
        assert_eq!(identity(plain.as_bytes(), &keys).unwrap().key, expected.key);
    }
    // As written by OpenSSL with `-trustout`.
    let trusted = STANDARD.encode([&*expected.chain[0], &[0x30, 0]].concat());
    let trusted = format!(
        "-----BEGIN TRUSTED CERTIFICATE-----\n{trusted}\n-----END TRUSTED CERTIFICATE-----\n"
    );
    for certificate in [&*expected.chain[0], trusted.as_bytes()] {
        let read = identity(certificate, key.as_bytes()).unwrap();
        assert_eq!(read.chain, expected.chain[..1]);
    }
}

#[test]
fn messages_name_the_cause_and_no_key() {
    let TestChain {
        own, key, request, ..
    } = made();
    let other = made().key;
    let locked =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
    let half = &key[..key.len() / 2];
    for (certificate, key, cause) in [
        (&*own, locked, "password"),
        (&own, old, "password"),
        (&own, &own, "no private key in it, but a certificate"),
        (&own, "", "no private key"),
        (&own, half, "no end"),
        (&own, &key.replace("\nM", "\n!"), "damaged"),
        (&own, &other, "does not belong"),
        (&own, "\u{0}\u{1}", "pkcs12"),
        (&own, "0\u{3}\u{2}\u{1}\u{3}\u{0}", "pkcs12"),
        (
            &own,
            "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----",
            "2048 to 8192 bits",
        ),
        (&request, &key, "certificate request"),
        (&key, &key, "no certificate in it, but a private key"),
        ("nonsense", &key, "no certificate"),
    ] {
        let error = identity(certificate.as_bytes(), key.as_bytes()).unwrap_err();
        let error = error.to_string();
        assert!(error.contains(cause), "{cause}: {error}");
        let secret = key.lines().nth(1).filter(|line| line.len() > 4);
        assert!(secret.is_none_or(|line| !error.contains(line)), "{error}");
    }
}

#[test]
fn certificates_are_invalid_outside_their_period() {
    let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
    params.not_before = rcgen::date_time_ymd(2026, 1, 1);
    params.not_after = rcgen::date_time_ymd(2026, 3, 1);
    let made = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
    let at = |secs: u64| validity_problem(made.der(), UnixTime(secs * 1_000_000));
    assert!(at(1_767_000_000).unwrap().contains("not valid before"));
    assert_eq!(at(1_770_000_000), None);
    assert!(at(1_780_000_000).unwrap().contains("expired"));
    let later = rcgen::generate_simple_self_signed(["b.example".to_owned()]).unwrap();
    let chain = [later.cert.der().clone(), made.der().clone()];
    let first_of_march = UnixTime(1_772_323_200 * 1_000_000);
    let Expiry { at, lifetime } = expiry(&chain).unwrap();
    assert_eq!((at, lifetime.as_secs()), (first_of_march, 59 * 86_400));
    assert_eq!(expiry(&[]), None);
}

#[test]
fn the_expiry_of_a_short_certificate_is_near_in_the_last_sixth_of_its_lifetime() {
    let hours = |hours: u64| Duration::from_secs(hours * 3_600);
    for (lifetime, last_calm) in [(160, 27), (45 * 24, 180), (90 * 24, 14 * 24)] {
        let is_near = |left: u64| {
            let (at, lifetime) = (UnixTime(hours(left).as_micros() as u64), hours(lifetime));
            Expiry { at, lifetime }.is_near(UnixTime(0))
        };
        assert_eq!(
            [last_calm, last_calm - 1].map(is_near),
            [false, true],
            "{lifetime}"
        );
    }
}

#[test]
fn renewal_is_due_within_two_weeks_of_the_expiry() {
    let chain = Contents::read(made().own.as_bytes())
        .unwrap()
        .certificates()
        .unwrap();
    let end = expiry(&chain).unwrap().at.0;
    let due = |hours_left: i64| {
        renewal_due(
            &chain,
            UnixTime(end.saturating_add_signed(-hours_left * 3_600_000_000)),
        )
    };
    assert_eq!(due(14 * 24), None);
    assert_eq!(due(14 * 24 - 1).unwrap(), "it expires in 13 days");
    assert_eq!(due(47).unwrap(), "it expires in 47 h");
    assert!(due(-1).unwrap().starts_with("it expired on"));
}
