//! Facts about clients with tokens, and about Centrifuge clients.

use proto::time::Timestamp;

use super::{Channel, Connection, RequestNumber};

/// A fact about one connection. Times are those of its gateway's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionFact {
    /// The client sends its first token, and holds its commands back.
    Authenticates,
    /// The gateway has accepted that token.
    Authenticated,
    /// The client has a new token for these channels, one bit for each.
    Token { channels: u16, until: Timestamp },
    /// The client has received something of a channel that a token has opened.
    Received { channel: Channel, at: Timestamp },
    /// The client has read a publication of a channel that it does not want any more.
    Discarded(RequestNumber),
    /// The client answers a ping of the Centrifuge protocol.
    Pong,
    /// The server has ended a subscription with the code 2500.
    InsufficientState(Channel),
    /// The client begins an empty list of the connections in a channel.
    Lists(Channel),
    /// The client adds a connection to its list.
    Joined(Channel, Connection),
    /// The client removes a connection from its list.
    Left(Channel, Connection),
}

impl SessionFact {
    /// The fact for the trace.
    pub fn of(self, connection: Connection) -> super::Fact {
        super::Fact::Session(connection, self)
    }
}
