//! The Mastodon instance: its accounts, timelines and posts, and which account may see which post.

use std::fmt;

use gateway_core::protocol::mastodon::audience::Relation;
use gateway_core::protocol::mastodon::{TokenId, Viewer};
use serde_json::{Value, json};

/// The id of an account that reads.
pub type Account = u8;

/// Mutes one author, and reads only English.
const SELECTIVE: Account = 1;
/// Blocks the remote domain.
const BLOCKING: Account = 2;
/// The accounts that read.
pub const ACCOUNTS: [Account; 2] = [SELECTIVE, BLOCKING];

const MUTED_AUTHOR: i64 = 11;
const REMOTE_DOMAIN: &str = "remote.example";

/// A source of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timeline {
    /// All accounts share it, so gateways filter its statuses.
    Public,
    /// The home timeline of an account.
    Home(Account),
    /// The list that an account owns. It has the id of the account.
    List(Account),
}

impl Timeline {
    /// All timelines.
    pub const ALL: [Self; 5] = [
        Self::Public,
        Self::Home(SELECTIVE),
        Self::Home(BLOCKING),
        Self::List(SELECTIVE),
        Self::List(BLOCKING),
    ];

    /// Its channel in Redis.
    pub fn topic(self) -> String {
        match self {
            Self::Public => "timeline:public".into(),
            Self::Home(account) => format!("timeline:{account}"),
            Self::List(account) => format!("timeline:list:{account}"),
        }
    }

    /// Whether a stream begins only after the database has allowed it.
    pub fn needs_lookup(self) -> bool {
        !matches!(self, Self::Home(_))
    }

    /// Whether an account may see a post here. The invariants compare gateways with this rule.
    pub fn shows(self, post: Post, account: Account) -> bool {
        match self {
            Self::Home(owner) | Self::List(owner) => owner == account,
            Self::Public => match post.kind() {
                Kind::Muted | Kind::German => account != SELECTIVE,
                Kind::Remote => account != BLOCKING,
                Kind::Ordinary | Kind::Delete => true,
            },
        }
    }
}

/// An event of Rails. The numbers rise in the order of publishing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Post(pub u32);

/// What a post contains. All kinds except `Delete` are statuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Ordinary,
    Muted,
    Remote,
    German,
    Delete,
}

impl Post {
    const KINDS: [Kind; 5] = [
        Kind::Ordinary,
        Kind::Muted,
        Kind::Remote,
        Kind::German,
        Kind::Delete,
    ];

    fn kind(self) -> Kind {
        Self::KINDS[self.0 as usize % Self::KINDS.len()]
    }

    /// The next post that no filter hides.
    pub fn next_ordinary(self) -> Self {
        Self((self.0 + 1).next_multiple_of(Self::KINDS.len() as u32))
    }

    /// The name of its event, and its payload as JSON.
    pub fn event(self) -> (&'static str, String) {
        let (id, kind) = (self.0.to_string(), self.kind());
        let (author, acct) = match kind {
            Kind::Delete => return ("delete", json!(id).to_string()),
            Kind::Muted => (MUTED_AUTHOR, "a".into()),
            Kind::Remote => (12, format!("a@{REMOTE_DOMAIN}")),
            Kind::Ordinary | Kind::German => (10, "a".into()),
        };
        let language = if kind == Kind::German { "de" } else { "en" };
        let account = json!({ "id": author, "username": "a", "acct": acct });
        let status = json!({ "id": id, "account": account, "language": language });
        ("update", status.to_string())
    }

    /// The post in the payload that a client has received.
    pub fn from_payload(payload: &str) -> Self {
        let payload: Value = serde_json::from_str(payload).expect("a status or an id");
        let id = payload["id"].as_str().and_then(|id| id.parse().ok());
        let id = id.or_else(|| payload.as_u64()?.try_into().ok());
        Self(id.expect("our posts have a number"))
    }
}

impl fmt::Display for Post {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "post {} ({:?})", self.0, self.kind())
    }
}

/// The user of an account's token.
pub fn viewer(account: Account) -> Viewer {
    Viewer {
        id: TokenId::from(account),
        account: account.into(),
        scopes: "read".into(),
        languages: (account == SELECTIVE).then(|| vec![Some("en".into())]),
        views_feeds: false,
    }
}

/// The mutes and blocks in the database.
pub fn relations() -> [Relation; 2] {
    [
        Relation::Avoids(SELECTIVE.into(), MUTED_AUTHOR),
        Relation::BlocksDomain(BLOCKING.into(), REMOTE_DOMAIN.into()),
    ]
}
