//! Channel names: which are valid, and which kind of channel a name means.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::format::Format;
use crate::id::{AppId, ID_BYTES_MAX};
use crate::presence::USER_BYTES_MAX;

/// How long a cache channel keeps its last publication.
pub const CACHE_AGE: Duration = Duration::from_secs(30 * 60);

/// Prefix of the channel of a user; the user's id follows.
const USER: &str = "#server-to-user-";
/// Follows [`USER`] in the channel of a session.
const SESSION: &str = "session ";
/// Bytes of the hash in the channel of a session. In hex it is too long for the id of a user.
pub const SESSION_HASH_BYTES: usize = 64;
const _: () = assert!(SESSION.len() + 2 * SESSION_HASH_BYTES > USER_BYTES_MAX);

/// Longest channel name of [`Alphabet::Basic`], in bytes.
pub const CHANNEL_BYTES_MAX: usize = 200;

/// Longest channel name of [`Alphabet::Wide`], in bytes.
const WIDE_BYTES_MAX: usize = 255;

/// The names that a client protocol accepts. All protocols accept the channels of users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alphabet {
    /// Letters, digits and `_ - = @ , . ;`. All protocols and formats can carry these names, and
    /// [`FromStr`] accepts them.
    Basic,
    /// Printable ASCII. Since format 2.
    Wide,
}

impl Alphabet {
    /// Longest name, in bytes.
    pub fn bytes_max(self) -> usize {
        match self {
            Self::Basic => CHANNEL_BYTES_MAX,
            Self::Wide => WIDE_BYTES_MAX,
        }
    }

    fn contains(self, c: char) -> bool {
        match self {
            Self::Basic => {
                c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '=' | '@' | ',' | '.' | ';')
            }
            Self::Wide => matches!(c, ' '..='~'),
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Basic => "A-Z a-z 0-9 _ - = @ , . ;",
            Self::Wide => "printable ASCII",
        }
    }

    fn check(self, text: &str) -> Result<(), InvalidChannelName> {
        let too_long = || InvalidChannelName::TooLong(text.chars().count(), self);
        if text.len() > self.bytes_max() {
            return Err(too_long());
        }
        let user = text.strip_prefix(USER);
        let invalid = match user {
            Some(user) => user.chars().find(|c| c.is_control()),
            None => text.chars().find(|c| !self.contains(*c)),
        };
        match (invalid, user) {
            (Some(c), _) => Err(InvalidChannelName::Character(c, self)),
            _ if user.unwrap_or(text).is_empty() => Err(InvalidChannelName::Empty),
            (_, Some(user)) if user.len() > USER_BYTES_MAX => Err(too_long()),
            _ => Ok(()),
        }
    }
}

/// Which clients may subscribe to a channel. The prefix of the name decides, as in the [Pusher
/// protocol](https://pusher.com/docs/channels/using_channels/channels/).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChannelKind {
    /// All clients with the app key.
    Public,
    /// `private-`: needs a signature with the app's secret.
    Private,
    /// `private-encrypted-`: like private; the payload is opaque to the server.
    Encrypted,
    /// `presence-`: needs a signature, and members see each other.
    Presence,
    /// `#server-to-user-`: the signed-in connections of a user.
    User,
}

impl ChannelKind {
    /// Whether the members of such a channel are connections, each with its own information, and not
    /// users. Since format 2.
    pub fn lists_connections(self) -> bool {
        !matches!(self, Self::Presence | Self::User)
    }

    /// The kind of the channel with this name.
    pub fn of(name: &str) -> Self {
        // Each publication asks several times, and most names have no prefix.
        if !matches!(name.as_bytes(), [b'p', b'r', ..] | [b'#', ..]) {
            return Self::Public;
        }
        // Longest prefix first: `private-encrypted-` also begins with `private-`.
        [Self::Encrypted, Self::Private, Self::Presence, Self::User]
            .into_iter()
            .find(|kind| name.starts_with(kind.prefix()))
            .unwrap_or(Self::Public)
    }

    /// The prefix of channels of this kind.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Public => "",
            Self::Private => "private-",
            Self::Encrypted => "private-encrypted-",
            Self::Presence => "presence-",
            Self::User => USER,
        }
    }
}

/// The name of a channel inside an app.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, schemars::JsonSchema)]
#[serde(transparent)]
#[schemars(inline, description = "")]
pub struct ChannelName(Arc<str>);

/// Why a text is not a channel name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChannelName {
    /// The text is empty.
    #[error("a channel name cannot be empty")]
    Empty,
    /// It has this number of characters, which is too many.
    #[error("a channel name has at most {most} characters, this one has {0}", most = .1.bytes_max())]
    TooLong(usize, Alphabet),
    /// A character outside the alphabet.
    #[error("a channel name cannot contain {0:?}: use {allowed}", allowed = .1.description())]
    Character(char, Alphabet),
}

