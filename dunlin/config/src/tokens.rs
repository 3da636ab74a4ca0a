//! Bearer tokens of the admin address. Each line of the token file has the SHA-256 of a
//! token, its scopes and a name; `#` starts a comment. The file does not contain the
//! tokens, so reading it gives no access. It is read again when it changes.
//!
//! In place of the hash, `env:NAME` or `file:PATH` says where the token itself is. A process without
//! a file can take one token from its environment.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use clap::ValueEnum;
use proto::app::Secret;
use runtime::conditions::{self, of_processes::TOKEN_FILE_REJECTED};
use sha2::{Digest, Sha256};

use crate::file::read_text;
use crate::indirect::{FileWatcher, Reference};
use crate::values::{clean, trim};

/// A permission of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scope {
    /// Read `/metrics`.
    #[value(name = "metrics:read")]
    MetricsRead,
    /// Read the state of the cluster, also on the dashboard.
    #[value(name = "cluster:read")]
    ClusterRead,
    /// Change the cluster; includes `cluster:read`.
    #[value(name = "cluster:admin")]
    ClusterAdmin,
    /// Read the data of publications on the dashboard. No other scope includes this one.
    #[value(name = "content:read")]
    ContentRead,
}

impl Scope {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::MetricsRead => "metrics:read",
            Self::ClusterRead => "cluster:read",
            Self::ClusterAdmin => "cluster:admin",
            Self::ContentRead => "content:read",
        }
    }

    fn includes(self, wanted: Self) -> bool {
        self == wanted || (self == Self::ClusterAdmin && wanted == Self::ClusterRead)
    }
}

/// Prefix of all tokens.
const PREFIX: &str = "dunlin_";

/// The fewest characters of the token in `DUNLIN_ADMIN_TOKEN`. Nothing limits the attempts to guess it.
const ONLY_TOKEN_MIN: usize = 16;

/// Checks the token of an address that other machines can reach, in a process without a token file.
pub(crate) fn only_token(admin: SocketAddr, token: Option<Secret>) -> Result<Secret, String> {
    let Some(token) = token else {
        return Err(format!(
            "other machines can reach the admin address {admin}, so it needs tokens. Set DUNLIN_ADMIN_TOKEN to one, such as the output of `openssl rand -hex 24`. \
             For several, run `dunlin token admin --scope cluster:admin,metrics:read --file FILE` and set --admin-token-file to the file. Or use a loopback address",
        ));
    };
    let text = token.expose();
    if text.len() < ONLY_TOKEN_MIN || !text.chars().all(|c| c.is_ascii_graphic()) {
        return Err(format!(
            "DUNLIN_ADMIN_TOKEN: expected at least {ONLY_TOKEN_MIN} characters of ASCII without spaces, such as the output of `openssl rand -hex 24`"
        ));
    }
    Ok(token)
}

/// A new token.
pub struct Token(String);

impl Token {
    /// 256 random bits from the system.
    pub fn create() -> std::io::Result<Self> {
        let mut bytes = [0_u8; 32];
        proto::random::fill(&mut bytes)?;
        Ok(Self(format!("{PREFIX}{}", hex::encode(bytes))))
    }

    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The line for the token file.
    pub fn line(&self, scopes: &[Scope], name: &str) -> String {
        let scopes: Vec<&str> = scopes.iter().map(|scope| scope.as_str()).collect();
        format!("{} {} {name}", hex::encode(hash(&self.0)), scopes.join(","))
    }
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

/// The tokens of a token file.
#[derive(Debug)]
pub struct Tokens {
    known: RwLock<Vec<HashedToken>>,
}

/// The hash of a token, and its holder.
type HashedToken = ([u8; 32], Holder);

/// Longest name of a token in events, in characters.
const NAME_MAX: usize = 64;

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub name: String,
    pub scopes: Vec<Scope>,
}

impl Holder {
    pub fn may(&self, scope: Scope) -> bool {
        self.scopes.iter().any(|has| has.includes(scope))
    }
}

/// A token file that is read again when it changes.
pub struct TokenFile {
    path: PathBuf,
    watched: FileWatcher,
    tokens: Arc<Tokens>,
}

