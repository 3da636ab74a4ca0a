//! The account of work. Every request, answer, proxy call and kept byte has a place in it.
//!
//! | what | one connection or request | the gateway, divided between [payers](Payer) |
//! |---|---|---|
//! | requests | [`REQUESTS_MAX`] | the bytes of bodies, and of publishes |
//! | answers | one; the next after it is written | a quarter of the outboxes |
//! | proxy calls | `client_concurrency` | `requests_max` |
//! | kept bytes | [`KEPT_BYTES_MAX`] | its [budget](crate::memory) |
//!
//! A connection without room waits for its own work. A request waits for the room of the gateway, or for
//! its turn at a proxy, for [`WAIT_MAX`], and is then refused.

mod ledger;
mod lookups;

use std::time::Duration;

use proto::id::AppId;

pub use ledger::{Entry, Ledger};
pub use lookups::{Ended, Lookups, TaskId};

/// Most unanswered requests of one connection.
pub const REQUESTS_MAX: u16 = 256;
/// Most bytes that one client makes the gateway keep: its filters, or its unanswered requests.
pub const KEPT_BYTES_MAX: usize = 1_024 * 1_024;
/// How long a request waits for room that it shares with others.
pub const WAIT_MAX: Duration = Duration::from_secs(4);
/// Why a call of a proxy is refused for its connection.
pub const NO_PROXY_CALL: &str =
    "earlier calls of this connection are still at the proxy (client_concurrency)";
/// Why a connection may keep no more.
pub const NO_KEPT_BYTES: &str = "a connection may keep 1 MiB of filters and headers";
/// Answers get the limit of all outboxes divided by this.
pub const OUTBOX_SHARE: usize = 4;

/// What a question of a session costs its connection until it is answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// What the shell does.
    pub kind: Kind,
    /// The bytes of the client that are kept meanwhile.
    pub bytes: usize,
}

impl Work {
    /// A read that keeps nothing of the client.
    pub const READ: Self = Self {
        kind: Kind::Read,
        bytes: 0,
    };

    /// Its memory: a task, what waits for an owner, and the bytes of the client.
    pub fn memory(self) -> usize {
        3 * 1_024 + self.bytes
    }
}

/// The kinds of questions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Kind {
    /// It has a short answer.
    #[default]
    Request,
    /// Its answer can have several pages. It ends with its connection.
    Read,
    /// It goes to the backend. A connection may have this many at once.
    ProxyCall(u16),
}

/// What a gateway divides between its apps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// The bodies of requests.
    Bodies,
    /// Publishes that wait for their owners.
    Publishes,
    /// Answers that are being built or written.
    Answers,
}

/// Whose share some work uses. The clients of an app cannot use up that of its backend.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Payer(pub AppId, pub Party);

/// The two sides of an app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Party {
    /// Callers with a secret of the app.
    Backend,
    /// All others, with or without a token.
    Clients,
}

impl Resource {
    /// The reason for a refusal, with the name of the limit.
    pub fn limit(self) -> &'static str {
        match self {
            Self::Bodies => {
                "too many requests are in flight at this gateway (bodies, a sixteenth of its memory); nothing was published"
            }
            Self::Publishes => {
                "too many publishes wait for their owners at this gateway (a sixteenth of its memory); nothing was published"
            }
            Self::Answers => {
                "too many answers are being built at this gateway (a quarter of outbox_bytes_total_max)"
            }
        }
    }
}