/// A text that is not a valid user id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a user id has 1 to {USER_BYTES_MAX} bytes and no control characters")]
pub struct InvalidUserId;

impl ChannelName {
    /// Reads a name in the alphabet of a client protocol.
    ///
    /// # Errors
    /// When the text is not a name in this alphabet.
    pub fn new(text: &str, alphabet: Alphabet) -> Result<Self, InvalidChannelName> {
        alphabet.check(text).map(|()| Self(text.into()))
    }

    /// The lowest format that can carry the name.
    pub fn format(&self) -> Format {
        match Alphabet::Basic.check(&self.0) {
            Ok(()) => Format::One,
            Err(_) if self.is_of_hashed_session() => Format::Three,
            Err(_) => Format::Two,
        }
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The kind of the channel, from its prefix.
    pub fn kind(&self) -> ChannelKind {
        ChannelKind::of(&self.0)
    }

    /// The channel of a user.
    ///
    /// # Errors
    /// When the id is not valid.
    pub fn of_user(id: &str) -> Result<Self, InvalidUserId> {
        format!("{USER}{id}").parse().map_err(|_| InvalidUserId)
    }

    /// The channel by which commands reach the connection whose secret has this hash. No client
    /// and no backend can name it. Since format 3.
    pub fn of_hashed_session(hash: [u8; SESSION_HASH_BYTES]) -> Self {
        let digits = hash.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let digits = digits.filter_map(|digit| char::from_digit(digit.into(), 16));
        Self(format!("{USER}{SESSION}{}", String::from_iter(digits)).into())
    }

    /// Whether it is made by [`Self::of_hashed_session`].
    pub fn is_of_hashed_session(&self) -> bool {
        is_hashed_session(&self.0)
    }

    /// The channel of a session of format 2, whose name has the secret itself. `None`: the secret does
    /// not fit into a name.
    pub fn of_session(secret: &str) -> Option<Self> {
        Self::of_user(&format!("{SESSION}{secret}")).ok()
    }

    /// The id of the user, if this is the channel of a user.
    pub fn user(&self) -> Option<&str> {
        self.0.strip_prefix(USER)
    }

    /// Whether it is the channel of a user, and not of a session.
    pub fn is_of_user(&self) -> bool {
        self.user().is_some_and(|id| !id.starts_with(SESSION))
    }

    /// The name for logs, and for operators who may not read contents.
    pub fn without_user(&self) -> &str {
        without_user(&self.0)
    }

    /// The part of the name that namespaces match.
    pub(crate) fn base(&self) -> &str {
        base_of(&self.0)
    }

    /// Whether new subscribers receive the last event: the name has `cache-` directly after
    /// the prefix of its kind.
    pub(crate) fn is_cache(&self) -> bool {
        self.base().starts_with("cache-")
    }
}

/// Whether a name is that of [a session](ChannelName::of_session). It can contain a secret, so operators
/// do not see it.
pub fn is_session_channel(name: &str) -> bool {
    name.strip_prefix(USER)
        .is_some_and(|user| user.starts_with(SESSION))
}

fn is_hashed_session(name: &str) -> bool {
    let start = USER.len() + SESSION.len();
    name.len() == start + 2 * SESSION_HASH_BYTES
        && is_session_channel(name)
        && name
            .bytes()
            .skip(start)
            .all(|byte| byte.is_ascii_hexdigit())
}

/// A name without the id of a user. The channel of a Centrifuge session has a secret in its place.
pub(crate) fn without_user(name: &str) -> &str {
    if name.starts_with(USER) { USER } else { name }
}

/// A name without the prefix of its kind. For the channel of a user it is the whole name, because
/// operators do not choose user ids.
pub(crate) fn base_of(name: &str) -> &str {
    match ChannelKind::of(name) {
        ChannelKind::User => name,
        kind => &name[kind.prefix().len()..],
    }
}

impl TryFrom<Arc<str>> for ChannelName {
    type Error = InvalidChannelName;

    fn try_from(text: Arc<str>) -> Result<Self, InvalidChannelName> {
        match Alphabet::Wide.check(&text) {
            Err(invalid) if !is_hashed_session(&text) => Err(invalid),
            _ => Ok(Self(text)),
        }
    }
}

impl<'de> Deserialize<'de> for ChannelName {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        crate::shared::text(from)?
            .try_into()
            .map_err(D::Error::custom)
    }
}

impl FromStr for ChannelName {
    type Err = InvalidChannelName;

    fn from_str(text: &str) -> Result<Self, InvalidChannelName> {
        Self::new(text, Alphabet::Basic)
    }
}

impl From<ChannelName> for Arc<str> {
    fn from(name: ChannelName) -> Self {
        name.0
    }
}

