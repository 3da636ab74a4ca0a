//! What a process presents to a server: a user, a token, or a credentials file.
//!
//! The file is read for each connection, because it is renewed while a process runs. If it cannot
//! be used at that moment, for example because it is being written, its last valid content is used.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use async_nats::{Auth, AuthError};
use nkeys::KeyPair;

use super::access::{ConnectError, LoginKind, read};

use super::servers::Identity;
use crate::conditions::{self, of_processes::OUTGOING_FILE_REJECTED};
use proto::text::decode;

/// The secrets of a process. It has no `Debug`, so that they cannot be logged.
pub(super) enum Login {
    Anonymous,
    Url(Identity),
    File {
        path: PathBuf,
        last: Box<Mutex<Credentials>>,
    },
}

/// The content of a credentials file.
pub(super) struct Credentials {
    /// `None`: the server knows the user by the public key.
    jwt: Option<String>,
    key: KeyPair,
}

impl Login {
    /// Fails if the file cannot be used now.
    pub(super) fn new(
        identity: Option<Identity>,
        file: Option<&Path>,
    ) -> Result<Self, ConnectError> {
        match (identity, file) {
            (None, None) => Ok(Self::Anonymous),
            (Some(identity), None) => Ok(Self::Url(identity)),
            (None, Some(path)) => Ok(Self::File {
                last: Box::new(Mutex::new(Credentials::read(path)?)),
                path: path.to_owned(),
            }),
            (Some(_), Some(_)) => Err(ConnectError::TwoIdentities),
        }
    }

    pub(super) fn kind(&self) -> LoginKind {
        match self {
            Self::Anonymous => LoginKind::Anonymous,
            Self::Url(Identity::User { .. }) => LoginKind::User,
            Self::Url(Identity::Token(_)) => LoginKind::Token,
            Self::File { last, .. } => {
                let last = last.lock().unwrap_or_else(PoisonError::into_inner);
                last.jwt
                    .as_ref()
                    .map_or(LoginKind::Nkey, |_| LoginKind::Credentials)
            }
        }
    }

    /// Reads the credentials file again, if there is one.
    pub(super) fn renew(&self) {
        let Self::File { path, last } = self else {
            return;
        };
        let renewed = Credentials::read(path)
            .map(|renewed| *last.lock().unwrap_or_else(PoisonError::into_inner) = renewed)
            .map_err(|error| format!("{error}; its last valid content is used"));
        conditions::set(
            OUTGOING_FILE_REJECTED,
            &path.to_string_lossy(),
            renewed.err(),
        );
    }

    /// The answer to a server that has sent this nonce.
    pub(super) fn answer(&self, nonce: &[u8]) -> Result<Auth, AuthError> {
        let mut auth = Auth::new();
        match self {
            Self::Anonymous => {}
            Self::Url(Identity::User { name, password }) => {
                auth.username = Some(name.clone());
                auth.password = Some(password.clone());
            }
            Self::Url(Identity::Token(token)) => auth.token = Some(token.clone()),
            Self::File { last, .. } => {
                self.renew();
                let last = last.lock().unwrap_or_else(PoisonError::into_inner);
                let signed = last.key.sign(nonce);
                auth.signature = Some(signed.map_err(|_| AuthError::new("signing nonce"))?);
                auth.nkey = last.jwt.is_none().then(|| last.key.public_key());
                auth.jwt.clone_from(&last.jwt);
            }
        }
        Ok(auth)
    }
}

impl Credentials {
    fn read(path: &Path) -> Result<Self, ConnectError> {
        let bytes = read("NATS credentials file", path)?;
        let credentials = decode(&bytes).ok().and_then(|text| Self::parse(&text));
        credentials.ok_or_else(|| ConnectError::NotCredentials(path.to_owned()))
    }

    /// Extracts the two secrets, whatever text surrounds them. The errors of the library could
    /// contain a part of a secret, so they are dropped.
    fn parse(text: &str) -> Option<Self> {
        let words = || {
            let words = text.split_whitespace();
            words.map(|word| word.trim_matches(['"', '\'']))
        };
        let seed = words().find(|word| word.starts_with("SU") && word.len() == 58)?;
        let jwt = words().find(|word| word.starts_with("ey") && word.matches('.').count() == 2);
        if jwt.is_none() && text.contains("JWT") {
            return None;
        }
        Some(Self {
            jwt: jwt.map(str::to_owned),
            key: KeyPair::from_seed(seed).ok()?,
        })
    }
}
