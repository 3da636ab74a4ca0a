//! Reads certificates and keys from files. No other code reads PEM.
//!
//! Real files are joined by `cat` without a line end between them, saved by Notepad,
//! surrounded by copied text, or have the chain in another order than TLS needs. All of
//! these work. If something is missing, the error names what the file has instead. No
//! message repeats any part of a key.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use x509_parser::parse_x509_certificate;

use proto::text::{EncodingError, decode};
use proto::time::UnixTime;

/// The beginning of a block.
const BEGIN: &str = "-----BEGIN ";
/// The days before its expiry at which a long-lived certificate needs attention, as in the alert.
pub const RENEW_DAYS: u64 = 14;

/// The certificates and keys of a file, in the order of the file.
#[derive(Debug, Default)]
pub struct Contents {
    certificates: Vec<CertificateDer<'static>>,
    keys: Vec<PrivateKeyDer<'static>>,
    /// Whether a key is protected by a password.
    locked: bool,
    /// Labels of all other blocks.
    others: Vec<String>,
}

/// Why a file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Neither text, nor a certificate or key in DER.
    #[error(
        "it is neither PEM nor DER; convert a .p12 or .pfx file with `openssl pkcs12 -in FILE -nodes -out FILE.pem`"
    )]
    Binary,
    /// A block has no end.
    #[error("the block {0} has no end; a part of the file is missing")]
    CutOff(String),
    /// A block is not valid Base64.
    #[error("the block {0} is damaged: it is not Base64")]
    Damaged(String),
    /// There is no certificate.
    #[error("there is no certificate in it, {0}")]
    NoCertificate(String),
    /// There is no key.
    #[error("there is no private key in it, {0}")]
    NoKey(String),
    /// The key is protected by a password.
    #[error(
        "the private key has a password (it is encrypted); write it without one: `openssl pkey -in FILE -out NEW`"
    )]
    Locked,
    /// TLS does not support this kind of key.
    #[error(
        "the private key cannot be used; use RSA with 2048 to 8192 bits, ECDSA with P-256 or P-384, or Ed25519"
    )]
    BadKey,
    /// The key belongs to another certificate.
    #[error("the private key does not belong to the certificate")]
    OtherKey,
}

/// A certificate with its intermediate certificates, in the order that TLS needs, and its
/// key.
#[derive(Debug)]
pub struct Identity {
    /// The certificate comes first.
    pub chain: Vec<CertificateDer<'static>>,
    /// The key of the certificate.
    pub key: PrivateKeyDer<'static>,
}

