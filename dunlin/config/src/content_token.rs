//! The token that shows users and publications at an admin address without a token file.
//!
//! Every user of the machine can reach such an address, so it shows no content by itself. Adding a
//! token file needs a restart, which erases the records that the operator wants to read. So a
//! process writes a new token into its data directory at each start. Users who can read it can
//! already read the secrets and publications there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::tokens::{Holder, Scope, Token, Tokens};

/// A token with the scope `content:read`, and its file.
#[derive(Debug)]
pub struct ContentToken {
    pub file: PathBuf,
    tokens: Tokens,
}

impl ContentToken {
    /// Replaces the token of an earlier process. The caller must hold the lock of the directory.
    pub fn create(data: &Path) -> io::Result<Self> {
        let (file, token) = (
            std::path::absolute(data.join("content-token"))?,
            Token::create()?,
        );
        // An existing file would keep its mode. If it cannot be removed, creating fails.
        let _ = fs::remove_file(&file);
        let mut created = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&file)?;
        writeln!(created, "{}", token.expose())?;
        let holder = Holder {
            name: String::new(),
            scopes: vec![Scope::ContentRead],
        };
        let tokens = Tokens::only(token.expose(), holder);
        Ok(Self { file, tokens })
    }

    /// Whether an `Authorization` header has this token.
    pub fn is_in(&self, authorization: Option<&str>) -> bool {
        self.tokens.check(authorization, Scope::ContentRead).is_ok()
    }
}
