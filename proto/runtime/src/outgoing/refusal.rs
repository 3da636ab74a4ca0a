//! Says why the certificate of a server is refused, and what to do. The same cause always
//! has the same text, so that a caller can log it once.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, OtherError};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

use super::Authorities;
use super::authorities::Source;
use super::failure::Explanation;
use crate::pem::validity_problem;

/// What a server has sent, and what it is checked against.
pub(super) struct Case<'a> {
    pub(super) certificate: &'a CertificateDer<'a>,
    pub(super) intermediates: &'a [CertificateDer<'a>],
    pub(super) name: &'a ServerName<'a>,
    pub(super) authorities: &'a Authorities,
    pub(super) sources: Vec<&'a Source>,
}

impl Case<'_> {
    pub(super) fn refusal(&self, error: &Error, now: UnixTime) -> Error {
        let text = match (error, parse_x509_certificate(self.certificate)) {
            (Error::InvalidCertificate(problem), Ok((_, certificate))) => {
                self.describe(problem, &certificate, now)
            }
            _ => "is damaged: give the server a new one".to_owned(),
        };
        refused(&text)
    }

    fn describe(
        &self,
        problem: &CertificateError,
        certificate: &X509Certificate<'_>,
        now: UnixTime,
    ) -> String {
        use CertificateError as Problem;
        let is_self_signed = certificate.subject().as_raw() == certificate.issuer().as_raw();
        match problem {
            Problem::Expired | Problem::ExpiredContext { .. } => format!(
                "has expired{}: renew it, or check the clock of this machine",
                self.dates(now)
            ),
            Problem::NotValidYet | Problem::NotValidYetContext { .. } => format!(
                "is not valid yet{}: check the clock of this machine",
                self.dates(now)
            ),
            Problem::NotValidForName | Problem::NotValidForNameContext { .. } => {
                self.other_names(problem, certificate)
            }
            Problem::InvalidPurpose | Problem::InvalidPurposeContext { .. } => {
                "is not meant for servers: issue it with extendedKeyUsage=serverAuth".to_owned()
            }
            _ if is_self_signed => self.untrusted("it seems to be self-signed", "that certificate"),
            // A bad signature comes from another authority with the same name.
            Problem::UnknownIssuer | Problem::BadSignature => self.unknown_issuer(certificate),
            _ if certificate.version() != X509Version::V3 => format!(
                "has the old format X.509 version 1, whose chain cannot be verified: issue it \
                 again with a subjectAltName (`openssl x509 -req -extfile FILE`), or {}",
                self.how_to_trust("that certificate itself")
            ),
            _ if certificate.is_ca() => "is a CA certificate: use it to sign a certificate for \
                                         the server, with basicConstraints=CA:FALSE"
                .to_owned(),
            Problem::UnsupportedSignatureAlgorithmContext { .. }
            | Problem::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
                "or its chain is signed with an algorithm that is not supported, such as SHA-1: \
                 issue it again with SHA-256 and {KEYS}"
            ),
            Problem::Other(rule) => broken_rule(rule),
            rule => broken_rule(rule),
        }
    }

    /// The date that is violated, in parentheses.
    fn dates(&self, now: UnixTime) -> String {
        let now = proto::time::UnixTime(now.as_secs().saturating_mul(1_000_000));
        let own = validity_problem(self.certificate, now).map(|date| format!(" ({date})"));
        let of_chain = || {
            let mut chain = self.intermediates.iter();
            let date = chain.find_map(|intermediate| validity_problem(intermediate, now))?;
            Some(format!(" (an intermediate certificate: {date})"))
        };
        own.or_else(of_chain).unwrap_or_default()
    }

    fn other_names(&self, problem: &CertificateError, certificate: &X509Certificate<'_>) -> String {
        let names = match problem {
            CertificateError::NotValidForNameContext { presented, .. } if !presented.is_empty() => {
                // Each has the form `DnsName("a")` or `IpAddress(1.2.3.4)`.
                let names = presented.iter().map(|name| {
                    let inner = name
                        .split_once('(')
                        .map_or(name.as_str(), |(_, inner)| inner);
                    inner.trim_matches(['"', ')'])
                });
                names.collect::<Vec<_>>().join(", ")
            }
            _ => format!("{}, without a subjectAltName", certificate.subject()),
        };
        format!(
            "is for other names ({}), not for {}: connect with a name in its subjectAltName, or add this one there",
            printable(&names),
            self.name.to_str()
        )
    }

    fn unknown_issuer(&self, certificate: &X509Certificate<'_>) -> String {
        let issuer = printable(&certificate.issuer().to_string());
        let what = format!("its issuer is {issuer}");
        let text = self.untrusted(&what, "the certificate of that authority");
        if !self.intermediates.is_empty() {
            return text;
        }
        format!(
            "{text}. If that is an intermediate authority, the server must send its certificate too (fullchain.pem)"
        )
    }

    fn untrusted(&self, what: &str, needed: &str) -> String {
        let advice = self.how_to_trust(needed);
        let mut text = format!("is not signed by a trusted authority ({what}): {advice}");
        for problem in self.sources.iter().filter_map(|source| source.problem()) {
            text += &format!(". Note that {problem}");
        }
        text
    }

    fn how_to_trust(&self, needed: &str) -> String {
        match self.authorities {
            Authorities::Process => format!(
                "name a file with {needed} in NODE_EXTRA_CA_CERTS, which adds to the authorities of the system, or in SSL_CERT_FILE, which replaces them"
            ),
            Authorities::Also(path) | Authorities::Only(path) => {
                format!("add {needed} to the CA file {}", path.display())
            }
        }
    }
}

const KEYS: &str = "a key of RSA with 2048 to 8192 bits, ECDSA with P-256 or P-384, or Ed25519";

/// The server has not proved that it has the key of its certificate.
pub(super) fn of_signature() -> Error {
    refused(&format!(
        "does not match the signature of the handshake, or its key is not supported: the server needs {KEYS}"
    ))
}

fn broken_rule(rule: &dyn std::fmt::Display) -> String {
    format!(
        "or its chain breaks a rule for certificates ({rule}): examine it with `openssl verify -x509_strict`, and issue it again"
    )
}

/// Unlike `InvalidCertificate`, `Other` shows the text also where a library only prints it.
fn refused(text: &str) -> Error {
    let text = format!("the server's certificate {text}");
    Error::Other(OtherError(Arc::new(Explanation(text))))
}

/// Text that a server has chosen, fit for one line of a log.
fn printable(text: &str) -> String {
    let characters = text.chars().filter(|character| !character.is_control());
    characters.take(200).collect()
}