impl TokenFile {
    /// Reads the file for the first time.
    pub fn open(path: &Path) -> Result<Self, String> {
        let watched = FileWatcher::new(path, files);
        Ok(Self {
            path: path.to_owned(),
            watched,
            tokens: Arc::new(Tokens {
                known: RwLock::new(read(path)?),
            }),
        })
    }

    /// The tokens, which [`Self::follow`] replaces.
    pub fn tokens(&self) -> Arc<Tokens> {
        Arc::clone(&self.tokens)
    }

    /// Replaces the tokens whenever the file changes. If the new file is invalid or has no
    /// token, the tokens stay as they are.
    pub async fn follow(mut self) {
        loop {
            self.watched.changed().await;
            match read(&self.path) {
                Ok(known) => {
                    let count = known.len();
                    self.tokens.replace(known);
                    conditions::clear(TOKEN_FILE_REJECTED, "");
                    tracing::info!(file = %self.path.display(), count, "reloaded the admin tokens");
                }
                Err(problem) => {
                    let cause = format!("the admin tokens stay as they are: {problem}");
                    conditions::raise_again(TOKEN_FILE_REJECTED, "", cause);
                }
            }
        }
    }
}

/// Reads a token file. The error names the file and the line.
fn read(file: &Path) -> Result<Vec<HashedToken>, String> {
    let text = read_text(file)
        .map_err(|error| format!("could not read the token file {}: {error}", file.display()))?;
    parse(&text).map_err(|(line, problem)| format!("{}:{line}: {problem}", file.display()))
}

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// No token, or an unknown one.
    Unauthorized,
    /// A known token without the scope.
    Forbidden,
}

fn reference(word: &str) -> Option<Reference> {
    let (kind, name) = word.split_once(':')?;
    Reference::new(kind, name)
}

/// The files that a token file refers to.
fn files(text: &str) -> Vec<PathBuf> {
    let words = text
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    words
        .filter_map(|word| reference(word)?.into_file())
        .collect()
}

/// The hashes under which a token is accepted. The tools remove quotes around it.
fn digests(reference: &Reference) -> Result<Vec<[u8; 32]>, String> {
    let token = reference.read()?;
    let mut forms = vec![trim(&token), clean(&token)];
    if forms
        .iter()
        .any(|form| form.is_empty() || form.contains(char::is_control))
    {
        return Err(format!(
            "{reference}: expected one token, without control characters"
        ));
    }
    forms.dedup();
    Ok(forms.into_iter().map(hash).collect())
}

fn parse(text: &str) -> Result<Vec<HashedToken>, (usize, String)> {
    let mut known = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default();
        let mut words = line.split_whitespace();
        let Some(hash) = words.next() else { continue };
        let fail = |problem: &str| {
            (
                number + 1,
                format!("{problem}; `dunlin token admin` prints a valid line"),
            )
        };
        if hash.starts_with(PREFIX) {
            return Err(fail(
                "expected the hash of a token, found the token itself; create a new token, because this one may have been read",
            ));
        }
        let digests = match reference(hash) {
            Some(reference) => digests(&reference).map_err(|why| (number + 1, why))?,
            None => {
                let mut digest = [0; 32];
                hex::decode_to_slice(hash, &mut digest).map_err(|_| {
                    fail("expected the SHA-256 of a token (64 hex digits), env:NAME or file:PATH")
                })?;
                vec![digest]
            }
        };
        let mut scopes = words
            .next()
            .ok_or_else(|| fail("expected scopes after the hash"))?
            .to_owned();
        while scopes.ends_with(',')
            && let Some(next) = words.next()
        {
            scopes.push_str(next);
        }
        let scopes = scopes
            .split(',')
            .filter(|scope| !scope.is_empty())
            .map(|scope| {
                Scope::from_str(scope, false).map_err(|_| {
                    fail("expected metrics:read, cluster:read, cluster:admin or content:read")
                })
            })
            .collect::<Result<_, _>>()?;
        let name: String = words
            .collect::<Vec<_>>()
            .join(" ")
            .chars()
            .take(NAME_MAX)
            .collect();
        let name = if name.is_empty() {
            "unnamed".into()
        } else {
            name
        };
        let holder = Holder { name, scopes };
        known.extend(digests.into_iter().map(|digest| (digest, holder.clone())));
    }
    if known.is_empty() {
        return Err((
            1,
            "no token in the file; create one with `dunlin token admin`".into(),
        ));
    }
    Ok(known)
}

