//! Shell: the folder with the key of the account, and the certificate.
//!
//! The certificate shares one file with its key and the URL of its authority, so one rename
//! replaces all three. Nothing here is irreplaceable: a file that cannot be used counts as missing.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use instant_acme::{CertificateIdentifier, Key};
use runtime::conditions::{self, of_gateways::ACME_FILE_NOT_STORED};
use runtime::pem::{Contents, Identity, unix_time};
use runtime::{directory, permissions};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{Der, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::{GeneralName, ParsedExtension};

use crate::core::acme::{Certificate, Scope};

const ACCOUNT: &str = "account.key";
const CERTIFICATE: &str = "certificate.pem";
/// Begins the first line of the certificate's file. Readers of PEM skip that line.
const DIRECTORY: &str = "Directory: ";

type Unusable = Box<dyn std::error::Error>;

/// The key of the account, as PEM. An authority finds or creates the account by it.
pub(super) struct AccountKey(String);

/// A certificate with its key.
pub(super) struct Issued {
    pub(super) key: CertifiedKey,
    pub(super) certificate: Certificate,
    /// How the authority knows it. `None`: it lacks the identifier of the authority's key.
    pub(super) identifier: Option<CertificateIdentifier<'static>>,
    /// The contents of its file.
    text: String,
}

/// The folder.
#[derive(Clone)]
pub(super) struct Store {
    folder: PathBuf,
    /// The contents that are not on disk yet, by the name of their file.
    unwritten: BTreeMap<&'static str, String>,
}

impl AccountKey {
    pub(super) fn parse(&self) -> Result<(Key, PrivateKeyDer<'static>), Unusable> {
        match Contents::read(self.0.as_bytes())?.keys()?.pop() {
            Some(PrivateKeyDer::Pkcs8(der)) => {
                Ok((Key::from_pkcs8_der(der.clone_key())?, der.into()))
            }
            _ => Err("the key is not in PKCS #8".into()),
        }
    }
}

impl Issued {
    /// Reads the answer of an authority. `key` and `chain` are PEM.
    pub(super) fn new(directory: &str, key: &str, chain: &str) -> Result<Self, Unusable> {
        Self::parse(format!("{DIRECTORY}{directory}\n{key}{chain}"))
    }

    fn parse(text: String) -> Result<Self, Unusable> {
        let contents = || Contents::read(text.as_bytes());
        let Identity { chain, key } =
            Identity::new(contents()?.certificates()?, contents()?.keys()?)?;
        let (_, own) = x509_parser::parse_x509_certificate(&chain[0])?;
        let names = own.subject_alternative_name()?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let domains = names.filter_map(|name| match name {
            GeneralName::DNSName(domain) => Some(domain.to_ascii_lowercase()),
            _ => None,
        });
        let directory = text.lines().find_map(|line| line.strip_prefix(DIRECTORY));
        let authority =
            own.iter_extensions()
                .find_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::AuthorityKeyIdentifier(authority) => {
                        authority.key_identifier.as_ref()
                    }
                    _ => None,
                });
        let identifier = authority.map(|authority| {
            CertificateIdentifier::new(
                Der::from_slice(authority.0),
                Der::from_slice(own.raw_serial()),
            )
        });
        let certificate = Certificate {
            scope: Scope {
                directory: directory.unwrap_or_default().to_owned(),
                domains: domains.collect(),
            },
            not_before: unix_time(own.validity().not_before.timestamp()),
            not_after: unix_time(own.validity().not_after.timestamp()),
        };
        Ok(Self {
            key: CertifiedKey::from_der(chain.clone(), key, &default_provider())?,
            certificate,
            identifier,
            text,
        })
    }
}

impl Store {
    pub(super) fn new(folder: PathBuf) -> Self {
        let unwritten = BTreeMap::new();
        Self { folder, unwritten }
    }

    /// The stored certificate.
    pub(super) fn certificate(&self) -> Option<Issued> {
        self.read(CERTIFICATE, Issued::parse)
    }

    /// The stored key, or a new one, which the next flush writes.
    pub(super) fn account(&mut self) -> AccountKey {
        let stored = self.read(ACCOUNT, |text| {
            let account = AccountKey(text);
            account.parse().map(|_| account)
        });
        stored.unwrap_or_else(|| {
            let key = rcgen::KeyPair::generate().expect("ring creates keys for P-256");
            self.unwritten.insert(ACCOUNT, key.serialize_pem());
            AccountKey(key.serialize_pem())
        })
    }

    /// Writes the key at once, which shows whether a certificate can be written.
    pub(super) fn write_now(&mut self, account: &AccountKey) -> io::Result<()> {
        self.unwritten.remove(ACCOUNT);
        write(&self.folder, ACCOUNT, &account.0)
    }

    /// Makes the next flush write a certificate.
    pub(super) fn keep(&mut self, issued: &Issued) {
        self.unwritten.insert(CERTIFICATE, issued.text.clone());
    }

    /// Writes what is not on disk yet. A failure is a condition until a later flush succeeds.
    pub(super) async fn flush(&mut self) {
        for (name, text) in self.unwritten.clone() {
            let folder = self.folder.clone();
            let written = tokio::task::spawn_blocking(move || write(&folder, name, &text)).await;
            let error = written.map_or_else(|error| Some(error.into()), Result::err);
            if error.is_none() {
                self.unwritten.remove(name);
            }
            let path = self.folder.join(name);
            conditions::set(ACME_FILE_NOT_STORED, &path.to_string_lossy(), error);
        }
    }

    fn read<T>(&self, name: &str, parse: impl FnOnce(String) -> Result<T, Unusable>) -> Option<T> {
        let path = self.folder.join(name);
        let parsed = match permissions::read(&path) {
            Ok(bytes) => parse(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) if error.kind() == ErrorKind::NotFound => return None,
            Err(error) => Err(error.into()),
        };
        let warn = |error: &Unusable| {
            tracing::warn!(file = %path.display(), %error, "the file cannot be used, so it will be replaced");
        };
        parsed.inspect_err(warn).ok()
    }
}

/// Replaces a file as a whole, also if the power fails.
fn write(folder: &Path, name: &str, text: &str) -> io::Result<()> {
    let new = folder.join(format!("{name}.new"));
    let replace = || {
        directory::create(folder)?;
        directory::remove(&new)?;
        let mut options = OpenOptions::new();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        directory::rename(&new, &folder.join(name))
    };
    replace().map_err(|error| permissions::explain(&new, error))
}
