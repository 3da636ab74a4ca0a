//! Facts about the app whose backend revokes tokens and blocks users.

use proto::error::ErrorCode;

use super::User;

/// The number of a message of that app. Its data contains it.
pub type Secret = u32;

/// What the backend asks for about a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Revokes the tokens with an earlier `iat`.
    Revoke(u64),
    Block,
    Unblock,
}

/// One request of the backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call {
    pub number: u32,
    pub user: User,
    /// The shard of the user's revocation state.
    pub shard: u16,
    pub change: Change,
}

/// The token of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Credential {
    pub user: User,
    pub issued_at: u64,
}

/// A fact about that app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RevocationFact {
    Requested(Call),
    /// With the error, if it has failed.
    Answered(Call, Option<ErrorCode>),
    /// The backend sends a message, or a client with this token does.
    Sent(Secret, Option<Credential>),
    /// A gateway has accepted the message of a client.
    Performed(Secret),
    Received(Secret, Credential),
    /// After the healing, this gateway has no lease on some shard.
    Lapsed(u8),
}

impl From<RevocationFact> for super::Fact {
    fn from(fact: RevocationFact) -> Self {
        Self::Revocation(fact)
    }
}