impl Tokens {
    /// One token with all scopes.
    pub fn of_operator(token: &Secret) -> Self {
        let holder = Holder {
            name: "admin".into(),
            scopes: Scope::value_variants().to_vec(),
        };
        Self::only(token.expose(), holder)
    }

    pub(crate) fn only(token: &str, holder: Holder) -> Self {
        let known = RwLock::new(vec![(hash(token), holder)]);
        Self { known }
    }

    fn replace(&self, known: Vec<HashedToken>) {
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = known;
    }

    /// Checks whether the `Authorization` header of a request permits `scope`. Compares
    /// hashes, so that the time it takes does not reveal anything about a token.
    pub fn check(&self, authorization: Option<&str>, scope: Scope) -> Result<Holder, Refusal> {
        let bearer = authorization.and_then(|value| value.split_once(' '));
        let Some((_, token)) = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        else {
            return Err(Refusal::Unauthorized);
        };
        let digest = hash(token.trim());
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        match known.iter().find(|(known, _)| *known == digest) {
            None => Err(Refusal::Unauthorized),
            Some((_, holder)) if holder.may(scope) => Ok(holder.clone()),
            Some(_) => Err(Refusal::Forbidden),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_grants_only_its_scopes() {
        let (reader, admin) = (Token("r".into()), Token("a".into()));
        let file = format!(
            "# tokens\n{}\n\n{}\n",
            reader.line(&[Scope::MetricsRead], "prometheus"),
            admin.line(&[Scope::ClusterAdmin], "me"),
        );
        let tokens = Tokens {
            known: RwLock::new(parse(&file).unwrap()),
        };
        let check =
            |authorization: Option<&str>, scope| tokens.check(authorization, scope).map(drop);
        assert_eq!(check(Some("Bearer r"), Scope::MetricsRead), Ok(()));
        assert_eq!(
            check(Some("Bearer r"), Scope::ClusterRead),
            Err(Refusal::Forbidden)
        );
        assert_eq!(check(Some("Bearer a"), Scope::ClusterRead), Ok(()));
        assert_eq!(
            check(Some("Bearer a"), Scope::MetricsRead),
            Err(Refusal::Forbidden)
        );
        assert_eq!(
            check(Some("Bearer x"), Scope::MetricsRead),
            Err(Refusal::Unauthorized)
        );
        assert_eq!(
            check(Some("Basic r"), Scope::MetricsRead),
            Err(Refusal::Unauthorized)
        );
        assert_eq!(check(None, Scope::MetricsRead), Err(Refusal::Unauthorized));
        assert!(!file.contains(" r "), "the file does not hold the token");
        let other = format!("{}\n", admin.line(&[Scope::MetricsRead], "me"));
        tokens.replace(parse(&other).unwrap());
        let check = |authorization, scope| tokens.check(Some(authorization), scope).map(drop);
        assert_eq!(
            check("Bearer r", Scope::MetricsRead),
            Err(Refusal::Unauthorized)
        );
        assert_eq!(check("Bearer a", Scope::MetricsRead), Ok(()));
        assert_eq!(
            check("Bearer a", Scope::ClusterRead),
            Err(Refusal::Forbidden)
        );
    }

    #[test]
    fn invalid_token_file_is_reported_with_the_position() {
        assert_eq!(parse("# a\nxyz metrics:read n").unwrap_err().0, 2);
        let hash = "0".repeat(64);
        assert!(parse(&hash).unwrap_err().1.contains("scopes"));
        assert!(
            parse(&format!("{hash} all n"))
                .unwrap_err()
                .1
                .contains("metrics:read")
        );
        assert!(parse("").unwrap_err().1.contains("no token"));
        let token = parse("dunlin_hunter2").unwrap_err().1;
        assert!(token.contains("hash") && !token.contains("hunter2"));
        let spaced = format!("{hash} metrics:read, cluster:read night  shift # since May\r\n");
        let holder = &parse(&spaced).unwrap()[0].1;
        assert_eq!(
            (holder.scopes.len(), holder.name.as_str()),
            (2, "night shift")
        );
    }
}
