//! The certificate of this process, which is read again whenever a server asks for it.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring;
use rustls::sign::CertifiedKey;

use super::authorities::contents;
use super::{ClientCertificate, Error};
use crate::pem::Identity;

#[derive(Debug)]
pub(super) struct Resolver {
    files: ClientCertificate,
    last: Mutex<Arc<CertifiedKey>>,
}

impl Resolver {
    pub(super) fn new(files: ClientCertificate) -> Result<Self, Error> {
        let last = Mutex::new(read(&files)?);
        super::review::add_certificate(&files);
        Ok(Self { files, last })
    }
}

impl ResolvesClientCert for Resolver {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(renewed) = read(&self.files) {
            *last = renewed;
        }
        Some(Arc::clone(&last))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// A certificate and its key, which must belong together.
pub(super) fn read(files: &ClientCertificate) -> Result<Arc<CertifiedKey>, Error> {
    let refused = |what, path: &Path, reason| Error {
        what,
        path: path.to_owned(),
        reason,
    };
    let of_certificate = |reason| refused("client certificate", &files.certificate, reason);
    let of_key = |reason| refused("key of the client certificate", &files.key, reason);
    let chain = contents(&files.certificate)
        .map_err(of_certificate)?
        .certificates();
    let chain = chain.map_err(|error| of_certificate(error.to_string()))?;
    let keys = contents(&files.key).map_err(of_key)?.keys();
    let identity = keys.and_then(|keys| Identity::new(chain, keys));
    let identity = identity.map_err(|error| of_key(error.to_string()))?;
    let key = ring::sign::any_supported_type(&identity.key);
    let key = key.map_err(|error| of_key(error.to_string()))?;
    Ok(Arc::new(CertifiedKey::new(identity.chain, key)))
}