impl fmt::Display for ChannelName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for ChannelName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A channel with its app. Channel names are unique only within an app.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChannelKey {
    /// The app it belongs to.
    pub app: AppId,
    /// Its name there.
    pub channel: ChannelName,
}

impl ChannelKey {
    /// Whether a gateway follows it for its own purposes: it is the channel of a user or a session,
    /// or one by which Mastodon ends connections. Metrics of subscriptions leave it out.
    pub fn is_internal(&self) -> bool {
        self.channel.user().is_some()
            || crate::mastodon::is_app(&self.app) && crate::mastodon::is_system(&self.channel)
    }

    /// A hash of app and name, the same in every process; for digests of sets
    /// of channels ([`crate::message::InterestDigest`]).
    pub fn fingerprint(&self) -> u64 {
        self.hash_with_seed(0)
    }

    /// `xxh3_64_with_seed(len(app) ‖ app ‖ channel)`. The length has 4 bytes in little-endian order,
    /// so that different pairs of app and channel never give the same bytes.
    pub(crate) fn hash_with_seed(&self, seed: u64) -> u64 {
        let (app, channel) = (
            self.app.as_str().as_bytes(),
            self.channel.as_str().as_bytes(),
        );
        // In one piece, because the state of a streaming hash costs more than such a short input.
        let (mut bytes, mut end) = ([0; 4 + ID_BYTES_MAX + WIDE_BYTES_MAX], 0);
        for part in [&(app.len() as u32).to_le_bytes()[..], app, channel] {
            bytes[end..end + part.len()].copy_from_slice(part);
            end += part.len();
        }
        xxhash_rust::xxh3::xxh3_64_with_seed(&bytes[..end], seed)
    }
}

impl fmt::Display for ChannelKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.app, self.channel)
    }
}

impl fmt::Debug for ChannelKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> ChannelName {
        text.parse().unwrap()
    }

    #[test]
    fn the_wide_alphabet_is_printable_ascii_and_needs_format_2() {
        let wide = |text: &str| ChannelName::new(text, Alphabet::Wide).map(|name| name.format());
        for text in ["chat:7", "$a/b #1", &"x".repeat(255)] {
            assert_eq!(wide(text), Ok(Format::Two), "{text}");
            assert!(text.parse::<ChannelName>().is_err(), "{text}");
        }
        for text in ["news", "#server-to-user-é:1"] {
            assert_eq!(wide(text), Ok(Format::One), "{text}");
        }
        for text in ["", "a\nb", "é", "#server-to-user-", &"x".repeat(256)] {
            assert!(wide(text).is_err(), "{text}");
        }
    }

    #[test]
    fn longest_prefix_decides_the_kind() {
        assert_eq!(name("room").kind(), ChannelKind::Public);
        assert_eq!(name("privateroom").kind(), ChannelKind::Public);
        assert_eq!(name("private-room").kind(), ChannelKind::Private);
        assert_eq!(
            name("private-encrypted-room").kind(),
            ChannelKind::Encrypted
        );
        assert_eq!(name("presence-room").kind(), ChannelKind::Presence);
        assert_eq!(name("private-encrypted-room").base(), "room");
    }

    #[test]
    fn cache_is_anchored_after_the_kind() {
        assert!(name("cache-x").is_cache());
        assert!(name("private-encrypted-cache-x").is_cache());
        assert!(!name("mycache-x").is_cache());
    }

    #[test]
    fn a_user_has_a_channel_whatever_its_id() {
        let zoe = ChannelName::of_user("Zoë: 1").unwrap();
        assert_eq!(zoe.as_str(), "#server-to-user-Zoë: 1");
        assert_eq!(zoe, name("#server-to-user-Zoë: 1"));
        assert_eq!(zoe.kind(), ChannelKind::User);
        assert_eq!(zoe.base(), zoe.as_str());
        assert!(!ChannelName::of_user("cache-1").unwrap().is_cache());
        assert_eq!(ChannelName::of_user(""), Err(InvalidUserId));
        assert_eq!(ChannelName::of_user("a\n"), Err(InvalidUserId));
        assert!(ChannelName::of_user(&"x".repeat(128)).is_ok());
        assert!(ChannelName::of_user(&"x".repeat(129)).is_err());
        assert!("#other".parse::<ChannelName>().is_err());
    }

    #[test]
    fn invalid_names_are_refused_with_the_reason() {
        assert_eq!("".parse::<ChannelName>(), Err(InvalidChannelName::Empty));
        assert_eq!(
            "a b".parse::<ChannelName>(),
            Err(InvalidChannelName::Character(' ', Alphabet::Basic))
        );
        assert_eq!(
            "a\0".parse::<ChannelName>(),
            Err(InvalidChannelName::Character('\0', Alphabet::Basic))
        );
        assert_eq!(
            "x".repeat(201).parse::<ChannelName>(),
            Err(InvalidChannelName::TooLong(201, Alphabet::Basic))
        );
    }
}
