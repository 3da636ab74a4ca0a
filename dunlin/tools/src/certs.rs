//! Certificates with which nodes authenticate each other: one authority per cluster,
//! and one certificate per node, signed by the authority. Any process with a certificate
//! can join as a node, so the key of the authority must not be on the servers.
//!
//! Each new certificate is verified as a peer would verify it. An authority whose key
//! does not match, or an invalid name, causes an error here and not when the cluster
//! starts.

use std::sync::Arc;
use std::time::Duration;

use dunlin_config::node_name;
use proto::app::Secret;
use proto::id::NodeId;
use proto::time::UnixTime;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use runtime::pem::{self, Contents, Identity};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName};

/// The DNS name in the certificates of all nodes.
const DOMAIN: &str = "node.dunlin";
/// How far the start of validity is in the past, because clocks differ and some machines
/// use local time as UTC.
const BACKDATED: Duration = Duration::from_secs(86_400);

/// A certificate and its key, as PEM.
#[derive(Debug)]
pub(crate) struct Pair {
    pub(crate) certificate: String,
    pub(crate) key: Secret,
}

impl Pair {
    fn identity(&self) -> Result<Identity, Error> {
        let unusable = |file| move |error: pem::Error| Error::Authority(file, error.to_string());
        let certificates = Contents::read(self.certificate.as_bytes());
        let certificates = certificates.and_then(Contents::certificates);
        let keys = Contents::read(self.key.expose().as_bytes()).and_then(Contents::keys);
        let (certificates, keys) = (
            certificates.map_err(unusable("ca.crt"))?,
            keys.map_err(unusable("ca.key"))?,
        );
        Identity::new(certificates, keys).map_err(unusable("ca.key"))
    }
}

/// Why a certificate could not be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Name(#[from] node_name::InvalidName),
    #[error("{0} is not a valid file of `dunlin certs init`: {1}")]
    Authority(&'static str, String),
    #[error("ca.key does not match ca.crt: {0}")]
    NotIssuedBy(rustls::Error),
    #[error("could not create a certificate: {0}")]
    Make(#[from] rcgen::Error),
}

/// The DNS name of one node, which its peers verify.
fn dns_name(name: &NodeId) -> String {
    format!("{}.{DOMAIN}", name.as_str().to_ascii_lowercase())
}

/// Creates a certificate authority.
pub(crate) fn authority(now: UnixTime, days: u32) -> Result<Pair, Error> {
    let mut params = valid(now, days);
    params
        .distinguished_name
        .push(DnType::CommonName, "Dunlin nodes");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;
    Ok(Pair {
        certificate: params.self_signed(&key)?.pem(),
        key: Secret::new(&key.serialize_pem()),
    })
}

/// Creates the certificate of a node, signed by the authority.
pub(crate) fn node(
    authority: &Pair,
    name: &NodeId,
    now: UnixTime,
    days: u32,
) -> Result<Pair, Error> {
    node_name::check(name)?;
    issue(authority, name, dns_name(name), now, days)
}

/// Creates one certificate for the names of all nodes, signed by the authority.
pub(crate) fn shared(authority: &Pair, now: UnixTime, days: u32) -> Result<Pair, Error> {
    let name = "nodes".parse().expect("a valid name");
    issue(authority, &name, format!("*.{DOMAIN}"), now, days)
}

/// `pattern`: the DNS name that must cover the node `name`.
fn issue(
    authority: &Pair,
    name: &NodeId,
    pattern: String,
    now: UnixTime,
    days: u32,
) -> Result<Pair, Error> {
    let Identity { chain, key } = authority.identity()?;
    let root = &chain[0];
    let signing =
        KeyPair::try_from(&key).map_err(|error| Error::Authority("ca.key", error.to_string()))?;
    let issuer = Issuer::from_ca_cert_der(root, signing)
        .map_err(|error| Error::Authority("ca.crt", error.to_string()))?;
    let usages = issuer.key_usages();
    if !usages.is_empty() && !usages.contains(&KeyUsagePurpose::KeyCertSign) {
        let why = "this is not the certificate of an authority".to_owned();
        return Err(Error::Authority("ca.crt", why));
    }
    let mut params = valid(now, days);
    params
        .distinguished_name
        .push(DnType::CommonName, name.as_str());
    for dns in [DOMAIN.to_owned(), pattern] {
        let dns = dns.try_into()?;
        params.subject_alt_names.push(rcgen::SanType::DnsName(dns));
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &issuer)?;
    check(root, certificate.der(), name, now)?;
    Ok(Pair {
        certificate: certificate.pem(),
        key: Secret::new(&key.serialize_pem()),
    })
}

fn valid(now: UnixTime, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now.secs());
    params.not_before = now - BACKDATED;
    params.not_after = now + Duration::from_secs(u64::from(days) * 86_400);
    params
}

/// Verifies the certificate of a node as its peers do.
fn check(
    root: &CertificateDer<'static>,
    certificate: &CertificateDer<'_>,
    name: &NodeId,
    now: UnixTime,
) -> Result<(), Error> {
    let mut roots = RootCertStore::empty();
    roots.add(root.clone()).map_err(Error::NotIssuedBy)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map_err(|error| Error::Authority("ca.crt", error.to_string()))?;
    let now = rustls::pki_types::UnixTime::since_unix_epoch(Duration::from_secs(now.secs()));
    for dns in [DOMAIN.to_owned(), dns_name(name)] {
        let dns = ServerName::try_from(dns)
            .map_err(|_| node_name::InvalidName(name.as_str().to_owned()))?;
        verifier
            .verify_server_cert(certificate, &[], &dns, &[], now)
            .map_err(Error::NotIssuedBy)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
