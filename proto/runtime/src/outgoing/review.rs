//! Finds the files of outgoing TLS that cannot be used or expire soon. Handshakes alone would
//! find them too late, because a connection can last for months.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use proto::time::UnixTime;

use super::authorities::{Source, process};
use super::{ClientCertificate, Error, client_certificate};
use crate::conditions::of_processes::{CERTIFICATE_EXPIRES_SOON, OUTGOING_FILE_REJECTED};
use crate::{conditions, pem};

/// The files that settings name, by path. One file can have both purposes.
#[derive(Clone)]
struct Files {
    authorities: BTreeMap<PathBuf, Arc<Source>>,
    certificates: BTreeMap<PathBuf, ClientCertificate>,
}

static FILES: Mutex<Files> = Mutex::new(Files {
    authorities: BTreeMap::new(),
    certificates: BTreeMap::new(),
});

pub(super) fn add_authorities(path: &Path, source: &Arc<Source>) {
    add(path, |files, path| {
        files
            .authorities
            .entry(path)
            .or_insert_with(|| Arc::clone(source));
    });
}

pub(super) fn add_certificate(certificate: &ClientCertificate) {
    add(&certificate.certificate, |files, path| {
        files.certificates.insert(path, certificate.clone());
    });
}

fn add(path: &Path, insert: impl FnOnce(&mut Files, PathBuf)) {
    // PEM text in a URL is a file that exists only for one handshake.
    if !crate::system::PrivateFile::has_path(path) {
        insert(
            &mut FILES.lock().unwrap_or_else(PoisonError::into_inner),
            path.into(),
        );
    }
}

/// Reads the files, and raises or ends their conditions. A server calls it every few seconds.
pub fn review() {
    let files = FILES.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let named = files.authorities.values().map(Arc::as_ref);
    let mut problems: BTreeMap<&Path, Option<Error>> = named
        .chain(&process().sources)
        .filter_map(Source::review)
        .collect();
    for (path, certificate) in &files.certificates {
        let read = client_certificate::read(certificate);
        if let Ok(read) = &read {
            let due = pem::renewal_due(&read.cert, UnixTime::now());
            conditions::set(CERTIFICATE_EXPIRES_SOON, &path.to_string_lossy(), due);
        }
        problems.insert(path, read.err());
    }
    for (path, problem) in problems {
        let cause =
            problem.map(|problem| format!("{problem}; its last valid content, if any, is used"));
        conditions::set(OUTGOING_FILE_REJECTED, &path.to_string_lossy(), cause);
    }
}
