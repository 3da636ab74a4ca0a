use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::TlsAcceptor;

use super::*;

const HOST: &str = "db.example";
const WORKS: &str = "works";

/// A file that is removed at the end of the test.
struct File(PathBuf);

impl File {
    fn new(name: &str, content: impl AsRef<[u8]>) -> Self {
        let name = format!("dunlin-outgoing-{}-{name}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, content).unwrap();
        Self(path)
    }

    fn only(&self) -> Authorities {
        Authorities::Only(self.0.clone())
    }

    fn trusted(&self) -> Tls {
        Tls::new(Verification::Full(self.only()), None).unwrap()
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[derive(Clone)]
struct Server {
    chain: Vec<CertificateDer<'static>>,
    key: Vec<u8>,
    version: &'static SupportedProtocolVersion,
    /// The authority of the client certificates that it requires.
    clients: Option<CertificateDer<'static>>,
}

type Authority = CertifiedIssuer<'static, KeyPair>;

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn as_ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn authority(name: &str, parent: Option<&Authority>) -> Authority {
    let (mut params, key) = (named(name), KeyPair::generate().unwrap());
    as_ca(&mut params);
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn server(issuer: Option<&Authority>, change: impl FnOnce(&mut CertificateParams)) -> Server {
    let (mut params, key) = (named(HOST), KeyPair::generate().unwrap());
    change(&mut params);
    let certificate = match issuer {
        Some(issuer) => params.signed_by(&key, issuer),
        None => params.self_signed(&key),
    };
    Server {
        chain: vec![certificate.unwrap().into()],
        key: key.serialize_der(),
        version: &TLS13,
        clients: None,
    }
}

/// The certificate without its version and its extensions. Its signature no longer fits.
fn version_one(certificate: &[u8]) -> CertificateDer<'static> {
    fn elements(sequence: &[u8]) -> Vec<&[u8]> {
        let sizes = |der: &[u8]| match der[1] {
            0x81 => (3, usize::from(der[2])),
            0x82 => (4, usize::from(u16::from_be_bytes([der[2], der[3]]))),
            short => (2, usize::from(short)),
        };
        let (mut rest, mut all) = (&sequence[sizes(sequence).0..], Vec::new());
        while !rest.is_empty() {
            let (head, content) = sizes(rest);
            all.push(rest.split_off(..head + content).unwrap());
        }
        all
    }
    let sequence = |parts: &[&[u8]]| {
        let content = parts.concat();
        match u16::try_from(content.len()).unwrap().to_be_bytes() {
            [0, low] => [vec![0x30, 0x81, low], content].concat(),
            [high, low] => [vec![0x30, 0x82, high, low], content].concat(),
        }
    };
    let outer = elements(certificate);
    sequence(&[&sequence(&elements(outer[0])[1..7]), outer[1], outer[2]]).into()
}

impl Server {
    fn config(&self) -> ServerConfig {
        let provider = Arc::new(ring::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_protocol_versions(&[self.version]).unwrap();
        let builder = match self.clients.clone() {
            Some(authority) => {
                let mut roots = RootCertStore::empty();
                roots.add(authority).unwrap();
                let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
                builder.with_client_cert_verifier(clients.build().unwrap())
            }
            None => builder.with_no_client_auth(),
        };
        let key = PrivatePkcs8KeyDer::from(self.key.clone()).into();
        let key = ring::sign::any_supported_type(&key).unwrap();
        let certified = CertifiedKey::new(self.chain.clone(), key);
        builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
    }

    /// Asserts that a connection works, or fails with these words.
    async fn expect(&self, tls: &Tls, host: &str, words: &str) {
        let (near, far) = duplex(1 << 16);
        let serving = async {
            let mut stream = TlsAcceptor::from(Arc::new(self.config()))
                .accept(far)
                .await?;
            stream.write_all(b"!").await?;
            stream.flush().await?;
            io::Result::Ok(stream)
        };
        let asking = async { tls.connect(host, near).await?.read_u8().await };
        let said = match tokio::join!(asking, serving).0 {
            Ok(_) => WORKS.to_owned(),
            Err(error) => explain(&error).unwrap_or_else(|| panic!("not explained: {error}")),
        };
        assert!(said.contains(words), "expected {words:?}: {said}");
    }
}

#[tokio::test]
async fn a_chain_is_verified_and_each_flaw_is_explained() {
    let (root, stranger) = (authority("root", None), authority("stranger", None));
    let between = authority("between", Some(&root));
    let file = File::new("chain", root.pem());
    let (full, good) = (file.trusted(), server(Some(&root), |_| {}));
    let partial = server(Some(&between), |_| {});
    let mut complete = partial.clone();
    complete.chain.push(between.der().clone());
    let for_clients = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (server, words) in [
        (good.clone(), WORKS),
        (complete, WORKS),
        (partial, "must send its certificate too"),
        (server(Some(&stranger), |_| {}), "its issuer is CN=stranger"),
        (server(None, as_ca), "self-signed"),
        (server(Some(&root), as_ca), "is a CA certificate"),
        (
            server(Some(&root), |params| {
                params.not_after = date_time_ymd(2001, 1, 1)
            }),
            "has expired (it expired on",
        ),
        (
            server(Some(&root), |params| {
                params.not_before = date_time_ymd(3001, 1, 1)
            }),
            "is not valid yet",
        ),
        (
            server(Some(&root), |params| {
                params.extended_key_usages = for_clients
            }),
            "not meant for servers",
        ),
    ] {
        server.expect(&full, HOST, words).await;
    }
    good.expect(&full, "[::1]", "other names (db.example), not for ::1")
        .await;
    let chain = Tls::new(Verification::Chain(file.only()), None).unwrap();
    good.expect(&chain, "other.example", WORKS).await;
    server(Some(&stranger), |_| {})
        .expect(&chain, HOST, "not signed by")
        .await;
}

#[tokio::test]
async fn a_certificate_that_is_itself_trusted_needs_its_name_dates_and_key() {
    let without_names = |params: &mut CertificateParams| params.subject_alt_names.clear();
    let expired = |params: &mut CertificateParams| params.not_after = date_time_ymd(2001, 1, 1);
    for (server, host, words) in [
        (server(None, as_ca), HOST, WORKS),
        (server(None, as_ca), "other.example", "other names"),
        (server(None, without_names), HOST, WORKS),
        (server(None, without_names), "other.example", "other names"),
        (server(None, expired), HOST, "has expired"),
    ] {
        let file = File::new("itself", &server.chain[0]);
        server.expect(&file.trusted(), host, words).await;
    }
    for version in [&TLS12, &TLS13] {
        let impostor = Server {
            version,
            key: KeyPair::generate().unwrap().serialize_der(),
            ..server(None, as_ca)
        };
        let file = File::new("itself", &impostor.chain[0]);
        impostor
            .expect(&file.trusted(), HOST, "does not match the signature")
            .await;
    }
}

#[tokio::test]
async fn version_one_works_without_verification_and_is_explained_with_it() {
    let root = authority("root", None);
    let (file, mut old) = (File::new("old", root.pem()), server(Some(&root), |_| {}));
    old.chain = vec![version_one(&old.chain[0])];
    let unverified = Tls::new(Verification::None, None).unwrap();
    for version in [&TLS12, &TLS13] {
        old.version = version;
        old.expect(&unverified, "other.example", WORKS).await;
        old.expect(&file.trusted(), HOST, "X.509 version 1").await;
    }
}

#[tokio::test]
async fn a_renewed_file_counts_and_a_broken_one_does_not() {
    let (first, second) = (authority("first", None), authority("the second", None));
    let file = File::new("renewed", first.pem());
    let (tls, renewed) = (file.trusted(), server(Some(&second), |_| {}));
    renewed.expect(&tls, HOST, "not signed by").await;
    std::fs::write(&file.0, second.pem() + &first.pem()).unwrap();
    renewed.expect(&tls, HOST, WORKS).await;
    std::fs::write(&file.0, "-----BEGIN CERTIFICATE-----").unwrap();
    renewed.expect(&tls, HOST, WORKS).await;
    server(None, as_ca)
        .expect(&tls, HOST, "a part of the file is missing")
        .await;
}

#[tokio::test]
async fn a_client_certificate_is_sent_and_its_lack_is_explained() {
    let root = authority("root", None);
    let client = server(Some(&root), |_| {});
    let (certificate, key) = (
        File::new("crt", &client.chain[0]),
        File::new("key", &client.key),
    );
    let files = ClientCertificate {
        certificate: certificate.0.clone(),
        key: key.0.clone(),
    };
    for version in [&TLS12, &TLS13] {
        let strict = Server {
            version,
            clients: Some(root.der().clone()),
            ..client.clone()
        };
        for (files, words) in [
            (Some(files.clone()), WORKS),
            (None, "requires a client certificate"),
        ] {
            strict
                .expect(&Tls::new(Verification::None, files).unwrap(), HOST, words)
                .await;
        }
    }
}

#[tokio::test]
async fn servers_without_a_common_tls_are_explained() {
    let tls = Tls::new(Verification::None, None).unwrap();
    let alert = |number: u8| vec![21, 3, 3, 0, 2, 2, number];
    for (answer, words) in [
        (
            b"HTTP/1.1 400 Bad Request\r\n".to_vec(),
            "does not use TLS at this port",
        ),
        (alert(70), "no version of TLS in common"),
        (alert(40), "no cipher in common"),
        (Vec::new(), "ended during the handshake"),
    ] {
        let (near, mut far) = duplex(1 << 16);
        far.write_all(&answer).await.unwrap();
        far.shutdown().await.unwrap();
        let said = tls.connect(HOST, near).await.unwrap_err().to_string();
        assert!(said.contains(words), "{said}");
    }
    let (near, _far) = duplex(1 << 16);
    let silence = tls.connect_within(Duration::ZERO, HOST, near).await;
    assert_eq!(silence.unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert_eq!(explain(&io::Error::other("not TLS")), None);
}
