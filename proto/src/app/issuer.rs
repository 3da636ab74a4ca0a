//! The identity providers whose tokens an app accepts, and what these tokens allow.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::Secret;
use super::template::Template;

/// Most issuers of one app.
pub const ISSUERS_MAX: usize = 8;

/// One identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The claim `iss` of its tokens. Empty: they have none.
    pub name: String,
    /// What verifies their signatures.
    pub keys: Keys,
    /// The claim that names the audience, and the values of which it must have or list one.
    pub audience: Option<(String, Vec<String>)>,
    /// Further claims, each with the value that it must have or list.
    pub required: Vec<(String, Value)>,
    /// The id of the user.
    pub user: Template,
    /// The claims that other members of a channel see.
    pub info: Vec<String>,
    /// The channels that each valid token may read.
    pub subscribe: Vec<Template>,
    /// The channels to which it may publish by HTTP.
    pub publish: Vec<Template>,
    /// The channels in which it may send client events.
    pub client_events: Vec<Template>,
    /// Whether the patterns in a token count as well.
    pub trusts_patterns: bool,
}

impl Issuer {
    fn patterns(&self) -> impl Iterator<Item = &Template> {
        let all = [&self.subscribe, &self.publish, &self.client_events];
        all.into_iter().flatten()
    }
}

/// Warnings about issuers whose subjects get the same user or channels if their ids are equal.
pub fn collisions(issuers: &[Issuer]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (at, later) in issuers.iter().enumerate() {
        for earlier in &issuers[..at] {
            let user = (earlier.user.collides_with(&later.user))
                .then(|| format!("the user {}", later.user));
            let is_shared =
                |own: &&Template| earlier.patterns().any(|other| other.collides_with(own));
            let channels = later.patterns().filter(is_shared);
            let channels: BTreeSet<_> = channels.map(|it| format!("the channel {it}")).collect();
            let shared: Vec<String> = user.into_iter().chain(channels).collect();
            if !shared.is_empty() {
                warnings.push(format!(
                    "the issuers {:?} and {:?} share {}: two people with the same id at these \
                     issuers get each other's messages; give each issuer its own prefix, such as \
                     staff-{{sub}}",
                    earlier.name,
                    later.name,
                    shared.join(" and "),
                ));
            }
        }
    }
    warnings
}

/// Where the keys of an issuer come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Keys {
    /// The key set at this URL.
    Set(Arc<str>),
    /// The configuration.
    One(Key),
}

/// What verifies a signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    /// A shared secret, for HMAC.
    Secret(Secret),
    /// A public key of RSA. The numbers are big-endian, without leading zeros.
    Rsa {
        /// The modulus.
        n: Vec<u8>,
        /// The exponent.
        e: Vec<u8>,
    },
    /// An uncompressed point on the curve P-256.
    P256(Vec<u8>),
    /// An uncompressed point on the curve P-384.
    P384(Vec<u8>),
    /// A public key of Ed25519.
    Ed25519(Vec<u8>),
}

impl Key {
    /// A key of RSA.
    ///
    /// # Errors
    /// It is too weak, or too large.
    pub fn rsa(n: &[u8], e: &[u8]) -> Result<Self, String> {
        let trimmed = |number: &[u8]| {
            number
                .iter()
                .copied()
                .skip_while(|byte| *byte == 0)
                .collect()
        };
        let (n, e): (Vec<u8>, Vec<u8>) = (trimmed(n), trimmed(e));
        match n.len() * 8 {
            2_048..=8_192 => Ok(Self::Rsa { n, e }),
            bits => Err(format!(
                "an RSA key needs 2048 to 8192 bits; this one has {bits}"
            )),
        }
    }
}
