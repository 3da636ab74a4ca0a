//! Decides whether the certificate of a server is accepted. It differs from the verifier of
//! rustls where curl and Node.js connect and rustls does not: a certificate that is itself
//! trusted needs no chain, and one that is not verified may have any form.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use super::authorities::{Source, process};
use super::refusal::{self, Case};
use super::{Authorities, Verification};

#[derive(Debug, Clone)]
pub(super) struct Verifier {
    pub(super) wanted: Verification,
    pub(super) is_for_mastodon: bool,
    /// The file that `wanted` names.
    own: Option<Arc<Source>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        wanted: Verification,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, super::Error> {
        let own = match authorities(&wanted) {
            Some(Authorities::Also(path) | Authorities::Only(path)) => {
                let source = Arc::new(Source::file(path.clone())?);
                super::review::add_authorities(path, &source);
                Some(source)
            }
            Some(Authorities::Process) | None => None,
        };
        Ok(Self {
            wanted,
            is_for_mastodon: false,
            own,
            algorithms,
        })
    }

    fn check(&self, case: &Case<'_>, now: UnixTime) -> Result<(), Error> {
        let sources = case.sources.iter();
        let trusted: Vec<_> = sources.map(|source| source.certificates()).collect();
        let trusted = || trusted.iter().flat_map(|certificates| certificates.iter());
        let name = matches!(self.wanted, Verification::Full(_)).then_some(case.name);
        if trusted().any(|certificate| certificate == case.certificate) {
            return check_trusted(case.certificate, name, now);
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted().map(|der| CertificateDer::from(&der[..])));
        let parsed = ParsedCertificate::try_from(case.certificate)?;
        let (chain, algorithms) = (case.intermediates, self.algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, chain, now, algorithms)?;
        name.map_or(Ok(()), |name| verify_server_name(&parsed, name))
    }
}

fn authorities(verification: &Verification) -> Option<&Authorities> {
    match verification {
        Verification::Full(authorities) | Verification::Chain(authorities) => Some(authorities),
        Verification::None => None,
    }
}

/// Checks the dates, the purpose and the name of a certificate that is itself trusted.
fn check_trusted(
    der: &CertificateDer<'_>,
    name: Option<&ServerName<'_>>,
    now: UnixTime,
) -> Result<(), Error> {
    let certificate = parse(der)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let purposes = certificate.extended_key_usage();
    let purposes = purposes.map_err(|_| CertificateError::BadEncoding)?;
    if purposes.is_some_and(|purposes| !purposes.value.server_auth && !purposes.value.any) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    let Some(name) = name else {
        return Ok(());
    };
    if !matches!(certificate.subject_alternative_name(), Ok(None)) {
        return verify_server_name(&ParsedCertificate::try_from(der)?, name);
    }
    // By default, `openssl req -x509` writes the host only as the common name.
    let common_names = certificate.subject().iter_common_name();
    let mut common_names = common_names.filter_map(|common| common.as_str().ok());
    if common_names.any(|common| common.eq_ignore_ascii_case(&name.to_str())) {
        return Ok(());
    }
    Err(CertificateError::NotValidForName.into())
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let (_, certificate) =
        parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
    Ok(certificate)
}

/// The public key of a certificate of any version.
fn public_key(der: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    match ParsedCertificate::try_from(der) {
        Ok(parsed) => Ok(parsed.subject_public_key_info()),
        Err(_) => Ok(parse(der)?.public_key().raw.to_vec().into()),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_waived = self.is_for_mastodon && process().mastodon_unverified;
        let Some(authorities) = authorities(&self.wanted).filter(|_| !is_waived) else {
            return Ok(ServerCertVerified::assertion());
        };
        let mut sources: Vec<&Source> = self.own.as_deref().into_iter().collect();
        if !matches!(authorities, Authorities::Only(_)) {
            sources.extend(&process().sources);
        }
        let case = Case {
            certificate,
            intermediates,
            name,
            authorities,
            sources,
        };
        match self.check(&case, now) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(error) => Err(case.refusal(&error, now)),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key);
        let key = key.map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2, a scheme does not name the curve, so it has several algorithms.
        let schemes = self.algorithms.mapping.iter();
        let is_valid = schemes
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| algorithms.iter())
            .any(|algorithm| {
                key.verify_signature(*algorithm, message, signed.signature())
                    .is_ok()
            });
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or_else(refusal::of_signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            .map_err(|_| refusal::of_signature())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