impl Contents {
    /// Reads a file.
    ///
    /// # Errors
    /// When it is not text, or a block is damaged.
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let text = match decode(bytes) {
            Ok(text) => text,
            // The text around the blocks may have any encoding.
            Err(EncodingError)
                if bytes
                    .windows(BEGIN.len())
                    .any(|window| window == BEGIN.as_bytes()) =>
            {
                String::from_utf8_lossy(bytes)
            }
            Err(EncodingError) => return Self::binary(bytes),
        };
        let mut contents = Self::default();
        let mut rest = &*text;
        while let Some((_, begun)) = rest.split_once(BEGIN) {
            let (label, begun) = begun.split_once("-----").unwrap_or((begun, ""));
            let label: String = label.chars().take(40).collect();
            let (body, after) = begun
                .split_once("-----END ")
                .filter(|(body, _)| !body.contains(BEGIN))
                .ok_or_else(|| Error::CutOff(label.clone()))?;
            contents.take(label, body)?;
            rest = after;
        }
        Ok(contents)
    }

    fn take(&mut self, label: String, body: &str) -> Result<(), Error> {
        // Values that were copied through an environment variable contain `\n` as two
        // characters.
        let body = body.replace("\\r", "").replace("\\n", "\n");
        let (headers, lines): (Vec<_>, Vec<_>) = body.lines().partition(|line| line.contains(':'));
        if label == "ENCRYPTED PRIVATE KEY"
            || headers.iter().any(|header| header.contains("ENCRYPTED"))
        {
            self.locked = true;
            return Ok(());
        }
        let data = || {
            let data: String = lines.concat().split_whitespace().collect();
            STANDARD
                .decode(data)
                .map_err(|_| Error::Damaged(label.clone()))
        };
        match label.as_str() {
            "CERTIFICATE" | "X509 CERTIFICATE" => self.certificates.push(data()?.into()),
            "PRIVATE KEY" => self.keys.push(PrivatePkcs8KeyDer::from(data()?).into()),
            "RSA PRIVATE KEY" => self.keys.push(PrivatePkcs1KeyDer::from(data()?).into()),
            "EC PRIVATE KEY" => self.keys.push(PrivateSec1KeyDer::from(data()?).into()),
            // OpenSSL appends the purposes for which the certificate is trusted.
            "TRUSTED CERTIFICATE" => {
                let mut data = data()?;
                let behind = parse_x509_certificate(&data).map_or(0, |(behind, _)| behind.len());
                data.truncate(data.len() - behind);
                self.certificates.push(data.into());
            }
            // The curve of the key that follows. The key names it too.
            "EC PARAMETERS" => {}
            _ => self.others.push(label),
        }
        Ok(())
    }

    /// Reads a certificate or a key in DER.
    fn binary(bytes: &[u8]) -> Result<Self, Error> {
        let mut contents = Self::default();
        if parse_x509_certificate(bytes).is_ok() {
            contents.certificates.push(bytes.to_vec().into());
        } else {
            let key = PrivateKeyDer::try_from(bytes.to_vec()).map_err(|_| Error::Binary)?;
            // Other formats can begin like a key.
            let provider = default_provider().key_provider;
            let usable = provider.load_private_key(key.clone_key());
            usable.map_err(|_| Error::Binary)?;
            contents.keys.push(key);
        }
        Ok(contents)
    }

    /// Describes what the file has instead.
    fn describe_contents(&self) -> String {
        let others = self.others.iter().map(|label| match label.as_str() {
            "CERTIFICATE REQUEST" | "NEW CERTIFICATE REQUEST" => {
                "a certificate request, which an authority has to sign first"
            }
            "OPENSSH PRIVATE KEY" => "a key for SSH",
            "PKCS7" => "PKCS #7, which `openssl pkcs7 -print_certs` converts",
            label => label,
        });
        let found: Vec<&str> = [
            (!self.certificates.is_empty()).then_some("a certificate"),
            (self.locked || !self.keys.is_empty()).then_some("a private key"),
        ]
        .into_iter()
        .flatten()
        .chain(others)
        .collect();
        if found.is_empty() {
            "nor any other block that begins with -----BEGIN".into()
        } else {
            format!("but {}", found.join(", "))
        }
    }

    /// The certificates.
    ///
    /// # Errors
    /// When there is none.
    pub fn certificates(self) -> Result<Vec<CertificateDer<'static>>, Error> {
        if self.certificates.is_empty() {
            return Err(Error::NoCertificate(self.describe_contents()));
        }
        Ok(self.certificates)
    }

    /// The private keys.
    ///
    /// # Errors
    /// When there is none, or a key is protected by a password.
    pub fn keys(self) -> Result<Vec<PrivateKeyDer<'static>>, Error> {
        if !self.keys.is_empty() {
            return Ok(self.keys);
        }
        Err(if self.locked {
            Error::Locked
        } else {
            Error::NoKey(self.describe_contents())
        })
    }
}

impl Identity {
    /// Finds the certificate that one of the keys belongs to, and puts the others after it,
    /// each before the certificate that signed it.
    ///
    /// # Errors
    /// When no key belongs to any of the certificates, or no key can be used.
    pub fn new(
        certificates: Vec<CertificateDer<'static>>,
        keys: Vec<PrivateKeyDer<'static>>,
    ) -> Result<Self, Error> {
        let provider = default_provider().key_provider;
        let mut problem = Error::OtherKey;
        for key in keys {
            let Ok(signing) = provider.load_private_key(key.clone_key()) else {
                problem = Error::BadKey;
                continue;
            };
            // `CertifiedKey::keys_match` cannot read X.509 version 1.
            let belongs = |certificate: &CertificateDer<'static>| {
                let pair = parse_x509_certificate(certificate)
                    .ok()
                    .zip(signing.public_key());
                pair.is_some_and(|((_, parsed), key)| parsed.public_key().raw == key.as_ref())
            };
            if let Some(own) = certificates.iter().position(belongs) {
                let chain = in_order(certificates, own);
                return Ok(Self { chain, key });
            }
        }
        Err(problem)
    }
}

/// The certificate at `own`, the one that signed it, and so on; then the rest.
fn in_order(
    mut certificates: Vec<CertificateDer<'static>>,
    own: usize,
) -> Vec<CertificateDer<'static>> {
    let issuer_and_subject = |certificate: &CertificateDer<'_>| {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        let (issuer, subject) = (parsed.issuer().as_raw(), parsed.subject().as_raw());
        Some((issuer.to_vec(), subject.to_vec()))
    };
    let mut chain = vec![certificates.remove(own)];
    while let Some((issuer, _)) = chain.last().and_then(issuer_and_subject) {
        let signed = |certificate: &CertificateDer<'static>| {
            issuer_and_subject(certificate).is_some_and(|(_, subject)| subject == issuer)
        };
        let Some(next) = certificates.iter().position(signed) else {
            break;
        };
        chain.push(certificates.remove(next));
    }
    chain.append(&mut certificates);
    chain
}

/// Why clients would reject a certificate at this time because of its validity period.
pub fn validity_problem(certificate: &CertificateDer<'_>, now: UnixTime) -> Option<String> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let validity = parsed.validity();
    let now = i64::try_from(now.secs()).ok()?;
    if validity.not_after.timestamp() < now {
        return Some(format!("it expired on {}", validity.not_after));
    }
    let early = validity.not_before.timestamp() > now;
    early.then(|| format!("it is not valid before {}", validity.not_before))
}

/// When a certificate expires, and for how long it was issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    /// The end of its lifetime.
    pub at: UnixTime,
    /// The time from its beginning to its end.
    pub lifetime: Duration,
}

impl Expiry {
    /// Whether the certificate should have been renewed: less than [`RENEW_DAYS`] are left, and less
    /// than a sixth of its lifetime. Authorities renew short certificates later than those days.
    pub fn is_near(self, now: UnixTime) -> bool {
        let days = Duration::from_secs(RENEW_DAYS * 86_400);
        self.at.since(now) < days.min(self.lifetime / 6)
    }
}

/// The expiry of a certificate, or that of one of its intermediate certificates if it is earlier.
pub fn expiry(chain: &[CertificateDer<'_>]) -> Option<Expiry> {
    let expiry = |certificate: &CertificateDer<'_>| {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        let validity = parsed.validity();
        let at = unix_time(validity.not_after.timestamp());
        let lifetime = at.since(unix_time(validity.not_before.timestamp()));
        Some(Expiry { at, lifetime })
    };
    chain.iter().filter_map(expiry).min()
}

/// A time of a certificate or an authority, from its seconds. One before 1970 counts as 1970.
pub fn unix_time(secs: i64) -> UnixTime {
    UnixTime(
        u64::try_from(secs)
            .unwrap_or_default()
            .saturating_mul(1_000_000),
    )
}

/// Why a chain has to be renewed: it has expired, or its expiry [is near](Expiry::is_near).
pub fn renewal_due(chain: &[CertificateDer<'_>], now: UnixTime) -> Option<String> {
    let expiry = expiry(chain)?;
    let untimely = chain
        .iter()
        .find_map(|certificate| validity_problem(certificate, now));
    untimely.or_else(|| {
        expiry
            .is_near(now)
            .then(|| match expiry.at.since(now).as_secs() / 3_600 {
                hours @ 0..48 => format!("it expires in {hours} h"),
                hours => format!("it expires in {} days", hours / 24),
            })
    })
}

/// The metric with the time of an [`Expiry`] in seconds, and its description. Gateways and nodes have
/// it, and differ in its label `use`: `client` or `node`.
pub const EXPIRY_METRIC: (&str, &str) = (
    "dunlin_certificate_expiry_timestamp_seconds",
    "When the certificate expires that this process currently uses, in seconds since 1970, by use: for `client` connections, or between nodes (`node`).",
);
/// The metric with the lifetime of an [`Expiry`], which has the labels of [`EXPIRY_METRIC`].
pub const LIFETIME_METRIC: (&str, &str) = (
    "dunlin_certificate_lifetime_seconds",
    "For how long the certificate was issued that this process currently uses, by use.",
);

#[cfg(test)]
mod tests;
